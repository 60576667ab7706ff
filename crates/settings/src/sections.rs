//! The configuration schema: one struct per section and one field per key, with their defaults.
//!
//! The loader derives the set of valid keys from the serialized defaults, so a new key needs only a
//! field here and its entry in `config/broker.yaml`. The comments in that file, not the ones here,
//! are the documentation that operators see. `server` applies the values to the broker.

mod audit;
mod auth_backends;
mod compatibility;
mod flow;
mod management_tls;
mod oauth2;
mod policymaker_links;
mod proxy_protocol;

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::scalar::{
    AddressRange, ByteSize, ClientCertificates, CountLimit, DeadLetterStrategy, DelayedRetry,
    DeliveryLimitCounts, DeliveryLimitCycles, Listen, LogFormat, LoginFrom, PasswordHashing,
    QueueType, SanType, Secret, SizeLimit, TimeSpan, Timeout, TimeoutAction, TlsVersion, Watermark,
};
pub use audit::Audit;
pub use auth_backends::{AuthCache, AuthHttp, AuthLdap, AuthLdapGroup};
pub use compatibility::Compatibility;
pub use flow::{Flow, FlowClient, FlowUser, FlowVhost};
pub use management_tls::ManagementTls;
pub use oauth2::{
    AuthOAuth2, ManagementOAuth2, OAuth2Client, OAuth2Provider, OAuth2ResourceServer,
};
pub use policymaker_links::PolicymakerLinks;
pub use proxy_protocol::ProxyProtocol;

/// The complete configuration: the operator's values merged over the built-in defaults.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The node's identity and data directory.
    pub node: Node,
    /// Listen addresses.
    pub listeners: Listeners,
    /// The PROXY protocol on those listeners.
    pub proxy_protocol: ProxyProtocol,
    /// Options of the HTTP API and the metrics endpoint.
    pub management: Management,
    /// Settings of the TLS listeners.
    pub tls: Tls,
    /// TLS settings of the HTTP API, where they differ.
    pub management_tls: ManagementTls,
    /// Authentication, and the first user.
    pub auth: Auth,
    /// The cache of the HTTP and LDAP back ends.
    pub auth_cache: AuthCache,
    /// The HTTP back end.
    pub auth_http: AuthHttp,
    /// The LDAP back end.
    pub auth_ldap: AuthLdap,
    /// Logins with OAuth 2 access tokens.
    pub auth_oauth2: AuthOAuth2,
    /// Login to the web UI at an OAuth 2 provider.
    pub management_oauth2: ManagementOAuth2,
    /// Definitions to import at start.
    pub definitions: Definitions,
    /// The location of the policy files.
    pub policies: Policies,
    /// The location of the shovel file.
    pub shovels: Shovels,
    /// The location of the file of federation upstreams.
    pub federation: Federation,
    /// Restrictions on the shovels and upstreams of users who are not administrators.
    pub policymaker_links: PolicymakerLinks,
    /// Journal and segment sizes.
    pub storage: Storage,
    /// The memory limit that blocks publishers.
    pub memory: Memory,
    /// The free disk space limit that blocks publishers.
    pub disk: Disk,
    /// Flow control for queues that are over their capacity.
    pub flow: Flow,
    /// Limits for clients.
    pub limits: Limits,
    /// Defaults for quorum queues.
    pub quorum: Quorum,
    /// Cluster membership.
    pub cluster: Cluster,
    /// Logging.
    pub log: Log,
    /// The audit file and the event exchange.
    pub audit: Audit,
    /// Graceful shutdown.
    pub shutdown: Shutdown,
    /// Defaults that follow another broker.
    pub compatibility: Compatibility,
}

/// `node`: the node's identity and data directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Node {
    /// The node's name in the HTTP API and in metrics. Defaults to `rabbit@HOSTNAME`.
    pub name: Option<String>,
    /// The cluster's name, until an operator sets another over HTTP. Defaults to the node's name.
    pub cluster_name: Option<String>,
    /// The zone in which the node runs. Empty for none.
    pub zone: String,
    /// Names and values that describe the node.
    pub tags: BTreeMap<String, String>,
    /// The type of queues declared without `x-queue-type`, unless their virtual host has a default.
    pub default_queue_type: QueueType,
    /// The product that the AMQP handshake announces.
    pub product: String,
    /// The directory for all durable data, relative to the working directory.
    pub data_dir: PathBuf,
}

