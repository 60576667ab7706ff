//! Publishing and getting single messages.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::client::ChannelDetails;
use crate::dead_letter::MessageDeath;

/// Request body for publishing a message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PublishRequest {
    /// Message properties under their AMQP names; `headers` is an object.
    pub properties: Map<String, Value>,
    /// The routing key.
    pub routing_key: String,
    /// The body, encoded as given by `payload_encoding`.
    pub payload: String,
    /// `string` or `base64`.
    pub payload_encoding: String,
}

/// The result of publishing a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Routed {
    /// Whether the message was routed to at least one queue.
    pub routed: bool,
}

/// Request body for getting messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GetRequest {
    /// Maximum number of messages.
    pub count: u64,
    /// `ack_requeue_true`, `ack_requeue_false`, `reject_requeue_true`, `reject_requeue_false`.
    pub ackmode: String,
    /// `auto` or `base64`.
    pub encoding: String,
    /// Truncate each body to this many bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub truncate: Option<usize>,
}

/// A message fetched from a queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GotMessage {
    /// Whether it was delivered before.
    pub redelivered: bool,
    /// Messages still ready.
    pub message_count: u32,
    /// The message itself.
    #[serde(flatten)]
    pub content: MessageContent,
}

/// A message inspected without removing it from its queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueuedMessage {
    /// Its sequence number in the queue, in publishing order. In a stream, its offset.
    pub entry: u64,
    /// `ready`, `unacked`, `delayed`, `dead-lettering`; in a stream, `retained`.
    pub state: String,
    /// When it arrived in a stream, ISO 8601.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrived: Option<String>,
    /// Size in bytes, as counted by queue length limits.
    pub bytes: u32,
    /// Effective priority.
    pub priority: u8,
    /// Whether it was published as persistent.
    pub persistent: bool,
    /// When it expires, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<u64>,
    /// Number of requeues that count towards the delivery limit.
    pub delivery_count: u32,
    /// Total number of requeues.
    pub acquired_count: u32,
    /// How its last delivery ended, such as `nack` or `connection-lost`. A restart or a change of
    /// leader forgets this and `failure_reason`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_requeue: Option<String>,
    /// The latest reason that a consumer has given for its failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_reason: Option<String>,
    /// When its wait for a retry or in an endless loop ends, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_attempt: Option<u64>,
    /// The consumer that it was delivered to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_tag: Option<String>,
    /// The channel that it was delivered on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub channel_details: Option<ChannelDetails>,
    /// When it was delivered, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unacked_since: Option<u64>,
    /// When a delayed message becomes ready again, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delayed_until: Option<u64>,
    /// Exchange, routing key, properties and body; absent if the message has since left the queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<MessageContent>,
    /// Why it was dead-lettered; present for a dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub death: Option<MessageDeath>,
    /// The node that it was read on; only for the messages of a delayed exchange.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageContent {
    /// Size of the whole body.
    pub payload_bytes: usize,
    /// Exchange of the original publish.
    pub exchange: String,
    /// Routing key of the original publish.
    pub routing_key: String,
    /// Message properties under their AMQP names; an empty array if there are none, as in RabbitMQ.
    pub properties: Value,
    /// The body, encoded as given by `payload_encoding`.
    pub payload: String,
    /// `string` when it is UTF-8, else `base64`.
    pub payload_encoding: String,
}
