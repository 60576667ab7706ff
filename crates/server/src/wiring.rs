//! Turns settings into the options of the crates that do not read them directly.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use amqp_server::{AmqpServerOptions, ServerIdentity};
use auth::{AuthPolicy, FirstUser, FirstUserError, GuestPasswordFrom, Mechanism};
use broker::{
    BrokerOptions, ClusterMember, ClusterOptions, ClusterSecret, FlowOptions, LinkSecurity,
    TcpNetwork,
};
use broker_core::dead_letter::DefaultQueueLimits;
use broker_core::flow::{
    ClientOverride, FlowPolicy, HoldBounds, SignalMode, UserOverride, effective_watermark,
};
use broker_core::metadata::{ClusterDefaults, NodeLocation};
use broker_core::settings as core;
use broker_core::{UserName, VhostName};
use management::{CorsOptions, ListenerInfo, ManagementOptions, ReloadHandle};
use proxy_protocol::TrustedProxies;
use settings::{
    DeadLetterStrategy, DeliveryLimitCounts, DeliveryLimitCycles, FlowSignalMode, Listen,
    LoadedSettings, LoginFrom, QueueType, Quorum, SanType, Settings, TimeoutAction,
};
use tls::{CertificateName, ClientCertificates, NamedCertificate, SanKind, TlsOptions, TlsVersion};

use crate::listener_tasks::Addresses;