/// `listeners`: the addresses on which the broker accepts connections.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Listeners {
    /// AMQP 0-9-1 over TCP.
    pub amqp: Listen,
    /// AMQP 0-9-1 over TLS.
    pub amqps: Listen,
    /// Further addresses for `amqp`, unless that is off.
    pub additional_amqp: Vec<Listen>,
    /// Further addresses for `amqps`, unless that is off.
    pub additional_amqps: Vec<Listen>,
    /// The HTTP API.
    pub management: Listen,
    /// The HTTP API over TLS.
    pub management_tls: Listen,
    /// Prometheus metrics and health probes, by default without a login.
    pub metrics: Listen,
    /// Links between cluster nodes.
    pub cluster: Listen,
}

/// `management`: options of the HTTP API and the metrics endpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Management {
    /// The prefix of every HTTP API path, such as `/rabbitmq`. May be empty.
    pub path_prefix: String,
    /// Whether `/metrics` has separate series per queue, channel and connection.
    pub metrics_per_object: bool,
    /// Whether the metrics listener asks for a user name and password.
    pub metrics_need_login: bool,
    /// The networks to which metrics show tenants' names without a login.
    pub metrics_trusted_networks: Vec<AddressRange>,
    /// Origins whose pages may call the HTTP API from a browser; `*` for all.
    pub cors_allow_origins: Vec<String>,
    /// How long browsers may cache the answer to a CORS preflight request.
    pub cors_max_age: Timeout,
}

/// `tls`: settings of the TLS listeners.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tls {
    /// PEM file of the server certificate and its intermediate certificates.
    pub certificate: Option<PathBuf>,
    /// PEM file of the certificate's private key.
    pub private_key: Option<PathBuf>,
    /// Password of encrypted private keys.
    pub key_password: Option<Secret>,
    /// Certificates for clients that request a server name (SNI), as `NAME=CERTIFICATE:KEY`.
    pub certificates_by_name: Vec<String>,
    /// PEM file of the CA certificates that verify clients.
    pub client_authorities: Option<PathBuf>,
    /// Whether clients present a certificate.
    pub client_certificates: ClientCertificates,
    /// Certificate revocation lists, as files or directories.
    pub revocation_lists: Vec<PathBuf>,
    /// Most intermediate certificates in a client's chain.
    pub chain_depth_max: CountLimit,
    /// The oldest version that is accepted.
    pub minimum_version: TlsVersion,
    /// Cipher suites that may be used; empty for all that are safe.
    pub cipher_suites: Vec<String>,
    /// The part of a client certificate that the EXTERNAL mechanism uses as the user name.
    pub login_from: LoginFrom,
    /// The type of subject alternative name to use, if `login_from` selects one.
    pub login_san_type: SanType,
    /// The position among the alternative names of that type, from 0.
    pub login_san_index: u16,
}

/// `definitions`: definitions to import at start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Definitions {
    /// The file or directory to import.
    pub path: Option<PathBuf>,
    /// Whether to skip a file that was already imported and has not changed.
    pub skip_if_unchanged: bool,
}

/// The largest node number. Connection and consumer ids hold their node's number in 15 bits.
pub(crate) const NODE_MAX: u64 = (1 << 15) - 1;

