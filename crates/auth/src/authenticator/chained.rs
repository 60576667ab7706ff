//! The methods of [`Authenticator`] that use its chain of back ends.

use std::net::Ipv4Addr;
use std::sync::Arc;

use settings::AuthCache;

use super::{AuthRefusal, Authenticator, LoginClient};
use crate::backend::Login;
use crate::chain::{
    Attempt, AuthenticatedUser, BackendFailure, CacheUse, Chain, ChainLink, SecretRefusal,
};

/// What [`Authenticator::explain`] found.
pub struct LoginExplanation {
    /// The answers of the back ends, in the order in which they were asked.
    pub attempts: Vec<Attempt>,
    /// The result that a client would get.
    pub result: Result<AuthenticatedUser, AuthRefusal>,
}

impl Authenticator {
    /// Replaces the chain, which at first has only the internal back end. Clones that were made
    /// earlier keep theirs.
    #[must_use]
    pub fn with_backends(self, links: Vec<ChainLink>, cache: &AuthCache) -> Self {
        Self {
            chain: Arc::new(Chain::new(links, Some(cache))),
            ..self
        }
    }

    /// Starts the periodic health checks of the back ends. Needs a tokio runtime.
    pub fn start_health_checks(&self) {
        self.chain.start_health_checks();
    }

    /// Forgets the cached answers of all back ends.
    pub fn clear_cache(&self) {
        self.chain.clear_cache();
    }

    /// Returns the back ends that do not work at the moment.
    pub fn backend_failures(&self) -> Vec<BackendFailure> {
        self.chain.failures()
    }

    /// Logs a client in with a SASL response.
    ///
    /// # Errors
    /// The response is invalid, no back end accepts it, or the user may not connect from there.
    pub async fn log_in_with_sasl(
        &self,
        mechanism: &str,
        response: &[u8],
        client: &LoginClient,
    ) -> Result<AuthenticatedUser, AuthRefusal> {
        let claim = self.parse_sasl(mechanism, response, client)?;
        let user = String::from_utf8(claim.user).map_err(|error| AuthRefusal::UnknownUser {
            user: String::from_utf8_lossy(error.as_bytes()).into_owned(),
        })?;
        let login = Login {
            user,
            secret: claim.password,
            address: client.address,
        };
        let user = self.log_in(&login).await?;
        if client.is_never_local {
            // A link has the private address of a node, wherever its author is.
            let nowhere = Ipv4Addr::UNSPECIFIED.into();
            self.check_address(&user.name, login.secret.as_deref(), nowhere)
                .await?;
        }
        Ok(user)
    }

    /// Logs a client in with a password or a token, such as those of an HTTP request.
    ///
    /// # Errors
    /// No back end accepts the login, or the user may not connect from its address.
    pub async fn log_in(&self, login: &Login) -> Result<AuthenticatedUser, AuthRefusal> {
        if self.chain.is_internal_only() {
            // This gives the internal back end's own refusals.
            let (user, password) = (login.user.as_bytes(), login.secret.as_deref());
            let (user, tags) = self
                .log_in_internally(user, password, login.address)
                .await?;
            return Ok(AuthenticatedUser::internal(user, tags));
        }
        self.ask_chain(login, CacheUse::Allowed).await.result
    }

    /// Returns the back ends that a user who logs in can belong to. One may appear several times.
    pub fn user_backends(&self) -> impl Iterator<Item = &'static str> {
        self.chain.user_backends()
    }

    /// Tries a login without the cache, and reports what each back end answered.
    pub async fn explain(&self, login: &Login) -> LoginExplanation {
        self.ask_chain(login, CacheUse::Bypassed).await
    }

    /// Handles `connection.update-secret`. Returns the user as the new secret describes it, or
    /// `None` if the user's back ends check secrets only at login.
    ///
    /// # Errors
    /// A back end refuses the secret, or it belongs to another user.
    pub async fn update_secret(
        &self,
        user: &AuthenticatedUser,
        secret: &[u8],
    ) -> Result<Option<AuthenticatedUser>, SecretRefusal> {
        self.chain.update_secret(user, secret).await
    }

    async fn ask_chain(&self, login: &Login, cache: CacheUse) -> LoginExplanation {
        let (user, attempts) = self.chain.log_in(login, cache).await;
        let result = match user {
            Some(user) => self
                .check_address(&user.name, login.secret.as_deref(), login.address)
                .await
                .map(|()| user),
            None => Err(AuthRefusal::NotAccepted {
                user: login.user.clone(),
                reasons: reasons(&attempts),
            }),
        };
        LoginExplanation { attempts, result }
    }
}

fn reasons(attempts: &[Attempt]) -> String {
    let refusals = attempts.iter().filter_map(|attempt| {
        let error = attempt.result.as_ref().err()?;
        Some(format!("{}: {error}", attempt.backend))
    });
    refusals.collect::<Vec<_>>().join("; ")
}
