//! The cluster as a whole, and its nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::rate::{MessageStats, Rate};
use crate::usage::NodeUsage;

/// An overview of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Overview {
    /// The RabbitMQ management API version that the broker is compatible with.
    pub management_version: String,
    /// `basic`.
    pub rates_mode: String,
    /// How long samples are kept, in seconds.
    pub sample_retention_policies: SampleRetentionPolicies,
    /// Exchange types that can be declared.
    pub exchange_types: Vec<ExchangeType>,
    /// Product name.
    pub product_name: String,
    /// Product version.
    pub product_version: String,
    /// The RabbitMQ version that the broker is compatible with.
    pub rabbitmq_version: String,
    /// Cluster name.
    pub cluster_name: String,
    /// Cluster tags set by the operator.
    pub cluster_tags: Value,
    /// Node tags set by the operator.
    pub node_tags: Map<String, Value>,
    /// Present for compatibility: the runtime version.
    pub erlang_version: String,
    /// Long form of `erlang_version`.
    pub erlang_full_version: String,
    /// The cryptographic library.
    pub crypto_lib_version: String,
    /// Whether statistics are disabled.
    pub disable_stats: bool,
    /// The type of queues that are declared without one.
    pub default_queue_type: String,
    /// Whether operator policies can be changed through the HTTP API.
    pub is_op_policy_updating_enabled: bool,
    /// Whether queue totals are reported while statistics are disabled.
    pub enable_queue_totals: bool,
    /// Whether a definitions import requires a file name that ends in `.json`.
    pub require_definition_json_extension: bool,
    /// Message counters and rates.
    pub message_stats: MessageStats,
    /// Connection, channel and queue churn.
    pub churn_rates: ChurnRates,
    /// Message totals over all queues; empty if there are no queues.
    pub queue_totals: QueueTotals,
    /// Object counts by type.
    pub object_totals: ObjectTotals,
    /// Present for compatibility; events are not queued.
    pub statistics_db_event_queue: u64,
    /// The responding node. Only monitoring users see `node`, `listeners` and `contexts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Open listeners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listeners: Option<Vec<Listener>>,
    /// HTTP listeners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contexts: Option<Vec<Context>>,
}

/// Retention periods of samples, in seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SampleRetentionPolicies {
    /// For the cluster and virtual hosts.
    pub global: Vec<u64>,
    /// For queues, exchanges, connections and channels.
    pub basic: Vec<u64>,
    /// For pairs of objects, such as a channel and a queue.
    pub detailed: Vec<u64>,
}

/// An exchange type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ExchangeType {
    /// Name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Whether it can be declared.
    pub enabled: bool,
}

macro_rules! churn {
    ($($(#[$doc:meta])* $counter:ident $details:ident,)*) => {
        /// Connection, channel and queue churn since the node started.
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(default)]
        pub struct ChurnRates {
            $(
                $(#[$doc])*
                pub $counter: u64,
                /// Rate of change of the counter.
                pub $details: Rate,
            )*
        }
    };
}

churn! {
    /// Connections opened.
    connection_created connection_created_details,
    /// Connections closed.
    connection_closed connection_closed_details,
    /// Channels opened.
    channel_created channel_created_details,
    /// Channels closed.
    channel_closed channel_closed_details,
    /// Queue declarations.
    queue_declared queue_declared_details,
    /// Queues created.
    queue_created queue_created_details,
    /// Queues deleted.
    queue_deleted queue_deleted_details,
}

/// Message totals over all queues whose counts are known.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct QueueTotals {
    /// All messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages: Option<u64>,
    /// Rate of change of `messages`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_details: Option<Rate>,
    /// Messages ready for delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ready: Option<u64>,
    /// Rate of change of `messages_ready`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ready_details: Option<Rate>,
    /// Messages delivered but not yet acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_unacknowledged: Option<u64>,
    /// Rate of change of `messages_unacknowledged`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_unacknowledged_details: Option<Rate>,
}

/// Object counts by type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ObjectTotals {
    /// Channels.
    pub channels: usize,
    /// Consumers.
    pub consumers: usize,
    /// Connections.
    pub connections: usize,
    /// Exchanges.
    pub exchanges: usize,
    /// Queues.
    pub queues: usize,
}

/// An open listener.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Listener {
    /// Node name.
    pub node: String,
    /// `amqp`, `amqp/ssl`, `clustering`, `http`, `https`, `http/prometheus`.
    pub protocol: String,
    /// Address.
    pub ip_address: String,
    /// Port.
    pub port: u16,
    /// Socket options.
    pub socket_opts: Value,
    /// Whether the listener uses TLS.
    pub tls: bool,
}

/// An HTTP listener.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Context {
    /// Node name; absent when listed as part of a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Human-readable description.
    pub description: String,
    /// Path prefix.
    pub path: String,
    /// Address.
    pub ip: String,
    /// Port, as a string.
    pub port: String,
}

/// The cluster's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClusterName {
    /// The name.
    pub name: String,
}

