//! The broker's part in the web UI's login: the authorization code flow with PKCE.
//!
//! The browser keeps the state, the code verifier and the tokens, so any node can serve any step.
//! The broker builds the provider's URLs and calls its token endpoint, with the client secret if
//! there is one.
// rfc 6749, section 4.1; rfc 7636

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::Value;
use settings::{OAuth2Client, OAuth2Provider, Secret, Settings};
use sha2::{Digest, Sha256};

use super::document::{Document, Schedule, Source};
use super::endpoint::{Endpoint, http_client, is_among};
use super::token::quoted;
use crate::backend::{HttpClient, HttpResponse, HttpUrl};

const DISCOVERY_RETRY_INTERVAL: Duration = Duration::from_secs(2);
const DISCOVERY_REFRESH_INTERVAL: Duration = Duration::from_secs(600);

/// The start of a login.
pub struct Authorization {
    /// The provider's login page, with the request in its query.
    pub url: String,
    /// The value that the provider must send back.
    pub state: String,
    /// The secret without which the code cannot be redeemed.
    pub verifier: String,
}

/// What is exchanged for tokens.
#[derive(Clone, Copy)]
pub enum Grant<'a> {
    /// The result of a login.
    Code {
        /// The authorization code.
        code: &'a str,
        /// The verifier of the [`Authorization`].
        verifier: &'a str,
        /// The address that the provider sent the browser to.
        redirect_uri: &'a str,
        /// The issuer that the provider sent with the code, if it did.
        issuer: Option<&'a str>,
    },
    /// A refresh token.
    Refresh(&'a str),
}

/// A provider's answer to a [`Grant`].
pub struct Tokens {
    /// The token for the HTTP API.
    pub access_token: String,
    /// The lifetime of the access token in seconds.
    pub expires_in: Option<u64>,
    /// The token that renews the access token.
    pub refresh_token: Option<String>,
    /// The token that names the session at logout.
    pub id_token: Option<String>,
}

/// Why a step of the login failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BrowserLoginError {
    /// The provider has refused the request.
    #[error("{0}")]
    Refused(String),
    /// The provider cannot be reached, or its answer cannot be used.
    #[error("{0}")]
    Unavailable(String),
}

/// Logs users of the web UI in at one provider.
pub struct BrowserLogin {
    resource_server: String,
    options: OAuth2Client,
    client_secret: Option<Secret>,
    client: Arc<HttpClient>,
    endpoints: Document<Endpoints>,
    /// Whether the provider last accepted the client secret as Basic authentication, and not in
    /// the form.
    prefers_basic: AtomicBool,
}

impl fmt::Debug for BrowserLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrowserLogin")
            .field("resource_server", &self.resource_server)
            .finish_non_exhaustive()
    }
}

impl BrowserLogin {
    /// Creates the logins that the web UI offers. This reads the files of certificates, but needs
    /// no runtime and opens no connection.
    ///
    /// # Errors
    /// A file or a URL cannot be used. The text names the setting.
    pub fn offered(settings: &Settings) -> Result<Vec<Self>, String> {
        let (backend, web_ui) = (&settings.auth_oauth2, &settings.management_oauth2);
        let schedule = Schedule {
            timeout: backend.timeout.as_duration(),
            retry_interval: DISCOVERY_RETRY_INTERVAL,
            refresh_interval: DISCOVERY_REFRESH_INTERVAL,
        };
        let mut logins = Vec::new();
        for (id, server) in backend.servers() {
            let Some(options) = web_ui.offered_client(&id) else {
                continue;
            };
            let (section, provider) = backend.provider_of(&server);
            let source = EndpointSource::new(&options, &section, &provider, schedule.timeout)?;
            logins.push(Self {
                client_secret: web_ui.client_secret_for(&id).cloned(),
                resource_server: id,
                options,
                client: source.client.clone(),
                endpoints: Document::<Endpoints>::new(Arc::new(source), schedule),
                prefers_basic: AtomicBool::new(false),
            });
        }
        Ok(logins)
    }

    fn client_id(&self) -> &str {
        self.options.client_id.as_deref().unwrap_or_default()
    }

    /// Returns the resource server that the tokens are for.
    pub fn resource_server(&self) -> &str {
        &self.resource_server
    }

    /// Returns the name on the login button.
    pub fn label(&self) -> Option<&str> {
        self.options.label.as_deref()
    }

