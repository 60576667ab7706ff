//! Connections, channels and consumers.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::flow::ChannelHold;
use crate::rate::{MessageStats, Rate};

/// The request header that carries the reason given to clients whose connections the request
/// closes.
pub const REASON_HEADER: &str = "x-reason";

/// The response header with a side effect that the request did not ask for, as a sentence.
pub const WARNING_HEADER: &str = "x-sluicemq-warning";

/// A connection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Connection {
    /// `peer:port -> local:port`.
    pub name: String,
    /// Client-provided connection name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_provided_name: Option<String>,
    /// Node name.
    pub node: String,
    /// Server address that the client connected to.
    pub host: String,
    /// Server port.
    pub port: u16,
    /// The client's address.
    pub peer_host: String,
    /// The client's port.
    pub peer_port: u16,
    /// `AMQP 0-9-1`.
    pub protocol: String,
    /// `network`.
    #[serde(rename = "type")]
    pub kind: String,
    /// `running`, `flow`, `blocked`.
    pub state: String,
    /// Virtual host.
    pub vhost: String,
    /// User.
    pub user: String,
    /// The back end that the user's name belongs to, such as `internal` or `ldap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_backend: Option<String>,
    /// Same as `user`.
    pub user_who_performed_action: String,
    /// SASL mechanism.
    pub auth_mechanism: String,
    /// When the connection was opened, in milliseconds since the epoch.
    pub connected_at: u64,
    /// Heartbeat timeout in seconds.
    pub timeout: u16,
    /// Negotiated frame size in bytes.
    pub frame_max: u32,
    /// Negotiated maximum number of channels.
    pub channel_max: u16,
    /// Open channels.
    pub channels: usize,
    /// Properties that the client sent when it connected.
    pub client_properties: Value,
    /// Whether the connection uses TLS.
    pub ssl: bool,
    /// TLS version.
    pub ssl_protocol: Option<String>,
    /// TLS cipher.
    pub ssl_cipher: Option<String>,
    /// TLS hash function.
    pub ssl_hash: Option<String>,
    /// TLS key exchange algorithm.
    pub ssl_key_exchange: Option<String>,
    /// Subject of the client certificate.
    pub peer_cert_subject: Option<String>,
    /// Issuer of the client certificate.
    pub peer_cert_issuer: Option<String>,
    /// Validity period of the client certificate.
    pub peer_cert_validity: Option<String>,
    /// Serial number of the client certificate.
    pub peer_cert_serial_number: Option<String>,
    /// Bytes received.
    pub recv_oct: u64,
    /// Rate of change of `recv_oct`.
    pub recv_oct_details: Rate,
    /// Number of socket reads.
    pub recv_cnt: u64,
    /// Bytes sent.
    pub send_oct: u64,
    /// Rate of change of `send_oct`.
    pub send_oct_details: Rate,
    /// Number of socket writes.
    pub send_cnt: u64,
    /// Bytes waiting to be sent.
    pub send_pend: u64,
    /// Declared size in bytes of the message bodies that are being received.
    #[serde(default)]
    pub ingest_bytes: u64,
    /// Bytes in memory of the messages waiting on its blocked channels.
    #[serde(default)]
    pub parked_bytes: u64,
}

/// An entry in the list of a user's connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct UserConnection {
    /// Connection name.
    pub name: String,
    /// Virtual host.
    pub vhost: String,
    /// User.
    pub user: String,
    /// Node name.
    pub node: String,
}

/// A reference to a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConnectionDetails {
    /// Connection name.
    pub name: String,
    /// The client's address.
    pub peer_host: String,
    /// The client's port.
    pub peer_port: u16,
}

/// A channel.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Channel {
    /// The connection name, followed by the channel number in parentheses.
    pub name: String,
    /// Channel number.
    pub number: u16,
    /// Node name.
    pub node: String,
    /// Virtual host.
    pub vhost: String,
    /// User.
    pub user: String,
    /// Same as `user`.
    pub user_who_performed_action: String,
    /// `running` or `flow`.
    pub state: String,
    /// Its connection.
    pub connection_details: ConnectionDetails,
    /// Prefetch count for new consumers.
    pub prefetch_count: u16,
    /// Number of consumers.
    pub consumer_count: usize,
    /// Whether publisher confirms are enabled.
    pub confirm: bool,
    /// Whether it is transactional.
    pub transactional: bool,
    /// Messages delivered but not yet acknowledged.
    pub messages_unacknowledged: u64,
    /// Messages published but not yet confirmed.
    pub messages_unconfirmed: u64,
    /// Messages published in a transaction that is not yet committed.
    pub messages_uncommitted: u64,
    /// Acknowledgements in a transaction that is not yet committed.
    pub acks_uncommitted: u64,
    /// Published messages waiting for a Raft group.
    pub pending_raft_commands: u64,
    /// Present for compatibility; no segments are cached.
    pub cached_segments: u64,
    /// When the channel was last used, ISO 8601; present only while it is idle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_since: Option<String>,
    /// Message counters and rates; absent until there is activity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<MessageStats>,
    /// Why the channel is blocked; present only while it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<ChannelHold>,
    /// Its consumers; only when a single channel is requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_details: Option<Vec<Consumer>>,
    /// Deliveries by queue; only when a single channel is requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<Vec<Value>>,
    /// Publishes by exchange; only when a single channel is requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publishes: Option<Vec<Value>>,
}

/// A consumer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Consumer {
    /// Consumer tag.
    pub consumer_tag: String,
    /// Consumer arguments.
    pub arguments: Value,
    /// Whether it uses manual acknowledgements.
    pub ack_required: bool,
    /// Whether it is an exclusive consumer.
    pub exclusive: bool,
    /// Whether it is active, and so can receive deliveries.
    pub active: bool,
    /// `up`, `single_active`, `waiting`, `timeout`.
    pub activity_status: String,
    /// Maximum number of unacknowledged deliveries; 0 means no limit.
    pub prefetch_count: u16,
    /// Acknowledgement timeout in milliseconds; 0 means none.
    pub consumer_timeout: u64,
    /// Its queue.
    pub queue: QueueRef,
    /// Its channel.
    pub channel_details: ChannelDetails,
    /// The client-provided connection name, or else the connection's addresses.
    #[serde(default)]
    pub client_name: String,
    /// Number of unacknowledged deliveries; absent if the queue's leader does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages_unacknowledged: Option<u64>,
    /// Age of the oldest unacknowledged delivery in milliseconds; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_unacked_ms: Option<u64>,
    /// Recent mean time from delivery to acknowledgement in milliseconds; absent before the first
    /// acknowledgement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ack_latency_ms: Option<u64>,
}

/// A reference to a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueRef {
    /// Name.
    pub name: String,
    /// Virtual host.
    pub vhost: String,
}

/// A reference to a channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChannelDetails {
    /// The connection's name.
    pub connection_name: String,
    /// The channel's name.
    pub name: String,
    /// Node name.
    pub node: String,
    /// Channel number.
    pub number: u16,
    /// The client's address.
    pub peer_host: String,
    /// The client's port.
    pub peer_port: u16,
    /// User.
    pub user: String,
    /// The back end that the user's name belongs to, such as `internal` or `ldap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_backend: Option<String>,
}
