//! Validates what the types cannot express: ranges, and keys that depend on each other.

mod auth_backends;
mod oauth2;

use broker_core::metadata::GROUPS_MAX;
use broker_core::pattern::Pattern;
use serde_yaml::Value;

use crate::error::{Diagnostic, Problem};
use crate::key_path::KeyPath;
use crate::keys::Keys;
use crate::layer::{self, Layer, winning_source};
use crate::scalar::{ByteSize, ClientCertificates, CountLimit, Listen, Timeout};
use crate::sections::{NODE_MAX, Quorum, Settings, Tls};
use crate::yaml::LocateTarget;

/// A violated rule, with the key that violates it.
pub(crate) struct Violation {
    path: KeyPath,
    rule: String,
}

/// Mechanisms that the broker can offer.
pub(crate) const MECHANISMS: [&str; 4] = ["ANONYMOUS", "AMQPLAIN", "PLAIN", "EXTERNAL"];

/// rabbitmq: frames smaller than this cannot carry the handshake of every client.
const FRAME_BYTES_MIN: u64 = 8192;
/// Bounded because a whole frame is held in memory.
pub(crate) const FRAME_BYTES_MAX: u64 = 16 << 20;
/// amqp 1.4.2.6: tune carries the heartbeat as 16-bit seconds.
const HEARTBEAT_MS_MAX: u64 = u16::MAX as u64 * 1000;
/// rabbitmq: the ceiling of `max_message_size`.
const MESSAGE_BYTES_MAX: u64 = 512 << 20;
const JOURNAL_FILE_BYTES_MIN: u64 = 1 << 20;
const JOURNAL_FILE_BYTES_MAX: u64 = 1 << 30;
/// One journal file is written while another is being emptied.
const JOURNAL_FILES_MIN: u64 = 2;
const JOURNAL_CAP_BYTES_MAX: u64 = 1 << 40;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
const SEGMENT_BYTES_MAX: u64 = 1 << 30;
/// More sockets than one process can hold on any system.
pub(crate) const CONNECTIONS_MAX: u32 = 1_000_000;

impl Violation {
    /// Converts the violation to an error located in the last layer that sets the key.
    pub(crate) fn into_diagnostic(
        self,
        keys: &Keys,
        layers: &[Layer],
        settings: &Settings,
    ) -> Diagnostic {
        let path = self.path;
        let tree = serde_yaml::to_value(settings).unwrap_or_else(|_| keys.defaults().clone());
        let found = match path.value(&tree) {
            None | Some(Value::Null) => "not set".to_owned(),
            Some(Value::String(text)) if text.is_empty() => "empty".to_owned(),
            Some(value) => layer::format_for_log(&path, value),
        };
        let source = winning_source(layers, &path);
        Diagnostic {
            origin: source.origin_of(&path, LocateTarget::Value),
            key: Some(source.name_of(&path)),
            problem: Problem::OutOfRange {
                found,
                rule: self.rule,
            },
        }
    }
}

/// Collects violations in the order of the checks.
#[derive(Default)]
struct Violations(Vec<Violation>);

impl Violations {
    fn add(&mut self, path: KeyPath, rule: impl Into<String>) {
        let rule = rule.into();
        self.0.push(Violation { path, rule });
    }

    fn require(&mut self, holds: bool, key: &'static str, rule: impl Into<String>) {
        if !holds {
            self.add(KeyPath::dotted(key), rule);
        }
    }

    fn require_size_within(&mut self, size: ByteSize, (min, max): (u64, u64), key: &'static str) {
        let [min_size, max_size] = [min, max].map(ByteSize::bytes);
        let rule = format!("it must be from {min_size} to {max_size}");
        self.require((min..=max).contains(&size.as_bytes()), key, rule);
    }
}

