//! Flow control state: which channels are blocked, by what, since when, and through which
//! mechanism. Sizes are in bytes and times in milliseconds.

use serde::{Deserialize, Serialize};

/// A queue's flow control state. Present for queues that have a capacity or a memory limit, or that
/// block a publisher.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueFlow {
    /// Whether the queue is over its capacity and blocks its publishers.
    pub overfull: bool,
    /// Milliseconds since it exceeded its capacity; present only while it is over capacity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overfull_ms: Option<u64>,
    /// Number of times it exceeded its capacity.
    pub overfull_total: u64,
    /// Total milliseconds spent over capacity.
    pub overfull_ms_total: u64,
    /// Capacity in bytes; absent if not set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity_bytes: Option<u64>,
    /// Size in bytes at or below which publishers are unblocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow_resume_capacity_bytes: Option<u64>,
    /// Capacity in messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity_messages: Option<u64>,
    /// Number of messages at or below which publishers are unblocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow_resume_messages: Option<u64>,
    /// Memory use in bytes at which publishers are blocked; absent if not set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_limit_bytes: Option<u64>,
    /// Memory use in bytes above which messages are paged out to disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_high_water_bytes: Option<u64>,
    /// Whether the queue blocks its publishers because of its memory use.
    pub over_memory_share: bool,
    /// The disk limit that blocks the queue's publishers: `storage.store_limit`,
    /// `storage.temp_limit` or `max-disk`. Absent if none does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_limit: Option<String>,
    /// Bytes of its messages in memory, including their index entries.
    pub resident_bytes: u64,
    /// Messages that are on disk only.
    pub paged_messages: u64,
    /// Messages from blocked publishers that are waiting to enter the queue.
    pub parked_messages: u64,
    /// Bytes of those waiting messages.
    pub parked_bytes: u64,
    /// Up to 100 channels that the queue blocks, longest blocked first.
    pub held_channels: Vec<HeldChannel>,
    /// Total number of channels that the queue blocks.
    pub held_channels_total: usize,
}

/// A channel that a queue blocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HeldChannel {
    /// The channel.
    pub name: String,
    /// The channel's user.
    pub user: String,
    /// Its messages that are waiting to enter the queue.
    pub parked_messages: u64,
    /// Bytes of those waiting messages.
    pub parked_bytes: u64,
    /// Details of the block.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<ChannelHold>,
}

/// Why and how a channel is blocked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChannelHold {
    /// `held` (blocked), `pressed` (waiting messages exceed `flow.park_memory`) or `rejecting` (new
    /// messages are rejected).
    pub stage: String,
    /// How long the channel has been blocked, in milliseconds.
    pub held_ms: u64,
    /// What blocks the channel, earliest first.
    pub held_by: Vec<HeldBy>,
    /// Number of waiting messages.
    pub parked_messages: u64,
    /// Bytes of waiting messages in memory.
    pub parked_bytes: u64,
    /// Bytes of waiting messages on disk.
    pub spilled_bytes: u64,
    /// The flow control mechanisms in use: `channel.flow`, `confirms-withheld`,
    /// `connection.blocked`, `socket-not-read`.
    pub levers: Vec<String>,
}

/// One cause of a channel being blocked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HeldBy {
    /// The queue.
    pub queue: String,
    /// Its vhost.
    pub vhost: String,
    /// The cause as it appears in the log, for example `Queue orders`.
    pub cause: String,
    /// How long it has blocked the channel, in milliseconds.
    pub held_ms: u64,
}

/// Overrides a node's alarm thresholds until it restarts or its configuration changes. Omitted
/// fields are unchanged. A share is a fraction of the memory available to the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AlarmLimits {
    /// Process memory in bytes above which publishers are blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The memory threshold as a share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_share: Option<f64>,
    /// Free disk space in bytes below which publishers are blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// The disk threshold as a share of memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_memory_share: Option<f64>,
    /// Forces the memory alarm on until it is set to false, to test how clients react.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_alarm: Option<bool>,
    /// Forces the disk alarm on in the same way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_alarm: Option<bool>,
}
