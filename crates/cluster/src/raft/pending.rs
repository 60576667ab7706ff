//! Tracks who proposed a batch until its entry is applied or refused, and reports the outcome.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;

use super::shared::GroupState;
use crate::group::NodeId;
use crate::links::{LinkFrameKind, OUTCOME_NOT_LEADER};
use crate::machine::{Abandoned, SnapshotMachine};

/// Who awaits the outcome of a proposal.
pub(super) enum Proposer<C> {
    /// A proposer on this node.
    Local { payload: Bytes, contexts: Vec<C> },
    /// Another node, which identifies the batch by this number.
    Remote { node: NodeId, number: u64 },
}

/// A proposal that ends exactly once: it is applied, refused, or dropped with the group.
pub(super) struct PendingProposal<M: SnapshotMachine> {
    group: Weak<GroupState<M>>,
    proposer: Mutex<Option<Proposer<M::Context>>>,
}

impl<M: SnapshotMachine> PendingProposal<M> {
    pub(super) fn new(group: Weak<GroupState<M>>, proposer: Proposer<M::Context>) -> Self {
        Self {
            group,
            proposer: Mutex::new(Some(proposer)),
        }
    }

    /// Takes the proposer. The caller must then report the outcome to it.
    pub(super) fn take(&self) -> Option<Proposer<M::Context>> {
        self.proposer.lock().take()
    }
}

impl<M: SnapshotMachine> Drop for PendingProposal<M> {
    /// Refuses the proposal if its entry was removed from the log unapplied, or never appended.
    fn drop(&mut self) {
        if let (Some(group), Some(proposer)) = (self.group.upgrade(), self.take()) {
            group.refuse(proposer, Abandoned::LeadershipLost);
        }
    }
}

/// The leader's reply to a forwarded batch.
///
/// ```text
/// outcome = 0                  refused
///         | 1 · answer         committed
///         | 2                  not appended: the receiver does not lead in that term
/// ```
pub(super) enum ProposalOutcome {
    Refused,
    Committed(Bytes),
    NotLeader,
}

impl ProposalOutcome {
    fn write(&self) -> Vec<u8> {
        match self {
            Self::Refused => vec![0],
            Self::Committed(result) => {
                let mut out = Vec::with_capacity(1 + result.len());
                out.push(1);
                out.extend_from_slice(result);
                out
            }
            Self::NotLeader => vec![OUTCOME_NOT_LEADER],
        }
    }

    pub(super) fn read(body: &Bytes) -> Self {
        match body.first() {
            Some(1) => Self::Committed(body.slice(1..)),
            Some(&OUTCOME_NOT_LEADER) => Self::NotLeader,
            _ => Self::Refused,
        }
    }
}

impl<M: SnapshotMachine> GroupState<M> {
    /// Reports to its proposer that a proposal has failed.
    pub(super) fn refuse(&self, proposer: Proposer<M::Context>, why: Abandoned) {
        match proposer {
            Proposer::Local { payload, contexts } => {
                self.in_flight.fetch_sub(1, Ordering::AcqRel);
                self.machine.abandon(payload, contexts, why);
                self.notify_observer();
            }
            Proposer::Remote { node, number } => {
                self.send_outcome(node, number, &ProposalOutcome::Refused)
            }
        }
    }

    /// Sends another node the outcome of its batch.
    pub(super) fn send_outcome(&self, node: NodeId, number: u64, outcome: &ProposalOutcome) {
        let body = outcome.write();
        self.links
            .send(node, LinkFrameKind::Outcome, self.stream, number, &body);
    }
}