/// Returns every rule that the merged settings violate.
pub(crate) fn check_settings(settings: &Settings) -> Vec<Violation> {
    let mut violations = Violations::default();
    proxy_protocol(settings, &mut violations);
    tls(settings, &mut violations);
    management_tls(settings, &mut violations);
    auth(settings, &mut violations);
    auth_backends::check(settings, &mut violations);
    oauth2::check(settings, &mut violations);
    patterns(settings, &mut violations);
    disk(settings, &mut violations);
    storage(settings, &mut violations);
    memory(settings, &mut violations);
    flow(settings, &mut violations);
    limits(settings, &mut violations);
    quorum(settings, &mut violations);
    location(settings, &mut violations);
    cluster(settings, &mut violations);
    log(settings, &mut violations);
    audit(settings, &mut violations);
    violations.0
}

const TAGS_MAX: usize = 64;
const TAG_BYTES_MAX: usize = 255;

fn location(settings: &Settings, violations: &mut Violations) {
    let fits = |text: &str| text.len() <= TAG_BYTES_MAX && !text.contains(char::is_control);
    let limit = format!("{TAG_BYTES_MAX} bytes without control characters");
    for (key, text) in [
        ("node.zone", &settings.node.zone),
        ("cluster.placement_tag", &settings.cluster.placement_tag),
    ] {
        violations.require(fits(text), key, format!("it must have at most {limit}"));
    }
    let tags = &settings.node.tags;
    let mut texts = tags.keys().chain(tags.values());
    violations.require(
        tags.len() <= TAGS_MAX && texts.all(|text| !text.is_empty() && fits(text)),
        "node.tags",
        format!("it must have at most {TAGS_MAX} tags, with names and values of 1 to {limit}"),
    );
}

const AUDIT_FILE_BYTES: (u64, u64) = (1 << 20, 1 << 40);
const AUDIT_FILES_MAX: u32 = 1_000;

fn audit(settings: &Settings, violations: &mut Violations) {
    let audit = &settings.audit;
    violations.require_size_within(audit.file_size, AUDIT_FILE_BYTES, "audit.file_size");
    violations.require(
        (1..=AUDIT_FILES_MAX).contains(&audit.files_kept),
        "audit.files_kept",
        format!("it must be from 1 to {AUDIT_FILES_MAX}"),
    );
}

fn memory(settings: &Settings, violations: &mut Violations) {
    let percent = settings.memory.producer_percent;
    let rule = "it must be a percentage from 0 to 100";
    violations.require(percent <= 100, "memory.producer_percent", rule);
}

fn flow(settings: &Settings, violations: &mut Violations) {
    let list = KeyPath::dotted("flow.clients");
    for (index, client) in settings.flow.clients.iter().enumerate() {
        if client.product.is_empty() {
            let rule = "set product to the product name that the client announces";
            violations.add(list.item(index), rule);
        }
        if client.obeys_flow.is_none() && client.stops_acks_when_blocked.is_none() {
            let rule = "set obeys_flow, stops_acks_when_blocked or both";
            violations.add(list.item(index), rule);
        }
    }
}

fn proxy_protocol(settings: &Settings, violations: &mut Violations) {
    let proxy = &settings.proxy_protocol;
    violations.require(
        proxy.listeners.is_empty() || !proxy.trusted_sources.is_empty(),
        "proxy_protocol.trusted_sources",
        "proxy_protocol.listeners is set, so list the addresses or networks of the proxies",
    );
    violations.require(
        proxy.trusted_sources.is_empty() || !proxy.listeners.is_empty(),
        "proxy_protocol.listeners",
        "proxy_protocol.trusted_sources is set, so list the listeners that the proxies connect to",
    );
}

fn tls(settings: &Settings, violations: &mut Violations) {
    let tls = &settings.tls;
    let listeners = &settings.listeners;
    let https = &settings.management_tls;
    let has_own_files = https.certificate.is_some() || https.private_key.is_some();
    let is_served = listeners.amqps != Listen::Off
        || (listeners.management_tls != Listen::Off && !has_own_files);
    chain_depth(tls.chain_depth_max, "tls.chain_depth_max", violations);
    let rule = "a TLS listener is enabled, so set it to a PEM file, or set listeners.amqps and \
         listeners.management_tls to off";
    violations.require(
        !is_served || tls.certificate.is_some(),
        "tls.certificate",
        rule,
    );
    violations.require(
        !is_served || tls.private_key.is_some(),
        "tls.private_key",
        rule,
    );
    violations.require(
        tls.client_certificates == ClientCertificates::Off || tls.client_authorities.is_some(),
        "tls.client_authorities",
        "tls.client_certificates is enabled, so set it to a PEM file of the CA certificates that \
         verify clients",
    );
    violations.require(
        tls.certificates_by_name
            .iter()
            .all(|entry| Tls::named_certificate(entry).is_some()),
        "tls.certificates_by_name",
        "write each entry as NAME=CERTIFICATE_FILE:KEY_FILE",
    );
}

