//! `auth_oauth2` and `management_oauth2`: logins with OAuth 2 access tokens.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::scalar::{Secret, TimeSpan};

const DISCOVERY_PATH: &str = ".well-known/openid-configuration";

/// `auth_oauth2`: the back end `oauth2`. The section is itself a resource server and a provider,
/// and may list further ones.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthOAuth2 {
    /// The audience that tokens must name.
    pub resource_server_id: Option<String>,
    /// Whether the audience is checked.
    pub verify_aud: bool,
    /// Whether a token must expire.
    pub require_exp: bool,
    /// The prefix of the broker's scopes. Defaults to the resource server's id and a dot.
    pub scope_prefix: Option<String>,
    /// The paths of further claims that hold scopes.
    pub additional_scopes_keys: Vec<String>,
    /// For a role, the scopes that it stands for, separated by spaces.
    pub scope_aliases: BTreeMap<String, String>,
    /// The claims that are tried for the user name before `sub` and `client_id`.
    pub preferred_username_claims: Vec<String>,
    /// The provider's URL, which tokens must name as their issuer.
    pub issuer: Option<String>,
    /// Further issuers that tokens may name.
    pub accepted_issuers: Vec<String>,
    /// The path of the discovery document below the issuer.
    pub discovery_endpoint_path: String,
    /// Query parameters for the discovery document.
    pub discovery_endpoint_params: BTreeMap<String, String>,
    /// The URL of the provider's keys, instead of the discovered one.
    pub jwks_uri: Option<String>,
    /// The URL of the provider's login page, instead of the discovered one.
    pub authorization_endpoint: Option<String>,
    /// The URL that issues tokens, instead of the discovered one.
    pub token_endpoint: Option<String>,
    /// The URL of the provider's logout page, instead of the discovered one.
    pub end_session_endpoint: Option<String>,
    /// PEM file of the CA certificates that verify the provider.
    pub authorities: Option<PathBuf>,
    /// The files of static keys, by key id.
    pub signing_keys: BTreeMap<String, PathBuf>,
    /// The id of the key for tokens that name none.
    pub default_key: Option<String>,
    /// The allowed algorithms; empty for all that fit the key.
    pub algorithms: Vec<String>,
    /// Further resource servers, by id.
    pub resource_servers: BTreeMap<String, OAuth2ResourceServer>,
    /// Further providers, by name.
    pub providers: BTreeMap<String, OAuth2Provider>,
    /// The provider of resource servers that name none. Defaults to the section's own.
    pub default_provider: Option<String>,
    /// The time for a provider to answer.
    pub timeout: TimeSpan,
    /// The age at which a provider's keys are fetched again.
    pub key_refresh_interval: TimeSpan,
    /// The pause after a fetch that failed or did not bring the wanted key.
    pub key_fetch_interval: TimeSpan,
}

impl Default for AuthOAuth2 {
    fn default() -> Self {
        Self {
            resource_server_id: None,
            verify_aud: true,
            require_exp: true,
            scope_prefix: None,
            additional_scopes_keys: Vec::new(),
            scope_aliases: BTreeMap::new(),
            preferred_username_claims: Vec::new(),
            issuer: None,
            accepted_issuers: Vec::new(),
            discovery_endpoint_path: DISCOVERY_PATH.to_owned(),
            discovery_endpoint_params: BTreeMap::new(),
            jwks_uri: None,
            authorization_endpoint: None,
            token_endpoint: None,
            end_session_endpoint: None,
            authorities: None,
            signing_keys: BTreeMap::new(),
            default_key: None,
            algorithms: Vec::new(),
            resource_servers: BTreeMap::new(),
            providers: BTreeMap::new(),
            default_provider: None,
            timeout: TimeSpan::seconds(5),
            key_refresh_interval: TimeSpan::seconds(60),
            key_fetch_interval: TimeSpan::seconds(5),
        }
    }
}

/// An entry of `auth_oauth2.resource_servers`. A key that is unset or empty has the section's value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "the keys are those of the section")]
pub struct OAuth2ResourceServer {
    /// The entry of `auth_oauth2.providers` that issues the tokens.
    pub provider: Option<String>,
    pub verify_aud: Option<bool>,
    pub require_exp: Option<bool>,
    pub scope_prefix: Option<String>,
    pub additional_scopes_keys: Vec<String>,
    pub scope_aliases: BTreeMap<String, String>,
    pub preferred_username_claims: Vec<String>,
}

