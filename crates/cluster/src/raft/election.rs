//! The election timer, with pre-vote. It replaces openraft's own timer.
//!
//! openraft draws its election timeout only once per start, so two members with nearly equal
//! timeouts could split the vote forever. Also, a partitioned member would keep raising its term
//! and depose a healthy leader when it returns.
//!
//! Here the timeout is drawn anew each time. When a member has had no contact with a leader for
//! that long, it first sends a *pre-vote*, which changes no term and writes nothing to any disk. A
//! member grants it only if it has not heard from a leader within the lease either, and the
//! sender's log is at least as new as its own. The real election starts only if a majority grants
//! the pre-vote.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::ServerState;
use rand::RngExt;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::bootstrap::Bootstrap;
use super::encoding;
use super::non_member;
use super::options::RaftTimeouts;
use super::replica::Replica;
use super::types::{LogId, Raft};
use crate::group::NodeId;
use crate::links::LinkFrameKind;

/// How often the timer checks for leader contact and for its timeout.
const POLL_EVERY: Duration = Duration::from_millis(50);
/// The timeout doubles after each failed election, at most this many times, in case a disk needs
/// longer to sync a vote than an election lasts.
const BACKOFF_DOUBLINGS_MAX: u32 = 4;

/// Draws a new random timeout for each wait.
struct ElectionTimeout {
    times: RaftTimeouts,
    failed_elections: u32,
}

impl ElectionTimeout {
    /// The timeout after contact with a leader. It is longer than the leader's lease.
    fn after_leader_contact(&mut self) -> Duration {
        self.failed_elections = 0;
        let RaftTimeouts {
            heartbeat_ms,
            election_ms_min,
            election_ms_max,
            ..
        } = self.times;
        let spread = rand::rng().random_range(0..=election_ms_max - election_ms_min);
        Duration::from_millis(election_ms_max + heartbeat_ms + spread)
    }

    /// The timeout of a leader that is deposed and then hears from no successor.
    ///
    /// It is short, because the cause is usually a candidate that was a moment too late and now
    /// lacks this leader's first entry, so it cannot win. If there is a successor, the pre-vote
    /// fails.
    fn after_leading(&mut self) -> Duration {
        self.failed_elections = 0;
        self.after_pre_vote()
    }

    /// The timeout before a failed election is repeated.
    fn after_election(&mut self) -> Duration {
        let RaftTimeouts {
            election_ms_min,
            election_ms_max,
            ..
        } = self.times;
        let drawn = rand::rng().random_range(election_ms_min..=election_ms_max);
        let doubled = self.failed_elections.min(BACKOFF_DOUBLINGS_MAX);
        self.failed_elections += 1;
        Duration::from_millis(drawn << doubled)
    }

    /// The timeout before a failed pre-vote is repeated.
    fn after_pre_vote(&self) -> Duration {
        let RaftTimeouts {
            heartbeat_ms,
            election_ms_min,
            ..
        } = self.times;
        Duration::from_millis(rand::rng().random_range(heartbeat_ms..=election_ms_min))
    }
}

/// Returns whether the nodes are a majority of each voter set. A joint consensus has two sets.
///
/// A majority of all voters together is not enough. Members that have one could never win, and their
/// elections would keep the term ahead of the member that can.
fn is_quorum(voter_sets: &[BTreeSet<u64>], nodes: &BTreeSet<u64>) -> bool {
    voter_sets
        .iter()
        .all(|voters| voters.intersection(nodes).count() * 2 > voters.len())
}

/// Starts this member's elections, and decides on the pre-votes of others.
pub(super) struct Election {
    replica: Arc<Replica>,
    bootstrap: Arc<Bootstrap>,
    /// Has one more reference for each vote request that this member has not answered yet.
    open_votes: Arc<()>,
}

impl Election {
    pub(super) fn new(replica: Arc<Replica>, bootstrap: Arc<Bootstrap>) -> Self {
        Self {
            replica,
            bootstrap,
            open_votes: Arc::default(),
        }
    }

    /// Keeps this member from starting an election until the result is dropped. Hold it while a vote
    /// request waits for openraft, which may be waiting for the disk. An election that is queued
    /// behind that request would depose the candidate just after voting for it.
    pub(super) fn postpone(&self) -> Arc<()> {
        Arc::clone(&self.open_votes)
    }

