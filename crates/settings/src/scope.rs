//! Classifies every key by whether the nodes of a cluster may differ in it.
//!
//! A new key goes into one of the three lists, and its comment in `config/broker.yaml` names its
//! scope. The tests fail until both are done.

use std::collections::BTreeMap;

use crate::DeliveryLimitCounts;
use crate::key_path::KeyPath;
use crate::layer;
use crate::sections::Settings;

/// Whether the nodes of a cluster may differ in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Each node may have its own value.
    Local,
    /// All nodes should have the same value. They compare it, and report a difference as a problem.
    /// If a difference can harm data, the code that uses the key must also refuse it.
    Shared,
    /// The value takes effect at the first start, and the stored data keeps it.
    FixedAtCreation,
}

impl Scope {
    /// Returns the scope of a key, or `None` if there is no such key.
    pub fn of(key: &str) -> Option<Self> {
        let mut lists = LISTS.into_iter();
        lists.find_map(|(scope, keys)| keys.contains(&key).then_some(scope))
    }
}

/// Returns the value of each shared key on one line. Secrets are hidden.
pub fn shared_values(settings: &Settings) -> BTreeMap<String, String> {
    // Nodes agree if the same users are local, whether or not they are listed.
    let mut settings = settings.clone();
    settings.auth.loopback_users = Some(settings.auth.local_users());
    // Release 0.6.0 has this word for its default.
    let counts = &mut settings.quorum.delivery_limit_counts;
    counts.get_or_insert(DeliveryLimitCounts::Returns);
    let Ok(tree) = serde_yaml::to_value(settings) else {
        return BTreeMap::new();
    };
    let mut values = BTreeMap::new();
    for key in SHARED {
        let path = KeyPath::dotted(key);
        if let Some(value) = path.value(&tree) {
            values.insert((*key).to_owned(), layer::format_for_log(&path, value));
        }
    }
    values
}

const LISTS: [(Scope, &[&str]); 3] = [
    (Scope::Shared, SHARED),
    (Scope::FixedAtCreation, FIXED_AT_CREATION),
    (Scope::Local, LOCAL),
];

const SHARED: &[&str] = &[
    "node.cluster_name",
    "node.default_queue_type",
    "node.product",
    "auth.backends",
    "auth.loopback_users",
    "auth.hashing_algorithm",
    "auth_ldap.groups",
    "auth_oauth2.resource_server_id",
    "auth_oauth2.verify_aud",
    "auth_oauth2.require_exp",
    "auth_oauth2.scope_prefix",
    "auth_oauth2.additional_scopes_keys",
    "auth_oauth2.scope_aliases",
    "auth_oauth2.preferred_username_claims",
    "auth_oauth2.issuer",
    "auth_oauth2.accepted_issuers",
    "auth_oauth2.resource_servers",
    "policymaker_links.allowed_addresses",
    "limits.max_message_size",
    "limits.default_prefetch",
    "limits.max_prefetch",
    "limits.max_queues",
    "limits.max_exchanges",
    "limits.max_vhosts",
    "limits.vhost_defaults",
    "quorum.consumer_timeout",
    "quorum.consumer_timeout_action",
    "quorum.consumer_timeout_in_classic_queues",
    "quorum.delayed_retry_in_classic_queues",
    "quorum.delivery_limit",
    "quorum.delivery_limit_counts",
    "quorum.delivery_limit_cycles",
    "quorum.isolate_poison_messages",
    "quorum.dead_letter_strategy",
    "quorum.default_dead_letter_queue",
    "quorum.default_dead_letter_queue_max_size",
    "quorum.default_dead_letter_queue_max_age",
    "quorum.default_dead_letter_queue_max_total_size",
    "quorum.delayed_retry_type",
    "quorum.delayed_retry_min",
    "quorum.delayed_retry_max",
    "quorum.delayed_retry_multiplier",
    "quorum.delayed_retry_jitter",
    "quorum.expire_anywhere",
    "quorum.poison_loop_returns",
    "quorum.relaxed_redeclaration",
    "quorum.groups",
    "cluster.secret",
    "cluster.tls",
    "cluster.group_size",
    "cluster.placement_tag",
    "cluster.node_timeout",
    "audit.event_exchange",
    "audit.event_exchange_for_all_users",
    "audit.event_vhost",
    "compatibility.rabbitmq",
];

const FIXED_AT_CREATION: &[&str] = &[
    "auth.default_user",
    "auth.default_password",
    "auth.default_vhost",
    "auth.default_user_tags",
    "auth.default_configure_permission",
    "auth.default_write_permission",
    "auth.default_read_permission",
    "cluster.node",
];

