//! Reports whether this node is much slower than the other nodes of its cluster.

use crate::broker::Broker;
use crate::replication::gossip::slowness::Slowness;

impl Broker {
    /// Returns why this node counts as slow and avoids leading replica groups, if it does.
    pub fn slowness(&self) -> Option<Slowness> {
        self.node().replication.as_ref()?.latency_monitor.slowness()
    }
}
