//! Who publishes to a queue, and how long its messages wait.

use serde::{Deserialize, Serialize};

/// The connections with one user and one name that have published to a queue. They may be closed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
pub struct WaitBucket {
    /// The longest wait in this bucket; absent in the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_to_ms: Option<u64>,
    /// The messages in this bucket, without those of the earlier ones.
    pub messages: u64,
}