const LOCAL: &[&str] = &[
    "node.name",
    "node.zone",
    "node.tags",
    "node.data_dir",
    "listeners.amqp",
    "listeners.amqps",
    "listeners.additional_amqp",
    "listeners.additional_amqps",
    "listeners.management",
    "listeners.management_tls",
    "listeners.metrics",
    "listeners.cluster",
    "proxy_protocol.listeners",
    "proxy_protocol.trusted_sources",
    "management.path_prefix",
    "management.metrics_per_object",
    "management.metrics_need_login",
    "management.metrics_trusted_networks",
    "management.cors_allow_origins",
    "management.cors_max_age",
    "tls.certificate",
    "tls.private_key",
    "tls.key_password",
    "tls.certificates_by_name",
    "tls.client_authorities",
    "tls.client_certificates",
    "tls.revocation_lists",
    "tls.chain_depth_max",
    "tls.minimum_version",
    "tls.cipher_suites",
    "tls.login_from",
    "tls.login_san_type",
    "tls.login_san_index",
    "management_tls.certificate",
    "management_tls.private_key",
    "management_tls.key_password",
    "management_tls.client_authorities",
    "management_tls.client_certificates",
    "management_tls.revocation_lists",
    "management_tls.chain_depth_max",
    "management_tls.minimum_version",
    "management_tls.cipher_suites",
    "auth.mechanisms",
    "auth.guest_from_private_networks",
    "auth.anonymous_user",
    "auth.anonymous_password",
    "auth.failure_delay",
    "auth_cache.ttl",
    "auth_cache.refusals",
    "auth_cache.max_entries",
    "auth_http.user_url",
    "auth_http.vhost_url",
    "auth_http.resource_url",
    "auth_http.topic_url",
    "auth_http.method",
    "auth_http.timeout",
    "auth_http.authorities",
    "auth_http.certificate",
    "auth_http.private_key",
    "auth_http.key_password",
    "auth_ldap.servers",
    "auth_ldap.starttls",
    "auth_ldap.timeout",
    "auth_ldap.user_dn_pattern",
    "auth_ldap.lookup_attribute",
    "auth_ldap.lookup_base",
    "auth_ldap.bind_dn",
    "auth_ldap.bind_password",
    "auth_ldap.member_filter",
    "auth_ldap.authorities",
    "auth_ldap.certificate",
    "auth_ldap.private_key",
    "auth_ldap.key_password",
    "auth_oauth2.discovery_endpoint_path",
    "auth_oauth2.discovery_endpoint_params",
    "auth_oauth2.jwks_uri",
    "auth_oauth2.authorization_endpoint",
    "auth_oauth2.token_endpoint",
    "auth_oauth2.end_session_endpoint",
    "auth_oauth2.authorities",
    "auth_oauth2.signing_keys",
    "auth_oauth2.default_key",
    "auth_oauth2.algorithms",
    "auth_oauth2.providers",
    "auth_oauth2.default_provider",
    "auth_oauth2.timeout",
    "auth_oauth2.key_refresh_interval",
    "auth_oauth2.key_fetch_interval",
    "management_oauth2.enabled",
    "management_oauth2.hide_login_form",
    "management_oauth2.disable_basic_auth",
    "management_oauth2.label",
    "management_oauth2.client_id",
    "management_oauth2.client_secret",
    "management_oauth2.scopes",
    "management_oauth2.provider_url",
    "management_oauth2.metadata_url",
    "management_oauth2.authorization_endpoint_params",
    "management_oauth2.token_endpoint_params",
    "management_oauth2.resource_servers",
    "management_oauth2.client_secrets",
    "definitions.path",
    "definitions.skip_if_unchanged",
    "policies.path",
    "policies.start_with_last_good",
    "shovels.path",
    "federation.path",
    "policymaker_links.tls_directory",
    "storage.journal_file_size",
    "storage.journal_cap",
    "storage.segment_size",
    "storage.store_limit",
    "storage.temp_limit",
    "storage.scrub_interval",
    "storage.scrub_rate",
    "memory.high_watermark",
    "memory.producer_percent",
    "disk.free_limit",
    "disk.free_limit_relative",
    "flow.hold_timeout",
    "flow.hold_notify_period",
    "flow.grace",
    "flow.park_memory",
    "flow.park_disk",
    "flow.park_memory_total",
    "flow.park_disk_total",
    "flow.channel_flow",
    "flow.blocked_notice",
    "flow.clients",
    "flow.users",
    "flow.vhosts",
    "limits.frame_max",
    "limits.channel_max",
    "limits.heartbeat",
    "limits.max_connections",
    "limits.handshake_timeout",
    "cluster.nodes",
    "cluster.secret_file",
    "cluster.previous_secret",
    "cluster.previous_secret_file",
    "cluster.target_size",
    "cluster.target_nodes_file",
    "log.level",
    "log.format",
    "audit.file",
    "audit.file_size",
    "audit.files_kept",
    "shutdown.drain_timeout",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{explain, key_names};

    #[test]
    fn every_key_has_one_scope_and_the_reference_names_it() {
        let keys = key_names();
        for key in &keys {
            let expected = match Scope::of(key) {
                Some(Scope::Local) => "Scope: local.",
                Some(Scope::Shared) => "Scope: shared.",
                Some(Scope::FixedAtCreation) => "Scope: fixed at creation.",
                None => panic!("add {key} to one of the lists in scope.rs"),
            };
            let comment = explain(key).unwrap()[0].description.join(" ");
            assert!(comment.contains(expected), "{key} lacks `{expected}`");
        }
        let listed: usize = LISTS.iter().map(|(_, keys)| keys.len()).sum();
        assert_eq!(listed, keys.len(), "a key is listed twice or is unknown");
    }

    #[test]
    fn all_shared_values_are_compared_and_the_secret_is_hidden() {
        let mut settings = Settings::default();
        settings.quorum.groups = 16;
        let values = shared_values(&settings);
        assert_eq!(values.len(), SHARED.len());
        assert_eq!(values["quorum.groups"], "16");
        assert_eq!(values["auth.loopback_users"], r#"["guest"]"#);
        assert_eq!(values["cluster.secret"], broker_core::secrets::HIDDEN);
    }
}
