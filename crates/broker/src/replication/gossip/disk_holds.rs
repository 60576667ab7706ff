//! Shares the holds of each node's disk limits, because a queue that a node stores can be published
//! to through any other node.
//!
//! A node sends all of its holds when they change and when a link is reset.

use cluster::NodeId;
use parking_lot::Mutex;

use crate::replication::Replication;
use crate::replication::protocol::Wire;
use crate::resources::disk_limits::DiskHolds;

/// This node's holds as they were last sent to the other nodes. Messages are sent under the lock,
/// so that an older one cannot overtake a newer one.
#[derive(Default)]
pub(in crate::replication) struct SentDiskHolds(Mutex<DiskHolds>);

impl Replication {
    /// Sends this node's holds to the other nodes if they have changed. Called on each tick.
    pub(in crate::replication) fn tick_disk_holds(&self) {
        let status = self.context().flow.disk.status();
        let mut sent = self.sent_disk_holds.0.lock();
        if *sent != status.holds {
            sent.clone_from(&status.holds);
            for node in self.other_nodes() {
                self.send_disk_holds(node, &sent);
            }
        }
    }

    /// Sends this node's holds again to a node that may have missed them.
    pub(in crate::replication) fn resend_disk_holds(&self, to: NodeId) {
        self.send_disk_holds(to, &self.sent_disk_holds.0.lock());
    }

    fn send_disk_holds(&self, to: NodeId, holds: &DiskHolds) {
        self.send_to(to, &Wire::DiskHolds(holds.clone()));
    }
}
