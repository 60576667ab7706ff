//! The election timer. When it expires, openraft runs a pre-vote, and an election if a majority
//! grants that.
//!
//! openraft's own timer is off, because it cannot ask whether this member may campaign, and does not
//! back off for a slow disk.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use rand::RngExt;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::non_member;
use super::options::RaftTimeouts;
use super::replica::next_change;
use super::shared::GroupState;
use super::terms;
use super::types::{NOBODY, Raft, Vote, leader_id};
use crate::links::TickGrid;
use crate::machine::SnapshotMachine;

/// How often the timer checks for leader contact and for its timeout, unless the group is idle.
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

impl<M: SnapshotMachine> GroupState<M> {
    /// Starts elections when they are due, until the group is dropped.
    pub(super) async fn run_election_timer(group: Weak<Self>, raft: Raft, times: RaftTimeouts) {
        let metrics = raft.server_metrics();
        let mut timeout = ElectionTimeout {
            times,
            failed_elections: 0,
        };
        let mut since = Instant::now();
        let mut wait = timeout.after_pre_vote();
        let mut next_poll = Instant::now();
        // The candidate that this member becomes if its last pre-vote succeeds.
        let mut candidate = None;
        // Set while this member leads an idle group, so that it notices at once when it is deposed.
        let mut role_change: Option<BoxFuture<'static, bool>> = None;
        loop {
            // Wake at the exact timeout too, or members that started together would pre-vote on the
            // same tick.
            let wake_at = next_poll.min(since + wait);
            let mut led_until = None;
            if let Some(change) = role_change.take() {
                if timeout_at(wake_at, change).await == Ok(false) {
                    return;
                }
                led_until = Some(Instant::now());
            } else {
                sleep_until(wake_at).await;
            }
            let Some(this) = group.upgrade() else {
                return;
            };
            let (replica, bootstrap) = (&this.replica, &this.bootstrap);
            let voted = replica.log.vote().map(|vote| vote.leader_id);
            if candidate.take_if(|own| Some(*own) == voted).is_some() {
                tracing::info!(stream = %replica.stream, "starting an election: no leader has been heard from");
                wait = timeout.after_election();
            }
            non_member::resolve_tail_if_removed(replica, bootstrap, &raft).await;
            bootstrap.check_caught_up_as_leader().await;
            next_poll = replica.links.next_tick(POLL_EVERY);
            let change = next_change(&raft);
            let (leads, membership) = {
                let metrics = metrics.borrow_watched();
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
            // A leader that has removed itself steps down once that is committed.
            if leads
                && !is_voter
                && raft
                    .trigger()
                    .refresh_server_state(None, None)
                    .await
                    .is_err()
            {
                return;
            }
            let is_settled = if leads {
                is_voter
            } else {
                !is_voter || this.has_recent_contact()
            };
            if is_settled
                && !bootstrap.is_behind()
                && replica.applied_index() >= replica.log.last_index()
            {
                // The timeout counts from the contact, and not from the poll that finds it.
                next_poll = replica.links.next_tick(TickGrid::IDLE_PERIOD);
                role_change = leads.then(|| change.boxed());
            }
            if leads || contact.is_some() || !is_voter {
                candidate = None;
                since = contact.unwrap_or_else(Instant::now);
                wait = if leads && contact.is_none() {
                    timeout.after_leading()
                } else {
                    timeout.after_leader_contact()
                };
                continue;
            }
            since = led_until.unwrap_or(since);
            if since.elapsed() < wait {
                continue;
            }
            (since, wait) = (Instant::now(), timeout.after_pre_vote());
            if !this.may_campaign().await {
                continue;
            }
            if bootstrap.lacks_generation()
                || !bootstrap.has_skipped_terms() && bootstrap.may_lack_terms().await
            {
                if this.skip_terms(&raft).await.is_none() {
                    return;
                }
                // While a leader's lease lasts, as it does after a start, openraft refuses the new term.
                if replica.log.vote().map(|vote| vote.leader_id) != voted {
                    wait = Duration::ZERO;
                }
                continue;
            }
            // This waits while openraft syncs a vote, so that pre-votes do not pile up.
            let Ok(vote) = raft.with_raft_state(|state| *state.vote_ref()).await else {
                return;
            };
            // It may have voted for another candidate meanwhile, whom an election would depose.
            let has_voted = voted.is_some_and(|voted| voted != vote.leader_id);
            if !has_voted && !this.has_recent_contact() && Arc::strong_count(&this.open_votes) == 1
            {
                candidate = Some(leader_id(vote.leader_id.term + 1, replica.node().0));
                if raft.trigger().elect(true).await.is_err() {
                    return;
                }
            }
        }
    }

    /// Moves this member to a much later term (`terms`). Returns `None` if openraft has stopped.
    pub(super) async fn skip_terms(&self, raft: &Raft) -> Option<()> {
        let term = self.replica.logged_term();
        let generation = terms::generation(term) + u64::from(self.bootstrap.lacks_generation());
        // openraft has no call that sets a term, so this is a vote for no node.
        let vote = Vote::new(terms::after_lost_ones(term, generation), NOBODY);
        let request = VoteRequest::new(vote, self.replica.log.last_log_id());
        raft.vote(request).await.map(drop).ok()
    }

    /// Returns whether this member has heard from a leader, or granted a vote, within the lease.
    pub(super) fn has_recent_contact(&self) -> bool {
        let contact = self.replica.last_contact.get();
        contact.is_some_and(|contact| contact.elapsed() <= self.replica.lease)
    }
}
