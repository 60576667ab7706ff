//! The counters and groups of work queues, and discarding chosen messages.

use serde::{Deserialize, Serialize};

use crate::move_messages::MessageSelector;

/// The counters of a queue with deduplication. `dropped` and `replaced` count as its message balance does.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DeduplicationCounts {
    /// The keys that the queue knows.
    pub keys: u64,
    /// The messages that were dropped as duplicates.
    pub dropped: u64,
    /// The messages that a newer one with their key has replaced.
    pub replaced: u64,
}

/// The counters of a queue with groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct GroupTotals {
    /// The groups that have messages.
    pub count: u64,
    /// Those of them that are at their limit and have ready messages.
    pub blocked: u64,
}

/// One group of a queue.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MessageGroup {
    /// Its key, or `null` for the messages that have none.
    pub key: Option<String>,
    /// Its ready messages.
    pub messages_ready: u64,
    /// Its unacknowledged messages.
    pub messages_unacknowledged: u64,
    /// The age of its oldest message, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_message_age_ms: Option<u64>,
}

/// Request body for one batch of a discard. It needs `filter`, `entries` or `limit`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DiscardRequest {
    /// Selects the messages to discard.
    pub filter: MessageSelector,
    /// Examine only entries after this one: the `last_entry` of the previous batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// Examine only entries up to this one: the `newest_entry` of the first batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// Discard only these entries, at most 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries: Option<Vec<u64>>,
    /// Maximum number of messages to discard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// Maximum number of messages to discard per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
    /// Report what would be discarded, without discarding anything.
    pub dry_run: bool,
}

/// The result of one batch of a discard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DiscardReport {
    /// Messages examined.
    pub examined: u64,
    /// Messages that matched, and that no consumer had.
    pub matched: u64,
    /// Messages that were removed, and will never be delivered.
    pub discarded: u64,
    /// The last entry examined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_entry: Option<u64>,
    /// The queue's newest entry when the batch began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_entry: Option<u64>,
    /// Whether there are more messages to examine.
    pub more: bool,
    /// Whether this was a dry run.
    pub dry_run: bool,
}