/// `cluster`: which nodes make up the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Cluster {
    /// This node's number in `nodes`; 0 for a standalone node.
    pub node: u64,
    /// All nodes, including this one, as `NUMBER@HOST:PORT`. The list is the same on every node.
    /// Nodes that share one DNS name, each with its own address, are written
    /// `FIRST-LAST@NAME:PORT`.
    pub nodes: Vec<String>,
    /// The shared secret that authenticates the nodes.
    pub secret: Secret,
    /// The file from which a load reads `secret`.
    pub secret_file: Option<PathBuf>,
    /// A second secret that is accepted while `secret` is being changed; empty for none.
    pub previous_secret: Secret,
    /// The file from which a load reads `previous_secret`.
    pub previous_secret_file: Option<PathBuf>,
    /// Whether the links between nodes use the certificate and the CAs of the `tls` section.
    pub tls: bool,
    /// The number of members of a replica group.
    pub group_size: u32,
    /// The tag whose value is the zone of a node without `node.zone`. Empty for none.
    pub placement_tag: String,
    /// How long a node may be silent before the others give up on its clients.
    pub node_timeout: TimeSpan,
    /// The number of nodes that the cluster should have; 0 if that is not stated.
    pub target_size: u16,
    /// A file that lists the nodes to which the cluster resizes itself.
    pub target_nodes_file: Option<PathBuf>,
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            node: 0,
            nodes: Vec::new(),
            secret: Secret::default(),
            secret_file: None,
            previous_secret: Secret::default(),
            previous_secret_file: None,
            tls: false,
            group_size: 3,
            placement_tag: String::new(),
            node_timeout: TimeSpan::seconds(30),
            target_size: 0,
            target_nodes_file: None,
        }
    }
}

impl Cluster {
    /// Returns each node's number and address; `None` if an entry of `nodes` is malformed.
    pub fn members(&self) -> Option<Vec<(u64, String)>> {
        let mut members = Vec::new();
        for node in &self.nodes {
            let (numbers, address) = node.split_once('@')?;
            let (host, port) = address.rsplit_once(':')?;
            let is_valid = !host.is_empty() && port.parse::<u16>().is_ok();
            let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
            let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
            if !is_valid || first == 0 || last < first || last > NODE_MAX {
                return None;
            }
            members.extend((first..=last).map(|number| (number, address.to_owned())));
        }
        Some(members)
    }
}

/// `auth`: authentication, and the first user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Auth {
    /// The back ends that a login is tried against, in order. `A+B` authenticates with `A` and
    /// authorizes with `B`.
    pub backends: Vec<String>,
    /// SASL mechanisms that clients are offered, by name.
    pub mechanisms: Vec<String>,
    /// Users that may log in from this machine only, if the operator has listed them. See
    /// [`Auth::local_users`].
    pub loopback_users: Option<Vec<String>>,
    /// Whether the password `guest` also logs in from private networks.
    pub guest_from_private_networks: bool,
    /// The user that the ANONYMOUS mechanism logs in as. `None` disables the mechanism.
    pub anonymous_user: Option<String>,
    /// Password that the mechanism ANONYMOUS logs in with.
    pub anonymous_password: Secret,
    /// How long a refused client waits before its socket is closed.
    pub failure_delay: TimeSpan,
    /// The algorithm with which new passwords are stored.
    pub hashing_algorithm: PasswordHashing,
    /// Name of the administrator that the first start creates.
    pub default_user: String,
    /// Password of that user.
    pub default_password: Secret,
    /// The virtual host that the first start creates.
    pub default_vhost: String,
    /// Tags of the first user.
    pub default_user_tags: Vec<String>,
    /// The first user's configure permission on that virtual host.
    pub default_configure_permission: String,
    /// The first user's write permission on that virtual host.
    pub default_write_permission: String,
    /// The first user's read permission on that virtual host.
    pub default_read_permission: String,
}

/// `policies`: the location of the policy files.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Policies {
    /// A YAML file or a directory of `*.yaml` files, relative to the configuration file's
    /// directory.
    pub path: Option<PathBuf>,
    /// Whether a node whose files have an error starts with the ones that were last applied.
    pub start_with_last_good: bool,
}

impl Default for Policies {
    fn default() -> Self {
        Self {
            path: None,
            start_with_last_good: true,
        }
    }
}

/// `shovels`: the location of the shovel file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Shovels {
    /// A YAML file, relative to the configuration file's directory.
    pub path: Option<PathBuf>,
}

/// `federation`: the location of the file of upstreams.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Federation {
    /// A YAML file, relative to the configuration file's directory.
    pub path: Option<PathBuf>,
}

