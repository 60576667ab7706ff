//! The chain of back ends. A login is tried against each link in turn, and the first link that
//! accepts it decides the user's permissions. A refusal or a failure moves on to the next link.

mod cache;
mod health;
mod supervisor;
mod user;

use std::sync::Arc;
use std::time::Duration;

use settings::AuthCache;

use crate::backend::{Backend, BackendError, Identity, InternalBackend, Login};

pub use health::BackendFailure;
use supervisor::Supervisor;
use user::Origin;
pub use user::{AuthenticatedUser, Permissions, RemoteCheck};

/// How long a login waits for a back end whose latest call timed out, before the next links are
/// tried. Without this, a server that hangs would delay every user of those links.
const UNRESPONSIVE_WAIT: Duration = Duration::from_millis(250);

/// One entry of `auth.backends`. Back ends with the same name must be the same object.
#[derive(Clone)]
pub struct ChainLink {
    /// The back end that verifies the credentials.
    pub authentication: Arc<dyn Backend>,
    /// The back end that decides the permissions, if that is another one. It must accept the user
    /// too, and the tags of both apply.
    pub authorization: Option<Arc<dyn Backend>>,
}

/// What a back end is asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Verify the credentials.
    Authentication,
    /// Decide the permissions of a user that another back end has verified.
    Authorization,
}

/// The answer of one back end to a login.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The back end's name.
    pub backend: &'static str,
    /// What it was asked.
    pub role: Role,
    /// How it reached its acceptance, or why it did not accept.
    pub result: Result<Vec<String>, BackendError>,
}

/// Why `connection.update-secret` was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretRefusal {
    /// A back end did not accept the secret.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// The secret is valid, but for the user with this name.
    #[error("the new secret belongs to another user, {0:?}")]
    OtherUser(String),
}

/// Whether a login may be answered from the cache.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CacheUse {
    Allowed,
    Bypassed,
}

struct Link {
    authentication: Arc<Supervisor>,
    authorization: Option<Arc<Supervisor>>,
}

impl Link {
    fn authorizer(&self) -> &Arc<Supervisor> {
        self.authorization.as_ref().unwrap_or(&self.authentication)
    }

    /// Returns the back end that its users belong to. One whose password or permissions are stored is
    /// that stored user.
    fn user_backend(&self) -> &'static str {
        if self.authorizer().name() == InternalBackend::NAME {
            return InternalBackend::NAME;
        }
        self.authentication.name()
    }

    /// If a back end's latest call timed out, returns what is reported while it has not answered.
    fn unresponsive_attempt(&self) -> Option<Attempt> {
        let (backend, role) = if self.authentication.is_unresponsive() {
            (&self.authentication, Role::Authentication)
        } else if self.authorizer().is_unresponsive() {
            (self.authorizer(), Role::Authorization)
        } else {
            return None;
        };
        Some(Attempt {
            backend: backend.name(),
            role,
            result: Err(BackendError::Unavailable("still not answering".to_owned())),
        })
    }
}

pub(crate) struct Chain {
    links: Vec<Link>,
    /// Each back end once, however many links use it.
    backends: Vec<Arc<Supervisor>>,
}

impl Chain {
    pub(crate) fn new(links: Vec<ChainLink>, cache: Option<&AuthCache>) -> Self {
        let mut backends: Vec<Arc<Supervisor>> = Vec::new();
        let mut supervise = |backend: Arc<dyn Backend>| {
            if let Some(known) = backends.iter().find(|known| known.name() == backend.name()) {
                return known.clone();
            }
            let supervisor = Arc::new(Supervisor::new(backend, cache));
            backends.push(supervisor.clone());
            supervisor
        };
        let mut supervised = Vec::new();
        for link in links {
            supervised.push(Link {
                authentication: supervise(link.authentication),
                authorization: link.authorization.map(&mut supervise),
            });
        }
        Self {
            links: supervised,
            backends,
        }
    }

