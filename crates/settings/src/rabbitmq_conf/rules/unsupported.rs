//! Keys of features that the broker lacks, which are ignored with a warning.

use super::{Rule, Table};

pub(super) const RULES: Table = &[
    (
        "credential_validator.min_length credential_validator.regexp",
        Rule::Unsupported("", "new passwords are not validated"),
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
        "cluster_partition_handling cluster_partition_handling.pause_if_all_down.**",
        Rule::Unsupported(
            "",
            "a node that is cut off from the majority does not pause: it keeps its clients for \
             `cluster.node_timeout`, and then closes those that use more than its own durable \
             classic queues",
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
        "ssl_handshake_timeout initial_frame_max",
        Rule::Unsupported("", "the broker uses its own handshake limits"),
    ),
    (
        "listeners.startup_delay",
        Rule::Unsupported("0", "clients are accepted as soon as the node is ready"),
    ),
    (
        "auth_http.pool_size auth_http.max_get_query_size management.polling_consumer.* \
         policies.max_name_length policies.max_definition_size runtime_parameters.global.*",
        Rule::Unsupported("", "the broker uses its own limits"),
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
        "runtime_parameters.limits.* cluster_tags.* product.name \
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
         session_max_per_connection link_max_per_session sole_connection.*",
        Rule::Unsupported("", "only AMQP 0-9-1 is served, also for streams"),
    ),
    (
        "event_exchange.runtime_parameters.include_value",
        Rule::Unsupported(
            "true",
            "the event `parameter.set` always has the value, without its secrets",
        ),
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
];
