//! Leadership transfer: a live leader makes another member the leader.
//!
//! Members refuse to vote while the lease of their leader lasts, so a transfer would normally have
//! to wait for the lease to expire. A *permit* avoids that wait:
//!
//! 1. The leader stops proposing, and no longer reports a quorum lease. It holds its own batches,
//!    defers those of other nodes, and announces the transfer, so that they keep waiting for their
//!    outcomes.
//! 2. It waits until the successor has its whole log.
//! 3. It sends the successor `TimeoutNow` with a permit, which is the current term.
//! 4. The successor starts an election and attaches the permit to its vote requests for the next
//!    term. A member votes at once if the permit names its current term and the candidate's log is
//!    at least as new as its own.
//!
//! The permit only waives the lease, which the leader has already stopped relying on. Raft's rules
//! on terms and logs still apply. If the successor has not taken over after a few leases, the
//! leader resumes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::encoding::{self, Encoded};
use super::forwarding::ProposerRequest;
use super::inbound::log_decode_error;
use super::shared::GroupState;
use super::types::{LogId, Raft};
use crate::group::NodeId;
use crate::links::{Frame, LinkFrameKind};
use crate::machine::SnapshotMachine;

/// How many leases the leader waits for its successor to take over.
const SUCCESSOR_LEASES_MAX: u32 = 3;
const POLL_EVERY: Duration = Duration::from_millis(2);

/// The term whose leader has chosen this member as its successor; 0 if there is none.
#[derive(Clone, Default)]
pub(super) struct TransferPermit(Arc<AtomicU64>);

impl TransferPermit {
    /// Returns whether the permit was given for the election of this term.
    pub(super) fn is_for(&self, term: u64) -> bool {
        let given_in = self.0.load(Ordering::Acquire);
        given_in > 0 && given_in.checked_add(1) == Some(term)
    }

    /// Forgets the permit if it was given for the election of this term.
    pub(super) fn expire(&self, term: u64) {
        let given_in = term.saturating_sub(1);
        // A permit for a later election stays.
        let _ = self
            .0
            .compare_exchange(given_in, 0, Ordering::AcqRel, Ordering::Acquire);
    }

    /// Encodes a vote request. The permit is appended if it was given for this election.
    pub(super) fn write_vote(
        &self,
        request: &VoteRequest<u64>,
    ) -> Result<Vec<u8>, postcard::Error> {
        let body = encoding::encode(request)?;
        let term = request.vote.leader_id().get_term();
        match self.is_for(term) {
            true => postcard::to_extend(&(term - 1), body),
            false => Ok(body),
        }
    }
}

/// Decodes a vote request and the term of the candidate's permit, if it has one.
pub(super) fn read_vote(body: &[u8]) -> Result<(VoteRequest<u64>, Option<u64>), postcard::Error> {
    let (request, rest) = postcard::take_from_bytes(body)?;
    Ok((Encoded::from_form(request), postcard::from_bytes(rest).ok()))
}

impl<M: SnapshotMachine> GroupState<M> {
    /// Starts a transfer to `to`, if this node is the leader and no transfer is in progress.
    pub(super) fn start_transfer(self: Arc<Self>, to: NodeId) {
        let leads = self.leading_term().is_some() && to != self.links.node();
        let Some(raft) = self.raft().filter(|_| leads) else {
            return;
        };
        if !self.transferring.swap(true, Ordering::AcqRel) {
            let runtime = self.links.runtime().clone();
            runtime.spawn(async move { self.transfer(&raft, to).await });
        }
    }

    pub(super) fn is_transferring(&self) -> bool {
        self.transferring.load(Ordering::Acquire)
    }

    /// Runs a transfer. Nothing is proposed meanwhile.
    async fn transfer(&self, raft: &Raft, to: NodeId) {
        let lease = Duration::from_millis(self.lease_ms);
        self.announce_transfer();
        let asked = self.transfer_with_permit(raft, to, lease).await;
        // If the successor does not take over, this node resumes. It must not resume too soon: a
        // successor that is only slow would overwrite the entries that are proposed here.
        let end = Instant::now() + SUCCESSOR_LEASES_MAX * lease;
        while asked && self.links.is_up(to) && self.leading_term().is_some() && Instant::now() < end
        {
            tokio::time::sleep(POLL_EVERY).await;
        }
        {
            // Clear the flag and propose the deferred batches under one lock, so that they keep
            // their order.
            let mut asked = self.deferred_proposals.lock();
            self.transferring.store(false, Ordering::Release);
            for (from, frame) in asked.drain(..) {
                self.propose_for(from, &frame);
            }
        }
        self.release_held();
    }