    /// Returns the back end that the users of each link belong to.
    pub(crate) fn user_backends(&self) -> impl Iterator<Item = &'static str> {
        self.links.iter().map(Link::user_backend)
    }

    pub(crate) fn is_internal_only(&self) -> bool {
        let mut backends = self.backends.iter();
        backends.all(|backend| backend.name() == InternalBackend::NAME)
    }

    /// Returns the user if a link accepts the login, and the answers of the back ends in any case.
    ///
    /// A link with an unresponsive back end is postponed after [`UNRESPONSIVE_WAIT`]. If no other
    /// link accepts the login, it gets the rest of its timeout.
    pub(crate) async fn log_in(
        &self,
        login: &Login,
        cache: CacheUse,
    ) -> (Option<AuthenticatedUser>, Vec<Attempt>) {
        let mut by_link: Vec<Vec<Attempt>> = Vec::new();
        let mut postponed = Vec::new();
        for (index, link) in self.links.iter().enumerate() {
            let mut call = Box::pin(self.ask_link(index, login, cache));
            let (user, attempts) = match link.unresponsive_attempt() {
                None => call.await,
                Some(unanswered) => {
                    let answer = tokio::time::timeout(UNRESPONSIVE_WAIT, &mut call).await;
                    if answer.is_err() {
                        postponed.push((index, call));
                    }
                    answer.unwrap_or_else(|_| (None, vec![unanswered]))
                }
            };
            by_link.push(attempts);
            if user.is_some() {
                return (user, by_link.concat());
            }
        }
        for (index, call) in postponed {
            let (user, attempts) = call.await;
            by_link[index] = attempts;
            if user.is_some() {
                return (user, by_link[..=index].concat());
            }
        }
        (None, by_link.concat())
    }

    async fn ask_link(
        &self,
        index: usize,
        login: &Login,
        cache: CacheUse,
    ) -> (Option<AuthenticatedUser>, Vec<Attempt>) {
        let link = &self.links[index];
        let mut attempts = Vec::new();
        let first = &link.authentication;
        let Some(authenticated) =
            attempt(first, Role::Authentication, login, cache, &mut attempts).await
        else {
            return (None, attempts);
        };
        let mut authorized = None;
        if let Some(second) = &link.authorization {
            let login = Login {
                user: authenticated.user.clone(),
                ..login.clone()
            };
            authorized = attempt(second, Role::Authorization, &login, cache, &mut attempts).await;
            if authorized.is_none() {
                return (None, attempts);
            }
        } else if first.name() == InternalBackend::NAME {
            let user = AuthenticatedUser::internal(authenticated.user, authenticated.tags);
            return (Some(user), attempts);
        }
        let origin = Origin {
            link: index,
            address: login.address,
            authenticated,
            authorized,
        };
        let user = AuthenticatedUser::external(origin, link.user_backend(), link.authorizer());
        (Some(user), attempts)
    }

    /// Returns the user with the new secret, or `None` if its back ends ignore new secrets.
    pub(crate) async fn update_secret(
        &self,
        user: &AuthenticatedUser,
        secret: &[u8],
    ) -> Result<Option<AuthenticatedUser>, SecretRefusal> {
        let Some(old) = user.origin() else {
            return Ok(None);
        };
        let link = &self.links[old.link];
        let login = Login {
            user: user.name.clone(),
            secret: Some(secret.to_vec()),
            address: old.address,
        };
        let authenticated = renewed(&link.authentication, &login).await?;
        let authorized = match &link.authorization {
            Some(backend) => renewed(backend, &login).await?,
            None => None,
        };
        if authenticated.is_none() && authorized.is_none() {
            return Ok(None);
        }
        let origin = Origin {
            link: old.link,
            address: old.address,
            authenticated: authenticated.unwrap_or_else(|| old.authenticated.clone()),
            authorized: authorized.or_else(|| old.authorized.clone()),
        };
        Ok(Some(AuthenticatedUser::external(
            origin,
            link.user_backend(),
            link.authorizer(),
        )))
    }

    pub(crate) fn clear_cache(&self) {
        for backend in &self.backends {
            backend.clear_cache();
        }
    }

    pub(crate) fn failures(&self) -> Vec<BackendFailure> {
        let backends = self.backends.iter();
        backends.filter_map(|backend| backend.failure()).collect()
    }

    /// Starts the health checks. They end when the chain is dropped.
    pub(crate) fn start_health_checks(&self) {
        for backend in &self.backends {
            backend.start_health_checks();
        }
    }
}

/// Asks one back end, and records its answer.
async fn attempt(
    backend: &Arc<Supervisor>,
    role: Role,
    login: &Login,
    cache: CacheUse,
    attempts: &mut Vec<Attempt>,
) -> Option<Identity> {
    let mut answer = backend.identify(role, login, cache).await;
    // Otherwise one user's password and another's token could be combined.
    if let Ok(identity) = &answer
        && role == Role::Authorization
        && identity.user != login.user
    {
        let why = format!("the credentials belong to user {:?}", identity.user);
        answer = Err(BackendError::Refused(why));
    }
    // People often choose their own name at a provider, and it appears in log lines.
    if let Ok(identity) = &answer
        && backend.name() != InternalBackend::NAME
        && identity.user.contains(char::is_control)
    {
        let why = "the user name has a control character".to_owned();
        answer = Err(BackendError::Refused(why));
    }
    attempts.push(Attempt {
        backend: backend.name(),
        role,
        result: match &mut answer {
            Ok(identity) => Ok(std::mem::take(&mut identity.explanation)),
            Err(error) => Err(error.clone()),
        },
    });
    answer.ok()
}

async fn renewed(
    backend: &Arc<Supervisor>,
    login: &Login,
) -> Result<Option<Identity>, SecretRefusal> {
    match backend.update_secret(login).await? {
        Some(identity) if identity.user != login.user => {
            Err(SecretRefusal::OtherUser(identity.user))
        }
        identity => Ok(identity),
    }
}

#[cfg(test)]
mod tests;
