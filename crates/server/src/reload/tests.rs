//! Tests of which keys can change while the broker runs.

use super::*;

/// A non-default value for each key that can be set on its own.
pub(crate) const NON_DEFAULT_VALUES: &[(&str, &str)] = &[
    ("node.name", "other@here"),
    ("node.product", "Other"),
    ("node.data_dir", "elsewhere"),
    ("listeners.amqp", "1"),
    ("listeners.management", "1"),
    ("listeners.metrics", "1"),
    ("tls.certificate", "c.pem"),
    ("tls.private_key", "k.pem"),
    ("tls.certificates_by_name", "[a=b:c]"),
    ("tls.client_authorities", "ca.pem"),
    ("tls.minimum_version", "1.3"),
    ("tls.cipher_suites", "[TLS_AES_256_GCM_SHA384]"),
    ("tls.login_from", "common_name"),
    ("tls.login_san_type", "uri"),
    ("tls.login_san_index", "1"),
    ("node.cluster_name", "prod"),
    ("node.zone", "east"),
    ("node.tags", "{az: east}"),
    ("cluster.placement_tag", "az"),
    ("node.default_queue_type", "quorum"),
    ("management.path_prefix", "/mq"),
    ("management.metrics_per_object", "true"),
    ("auth.mechanisms", "[PLAIN]"),
    ("auth.loopback_users", "[]"),
    ("auth.guest_from_private_networks", "true"),
    ("auth.anonymous_user", "other"),
    ("auth.anonymous_password", "other"),
    ("auth.failure_delay", "1s"),
    ("auth.default_user", "other"),
    ("auth.default_password", "other"),
    ("auth.default_vhost", "other"),
    ("auth_oauth2.timeout", "7s"),
    ("management_oauth2.client_id", "other"),
    ("definitions.path", "d.json"),
    ("definitions.skip_if_unchanged", "false"),
    ("policies.path", "p.yaml"),
    ("policies.start_with_last_good", "false"),
    ("shovels.path", "s.yaml"),
    ("federation.path", "f.yaml"),
    ("policymaker_links.allowed_addresses", "[]"),
    ("policymaker_links.tls_directory", "links"),
    ("storage.journal_file_size", "32MiB"),
    ("storage.journal_cap", "512MiB"),
    ("storage.segment_size", "8MiB"),
    ("storage.store_limit", "1GiB"),
    ("storage.temp_limit", "1GiB"),
    ("storage.scrub_interval", "off"),
    ("storage.scrub_rate", "1MB"),
    ("memory.high_watermark", "0.5"),
    ("memory.producer_percent", "50"),
    ("disk.free_limit", "1GB"),
    ("flow.hold_timeout", "1m"),
    ("flow.hold_notify_period", "7s"),
    ("flow.grace", "7s"),
    ("flow.park_memory", "1MiB"),
    ("flow.park_disk", "1MiB"),
    ("flow.park_memory_total", "16MiB"),
    ("flow.park_disk_total", "16MiB"),
    ("flow.channel_flow", "never"),
    ("flow.blocked_notice", "never"),
    ("flow.clients", "[{product: x, obeys_flow: true}]"),
    ("flow.users", "{batch: {blocked_notice: never}}"),
    ("flow.vhosts", "{bulk: {channel_flow: never}}"),
    ("limits.frame_max", "64KiB"),
    ("limits.channel_max", "7"),
    ("limits.heartbeat", "5s"),
    ("limits.max_message_size", "1MiB"),
    ("limits.max_connections", "7"),
    ("limits.handshake_timeout", "5s"),
    ("quorum.consumer_timeout", "5s"),
    ("quorum.consumer_timeout_action", "return"),
    ("quorum.consumer_timeout_in_classic_queues", "false"),
    ("quorum.delayed_retry_in_classic_queues", "false"),
    ("quorum.delivery_limit", "7"),
    ("quorum.delivery_limit_counts", "failures"),
    ("quorum.delivery_limit_cycles", "drop"),
    ("quorum.isolate_poison_messages", "false"),
    ("quorum.dead_letter_strategy", "at-least-once"),
    ("quorum.default_dead_letter_queue", "false"),
    ("quorum.default_dead_letter_queue_max_size", "1MiB"),
    ("quorum.default_dead_letter_queue_max_age", "1h"),
    ("quorum.default_dead_letter_queue_max_total_size", "2MiB"),
    ("quorum.delayed_retry_type", "all"),
    ("quorum.delayed_retry_min", "2s"),
    ("quorum.delayed_retry_max", "2m"),
    ("quorum.delayed_retry_multiplier", "2"),
    ("quorum.delayed_retry_jitter", "10"),
    ("quorum.expire_anywhere", "true"),
    ("quorum.poison_loop_returns", "7"),
    ("quorum.groups", "9"),
    ("log.level", "debug"),
    ("log.format", "json"),
    ("audit.file", "audit.jsonl"),
    ("audit.file_size", "1MiB"),
    ("audit.files_kept", "1"),
    ("audit.event_exchange", "false"),
    ("audit.event_exchange_for_all_users", "true"),
    ("audit.event_vhost", "events"),
    ("shutdown.drain_timeout", "5s"),
    ("listeners.additional_amqp", "1"),
    ("listeners.additional_amqps", "1"),
    ("tls.key_password", "x"),
    ("tls.revocation_lists", "r.pem"),
    ("tls.chain_depth_max", "2"),
    ("management_tls.certificate", "h.pem"),
    ("management_tls.private_key", "h.key"),
    ("management_tls.key_password", "x"),
    ("management_tls.client_authorities", "ca.pem"),
    ("management_tls.client_certificates", "optional"),
    ("management_tls.revocation_lists", "r.pem"),
    ("management_tls.chain_depth_max", "2"),
    ("management_tls.minimum_version", "1.3"),
    ("management_tls.cipher_suites", "TLS_AES_256_GCM_SHA384"),
    ("management.metrics_need_login", "true"),
    ("management.metrics_trusted_networks", "[]"),
    ("management.cors_allow_origins", "*"),
    ("management.cors_max_age", "1m"),
    ("auth.hashing_algorithm", "sha512"),
    ("auth.default_user_tags", "management"),
    ("auth.default_configure_permission", "^a"),
    ("auth.default_write_permission", "^a"),
    ("auth.default_read_permission", "^a"),
    ("disk.free_limit_relative", "1.5"),
    ("limits.default_prefetch", "7"),
    ("limits.max_prefetch", "70"),
    ("limits.max_queues", "7"),
    ("limits.max_exchanges", "70"),
    ("limits.max_vhosts", "7"),
    ("limits.vhost_defaults", "[{pattern: a, max_queues: 7}]"),
    ("quorum.relaxed_redeclaration", "true"),
    ("cluster.node", "2"),
    ("cluster.secret", "other"),
    ("cluster.tls", "true"),
    ("cluster.group_size", "5"),
    ("cluster.node_timeout", "10s"),
    ("cluster.target_size", "3"),
    ("cluster.target_nodes_file", "nodes"),
];

fn with(key: &str, value: &str) -> Settings {
    let sources = Sources {
        assignments: vec![settings::Assignment::Set(format!("{key}={value}"))],
        ..Sources::default()
    };
    let loaded = settings::load(&sources);
    loaded
        .unwrap_or_else(|error| panic!("{key}: {error}"))
        .settings
}

#[test]
fn merge_live_applies_only_live_keys() {
    let old = Settings::default();
    let mut new = old.clone();
    new.log.level = "debug".to_owned();
    new.limits.channel_max = 7;
    new.node.product = "Other".to_owned();
    new.quorum.groups = 9;
    let live = merge_live(&old, &new);
    assert_eq!(
        settings::differing_keys(&old, &live),
        ["limits.channel_max", "log.level"]
    );
}

#[test]
fn is_live_agrees_with_merge_live() {
    let old = Settings::default();
    for (key, value) in NON_DEFAULT_VALUES {
        let new = with(key, value);
        assert_eq!(
            settings::differing_keys(&old, &new),
            [*key],
            "the value is the default"
        );
        let taken = merge_live(&old, &new) != old;
        assert_eq!(taken, is_live(key), "{key}");
    }
}
