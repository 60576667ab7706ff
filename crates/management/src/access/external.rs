//! The part of a [`Caller`](super::Caller) that describes a user of an external back end.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use auth::backend::oauth2::OAuth2Backend;
use auth::backend::{HttpBackend, InternalBackend, LdapBackend};
use auth::{AuthenticatedUser, Permissions};
use broker::{Broker, ExternalPermissions, ExternalUser, PermissionSource, RemoteCheck};
use broker_core::grants::AccessRequest;
use broker_core::{UserName, VhostName};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

/// How many vhosts a server is asked about at the same time.
const CONCURRENT_VHOST_CHECKS: usize = 16;

const BACKENDS: [&str; 4] = [
    InternalBackend::NAME,
    LdapBackend::NAME,
    HttpBackend::NAME,
    OAuth2Backend::NAME,
];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ExternalCaller {
    pub(super) expires_at_ms: Option<u64>,
    /// `None` if the permissions that are stored under the user's name apply.
    pub(super) own: Option<OwnPermissions>,
    /// The tags that the stored user of the same name had at login.
    pub(super) stored_tags: Option<Vec<Box<str>>>,
}

/// Permissions that are not stored in the metadata.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OwnPermissions {
    /// Those of the request's vhosts that the user may access.
    vhosts: HashSet<VhostName>,
    /// `None` on another node than the one that received the request, until
    /// [`crate::cluster::peers::delegation`] provides them. Nothing is permitted without them.
    #[serde(skip)]
    pub(super) permissions: Option<Arc<ExternalPermissions>>,
}

impl ExternalCaller {
    pub(super) fn new(broker: &Broker, user: &AuthenticatedUser) -> Self {
        let name = UserName::new(user.name.as_str());
        let stored_tags = broker.metadata().user(&name).map(|own| own.tags.clone());
        let source = match user.permissions.clone() {
            Permissions::Internal => None,
            Permissions::Grants(grants) => Some(PermissionSource::Grants(grants)),
            Permissions::Remote(check) => Some(broker.remote_permissions(check)),
        };
        Self {
            expires_at_ms: user.expires_at_ms,
            own: source.map(|source| OwnPermissions {
                vhosts: HashSet::new(),
                permissions: Some(Arc::new(ExternalPermissions::new(source))),
            }),
            stored_tags,
        }
    }

    /// Returns the user for a session that lasts for one request.
    pub(super) fn session_user(&self, backend: &str, tags: &[Box<str>]) -> ExternalUser {
        let known = BACKENDS.into_iter().find(|name| *name == backend);
        ExternalUser {
            backend: known.unwrap_or_default(),
            tags: tags.to_vec(),
            expires_at_ms: None,
            permissions: self.own.as_ref().map(OwnPermissions::source),
        }
    }
}

impl fmt::Debug for ExternalCaller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExternalCaller")
            .field("expires_at_ms", &self.expires_at_ms)
            .finish_non_exhaustive()
    }
}

impl OwnPermissions {
    pub(super) fn source(&self) -> PermissionSource {
        if let Some(permissions) = &self.permissions {
            return permissions.source().clone();
        }
        let refuse: RemoteCheck = Arc::new(|_| Box::pin(std::future::ready(false)));
        PermissionSource::Remote(refuse)
    }

    pub(super) fn allows(&self, request: &AccessRequest<'_>) -> bool {
        let permissions = self.permissions.as_ref();
        permissions.is_some_and(|permissions| permissions.allows(request))
    }

    pub(super) fn has_vhost(&self, vhost: &VhostName) -> bool {
        self.vhosts.contains(vhost) || self.allows(&AccessRequest::for_vhost(vhost.as_str()))
    }

    /// Finds out which of these vhosts the user may access.
    pub(super) async fn fetch_vhosts(&mut self, vhosts: &[VhostName]) {
        let Some(permissions) = self.permissions.clone() else {
            return;
        };
        for group in vhosts.chunks(CONCURRENT_VHOST_CHECKS) {
            let mut checks = Vec::new();
            for vhost in group {
                checks.push(permissions.fetch(AccessRequest::for_vhost(vhost.as_str())));
            }
            let answers = join_all(checks).await;
            for (vhost, is_allowed) in group.iter().zip(answers) {
                if is_allowed {
                    self.vhosts.insert(vhost.clone());
                }
            }
        }
    }
}