/// An entry of `auth_oauth2.providers`. It takes no values from the section.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "the keys are those of the section")]
pub struct OAuth2Provider {
    pub issuer: Option<String>,
    pub accepted_issuers: Vec<String>,
    pub discovery_endpoint_path: String,
    pub discovery_endpoint_params: BTreeMap<String, String>,
    pub jwks_uri: Option<String>,
    pub authorization_endpoint: Option<String>,
    pub token_endpoint: Option<String>,
    pub end_session_endpoint: Option<String>,
    pub authorities: Option<PathBuf>,
    pub signing_keys: BTreeMap<String, PathBuf>,
    pub default_key: Option<String>,
    pub algorithms: Vec<String>,
}

impl Default for OAuth2Provider {
    fn default() -> Self {
        AuthOAuth2::default().own_provider()
    }
}

impl OAuth2Provider {
    /// Returns the issuers that tokens may name. If there is none, the issuer is not checked.
    pub fn issuers(&self) -> Vec<String> {
        let all = self.issuer.iter().chain(&self.accepted_issuers);
        all.cloned().collect()
    }
}

impl AuthOAuth2 {
    /// Returns all resource servers by id, including the section's own. Each has the section's
    /// value for every key that it does not set.
    pub fn servers(&self) -> BTreeMap<String, OAuth2ResourceServer> {
        let mut servers = self.resource_servers.clone();
        if let Some(id) = &self.resource_server_id {
            servers.entry(id.clone()).or_default();
        }
        for server in servers.values_mut() {
            inherit(&mut server.provider, &self.default_provider);
            inherit(&mut server.verify_aud, &Some(self.verify_aud));
            inherit(&mut server.require_exp, &Some(self.require_exp));
            inherit(&mut server.scope_prefix, &self.scope_prefix);
            inherit(
                &mut server.additional_scopes_keys,
                &self.additional_scopes_keys,
            );
            inherit(&mut server.scope_aliases, &self.scope_aliases);
            inherit(
                &mut server.preferred_username_claims,
                &self.preferred_username_claims,
            );
        }
        servers
    }

    /// Returns the provider of one of the [`servers`](Self::servers), after the path of its keys.
    /// The path identifies the provider and appears in errors.
    pub fn provider_of(&self, server: &OAuth2ResourceServer) -> (String, OAuth2Provider) {
        match &server.provider {
            // Validation has ensured that the entry exists. A default one would have no keys.
            Some(name) => (
                format!("auth_oauth2.providers.{name}"),
                self.providers.get(name).cloned().unwrap_or_default(),
            ),
            None => ("auth_oauth2".to_owned(), self.own_provider()),
        }
    }

    /// Returns the provider that the section's own keys describe.
    pub(crate) fn own_provider(&self) -> OAuth2Provider {
        OAuth2Provider {
            issuer: self.issuer.clone(),
            accepted_issuers: self.accepted_issuers.clone(),
            discovery_endpoint_path: self.discovery_endpoint_path.clone(),
            discovery_endpoint_params: self.discovery_endpoint_params.clone(),
            jwks_uri: self.jwks_uri.clone(),
            authorization_endpoint: self.authorization_endpoint.clone(),
            token_endpoint: self.token_endpoint.clone(),
            end_session_endpoint: self.end_session_endpoint.clone(),
            authorities: self.authorities.clone(),
            signing_keys: self.signing_keys.clone(),
            default_key: self.default_key.clone(),
            algorithms: self.algorithms.clone(),
        }
    }

    /// Returns every path in the section.
    pub(crate) fn paths_mut(&mut self) -> Vec<&mut PathBuf> {
        let mut paths: Vec<&mut PathBuf> = self.signing_keys.values_mut().collect();
        paths.extend(self.authorities.as_mut());
        for provider in self.providers.values_mut() {
            paths.extend(provider.signing_keys.values_mut());
            paths.extend(provider.authorities.as_mut());
        }
        paths
    }
}

