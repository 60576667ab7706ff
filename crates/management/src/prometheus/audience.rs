//! Decides whether a scrape may see the names that tenants have chosen.

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;

use crate::error::{ApiError, Result};
use crate::http::connections::PeerAddress;
use crate::state::Api;

/// The labels whose values come from this program or from its operator. Every other label counts as
/// a tenant's name, so a new one stays hidden until it is listed here.
const PUBLIC_LABELS: &[&str] = &[
    "cause",
    "dead_letter_strategy",
    "erlang_version",
    "group",
    "kind",
    "meter",
    "output",
    "product_name",
    "product_version",
    "prometheus_client_version",
    "prometheus_plugin_version",
    "protocol",
    "queue_type",
    "ra_system",
    "rabbitmq_cluster",
    "rabbitmq_cluster_permanent_id",
    "rabbitmq_endpoint",
    "rabbitmq_node",
    "rabbitmq_version",
    "reason",
    "resource",
    "severity",
    "status",
];

/// Who reads a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    /// A monitoring user, or a client in a trusted network.
    Trusted,
    /// Anybody else.
    Public,
}

impl Audience {
    /// Returns whether the reader may see a sample with these labels.
    pub(super) fn sees(self, labels: &[(&str, &str)]) -> bool {
        self == Self::Trusted || labels.iter().all(|(name, _)| PUBLIC_LABELS.contains(name))
    }
}

impl FromRequestParts<Api> for Audience {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self> {
        let options = api.options();
        let peer = parts.extensions.get::<ConnectInfo<PeerAddress>>();
        let is_trusted = peer.is_some_and(|ConnectInfo(PeerAddress(peer))| {
            let mut ranges = options.metrics_trusted_addresses.iter();
            ranges.any(|range| range.contains(&peer.ip().to_canonical()))
        });
        // If metrics need a login, only a monitoring user's request gets this far.
        Ok(if is_trusted || options.metrics_need_login {
            Self::Trusted
        } else {
            Self::Public
        })
    }
}
