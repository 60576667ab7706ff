//! Numeric identifiers of queues, connections, nodes and replica groups.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use node_id::NodeId;

/// Identifies a queue for its whole lifetime. A queue that is deleted and declared again gets a new
/// id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct QueueId(pub u64);

impl fmt::Display for QueueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies a client connection. The broker assigns it, and it is unique in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ConnectionId(pub u64);

/// Identifies the log that a queue's commands go through. The replica groups have the ids from 1 to
/// [`GROUPS_MAX`](crate::metadata::GROUPS_MAX). The broker uses the others for classic queues.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct GroupId(pub u32);

impl GroupId {
    /// Returns the replica group with this zero-based index, which is what a queue's record stores.
    pub fn from_index(index: u32) -> Self {
        Self(index.saturating_add(1))
    }

    /// The inverse of [`Self::from_index`]. Returns `None` for id 0.
    #[inline]
    pub fn index(self) -> Option<u32> {
        self.0.checked_sub(1)
    }

    /// Returns the first `count` replica groups.
    pub fn up_to(count: u32) -> impl Iterator<Item = Self> {
        (1..=count).map(Self)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
