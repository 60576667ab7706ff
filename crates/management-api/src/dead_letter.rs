//! Why messages were dead-lettered. It is read from their headers, which a publisher can also set.

use serde::{Deserialize, Serialize};

/// The queue in which a virtual host keeps the messages of quorum queues that would otherwise be
/// lost. The broker creates it on first use.
pub const DEFAULT_DEAD_LETTER_QUEUE: &str = "sluicemq.dead-letters";

/// The last dead-lettering of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageDeath {
    /// `rejected`, `expired`, `maxlen` or `delivery_limit`.
    pub reason: String,
    /// The queue that it was dead-lettered from.
    pub queue: String,
    /// The exchange that it had been published to.
    pub exchange: String,
    /// The routing key that it had been published with.
    pub routing_key: String,
    /// How often it was dead-lettered from that queue for that reason.
    pub count: u64,
    /// When that first happened, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<u64>,
    /// The consumer of the last attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_tag: Option<String>,
    /// The reason that the application gave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application_reason: Option<String>,
    /// The last deliveries, oldest first.
    pub attempts: Vec<DeliveryAttempt>,
}

/// One delivery of a message that was later dead-lettered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeliveryAttempt {
    /// When it ended, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<u64>,
    /// How it ended, for example `nack`, `timeout` or `reject-discard`.
    pub end: String,
    /// For how many milliseconds the consumer held the message.
    pub held_ms: u64,
}

/// The dead letters at the head of a queue, grouped by why they were dead-lettered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeathSummary {
    /// Messages examined.
    pub examined: u64,
    /// The dead letters among them.
    pub dead_letters: u64,
    /// Whether the queue has further messages.
    pub more: bool,
    /// The largest groups, largest first.
    pub groups: Vec<DeathGroup>,
}

/// Dead letters with the same cause. Long texts are shortened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DeathGroup {
    /// Why they were dead-lettered.
    pub reason: String,
    /// The queue that they were dead-lettered from.
    pub queue: String,
    /// The reason that the application gave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub application_reason: Option<String>,
    /// Their number.
    pub count: u64,
}
