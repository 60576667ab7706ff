//! The back end of OAuth 2 access tokens: a JSON Web Token is the password, and its scopes are the
//! permissions.
//!
//! [`OAuth2Backend`] verifies tokens. [`BrowserLogin`] obtains them for the web UI.

mod browser_login;
mod claims;
mod document;
mod endpoint;
mod jwk;
mod key;
mod key_set;
mod pattern;
mod provider;
mod scopes;
mod token;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use settings::AuthOAuth2;
use tokio::task::JoinSet;

use super::{Authorizer, Backend, BackendError, Identity, Login};
use claims::{Claims, ResourceServer};
use provider::Provider;
use scopes::Scopes;
use token::UnverifiedToken;

pub use browser_login::{Authorization, BrowserLogin, BrowserLoginError, Grant, Tokens};
pub use token::TOKEN_BYTES_MAX;

/// The chain waits this much longer than a fetch may take, so that it reports the fetch's error.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// Verifies access tokens, and turns their claims into an identity.
pub struct OAuth2Backend {
    servers: Vec<(ResourceServer, Arc<Provider>)>,
    providers: Vec<Arc<Provider>>,
    timeout: Duration,
}

impl OAuth2Backend {
    /// The back end's name in `auth.backends`.
    pub const NAME: &'static str = "oauth2";

    /// Reads the files of keys and certificates. This needs no runtime and opens no connection.
    ///
    /// # Errors
    /// A file, a URL or an algorithm cannot be used. The text names the setting.
    pub fn new(section: &AuthOAuth2) -> Result<Self, String> {
        let mut providers: BTreeMap<String, Arc<Provider>> = BTreeMap::new();
        let mut servers = Vec::new();
        for (id, entry) in section.servers() {
            let (path, options) = section.provider_of(&entry);
            let provider = match providers.get(&path) {
                Some(provider) => provider.clone(),
                None => Arc::new(Provider::new(&path, &options, section)?),
            };
            providers.insert(path, provider.clone());
            servers.push((ResourceServer::new(id, entry), provider));
        }
        Ok(Self {
            servers,
            providers: providers.into_values().collect(),
            timeout: section.timeout.as_duration(),
        })
    }

    /// Returns the one resource server that a token is meant for.
    // rabbitmq: without a match, the only server that does not verify the audience is used
    fn server_for(&self, audiences: &[String]) -> Result<&(ResourceServer, Arc<Provider>), String> {
        let all = || self.servers.iter();
        let named: Vec<_> = all()
            .filter(|(server, _)| audiences.contains(&server.id))
            .collect();
        let unchecked: Vec<_> = all()
            .filter(|(server, _)| server.entry.verify_aud == Some(false))
            .collect();
        match (named.as_slice(), unchecked.as_slice()) {
            ([only], _) | ([], [only]) => Ok(*only),
            _ => {
                let ids: Vec<&str> = all().map(|(server, _)| server.id.as_str()).collect();
                Err(format!(
                    "the token's audience {} must name exactly one of {ids:?}",
                    token::quoted(&audiences.join(" "))
                ))
            }
        }
    }

    async fn verify(&self, secret: &[u8], now_ms: u64) -> Result<Identity, BackendError> {
        let token = UnverifiedToken::parse(secret).map_err(BackendError::Inapplicable)?;
        let (server, provider) = self
            .server_for(&token.audiences)
            .map_err(BackendError::Inapplicable)?;
        let key = provider.key_for(&token).await?;
        let claims = Claims::from(token.verify(&key).map_err(BackendError::Refused)?);
        let issuer_note = provider
            .check_issuer(claims.text("iss"))
            .map_err(BackendError::Refused)?;
        let requires_expiry = server.entry.require_exp != Some(false);
        let expires_at_ms = claims.check_lifetime(now_ms, requires_expiry)?;
        let (user, user_note) = claims
            .user_name(&server.entry.preferred_username_claims)
            .map_err(BackendError::Refused)?;
        let scopes = Scopes::of(&claims, server).map_err(BackendError::Refused)?;
        let mut explanation = vec![
            format!("the token is for the resource server {:?}", server.id),
            format!(
                "its {:?} signature matches the key {}",
                token.algorithm,
                token::quoted(key.id.as_deref().unwrap_or_default())
            ),
            issuer_note,
            user_note,
        ];
        explanation.extend(scopes.notes);
        Ok(Identity {
            user,
            tags: scopes.tags,
            expires_at_ms,
            authorizer: Authorizer::Grants(Arc::new(scopes.grants)),
            explanation,
        })
    }
}

#[async_trait]
impl Backend for OAuth2Backend {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn timeout(&self) -> Option<Duration> {
        Some(self.timeout + TIMEOUT_MARGIN)
    }

    // rabbitmq: the user name of the login is ignored
    async fn login(&self, login: &Login) -> Result<Identity, BackendError> {
        let secret = login.secret.as_deref().unwrap_or_default();
        self.verify(secret, platform::clock::system_ms()).await
    }

    async fn update_secret(&self, login: &Login) -> Result<Option<Identity>, BackendError> {
        self.login(login).await.map(Some)
    }

    /// Also renews the published keys, so that a key that a provider withdraws stops working.
    async fn check_health(&self) -> Result<(), String> {
        let mut checks = JoinSet::new();
        for provider in &self.providers {
            let provider = provider.clone();
            checks.spawn(async move { provider.renew_keys().await });
        }
        let results = checks.join_all().await;
        let mut failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
        failures.sort();
        if failures.is_empty() {
            Ok(())
        } else {
            Err(failures.join("; "))
        }
    }
}

#[cfg(test)]
mod tests;
