//! Charges planned links to the in-flight budget, because one policy can define millions of them.
//!
//! A link that is planned stays, since removing it would delete its buffer on the upstream. A new
//! one is left out while its vhost has no memory. The vhost then waits in the budget's line, which
//! the node reports as a problem, and is planned again when its turn comes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker::admin::{Charge, InFlightBudget};
use broker_core::VhostName;
use broker_core::flow::InFlightKind;
use tokio::sync::oneshot;

use crate::status::LinkId;

/// The task, status and definition of a link that waits for its upstream.
const LINK_BYTES: u64 = 16 << 10;

pub(super) struct PlanMemory {
    budget: Arc<InFlightBudget>,
    charges: BTreeMap<LinkId, Charge>,
    /// The vhosts with links that were left out.
    waiting: BTreeMap<VhostName, oneshot::Receiver<Charge>>,
}

impl PlanMemory {
    pub(super) fn new(budget: Arc<InFlightBudget>) -> Self {
        Self {
            budget,
            charges: BTreeMap::new(),
            waiting: BTreeMap::new(),
        }
    }

    /// Returns whether the link has its memory.
    pub(super) fn admit(&mut self, id: LinkId) -> bool {
        if self.charges.contains_key(&id) {
            return true;
        }
        if self.waiting.contains_key(&id.vhost) {
            return false;
        }
        let kind = InFlightKind::PlannedLinks;
        if let Some(charge) = self.budget.try_take(kind, &id.vhost, LINK_BYTES) {
            self.charges.insert(id, charge);
            return true;
        }
        let request = self.budget.request(kind, &id.vhost, LINK_BYTES);
        self.waiting.insert(id.vhost, request);
        false
    }

    pub(super) fn release(&mut self, id: &LinkId) {
        self.charges.remove(id);
    }

    /// Ends the wait of a vhost, or of all, whose links are about to be planned again.
    pub(super) fn stop_waiting(&mut self, vhost: Option<&VhostName>) {
        self.waiting
            .retain(|own, _| vhost.is_some_and(|vhost| own != vhost));
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the vhosts that have waited and can have more links now.
    pub(super) fn take_granted(&mut self) -> BTreeSet<VhostName> {
        let mut granted = BTreeSet::new();
        for (vhost, request) in &mut self.waiting {
            if request.try_recv().is_ok() {
                granted.insert(vhost.clone());
            }
        }
        self.waiting.retain(|vhost, _| !granted.contains(vhost));
        granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federation::FederationLink;
    use crate::link::Link;
    use crate::runner::Runner;

    fn size_of_result<A, R>(_function: impl FnOnce(A) -> R) -> usize {
        size_of::<R>()
    }

    #[test]
    fn the_task_of_a_link_and_its_attempt_fit_into_the_charge() {
        let task = size_of_result(Runner::<FederationLink>::run);
        let attempt = size_of_result(|(link, context)| FederationLink::run(link, context));
        assert!((task + attempt) as u64 <= LINK_BYTES, "{task} + {attempt}");
    }
}
