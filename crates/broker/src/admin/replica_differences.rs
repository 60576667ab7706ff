//! Compares this node's replicas with those of the other members, and reports where they differ.

use crate::broker::Broker;
use crate::replication::comparison::disputes::ReplicaDifference;

impl Broker {
    /// Has this node compare its replicas with those of the other members soon. Returns at once.
    pub fn compare_replicas(&self) {
        if let Some(replication) = &self.node().replication {
            replication.compare_replicas();
        }
    }

    /// Returns the differences that the comparisons have found and that still exist. Those that need
    /// an operator come first.
    pub fn replica_differences(&self) -> Vec<ReplicaDifference> {
        let replication = self.node().replication.as_ref();
        replication.map_or_else(Vec::new, |own| own.replica_differences())
    }
}
