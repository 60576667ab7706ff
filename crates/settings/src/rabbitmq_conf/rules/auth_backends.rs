//! Keys of the chain of back ends, its cache, and the HTTP and LDAP back ends.

use super::{Rule, Table};
use crate::rabbitmq_conf::protection::{HTTP, LDAP};
use crate::rabbitmq_conf::values;

const ALWAYS_VERIFIED: &str = "the server's certificate and name are always verified";
const DEFAULT_TLS: &str = "back ends use TLS 1.2 or 1.3 with the default options";

pub(super) const RULES: Table = &[
    (
        "auth_backends.* auth_backends.*.authn auth_backends.*.authz auth_cache.cached_backend \
         auth_cache.cached_backend.authn auth_cache.cached_backend.authz",
        Rule::Combined(
            "auth.backends",
            "an entry that cannot work is left out, which is an error if none remains",
        ),
    ),
    (
        "auth_cache.cache_ttl",
        Rule::Value("auth_cache.ttl", values::timeout),
    ),
    (
        "auth_cache.cache_refusals",
        Rule::Value("auth_cache.refusals", values::flag),
    ),
    (
        "auth_cache.cache_module",
        Rule::Irrelevant("there is one kind of cache"),
    ),
    (
        "auth_http.user_path",
        Rule::Value("auth_http.user_url", values::plain),
    ),
    (
        "auth_http.vhost_path",
        Rule::Value("auth_http.vhost_url", values::plain),
    ),
    (
        "auth_http.resource_path",
        Rule::Value("auth_http.resource_url", values::plain),
    ),
    (
        "auth_http.topic_path",
        Rule::Value("auth_http.topic_url", values::plain),
    ),
    (
        "auth_http.http_method",
        Rule::Value("auth_http.method", values::lowercase),
    ),
    (
        "auth_http.request_timeout",
        Rule::Value("auth_http.timeout", values::finite_timeout),
    ),
    (
        "auth_http.connection_timeout",
        Rule::Irrelevant("`auth_http.timeout` includes connecting"),
    ),
    (
        "auth_http.authorization_failure_disclosure",
        Rule::Unsupported("false", "clients are not told the reason of a refusal"),
    ),
    (
        "auth_ldap.servers.* auth_ldap.port auth_ldap.use_ssl",
        Rule::Combined("auth_ldap.servers", "one URL per server"),
    ),
    (
        "auth_ldap.use_starttls",
        Rule::Combined("auth_ldap.starttls", "false unless it is set"),
    ),
    (
        "auth_ldap.timeout",
        Rule::Value("auth_ldap.timeout", values::finite_timeout),
    ),
    (
        "auth_ldap.user_dn_pattern",
        Rule::Value("auth_ldap.user_dn_pattern", values::plain),
    ),
    (
        "auth_ldap.dn_lookup_attribute",
        Rule::Value("auth_ldap.lookup_attribute", values::user_or_none),
    ),
    (
        "auth_ldap.dn_lookup_base",
        Rule::Value("auth_ldap.lookup_base", values::user_or_none),
    ),
    (
        "auth_ldap.dn_lookup_bind.user_dn",
        Rule::Value("auth_ldap.bind_dn", values::plain),
    ),
    (
        "auth_ldap.dn_lookup_bind.password",
        Rule::Value("auth_ldap.bind_password", values::secret),
    ),
    (
        "auth_ldap.dn_lookup_bind auth_ldap.other_bind",
        Rule::Unprotected(
            "as_user",
            LDAP,
            "searches run as `auth_ldap.bind_dn`, or else as the user",
        ),
    ),
    (
        "auth_ldap.queries.** auth_ldap.other_bind.* auth_ldap.group_lookup_base",
        Rule::Unprotected(
            "",
            LDAP,
            "LDAP queries are not evaluated; use `auth_ldap.groups`",
        ),
    ),
    (
        "auth_ldap.anon_auth",
        Rule::Unprotected(
            "false",
            LDAP,
            "the broker makes no anonymous bind for a login without a password",
        ),
    ),
    (
        "auth_ldap.connection_pool_size auth_ldap.idle_timeout",
        Rule::Irrelevant("each login has its own connection"),
    ),
    (
        "auth_ldap.log",
        Rule::Irrelevant("`sluicectl auth test` shows the steps of a login"),
    ),
    (
        "auth_http.ssl_options.cacertfile",
        Rule::Path("auth_http.authorities"),
    ),
    (
        "auth_http.ssl_options.certfile",
        Rule::Path("auth_http.certificate"),
    ),
    (
        "auth_http.ssl_options.keyfile",
        Rule::Path("auth_http.private_key"),
    ),
    (
        "auth_http.ssl_options.password",
        Rule::Value("auth_http.key_password", values::secret),
    ),
    (
        "auth_ldap.ssl_options.cacertfile",
        Rule::Path("auth_ldap.authorities"),
    ),
    (
        "auth_ldap.ssl_options.certfile",
        Rule::Path("auth_ldap.certificate"),
    ),
    (
        "auth_ldap.ssl_options.keyfile",
        Rule::Path("auth_ldap.private_key"),
    ),
    (
        "auth_ldap.ssl_options.password",
        Rule::Value("auth_ldap.key_password", values::secret),
    ),
    (
        "auth_http.ssl_options.verify auth_http.ssl_options.hostname_verification",
        Rule::Unprotected("verify_peer wildcard", HTTP, ALWAYS_VERIFIED),
    ),
    (
        "auth_ldap.ssl_options.verify auth_ldap.ssl_options.hostname_verification",
        Rule::Unprotected("verify_peer wildcard", LDAP, ALWAYS_VERIFIED),
    ),
    (
        "auth_http.ssl_options.fail_if_no_peer_cert auth_ldap.ssl_options.fail_if_no_peer_cert",
        Rule::Irrelevant("the server must always present a certificate"),
    ),
    (
        "auth_http.ssl_options.crl_check",
        Rule::Unprotected(
            "false",
            HTTP,
            "the server's certificate is not checked for revocation",
        ),
    ),
    (
        "auth_ldap.ssl_options.crl_check",
        Rule::Unprotected(
            "false",
            LDAP,
            "the server's certificate is not checked for revocation",
        ),
    ),
    (
        "auth_http.ssl_options.**",
        Rule::Unprotected("", HTTP, DEFAULT_TLS),
    ),
    (
        "auth_ldap.ssl_options.**",
        Rule::Unprotected("", LDAP, DEFAULT_TLS),
    ),
    (
        "management.disable_basic_auth",
        Rule::Combined(
            "management_oauth2.disable_basic_auth",
            "an error without the back end `oauth2`",
        ),
    ),
];
