//! Renews this node's metadata lease, and derives from it whether the node may serve.
//!
//! While a node was paused or partitioned, queues may have been declared and bound, and permissions
//! revoked. A node is in one of three states:
//!
//! - *Up to date*: it holds a lease (`grant`). It has applied every acknowledged change, because a
//!   change waits for all nodes that may hold a lease (`barrier`).
//! - *Catching up*: it holds no lease, and client requests wait.
//! - *Cut off*: it has failed to get a lease for [`CATCHING_UP_MAX`]. It serves from its local
//!   copy, but does not confirm publishes that a missed change could have routed differently.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::{NodeId, ReplicaGroup, Skill};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::grant::LEASE;
use crate::base::wait::until;
use crate::replication::Replication;
use crate::replication::protocol::Wire;

const ASK_EVERY: Duration = Duration::from_millis(250);
/// How long client requests wait for a lease. That is enough for two elections, and shorter than
/// the time that clients wait for a reply.
const CATCHING_UP_MAX: Duration = Duration::from_secs(4);

/// If the log has not been applied up to the index of a grant within this time, the grant is
/// dropped and a new one is requested.
const ANSWER_KEPT: Duration = Duration::from_secs(20);

/// This node's metadata lease.
pub(in crate::replication) struct UpToDate {
    /// The instant that the timestamps in lease requests are relative to.
    began: Instant,
    knowledge: Mutex<Knowledge>,
    /// A copy of `LeaseState::is_cut_off`, so that the publish path needs no lock.
    is_cut_off: AtomicBool,
    news: Notify,
}

#[derive(Default)]
struct Knowledge {
    looked_at: Option<Instant>,
    /// The start of the latest lease. Every change that was committed by then has been applied
    /// here.
    as_of: Option<Instant>,
    to_apply: Option<Answer>,
    /// How long the node has been trying to get a lease without success.
    in_vain: Duration,
}

/// A grant that takes effect once this node has applied the log up to `last_index`.
struct Answer {
    asked_at: Instant,
    last_index: u64,
    term: u64,
}

impl Default for UpToDate {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            knowledge: Mutex::default(),
            is_cut_off: AtomicBool::new(false),
            news: Notify::new(),
        }
    }
}

impl Knowledge {
    /// Updates the state with the current time, applied index and term.
    fn look(&mut self, now: Instant, applied_index: u64, term: u64) {
        if let Some(answer) = self.to_apply.take_if(|own| own.last_index <= applied_index) {
            self.as_of = self.as_of.max(Some(answer.asked_at));
        }
        // Drop a grant that is too old or from another term, because the next leader's log may be
        // shorter.
        self.to_apply
            .take_if(|own| own.term != term || now >= own.asked_at + ANSWER_KEPT);
        let before = self.looked_at.replace(now).unwrap_or(now);
        self.in_vain = match self.is_younger(LEASE, now) {
            true => Duration::ZERO,
            // Cap the step, because a paused process was not trying in the meantime.
            false => self.in_vain + (now - before).min(ASK_EVERY),
        };
    }

    fn is_younger(&self, than: Duration, now: Instant) -> bool {
        self.as_of.is_some_and(|as_of| now < as_of + than)
    }

    /// Returns whether a lease request is due. A node that has not caught up with its last grant
    /// requests no more, because changes would have to wait for a lease that it cannot use.
    fn wants_to_ask(&self, now: Instant) -> bool {
        self.to_apply.is_none() && !self.is_younger(ASK_EVERY, now)
    }

    fn is_cut_off(&self) -> bool {
        self.in_vain >= CATCHING_UP_MAX
    }
}

impl UpToDate {
    fn look(&self, applied_index: u64, term: u64) {
        let mut knowledge = self.knowledge.lock();
        knowledge.look(Instant::now(), applied_index, term);
        let is_cut_off = knowledge.is_cut_off();
        let was_cut_off = self.is_cut_off.swap(is_cut_off, Ordering::AcqRel);
        drop(knowledge);
        self.news.notify_waiters();
        match (was_cut_off, is_cut_off) {
            (false, true) => tracing::warn!(
                "metadata lease expired; rejecting confirmed publishes routed by bindings until \
                 this node catches up"
            ),
            (true, false) => {
                tracing::info!("metadata lease renewed; this node is up to date again")
            }
            _ => {}
        }
    }
}

impl Replication {
    /// Returns whether the metadata leader is reachable and runs a release without this capability.
    pub(super) fn metadata_leader_lacks(&self, skill: Skill) -> bool {
        let leader = self.metadata().and_then(|metadata| metadata.leader());
        leader.is_some_and(|leader| self.links.is_up(leader) && !self.links.has(leader, skill))
    }

