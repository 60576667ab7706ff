//! Decides which settings can change while the broker runs.

use settings::Settings;

/// Prefixes of the keys whose new values apply without a restart.
const LIVE_PREFIXES: &[&str] = &[
    "auth.mechanisms",
    "auth.loopback_users",
    "auth.guest_from_private_networks",
    "auth.anonymous_",
    "auth.failure_delay",
    "compatibility.rabbitmq",
    "disk.free_limit",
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
    "limits.default_prefetch",
    "limits.max_prefetch",
    "limits.max_queues",
    "limits.max_exchanges",
    "limits.max_vhosts",
    "log.level",
    "management_tls.",
    "memory.high_watermark",
    "node.default_queue_type",
    "policies.path",
    "policies.start_with_last_good",
    "shovels.path",
    "federation.path",
    "quorum.consumer_timeout",
    "quorum.dead_letter_strategy",
    "quorum.default_dead_letter_queue",
    "quorum.delayed_retry",
    "quorum.delivery_limit",
    "quorum.expire_anywhere",
    "quorum.isolate_poison_messages",
    "quorum.poison_loop_returns",
    "quorum.relaxed_redeclaration",
    "storage.store_limit",
    "storage.temp_limit",
    "tls.certificate",
    "tls.private_key",
    "tls.key_password",
    "tls.revocation_lists",
    "tls.chain_depth_max",
    "tls.client_",
    "tls.minimum_version",
    "tls.cipher_suites",
    "shutdown.drain_timeout",
];

pub(super) fn is_live(key: &str) -> bool {
    LIVE_PREFIXES.iter().any(|start| key.starts_with(start))
}

/// Returns `new`, with every setting that requires a restart reset to its value in `old`.
pub(super) fn merge_live(old: &Settings, new: &Settings) -> Settings {
    let mut live = new.clone();
    live.node = settings::Node {
        default_queue_type: new.node.default_queue_type,
        ..old.node.clone()
    };
    live.listeners = old.listeners.clone();
    live.proxy_protocol = old.proxy_protocol.clone();
    live.management = old.management.clone();
    live.auth_oauth2 = old.auth_oauth2.clone();
    live.management_oauth2 = old.management_oauth2.clone();
    live.definitions = old.definitions.clone();
    live.policymaker_links = old.policymaker_links.clone();
    live.storage = settings::Storage {
        store_limit: new.storage.store_limit,
        temp_limit: new.storage.temp_limit,
        ..old.storage.clone()
    };
    live.cluster = old.cluster.clone();
    live.auth_cache = old.auth_cache.clone();
    live.auth_http = old.auth_http.clone();
    live.auth_ldap = old.auth_ldap.clone();
    live.memory.producer_percent = old.memory.producer_percent;
    live.flow = settings::Flow {
        channel_flow: new.flow.channel_flow,
        blocked_notice: new.flow.blocked_notice,
        clients: new.flow.clients.clone(),
        users: new.flow.users.clone(),
        vhosts: new.flow.vhosts.clone(),
        ..old.flow.clone()
    };
    live.log.format = old.log.format;
    live.audit = old.audit.clone();
    live.quorum.groups = old.quorum.groups;
    live.limits.max_message_size = old.limits.max_message_size;
    live.limits
        .vhost_defaults
        .clone_from(&old.limits.vhost_defaults);
    live.auth = settings::Auth {
        mechanisms: new.auth.mechanisms.clone(),
        loopback_users: new.auth.loopback_users.clone(),
        guest_from_private_networks: new.auth.guest_from_private_networks,
        anonymous_user: new.auth.anonymous_user.clone(),
        anonymous_password: new.auth.anonymous_password.clone(),
        failure_delay: new.auth.failure_delay,
        ..old.auth.clone()
    };
    live.tls.login_from = old.tls.login_from;
    live.tls.login_san_type = old.tls.login_san_type;
    live.tls.login_san_index = old.tls.login_san_index;
    live
}
