//! The id of a node. `broker-core` and `cluster` both need it, and must not know each other.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies a node of the cluster. The broker assigns it. A standalone node is 0.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
