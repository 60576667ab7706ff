//! Shares resource alarms between nodes. An alarm on one node blocks publishers on all nodes,
//! because a message published anywhere may have to be stored on that node.
//!
//! A node sends its alarms when they change and when a link comes up.
// rabbitmq: alarms apply to the whole cluster

use cluster::NodeId;
use parking_lot::Mutex;

use crate::engine::Engine;
use crate::replication::Replication;
use crate::replication::protocol::Wire;

/// This node's memory and disk alarms as they were last sent to the other nodes.
#[derive(Default)]
pub(in crate::replication) struct SentAlarms(Mutex<(bool, bool)>);

pub(in crate::replication) fn on_peer_alarms(
    engine: &Engine,
    from: NodeId,
    memory: bool,
    disk: bool,
) {
    if engine.context.flow.alarms.set_remote(from.0, memory, disk) {
        tracing::warn!(
            node = from.0,
            memory,
            disk,
            "resource alarms changed on another node"
        );
        engine.notify_alarms_cleared();
    }
}

impl Replication {
    /// Sends this node's alarms to the other nodes if they have changed. Called on each tick.
    pub(in crate::replication) fn tick_alarms(&self) {
        let now = self.context().flow.alarms.local();
        let before = std::mem::replace(&mut *self.sent_alarms.0.lock(), now);
        if before != now {
            for node in self.other_nodes() {
                self.send_alarms(node);
            }
        }
    }

    pub(in crate::replication) fn send_alarms(&self, to: NodeId) {
        let (memory, disk) = self.context().flow.alarms.local();
        self.send_to(to, &Wire::Alarms { memory, disk });
    }
}
