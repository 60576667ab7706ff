//! Numeric identifiers of queues, connections and nodes.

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
