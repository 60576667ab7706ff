//! Tells the other nodes whether this one is in maintenance mode and must not lead.

use cluster::NodeId;

use crate::replication::Replication;
use crate::replication::protocol::Wire;

impl Replication {
    pub(in crate::replication) fn on_peer_maintenance(&self, from: NodeId, is_drained: bool) {
        let mut drained = self.drained_nodes.lock();
        if is_drained {
            drained.insert(from)
        } else {
            drained.remove(&from)
        };
    }

    /// Sends this node's maintenance state to another node.
    pub(crate) fn send_maintenance(&self, to: NodeId) {
        let is_drained = self.engine.maintenance.is_drained();
        self.send_to(to, &Wire::Maintenance { is_drained });
    }
}
