//! Keys of listeners, users, limits, logging and the HTTP API that set a key of this broker.

use super::{Rule, Table};
use crate::rabbitmq_conf::values;

pub(super) const RULES: Table = &[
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
            "all AMQP listeners; an error unless `proxy_protocol.trusted_sources` is set",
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
        "password_hashing_module",
        Rule::Value("auth.hashing_algorithm", values::hashing_module),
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
        "channel_max max_channels max_channels_per_connection",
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
        "default_consumer_prefetch",
        Rule::Value("limits.default_prefetch", values::prefetch),
    ),
    (
        "consumer_timeout",
        Rule::Value("quorum.consumer_timeout", values::timeout),
    ),
    (
        "consumer_timeout_response",
        Rule::Value("quorum.consumer_timeout_action", values::timeout_response),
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
        "cluster_formation.target_cluster_size_hint",
        Rule::Value("cluster.target_size", values::plain),
    ),
    (
        "node_tags.*",
        Rule::Combined("node.tags", "one tag per key"),
    ),
    (
        "quorum_queue.member_placement_tag",
        Rule::Value("cluster.placement_tag", values::plain),
    ),
    (
        "default_queue_type",
        Rule::Value("node.default_queue_type", values::queue_type),
    ),
    (
        "log.console.level log.default.level",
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
];
