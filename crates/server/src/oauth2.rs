//! Builds the OAuth 2 back end and the web UI's logins from the settings.

use std::sync::Arc;

use auth::backend::oauth2::{
    BrowserClientOptions, BrowserLogin, OAuth2Backend, OAuth2Options, ProviderOptions,
    ResourceServer,
};
use management::SingleSignOn;
use settings::{AuthOAuth2, ManagementOAuth2, OAuth2ResourceServer, Settings};

use crate::failure::Failure;

/// Creates the back end. The error names the setting that cannot be used.
pub(crate) fn backend(section: &AuthOAuth2) -> Result<OAuth2Backend, String> {
    OAuth2Backend::new(&backend_options(section))
}

fn backend_options(section: &AuthOAuth2) -> OAuth2Options {
    let servers = section.servers().into_iter();
    let servers = servers.map(|(id, entry)| {
        let provider = provider(section, &entry);
        (resource_server(section, id, entry), provider)
    });
    OAuth2Options {
        resource_servers: servers.collect(),
        timeout: section.timeout.as_duration(),
        key_fetch_interval: section.key_fetch_interval.as_duration(),
        key_refresh_interval: section.key_refresh_interval.as_duration(),
    }
}

/// Creates the logins that the web UI offers.
pub(crate) fn single_sign_on(settings: &Settings) -> Result<SingleSignOn, Failure> {
    let timeout = settings.auth_oauth2.timeout.as_duration();
    let logins = browser_clients(settings).into_iter();
    let logins = logins.map(|client| BrowserLogin::new(client, timeout).map(Arc::new));
    let logins =
        logins
            .collect::<Result<Vec<_>, String>>()
            .map_err(|why| Failure::AuthBackend {
                backend: OAuth2Backend::NAME.to_owned(),
                why,
            })?;
    Ok(SingleSignOn {
        logins,
        ..password_rules(&settings.management_oauth2)
    })
}

fn password_rules(section: &ManagementOAuth2) -> SingleSignOn {
    SingleSignOn {
        logins: Vec::new(),
        hides_login_form: section.disable_basic_auth
            || (section.enabled && section.hide_login_form),
        refuses_passwords: section.disable_basic_auth,
    }
}

fn browser_clients(settings: &Settings) -> Vec<BrowserClientOptions> {
    let section = &settings.management_oauth2;
    let servers = settings.auth_oauth2.servers();
    let client = |(id, server): (String, OAuth2ResourceServer)| {
        let entry = section.offered_client(&id)?;
        // The section's secret belongs to the section's client.
        let shared_secret = section.client_secret.as_ref();
        let shared_secret = shared_secret
            .filter(|_| entry.client_id.is_none() || entry.client_id == section.client_id);
        let secret = section.client_secrets.get(&id).or(shared_secret);
        Some(BrowserClientOptions {
            resource_server: id,
            label: own_or(entry.label, &section.label),
            client_id: own_or(entry.client_id, &section.client_id)?,
            client_secret: secret.map(|secret| secret.reveal().to_owned()),
            scopes: entry.scopes.unwrap_or_else(|| section.scopes.clone()),
            authorization_parameters: own_or(
                entry.authorization_endpoint_params,
                &section.authorization_endpoint_params,
            ),
            token_parameters: own_or(entry.token_endpoint_params, &section.token_endpoint_params),
            provider_url: own_or(entry.provider_url, &section.provider_url),
            metadata_url: own_or(entry.metadata_url, &section.metadata_url),
            provider: provider(&settings.auth_oauth2, &server),
        })
    };
    servers.into_iter().filter_map(client).collect()
}

/// Returns an entry's value, or the section's if the entry's is unset or empty.
fn own_or<T: Clone + Default + PartialEq>(own: T, shared: &T) -> T {
    match own == T::default() {
        true => shared.clone(),
        false => own,
    }
}

fn resource_server(
    section: &AuthOAuth2,
    id: String,
    entry: OAuth2ResourceServer,
) -> ResourceServer {
    let scope_prefix = own_or(entry.scope_prefix, &section.scope_prefix);
    ResourceServer {
        scope_prefix: scope_prefix.unwrap_or_else(|| format!("{id}.")),
        id,
        verify_audience: entry.verify_aud.unwrap_or(section.verify_aud),
        require_expiry: section.require_exp,
        scope_claims: own_or(
            entry.additional_scopes_keys,
            &section.additional_scopes_keys,
        ),
        scope_aliases: own_or(entry.scope_aliases, &section.scope_aliases),
        username_claims: own_or(
            entry.preferred_username_claims,
            &section.preferred_username_claims,
        ),
    }
}