    /// Notifies all nodes, because non-members forward batches too.
    fn announce_transfer(&self) {
        for node in self.links.other_nodes() {
            self.links
                .send(node, LinkFrameKind::TransferNotice, self.stream, 0, &[]);
        }
    }

    /// Sends a permit to a member once it has the whole log. Returns whether it was sent.
    async fn transfer_with_permit(&self, raft: &Raft, to: NodeId, timeout: Duration) -> bool {
        let has_all = self.await_replicated(raft, to, timeout).await;
        let Some(term) = self.leading_term().filter(|_| has_all) else {
            return false;
        };
        let leave = postcard::to_stdvec(&term).unwrap_or_default();
        self.links
            .send(to, LinkFrameKind::TimeoutNow, self.stream, 0, &leave);
        true
    }

    /// Waits until a member has the whole log, without which it would not be elected. Returns false
    /// on timeout.
    async fn await_replicated(&self, raft: &Raft, member: NodeId, timeout: Duration) -> bool {
        let end = Instant::now() + timeout;
        let (taken, all_taken) = oneshot::channel();
        // Wait for threads that saw `transferring` as false and are still proposing under these
        // locks.
        drop(self.held.lock());
        drop(self.deferred_proposals.lock());
        self.send_to_raft(ProposerRequest::Barrier(taken));
        if !matches!(timeout_at(end, all_taken).await, Ok(Ok(()))) {
            return false;
        }
        let last = self.log.last_log_id();
        let metrics = raft.data_metrics();
        let replicated = || -> Option<LogId> {
            let metrics = metrics.borrow();
            *metrics.replication.as_ref()?.get(&member.0)?
        };
        while Instant::now() < end {
            if replicated() >= last {
                return true;
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        false
    }

    /// Starts an election at the leader's request. The body is the permit. Release 0.2.0 sends
    /// none, and lets its lease expire first, while it has not linked with every member.
    pub(super) fn on_timeout_now(self: Arc<Self>, from: NodeId, frame: &Frame) {
        let Some(raft) = self.raft() else { return };
        if !frame.body.is_empty() {
            match postcard::from_bytes(&frame.body) {
                Ok(term) => self.transfer_permit.0.store(term, Ordering::Release),
                Err(error) => return log_decode_error(from, &error),
            }
        }
        self.links.runtime().clone().spawn(async move {
            if !self.may_vote_for(self.log.last_log_id()).await {
                return;
            }
            if let Err(error) = raft.trigger().elect().await {
                tracing::warn!(stream = %self.stream, %error, "failed to start a leader election");
            }
        });
    }

    pub(super) fn on_transfer_request(self: Arc<Self>, from: NodeId, frame: &Frame) {
        match postcard::from_bytes(&frame.body) {
            Ok(to) => self.start_transfer(NodeId(to)),
            Err(error) => log_decode_error(from, &error),
        }
    }

    /// Accepts a candidate's vote although the leader's lease has not expired, which openraft would
    /// refuse. The permit must name this member's current term, and the candidate's log must be at
    /// least as new as its own.
    ///
    /// openraft adopts the vote of an `AppendEntries` request before it checks the previous log id.
    /// So this submits an empty request with the candidate's vote and a previous log id that never
    /// matches.
    pub(super) async fn accept_permit(&self, raft: &Raft, request: &VoteRequest<u64>, leave: u64) {
        let vote = self.log.vote();
        let follows = vote.is_some_and(|vote| vote.leader_id().get_term() == leave);
        if !follows || request.last_log_id < self.log.last_log_id() {
            return;
        }
        let beyond = LogId::new(*request.vote.leader_id(), u64::MAX - 1);
        let entries_of_nobody = AppendEntriesRequest {
            vote: request.vote,
            prev_log_id: Some(beyond),
            entries: Vec::new(),
            leader_commit: None,
        };
        if let Err(error) = raft.append_entries(entries_of_nobody).await {
            tracing::warn!(stream = %self.stream, %error, "failed to release the previous leader's lease during a leadership transfer");
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::Vote;

    use super::*;

    #[test]
    fn leave_is_shown_in_the_election_that_it_was_given_for() {
        let leave = TransferPermit::default();
        leave.0.store(4, Ordering::Release);
        let shown = |term| {
            let request = VoteRequest::new(Vote::new(term, 2), None);
            let body = leave.write_vote(&request).expect("it can be written");
            read_vote(&body).expect("it can be read")
        };
        assert_eq!(shown(5), (VoteRequest::new(Vote::new(5, 2), None), Some(4)));
        assert_eq!(shown(6).1, None);
    }
}
