//! Moving messages between queues, and redriving dead letters to where they came from.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::consequence::ChangePreview;

/// Request body for one batch of a move or a redrive.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "MoveRequest"))]
#[serde(default, deny_unknown_fields)]
pub struct MoveBatch {
    /// The destination. If omitted, a redrive sends each message back to where it came from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<MoveTarget>,
    /// Selects the messages to move.
    pub filter: MessageSelector,
    /// Examine only entries after this one: the `last_entry` of the previous batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// The `cursor` of the previous batch of a redrive. With `after` alone, a redrive continues in the
    /// queue's order instead of by priority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// Examine only entries up to this one: the `newest_entry` of the first batch. Without it,
    /// messages that are dead-lettered again meanwhile are moved again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Move only these entries, at most 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries: Option<Vec<u64>>,
    /// Maximum number of messages to move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// Maximum number of messages to move per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
    /// Report what would be moved, without moving anything.
    pub dry_run: bool,
    /// The address of messages that are moved to a queue. If omitted, a message keeps its own, unless
    /// its dead letter would then reach no queue and would reach one with the queue's address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<MovedAddress>,
    /// The `tally` of the previous batch. Without it, each batch is judged as a move of its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tally: Option<String>,
}

/// The exchange and routing key with which a moved message arrives in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum MovedAddress {
    /// Those that it has.
    Own,
    /// The default exchange and the name of the destination queue.
    Queue,
}

/// The destination: a queue, or an exchange with a routing key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct MoveTarget {
    /// A queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// An exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchange: Option<String>,
    /// The routing key to publish with; defaults to the message's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_key: Option<String>,
}

/// Selects the messages that meet all given conditions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(rename = "MessageFilter"))]
pub struct MessageSelector {
    /// Why the message was last dead-lettered: `rejected`, `expired`, `maxlen`, `delivery_limit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The queue that it was last dead-lettered from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub died_in: Option<String>,
    /// A part of the reason that the application gave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application_reason: Option<String>,
    /// That whole reason, up to the 255 bytes that the summary of dead letters shows. An empty text
    /// selects the messages without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exact_application_reason: Option<String>,
    /// `ready`, `unacked`, `delayed` or `dead-lettering`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Headers with these values.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub headers: Map<String, Value>,
    /// Dead-lettered, or published, at least this many milliseconds ago.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub older_than_ms: Option<u64>,
    /// Dead-lettered, or published, at most this many milliseconds ago.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newer_than_ms: Option<u64>,
    /// The `message_id` property.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_id: Option<String>,
    /// The `correlation_id` property.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub correlation_id: Option<String>,
    /// The `priority` property.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// The `type` property.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub message_type: Option<String>,
    /// The routing key. For a dead letter, it is the one from before it was last dead-lettered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routing_key: Option<String>,
    /// The key in a queue with deduplication. Its messages are found without a scan.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deduplication_key: Option<String>,
}

/// The result of one batch of a move or a redrive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MoveReport {
    /// Messages examined.
    pub examined: u64,
    /// Messages that matched the filter.
    pub matched: u64,
    /// Messages that the destination accepted.
    pub moved: u64,
    /// Messages that were unroutable, that the destination rejected, or whose queue is gone; they stay
    /// in the source queue.
    pub refused: u64,
    /// The entry up to which all messages have been examined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_entry: Option<u64>,
    /// Where a redrive by priority continues, if there is more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
    /// The queue's newest entry when the batch began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_entry: Option<u64>,
    /// Whether there are more messages to examine.
    pub more: bool,
    /// Whether this was a dry run.
    pub dry_run: bool,
    /// The first messages of a dry run.
    pub samples: Vec<MoveSample>,
    /// Why messages stay in the source queue: up to ten different reasons.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// What the batches so far have done to destinations with a length limit. The next batch takes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tally: Option<String>,
    /// The messages that this batch and those in its `tally` push out of their destinations.
    #[serde(flatten)]
    pub preview: ChangePreview,
}

impl MoveReport {
    const REASONS_MAX: usize = 10;

    /// Adds a reason, unless it is listed or the list is full.
    pub fn add_reason(&mut self, reason: &str) {
        if self.reasons.len() < Self::REASONS_MAX && self.reasons.iter().all(|own| own != reason) {
            self.reasons.push(reason.to_owned());
        }
    }
}

/// A message that would be moved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MoveSample {
    /// Its sequence number in the queue.
    pub entry: u64,
    /// Why it was dead-lettered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The queue that it was dead-lettered from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub died_in: Option<String>,
    /// The exchange that it would be published to.
    pub to_exchange: String,
    /// The routing key that it would be published with.
    pub to_routing_key: String,
}