    /// Starts a login. The provider accepts only a `redirect_uri` that is registered there.
    ///
    /// # Errors
    /// The provider's endpoints cannot be discovered.
    pub async fn authorize(&self, redirect_uri: &str) -> Result<Authorization, BrowserLoginError> {
        let endpoints = self.endpoints().await?;
        let (state, verifier) = (random_text(), random_text());
        let challenge = BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(verifier.as_bytes()));
        let mut query = vec![
            ("response_type", "code"),
            ("client_id", self.client_id()),
            ("scope", self.options.scopes.as_deref().unwrap_or_default()),
            ("redirect_uri", redirect_uri),
            ("state", state.as_str()),
            ("code_challenge", challenge.as_str()),
            ("code_challenge_method", "S256"),
        ];
        query.extend(pairs(&self.options.authorization_endpoint_params));
        let url = endpoints.authorization.with_query(&query);
        Ok(Authorization {
            url,
            state,
            verifier,
        })
    }

    /// Exchanges a code or a refresh token for tokens.
    ///
    /// # Errors
    /// The provider refuses the grant, or cannot be reached.
    pub async fn redeem(&self, grant: Grant<'_>) -> Result<Tokens, BrowserLoginError> {
        let endpoints = self.endpoints().await?;
        let mut form = match grant {
            Grant::Code {
                code,
                verifier,
                redirect_uri,
                issuer,
            } => {
                endpoints.check_issuer(issuer)?;
                vec![
                    ("grant_type", "authorization_code"),
                    ("code", code),
                    ("code_verifier", verifier),
                    ("redirect_uri", redirect_uri),
                ]
            }
            Grant::Refresh(token) => {
                vec![("grant_type", "refresh_token"), ("refresh_token", token)]
            }
        };
        form.extend(pairs(&self.options.token_endpoint_params));
        let url = &endpoints.token.url;
        // Providers fix the method per client, which the discovery document does not show.
        let uses_basic = self.prefers_basic.load(Ordering::Relaxed);
        let mut response = self.request_tokens(url, &form, uses_basic).await?;
        if self.client_secret.is_some() && refuses_client(&response) {
            response = self.request_tokens(url, &form, !uses_basic).await?;
            if response.status == 200 {
                self.prefers_basic.store(!uses_basic, Ordering::Relaxed);
            }
        }
        read_tokens(response.status, &response.body)
    }

    /// Posts a form with the client's credentials, either in it or as Basic authentication.
    // rfc 6749, section 2.3.1
    async fn request_tokens(
        &self,
        url: &HttpUrl,
        form: &[(&str, &str)],
        uses_basic: bool,
    ) -> Result<HttpResponse, BrowserLoginError> {
        let mut url = url.clone();
        let mut fields: Vec<(&str, &[u8])> = Vec::new();
        for &(name, value) in form {
            fields.push((name, value.as_bytes()));
        }
        let id = self.client_id().as_bytes();
        match self.client_secret.as_ref().map(Secret::reveal) {
            Some(secret) if uses_basic => {
                let user: String = form_urlencoded::byte_serialize(id).collect();
                let password: String = form_urlencoded::byte_serialize(secret.as_bytes()).collect();
                url = url.with_login(user.as_bytes(), password.as_bytes());
            }
            Some(secret) => {
                fields.extend([("client_id", id), ("client_secret", secret.as_bytes())])
            }
            None => fields.push(("client_id", id)),
        }
        let response = self.client.post_form(&url, &fields).await;
        response.map_err(|error| BrowserLoginError::Unavailable(format!("{url}: {error}")))
    }

    /// Returns the page that ends the user's session at the provider, if it has one.
    ///
    /// # Errors
    /// The provider's endpoints cannot be discovered.
    // openid connect rp-initiated logout 1.0
    pub async fn logout_url(
        &self,
        redirect_uri: &str,
        id_token: Option<&str>,
    ) -> Result<Option<String>, BrowserLoginError> {
        let endpoints = self.endpoints().await?;
        let mut query = vec![
            ("client_id", self.client_id()),
            ("post_logout_redirect_uri", redirect_uri),
        ];
        query.extend(id_token.map(|token| ("id_token_hint", token)));
        let page = endpoints.end_session.as_ref();
        Ok(page.map(|page| page.with_query(&query)))
    }

    async fn endpoints(&self) -> Result<Arc<Endpoints>, BrowserLoginError> {
        let failure = self.endpoints.renew().await.err();
        let unavailable = || BrowserLoginError::Unavailable(failure.unwrap_or_default());
        self.endpoints.content().ok_or_else(unavailable)
    }
}