/// Returns the user to create in an empty broker. The customary environment variables override the
/// settings.
pub(crate) fn first_user(
    settings: &Settings,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<FirstUser, FirstUserError> {
    let auth = &settings.auth;
    let first = FirstUser {
        user: auth.default_user.clone(),
        password: auth.default_password.reveal().to_owned(),
        vhost: auth.default_vhost.clone(),
        is_explicit: false,
        is_fallback: false,
    };
    first.with_environment_overrides(variable)
}

/// Returns the authentication policy: SASL mechanisms, loopback-only users and the anonymous login.
pub(crate) fn auth_policy(settings: &Settings) -> AuthPolicy {
    let auth = &settings.auth;
    let mechanisms = auth
        .mechanisms
        .iter()
        .filter_map(|name| Mechanism::by_name(name));
    let anonymous = auth.anonymous_user.as_ref();
    AuthPolicy {
        mechanisms: mechanisms.collect(),
        loopback_users: auth.local_users(),
        guest_password_from: GuestPasswordFrom::of(auth),
        anonymous: anonymous
            .map(|user| (user.clone(), auth.anonymous_password.reveal().to_owned())),
    }
}

/// Returns the names of the cluster's nodes by number. Every node derives the same names.
fn cluster_names(settings: &Settings) -> BTreeMap<u64, String> {
    let members = settings.cluster.members().unwrap_or_default().into_iter();
    members
        .map(|(node, address)| (node, ClusterMember { node, address }.name()))
        .collect()
}

/// Returns this node's name. In a cluster it is the member's name. Otherwise it is `node.name`, or
/// else `rabbit@` plus the host name, the form that RabbitMQ's tools expect.
pub(crate) fn node_name(settings: &Settings) -> String {
    if let Some(name) = cluster_names(settings).remove(&settings.cluster.node) {
        return name;
    }
    settings
        .node
        .name
        .clone()
        .unwrap_or_else(|| format!("rabbit@{}", host_name()))
}

fn host_name() -> String {
    let name = platform::host_name();
    // Drop the domain, as Erlang's short names do.
    match name.trim().split('.').next() {
        Some(short) if !short.is_empty() => short.to_owned(),
        _ => "localhost".to_owned(),
    }
}

/// A batch record must fit the largest body, a frame of properties, and the commands that are batched
/// with them.
const RECORD_OVERHEAD_BYTES: u64 = 4 << 20;

/// The longest wait for clients to acknowledge the close at shutdown. It is short because a
/// supervisor may not wait long either.
const CLOSE_GRACE_MAX: Duration = Duration::from_secs(3);

/// Returns the options of the `broker` crate.
pub(crate) fn broker_options(settings: &Settings) -> BrokerOptions {
    let storage = &settings.storage;
    let mut options = BrokerOptions::new(&settings.node.data_dir);
    options.name = node_name(settings);
    options.storage.journal_file_bytes = storage.journal_file_size.as_bytes();
    options.storage.journal_bytes_max = storage.journal_cap.as_bytes();
    // The other half is for the file being written and the one being flushed.
    options.storage.journal_bytes_kept = options.storage.journal_bytes_max / 2;
    options.storage.segment_bytes = storage.segment_size.as_bytes();
    let limits = &settings.limits;
    let largest =
        limits.max_message_size.as_bytes() + limits.frame_max.as_bytes() + RECORD_OVERHEAD_BYTES;
    options.storage.record_bytes_max = options.storage.record_bytes_max.max(largest);
    options.scrub_interval = storage.scrub_interval.as_ms().map(Duration::from_millis);
    options.scrub_bytes_per_second = storage.scrub_rate.as_bytes();
    options.groups = settings.quorum.groups;
    options.defaults = defaults(settings);
    options.flow = flow_options(settings, broker::memory_limit_bytes());
    options.flow_policy = flow_policy(settings);
    options
}

/// Returns the flow control options for a process that may use `memory_bytes` of memory.
pub(crate) fn flow_options(settings: &Settings, memory_bytes: Option<u64>) -> FlowOptions {
    let (flow, disk) = (&settings.flow, &settings.disk);
    let relative_bytes = memory_bytes.unwrap_or(0) as f64 * disk.free_limit_relative.unwrap_or(0.0);
    FlowOptions {
        hold_timeout_ms: flow.hold_timeout.as_ms(),
        bounds: HoldBounds {
            memory_bytes: flow.park_memory.as_bytes(),
            spill_bytes: flow.park_disk.as_bytes(),
            notify_ms: flow.hold_notify_period.as_ms(),
            grace_ms: flow.grace.as_ms(),
        },
        parked_memory_max_bytes: flow.park_memory_total.as_bytes(),
        parked_disk_max_bytes: flow.park_disk_total.as_bytes(),
        memory_limit_bytes: memory_bytes.map(|bytes| {
            effective_watermark(settings.memory.high_watermark.bytes_of(bytes), bytes)
        }),
        producer_percent: settings.memory.producer_percent.into(),
        disk_free_limit_bytes: disk.free_limit.as_bytes().max(relative_bytes as u64),
        store_limit_bytes: settings.storage.store_limit.as_bytes(),
        temp_limit_bytes: settings.storage.temp_limit.as_bytes(),
        group_memory: platform::group_memory,
        ..FlowOptions::default()
    }
}

/// Returns the policy that decides which flow control signals each client gets.
pub(crate) fn flow_policy(settings: &Settings) -> FlowPolicy {
    let flow = &settings.flow;
    let libraries = flow.clients.iter().map(|client| ClientOverride {
        product: client.product.clone(),
        platform: client.platform.clone(),
        obeys_flow: client.obeys_flow,
        stops_acks: client.stops_acks_when_blocked,
    });
    let users = flow.users.iter().map(|(user, entry)| {
        let signals = UserOverride {
            channel_flow: entry.channel_flow.map(signal_mode),
            blocked_notice: entry.blocked_notice.map(signal_mode),
        };
        (UserName::new(user), signals)
    });
    let vhosts = flow.vhosts.iter().filter_map(|(vhost, entry)| {
        Some((VhostName::new(vhost), signal_mode(entry.channel_flow?)))
    });
    FlowPolicy {
        channel_flow: signal_mode(flow.channel_flow),
        blocked_notice: signal_mode(flow.blocked_notice),
        libraries: libraries.collect(),
        users: users.collect(),
        vhosts: vhosts.collect(),
        drops_unreachable_silently: settings.compatibility.rabbitmq,
    }
}

fn signal_mode(mode: FlowSignalMode) -> SignalMode {
    match mode {
        FlowSignalMode::Auto => SignalMode::Auto,
        FlowSignalMode::Always => SignalMode::Always,
        FlowSignalMode::Never => SignalMode::Never,
    }
}

/// Returns this node's cluster options.
pub(crate) fn cluster_options(
    settings: &Settings,
    listener: TcpListener,
    security: Option<Arc<dyn LinkSecurity>>,
) -> ClusterOptions {
    let cluster = &settings.cluster;
    // Settings validation has already parsed the member list.
    let members = cluster.members().unwrap_or_default().into_iter();
    ClusterOptions {
        node: cluster.node,
        members: members
            .map(|(node, address)| ClusterMember { node, address })
            .collect(),
        secret: ClusterSecret::new(cluster.secret.reveal())
            .with_previous(cluster.previous_secret.reveal()),
        network: Arc::new(TcpNetwork::new(listener, security)),
        force_new_cluster: false,
        group_size: cluster.group_size as usize,
        location: node_location(settings),
        node_timeout: cluster.node_timeout.as_duration(),
    }
}

fn node_location(settings: &Settings) -> NodeLocation {
    let if_set = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    NodeLocation {
        zone: if_set(&settings.node.zone),
        placement_tag: if_set(&settings.cluster.placement_tag),
        tags: settings.node.tags.clone(),
    }
}

/// Returns the broker-wide defaults and object limits. A default applies unless an argument, a
/// policy or the vhost overrides it.
pub(crate) fn defaults(settings: &Settings) -> ClusterDefaults {
    ClusterDefaults {
        quorum: quorum_defaults(settings),
        queue_kind: match settings.node.default_queue_type {
            QueueType::Classic => core::QueueKind::Classic,
            QueueType::Quorum => core::QueueKind::Quorum,
            QueueType::Stream => core::QueueKind::Stream,
        },
        queue_limit: settings.limits.max_queues.limit().map(u64::from),
        exchange_limit: settings.limits.max_exchanges.limit().map(u64::from),
        vhost_limit: settings.limits.max_vhosts.limit().map(u64::from),
        relaxed_redeclaration: settings.quorum.relaxed_redeclaration,
        delivery_limit_cycles: match settings.quorum.delivery_limit_cycles {
            DeliveryLimitCycles::Keep => core::DeliveryLimitCycles::Keep,
            DeliveryLimitCycles::Drop => core::DeliveryLimitCycles::Drop,
        },
        default_dead_letter_queues: default_queue_limits(&settings.quorum),
    }
}

fn default_queue_limits(quorum: &Quorum) -> DefaultQueueLimits {
    let or_unset = |limit: Option<u64>| limit.unwrap_or(DefaultQueueLimits::UNSET);
    let total = quorum.default_dead_letter_queue_max_total_size;
    DefaultQueueLimits {
        max_bytes: or_unset(quorum.default_dead_letter_queue_max_size.as_bytes()),
        max_age_ms: or_unset(quorum.default_dead_letter_queue_max_age.as_ms()),
        total_max_bytes: or_unset(total.map(settings::ByteSize::as_bytes)),
    }
}

pub(crate) fn quorum_defaults(settings: &Settings) -> core::QuorumDefaults {
    let quorum = &settings.quorum;
    let prefetch = |count: settings::CountLimit| u16::try_from(count.limit()?).ok();
    core::QuorumDefaults {
        delivery_limit: quorum.delivery_limit.limit(),
        delivery_limit_counts: match quorum.delivery_limit_counts {
            None | Some(DeliveryLimitCounts::Returns) => core::DeliveryLimitCounts::Returns,
            Some(DeliveryLimitCounts::Failures) => core::DeliveryLimitCounts::Failures,
        },
        consumer_timeout_ms: quorum.consumer_timeout.as_ms(),
        consumer_timeout_action: match quorum.consumer_timeout_action {
            TimeoutAction::Close => core::ConsumerTimeoutAction::Close,
            TimeoutAction::Cancel => core::ConsumerTimeoutAction::Cancel,
            TimeoutAction::Return => core::ConsumerTimeoutAction::Return,
        },
        default_dead_letter_queue: quorum.default_dead_letter_queue,
        classic_queues_ignore_timeout: !quorum.consumer_timeout_in_classic_queues,
        has_chosen_returns: quorum.delivery_limit_counts == Some(DeliveryLimitCounts::Returns),
        counts_plainly: !quorum.isolate_poison_messages,
        classic_queues_ignore_retry: !quorum.delayed_retry_in_classic_queues,
        dead_letter_strategy: match quorum.dead_letter_strategy {
            DeadLetterStrategy::AtMostOnce => core::DeadLetterStrategy::AtMostOnce,
            DeadLetterStrategy::AtLeastOnce => core::DeadLetterStrategy::AtLeastOnce,
        },
        delayed_retry: delayed_retry(quorum),
        expire_anywhere: quorum.expire_anywhere,
        poison_loop_returns: quorum.poison_loop_returns.limit(),
        default_prefetch: prefetch(settings.limits.default_prefetch),
        max_prefetch: prefetch(settings.limits.max_prefetch),
    }
}

fn delayed_retry(quorum: &Quorum) -> Option<core::DelayedRetry> {
    Some(core::DelayedRetry {
        kind: core::DelayedRetryKind::parse(quorum.delayed_retry_type.as_str())?,
        min_ms: quorum.delayed_retry_min.as_ms(),
        max_ms: quorum.delayed_retry_max.as_ms(),
        multiplier_permille: quorum
            .delayed_retry_multiplier
            .map(|multiplier| (multiplier * 1000.0).round() as u32),
        jitter_percent: quorum.delayed_retry_jitter,
    })
}

/// Returns the AMQP server's options.
pub(crate) fn amqp_options(settings: &Settings) -> AmqpServerOptions {
    let limits = &settings.limits;
    let default = AmqpServerOptions::default();
    AmqpServerOptions {
        identity: ServerIdentity {
            cluster_name: settings
                .node
                .cluster_name
                .clone()
                .unwrap_or_else(|| node_name(settings)),
            product: settings.node.product.clone(),
            sluicemq_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..default.identity
        },
        // Settings validation keeps these values within the ranges of their types.
        frame_max: u32::try_from(limits.frame_max.as_bytes()).unwrap_or(u32::MAX),
        heartbeat_s: u16::try_from(limits.heartbeat.as_ms().unwrap_or(0) / 1000)
            .unwrap_or(u16::MAX),
        accepts_tokens: settings.auth.uses("oauth2"),
        channel_max: limits.channel_max,
        // A broker that identifies as RabbitMQ refuses a client's `channel.flow` with 540, as
        // RabbitMQ does.
        obeys_client_flow: settings.node.product != "RabbitMQ",
        max_message_size: limits.max_message_size.as_bytes(),
        connections_max: limits.max_connections as usize,
        handshake_timeout: limits.handshake_timeout.as_duration(),
        refusal_delay: settings.auth.failure_delay.as_duration(),
        // Connections get a third of the timeout, and the storage the rest. A client that has not
        // read the close by then is unlikely to read it later.
        shutdown_grace: (settings.shutdown.drain_timeout.as_duration() / 3).min(CLOSE_GRACE_MAX),
        ..default
    }
}

/// Returns the sources that send a PROXY header to the listener with this key, such as
/// `listeners.amqp`; `None` if that listener does not use the protocol.
pub(crate) fn trusted_proxies(settings: &Settings, key: &str) -> Option<TrustedProxies> {
    let proxy = &settings.proxy_protocol;
    let name = key.strip_prefix("listeners.")?;
    let is_used = proxy.listeners.iter().any(|used| used.as_str() == name);
    let sources = proxy.trusted_sources.iter();
    is_used.then(|| sources.map(|source| source.network()).collect())
}

/// Returns the options of the TLS listeners; `None` without a certificate and a key.
pub(crate) fn tls_options(settings: &Settings) -> Option<TlsOptions> {
    options_of(&settings.tls)
}

/// Returns the options of the HTTPS listener; `None` if it is off.
pub(crate) fn https_options(settings: &Settings) -> Option<TlsOptions> {
    options_of(&settings.https()).filter(|_| settings.listeners.management_tls != Listen::Off)
}

fn options_of(tls: &settings::Tls) -> Option<TlsOptions> {
    let named = tls.certificates_by_name.iter();
    let by_name = named.filter_map(|entry| {
        let (name, certificate, key) = settings::Tls::named_certificate(entry)?;
        Some(NamedCertificate {
            name: name.to_owned(),
            certificate: certificate.into(),
            private_key: key.into(),
        })
    });
    Some(TlsOptions {
        certificate: tls.certificate.clone()?,
        private_key: tls.private_key.clone()?,
        by_name: by_name.collect(),
        client_authorities: tls.client_authorities.clone(),
        client_certificates: match tls.client_certificates {
            settings::ClientCertificates::Off => ClientCertificates::Off,
            settings::ClientCertificates::Optional => ClientCertificates::Optional,
            settings::ClientCertificates::Required => ClientCertificates::Required,
        },
        minimum_version: match tls.minimum_version {
            settings::TlsVersion::Tls12 => TlsVersion::Tls12,
            settings::TlsVersion::Tls13 => TlsVersion::Tls13,
        },
        cipher_suites: tls.cipher_suites.clone(),
        revocation_lists: tls.revocation_lists.clone(),
        key_password: tls
            .key_password
            .as_ref()
            .map(|password| password.reveal().to_owned()),
        // Settings validation keeps the depth within the range of its type.
        chain_depth_max: tls
            .chain_depth_max
            .limit()
            .map(|depth| u8::try_from(depth).unwrap_or(u8::MAX)),
    })
}

/// Returns which name in a client certificate the EXTERNAL mechanism uses as the user name.
pub(crate) fn login_from(settings: &Settings) -> CertificateName {
    let tls = &settings.tls;
    match tls.login_from {
        LoginFrom::DistinguishedName => CertificateName::DistinguishedName,
        LoginFrom::CommonName => CertificateName::CommonName,
        LoginFrom::SubjectAlternativeName => CertificateName::AlternativeName {
            kind: match tls.login_san_type {
                SanType::Dns => SanKind::Dns,
                SanType::Ip => SanKind::Ip,
                SanType::Email => SanKind::Email,
                SanType::Uri => SanKind::Uri,
                SanType::OtherName => SanKind::OtherName,
            },
            index: tls.login_san_index.into(),
        },
    }
}

/// Returns the commit that this program was built from, if the build script found one.
pub(crate) fn commit() -> Option<&'static str> {
    Some(env!("BUILD_COMMIT")).filter(|commit| !commit.is_empty())
}

