//! Users that an authentication back end other than the internal one has accepted.
//!
//! Permission checks never wait. If a user's permissions have to be requested from a server, the
//! caller first awaits one of the `fetch` methods of [`ExternalPermissions`], which remember what
//! was allowed. A check refuses whatever has not been fetched.

use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_core::grants::{AccessRequest, Grants};
use broker_core::refusal::{Permission, ResourceKind};
use broker_core::{QueueName, Refusal, VhostName};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::AbortHandle;

use crate::client::connection_state::ConnectionState;
use crate::engine::Engine;

/// The remembered permissions of a channel are dropped when they reach this number.
const REMEMBERED_MAX: usize = 1_024;

/// The longest sleep before the system time is read again, because it may have been set.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Stands for the queues that have been deleted or are yet to be declared.
const ANY_OTHER_QUEUE: &str = "*";

/// Asks a server whether one user may do something.
pub type RemoteCheck =
    Arc<dyn Fn(AccessRequest<'static>) -> BoxFuture<'static, bool> + Send + Sync>;

/// Permissions that are not stored in the metadata.
#[derive(Clone)]
pub enum PermissionSource {
    /// They came with the login.
    Grants(Arc<dyn Grants>),
    /// Each has to be requested.
    Remote(RemoteCheck),
}

impl PermissionSource {
    pub(crate) fn of_server(engine: &Engine, check: RemoteCheck) -> Self {
        let engine = engine.weak_engine.clone();
        Self::Remote(Arc::new(move |request| match request {
            AccessRequest::EveryQueue { .. } => {
                reads_every_queue(engine.clone(), check.clone(), request).boxed()
            }
            _ => check(request),
        }))
    }
}

/// Answers [`AccessRequest::EveryQueue`]. A server is asked about one name at a time, so it must allow each
/// queue that exists, and a made-up name for those that do not.
async fn reads_every_queue(
    engine: Weak<Engine>,
    check: RemoteCheck,
    request: AccessRequest<'static>,
) -> bool {
    let vhost = VhostName::new(request.vhost());
    if check(request).await {
        return true;
    }
    let existing = engine.upgrade().and_then(|engine| {
        let metadata = engine.metadata.read();
        let queues = metadata.vhost(&vhost).ok()?.queues();
        Some(Vec::from_iter(queues.map(|queue| queue.name.clone())))
    });
    let Some(mut names) = existing else {
        return false;
    };
    names.insert(0, QueueName::new(ANY_OTHER_QUEUE));
    for name in names {
        let read = AccessRequest::Resource {
            vhost: vhost.as_str().to_owned().into(),
            kind: ResourceKind::Queue,
            name: name.as_str().to_owned().into(),
            permission: Permission::Read,
        };
        if !check(read).await {
            return false;
        }
    }
    true
}

/// What a session needs to know about an external user, besides the name.
#[derive(Clone)]
pub struct ExternalUser {
    /// The back end that the user's name belongs to.
    pub backend: &'static str,
    /// The user's tags. They replace those of a stored user with the same name.
    pub tags: Vec<Box<str>>,
    /// When the connection is closed, in milliseconds since the Unix epoch.
    pub expires_at_ms: Option<u64>,
    /// The user's permissions. With `None`, those stored under the user's name apply.
    pub permissions: Option<PermissionSource>,
}

/// A [`PermissionSource`] with the answers that it has given to one channel or HTTP request.
pub struct ExternalPermissions {
    source: PermissionSource,
    allowed: Mutex<HashSet<AccessRequest<'static>>>,
}

impl ExternalPermissions {
    /// Starts without any answers.
    pub fn new(source: PermissionSource) -> Self {
        Self {
            source,
            allowed: Mutex::default(),
        }
    }

    /// Returns where the permissions come from.
    pub fn source(&self) -> &PermissionSource {
        &self.source
    }

    /// Returns whether permissions have to be fetched before they are checked.
    pub fn is_remote(&self) -> bool {
        matches!(self.source, PermissionSource::Remote(_))
    }

    /// Returns whether the request is known to be allowed.
    pub fn allows(&self, request: &AccessRequest<'_>) -> bool {
        match &self.source {
            PermissionSource::Grants(grants) => grants.allows(request),
            PermissionSource::Remote(_) => {
                let guard = self.allowed.lock();
                let allowed: &HashSet<AccessRequest<'_>> = &guard;
                allowed.contains(request)
            }
        }
    }

    /// Returns whether the request is allowed, and asks for it unless that is known.
    pub async fn fetch(&self, request: AccessRequest<'static>) -> bool {
        if self.allows(&request) {
            return true;
        }
        let PermissionSource::Remote(check) = &self.source else {
            return false;
        };
        let is_allowed = check(request.clone()).await;
        if is_allowed {
            self.allowed.lock().insert(request);
        }
        is_allowed
    }

    /// Fetches the requests of one operation, until its outcome is known. It needs one of them if
    /// `any_suffices`, and otherwise all.
    pub async fn fetch_for_operation(
        &self,
        requests: Vec<AccessRequest<'static>>,
        any_suffices: bool,
    ) {
        self.make_space();
        for request in requests {
            if self.fetch(request).await == any_suffices {
                return;
            }
        }
    }

    /// Drops the answers if there are too many. It runs only between operations, which need all of
    /// their answers at the same time.
    fn make_space(&self) {
        let mut allowed = self.allowed.lock();
        if allowed.len() >= REMEMBERED_MAX {
            *allowed = HashSet::new();
        }
    }
}

/// The external user of a session, and the task that closes the connection at its expiry.
pub(super) struct ExternalLogin {
    pub(super) user: ExternalUser,
    expiry: Option<AbortHandle>,
}

impl ExternalLogin {
    pub(super) fn new(
        user: ExternalUser,
        engine: &Engine,
        connection: &Arc<ConnectionState>,
    ) -> Self {
        let start = |at_ms| {
            tokio::spawn(close_at(
                engine.weak_engine.clone(),
                Arc::downgrade(connection),
                at_ms,
            ))
        };
        let expiry = user.expires_at_ms.map(|at_ms| start(at_ms).abort_handle());
        Self { user, expiry }
    }
}

impl Drop for ExternalLogin {
    fn drop(&mut self) {
        if let Some(expiry) = &self.expiry {
            expiry.abort();
        }
    }
}

async fn close_at(engine: Weak<Engine>, connection: Weak<ConnectionState>, at_ms: u64) {
    loop {
        let left = Duration::from_millis(at_ms.saturating_sub(platform::clock::system_ms()));
        if left.is_zero() {
            break;
        }
        tokio::time::sleep(left.min(EXPIRY_CHECK_INTERVAL)).await;
    }
    if let Some((engine, connection)) = engine.upgrade().zip(connection.upgrade()) {
        connection.record_forced_close(&engine.context.stats, &Refusal::CredentialExpired);
        connection.request_close(Refusal::CredentialExpired);
    }
}