fn chain_depth(depth: CountLimit, key: &'static str, violations: &mut Violations) {
    let holds = depth
        .limit()
        .is_none_or(|depth| depth <= u32::from(u8::MAX));
    violations.require(holds, key, "it must be from 0 to 255, or unlimited");
}

fn management_tls(settings: &Settings, violations: &mut Violations) {
    let tls = &settings.management_tls;
    chain_depth(
        tls.chain_depth_max,
        "management_tls.chain_depth_max",
        violations,
    );
    if settings.listeners.management_tls == Listen::Off {
        return;
    }
    let rule = "set both management_tls.certificate and management_tls.private_key, or neither";
    let (has_certificate, has_key) = (tls.certificate.is_some(), tls.private_key.is_some());
    violations.require(
        has_certificate || !has_key,
        "management_tls.certificate",
        rule,
    );
    violations.require(
        has_key || !has_certificate,
        "management_tls.private_key",
        rule,
    );
    violations.require(
        tls.client_certificates == ClientCertificates::Off || tls.client_authorities.is_some(),
        "management_tls.client_authorities",
        "management_tls.client_certificates is enabled, so set it to a PEM file of the CA \
         certificates that verify clients",
    );
}

fn patterns(settings: &Settings, violations: &mut Violations) {
    let auth = &settings.auth;
    let permissions = [
        (
            "auth.default_configure_permission",
            &auth.default_configure_permission,
        ),
        (
            "auth.default_write_permission",
            &auth.default_write_permission,
        ),
        (
            "auth.default_read_permission",
            &auth.default_read_permission,
        ),
    ];
    for (key, pattern) in permissions {
        if let Err(why) = Pattern::compile_permission(pattern) {
            violations.require(
                false,
                key,
                format!("it must be a regular expression: {why}"),
            );
        }
    }
    for limits in &settings.limits.vhost_defaults {
        if let Err(why) = Pattern::compile(&limits.pattern) {
            let rule = format!("{:?} must be a regular expression: {why}", limits.pattern);
            violations.require(false, "limits.vhost_defaults", rule);
        }
    }
}

/// The greatest multiple of the machine's memory that can be required as free disk space.
const DISK_FACTOR_MAX: f64 = 1000.0;

fn disk(settings: &Settings, violations: &mut Violations) {
    let factor = settings.disk.free_limit_relative.unwrap_or(0.0);
    violations.require(
        (0.0..=DISK_FACTOR_MAX).contains(&factor),
        "disk.free_limit_relative",
        format!("it must be from 0 to {DISK_FACTOR_MAX}"),
    );
}

fn auth(settings: &Settings, violations: &mut Violations) {
    let auth = &settings.auth;
    let known = auth
        .mechanisms
        .iter()
        .all(|name| MECHANISMS.contains(&name.as_str()));
    let choice = MECHANISMS.join(", ");
    violations.require(
        known,
        "auth.mechanisms",
        format!("valid mechanisms are {choice}"),
    );
    let some = !auth.mechanisms.is_empty();
    violations.require(
        some,
        "auth.mechanisms",
        format!("list at least one of {choice}"),
    );
    let named = !auth.default_user.is_empty();
    violations.require(named, "auth.default_user", "set it to a user name");
    let named = !auth.default_vhost.is_empty();
    violations.require(named, "auth.default_vhost", "set it to a virtual host name");
}

