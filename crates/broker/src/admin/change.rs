//! The entrance to `session::change`, for every edge that changes something on an operator's behalf.

use broker_core::consequences::{Consent, Proposal};
use broker_core::metadata::QueueId;

use crate::broker::Broker;
use crate::session::change::{Decision, Preview};

impl Broker {
    /// Previews a change, and runs `commit` if `consent` covers its losses. Without a `consent`, this is
    /// a dry run.
    pub async fn change<T>(
        &self,
        proposal: &dyn Proposal,
        consent: Option<&Consent>,
        commit: impl Future<Output = T>,
    ) -> Decision<T> {
        self.node().change(proposal, consent, commit).await
    }

    /// The first step of [`Broker::change`], for a change that waits for its consent. A queue whose leader
    /// does not answer is taken to hold messages.
    pub async fn preview(&self, proposal: &dyn Proposal) -> Preview {
        self.node().preview(proposal).await
    }

    /// Returns whether the oldest message has an expiry time, for those of these queues of which this node
    /// has messages.
    pub fn expiring_queues(&self, queues: &[QueueId]) -> Vec<(QueueId, bool)> {
        self.node().expiring_queues(queues)
    }
}