/// `management_oauth2`: login to the web UI at a provider of `auth_oauth2`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ManagementOAuth2 {
    /// Whether the login page offers the providers.
    pub enabled: bool,
    /// Whether the login page then has no form for a user name and a password.
    pub hide_login_form: bool,
    /// Whether the HTTP API refuses user names and passwords.
    pub disable_basic_auth: bool,
    /// The name on the login button.
    pub label: Option<String>,
    /// The id under which the web UI is registered at the provider.
    pub client_id: Option<String>,
    /// The secret of that client, if it has one.
    pub client_secret: Option<Secret>,
    /// The scopes to request, separated by spaces.
    pub scopes: String,
    /// Replaces the issuer as the base of the discovery URL.
    pub provider_url: Option<String>,
    /// Replaces the whole discovery URL.
    pub metadata_url: Option<String>,
    /// Further parameters of the authorization request.
    pub authorization_endpoint_params: BTreeMap<String, String>,
    /// Further parameters of token requests.
    pub token_endpoint_params: BTreeMap<String, String>,
    /// Other values for single resource servers, by id.
    pub resource_servers: BTreeMap<String, OAuth2Client>,
    /// Their client secrets. They are apart, because a key is hidden in the log only as a whole.
    pub client_secrets: BTreeMap<String, Secret>,
}

impl Default for ManagementOAuth2 {
    fn default() -> Self {
        Self {
            enabled: false,
            hide_login_form: true,
            disable_basic_auth: false,
            label: None,
            client_id: None,
            client_secret: None,
            scopes: "openid profile".to_owned(),
            provider_url: None,
            metadata_url: None,
            authorization_endpoint_params: BTreeMap::new(),
            token_endpoint_params: BTreeMap::new(),
            resource_servers: BTreeMap::new(),
            client_secrets: BTreeMap::new(),
        }
    }
}

/// An entry of `management_oauth2.resource_servers`. A key that is unset or empty has the section's
/// value.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(missing_docs, reason = "the keys are those of the section")]
pub struct OAuth2Client {
    /// Whether the login page leaves this resource server out.
    pub disabled: bool,
    pub label: Option<String>,
    pub client_id: Option<String>,
    pub scopes: Option<String>,
    pub provider_url: Option<String>,
    pub metadata_url: Option<String>,
    pub authorization_endpoint_params: BTreeMap<String, String>,
    pub token_endpoint_params: BTreeMap<String, String>,
}

impl ManagementOAuth2 {
    /// Returns the client for a resource server, if the login page offers that server. It has the
    /// section's value for every key that its entry does not set, so it has an id and scopes.
    pub fn offered_client(&self, resource_server: &str) -> Option<OAuth2Client> {
        let client = self.resource_servers.get(resource_server).cloned();
        let mut client = client.unwrap_or_default();
        inherit(&mut client.label, &self.label);
        inherit(&mut client.client_id, &self.client_id);
        inherit(&mut client.scopes, &Some(self.scopes.clone()));
        inherit(&mut client.provider_url, &self.provider_url);
        inherit(&mut client.metadata_url, &self.metadata_url);
        inherit(
            &mut client.authorization_endpoint_params,
            &self.authorization_endpoint_params,
        );
        inherit(
            &mut client.token_endpoint_params,
            &self.token_endpoint_params,
        );
        (self.enabled && client.client_id.is_some() && !client.disabled).then_some(client)
    }

    /// Returns the secret of the client that is offered for a resource server, if it has one.
    pub fn client_secret_for(&self, resource_server: &str) -> Option<&Secret> {
        // The section's secret belongs to the section's client.
        let is_shared = self.offered_client(resource_server)?.client_id == self.client_id;
        let shared = self.client_secret.as_ref().filter(|_| is_shared);
        self.client_secrets.get(resource_server).or(shared)
    }
}

/// Gives an entry's key the section's value if it is unset or empty.
fn inherit<T: Clone + Default + PartialEq>(own: &mut T, shared: &T) {
    if *own == T::default() {
        own.clone_from(shared);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_inherits_all_but_the_secret_of_another_client() {
        let yaml = "{enabled: true, client_id: shared, client_secret: hunter2, \
                    resource_servers: {b: {client_id: own}, c: {disabled: true}}}";
        let section: ManagementOAuth2 = serde_yaml::from_str(yaml).expect("valid types");
        for (server, id, secret) in [("a", "shared", Some("hunter2")), ("b", "own", None)] {
            let client = section.offered_client(server).expect("a client");
            assert_eq!(client.client_id.as_deref(), Some(id));
            assert_eq!(client.scopes.as_deref(), Some("openid profile"));
            assert_eq!(
                section.client_secret_for(server).map(Secret::reveal),
                secret
            );
        }
        assert_eq!(section.offered_client("c"), None);
    }
}
