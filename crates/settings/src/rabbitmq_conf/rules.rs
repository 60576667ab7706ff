//! The class of every known key of `rabbitmq.conf`.
//!
//! `docs/migrating-from-rabbitmq.md` shows these tables. After a change, regenerate it with
//! `REGENERATE_DOCS=1 cargo test -p sluicemq-settings key_table`.

use super::listeners::{AMQPS, METRICS};
use super::syntax::key_matches;
use super::tls::SCOPES;
use super::values::{self, Converted};

/// What is done with a key. The harmless values of an unsupported key, separated by spaces, are
/// those that ask for what the broker does anyway.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// The converted value sets this key.
    Value(&'static str, fn(&str) -> Converted),
    /// The value is a path and sets this key.
    Path(&'static str),
    /// Together with other entries, it sets this key. The note is for the documentation.
    Combined(&'static str, &'static str),
    /// It makes no difference, for this reason.
    Irrelevant(&'static str),
    /// It is ignored with a warning: the harmless values, and the consequence.
    Unsupported(&'static str, &'static str),
    /// Ignoring it leaves the broker less protected: the harmless values, the listeners that stay
    /// closed, and the consequence.
    Unprotected(&'static str, &'static [&'static str], &'static str),
}

/// Returns the rule of a key; `None` if the key is unknown.
pub(super) fn rule_for(words: &[String]) -> Option<Rule> {
    first_match(KEYS, words).or_else(|| tls_rule(words))
}

fn first_match(rules: &[(&str, Rule)], words: &[String]) -> Option<Rule> {
    let applies = |patterns: &str| patterns.split(' ').any(|one| key_matches(one, words));
    let found = rules.iter().find(|(patterns, _)| applies(patterns));
    found.map(|(_, rule)| *rule)
}

fn tls_rule(words: &[String]) -> Option<Rule> {
    for scope in &SCOPES {
        for prefix in scope.prefixes {
            if !key_matches(&format!("{prefix}.**"), words) {
                continue;
            }
            let option = &words[prefix.split('.').count()..];
            return Some(match first_match(TLS_OPTIONS, option) {
                Some(Rule::Value(key, convert)) => Rule::Value(scope.key(key), convert),
                Some(Rule::Path(key)) => Rule::Path(scope.key(key)),
                Some(Rule::Combined(key, note)) => Rule::Combined(scope.key(key), note),
                Some(rule) => rule,
                None => Rule::Unprotected("", scope.listeners, "this TLS option is not enforced"),
            });
        }
    }
    None
}

/// Patterns of keys, separated by spaces, with their rule. The first match applies.
pub(super) const KEYS: &[(&str, Rule)] = &[
    (
        "listeners.tcp listeners.tcp.*",
        Rule::Combined(
            "listeners.amqp",
            "further listeners go to `listeners.additional_amqp`",
        ),
    ),
    (
        "listeners.ssl listeners.ssl.*",
        Rule::Combined(
            "listeners.amqps",
            "further listeners go to `listeners.additional_amqps`",
        ),
    ),
    (
        "proxy_protocol",
        Rule::Combined(
            "proxy_protocol.listeners",
            "all AMQP listeners; unsupported unless `proxy_protocol.trusted_sources` is set",
        ),
    ),
    (
        "management.tcp.port management.tcp.ip management.tcp.listener \
         management.listener.port management.listener.ip",
        Rule::Combined(
            "listeners.management",
            "off if only a TLS listener is configured",
        ),
    ),
    (
        "management.ssl.port management.ssl.ip management.listener.ssl",
        Rule::Combined("listeners.management_tls", "the default port is 15671"),
    ),
    (
        "prometheus.tcp.port prometheus.tcp.ip prometheus.tcp.listener",
        Rule::Combined("listeners.metrics", "also serves the health probes"),
    ),
    (
        "default_user",
        Rule::Value("auth.default_user", values::plain),
    ),
    (
        "default_pass",
        Rule::Value("auth.default_password", values::secret),
    ),
    (
        "default_vhost",
        Rule::Value("auth.default_vhost", values::plain),
    ),
    (
        "default_user_tags.*",
        Rule::Combined("auth.default_user_tags", "the tags that are true"),
    ),
    (
        "default_permissions.configure",
        Rule::Value("auth.default_configure_permission", values::plain),
    ),
    (
        "default_permissions.write",
        Rule::Value("auth.default_write_permission", values::plain),
    ),
    (
        "default_permissions.read",
        Rule::Value("auth.default_read_permission", values::plain),
    ),
    (
        "anonymous_login_user",
        Rule::Value("auth.anonymous_user", values::user_or_none),
    ),
    (
        "anonymous_login_pass",
        Rule::Value("auth.anonymous_password", values::secret),
    ),
    (
        "loopback_users loopback_users.*",
        Rule::Combined("auth.loopback_users", "the users that are true"),
    ),
    (
        "auth_mechanisms.*",
        Rule::Combined("auth.mechanisms", "an unknown mechanism is unsupported"),
    ),
    (
        "ssl_cert_login_from",
        Rule::Value("tls.login_from", values::login_from),
    ),
    (
        "ssl_cert_login_san_type",
        Rule::Value("tls.login_san_type", values::plain),
    ),
    (
        "ssl_cert_login_san_index",
        Rule::Value("tls.login_san_index", values::plain),
    ),
    (
        "load_definitions management.load_definitions definitions.local.path",
        Rule::Path("definitions.path"),
    ),
    (
        "definitions.skip_if_unchanged",
        Rule::Value("definitions.skip_if_unchanged", values::flag),
    ),
    (
        "vm_memory_high_watermark.relative",
        Rule::Value("memory.high_watermark", values::plain),
    ),
    (
        "vm_memory_high_watermark.absolute",
        Rule::Value("memory.high_watermark", values::size),
    ),
    (
        "disk_free_limit.absolute",
        Rule::Value("disk.free_limit", values::size),
    ),
    (
        "disk_free_limit.relative",
        Rule::Value("disk.free_limit_relative", values::plain),
    ),
    (
        "frame_max",
        Rule::Value("limits.frame_max", values::frame_size),
    ),
    (
        "channel_max max_channels_per_connection",
        Rule::Value("limits.channel_max", values::channels),
    ),
    (
        "connection_max max_connections ranch_connection_max",
        Rule::Value("limits.max_connections", values::connections),
    ),
    (
        "heartbeat",
        Rule::Value("limits.heartbeat", values::seconds),
    ),
    (
        "max_message_size",
        Rule::Value("limits.max_message_size", values::size),
    ),
    (
        "handshake_timeout",
        Rule::Value("limits.handshake_timeout", values::plain),
    ),
    (
        "cluster_queue_limit",
        Rule::Value("limits.max_queues", values::count_limit),
    ),
    (
        "cluster_exchange_limit",
        Rule::Value("limits.max_exchanges", values::count_limit),
    ),
    (
        "vhost_max",
        Rule::Value("limits.max_vhosts", values::count_limit),
    ),
    (
        "default_limits.vhosts.*.pattern default_limits.vhosts.*.max_connections \
         default_limits.vhosts.*.max_queues",
        Rule::Combined("limits.vhost_defaults", "also for existing virtual hosts"),
    ),
    (
        "consumer_timeout",
        Rule::Value("quorum.consumer_timeout", values::timeout),
    ),
    (
        "quorum_queue.property_equivalence.relaxed_checks_on_redeclaration",
        Rule::Value("quorum.relaxed_redeclaration", values::flag),
    ),
    (
        "cluster_name",
        Rule::Value("node.cluster_name", values::plain),
    ),
    (
        "default_queue_type",
        Rule::Value("node.default_queue_type", values::queue_type),
    ),
    (
        "log.console.level log.default.level log.file.level",
        Rule::Value("log.level", values::level),
    ),
    (
        "log.console.formatter",
        Rule::Value("log.format", values::log_format),
    ),
    (
        "event_exchange.vhost",
        Rule::Value("audit.event_vhost", values::plain),
    ),
    (
        "management.path_prefix",
        Rule::Value("management.path_prefix", values::plain),
    ),
    (
        "management.cors.allow_origins management.cors.allow_origins.*",
        Rule::Combined("management.cors_allow_origins", "one origin per key"),
    ),
    (
        "management.cors.max_age",
        Rule::Value("management.cors_max_age", values::seconds),
    ),
    (
        "prometheus.return_per_object_metrics",
        Rule::Value("management.metrics_per_object", values::flag),
    ),
    (
        "prometheus.authentication.enabled",
        Rule::Value("management.metrics_need_login", values::flag),
    ),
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
        Rule::Unsupported(
            "as_user",
            "searches run as `auth_ldap.bind_dn`, or else as the user",
        ),
    ),
    (
        "auth_ldap.queries.** auth_ldap.other_bind.* auth_ldap.group_lookup_base",
        Rule::Unsupported("", "LDAP queries are not evaluated; use `auth_ldap.groups`"),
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
        "auth_http.ssl_options.verify auth_ldap.ssl_options.verify \
         auth_http.ssl_options.hostname_verification \
         auth_ldap.ssl_options.hostname_verification",
        Rule::Unsupported(
            "verify_peer wildcard",
            "the server's certificate and name are always verified",
        ),
    ),
    (
        "auth_http.ssl_options.** auth_ldap.ssl_options.**",
        Rule::Unsupported("", "back ends use TLS 1.2 or 1.3 with the default options"),
    ),
    (
        "management.disable_basic_auth",
        Rule::Combined(
            "management_oauth2.disable_basic_auth",
            "an error without the back end `oauth2`",
        ),
    ),
    (
        "management.restrictions.operator_policy_changes.disabled \
         management.restrictions.quorum_queue_replica_operations.disabled",
        Rule::Unprotected(
            "false",
            &[],
            "administrators can make these changes over HTTP",
        ),
    ),
    (
        "credential_validator.validation_backend",
        Rule::Unprotected(
            "rabbit_credential_validator_accept_everything",
            &[],
            "new passwords are not validated",
        ),
    ),
    (
        "definitions.import_backend",
        Rule::Unprotected(
            "local_filesystem rabbit_definitions_import_local_filesystem",
            &[],
            "definitions are imported only from local files, so the default user is created \
             instead",
        ),
    ),
    (
        "ssl_options",
        Rule::Unprotected("none", &[AMQPS], "TLS options must be set one by one"),
    ),
    (
        "trust_store.**",
        Rule::Unprotected(
            "",
            &[AMQPS],
            "client certificates are verified only against CA certificates",
        ),
    ),
    (
        "prometheus.ssl.**",
        Rule::Unprotected("", &[METRICS], "metrics are served only without TLS"),
    ),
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
         auth_oauth2.resource_servers.*.verify_aud \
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
        Rule::Unsupported(
            "verify_peer wildcard",
            "the provider's certificate and name are always verified",
        ),
    ),
    (
        "auth_oauth2.https.depth auth_oauth2.oauth_providers.*.https.depth",
        Rule::Unsupported(
            "",
            "the length of the provider's certificate chain cannot be limited",
        ),
    ),
    (
        "auth_oauth2.https.crl_check auth_oauth2.oauth_providers.*.https.crl_check",
        Rule::Unprotected(
            "false",
            &[],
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
        Rule::Unsupported("", "the claim `authorization_details` gives no permissions"),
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
    (
        "credential_validator.min_length credential_validator.regexp",
        Rule::Unsupported("", "new passwords are not validated"),
    ),
    (
        "password_hashing_module",
        Rule::Unsupported(
            "rabbit_password_hashing_sha256",
            "new passwords are hashed with SHA-256; imported hashes keep their algorithm",
        ),
    ),
    (
        "default_users.**",
        Rule::Unsupported(
            "",
            "these users are not created; put them into a definitions file",
        ),
    ),
    (
        "default_policies.**",
        Rule::Unsupported(
            "",
            "these policies are not created; put them into a policy file",
        ),
    ),
    (
        "definitions.https.url definitions.tls.**",
        Rule::Unsupported("", "definitions are imported only from local files"),
    ),
    (
        "cluster_formation.**",
        Rule::Unsupported(
            "",
            "peers are not discovered; the node is standalone unless the `cluster` section of \
             broker.yaml lists its peers",
        ),
    ),
    (
        "quorum_queue.initial_cluster_size",
        Rule::Unsupported("", "set `cluster.group_size` in broker.yaml"),
    ),
    (
        "queue_master_locator queue_leader_locator",
        Rule::Unsupported("", "the broker places queue leaders itself"),
    ),
    (
        "reverse_dns_lookups",
        Rule::Unsupported("false", "clients are shown by IP address"),
    ),
    (
        "channel_max_per_node max_channels_per_node consumer_max_per_channel \
         max_consumers_per_channel",
        Rule::Unsupported(
            "infinity",
            "set max-channels or max-consumers for a user or virtual host instead",
        ),
    ),
    (
        "default_consumer_prefetch",
        Rule::Unsupported("", "consumers must set their own prefetch"),
    ),
    (
        "ssl_handshake_timeout initial_frame_max",
        Rule::Unsupported("", "the broker uses its own handshake limits"),
    ),
    (
        "total_memory_available_override_value",
        Rule::Unsupported(
            "",
            "the memory limit is detected; set an absolute watermark instead",
        ),
    ),
    (
        "queue_types.classic.enabled queue_types.quorum.enabled \
         exchange_types.local_random.enabled",
        Rule::Unsupported("true", "types cannot be disabled"),
    ),
    (
        "deprecated_features.permit.*",
        Rule::Unsupported("", "deprecated features cannot be switched on or off"),
    ),
    (
        "message_interceptors.**",
        Rule::Unsupported("", "messages get no timestamp or routing node header"),
    ),
    (
        "runtime_parameters.limits.* cluster_tags.* node_tags.* product.name \
         product.version motd_file",
        Rule::Unsupported("", "the broker has no such setting"),
    ),
    (
        "prevent_startup_if_node_was_reset",
        Rule::Unsupported("false", "a node with an empty data directory starts"),
    ),
    (
        "raft.data_dir",
        Rule::Unsupported("", "all data is stored in `node.data_dir`"),
    ),
    (
        "stream.** mqtt.** stomp.** web_mqtt.** web_stomp.** amqp1_0.** \
         session_max_per_connection link_max_per_session",
        Rule::Unsupported("", "only AMQP 0-9-1 is served, also for streams"),
    ),
    (
        "prometheus.path",
        Rule::Unsupported("/metrics", "metrics are served at /metrics"),
    ),
    (
        "management.login_session_timeout management.csp.policy management.hsts.policy \
         management.headers.* management.http.max_body_size \
         management.require_auth_for_api_reference",
        Rule::Unsupported(
            "",
            "the HTTP API and the web UI use their own limits and headers",
        ),
    ),
    (
        "management.http_log_dir",
        Rule::Unsupported("", "there is no access log"),
    ),
    (
        "log.file log.exchange log.syslog log.journald",
        Rule::Unsupported("false", "the log goes to standard error only"),
    ),
    (
        "log.console",
        Rule::Unsupported("true", "the log always goes to standard error"),
    ),
    (
        "log.*.level log.*.file",
        Rule::Unsupported(
            "",
            "RabbitMQ's log categories and outputs do not exist; `log.level` takes levels per \
             component",
        ),
    ),
    (
        "log.dir log.*.rotation.* log.file.formatter log.exchange.formatter log.syslog.** \
         log.journald.fields",
        Rule::Irrelevant("no log file or other log output exists"),
    ),
    (
        "log.console.stdio log.console.use_colors log.console.color_esc_seqs.* \
         log.summarize_process_state log.error_logger_format_depth \
         log.*.formatter.time_format log.*.formatter.level_format \
         log.*.formatter.single_line log.*.formatter.plaintext.format \
         log.*.formatter.json.field_map log.*.formatter.json.verbosity_map",
        Rule::Irrelevant("the layout of log lines is fixed"),
    ),
    (
        "num_acceptors.tcp num_acceptors.ssl tcp_listen_options tcp_listen_options.backlog \
         tcp_listen_options.nodelay tcp_listen_options.keepalive tcp_listen_options.buffer \
         tcp_listen_options.sndbuf tcp_listen_options.recbuf \
         tcp_listen_options.exit_on_close tcp_listen_options.linger.on \
         tcp_listen_options.linger.timeout tcp_listen_options.send_timeout \
         tcp_listen_options.send_timeout_close tcp_listen_options.delay_send \
         tcp_listen_options.high_watermark tcp_listen_options.low_watermark \
         tcp_listen_options.high_msgq_watermark tcp_listen_options.low_msgq_watermark",
        Rule::Irrelevant("the broker chooses its own socket options"),
    ),
    (
        "management.tcp.compress management.tcp.idle_timeout \
         management.tcp.inactivity_timeout management.tcp.request_timeout \
         management.tcp.shutdown_timeout management.tcp.max_keepalive \
         management.ssl.compress management.ssl.idle_timeout \
         management.ssl.inactivity_timeout management.ssl.request_timeout \
         management.ssl.shutdown_timeout management.ssl.max_keepalive \
         management.listener.server.compress management.listener.server.idle_timeout \
         management.listener.server.inactivity_timeout \
         management.listener.server.request_timeout \
         management.listener.server.shutdown_timeout \
         management.listener.server.max_keepalive prometheus.tcp.compress \
         prometheus.tcp.idle_timeout prometheus.tcp.inactivity_timeout \
         prometheus.tcp.request_timeout prometheus.tcp.shutdown_timeout \
         prometheus.tcp.max_keepalive management.ssl.backlog",
        Rule::Irrelevant("the HTTP server chooses its own timeouts and compression"),
    ),
    (
        "collect_statistics collect_statistics_interval management.rates_mode \
         management.sample_retention_policies.*.* management.disable_stats \
         management.enable_queue_totals management.db_cache_multiplier \
         management_agent.disable_metrics_collector",
        Rule::Irrelevant("statistics are always collected, at a fixed interval"),
    ),
    (
        "hipe_compile erlang.K background_gc_enabled background_gc_target_interval \
         socket_writer.gc_threshold delegate_count default_worker_pool_size \
         vhost_restart_strategy sysmon_handler.**",
        Rule::Irrelevant("there is no Erlang runtime"),
    ),
    (
        "net_ticktime cluster_keepalive_interval distribution.listener.interface \
         distribution.listener.port_range.min distribution.listener.port_range.max",
        Rule::Irrelevant("there is no Erlang distribution; nodes connect to `listeners.cluster`"),
    ),
    (
        "cluster_partition_handling cluster_partition_handling.pause_if_all_down.** \
         mnesia_table_loading_retry_timeout mnesia_table_loading_retry_limit \
         metadata_store.khepri.default_timeout",
        Rule::Irrelevant("metadata is replicated with Raft, so only a majority can change it"),
    ),
    (
        "vm_memory_high_watermark_paging_ratio vm_memory_calculation_strategy \
         memory_monitor_interval",
        Rule::Irrelevant("the broker has its own memory accounting"),
    ),
    (
        "queue_index_embed_msgs_below classic_queue.default_version \
         message_store_shutdown_timeout mirroring_sync_batch_size \
         mirroring_sync_max_throughput raft.segment_max_entries raft.wal_max_size_bytes \
         raft.wal_max_entries raft.wal_hibernate_after raft.wal_max_batch_size \
         raft.snapshot_chunk_size raft.adaptive_failure_detector.poll_interval \
         quorum_queue.compute_checksums quorum_queue.commands_soft_limit",
        Rule::Irrelevant("it tunes RabbitMQ's storage; see the `storage` section of broker.yaml"),
    ),
    (
        "quorum_queue.continuous_membership_reconciliation.enabled \
         quorum_queue.continuous_membership_reconciliation.auto_remove \
         quorum_queue.continuous_membership_reconciliation.interval \
         quorum_queue.continuous_membership_reconciliation.trigger_interval \
         quorum_queue.continuous_membership_reconciliation.target_group_size",
        Rule::Irrelevant("replica groups follow `cluster.group_size`"),
    ),
    (
        "definitions.hashing.algorithm",
        Rule::Irrelevant("changes are detected with SHA-256"),
    ),
    (
        "ssl_allow_poodle_attack",
        Rule::Irrelevant("SSL 3 is never used"),
    ),
];

/// The same for the options below each prefix of [`SCOPES`].
pub(super) const TLS_OPTIONS: &[(&str, Rule)] = &[
    ("certfile", Rule::Path("tls.certificate")),
    ("keyfile", Rule::Path("tls.private_key")),
    ("password", Rule::Value("tls.key_password", values::secret)),
    ("cacertfile", Rule::Path("tls.client_authorities")),
    ("depth", Rule::Value("tls.chain_depth_max", values::plain)),
    (
        "verify fail_if_no_peer_cert",
        Rule::Combined("tls.client_certificates", "optional or required"),
    ),
    (
        "crl_check crl_sources.* crl_sources.*.path",
        Rule::Combined(
            "tls.revocation_lists",
            "an error if the lists would have to be downloaded",
        ),
    ),
    (
        "versions.*",
        Rule::Combined("tls.minimum_version", "versions before 1.2 are unsupported"),
    ),
    (
        "ciphers.*",
        Rule::Combined("tls.cipher_suites", "an error if none of them is available"),
    ),
    (
        "crl_sources.*.timeout",
        Rule::Unsupported("", "revocation lists are not downloaded"),
    ),
    (
        "reuse_sessions",
        Rule::Unsupported("true", "TLS sessions can be resumed"),
    ),
    (
        "honor_cipher_order honor_ecc_order",
        Rule::Irrelevant("every available cipher suite and curve is considered safe"),
    ),
    (
        "client_renegotiation secure_renegotiate",
        Rule::Irrelevant("connections are never renegotiated"),
    ),
    (
        "dh dhfile",
        Rule::Irrelevant("only elliptic curve key exchange is used"),
    ),
    (
        "log_alert log_level bypass_pem_cache",
        Rule::Irrelevant("it configures Erlang's TLS library"),
    ),
];