fn provider(section: &AuthOAuth2, server: &OAuth2ResourceServer) -> ProviderOptions {
    let (path, provider) = match section.provider_name(server) {
        // Validation has ensured that the entry exists. A default one would have no keys.
        Some(name) => (
            format!("auth_oauth2.providers.{name}"),
            section.providers.get(name).cloned().unwrap_or_default(),
        ),
        None => ("auth_oauth2".to_owned(), section.own_provider()),
    };
    ProviderOptions {
        section: path,
        issuer: provider.issuer,
        accepted_issuers: provider.accepted_issuers,
        discovery_path: provider.discovery_endpoint_path,
        discovery_parameters: provider.discovery_endpoint_params,
        jwks_uri: provider.jwks_uri,
        authorization_endpoint: provider.authorization_endpoint,
        token_endpoint: provider.token_endpoint,
        end_session_endpoint: provider.end_session_endpoint,
        authorities: provider.authorities,
        signing_keys: provider.signing_keys,
        default_key: provider.default_key,
        algorithms: provider.algorithms,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use settings::{Assignment, OAuth2Client, Secret, Sources};

    use super::*;

    const WORKING: [&str; 6] = [
        "auth.backends=oauth2",
        "auth_oauth2.resource_server_id=mq",
        "auth_oauth2.issuer=https://idp.example",
        "auth_oauth2.providers={other: {issuer: 'https://other.example'}}",
        "management_oauth2.enabled=true",
        "management_oauth2.client_id=ui",
    ];

    /// Returns whether this is a key of OAuth 2, and another value for it changes the options.
    pub(crate) fn acts_on(key: &str) -> bool {
        let Some(("auth_oauth2" | "management_oauth2", name)) = key.split_once('.') else {
            return false;
        };
        let value = match name {
            "verify_aud" | "require_exp" | "enabled" | "hide_login_form" => "false",
            "disable_basic_auth" => "true",
            "timeout" | "key_refresh_interval" | "key_fetch_interval" => "7s",
            "resource_servers" if key.starts_with("auth") => "{mq: {scope_prefix: other}}",
            "resource_servers" => "{mq: {label: other}}",
            "providers" => "{other: {default_key: other}}",
            "scope_aliases" | "signing_keys" | "client_secrets" => "{mq: other}",
            _ if name.ends_with("_params") => "{mq: other}",
            _ => "other",
        };
        let options = |more: &[&str]| {
            // A provider counts only if a resource server uses it.
            let user = (name == "providers").then_some("auth_oauth2.default_provider=other");
            let all = WORKING.iter().chain(&user).chain(more);
            let sources = Sources {
                assignments: all
                    .map(|text| Assignment::Set((*text).to_owned()))
                    .collect(),
                ..Sources::default()
            };
            let settings = settings::load(&sources).expect("valid settings").settings;
            (
                backend_options(&settings.auth_oauth2),
                browser_clients(&settings),
                format!("{:?}", password_rules(&settings.management_oauth2)),
            )
        };
        let changed = format!("{key}={value}");
        options(&[]) != options(&[changed.as_str()])
    }

    #[test]
    fn an_entry_inherits_all_but_the_secret_of_another_client() {
        let mut settings = Settings::default();
        for id in ["a", "b", "c"] {
            let servers = &mut settings.auth_oauth2.resource_servers;
            servers.insert(id.to_owned(), OAuth2ResourceServer::default());
        }
        let section = &mut settings.management_oauth2;
        section.enabled = true;
        section.client_id = Some("shared".to_owned());
        section.client_secret = Some(Secret::new("hunter2"));
        let own = OAuth2Client {
            client_id: Some("own".to_owned()),
            ..OAuth2Client::default()
        };
        let disabled = OAuth2Client {
            disabled: true,
            ..OAuth2Client::default()
        };
        section.resource_servers = [("b".to_owned(), own), ("c".to_owned(), disabled)].into();
        let clients = browser_clients(&settings);
        let found: Vec<_> = clients
            .iter()
            .map(|client| (client.client_id.as_str(), client.client_secret.as_deref()))
            .collect();
        assert_eq!(found, [("shared", Some("hunter2")), ("own", None)]);
        assert_eq!(clients[1].scopes, "openid profile");
    }
}