/// `storage`: journal and segment sizes, and the limits on disk usage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Storage {
    /// Size of one journal file.
    pub journal_file_size: ByteSize,
    /// Limit on the total size of the journal files.
    pub journal_cap: ByteSize,
    /// Size of one segment file.
    pub segment_size: ByteSize,
    /// Size of the node's persistent messages at which publishers are blocked.
    pub store_limit: SizeLimit,
    /// Size of the node's paged and parked messages on disk at which publishers are blocked.
    pub temp_limit: SizeLimit,
    /// Time between the starts of two scrubs.
    pub scrub_interval: Timeout,
    /// The most that a scrub reads in a second.
    pub scrub_rate: ByteSize,
}

/// `memory`: the memory limit that blocks publishers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Memory {
    /// Publishers are blocked while the broker uses more memory than this.
    pub high_watermark: Watermark,
    /// The percentage of the watermark for publishers. With 0, publishers and consumers share one
    /// pool.
    pub producer_percent: u8,
}

/// `disk`: the free disk space limit that blocks publishers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Disk {
    /// Publishers are blocked while the data directory's file system has less free space than this.
    pub free_limit: ByteSize,
    /// The same as a multiple of the machine's memory; the larger limit applies.
    #[serde(deserialize_with = "crate::scalar::factor")]
    pub free_limit_relative: Option<f64>,
}

/// `limits`: limits for clients.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Largest frame that is offered to clients.
    pub frame_max: ByteSize,
    /// Channels that one connection may have open.
    pub channel_max: u16,
    /// Heartbeat period that is proposed to clients, in whole seconds; `off` proposes none.
    pub heartbeat: Timeout,
    /// Largest message body.
    pub max_message_size: ByteSize,
    /// Most connections to this node.
    pub max_connections: u32,
    /// Time for a client to finish the handshake.
    pub handshake_timeout: TimeSpan,
    /// The prefetch of a consumer whose channel has not set one.
    pub default_prefetch: CountLimit,
    /// Most unacknowledged deliveries of one consumer.
    pub max_prefetch: CountLimit,
    /// Most queues in the cluster.
    pub max_queues: CountLimit,
    /// Most exchanges in the cluster.
    pub max_exchanges: CountLimit,
    /// Most virtual hosts in the cluster.
    pub max_vhosts: CountLimit,
    /// Limits for virtual hosts that have none of their own.
    pub vhost_defaults: Vec<VhostLimits>,
}

/// An entry of `limits.vhost_defaults`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct VhostLimits {
    /// Regular expression for the names of the virtual hosts; empty for all.
    pub pattern: String,
    /// Most connections to each matching virtual host.
    pub max_connections: CountLimit,
    /// Most queues in each matching virtual host.
    pub max_queues: CountLimit,
    /// Most disk space for the messages of each matching virtual host, on each node.
    pub max_disk: SizeLimit,
}

impl Default for VhostLimits {
    fn default() -> Self {
        Self {
            pattern: String::new(),
            max_connections: CountLimit::Unlimited,
            max_queues: CountLimit::Unlimited,
            max_disk: SizeLimit::Off,
        }
    }
}

