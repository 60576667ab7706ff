//! Reports whether this node is much slower than the other nodes of its cluster, or than its
//! publishers, and whether its clock is off.

use crate::broker::Broker;
use crate::replication::gossip::slowness::Slowness;

impl Broker {
    /// If this node's disk is saturated, returns the bytes that it takes per second.
    pub fn disk_saturation(&self) -> Option<u64> {
        self.node().context().storage.saturation()
    }

    /// Returns why this node counts as slow and avoids leading replica groups, if it does.
    pub fn slowness(&self) -> Option<Slowness> {
        self.node().replication.as_ref()?.gossip.latency.slowness()
    }

    /// If this node's clock is off, returns how many milliseconds it is ahead of those of most nodes.
    /// The value is negative if it is behind.
    pub fn clock_ahead_ms(&self) -> Option<i64> {
        self.node().replication.as_ref()?.gossip.clocks.ahead_ms()
    }
}
