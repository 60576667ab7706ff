//! Builds the web UI's OAuth 2 logins from the settings.

use std::sync::Arc;

use auth::backend::oauth2::{BrowserLogin, OAuth2Backend};
use management::SingleSignOn;
use settings::{ManagementOAuth2, Settings};

use crate::failure::Failure;

/// Creates the logins that the web UI offers.
pub(crate) fn single_sign_on(settings: &Settings) -> Result<SingleSignOn, Failure> {
    let logins = BrowserLogin::offered(settings).map_err(|why| Failure::AuthBackend {
        backend: OAuth2Backend::NAME.to_owned(),
        why,
    })?;
    Ok(SingleSignOn {
        logins: logins.into_iter().map(Arc::new).collect(),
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

#[cfg(test)]
pub(crate) mod tests {
    use settings::{Assignment, Sources};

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
            let (backend, web_ui) = (&settings.auth_oauth2, &settings.management_oauth2);
            let servers = backend.servers().into_iter().map(|(id, server)| {
                let client = (
                    web_ui.offered_client(&id),
                    web_ui.client_secret_for(&id).cloned(),
                );
                (id, backend.provider_of(&server), server, client)
            });
            (
                Vec::from_iter(servers),
                backend.timeout,
                (backend.key_fetch_interval, backend.key_refresh_interval),
                format!("{:?}", password_rules(web_ui)),
            )
        };
        let changed = format!("{key}={value}");
        options(&[]) != options(&[changed.as_str()])
    }
}
