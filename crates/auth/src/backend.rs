//! The back ends that decide who may log in and what they may do.
//!
//! A [`Backend`] only answers questions. The chain that calls it applies its timeout, records its
//! failures for the problems list, caches its answers and restricts loopback users.

mod http;
mod http_client;
mod internal;
mod ldap;
#[cfg(test)]
mod mock_http;
pub mod oauth2;

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use broker_core::grants::{AccessRequest, Grants};
use settings::Secret;
use tls::OutgoingTlsOptions;

pub use http::HttpBackend;
use http_client::{HttpClient, HttpError, HttpResponse, HttpUrl};
pub use internal::InternalBackend;
pub use ldap::LdapBackend;

/// A source of users and permissions.
#[async_trait]
pub trait Backend: Send + Sync {
    /// Returns the name that `auth.backends` uses.
    fn name(&self) -> &'static str;

    /// Returns the time after which the chain gives a call up, or `None` if calls never wait.
    fn timeout(&self) -> Option<Duration>;

    /// Returns whether `auth_cache` applies. That pays if every call is a request to a server.
    fn is_cacheable(&self) -> bool {
        false
    }

    /// Verifies a login. Every login reaches each back end in turn until one accepts it, so
    /// credentials that are meant for another back end must be refused quickly.
    async fn login(&self, login: &Login) -> Result<Identity, BackendError>;

    /// Returns the tags and permissions of a user that another back end has authenticated.
    /// `login.user` is the name that the other back end returned.
    async fn authorize(&self, login: &Login) -> Result<Identity, BackendError> {
        self.login(login).await
    }

    /// Answers a request of a user whose identity has [`Authorizer::Remote`].
    async fn allows(
        &self,
        _user: &RemoteUser,
        _request: &AccessRequest<'_>,
    ) -> Result<bool, BackendError> {
        Ok(false)
    }

    /// Handles `connection.update-secret`. `login` has the connection's user and the new secret.
    /// Returns the new identity, or `None` to keep the old one. The chain refuses an identity with
    /// another user name.
    async fn update_secret(&self, _login: &Login) -> Result<Option<Identity>, BackendError> {
        Ok(None)
    }

    /// Returns why the back end cannot work at the moment, if it cannot. This is called at start
    /// and then every few seconds, with the back end's timeout.
    async fn check_health(&self) -> Result<(), String> {
        Ok(())
    }
}

/// The credentials that a client presents.
#[derive(Clone)]
pub struct Login {
    /// The user name. It is empty for an HTTP request with a bearer token.
    pub user: String,
    /// The password or token. It is `None` if a client certificate has proven the user name.
    pub secret: Option<Vec<u8>>,
    /// The client's address.
    pub address: IpAddr,
}

impl Login {
    /// Refuses an empty user name or password. A bearer token comes without a user name, so it is
    /// never sent to a server that expects passwords.
    fn check_not_empty(&self) -> Result<(), BackendError> {
        let missing = match &self.secret {
            _ if self.user.is_empty() => "user name",
            Some(secret) if secret.is_empty() => "password",
            _ => return Ok(()),
        };
        Err(BackendError::Inapplicable(format!(
            "the {missing} is empty"
        )))
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("user", &self.user)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// A user that a back end has accepted.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The user name, which may differ from the one in the login.
    pub user: String,
    /// The tags, which control access to the HTTP API.
    pub tags: Vec<Box<str>>,
    /// When the credentials expire, in milliseconds since the Unix epoch. Connections are closed
    /// then.
    pub expires_at_ms: Option<u64>,
    /// What decides the user's permissions.
    pub authorizer: Authorizer,
    /// How the back end reached this result, for `sluicectl auth test`. It holds no secrets.
    pub explanation: Vec<String>,
}

/// What decides the permissions of a user.
#[derive(Clone, Debug)]
pub enum Authorizer {
    /// The permissions that the broker stores under the user's name.
    Internal,
    /// Permissions that came with the login.
    Grants(Arc<dyn Grants>),
    /// [`Backend::allows`] of the back end that returned the identity.
    Remote,
}

/// The user on whose behalf [`Backend::allows`] is called.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RemoteUser {
    /// The user name.
    pub name: String,
    /// The user's tags.
    pub tags: Vec<Box<str>>,
    /// The client's address.
    pub address: IpAddr,
}

/// Why a back end did not accept a login. The texts are logged and shown to administrators, so they
/// hold no secrets, and quote the client's text with `{:?}`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The credentials are not valid for this back end.
    #[error("{0}")]
    Refused(String),
    /// The credentials were refused for their form, so this says nothing about the health of the
    /// back end's server.
    #[error("{0}")]
    Inapplicable(String),
    /// The credentials are genuine, but have expired.
    #[error("{0}")]
    Expired(String),
    /// The back end could not decide. This appears in the problems list, so a client must not be
    /// able to cause it with bad input.
    #[error("{0}")]
    Unavailable(String),
}

/// Combines the TLS keys that `auth_http` and `auth_ldap` both have.
fn tls_options(
    authorities: &Option<PathBuf>,
    certificate: &Option<PathBuf>,
    private_key: &Option<PathBuf>,
    key_password: &Option<Secret>,
) -> OutgoingTlsOptions {
    OutgoingTlsOptions {
        authorities: authorities.clone(),
        client_certificate: certificate.clone().zip(private_key.clone()),
        key_password: key_password.as_ref().map(|key| key.reveal().to_owned()),
    }
}
