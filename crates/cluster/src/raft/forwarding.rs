//! Gets each batch without an id to the leader, in order. Those are the batches of the metadata,
//! and all others are `requests`. A batch is proposed locally if this node leads,
//! *forwarded* if another node does, and *held* while neither is possible.
//!
//! Batches are numbered in the order of submission. All forwarded batches that await an outcome
//! were sent to the same leader in the same term. When the leader changes, later batches are held
//! until each of those has an outcome or is abandoned. An outcome is one of:
//!
//! - Committed: the contexts are completed with the leader's result.
//! - Not the leader: the batch was not appended, so it is held again at its old position. If a
//!   later batch was accepted meanwhile, it is abandoned instead, because it would be out of order.
//! - Refused, or none because the link broke or a timeout passed: the batch may or may not commit,
//!   so it is abandoned and never sent again.
//!
//! An abandoned batch can still commit, but not after a later batch of the same node. A leader
//! accepts a batch only in the term that it was sent for, and reads only the sender's newest stream
//! (`links::incoming`). Its proposer can therefore retry it, and only the proposer knows whether
//! anything is lost. That is why abandoning a batch logs no warning here.

use std::ops::RangeBounds;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Buf;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::pending::{ForwardedBatch, HeldBatch, ProposalOutcome, Proposer, ProposerRequest};
use super::shared::GroupState;
use super::types::Command;
use super::validation;
use crate::group::{Batch, NodeId};
use crate::links::{Frame, LinkFrameKind};
use crate::machine::{Abandoned, SnapshotMachine};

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

impl<M: SnapshotMachine> GroupState<M> {
    /// Submits a batch from a proposer on this node.
    pub(super) fn submit(&self, batch: Batch<M::Context>) {
        self.in_flight.fetch_add(1, Ordering::AcqRel);
        self.pacing.on_submitted();
        if self.machine.has_request_ids() {
            return self.submit_request(batch);
        }
        let mut held = self.held.lock();
        let number = self.replica.links.next_call_id();
        let routed = if held.is_empty() && self.machine.is_wanted(&batch.contexts) {
            self.route(number, batch)
        } else {
            Err(batch)
        };
        if let Err(batch) = routed {
            held.push_back(HeldBatch { number, batch });
        }
    }

    /// Proposes or forwards a batch. Returns it if no leader can take it now.
    fn route(&self, number: u64, batch: Batch<M::Context>) -> Result<(), Batch<M::Context>> {
        let Some((leader, term)) = self.replica.leadership() else {
            return Err(batch);
        };
        if leader != self.replica.node() {
            return self.forward(leader, term, number, batch);
        }
        if self.transfer.is_in_progress() || !self.forwarded.lock().is_empty() {
            return Err(batch);
        }
        let proposer = Proposer::Local {
            payload: batch.payload.clone(),
            contexts: batch.contexts,
        };
        let pending = PendingProposal::new(self.this.clone(), proposer);
        self.send_to_raft(ProposerRequest::Propose(
            term,
            Command {
                payload: batch.payload,
                proposal: Some(Arc::new(pending)),
            },
        ));
        Ok(())
    }

    fn forward(
        &self,
        to: NodeId,
        term: u64,
        number: u64,
        batch: Batch<M::Context>,
    ) -> Result<(), Batch<M::Context>> {
        let mut forwarded = self.forwarded.lock();
        let last_sent = forwarded.last_key_value();
        if last_sent
            .is_some_and(|(last, sent)| (sent.to, sent.term) != (to, term) || *last > number)
        {
            return Err(batch);
        }
        let mut frame =
            Frame::begin_chunks(LinkFrameKind::ProposeInTerm, self.replica.stream, number);
        frame.copy(&term.to_le_bytes());
        frame.share(&batch.payload);
        // Send under the lock, so that the batch is in the table when its outcome arrives.
        if !self.replica.links.send_parts(to, frame.into_parts()) {
            return Err(batch);
        }
        let Batch {
            payload, contexts, ..
        } = batch;
        let sent = ForwardedBatch {
            payload,
            contexts,
            to,
            term,
            since: Instant::now(),
        };
        forwarded.insert(number, sent);
        Ok(())
    }

    /// Routes the held batches in order, until one cannot be routed, and then the requests.
    pub(super) fn release_held(&self) {
        let (mut held, mut unwanted) = (self.held.lock(), Vec::new());
        while let Some(HeldBatch { number, batch }) = held.pop_front() {
            if !self.machine.is_wanted(&batch.contexts) {
                unwanted.push(batch);
            } else if let Err(batch) = self.route(number, batch) {
                held.push_front(HeldBatch { number, batch });
                break;
            }
        }
        drop(held);
        for batch in unwanted {
            self.refuse(batch.into(), Abandoned::LeadershipLost);
        }
        self.send_requests();
    }

