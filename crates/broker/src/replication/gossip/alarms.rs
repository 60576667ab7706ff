//! What one node is short of holds publishers on all of them: what is published anywhere may have to be stored there.
//!
//! Told when it changes, and to a node that comes.
// rabbitmq: alarms are those of the cluster

use cluster::{NodeId, Skill};
use parking_lot::Mutex;

use crate::replication::Replication;
use crate::replication::protocol::Wire;

/// What the other nodes were told last: whether this one is short of memory, and of disk space.
#[derive(Default)]
pub(in crate::replication) struct AlarmsTold(Mutex<(bool, bool)>);

impl Replication {
    /// Tells the others of this node's alarms when they change. Called by the ticker.
    pub(in crate::replication) fn tend_alarms(&self) {
        let now = self.flow.alarms.own();
        let before = std::mem::replace(&mut *self.alarms_told.0.lock(), now);
        if before != now {
            for node in self.other_nodes() {
                self.tell_alarms(node);
            }
        }
    }

    pub(in crate::replication) fn tell_alarms(&self, to: NodeId) {
        if self.links.has(to, Skill::ToldChanges) {
            let (memory, disk) = self.flow.alarms.own();
            self.say(to, &Wire::Alarms { memory, disk });
        }
    }

    pub(in crate::replication) fn heard_alarms(&self, from: NodeId, memory: bool, disk: bool) {
        if self.flow.alarms.set_elsewhere(from.0, memory, disk) {
            tracing::warn!(
                node = from.0,
                memory,
                disk,
                "resource alarms changed on another node"
            );
            self.tell_alarms_over();
        }
    }
}
