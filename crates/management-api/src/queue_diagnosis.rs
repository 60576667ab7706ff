//! The complete answer of a queue's `why` route: the diagnosis, the publishers and the waiting times.

use serde::{Deserialize, Serialize};

use crate::balance::QueueWhyWithBalance;
use crate::queue_changes::EarlierDeclarations;

/// What limits a queue, who publishes to it, and what became of its messages.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "QueueWhy"))]
#[non_exhaustive]
pub struct QueueDiagnosis {
    /// What limits the queue, and what became of its messages.
    #[serde(flatten)]
    pub summary: QueueWhyWithBalance,
    /// When `message_balance`, `wait_times` and the queue's `message_stats` begin, in milliseconds since
    /// the epoch. The queue may be younger. Absent for a stream, and if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counted_since_ms: Option<u64>,
    /// How long messages waited for their first delivery; absent before the first one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_times: Option<WaitTimes>,
    /// Up to ten clients that have published the most in the last hour, largest first.
    #[serde(default)]
    pub publishers: Vec<QueuePublisher>,
    /// When the counts of `publishers` begin, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publishers_since_ms: Option<u64>,
    /// The clients that have declared the queue with its earlier arguments, most recent first. Absent if
    /// it accepts no earlier arguments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_declarations: Option<Vec<EarlierDeclarations>>,
}

impl QueueDiagnosis {
    /// Returns a diagnosis without publishers and waiting times.
    pub fn new(summary: QueueWhyWithBalance) -> Self {
        Self {
            summary,
            counted_since_ms: None,
            wait_times: None,
            publishers: Vec::new(),
            publishers_since_ms: None,
            earlier_declarations: None,
        }
    }
}

/// The connections with one user and one name that have published to a queue. They may be closed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct QueuePublisher {
    /// The user.
    pub user: String,
    /// The back end that the user's name belongs to, such as `internal` or `ldap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_backend: Option<String>,
    /// The client-provided connection name, or else the client's IP address.
    pub client: String,
    /// The messages that were routed to the queue, whether or not it accepted them.
    pub messages: u64,
    /// When the last one was counted, in milliseconds since the epoch.
    pub last_at_ms: u64,
}

/// A histogram of the time from a message's arrival in its queue to its first delivery.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct WaitTimes {
    /// The messages in all buckets.
    pub messages: u64,
    /// The sum of their waits.
    pub total_ms: u64,
    /// The buckets, shortest waits first.
    pub buckets: Vec<WaitBucket>,
}

/// One bucket of [`WaitTimes`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct WaitBucket {
    /// The longest wait in this bucket; absent in the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_to_ms: Option<u64>,
    /// The messages in this bucket, without those of the earlier ones.
    pub messages: u64,
}
