//! The back end of the users that the broker stores.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use broker_core::names::INTERNAL_BACKEND;

use super::{Authorizer, Backend, BackendError, Identity, Login};
use crate::authenticator::{AuthRefusal, UserDirectory, UserRecord};
use crate::password::{HashedPassword, HashingAlgorithm};
use crate::slow_hashes::SLOW_HASHES;

/// Checks passwords against the hashes in a [`UserDirectory`].
#[derive(Clone)]
pub struct InternalBackend {
    directory: Arc<dyn UserDirectory>,
    /// A dummy hash that is checked when there is no stored hash, so that the response time does
    /// not reveal which users exist.
    dummy_hash: HashedPassword,
}

impl InternalBackend {
    /// The back end's name in `auth.backends`.
    pub const NAME: &'static str = INTERNAL_BACKEND;

    /// Creates a back end that looks users up in `directory`.
    pub fn new(directory: Arc<dyn UserDirectory>) -> Self {
        Self {
            directory,
            dummy_hash: HashedPassword::new(HashingAlgorithm::Sha256, b""),
        }
    }

    /// Returns the tags of a user. Without a password, the user only has to exist.
    pub(crate) async fn verify(
        &self,
        user: &[u8],
        password: Option<&[u8]>,
        peer: IpAddr,
    ) -> Result<Vec<Box<str>>, AuthRefusal> {
        let found = std::str::from_utf8(user)
            .ok()
            .and_then(|user| self.directory.user(user));
        let user = String::from_utf8_lossy(user).into_owned();
        let Some(record) = found else {
            self.dummy_hash.matches(password.unwrap_or_default());
            return Err(AuthRefusal::UnknownUser { user });
        };
        if let Some(password) = password {
            self.verify_password(&user, &record, password, peer).await?;
        }
        Ok(record.tags)
    }

    async fn verify_password(
        &self,
        user: &str,
        record: &UserRecord,
        password: &[u8],
        peer: IpAddr,
    ) -> Result<(), AuthRefusal> {
        let user = || user.to_owned();
        if record.password_hash.is_empty() {
            self.dummy_hash.matches(password);
            return Err(AuthRefusal::NoPasswordLogin { user: user() });
        }
        let stored = record
            .stored_hash()
            .map_err(|hash| AuthRefusal::DamagedHash { user: user(), hash })?;
        let is_correct = if stored.is_slow() {
            // Boxed, so that other logins do not pay for its size.
            Box::pin(SLOW_HASHES.matches(stored, password, peer)).await
        } else {
            stored.matches(password)
        };
        // rabbitmq: an empty password never logs in, whatever its hash
        if !is_correct || password.is_empty() {
            return Err(AuthRefusal::WrongPassword { user: user() });
        }
        Ok(())
    }

    async fn identify(
        &self,
        login: &Login,
        password: Option<&[u8]>,
    ) -> Result<Identity, BackendError> {
        let tags = self
            .verify(login.user.as_bytes(), password, login.address)
            .await
            .map_err(|refusal| BackendError::Refused(refusal.to_string()))?;
        Ok(Identity {
            user: login.user.clone(),
            tags,
            expires_at_ms: None,
            authorizer: Authorizer::Internal,
            explanation: Vec::new(),
        })
    }
}

#[async_trait]
impl Backend for InternalBackend {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn timeout(&self) -> Option<Duration> {
        None
    }

    async fn login(&self, login: &Login) -> Result<Identity, BackendError> {
        self.identify(login, login.secret.as_deref()).await
    }

    async fn authorize(&self, login: &Login) -> Result<Identity, BackendError> {
        self.identify(login, None).await
    }
}
