//! Starts a scrub, and reports its progress and the damaged files.

use cluster::{Capability, NodeId};

use crate::broker::Broker;
use crate::lifecycle::scrub::ScrubView;

impl Broker {
    /// Starts a scrub of this node, and returns at once. One that is running begins anew.
    pub fn start_scrub(&self) {
        self.scrub.request();
    }

    /// Returns whether another node runs a release that has the scrub.
    pub fn peer_can_scrub(&self, node: u64) -> bool {
        let replication = self.node().replication.as_ref();
        replication.is_some_and(|own| own.links.supports(NodeId(node), Capability::MessageRepair))
    }

    /// Returns the state of this node's scrub.
    pub fn scrub_status(&self) -> ScrubView {
        self.scrub.view(self.node().context())
    }
}
