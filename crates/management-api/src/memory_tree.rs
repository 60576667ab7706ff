//! What a node's memory is used for. All sizes are in bytes.

use serde::{Deserialize, Serialize};

/// The memory of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemoryTree {
    /// The node's name.
    pub node: String,
    /// The whole process.
    pub tree: MemoryPart,
    /// The queues with the most bytes of messages in memory, largest first.
    pub largest_queues: Vec<QueueMemory>,
}

/// One use of memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemoryPart {
    /// A fixed name, or that of a vhost for the children of `queues`.
    pub name: String,
    /// What it consists of.
    pub description: String,
    /// The memory in use, including that of the children.
    pub bytes: u64,
    /// Its limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit_bytes: Option<u64>,
    /// The use above which messages are moved to disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub high_water_bytes: Option<u64>,
    /// Its parts.
    pub children: Vec<MemoryPart>,
}

/// The messages that one queue has in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueMemory {
    /// The queue's vhost.
    pub vhost: String,
    /// The queue's name.
    pub name: String,
    /// Their size. A body that several queues share counts for each of them.
    pub bytes: u64,
}
