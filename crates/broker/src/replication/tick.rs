//! The periodic work of a cluster member.

use std::sync::Arc;

use super::Replication;

impl Replication {
    /// Runs the periodic work of the cluster protocols. Called by the broker's tick task.
    pub(crate) fn tend_links(self: &Arc<Self>) {
        self.inward.resume(self);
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
            // A drained node can still win an election.
            true => drop(self.give_up_leading()),
            false => self.tend_balance(),
        }
        self.tell_tenants();
    }
}
