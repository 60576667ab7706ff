//! What federation links need to know about the local queues and exchanges.

use broker_core::metadata::QueueId;
use tokio::sync::{broadcast, watch};

use crate::broker::Broker;
use crate::stats::topology::TopologyChange;

impl Broker {
    /// Subscribes to the changes of the topology that occur from now on.
    pub fn subscribe_topology(&self) -> broadcast::Receiver<TopologyChange> {
        self.node().stats.topology.subscribe()
    }

    /// Returns whether this node runs a queue: it is its home node or leads its replica group.
    pub fn leads_queue(&self, queue: QueueId) -> bool {
        let node = self.node();
        node.queue(queue)
            .is_some_and(|queue| !node.is_remote(&queue))
    }

    /// Returns the replica groups that this node leads. [`Broker::leads_queue`] changes only with
    /// these and with the topology.
    pub fn led_groups(&self) -> Vec<u32> {
        let node = self.node();
        (1..=node.group_count)
            .filter(|group| node.leaders.is_leading(*group))
            .collect()
    }

    /// Returns a receiver that says whether a queue wants messages from its upstreams: this node
    /// runs it, it is empty, and a consumer on any node could receive a message.
    pub fn watch_queue_demand(&self, queue: QueueId) -> Option<watch::Receiver<bool>> {
        Some(self.node().queue(queue)?.watch_demand())
    }
}