fn storage(settings: &Settings, violations: &mut Violations) {
    let storage = &settings.storage;
    let file_range = (JOURNAL_FILE_BYTES_MIN, JOURNAL_FILE_BYTES_MAX);
    violations.require_size_within(
        storage.journal_file_size,
        file_range,
        "storage.journal_file_size",
    );
    let segment_range = (SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
    violations.require_size_within(storage.segment_size, segment_range, "storage.segment_size");
    violations.require(
        storage.scrub_interval.as_ms().is_none_or(|ms| ms >= 1_000),
        "storage.scrub_interval",
        "set it to at least 1s, or to off",
    );
    violations.require(
        storage.scrub_rate.as_bytes() >= 100_000,
        "storage.scrub_rate",
        "set it to at least 100kB",
    );
    let least = storage
        .journal_file_size
        .as_bytes()
        .saturating_mul(JOURNAL_FILES_MIN);
    violations.require(
        (least..=JOURNAL_CAP_BYTES_MAX).contains(&storage.journal_cap.as_bytes()),
        "storage.journal_cap",
        format!(
            "it must hold at least {JOURNAL_FILES_MIN} journal files of \
             storage.journal_file_size ({}), and be at most {}",
            storage.journal_file_size,
            ByteSize::bytes(JOURNAL_CAP_BYTES_MAX)
        ),
    );
}

fn limits(settings: &Settings, violations: &mut Violations) {
    let limits = &settings.limits;
    violations.require_size_within(
        limits.frame_max,
        (FRAME_BYTES_MIN, FRAME_BYTES_MAX),
        "limits.frame_max",
    );
    violations.require_size_within(
        limits.max_message_size,
        (1, MESSAGE_BYTES_MAX),
        "limits.max_message_size",
    );
    violations.require(
        limits.channel_max >= 1,
        "limits.channel_max",
        "it must be from 1 to 65535",
    );
    let connections = (1..=CONNECTIONS_MAX).contains(&limits.max_connections);
    let rule = format!("it must be from 1 to {CONNECTIONS_MAX}");
    violations.require(connections, "limits.max_connections", rule);
    let timeout_ms = limits.handshake_timeout.as_ms();
    let rule = "it must be greater than 0; the default is 10s";
    violations.require(timeout_ms > 0, "limits.handshake_timeout", rule);
    heartbeat(limits.heartbeat, violations);
    for (key, prefetch) in [
        ("limits.default_prefetch", limits.default_prefetch),
        ("limits.max_prefetch", limits.max_prefetch),
    ] {
        let is_valid = prefetch
            .limit()
            .is_none_or(|count| (1..=65_535).contains(&count));
        violations.require(is_valid, key, "it must be from 1 to 65535, or unlimited");
    }
}

fn heartbeat(heartbeat: Timeout, violations: &mut Violations) {
    let ms = heartbeat.as_ms().unwrap_or(0);
    let whole_seconds = ms.is_multiple_of(1000);
    violations.require(
        whole_seconds && ms <= HEARTBEAT_MS_MAX,
        "limits.heartbeat",
        "it must be whole seconds, at most 65535s; a plain number means milliseconds, so write \
         60s for a minute",
    );
}

fn quorum(settings: &Settings, violations: &mut Violations) {
    let groups = settings.quorum.groups;
    let rule = format!("it must be from 1 to {GROUPS_MAX}");
    violations.require((1..=GROUPS_MAX).contains(&groups), "quorum.groups", rule);
    delayed_retry(&settings.quorum, violations);
    default_dead_letter_queue(&settings.quorum, violations);
}

fn default_dead_letter_queue(quorum: &Quorum, violations: &mut Violations) {
    let limits = [
        (
            "quorum.default_dead_letter_queue_max_age",
            quorum.default_dead_letter_queue_max_age.as_ms(),
        ),
        (
            "quorum.default_dead_letter_queue_max_total_size",
            quorum
                .default_dead_letter_queue_max_total_size
                .map(ByteSize::as_bytes),
        ),
    ];
    for (key, limit) in limits {
        let rule =
            "it must be above 0; to keep nothing, set quorum.default_dead_letter_queue to false";
        violations.require(limit != Some(0), key, rule);
    }
}

/// The largest factor by which the retry delay can grow with one requeue.
const RETRY_MULTIPLIER_MAX: f64 = 1000.0;

fn delayed_retry(quorum: &Quorum, violations: &mut Violations) {
    let (min, max) = (quorum.delayed_retry_min, quorum.delayed_retry_max);
    violations.require(
        min.as_ms() > 0,
        "quorum.delayed_retry_min",
        "it must be at least 1ms",
    );
    violations.require(
        max.as_ms() >= min.as_ms(),
        "quorum.delayed_retry_max",
        "it must not be less than quorum.delayed_retry_min",
    );
    let multiplier = quorum.delayed_retry_multiplier.unwrap_or(1.0);
    violations.require(
        (1.0..=RETRY_MULTIPLIER_MAX).contains(&multiplier),
        "quorum.delayed_retry_multiplier",
        format!("it must be from 1 to {RETRY_MULTIPLIER_MAX}"),
    );
    violations.require(
        quorum.delayed_retry_jitter <= 100,
        "quorum.delayed_retry_jitter",
        "it must be from 0 to 100 percent",
    );
}

fn cluster(settings: &Settings, violations: &mut Violations) {
    let cluster = &settings.cluster;
    if cluster.nodes.is_empty() {
        return;
    }
    let Some(members) = cluster.members() else {
        let rule = format!(
            "write each node as NUMBER@HOST:PORT, such as 1@10.0.0.1:25672, or nodes that share \
             one DNS name as 1-3@NAME:PORT; numbers go up to {NODE_MAX}"
        );
        return violations.require(false, "cluster.nodes", rule);
    };
    let mut numbers: Vec<u64> = members.iter().map(|(number, _)| *number).collect();
    numbers.sort_unstable();
    numbers.dedup();
    violations.require(
        numbers.len() == members.len(),
        "cluster.nodes",
        "each node must have a unique number",
    );
    violations.require(
        numbers.contains(&cluster.node),
        "cluster.node",
        "it must be this node's number in cluster.nodes",
    );
    violations.require(
        cluster.secret.reveal().is_empty() || cluster.secret_file.is_none(),
        "cluster.secret_file",
        "cluster.secret is set too; remove one of them",
    );
    violations.require(
        cluster.previous_secret.reveal().is_empty() || cluster.previous_secret_file.is_none(),
        "cluster.previous_secret_file",
        "cluster.previous_secret is set too; remove one of them",
    );
    violations.require(
        !cluster.secret.reveal().is_empty() || cluster.secret_file.is_some(),
        "cluster.secret",
        "a cluster needs a secret; set the same one on every node",
    );
    violations.require(
        settings.listeners.cluster != Listen::Off,
        "listeners.cluster",
        "the other nodes must be able to connect to this one; set a port, usually 25672",
    );
    let tls = &settings.tls;
    let files = [&tls.certificate, &tls.private_key, &tls.client_authorities];
    violations.require(
        !cluster.tls || files.iter().all(|file| file.is_some()),
        "cluster.tls",
        "it needs tls.certificate, tls.private_key and tls.client_authorities",
    );
    violations.require(
        (1..=9).contains(&cluster.group_size),
        "cluster.group_size",
        "it must be from 1 to 9",
    );
    violations.require(
        (3..=3_600).contains(&cluster.node_timeout.as_duration().as_secs()),
        "cluster.node_timeout",
        "it must be from 3s to 1h",
    );
}

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

fn log(settings: &Settings, violations: &mut Violations) {
    let is_level = |word: &str| LEVELS.contains(&word);
    let is_rule = |rule: &str| match rule.split_once('=') {
        Some((target, level)) => !target.is_empty() && is_level(level),
        None => is_level(rule),
    };
    let holds = settings
        .log
        .level
        .split(',')
        .all(|rule| is_rule(rule.trim()));
    let rule = format!(
        "use one of {}, optionally followed by levels for components, as in info,storage=debug",
        LEVELS.join(", ")
    );
    violations.require(holds, "log.level", rule);
}