fn random_text() -> String {
    BASE64_URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

fn pairs(parameters: &BTreeMap<String, String>) -> Vec<(&str, &str)> {
    let parameters = parameters.iter();
    parameters
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect()
}

/// Returns whether the provider has refused the client, and so has not looked at the grant.
// rfc 6749, section 5.2
fn refuses_client(response: &HttpResponse) -> bool {
    let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    match answer["error"].as_str() {
        Some("invalid_client") => true,
        Some("invalid_grant") => false,
        _ => response.status == 401,
    }
}

// rfc 6749, sections 5.1 and 5.2
fn read_tokens(status: u16, body: &[u8]) -> Result<Tokens, BrowserLoginError> {
    let answer: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = |field: &str| answer[field].as_str().map(str::to_owned);
    match (status, text("access_token"), text("error")) {
        (200, Some(access_token), _) => Ok(Tokens {
            access_token,
            // Some providers send the number as a string.
            expires_in: answer["expires_in"]
                .as_u64()
                .or_else(|| text("expires_in")?.parse().ok()),
            refresh_token: text("refresh_token"),
            id_token: text("id_token"),
        }),
        // The description is left out, because it may quote the request with its secrets.
        (400..=403, _, Some(error)) => Err(BrowserLoginError::Refused(format!(
            "the provider refused to issue a token, with the error {}",
            quoted(&error)
        ))),
        _ => Err(BrowserLoginError::Unavailable(format!(
            "the token endpoint answered with HTTP status {status} and no token"
        ))),
    }
}

/// The provider's URLs for a login.
struct Endpoints {
    authorization: Endpoint,
    token: Endpoint,
    end_session: Option<Endpoint>,
    issuers: Vec<String>,
}

impl Endpoints {
    /// Keeps the code of one provider from being sent to another.
    // rfc 9207
    fn check_issuer(&self, issuer: Option<&str>) -> Result<(), BrowserLoginError> {
        match issuer {
            Some(issuer) if !self.issuers.is_empty() && !is_among(issuer, &self.issuers) => {
                Err(BrowserLoginError::Refused(format!(
                    "the code is from the issuer {}, and not from the one where the login began",
                    quoted(issuer)
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Completes the configured endpoints from the discovery document.
struct EndpointSource {
    client: Arc<HttpClient>,
    discovery: Option<Endpoint>,
    authorization: Option<Endpoint>,
    token: Option<Endpoint>,
    end_session: Option<Endpoint>,
    issuers: Vec<String>,
}

impl EndpointSource {
    fn new(
        options: &OAuth2Client,
        section: &str,
        provider: &OAuth2Provider,
        timeout: Duration,
    ) -> Result<Self, String> {
        let configured =
            |text: &Option<String>, key: &str| Endpoint::configured(text.as_deref(), section, key);
        let authorization = configured(&provider.authorization_endpoint, "authorization_endpoint")?;
        let token = configured(&provider.token_endpoint, "token_endpoint")?;
        let end_session = configured(&provider.end_session_endpoint, "end_session_endpoint")?;
        let discovery = match (
            &options.metadata_url,
            &options.provider_url,
            &provider.issuer,
        ) {
            _ if authorization.is_some() && token.is_some() => None,
            (Some(url), _, _) => Some(Endpoint::parse(url, "management_oauth2.metadata_url")?),
            (None, Some(base), _) => {
                let name = "management_oauth2.provider_url";
                Some(Endpoint::discovery(base, name, provider)?)
            }
            (None, None, Some(base)) => {
                let name = format!("{section}.issuer");
                Some(Endpoint::discovery(base, &name, provider)?)
            }
            (None, None, None) => {
                return Err(format!(
                    "the web UI's login needs `{section}.issuer` or \
                     `management_oauth2.provider_url`, or else `{section}.authorization_endpoint` \
                     and `{section}.token_endpoint`"
                ));
            }
        };
        let uses_https = discovery
            .iter()
            .chain(&token)
            .any(|endpoint| endpoint.url.is_https());
        Ok(Self {
            client: Arc::new(http_client(section, provider, uses_https, timeout)?),
            discovery,
            authorization,
            token,
            end_session,
            issuers: provider.issuers(),
        })
    }
}

#[async_trait]
impl Source<Endpoints> for EndpointSource {
    async fn fetch(&self) -> Result<Endpoints, String> {
        let document = match &self.discovery {
            Some(discovery) => discovery.get(&self.client).await?,
            None => Value::Null,
        };
        let optional = |configured: &Option<Endpoint>, field: &str| match configured {
            Some(endpoint) => Ok(Some(endpoint.clone())),
            None => Endpoint::discovered(&document, field),
        };
        let required = |configured: &Option<Endpoint>, field: &str| -> Result<Endpoint, String> {
            optional(configured, field)?
                .ok_or_else(|| format!("the discovery document has no `{field}`"))
        };
        let mut issuers = self.issuers.clone();
        issuers.extend(document["issuer"].as_str().map(str::to_owned));
        Ok(Endpoints {
            authorization: required(&self.authorization, "authorization_endpoint")?,
            token: required(&self.token, "token_endpoint")?,
            end_session: optional(&self.end_session, "end_session_endpoint")?,
            issuers,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::AtomicUsize;

    use base64::prelude::BASE64_STANDARD;

    use super::*;
    use crate::backend::mock_http;

    /// Has its endpoints configured, so it fetches nothing.
    fn login() -> BrowserLogin {
        login_at("http://127.0.0.1:0/token")
    }

    fn login_at(token_endpoint: &str) -> BrowserLogin {
        let settings = serde_json::json!({
            "auth_oauth2": {
                "resource_server_id": "mq",
                "issuer": "http://127.0.0.1:0",
                "authorization_endpoint": "http://127.0.0.1:0/auth",
                "token_endpoint": token_endpoint,
                "timeout": "60s",
            },
            "management_oauth2": {
                "enabled": true,
                "client_id": "ui",
                "client_secret": "hunter2",
                "authorization_endpoint_params": {"audience": "mq"},
            },
        });
        let settings = serde_json::from_value(settings).expect("valid types");
        BrowserLogin::offered(&settings)
            .expect("valid settings")
            .remove(0)
    }

    #[tokio::test]
    async fn the_login_page_gets_the_challenge_and_no_secret() {
        let login = login();
        let authorization = login.authorize("http://mq/?&a=b").await.expect("a URL");
        let (_, query) = authorization.url.split_once('?').expect("a query");
        let query: BTreeMap<String, String> = form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .collect();
        let challenge =
            BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(authorization.verifier.as_bytes()));
        assert_eq!(query["code_challenge"], challenge);
        assert_eq!(query["state"], authorization.state);
        assert_eq!(query["redirect_uri"], "http://mq/?&a=b");
        assert_eq!(query["audience"], "mq");
        assert!(
            !authorization.url.contains("hunter2")
                && !authorization.url.contains(&authorization.verifier)
        );
        let again = login.authorize("http://mq/").await.expect("a URL");
        assert_ne!(again.state, authorization.state);
    }

    #[tokio::test]
    async fn the_code_of_another_issuer_is_not_sent() {
        let grant = Grant::Code {
            code: "c",
            verifier: "v",
            redirect_uri: "http://mq/",
            issuer: Some("https://other.example"),
        };
        let refused = login().redeem(grant).await.err();
        assert_matches!(refused, Some(BrowserLoginError::Refused(_)));
    }

    #[tokio::test]
    async fn the_client_secret_is_sent_in_the_way_that_the_provider_accepts() {
        let basic = format!("Basic {}", BASE64_STANDARD.encode("ui:hunter2"));
        let in_form = "client_id=ui&client_secret=hunter2".to_owned();
        for (accepted, is_issued, expected_requests) in [
            (in_form, true, 2),
            (basic, true, 3),
            ("neither".to_owned(), false, 4),
        ] {
            let requests = Arc::new(AtomicUsize::new(0));
            let counted = requests.clone();
            let address = mock_http::serve(move |request| {
                counted.fetch_add(1, Ordering::Relaxed);
                let has_both = request.contains("Basic") && request.contains("client_");
                if request.contains(&accepted) && !has_both {
                    (200, r#"{"access_token": "t"}"#.to_owned())
                } else {
                    (401, r#"{"error": "invalid_client"}"#.to_owned())
                }
            })
            .await;
            let login = login_at(&format!("http://{address}/token"));
            for _ in 0..2 {
                assert_eq!(login.redeem(Grant::Refresh("r")).await.is_ok(), is_issued);
            }
            assert_eq!(requests.load(Ordering::Relaxed), expected_requests);
        }
    }

    #[test]
    fn a_refusal_differs_from_an_outage() {
        let tokens = read_tokens(200, br#"{"access_token": "t", "expires_in": "60"}"#);
        assert!(tokens.is_ok_and(|tokens| tokens.expires_in == Some(60)));
        let refused = read_tokens(400, br#"{"error": "invalid_grant"}"#).err();
        assert_matches!(refused, Some(BrowserLoginError::Refused(_)));
        let down = read_tokens(502, b"<html>").err();
        assert_matches!(down, Some(BrowserLoginError::Unavailable(_)));
    }
}
