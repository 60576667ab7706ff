//! A leader that lets another member lead, while all of them live.
//!
//! Members vote for nobody as long as they hear from a leader. So the leader gives *leave* to the one that
//! is to follow it: a candidate that shows it is voted for at once. Where a member does not know of that,
//! the leader falls silent for as long as the others wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::forwarding::Step;
use super::inbound::garbled;
use super::shared::Shared;
use super::types::{LogId, Raft};
use crate::group::NodeId;
use crate::links::{Frame, Kind, Skill};
use crate::machine::SnapshotMachine;

/// Beyond the lease, for heartbeats that were under way.
const SILENCE_MARGIN: Duration = Duration::from_millis(50);
/// How long the next leader is waited for.
const SUCCESSOR_LEASES_MAX: u32 = 3;
const LOOK_EVERY: Duration = Duration::from_millis(2);

/// The term whose leader lets this member follow it; 0 is none.
#[derive(Clone, Default)]
pub(super) struct Leave(Arc<AtomicU64>);

impl Leave {
    /// The question for a vote; behind it the term of the leader that gave leave for this very election.
    pub(super) fn write_vote(
        &self,
        request: &VoteRequest<u64>,
    ) -> Result<Vec<u8>, postcard::Error> {
        let body = postcard::to_stdvec(request)?;
        let term = self.0.load(Ordering::Acquire);
        match term > 0 && term.checked_add(1) == Some(request.vote.leader_id().get_term()) {
            true => postcard::to_extend(&term, body),
            false => Ok(body),
        }
    }
}

/// The question for a vote, and of which term's leader the candidate has leave.
pub(super) fn read_vote(body: &[u8]) -> Result<(VoteRequest<u64>, Option<u64>), postcard::Error> {
    let (request, rest) = postcard::take_from_bytes(body)?;
    Ok((request, postcard::from_bytes(rest).ok()))
}

impl<M: SnapshotMachine> Shared<M> {
    /// Begins to let another member lead, if this one does.
    pub(super) fn hand_over(self: Arc<Self>, to: NodeId) {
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

    /// Lets another member lead. Nothing is proposed meanwhile.
    async fn transfer(&self, raft: &Raft, to: NodeId) {
        let lease = Duration::from_millis(self.lease_ms);
        self.announce_parting();
        let asked = match self.all_know_leave() {
            true => self.give_leave(raft, to, lease).await,
            false => self.fall_silent(raft, to, lease).await,
        };
        // It may not want to lead; then this node goes on. Not too soon: one that is only slow would undo what is
        // proposed here from then on.
        let end = Instant::now() + SUCCESSOR_LEASES_MAX * lease;
        while asked && self.links.is_up(to) && self.leading_term().is_some() && Instant::now() < end
        {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        raft.runtime_config().heartbeat(true);
        {
            // Either all are proposed or none, so that they keep their order.
            let mut asked = self.asked.lock();
            self.transferring.store(false, Ordering::Release);
            for (from, frame) in asked.drain(..) {
                self.propose_for(from, &frame);
            }
        }
        self.release_held();
    }

    /// Nodes that are no members send batches, too.
    fn announce_parting(&self) {
        let others = self.links.other_nodes().into_iter();
        for node in others.filter(|node| self.links.has(*node, Skill::Partings)) {
            self.links.send(node, Kind::Parting, self.stream, 0, &[]);
        }
    }

    fn all_know_leave(&self) -> bool {
        let members = self.members().into_iter().map(NodeId);
        let mut others = members.filter(|node| *node != self.links.node());
        others.all(|node| self.links.has(node, Skill::Leaves))
    }

    /// Asks a member to lead at once. Answers whether it could win.
    async fn give_leave(&self, raft: &Raft, to: NodeId, patience: Duration) -> bool {
        let has_all = self.has_all(raft, to, patience).await;
        let Some(term) = self.leading_term().filter(|_| has_all) else {
            return false;
        };
        let leave = postcard::to_stdvec(&term).unwrap_or_default();
        self.links.send(to, Kind::Elect, self.stream, 0, &leave);
        true
    }

    /// Asks a member to lead once nobody waits for this one.
    async fn fall_silent(&self, raft: &Raft, to: NodeId, lease: Duration) -> bool {
        raft.runtime_config().heartbeat(false);
        tokio::time::sleep(lease + SILENCE_MARGIN).await;
        self.links.send(to, Kind::Elect, self.stream, 0, &[]);
        true
    }

    /// Waits until a member has the whole log; who has less is not elected.
    async fn has_all(&self, raft: &Raft, member: NodeId, patience: Duration) -> bool {
        let end = Instant::now() + patience;
        let (taken, all_taken) = oneshot::channel();
        // Whoever saw that nothing is handed over has let go of these by now.
        drop(self.held.lock());
        drop(self.asked.lock());
        self.hand_to_raft(Step::Tell(taken));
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
            tokio::time::sleep(LOOK_EVERY).await;
        }
        false
    }

    /// The leader wants this member to lead; with a term, it has given leave.
    pub(super) fn on_elect(self: Arc<Self>, from: NodeId, frame: &Frame) {
        let Some(raft) = self.raft() else { return };
        if !frame.body.is_empty() {
            match postcard::from_bytes(&frame.body) {
                Ok(term) => self.leave.0.store(term, Ordering::Release),
                Err(error) => return garbled(from, &error),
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

    pub(super) fn on_hand_over(self: Arc<Self>, from: NodeId, frame: &Frame) {
        match postcard::from_bytes(&frame.body) {
            Ok(to) => self.hand_over(NodeId(to)),
            Err(error) => garbled(from, &error),
        }
    }

    /// Gives the vote to a candidate that has leave of the leader whom this member follows, or of this member,
    /// and knows as much: openraft would refuse it, since the leader lives.
    ///
    /// It takes the vote of whoever sends entries, before it looks whether they follow its own. These never
    /// do, and there are none.
    pub(super) async fn let_go_of_leader(
        &self,
        raft: &Raft,
        request: &VoteRequest<u64>,
        leave: u64,
    ) {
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
        let leave = Leave::default();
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
