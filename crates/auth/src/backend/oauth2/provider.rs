//! What a provider's tokens are verified with: its keys, algorithms and issuers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jsonwebtoken::Algorithm;
use settings::{AuthOAuth2, OAuth2Provider};

use super::document::{Document, Schedule, Source};
use super::endpoint::{Endpoint, http_client, is_among};
use super::key::SigningKey;
use super::key_set::KeySet;
use super::token::{UnverifiedToken, quoted};
use crate::backend::{BackendError, HttpClient};

/// An authorization server whose tokens are accepted.
pub(super) struct Provider {
    section: String,
    issuers: Vec<String>,
    algorithms: Vec<Algorithm>,
    default_key: Option<String>,
    static_keys: Vec<Arc<SigningKey>>,
    published_keys: Option<Document<KeySet>>,
}

impl Provider {
    /// `section` is the path of the keys in `options`, which errors name.
    pub(super) fn new(
        section: &str,
        options: &OAuth2Provider,
        common: &AuthOAuth2,
    ) -> Result<Self, String> {
        let algorithms = options.algorithms.iter().map(|name| {
            name.parse::<Algorithm>().map_err(|_| {
                format!(
                    "`{section}.algorithms`: {name:?} is not supported; use RS, PS or HS with 256, \
                     384 or 512, or ES256, ES384 or EdDSA"
                )
            })
        });
        let static_keys = options.signing_keys.iter().map(|(id, path)| {
            SigningKey::from_file(id, path)
                .map(Arc::new)
                .map_err(|why| format!("`{section}.signing_keys`: {}: {why}", path.display()))
        });
        let schedule = Schedule {
            timeout: common.timeout.as_duration(),
            retry_interval: common.key_fetch_interval.as_duration(),
            refresh_interval: common.key_refresh_interval.as_duration(),
        };
        let source = KeySource::new(section, options, schedule.timeout)?;
        Ok(Self {
            section: section.to_owned(),
            issuers: options.issuers(),
            algorithms: algorithms.collect::<Result<_, _>>()?,
            default_key: options.default_key.clone(),
            static_keys: static_keys.collect::<Result<_, _>>()?,
            published_keys: source
                .map(|source| Document::<KeySet>::new(Arc::new(source), schedule)),
        })
    }

    /// Returns the key that a token names. An unknown one may be new, so the keys are fetched.
    pub(super) async fn key_for(
        &self,
        token: &UnverifiedToken<'_>,
    ) -> Result<Arc<SigningKey>, BackendError> {
        let algorithm = token.algorithm;
        if !self.algorithms.is_empty() && !self.algorithms.contains(&algorithm) {
            return Err(BackendError::Refused(format!(
                "the token's algorithm {algorithm:?} is not in `{}.algorithms`",
                self.section
            )));
        }
        let id = token.key_id.as_deref().or(self.default_key.as_deref());
        let mut key = select(&self.static_keys, id, algorithm);
        if key.is_none()
            && let Some(published) = &self.published_keys
        {
            let found = published
                .search(|set| select(&set.usable, id, algorithm))
                .await;
            key = found.map_err(|why| BackendError::Unavailable(self.fetch_failure(&why)))?;
        }
        key.ok_or_else(|| BackendError::Refused(self.why_no_key(id)))
    }

    fn why_no_key(&self, id: Option<&str>) -> String {
        let published = self.published_keys.as_ref().and_then(|keys| keys.content());
        if let (Some(id), Some(set)) = (id, &published)
            && let Some(why) = set.why_unusable(id)
        {
            return format!("the token's key {} cannot be used: {why}", quoted(id));
        }
        match (self.check_has_keys(), id) {
            (Err(why), _) => why,
            (Ok(()), Some(id)) => format!("the token's key {} is unknown", quoted(id)),
            (Ok(()), None) => format!("the token names no key; set `{}.default_key`", self.section),
        }
    }

