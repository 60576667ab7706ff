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
//! 4. If the successor still follows the sender in that term, it starts an election and attaches
//!    the permit to its vote requests. A member votes at once if the permit names its current term
//!    and the candidate's log is at least as new as its own.
//! 5. If the successor has not taken over after a few leases, the leader *voids* the permit: it
//!    steps down and uses the permit itself, to be elected in a new term.
//!
//! # Why this is safe
//!
//! A permit only waives a lease. Raft's rules on terms and logs still apply, so the one danger is a
//! leader that relies on a waived lease. No rule below depends on the time that anything takes.
//!
//! - A leader that has sent a permit reports no lease and proposes nothing for the rest of that
//!   term. A restart ends the term too (`RaftLogState::resign`).
//! - A permit is of no use against a later leader. That leader reports a lease only once a majority
//!   has its first entry, and these members refuse a candidate that lacks it. A successor that has
//!   the entry has left the permit's term, and ignores `TimeoutNow`. It checks this and starts its
//!   election under `changing_log`, so it acknowledges no leader in between.
//! - A successor that missed the new term campaigns in the term after the permit's. The leader
//!   skips that term, so the late candidate is outvoted and deposes nobody.
//! - The leader voids the permit only while a majority replies to it. If it raised its term while
//!   it is cut off, it would depose the next leader when it returns.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::VoteRequest;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::pending::ProposerRequest;
use super::shared::GroupState;
use super::transfer_state::{Permit, write_timeout_now};
use super::types::{LogId, Raft, Vote};
use super::workarounds::forged;
use crate::group::NodeId;
use crate::links::LinkFrameKind;
use crate::machine::SnapshotMachine;

/// How many leases the leader waits for its successor to take over.
const SUCCESSOR_LEASES_MAX: u32 = 3;
/// How many leases the leader waits for its own writes, before it waits for its successor's.
const OWN_WRITES_LEASES_MAX: u32 = 3;
const POLL_EVERY: Duration = Duration::from_millis(2);
/// How often a leader that has to void its permit checks for a majority.
const MAJORITY_POLL_EVERY: Duration = Duration::from_millis(50);

impl<M: SnapshotMachine> GroupState<M> {
    /// Starts a transfer to `to`, if this node is the leader and no transfer is in progress.
    pub(super) fn start_transfer(self: Arc<Self>, to: NodeId) {
        let leads = self.replica.leading_term().is_some() && to != self.replica.node();
        let Some(raft) = self.replica.raft().filter(|_| leads) else {
            return;
        };
        if self.transfer.try_begin() {
            let runtime = self.replica.links.runtime().clone();
            runtime.spawn(async move { self.run_transfer(&raft, to).await });
        }
    }

    /// Runs a transfer. Nothing is proposed meanwhile.
    async fn run_transfer(&self, raft: &Raft, to: NodeId) {
        let lease = Duration::from_millis(self.replica.lease_ms);
        self.announce_transfer();
        if let Some(term) = self.send_permit(raft, to, lease).await {
            let end = Instant::now() + SUCCESSOR_LEASES_MAX * lease;
            while self.replica.links.is_up(to) && self.leads_in(term) && Instant::now() < end {
                tokio::time::sleep(POLL_EVERY).await;
            }
            while self.leads_in(term) && !self.replica.has_lease_now() {
                tokio::time::sleep(MAJORITY_POLL_EVERY).await;
            }
            if self.leads_in(term) {
                self.void_permit(raft, term).await;
            }
            // A stopped openraft still reports this node as the leader, so the flag must stay.
            if self.replica.is_closed() {
                return;
            }
        }
        self.transfer
            .end(|from, frame| self.propose_for(from, frame));
        self.release_held();
    }

    /// Returns whether the group runs and this node is its leader in this term.
    fn leads_in(&self, term: u64) -> bool {
        self.replica.leading_term() == Some(term) && !self.replica.is_closed()
    }

    /// Ends the term in which this node gave a permit, and campaigns with that permit. Returns only
    /// when this node no longer leads in that term.
    async fn void_permit(&self, raft: &Raft, term: u64) {
        let may_campaign = self.bootstrap.may_campaign().await;
        let _changing = self.replica.changing_log.lock().await;
        // The successor's vote request may have arrived by now.
        let is_unused =
            self.replica.log.vote() == Some(Vote::new_committed(term, self.replica.node().0));
        if is_unused {
            tracing::warn!(stream = %self.replica.stream, "leadership transfer failed: the successor did not take over; starting a new term");
            // openraft starts no election on a leader. A vote for nobody makes it step down, and
            // outvotes every candidate of the successor's term.
            self.adopt_vote(raft, forged::vote_for_nobody(term + 1))
                .await;
        }
        while self.leads_in(term) {
            tokio::time::sleep(POLL_EVERY).await;
        }
        // The state machine must step down however soon the election ends.
        self.update_machine_role(&mut self.lock_role());
        if is_unused && may_campaign {
            self.campaign(raft, Permit::for_leader(term)).await;
        }
    }

