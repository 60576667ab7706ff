//! Federation: the links through which a queue or an exchange receives messages from its upstreams.
//!
//! An *upstream* is a runtime parameter that names another broker (`upstream`). A policy selects
//! upstreams for a queue or an exchange, which gets one link to each (`plan`). `planner` keeps the
//! links in line with the topology. A queue's link moves messages on demand (`queue_link`). An
//! exchange's link copies them (`exchange_link`) from a *buffer*, a queue that it declares on the
//! upstream and binds like the local exchange (`buffer`, `bindings`).

mod bindings;
mod buffer;
mod exchange_link;
mod headers;
mod plan;
mod plan_memory;
mod planner;
mod queue_link;
mod upstream;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::PauseCause;
use broker_core::{Metadata, VhostName};
use tokio::sync::{Semaphore, SemaphorePermit};

use self::exchange_link::LocalExchange;
use self::queue_link::LocalQueue;
use self::upstream::{Member, Upstream};
use crate::context::LinkContext;
use crate::endpoint::{Endpoint, EndpointOptions};
use crate::error::LinkError;
use crate::forward::AckMode;
use crate::link::{Inactive, Link, LinkDescription};
use crate::naming::short_hash;
use crate::status::{LinkId, LinkKind};
use crate::uri::LinkUri;

pub(crate) use self::planner::start;
pub(crate) use self::upstream::{COMPONENT, SET_COMPONENT, check_set, check_upstream, is_remote};

/// The most federation links that a node runs. Each has a socket, and one policy can federate any
/// number of queues.
const LINKS_MAX: usize = 10_000;

static LINK_PERMITS: Semaphore = Semaphore::const_new(LINKS_MAX);

const UPSTREAM_FAILED: &str = "failed to set up the link on the upstream";

/// The link of one queue or exchange to one upstream.
#[derive(PartialEq)]
pub(crate) struct FederationLink {
    vhost: VhostName,
    local: Local,
    /// The policy of the queue or exchange, for the name of the connection.
    policy: Option<Arc<str>>,
    member: Member,
}

#[derive(PartialEq)]
enum Local {
    Queue(LocalQueue),
    Exchange(LocalExchange),
}

const QUEUE: &str = "queue";
const EXCHANGE: &str = "exchange";

impl FederationLink {
    /// Returns [`QUEUE`] or [`EXCHANGE`], and the local name.
    fn object(&self) -> (&'static str, &str) {
        match &self.local {
            Local::Queue(queue) => (QUEUE, queue.name.as_str()),
            Local::Exchange(exchange) => (EXCHANGE, exchange.name.as_str()),
        }
    }

    /// Returns the name of the queue or exchange on the upstream.
    fn remote_name(&self) -> &str {
        let upstream = self.member.upstream.as_deref().ok();
        let renamed = upstream.and_then(|upstream| match self.local {
            Local::Queue(_) => upstream.queue.as_deref(),
            Local::Exchange(_) => upstream.exchange.as_deref(),
        });
        renamed.unwrap_or(self.object().1)
    }

    fn upstream(&self) -> Result<&Upstream, LinkError> {
        self.member.upstream.as_deref().map_err(LinkError::new)
    }

    fn consumer_tag(&self, upstream: &Upstream) -> String {
        let default = || format!("federation-link-{}", self.member.name);
        let mut tag = upstream.consumer_tag.clone().unwrap_or_else(default);
        tag.truncate(tag.floor_char_boundary(amqp::SHORT_STRING_BYTES_MAX));
        tag
    }

    fn connection_name(&self) -> String {
        let (upstream, policy) = (&self.member.name, self.policy.as_deref());
        let policy = policy.unwrap_or("none");
        format!("Federation link (upstream: {upstream}, policy: {policy})")
    }

    async fn connect_upstream(&self, context: &LinkContext) -> Result<Endpoint, LinkError> {
        let (upstream, name) = (self.upstream()?, self.connection_name());
        let uris = upstream.resolve_uris().await?;
        let options = EndpointOptions {
            uris: &uris,
            default_vhost: self.vhost.as_str(),
            author: &upstream.author,
            connection_name: &name,
            is_source_queue: matches!(self.local, Local::Queue(_))
                && upstream.ack_mode != AckMode::NoAck,
        };
        let connected = Endpoint::connect(context, options).await;
        let source = connected.map_err(|error| error.context("failed to connect to upstream"))?;
        context.set_detail("uri", source.uri().to_string());
        Ok(source)
    }

