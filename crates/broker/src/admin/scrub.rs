//! Starts a scrub, and reports its progress and the damaged files.

use crate::broker::Broker;
use crate::lifecycle::scrub::ScrubView;

impl Broker {
    /// Starts a scrub of this node, and returns at once. One that is running begins anew.
    pub fn start_scrub(&self) {
        self.scrub.request();
    }

    /// Returns the state of this node's scrub.
    pub fn scrub_status(&self) -> ScrubView {
        self.scrub.view(self.node().context())
    }
}
