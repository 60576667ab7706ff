//! Disk usage, and the messages that keep segments from being deleted.

use serde::{Deserialize, Serialize};

/// Disk usage of the data directory. All sizes are in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Disk {
    /// Journal files, including those kept for reuse.
    pub journal_bytes: u64,
    /// Segments that survive a restart.
    pub segment_bytes: u64,
    /// Paged-out messages that do not survive a restart.
    pub paged_bytes: u64,
    /// Checkpoints.
    pub checkpoint_bytes: u64,
    /// Free space on the file system.
    pub free_bytes: u64,
    /// Publishers are blocked when free space falls below this limit plus `reserve_bytes`.
    pub free_limit_bytes: u64,
    /// Space that is reserved for acknowledgements.
    pub reserve_bytes: u64,
    /// Whether publishers are blocked.
    pub publishers_held: bool,
    /// Forecast based on the last few minutes; absent in the first seconds after a start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<DiskForecast>,
    /// Queues that have data on disk, or have recently written some.
    pub queues: Vec<QueueDisk>,
}

/// The disk usage of one node, with only its largest queues.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NodeDisk {
    /// The node's name.
    pub node: String,
    /// The number of queues before their list was shortened.
    pub queue_count: usize,
    /// The usage, with the largest queues first.
    #[serde(flatten)]
    pub disk: Disk,
}

/// A forecast of disk usage at the current growth rate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskForecast {
    /// Average growth in bytes per second; negative when usage shrinks. The journal counts only
    /// beyond its cap.
    pub growth_bytes_per_s: i64,
    /// Seconds until publishers are blocked; absent if that is not expected within a year.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub full_in_s: Option<u64>,
    /// Length of the observation period in seconds.
    pub watched_s: u64,
}

/// A queue's disk usage. All sizes are in bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueDisk {
    /// The queue's vhost.
    pub vhost: String,
    /// The queue, or the exchange for messages waiting in a delayed exchange.
    pub queue: String,
    /// Whether `queue` is the name of a delayed exchange.
    #[serde(default)]
    pub delayed_exchange: bool,
    /// Always true. A node of release 0.6.0 requires this field in the reports of its peers.
    #[serde(default)]
    pub recovered: bool,
    /// Segment files.
    pub segments: u64,
    /// Live messages in segments.
    pub live_bytes: u64,
    /// Removed messages that still take up space in segments.
    pub dead_bytes: u64,
    /// Live messages that are stored only in the journal.
    pub journal_bytes: u64,
    /// Paged-out messages that do not survive a restart.
    pub paged_bytes: u64,
    /// Forecast for the queue; absent unless this node stores the queue durably.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<QueueDiskForecast>,
    /// Up to 64 segments, each with the message that prevents its deletion; most dead bytes first.
    pub pinned_by: Vec<DiskPin>,
}

/// An estimate of the space that a queue's live messages will take, at its recent publish rate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueDiskForecast {
    /// Bytes per second that arrive and are stored.
    pub incoming_bytes_per_s: u64,
    /// Growth of the stored messages in bytes per second; negative when they shrink.
    pub growth_bytes_per_s: i64,
    /// Length of the observation period in seconds.
    pub watched_s: u64,
    /// Seconds for which one message can stall the consumers: the acknowledgement timeout times the
    /// deliveries that the delivery limit allows. Absent if nothing ends such a stall.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worst_case_s: Option<u64>,
    /// Stored bytes at the end of that stall, within the queue's limits and message TTL. Absent if
    /// nothing bounds them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worst_case_bytes: Option<u64>,
}

/// A segment and its oldest live message.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct DiskPin {
    /// The segment's number.
    pub segment: u32,
    /// Live messages in it.
    pub live_messages: u64,
    /// Bytes of live messages.
    pub live_bytes: u64,
    /// Bytes of removed messages.
    pub dead_bytes: u64,
    /// Sequence number in the queue of its oldest live message.
    pub entry: u64,
    /// Approximately when that message was published, ISO 8601; absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub published: Option<String>,
    /// State of that message: `ready`, `unacked`, `delayed`, `dead-lettering`.
    pub state: String,
    /// The channel that it was delivered on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub channel: Option<String>,
    /// The consumer that it was delivered to; absent for `basic.get`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_tag: Option<String>,
    /// When it was delivered, ISO 8601.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_since: Option<String>,
}