    async fn connect_local(&self, context: &LinkContext) -> Result<Endpoint, LinkError> {
        let name = self.connection_name();
        let this_broker = ["amqp://".parse::<LinkUri>().map_err(LinkError::new)?];
        let options = EndpointOptions {
            uris: &this_broker,
            default_vhost: self.vhost.as_str(),
            author: &self.upstream()?.author,
            connection_name: &name,
            is_source_queue: false,
        };
        let connected = Endpoint::connect(context, options).await;
        let only_queue = match &self.local {
            Local::Queue(queue) if self.upstream()?.keeps_route => Some(queue.name.as_str()),
            _ => None,
        };
        let connected = connected.and_then(|endpoint| endpoint.publishing_only_to(only_queue));
        connected.map_err(|error| error.context("failed to connect to this broker"))
    }
}

impl Link for FederationLink {
    fn desired(metadata: &Metadata) -> Vec<Self> {
        plan::of_all_vhosts(metadata, &mut |_| true)
    }

    fn id(&self) -> LinkId {
        let (kind, name) = self.object();
        let (upstream, remote) = (escape(&self.member.name), escape(self.remote_name()));
        let name = format!("{}{upstream}:{remote}", id_prefix(kind, name));
        link_id(&self.vhost, name)
    }

    fn describe(&self) -> LinkDescription {
        let ((kind, name), upstream) = (self.object(), self.member.upstream.as_deref());
        let uri = upstream.ok().and_then(|upstream| upstream.uris.first());
        let id = short_hash(&format!("{}\0{}", self.vhost, self.id().name));
        let mut details = BTreeMap::from([
            ("id".to_owned(), id),
            ("type".to_owned(), kind.to_owned()),
            (kind.to_owned(), name.to_owned()),
            (format!("upstream_{kind}"), self.remote_name().to_owned()),
            ("upstream".to_owned(), self.member.name.to_string()),
            (
                "uri".to_owned(),
                uri.map(ToString::to_string).unwrap_or_default(),
            ),
            ("connection".to_owned(), self.connection_name()),
        ]);
        let mut unusable = upstream.err().cloned();
        let mut queues = Vec::new();
        if let Local::Queue(queue) = &self.local {
            queues.push((self.vhost.clone(), queue.name.clone()));
            if let Ok(upstream) = upstream {
                details.insert("consumer_tag".to_owned(), self.consumer_tag(upstream));
            }
            if !queue.is_available {
                unusable.get_or_insert_with(|| queue_link::UNAVAILABLE.to_owned());
            }
        }
        let inactive = if upstream.is_ok_and(|upstream| upstream.is_paused) {
            Some(Inactive::PausedByBroker(PauseCause::Restore))
        } else {
            unusable.map(Inactive::Unusable)
        };
        LinkDescription {
            title: format!(
                "federation link of {kind} '{name}' to upstream '{}'",
                self.member.name
            ),
            queues,
            details,
            inactive,
        }
    }

    fn reconnect_delay(&self) -> Option<Duration> {
        Some(self.upstream().ok()?.reconnect_delay)
    }

    async fn run(&self, context: &LinkContext) -> Result<(), LinkError> {
        let _permit = wait_for_permit(context).await;
        match &self.local {
            Local::Queue(queue) => queue_link::run(self, queue, context).await,
            Local::Exchange(exchange) => exchange_link::run(self, exchange, context).await,
        }
    }

    async fn clean_up(&self, context: &LinkContext) -> Result<(), LinkError> {
        match &self.local {
            Local::Exchange(exchange) if self.upstream()?.cleans_up => {
                exchange_link::clean_up(self, exchange, context).await
            }
            Local::Queue(queue) => queue_link::stop_of(context, queue).clear().await,
            Local::Exchange(_) => Ok(()),
        }
    }
}

/// Waits until fewer than [`LINKS_MAX`] links run. The semaphore is never closed.
async fn wait_for_permit(context: &LinkContext) -> Option<SemaphorePermit<'static>> {
    if let Ok(permit) = LINK_PERMITS.try_acquire() {
        return Some(permit);
    }
    context.cell.status.lock().error = Some(format!(
        "the node already runs {LINKS_MAX} federation links; federate fewer queues and exchanges \
         at a time"
    ));
    LINK_PERMITS.acquire().await.ok()
}

fn link_id(vhost: &VhostName, name: String) -> LinkId {
    LinkId {
        kind: LinkKind::Federation,
        vhost: vhost.clone(),
        name,
    }
}

/// Returns the text with which the ids of the links of one queue or exchange begin, and no others.
fn id_prefix(kind: &str, name: &str) -> String {
    format!("{kind}:{}:", escape(name))
}

fn escape(name: &str) -> String {
    name.replace('%', "%25").replace(':', "%3A")
}
