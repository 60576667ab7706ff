//! The replica groups of a cluster.

use serde::{Deserialize, Serialize};

/// A replica group, as the responding node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReplicaGroup {
    /// Its number. Group 0 holds the metadata.
    pub group: u32,
    /// The number of its quorum queues and streams.
    pub queues: usize,
    /// The node that leads it; `null` if there is none.
    pub leader: Option<String>,
    /// Whether a majority of its members can be reached.
    pub has_majority: bool,
    /// Its members.
    pub members: Vec<GroupMember>,
}

/// A member of a replica group. The indexes are absent if it did not report them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GroupMember {
    /// The node's name.
    pub node: String,
    /// Whether the node can be reached.
    pub running: bool,
    /// Whether it leads the group.
    pub leader: bool,
    /// The index of the last entry in its log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_index: Option<u64>,
    /// The index of the last entry that it has applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_index: Option<u64>,
    /// How many more entries the leader has applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
}