/// Returns the options of the HTTP API.
pub(crate) fn management_options(
    settings: &Settings,
    config_files: &[PathBuf],
    reload: ReloadHandle,
) -> ManagementOptions {
    let auth = &settings.auth;
    let defaults = ManagementOptions::new(node_name(settings));
    let trusted = settings.management.metrics_trusted_networks.iter();
    let trusted = trusted.map(|range| range.network());
    ManagementOptions {
        product_name: settings.node.product.clone(),
        product_version: match settings.node.product.as_str() {
            // A broker that identifies as RabbitMQ also reports a RabbitMQ version.
            "RabbitMQ" => defaults.rabbitmq_version.clone(),
            _ => env!("CARGO_PKG_VERSION").to_owned(),
        },
        commit: commit().map(str::to_owned),
        data_dir: settings.node.data_dir.clone(),
        config_files: config_files.to_vec(),
        auth_mechanisms: auth.mechanisms.iter().map(ToString::to_string).collect(),
        login_failure_delay: settings.auth.failure_delay.as_duration(),
        hashing_algorithm: auth.hashing_algorithm.into(),
        reload: Some(reload),
        cluster_name: settings.node.cluster_name.clone(),
        node_tags: settings.node.tags.clone(),
        target_cluster_size: settings.cluster.target_size.into(),
        path_prefix: settings.management.path_prefix.clone(),
        metrics_per_object: settings.management.metrics_per_object,
        metrics_need_login: settings.management.metrics_need_login,
        metrics_trusted_addresses: Vec::from_iter(
            trusted.map(|net| net.network()..=net.broadcast()),
        ),
        cors: CorsOptions {
            allow_origins: settings.management.cors_allow_origins.clone(),
            max_age_s: settings.management.cors_max_age.as_ms().map(|ms| ms / 1000),
        },
        settings: masked(settings),
        ..defaults
    }
}

