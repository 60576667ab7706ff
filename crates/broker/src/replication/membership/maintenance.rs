//! Tells the other nodes whether this one is in maintenance mode and must not lead.

use cluster::{NodeId, Skill};

use crate::replication::Replication;
use crate::replication::protocol::Wire;

impl Replication {
    pub(in crate::replication) fn heard_maintenance(&self, from: NodeId, is_drained: bool) {
        let mut drained = self.drained.lock();
        match is_drained {
            true => drained.insert(from),
            false => drained.remove(&from),
        };
    }

    /// Sends this node's maintenance state to another node.
    pub(crate) fn tell_maintenance(&self, to: NodeId) {
        if self.links.has(to, Skill::Leaves) {
            let is_drained = self.maintenance.is_drained();
            self.say(to, &Wire::Maintenance { is_drained });
        }
    }
}
