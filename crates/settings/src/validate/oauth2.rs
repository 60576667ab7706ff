//! Validates that the keys of `auth_oauth2` and `management_oauth2` fit together. URLs, algorithms
//! and files are checked when the back end is created.

use super::Violations;
use crate::key_path::KeyPath;
use crate::sections::{AuthOAuth2, OAuth2Provider, Settings};

const DAY_MS: u64 = 24 * 3600 * 1000;

pub(super) fn check(settings: &Settings, violations: &mut Violations) {
    if !settings.auth.uses("oauth2") {
        let section = &settings.management_oauth2;
        let rule = "add oauth2 to auth.backends, so that the provider's tokens are accepted";
        violations.require(!section.enabled, "management_oauth2.enabled", rule);
        let key = "management_oauth2.disable_basic_auth";
        violations.require(!section.disable_basic_auth, key, rule);
        return;
    }
    let section = &settings.auth_oauth2;
    let servers = section.servers();
    violations.require(
        !servers.is_empty() && !servers.contains_key(""),
        "auth_oauth2.resource_server_id",
        "auth.backends has oauth2, so set it to the audience that the provider's tokens name",
    );
    providers(section, violations);
    for (span, key) in [
        (section.timeout, "auth_oauth2.timeout"),
        (
            section.key_refresh_interval,
            "auth_oauth2.key_refresh_interval",
        ),
        (section.key_fetch_interval, "auth_oauth2.key_fetch_interval"),
    ] {
        let holds = (100..=DAY_MS).contains(&span.as_ms());
        violations.require(holds, key, "it must be from 100ms to 24h");
    }
    web_ui(settings, violations);
}

/// Checks that each resource server has a provider, and that the provider has keys.
fn providers(section: &AuthOAuth2, violations: &mut Violations) {
    const UNKNOWN: &str = "it must be the name of an entry in auth_oauth2.providers";
    const NO_KEYS: &str =
        "set the provider's issuer, jwks_uri or signing_keys, so that tokens can be verified";
    let is_known = |name: &Option<String>| {
        name.as_ref()
            .is_none_or(|name| section.providers.contains_key(name))
    };
    let key = "auth_oauth2.default_provider";
    violations.require(is_known(&section.default_provider), key, UNKNOWN);
    for (id, server) in &section.resource_servers {
        if !is_known(&server.provider) {
            let entry = KeyPath::dotted("auth_oauth2.resource_servers").child(id);
            violations.add(entry.child("provider"), UNKNOWN);
        }
    }
    for (name, provider) in &section.providers {
        if !has_keys(provider) {
            violations.add(
                KeyPath::dotted("auth_oauth2.providers").child(name),
                NO_KEYS,
            );
        }
    }
    let servers = section.servers();
    let uses_own = servers.values().any(|server| server.provider.is_none());
    let holds = !uses_own || has_keys(&section.own_provider());
    violations.require(holds, "auth_oauth2.issuer", NO_KEYS);
}

fn has_keys(provider: &OAuth2Provider) -> bool {
    provider.issuer.is_some() || provider.jwks_uri.is_some() || !provider.signing_keys.is_empty()
}

fn web_ui(settings: &Settings, violations: &mut Violations) {
    let (section, servers) = (&settings.management_oauth2, settings.auth_oauth2.servers());
    if !section.enabled {
        return;
    }
    const UNKNOWN: &str = "each name must be the id of a resource server in auth_oauth2";
    let holds = section
        .resource_servers
        .keys()
        .all(|id| servers.contains_key(id));
    violations.require(holds, "management_oauth2.resource_servers", UNKNOWN);
    let holds = section
        .client_secrets
        .keys()
        .all(|id| servers.contains_key(id));
    violations.require(holds, "management_oauth2.client_secrets", UNKNOWN);
    violations.require(
        servers.is_empty()
            || servers
                .keys()
                .any(|id| section.offered_client(id).is_some()),
        "management_oauth2.client_id",
        "management_oauth2.enabled is true, so set it to the id under which the web UI is \
         registered at the provider",
    );
}
