//! Problems with queues and clients: incidents, and dead letters that cannot be delivered.

use serde::{Deserialize, Serialize};

/// An event with a queue or a client that may need attention.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Incident {
    /// `poison-loop`, `delivery-timed-out`, `dead-letters-held`, `dead-letters-released`,
    /// `queue-overfull`, `queue-underfull`, `waited-too-long`, `publishes-refused`,
    /// `messages-unreadable`, `consumer-overtaken`, `empty-polling`, `connection-churn`,
    /// `channel-leak`, `closed-with-unacked`.
    pub kind: String,
    /// When it happened, ISO 8601.
    pub time: String,
    /// The vhost of the queue or the client.
    pub vhost: String,
    /// The queue; empty for `connection-churn` and `channel-leak`.
    pub queue: String,
    /// Human-readable explanation.
    pub text: String,
    /// Consumer tag; absent for `basic.get`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_tag: Option<String>,
    /// The client-provided connection name, or else the connection's addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The client's user; only for incidents about how a client uses the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client's IP address; present with `user`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_host: Option<String>,
    /// The channel's number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub channel: Option<u16>,
    /// Delivery tag on that channel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivery_tag: Option<u64>,
    /// The message's sequence number in its queue; for `consumer-overtaken`, the offset at which
    /// the consumer continues.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry: Option<u64>,
    /// How many times the consumer requeued the message within a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returns: Option<u32>,
    /// The timeout that applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The action taken: `close`, `cancel`, `return`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// The name of the node. Absent if it is not a member of a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// The number of incidents of one kind since the node started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IncidentCount {
    /// The kind.
    pub kind: String,
    /// Number of incidents, including those that are no longer listed.
    pub count: u64,
}

/// Why dead letters cannot be delivered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeadLettersHeld {
    /// Human-readable explanation.
    pub why: String,
    /// Since when, ISO 8601.
    pub since: String,
}