    /// Starts an election with a permit. The caller holds `changing_log`.
    async fn campaign(&self, raft: &Raft, permit: Permit) {
        self.transfer.permit().set(permit);
        if let Err(error) = raft.trigger().elect().await {
            tracing::warn!(stream = %self.replica.stream, %error, "failed to start a leader election");
        }
    }

    /// Notifies all nodes, because non-members forward batches too.
    fn announce_transfer(&self) {
        for node in self.replica.links.other_nodes() {
            self.replica
                .send(node, LinkFrameKind::TransferNotice, 0, &[]);
        }
    }

    /// Sends a permit to a member once it has the whole log. Returns the permit's term if it
    /// may have been sent.
    async fn send_permit(&self, raft: &Raft, to: NodeId, timeout: Duration) -> Option<u64> {
        let has_all = self.await_replicated(raft, to, timeout).await;
        let term = self.replica.leading_term().filter(|_| has_all)?;
        let body = write_timeout_now(term).ok()?;
        self.replica.send(to, LinkFrameKind::TimeoutNow, 0, &body);
        Some(term)
    }

    /// Waits until a member has the whole log, without which it would not be elected. Returns false
    /// on timeout.
    async fn await_replicated(&self, raft: &Raft, member: NodeId, timeout: Duration) -> bool {
        let end = Instant::now() + timeout;
        let (taken, all_taken) = oneshot::channel();
        // Wait for threads that saw no transfer in progress and are still proposing.
        drop(self.held.lock());
        self.transfer.wait_for_proposer();
        self.send_to_raft(ProposerRequest::Barrier(taken));
        if !matches!(timeout_at(end, all_taken).await, Ok(Ok(()))) {
            return false;
        }
        let last = self.replica.log.last_log_id();
        // The member's acknowledgements count only once this node has written the entries, which
        // on a slow disk can take longer than `timeout`.
        let own_writes = self.replica.log.parallel_writes();
        let written = own_writes.wait_until_written(last.map_or(0, |id| id.index));
        let written_by = Instant::now() + OWN_WRITES_LEASES_MAX * timeout;
        if timeout_at(written_by, written).await.is_err() {
            return false;
        }
        let end = Instant::now() + timeout;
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
        tracing::warn!(stream = %self.replica.stream, successor = member.0, replicated = replicated().map(|id| id.index), last = last.map(|id| id.index),
            "leadership transfer failed: the successor lacks entries");
        false
    }

    /// Starts an election at the leader's request, unless the permit's term is over.
    pub(super) fn obey_timeout_now(self: Arc<Self>, from: NodeId, term: u64) {
        let Some(raft) = self.replica.raft() else {
            return;
        };
        self.replica.links.runtime().clone().spawn(async move {
            if !self.bootstrap.may_campaign().await {
                return;
            }
            let _changing = self.replica.changing_log.lock().await;
            // Unlike the log's vote, this includes an election that was triggered a moment ago.
            let Ok(vote) = raft.with_raft_state(|state| *state.vote_ref()).await else {
                return;
            };
            if let Some(permit) = Permit::for_successor(vote, from, term) {
                self.campaign(&raft, permit).await;
            }
        });
    }

    /// Accepts a candidate's vote although the leader's lease has not expired, which openraft would
    /// refuse. The permit must name this member's current term, and the candidate's log must be at
    /// least as new as its own.
    pub(super) async fn accept_permit(&self, raft: &Raft, request: &VoteRequest<u64>, term: u64) {
        let _changing = self.replica.changing_log.lock().await;
        let vote = self.replica.log.vote();
        let follows = vote.is_some_and(|vote| vote.leader_id().get_term() == term);
        if follows && request.last_log_id >= self.replica.log.last_log_id() {
            self.adopt_vote(raft, request.vote).await;
        }
    }

    /// Makes openraft adopt a vote that is higher than its own, regardless of the lease.
    async fn adopt_vote(&self, raft: &Raft, vote: Vote) {
        if let Err(error) = raft.append_entries(forged::vote_adoption(vote)).await {
            tracing::warn!(stream = %self.replica.stream, %error, "failed to release the previous leader's lease during a leadership transfer");
        }
    }
}
