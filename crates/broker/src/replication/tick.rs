//! The periodic work of a cluster member.

use std::sync::Arc;

use crate::engine::Node;

impl Node {
    /// Does what is due for guests and attachments. Called by the ticker.
    pub(crate) fn tend_links(self: &Arc<Self>) {
        if let Some(replication) = &self.replication {
            replication.inward.resume(self);
            self.tend_attachments();
            self.answer_roll_calls();
            self.tend_roll_calls();
            self.tend_withheld();
            self.tend_settled();
            self.tend_sizes();
            self.tend_figures();
            self.tend_alarms();
            self.tend_knowledge();
            match self.maintenance.is_drained() {
                // An election may have chosen it.
                true => drop(replication.give_up_leading()),
                false => replication.tend_balance(),
            }
            self.tell_tenants(replication);
        }
    }
}
