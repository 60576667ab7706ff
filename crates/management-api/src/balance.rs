//! What became of the messages of a queue.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A queue's messages since `counted_since_ms`, or since a stream was created. `entered`
/// equals `present` plus the sum of `removed`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MessageBalance {
    /// The messages that the queue had when the count began, and those that arrived since.
    pub entered: u64,
    /// The messages in the queue, and its dead letters whose outcome is not known yet.
    pub present: u64,
    /// The messages that have left, by reason, such as `acked` or `expired`. Only reasons that have
    /// occurred are present. Later releases may add reasons.
    pub removed: BTreeMap<String, u64>,
}

/// What one reason in a [`MessageBalance`] means.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RemovalMeaning {
    /// What happened to the messages: `expired without a dead-letter exchange`.
    pub text: String,
    /// Whether they are lost although no consumer, rule or operator asked for that.
    pub unrequested: bool,
}