    /// Returns whether this node holds a lease, and so has applied every change that any node has
    /// acknowledged.
    pub(crate) fn is_up_to_date(&self) -> bool {
        !self.is_catching_up() && !self.is_cut_off()
    }

    /// Returns whether the client requests received so far must wait for
    /// [`Replication::wait_for_lease`].
    pub(crate) fn is_catching_up(&self) -> bool {
        let knowledge = self.up_to_date.knowledge.lock();
        !knowledge.is_younger(LEASE, Instant::now()) && !knowledge.is_cut_off()
    }

    /// Waits until the node is up to date or cut off, which takes at most [`CATCHING_UP_MAX`].
    pub(crate) async fn caught_up(&self) {
        until(&self.up_to_date.news, || !self.is_catching_up()).await;
    }

    /// Returns whether the node serves although it may have missed changes.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.up_to_date.is_cut_off.load(Ordering::Acquire)
    }

    /// Updates the lease state, and sends a lease request if one is due. Called on each tick.
    pub(in crate::replication) fn tend_knowledge(&self) {
        let Some(status) = self.metadata().map(|metadata| metadata.status()) else {
            return;
        };
        let (own, now) = (&self.up_to_date, Instant::now());
        own.look(status.applied_index, status.term);
        let wants_to_ask = own.knowledge.lock().wants_to_ask(now);
        let Some(leader) = status.leader.filter(|_| wants_to_ask) else {
            return;
        };
        let asked_ms = (now - own.began).as_millis() as u64;
        if leader == self.me() {
            self.asked_how_far(leader, asked_ms);
        } else if self.metadata_leader_lacks(Skill::Relays) {
            // A leader that runs an older release grants no leases, so this node serves without
            // one, as that release did.
            self.heard_how_far(leader, asked_ms, 0);
        } else {
            self.say(leader, &Wire::HowFar { asked_ms });
        }
    }

    /// Handles a lease grant from the metadata leader.
    pub(in crate::replication) fn heard_how_far(
        &self,
        from: NodeId,
        asked_ms: u64,
        last_index: u64,
    ) {
        let Some(status) = self.metadata().map(|metadata| metadata.status()) else {
            return;
        };
        let own = &self.up_to_date;
        let asked_at = own.began + Duration::from_millis(asked_ms);
        if asked_at > Instant::now() || status.leader != Some(from) {
            // Either the request was sent before this node restarted, or the sender is not the
            // current leader and its log may never be committed.
            return;
        }
        let answer = Answer {
            asked_at,
            last_index,
            term: status.term,
        };
        own.knowledge.lock().to_apply.get_or_insert(answer);
        own.look(status.applied_index, status.term);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told_of_seven(asked_at: Instant) -> Knowledge {
        Knowledge {
            to_apply: Some(Answer {
                asked_at,
                last_index: 7,
                term: 1,
            }),
            ..Knowledge::default()
        }
    }

    #[test]
    fn what_was_asked_counts_once_the_log_is_applied_so_far_and_not_for_long() {
        let asked = Instant::now();
        let mut knowledge = told_of_seven(asked);
        knowledge.look(asked, 6, 1);
        assert!(!knowledge.is_younger(LEASE, asked));
        knowledge.look(asked, 7, 1);
        assert!(knowledge.is_younger(LEASE, asked));
        assert!(!knowledge.is_younger(LEASE, asked + LEASE));
    }

    #[test]
    fn who_lags_asks_no_more_for_long_or_before_there_is_another_leader() {
        let now = Instant::now();
        let mut knowledge = told_of_seven(now);
        knowledge.look(now, 6, 1);
        assert!(!knowledge.wants_to_ask(now));
        knowledge.look(now, 6, 2);
        assert!(knowledge.wants_to_ask(now));
        let mut knowledge = told_of_seven(now);
        knowledge.look(now + ANSWER_KEPT, 6, 1);
        assert!(knowledge.wants_to_ask(now + ANSWER_KEPT));
    }

    #[test]
    fn a_node_is_cut_off_by_trying_in_vain_and_not_by_standing_still() {
        let began = Instant::now();
        let mut knowledge = told_of_seven(began);
        knowledge.look(began, 7, 1);
        let woken = began + 10 * CATCHING_UP_MAX;
        knowledge.look(woken, 7, 1);
        assert!(!knowledge.is_cut_off());
        let looks = (1..).map(|look| look * ASK_EVERY);
        for after in looks.take_while(|after| *after <= CATCHING_UP_MAX) {
            knowledge.look(woken + after, 7, 1);
        }
        assert!(knowledge.is_cut_off());
    }
}
