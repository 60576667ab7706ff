//! The keys of OAuth 2.

use std::path::Path;

use super::conf;

const BASE: &str =
    "auth_oauth2.resource_server_id = mq\nauth_oauth2.issuer = https://idp.example\n";
const BACKEND: &str = "auth.backends=oauth2";

#[test]
fn lists_maps_and_entries_are_combined() {
    let setup = conf(&format!(
        "{BASE}\
         auth_oauth2.scope_prefix = ''
         auth_oauth2.additional_scopes_key = realm_access.roles groups
         auth_oauth2.preferred_username_claims.10 = email
         auth_oauth2.preferred_username_claims.2 = user_name
         auth_oauth2.scope_aliases.admin = tag:administrator read:*/*
         auth_oauth2.scope_aliases.1.alias = api://mq.reader
         auth_oauth2.scope_aliases.1.scope = read:*/*
         auth_oauth2.signing_keys.Key1 = /keys/1.pem
         auth_oauth2.resource_servers.1.id = mq.dev
         auth_oauth2.resource_servers.1.oauth_provider_id = dev
         auth_oauth2.resource_servers.1.verify_aud = false
         auth_oauth2.resource_servers.1.require_exp = false
         auth_oauth2.scope_pattern_syntax = wildcard
         auth_oauth2.oauth_providers.dev.jwks_uri = https://dev.example/keys
         auth_oauth2.oauth_providers.dev.https.cacertfile = /ca.pem
         auth_oauth2.oauth_providers.dev.https.verify = verify_peer
         auth_oauth2.oauth_providers.dev.algorithms.1 = ES256
         management.oauth_enabled = true
         management.oauth_client_id = ui
         management.oauth_authorization_endpoint_params.max_age = 60
         management.oauth_resource_servers.a.id = mq.dev
         management.oauth_resource_servers.a.label = Development
         management.oauth_resource_servers.a.oauth_client_secret = hunter2"
    ))
    .set(BACKEND);
    assert!(setup.severities().is_empty());
    assert!(!setup.changed().contains("hunter2"));
    let settings = setup.loaded().settings;
    let (section, web_ui) = (settings.auth_oauth2, settings.management_oauth2);
    assert_eq!(section.scope_prefix.as_deref(), Some(""));
    assert_eq!(
        section.additional_scopes_keys,
        ["realm_access.roles", "groups"]
    );
    assert_eq!(section.preferred_username_claims, ["user_name", "email"]);
    assert_eq!(section.scope_aliases["admin"], "tag:administrator read:*/*");
    assert_eq!(section.scope_aliases["api://mq.reader"], "read:*/*");
    assert_eq!(section.signing_keys["Key1"], Path::new("/keys/1.pem"));
    let (server, provider) = (
        &section.resource_servers["mq.dev"],
        &section.providers["dev"],
    );
    assert_eq!(section.servers()["mq.dev"].provider.as_deref(), Some("dev"));
    assert_eq!(server.verify_aud, Some(false));
    assert_eq!(server.require_exp, Some(false));
    assert_eq!(provider.authorities.as_deref(), Some(Path::new("/ca.pem")));
    assert_eq!(provider.algorithms, ["ES256"]);
    assert_eq!(web_ui.authorization_endpoint_params["max_age"], "60");
    let client = web_ui.offered_client("mq.dev").expect("a client");
    assert_eq!(client.label.as_deref(), Some("Development"));
    assert_eq!(web_ui.client_secrets["mq.dev"].reveal(), "hunter2");
}

#[test]
fn keys_that_do_not_fit_together_are_refused() {
    for (text, named) in [
        (String::new(), "auth_oauth2.resource_server_id"),
        (
            "auth_oauth2.resource_server_id = mq".to_owned(),
            "auth_oauth2.issuer",
        ),
        (
            format!("{BASE}auth_oauth2.default_oauth_provider = x"),
            "auth_oauth2.providers",
        ),
        (
            format!("{BASE}auth_oauth2.scope_aliases.1.alias = a"),
            ".scope",
        ),
        (
            format!(
                "{BASE}management.oauth_enabled = true\nmanagement.oauth_resource_servers.x.label = X"
            ),
            "id of a resource server",
        ),
    ] {
        let error = conf(&text).set(BACKEND).error();
        assert!(error.contains(named), "{error}");
    }
}