    /// Starts elections when they are due, until the group is dropped.
    pub(super) async fn run_timer(election: Weak<Self>, raft: Raft, times: RaftTimeouts) {
        let metrics = raft.server_metrics();
        let mut timeout = ElectionTimeout {
            times,
            failed_elections: 0,
        };
        let mut since = Instant::now();
        let mut wait = timeout.after_pre_vote();
        let mut next_poll = Instant::now();
        loop {
            // Wake at the exact timeout too, or members that started together would pre-vote on the
            // same tick.
            sleep_until(next_poll.min(since + wait)).await;
            let Some(election) = election.upgrade() else {
                return;
            };
            let Self {
                replica,
                bootstrap,
                open_votes,
            } = &*election;
            non_member::resolve_tail_if_removed(replica, bootstrap, &raft).await;
            bootstrap.check_caught_up_as_leader().await;
            next_poll = replica.links.next_tick(POLL_EVERY);
            let (leads, membership) = {
                let metrics = metrics.borrow();
                let membership = Arc::clone(&metrics.membership_config);
                (metrics.state == ServerState::Leader, membership)
            };
            let voter_sets = membership.membership().get_joint_config();
            let contact = replica
                .last_contact
                .get()
                .filter(|contact| *contact > since);
            let is_voter = voter_sets
                .iter()
                .any(|voters| voters.contains(&replica.node().0));
            if leads || contact.is_some() || !is_voter {
                since = contact.unwrap_or_else(Instant::now);
                wait = if leads && contact.is_none() {
                    timeout.after_leading()
                } else {
                    timeout.after_leader_contact()
                };
                continue;
            }
            if since.elapsed() < wait {
                continue;
            }
            since = Instant::now();
            let (last, vote) = (replica.log.last_log_id(), replica.log.vote());
            // Its log may lack the entry that removed it from the group.
            let should_campaign = replica.members().contains(&replica.node().0)
                && bootstrap.may_vote_for(last).await
                && election.pre_vote(voter_sets, times).await
                // It may have voted for another candidate meanwhile, whom an election would depose.
                && replica.log.vote() == vote
                && Arc::strong_count(open_votes) == 1;
            wait = if should_campaign {
                tracing::info!(stream = %replica.stream, "starting an election: no leader has been heard from");
                if raft.trigger().elect().await.is_err() {
                    return;
                }
                timeout.after_election()
            } else {
                timeout.after_pre_vote()
            };
        }
    }

    /// Runs a pre-vote. Returns whether this member would win an election.
    async fn pre_vote(self: &Arc<Self>, voter_sets: &[BTreeSet<u64>], times: RaftTimeouts) -> bool {
        let here = self.replica.node();
        let voters: BTreeSet<u64> = voter_sets.iter().flatten().copied().collect();
        let Ok(request) = encoding::encode(&self.replica.log.last_log_id()) else {
            return false;
        };
        let request: Arc<[u8]> = request.into();
        let time_limit = Duration::from_millis(times.election_ms_min);
        let (replies, mut received) = mpsc::channel(voters.len().max(1));
        for node in voters.iter().copied().map(NodeId).filter(|n| *n != here) {
            let (this, request, replies) = (Arc::clone(self), request.clone(), replies.clone());
            self.replica.links.runtime().spawn(async move {
                let call = this.replica.call(node, LinkFrameKind::PreVote, &request);
                let reply = timeout(time_limit, call).await;
                let is_granted = matches!(reply, Ok(Ok(reply)) if reply.first() == Some(&1));
                // The receiver is gone if enough others have replied.
                let _ = replies.send((node, is_granted)).await;
            });
        }
        drop(replies);
        let mut granted = BTreeSet::from([here.0]);
        while !is_quorum(voter_sets, &granted) {
            match received.recv().await {
                Some((node, is_granted)) => granted.extend(is_granted.then_some(node.0)),
                None => return false,
            }
        }
        true
    }

    /// Returns whether this member grants a pre-vote to one whose log ends at `last`.
    pub(super) async fn grants_pre_vote(&self, last: Option<LogId>) -> bool {
        self.would_vote_for(last) && self.bootstrap.may_vote_for(last).await
    }

    fn would_vote_for(&self, last: Option<LogId>) -> bool {
        let leads = self.replica.leading_term().is_some() && self.replica.has_lease();
        let lease = Duration::from_millis(self.replica.lease_ms);
        let contact = self.replica.last_contact.get();
        let has_leader = contact.is_some_and(|contact| contact.elapsed() <= lease);
        !leads && !has_leader && last >= self.replica.log.last_log_id()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joint_consensus_needs_a_majority_of_both_voter_sets() {
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2])];
        assert!(is_quorum(&joint, &BTreeSet::from([1, 2])));
        assert!(!is_quorum(&joint, &BTreeSet::from([2, 3])));
        assert!(is_quorum(&joint[..1], &BTreeSet::from([2, 3])));
        assert!(!is_quorum(&joint[..1], &BTreeSet::from([2])));
    }
}