    /// Fails if no token can be verified, because none of the fetched keys is usable.
    fn check_has_keys(&self) -> Result<(), String> {
        let published = self.published_keys.as_ref().and_then(|keys| keys.content());
        match published.and_then(|set| set.why_none_usable()) {
            Some(why) if self.static_keys.is_empty() => Err(format!(
                "the provider of `{0}` publishes no usable key ({why}); correct its keys or \
                 `{0}.jwks_uri`",
                self.section
            )),
            _ => Ok(()),
        }
    }

    /// Checks a token's `iss`, and returns a sentence about it.
    pub(super) fn check_issuer(&self, issuer: Option<&str>) -> Result<String, String> {
        let section = &self.section;
        match issuer {
            _ if self.issuers.is_empty() => Ok(format!(
                "its issuer is not checked, because `{section}.issuer` is not set"
            )),
            Some(issuer) if is_among(issuer, &self.issuers) => {
                Ok(format!("its issuer is {}", quoted(issuer)))
            }
            Some(issuer) => Err(format!(
                "the token's issuer {} is neither `{section}.issuer` nor in \
                 `{section}.accepted_issuers`",
                quoted(issuer)
            )),
            None => Err("the token names no issuer".to_owned()),
        }
    }

    /// Fetches the published keys if they are missing or old. Fails while they cannot be fetched,
    /// or none of them can be used.
    pub(super) async fn renew_keys(&self) -> Result<(), String> {
        match &self.published_keys {
            // Beside static keys, the provider may be unreachable by design.
            Some(keys) if self.static_keys.is_empty() || keys.content().is_some() => {
                keys.renew().await.map_err(|why| self.fetch_failure(&why))?;
                self.check_has_keys()
            }
            _ => Ok(()),
        }
    }

    fn fetch_failure(&self, why: &str) -> String {
        format!(
            "failed to fetch the signing keys of `{}`: {why}",
            self.section
        )
    }
}

/// Returns the key with this id, or without an id the only key.
fn select(
    keys: &[Arc<SigningKey>],
    id: Option<&str>,
    algorithm: Algorithm,
) -> Option<Arc<SigningKey>> {
    if id.is_none() {
        return keys.first().filter(|_| keys.len() == 1).cloned();
    }
    // rfc 7517, section 4.5: keys of different types may share an id
    let named = keys.iter().filter(|key| key.id.as_deref() == id);
    named.max_by_key(|key| key.allows(algorithm)).cloned()
}

/// Fetches the JSON Web Key Set of a provider.
struct KeySource {
    client: HttpClient,
    endpoint: Endpoint,
    /// Whether `endpoint` is the discovery document, which has the URL of the keys.
    is_discovery: bool,
}

impl KeySource {
    fn new(
        section: &str,
        options: &OAuth2Provider,
        timeout: Duration,
    ) -> Result<Option<Self>, String> {
        let direct = Endpoint::configured(options.jwks_uri.as_deref(), section, "jwks_uri")?;
        let (endpoint, is_discovery) = match (direct, &options.issuer) {
            (Some(endpoint), _) => (endpoint, false),
            (None, Some(issuer)) => {
                let name = format!("{section}.issuer");
                (Endpoint::discovery(issuer, &name, options)?, true)
            }
            (None, None) => return Ok(None),
        };
        Ok(Some(Self {
            client: http_client(section, options, endpoint.url.is_https(), timeout)?,
            endpoint,
            is_discovery,
        }))
    }
}

#[async_trait]
impl Source<KeySet> for KeySource {
    async fn fetch(&self) -> Result<KeySet, String> {
        let mut document = self.endpoint.get(&self.client).await?;
        if self.is_discovery {
            let endpoint = Endpoint::discovered(&document, "jwks_uri")?;
            let endpoint = endpoint.ok_or("the discovery document has no `jwks_uri`")?;
            document = endpoint.get(&self.client).await?;
        }
        KeySet::parse(&document)
    }
}