#[test]
fn a_web_ui_login_that_cannot_work_leaves_the_password_form() {
    let enabled = format!("{BASE}management.oauth_enabled = true\n");
    let from_provider = format!("{enabled}management.oauth_initiated_logon_type = idp_initiated");
    for setup in [
        conf(&enabled),
        conf(&enabled).set(BACKEND),
        conf(&from_provider).set(BACKEND),
    ] {
        assert!(!setup.loaded().settings.management_oauth2.enabled);
        assert!(setup.severities().contains(&false));
    }
}

#[test]
fn checks_of_the_provider_cannot_be_switched_off() {
    for key in ["verify_issuer", "discovery.verify_https_endpoints"] {
        let setup = |value: &str| conf(&format!("{BASE}auth_oauth2.{key} = {value}")).set(BACKEND);
        assert!(setup("true").severities().is_empty(), "{key}");
        assert_eq!(setup("false").severities(), [true], "{key}");
    }
    let setup = conf(&format!(
        "{BASE}auth_oauth2.discovery.verify_issuer = false"
    ))
    .set(BACKEND);
    let loaded = setup.loaded();
    let findings = loaded.findings();
    assert!(findings[0].text.contains("accepted_issuers"));
}

#[test]
fn the_chain_of_the_same_file_enables_the_switches() {
    let setup = conf(&format!(
        "{BASE}auth_backends.1 = rabbit_auth_backend_oauth2\nmanagement.oauth_enabled = true\n\
         management.oauth_client_id = ui\nmanagement.disable_basic_auth = true"
    ));
    assert!(setup.severities().is_empty());
    let section = setup.loaded().settings.management_oauth2;
    assert!(section.enabled && section.disable_basic_auth);
}

/// Has the keys of RabbitMQ's example for Entra ID, which names no issuer.
const ENTRA_ID: &str = "auth_backends.1 = rabbit_auth_backend_oauth2
    management.oauth_enabled = true
    management.oauth_client_id = app
    auth_oauth2.resource_server_id = app
    auth_oauth2.additional_scopes_key = roles
    auth_oauth2.jwks_url = https://idp.example/tenant/discovery/v2.0/keys
";

#[test]
fn a_web_ui_login_without_endpoints_is_turned_off_with_a_warning() {
    let setup = conf(ENTRA_ID);
    assert_eq!(setup.severities(), [false]);
    assert!(setup.loaded().findings()[0].text.contains("issuer"));
    assert!(!setup.loaded().settings.management_oauth2.enabled);
    for more in [
        "auth_oauth2.issuer = https://idp.example",
        "management.oauth_provider_url = https://idp.example",
        "management.oauth_resource_servers.app.oauth_metadata_url = https://idp.example/m",
        "auth_oauth2.default_oauth_provider = a\n\
         auth_oauth2.oauth_providers.a.issuer = https://idp.example",
        "auth_oauth2.authorization_endpoint = https://idp.example/a\n\
         auth_oauth2.token_endpoint = https://idp.example/t",
    ] {
        let loaded = conf(&format!("{ENTRA_ID}{more}"))
            .set("auth_oauth2.providers={b: {jwks_uri: 'https://b.example/keys'}}")
            .loaded();
        assert!(loaded.settings.management_oauth2.enabled, "{more}");
    }
    let overridden = conf(ENTRA_ID).set("auth_oauth2.issuer=https://idp.example");
    assert!(overridden.loaded().settings.management_oauth2.enabled);
}

#[test]
fn the_issuer_check_and_the_redirect_uri_get_a_note() {
    assert!(crate::login_notes(&conf(ENTRA_ID).loaded()).is_empty());
    let setup = conf(&format!(
        "{ENTRA_ID}auth_oauth2.issuer = https://idp.example"
    ));
    let notes = crate::login_notes(&setup.loaded()).join("\n");
    assert!(
        notes.contains("accepted_issuers") && notes.contains("/index.html"),
        "{notes}"
    );
}