    /// Holds a batch again, at its old position, after a node that is no longer the leader rejected
    /// it.
    pub(super) fn hold_again(&self, number: u64) {
        // Lock this first, or later batches could overtake this one while it is in neither table.
        let mut held = self.held.lock();
        let Some(batch) = self.forwarded.lock().remove(&number) else {
            return;
        };
        let ForwardedBatch {
            payload,
            contexts,
            term,
            ..
        } = batch;
        let batch = Batch {
            payload,
            contexts,
            logged: true,
        };
        let position = held.partition_point(|own| own.number < number);
        held.insert(position, HeldBatch { number, batch });
        drop(held);
        // Until the new term is known, the batch would only be sent to the same node again.
        if self
            .replica
            .leadership()
            .is_some_and(|(_, now)| now != term)
        {
            self.release_held();
        }
    }

    /// Removes forwarded batches that the leader has accepted or may have accepted. It may have
    /// rejected earlier batches because it was not the leader yet. Those are held, but would now be
    /// out of order, so they are abandoned.
    pub(super) fn take_forwarded(
        &self,
        numbers: impl RangeBounds<u64>,
        which: impl Fn(&ForwardedBatch<M::Context>) -> bool,
    ) -> Vec<ForwardedBatch<M::Context>> {
        // Lock this first. While the later batches are still in `forwarded`, earlier ones are not
        // sent again.
        let mut held = self.held.lock();
        let ended: Vec<_> = self
            .forwarded
            .lock()
            .extract_if(numbers, |_, batch| which(batch))
            .collect();
        let last = ended.last().map_or(0, |(number, _)| *number);
        let end = held.partition_point(|own| own.number < last);
        let overtaken: Vec<_> = held.drain(..end).collect();
        drop(held);
        if !overtaken.is_empty() {
            tracing::info!(stream = %self.replica.stream, batches = overtaken.len(), "returned pending batches to their proposers: the leader accepted later ones");
        }
        for HeldBatch { batch, .. } in overtaken {
            self.refuse(batch.into(), Abandoned::LeadershipLost);
        }
        ended.into_iter().map(|(_, batch)| batch).collect()
    }

    /// Abandons the batches that were forwarded to this node, or to any if `None`. They may or may
    /// not be committed.
    pub(super) fn abandon_forwarded(&self, at: Option<NodeId>) {
        self.abandon_where(|batch| at.is_none_or(|node| node == batch.to));
    }

    /// Abandons the batches at former leaders whose deadline has passed.
    pub(super) fn abandon_at_former_leaders(&self) {
        let expired = self.former_leaders.lock().take_expired(Instant::now());
        for node in expired {
            self.abandon_forwarded(Some(node));
            self.stop_awaiting(node);
        }
    }

    pub(super) fn abandon_where(&self, which: impl Fn(&ForwardedBatch<M::Context>) -> bool) {
        let lost = self.take_forwarded(.., which);
        if !lost.is_empty() {
            tracing::info!(stream = %self.replica.stream, batches = lost.len(), "returned pending batches to their proposers: the leader did not respond");
        }
        for batch in lost {
            self.refuse(batch.into(), Abandoned::LeadershipLost);
        }
    }

    /// Proposes another node's batch, or replies that this node is not the leader.
    pub(super) fn propose_for(&self, from: NodeId, frame: Frame) {
        if frame.kind == LinkFrameKind::Request {
            return self.on_request(from, frame);
        }
        let number = frame.number;
        let (mut batch, leading) = (&frame.body[..], self.replica.leading_term());
        // A batch for an earlier term may have been abandoned, and later batches may have been
        // committed by another leader since.
        let is_stale = batch.try_get_u64_le().ok() != leading;
        let Some(term) = leading.filter(|_| !is_stale) else {
            // The sender may know the new leader by now.
            return self.send_outcome(from, number, &ProposalOutcome::NotLeader);
        };
        if let Err(error) =
            validation::check_size(batch, self.replica.log.disk().record_bytes_max())
        {
            validation::log_invalid(self.replica.stream, from, error);
            return self.send_outcome(from, number, &ProposalOutcome::Refused);
        }
        let proposer = Proposer::Remote { node: from, number };
        let pending = PendingProposal::new(self.this.clone(), proposer);
        let payload = frame.keep(batch);
        self.send_to_raft(ProposerRequest::Propose(
            term,
            Command {
                payload,
                proposal: Some(Arc::new(pending)),
            },
        ));
    }

    /// Reports to its proposer that a proposal has failed.
    pub(super) fn refuse(&self, proposer: Proposer<M::Context>, why: Abandoned) {
        match proposer {
            Proposer::Local { payload, contexts } => {
                self.in_flight.fetch_sub(1, Ordering::AcqRel);
                self.machine.abandon(payload, contexts, why);
                self.notify_observer();
            }
            Proposer::Request(id) => self.answer(id, ProposalOutcome::NotLeader),
            Proposer::Remote { node, number } => {
                self.send_outcome(node, number, &ProposalOutcome::Refused)
            }
        }
    }

    /// Sends another node the outcome of its batch.
    pub(super) fn send_outcome(&self, node: NodeId, number: u64, outcome: &ProposalOutcome) {
        let body = outcome.write();
        self.replica
            .send(node, LinkFrameKind::Outcome, number, &body);
    }
}