/// Returns the configuration problems that `sluicectl doctor` shows.
pub(crate) fn configuration_findings(loaded: &LoadedSettings) -> Vec<String> {
    let lines = loaded.rabbitmq_conf.iter();
    lines
        // These are a problem, which `doctor` shows too.
        .filter(|line| !line.name.starts_with(CHART_VALUE_PREFIX))
        .filter_map(settings::ConfLine::finding)
        .chain(loaded.other_findings.iter().cloned())
        .map(|finding| finding.text)
        .collect()
}

/// The Helm chart passes each key that it does not know as a RabbitMQ setting with this prefix.
const CHART_VALUE_PREFIX: &str = "helm_values.";

/// Returns the keys that the Helm chart has reported as unknown.
pub(crate) fn unknown_chart_values(loaded: &LoadedSettings) -> Vec<String> {
    let lines = loaded.rabbitmq_conf.iter();
    let keys = lines.filter_map(|line| line.name.strip_prefix(CHART_VALUE_PREFIX));
    keys.map(str::to_owned).collect()
}

/// Returns the settings as JSON for operators, without secrets, also those in URLs.
pub(crate) fn masked(settings: &Settings) -> serde_json::Value {
    let json = serde_json::to_value(settings)
        .and_then(serde_json::from_value)
        .and_then(|value| serde_json::to_value(broker_core::secrets::masked("", &value)));
    json.unwrap_or_default()
}

/// Returns the open listeners in the form that the HTTP API reports.
pub(crate) fn listener_infos(addresses: &Addresses) -> Vec<ListenerInfo> {
    let info = |protocol, address: Option<SocketAddr>| {
        address.map(|address| ListenerInfo { protocol, address })
    };
    let plain = addresses
        .additional_amqp
        .iter()
        .map(|address| info("amqp", Some(*address)));
    let encrypted = addresses
        .additional_amqps
        .iter()
        .map(|address| info("amqp/ssl", Some(*address)));
    [
        info("amqp", addresses.amqp),
        info("amqp/ssl", addresses.amqps),
        info("http", addresses.management),
        info("https", addresses.management_tls),
        info("http/prometheus", addresses.metrics),
        info("clustering", addresses.cluster),
    ]
    .into_iter()
    .chain(plain)
    .chain(encrypted)
    .flatten()
    .collect()
}

#[cfg(test)]
mod tests;
