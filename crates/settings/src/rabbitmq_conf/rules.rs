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
        "auth_backends.* auth_backends.*.authn auth_backends.*.authz",
        Rule::Unprotected(
            "internal rabbit_auth_backend_internal",
            &[],
            "logins and permissions are checked only against internal users",
        ),
    ),
    (
        "management.disable_basic_auth",
        Rule::Unprotected("false", &[], "the HTTP API accepts passwords"),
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
        "auth_ldap.** auth_http.** auth_oauth2.** auth_cache.**",
        Rule::Unsupported("", "only internal users can log in"),
    ),
    (
        "management.oauth_enabled management.enable_uaa",
        Rule::Unsupported("false", "the web UI has only a password login"),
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
        "proxy_protocol",
        Rule::Unsupported(
            "false",
            "connections that begin with a PROXY header are refused",
        ),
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
