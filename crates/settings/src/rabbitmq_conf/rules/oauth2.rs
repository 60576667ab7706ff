//! Keys of the OAuth 2 back end, and of the web UI's login through it.

use super::{Rule, Table};
use crate::rabbitmq_conf::protection::OAUTH2;
use crate::rabbitmq_conf::values;

pub(super) const RULES: Table = &[
    (
        "auth_oauth2.resource_server_id",
        Rule::Value("auth_oauth2.resource_server_id", values::plain),
    ),
    (
        "auth_oauth2.verify_aud",
        Rule::Value("auth_oauth2.verify_aud", values::flag),
    ),
    (
        "auth_oauth2.require_exp",
        Rule::Value("auth_oauth2.require_exp", values::flag),
    ),
    (
        "auth_oauth2.scope_prefix",
        Rule::Value("auth_oauth2.scope_prefix", values::plain),
    ),
    (
        "auth_oauth2.additional_scopes_key",
        Rule::Combined("auth_oauth2.additional_scopes_keys", "separated by spaces"),
    ),
    (
        "auth_oauth2.scope_aliases.* auth_oauth2.scope_aliases.*.alias \
         auth_oauth2.scope_aliases.*.scope",
        Rule::Combined("auth_oauth2.scope_aliases", "by name or in numbered pairs"),
    ),
    (
        "auth_oauth2.preferred_username_claims.*",
        Rule::Combined("auth_oauth2.preferred_username_claims", "one claim per key"),
    ),
    (
        "auth_oauth2.issuer",
        Rule::Value("auth_oauth2.issuer", values::plain),
    ),
    (
        "auth_oauth2.discovery_endpoint_path",
        Rule::Value("auth_oauth2.discovery_endpoint_path", values::plain),
    ),
    (
        "auth_oauth2.discovery_endpoint_params.*",
        Rule::Combined(
            "auth_oauth2.discovery_endpoint_params",
            "one parameter per key",
        ),
    ),
    (
        "auth_oauth2.jwks_uri auth_oauth2.jwks_url",
        Rule::Value("auth_oauth2.jwks_uri", values::plain),
    ),
    (
        "auth_oauth2.authorization_endpoint",
        Rule::Value("auth_oauth2.authorization_endpoint", values::plain),
    ),
    (
        "auth_oauth2.token_endpoint",
        Rule::Value("auth_oauth2.token_endpoint", values::plain),
    ),
    (
        "auth_oauth2.end_session_endpoint",
        Rule::Value("auth_oauth2.end_session_endpoint", values::plain),
    ),
    (
        "auth_oauth2.https.cacertfile",
        Rule::Path("auth_oauth2.authorities"),
    ),
    (
        "auth_oauth2.signing_keys.*",
        Rule::Combined("auth_oauth2.signing_keys", "one file per key id"),
    ),
    (
        "auth_oauth2.default_key",
        Rule::Value("auth_oauth2.default_key", values::plain),
    ),
    (
        "auth_oauth2.algorithms.*",
        Rule::Combined("auth_oauth2.algorithms", "one algorithm per key"),
    ),
    (
        "auth_oauth2.resource_servers.*.id auth_oauth2.resource_servers.*.oauth_provider_id \
         auth_oauth2.resource_servers.*.verify_aud auth_oauth2.resource_servers.*.require_exp \
         auth_oauth2.resource_servers.*.scope_prefix \
         auth_oauth2.resource_servers.*.additional_scopes_key \
         auth_oauth2.resource_servers.*.scope_aliases.* \
         auth_oauth2.resource_servers.*.scope_aliases.*.alias \
         auth_oauth2.resource_servers.*.scope_aliases.*.scope \
         auth_oauth2.resource_servers.*.preferred_username_claims.*",
        Rule::Combined("auth_oauth2.resource_servers", "one entry per id"),
    ),
    (
        "auth_oauth2.oauth_providers.*.id auth_oauth2.oauth_providers.*.issuer \
         auth_oauth2.oauth_providers.*.discovery_endpoint_path \
         auth_oauth2.oauth_providers.*.discovery_endpoint_params.* \
         auth_oauth2.oauth_providers.*.jwks_uri \
         auth_oauth2.oauth_providers.*.authorization_endpoint \
         auth_oauth2.oauth_providers.*.token_endpoint \
         auth_oauth2.oauth_providers.*.end_session_endpoint \
         auth_oauth2.oauth_providers.*.https.cacertfile \
         auth_oauth2.oauth_providers.*.signing_keys.* \
         auth_oauth2.oauth_providers.*.default_key auth_oauth2.oauth_providers.*.algorithms.*",
        Rule::Combined("auth_oauth2.providers", "one entry per name"),
    ),
    (
        "auth_oauth2.default_oauth_provider",
        Rule::Value("auth_oauth2.default_provider", values::plain),
    ),
    (
        "auth_oauth2.https.verify auth_oauth2.https.peer_verification \
         auth_oauth2.https.hostname_verification auth_oauth2.oauth_providers.*.https.verify \
         auth_oauth2.oauth_providers.*.https.peer_verification \
         auth_oauth2.oauth_providers.*.https.hostname_verification",
        Rule::Unprotected(
            "verify_peer wildcard",
            OAUTH2,
            "the provider's certificate and name are always verified",
        ),
    ),
    (
        "auth_oauth2.verify_issuer \
         auth_oauth2.oauth_providers.*.verify_issuer",
        Rule::Unprotected(
            "true",
            OAUTH2,
            "a token's issuer is checked whenever the provider has an issuer; list \
             others in `accepted_issuers` of broker.yaml",
        ),
    ),
    (
        "auth_oauth2.discovery.verify_issuer \
         auth_oauth2.oauth_providers.*.discovery.verify_issuer",
        Rule::Unprotected(
            "",
            OAUTH2,
            "the issuer is checked in each token, not in the discovery document; list \
             others in `accepted_issuers` of broker.yaml",
        ),
    ),
    (
        "auth_oauth2.discovery.verify_https_endpoints \
         auth_oauth2.oauth_providers.*.discovery.verify_https_endpoints",
        Rule::Unprotected(
            "true",
            OAUTH2,
            "the provider's URLs must be https, except on loopback",
        ),
    ),
    (
        "auth_oauth2.https.depth auth_oauth2.oauth_providers.*.https.depth",
        Rule::Unprotected(
            "",
            OAUTH2,
            "the length of the provider's certificate chain cannot be limited",
        ),
    ),
    (
        "auth_oauth2.https.crl_check auth_oauth2.oauth_providers.*.https.crl_check",
        Rule::Unprotected(
            "false",
            OAUTH2,
            "the provider's certificate is not checked for revocation",
        ),
    ),
    (
        "auth_oauth2.https.fail_if_no_peer_cert \
         auth_oauth2.oauth_providers.*.https.fail_if_no_peer_cert",
        Rule::Irrelevant("the provider must always present a certificate"),
    ),
    (
        "auth_oauth2.resource_server_type auth_oauth2.resource_servers.*.resource_server_type",
        Rule::Unprotected(
            "",
            OAUTH2,
            "the claim `authorization_details` gives no permissions",
        ),
    ),
    (
        "auth_oauth2.scope_pattern_syntax auth_oauth2.resource_servers.*.scope_pattern_syntax",
        Rule::Unprotected("wildcard", OAUTH2, "scopes cannot hold regular expressions"),
    ),
    (
        "management.oauth_enabled",
        Rule::Combined(
            "management_oauth2.enabled",
            "only with the back end `oauth2`",
        ),
    ),
    (
        "management.oauth_disable_basic_auth",
        Rule::Value("management_oauth2.hide_login_form", values::flag),
    ),
    (
        "management.oauth_client_id",
        Rule::Value("management_oauth2.client_id", values::plain),
    ),
    (
        "management.oauth_client_secret",
        Rule::Value("management_oauth2.client_secret", values::secret),
    ),
    (
        "management.oauth_scopes",
        Rule::Value("management_oauth2.scopes", values::plain),
    ),
    (
        "management.oauth_provider_url",
        Rule::Value("management_oauth2.provider_url", values::plain),
    ),
    (
        "management.oauth_metadata_url",
        Rule::Value("management_oauth2.metadata_url", values::plain),
    ),
    (
        "management.oauth_authorization_endpoint_params.*",
        Rule::Combined(
            "management_oauth2.authorization_endpoint_params",
            "one parameter per key",
        ),
    ),
    (
        "management.oauth_token_endpoint_params.*",
        Rule::Combined(
            "management_oauth2.token_endpoint_params",
            "one parameter per key",
        ),
    ),
    (
        "management.oauth_resource_servers.*.id management.oauth_resource_servers.*.disabled \
         management.oauth_resource_servers.*.label \
         management.oauth_resource_servers.*.oauth_client_id \
         management.oauth_resource_servers.*.oauth_scopes \
         management.oauth_resource_servers.*.oauth_provider_url \
         management.oauth_resource_servers.*.oauth_metadata_url \
         management.oauth_resource_servers.*.oauth_authorization_endpoint_params.* \
         management.oauth_resource_servers.*.oauth_token_endpoint_params.*",
        Rule::Combined("management_oauth2.resource_servers", "one entry per id"),
    ),
    (
        "management.oauth_resource_servers.*.oauth_client_secret",
        Rule::Combined("management_oauth2.client_secrets", "one secret per id"),
    ),
    (
        "management.oauth_initiated_logon_type \
         management.oauth_resource_servers.*.oauth_initiated_logon_type",
        Rule::Unsupported("sp_initiated", "a login cannot start at the provider"),
    ),
    (
        "management.oauth_response_type \
         management.oauth_resource_servers.*.oauth_response_type",
        Rule::Unsupported("code", "the web UI uses the authorization code flow"),
    ),
    (
        "management.enable_uaa",
        Rule::Unsupported("false", "set `management.oauth_enabled` instead"),
    ),
];