/// `quorum`: defaults for quorum queues, used where no policy or queue argument sets a value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Quorum {
    /// How long a consumer may keep a delivery without settling it.
    pub consumer_timeout: Timeout,
    /// What happens when `consumer_timeout` expires.
    pub consumer_timeout_action: TimeoutAction,
    /// Whether `consumer-timeout` in a policy or in vhost defaults also applies to classic queues.
    pub consumer_timeout_in_classic_queues: bool,
    /// Whether `delayed-retry-type` in a policy or in vhost defaults also applies to classic queues.
    pub delayed_retry_in_classic_queues: bool,
    /// How often a message can be requeued before it is dead-lettered or dropped.
    pub delivery_limit: CountLimit,
    /// Which requeues count towards `delivery_limit`. With `None`, nacks do only if a limit is set.
    pub delivery_limit_counts: Option<DeliveryLimitCounts>,
    /// What happens to a dead letter that returns to a queue after exceeding its delivery limit.
    pub delivery_limit_cycles: DeliveryLimitCycles,
    /// Whether an endless loop is slowed, and the messages of a crash are tried apart at their limit.
    pub isolate_poison_messages: bool,
    /// The delivery guarantee for dead letters.
    pub dead_letter_strategy: DeadLetterStrategy,
    /// Whether messages that would otherwise be lost go to `sluicemq.dead-letters`.
    pub default_dead_letter_queue: bool,
    /// The size of the messages that one such queue keeps.
    pub default_dead_letter_queue_max_size: SizeLimit,
    /// How long such a queue keeps a message.
    pub default_dead_letter_queue_max_age: Timeout,
    /// The size of the messages that these queues keep together. If unset, a tenth of the volume.
    pub default_dead_letter_queue_max_total_size: Option<ByteSize>,
    /// Which requeued messages are delayed.
    pub delayed_retry_type: DelayedRetry,
    /// The delay after the first requeue.
    pub delayed_retry_min: TimeSpan,
    /// The longest delay.
    pub delayed_retry_max: TimeSpan,
    /// The factor by which the delay grows with each requeue. If unset, it grows linearly.
    #[serde(deserialize_with = "crate::scalar::factor")]
    pub delayed_retry_multiplier: Option<f64>,
    /// Each delay is shortened by up to this percentage.
    pub delayed_retry_jitter: u8,
    /// Whether messages expire anywhere in the queue, not only at its head.
    pub expire_anywhere: bool,
    /// A message that one consumer requeues more often than this within a minute is reported.
    pub poison_loop_returns: CountLimit,
    /// Whether a quorum queue can be redeclared as a classic queue.
    pub relaxed_redeclaration: bool,
    /// The number of replica groups that a cluster spreads its quorum queues over.
    pub groups: u32,
}

/// `log`: logging.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Log {
    /// The lowest level that is logged, optionally followed by levels for single components.
    #[serde(deserialize_with = "crate::scalar::log_level")]
    pub level: String,
    /// The format of log lines.
    pub format: LogFormat,
}

/// `shutdown`: graceful shutdown.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Shutdown {
    /// The longest time for a graceful stop. The process then exits anyway.
    pub drain_timeout: TimeSpan,
}

impl Default for Node {
    fn default() -> Self {
        Self {
            name: None,
            cluster_name: None,
            zone: String::new(),
            tags: BTreeMap::new(),
            default_queue_type: QueueType::Classic,
            product: "SluiceMQ".to_owned(),
            data_dir: PathBuf::from("data"),
        }
    }
}

impl Default for Listeners {
    fn default() -> Self {
        Self {
            amqp: Listen::AllInterfaces(5672),
            amqps: Listen::Off,
            additional_amqp: Vec::new(),
            additional_amqps: Vec::new(),
            management: Listen::AllInterfaces(15672),
            management_tls: Listen::Off,
            metrics: Listen::AllInterfaces(15692),
            cluster: Listen::Off,
        }
    }
}

impl Default for Management {
    fn default() -> Self {
        Self {
            path_prefix: String::new(),
            metrics_per_object: false,
            metrics_need_login: false,
            metrics_trusted_networks: AddressRange::local_and_private(),
            cors_allow_origins: Vec::new(),
            cors_max_age: Timeout::After(TimeSpan::seconds(1800)),
        }
    }
}

impl Tls {
    /// Splits an entry of `certificates_by_name` into the name, certificate file and key file.
    pub fn named_certificate(entry: &str) -> Option<(&str, &str, &str)> {
        let (name, files) = entry.split_once('=')?;
        let (certificate, key) = files.split_once(':')?;
        let parts = [name, certificate, key].map(str::trim);
        let [name, certificate, key] = parts;
        parts
            .iter()
            .all(|part| !part.is_empty())
            .then_some((name, certificate, key))
    }
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            certificate: None,
            private_key: None,
            key_password: None,
            certificates_by_name: Vec::new(),
            client_authorities: None,
            client_certificates: ClientCertificates::Off,
            revocation_lists: Vec::new(),
            chain_depth_max: CountLimit::Unlimited,
            minimum_version: TlsVersion::Tls12,
            cipher_suites: Vec::new(),
            login_from: LoginFrom::DistinguishedName,
            login_san_type: SanType::Dns,
            login_san_index: 0,
        }
    }
}