/// A component of the broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Application {
    /// Name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Version.
    pub version: String,
}

/// A node. For one that is down, only `name`, `type`, `running` and `being_drained` are known.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Node {
    /// Name.
    pub name: String,
    /// `disc`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether the node is running.
    pub running: bool,
    /// Whether the node is in maintenance mode.
    pub being_drained: bool,
    /// Process ID, as a string.
    pub os_pid: String,
    /// Uptime in milliseconds.
    pub uptime: u64,
    /// Tasks waiting for a processor.
    pub run_queue: u64,
    /// Processors.
    pub processors: usize,
    /// `basic`.
    pub rates_mode: String,
    /// Bytes of memory in use.
    pub mem_used: u64,
    /// Rate of change of `mem_used`.
    pub mem_used_details: Rate,
    /// Memory high watermark in bytes, at which publishers are blocked.
    pub mem_limit: u64,
    /// Whether the memory alarm is in effect.
    pub mem_alarm: bool,
    /// `rss`.
    pub mem_calculation_strategy: String,
    /// Free disk space for the data directory, in bytes.
    pub disk_free: u64,
    /// Rate of change of `disk_free`.
    pub disk_free_details: Rate,
    /// Free disk space limit in bytes, below which publishers are blocked.
    pub disk_free_limit: u64,
    /// Bytes that are reserved for acknowledgements. The disk alarm begins this far above the limit.
    pub disk_reserve: u64,
    /// Whether the disk alarm is in effect.
    pub disk_free_alarm: bool,
    /// The usage of the limits on memory, persistent messages and temporary files.
    #[serde(default)]
    pub usage: NodeUsage,
    /// Open file descriptors.
    pub fd_used: u64,
    /// Rate of change of `fd_used`.
    pub fd_used_details: Rate,
    /// File descriptor limit.
    pub fd_total: u64,
    /// Present for compatibility.
    pub sockets_used: u64,
    /// Rate of change of `sockets_used`.
    pub sockets_used_details: Rate,
    /// Present for compatibility.
    pub sockets_total: u64,
    /// Threads.
    pub proc_used: u64,
    /// Rate of change of `proc_used`.
    pub proc_used_details: Rate,
    /// Thread limit.
    pub proc_total: u64,
    /// Running nodes that can be reached only through another node.
    pub partitions: Vec<String>,
    /// Seconds after which an unresponsive node is considered down.
    pub net_ticktime: u64,
    /// The data directory.
    pub db_dir: String,
    /// Configuration files.
    pub config_files: Vec<String>,
    /// Log files; the log goes to standard error.
    pub log_files: Vec<String>,
    /// RabbitMQ plugins whose features are built into this broker.
    pub enabled_plugins: Vec<String>,
    /// Exchange types.
    pub exchange_types: Vec<ExchangeType>,
    /// SASL mechanisms.
    pub auth_mechanisms: Vec<ExchangeType>,
    /// Components of the broker.
    pub applications: Vec<Application>,
    /// HTTP listeners.
    pub contexts: Vec<Context>,
    /// Links to other nodes.
    pub cluster_links: Vec<Value>,
    /// Present for compatibility.
    pub metrics_gc_queue_length: BTreeMap<String, u64>,
    /// Present for compatibility.
    pub ra_open_file_metrics: BTreeMap<String, u64>,
    /// The RabbitMQ version that the broker is compatible with.
    pub rabbitmq_version: String,
    /// Present for compatibility: the runtime version.
    pub erlang_version: String,
    /// Long form of `erlang_version`.
    pub erlang_full_version: String,
    /// The cryptographic library.
    pub crypto_lib_version: String,
    /// Connection, channel and queue churn.
    #[serde(flatten)]
    pub churn: ChurnRates,
    /// Runtime and file I/O counters, each with its `…_details`, and all further fields, such as
    /// `sluicemq_version` and `sluicemq_commit`.
    #[serde(flatten)]
    pub counters: BTreeMap<String, Value>,
}

/// A node's memory use.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Memory {
    /// Memory use by category.
    pub memory: MemoryBreakdown,
}

/// Bytes by category, under RabbitMQ's names. Categories that do not apply to this broker are 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MemoryBreakdown {
    /// Bytes by category.
    #[serde(flatten)]
    pub parts: BTreeMap<String, u64>,
    /// `rss`.
    pub strategy: String,
    /// Total memory use.
    pub total: MemoryTotals,
}

/// Total memory use in bytes, calculated in three ways.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemoryTotals {
    /// Resident set size, as reported by the operating system.
    pub rss: u64,
    /// Allocated from the operating system.
    pub allocated: u64,
    /// Used by the runtime.
    pub erlang: u64,
}

/// Authentication attempts for one protocol.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuthAttempts {
    /// `http` or `amqp091`.
    pub protocol: String,
    /// All attempts.
    pub auth_attempts: u64,
    /// Failed attempts.
    pub auth_attempts_failed: u64,
    /// Successful attempts.
    pub auth_attempts_succeeded: u64,
}
