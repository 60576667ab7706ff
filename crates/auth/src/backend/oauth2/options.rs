//! The settings of the OAuth 2 back end and of the web UI's login.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The settings of an [`OAuth2Backend`](super::OAuth2Backend).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuth2Options {
    /// The audiences that tokens may be meant for, each with the provider that issues its tokens.
    pub resource_servers: Vec<(ResourceServer, ProviderOptions)>,
    /// The time for fetching a provider's keys, including the discovery document.
    pub timeout: Duration,
    /// The least time between two fetches that fail, or that do not bring the wanted key.
    pub key_fetch_interval: Duration,
    /// The age at which published keys are fetched again.
    pub key_refresh_interval: Duration,
}

/// How the claims of the tokens for one audience are read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceServer {
    /// The audience.
    pub id: String,
    /// Whether a token must name the audience.
    pub verify_audience: bool,
    /// Whether a token must expire.
    pub require_expiry: bool,
    /// The prefix of the scopes that concern the broker.
    pub scope_prefix: String,
    /// The paths of further claims that hold scopes.
    pub scope_claims: Vec<String>,
    /// For a role or another name, the scopes that it stands for, separated by spaces.
    pub scope_aliases: BTreeMap<String, String>,
    /// The claims that are tried for the user name before `sub` and `client_id`.
    pub username_claims: Vec<String>,
}

/// An authorization server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProviderOptions {
    /// The path of the provider's settings, which identifies it and appears in errors.
    pub section: String,
    /// The issuer that tokens must name, and the base of the discovery URL.
    pub issuer: Option<String>,
    /// Further issuers that tokens may name.
    pub accepted_issuers: Vec<String>,
    /// The path of the discovery document below the issuer.
    pub discovery_path: String,
    /// Query parameters for the discovery document.
    pub discovery_parameters: BTreeMap<String, String>,
    /// The URL of the published keys. If unset, it is discovered.
    pub jwks_uri: Option<String>,
    /// The URL of the login page. If unset, it is discovered.
    pub authorization_endpoint: Option<String>,
    /// The URL that issues tokens. If unset, it is discovered.
    pub token_endpoint: Option<String>,
    /// The URL of the logout page. If unset, it is discovered.
    pub end_session_endpoint: Option<String>,
    /// PEM file of the certificates to trust instead of the system's.
    pub authorities: Option<PathBuf>,
    /// The files of keys that are not fetched, by key id.
    pub signing_keys: BTreeMap<String, PathBuf>,
    /// The id of the key for tokens that name none.
    pub default_key: Option<String>,
    /// The allowed algorithms. If empty, each key allows those of its type.
    pub algorithms: Vec<String>,
}

/// The web UI as a client of a provider. It has no `Debug`, because it holds a secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BrowserClientOptions {
    /// The resource server that the tokens are for.
    pub resource_server: String,
    /// The name on the login button.
    pub label: Option<String>,
    /// The client's id at the provider.
    pub client_id: String,
    /// The secret of a confidential client.
    pub client_secret: Option<String>,
    /// The scopes to request, separated by spaces.
    pub scopes: String,
    /// Further parameters of the authorization request.
    pub authorization_parameters: BTreeMap<String, String>,
    /// Further parameters of token requests.
    pub token_parameters: BTreeMap<String, String>,
    /// Replaces the provider's issuer as the base of the discovery URL.
    pub provider_url: Option<String>,
    /// Replaces the whole discovery URL.
    pub metadata_url: Option<String>,
    /// The provider.
    pub provider: ProviderOptions,
}

impl ProviderOptions {
    /// Returns the issuers that are accepted. If there is none, the issuer is not checked.
    pub(super) fn issuers(&self) -> Vec<String> {
        let all = self.issuer.iter().chain(&self.accepted_issuers);
        all.cloned().collect()
    }
}

/// Returns whether `issuer` is one of `accepted`. Operators often add or omit the final slash.
pub(super) fn is_among(issuer: &str, accepted: &[String]) -> bool {
    let issuer = issuer.trim_end_matches('/');
    accepted
        .iter()
        .any(|one| one.trim_end_matches('/') == issuer)
}