impl Default for Definitions {
    fn default() -> Self {
        Self {
            path: None,
            skip_if_unchanged: true,
        }
    }
}

impl Auth {
    /// Returns the users that may log in from this machine only, whatever their password.
    pub fn local_users(&self) -> Vec<String> {
        match &self.loopback_users {
            Some(listed) => listed.clone(),
            None if self.guest_from_private_networks => Vec::new(),
            None => vec!["guest".to_owned()],
        }
    }
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            backends: vec!["internal".to_owned()],
            mechanisms: ["ANONYMOUS", "AMQPLAIN", "PLAIN"]
                .map(str::to_owned)
                .to_vec(),
            loopback_users: None,
            guest_from_private_networks: false,
            anonymous_user: Some("guest".to_owned()),
            anonymous_password: Secret::new("guest"),
            failure_delay: TimeSpan::seconds(3),
            hashing_algorithm: PasswordHashing::Sha256,
            default_user: "guest".to_owned(),
            default_password: Secret::new("guest"),
            default_vhost: "/".to_owned(),
            default_user_tags: vec!["administrator".to_owned()],
            default_configure_permission: ".*".to_owned(),
            default_write_permission: ".*".to_owned(),
            default_read_permission: ".*".to_owned(),
        }
    }
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            journal_file_size: ByteSize::mib(64),
            journal_cap: ByteSize::mib(256),
            segment_size: ByteSize::mib(16),
            store_limit: SizeLimit::Off,
            temp_limit: SizeLimit::Off,
            scrub_interval: Timeout::After(TimeSpan::seconds(24 * 60 * 60)),
            scrub_rate: ByteSize::bytes(2_000_000),
        }
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self {
            high_watermark: Watermark::Relative(0.6),
            producer_percent: 60,
        }
    }
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            free_limit: ByteSize::bytes(50_000_000),
            free_limit_relative: None,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            frame_max: ByteSize::bytes(131_072),
            channel_max: 2047,
            heartbeat: Timeout::After(TimeSpan::seconds(60)),
            max_message_size: ByteSize::mib(16),
            max_connections: 65_536,
            handshake_timeout: TimeSpan::seconds(10),
            default_prefetch: CountLimit::Unlimited,
            max_prefetch: CountLimit::Unlimited,
            max_queues: CountLimit::Unlimited,
            max_exchanges: CountLimit::Unlimited,
            max_vhosts: CountLimit::Unlimited,
            vhost_defaults: Vec::new(),
        }
    }
}

impl Default for Quorum {
    fn default() -> Self {
        Self {
            consumer_timeout: Timeout::After(TimeSpan::seconds(1800)),
            consumer_timeout_action: TimeoutAction::Close,
            consumer_timeout_in_classic_queues: true,
            delayed_retry_in_classic_queues: true,
            delivery_limit: CountLimit::AtMost(20),
            delivery_limit_counts: None,
            delivery_limit_cycles: DeliveryLimitCycles::Keep,
            isolate_poison_messages: true,
            dead_letter_strategy: DeadLetterStrategy::AtMostOnce,
            default_dead_letter_queue: true,
            default_dead_letter_queue_max_size: SizeLimit::Off,
            default_dead_letter_queue_max_age: Timeout::Off,
            default_dead_letter_queue_max_total_size: None,
            delayed_retry_type: DelayedRetry::Disabled,
            delayed_retry_min: TimeSpan::seconds(1),
            delayed_retry_max: TimeSpan::seconds(60),
            delayed_retry_multiplier: None,
            delayed_retry_jitter: 0,
            expire_anywhere: false,
            poison_loop_returns: CountLimit::AtMost(10),
            relaxed_redeclaration: false,
            groups: 8,
        }
    }
}

impl Default for Log {
    fn default() -> Self {
        Self {
            level: "info".to_owned(),
            format: LogFormat::Auto,
        }
    }
}

impl Default for Shutdown {
    fn default() -> Self {
        Self {
            drain_timeout: TimeSpan::seconds(30),
        }
    }
}
