//! [`Replica`], which every part of a replica group uses: the log, the links and openraft. It
//! answers queries about the term, the leader and the members, and knows no state machine.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{Instant as _, ServerState};
use serde::Serialize;
use storage::LogStreamId;
use tokio::time::{Instant, timeout};

use super::announcement::{AnnouncedLeader, NonMemberView};
use super::crash_start::FirstReportedCommit;
use super::latest::Latest;
use super::lease::{FollowerAcks, LastContact};
use super::log::RaftLog;
use super::spare_members::SpareMembers;
use super::types::{LogId, Raft, TypeConfig};
use super::validation::Accepted;
use crate::group::NodeId;
use crate::links::{LinkFrameKind, Links, Unreachable};

/// While a leader's requests come faster than this, [`next_change`] polls instead of waking for each.
/// A new vote ends the pause, so only a follower's view of the members is that late.
const BUSY_POLL_EVERY: Duration = Duration::from_millis(50);

pub(super) struct Replica {
    pub(super) stream: LogStreamId,
    pub(super) links: Arc<Links>,
    pub(super) log: RaftLog,
    /// Held from the validation of a leader's request until openraft has handled it, so that the
    /// log does not change in between.
    pub(super) changing_log: Arc<tokio::sync::Mutex<Accepted>>,
    /// Held while a follower sets or removes its `behind` mark, or relies on it.
    pub(super) marking_behind: tokio::sync::Mutex<()>,
    pub(super) raft: Latest<Raft>,
    /// The leader lease. After this long without replies from a majority, another member may be the
    /// leader.
    pub(super) lease: Duration,
    pub(super) last_contact: LastContact,
    pub(super) non_member: NonMemberView,
    pub(super) followers: FollowerAcks,
    spare_members: SpareMembers,
    /// See `RaftGroup::keep_learners`.
    pub(super) keeps_learners: AtomicBool,
    pub(super) closed: AtomicBool,
    pub(super) applied_index: AtomicU64,
    pub(super) first_reported_commit: FirstReportedCommit,
    /// The machine index that the state machine's checkpoints cover.
    pub(super) covered: AtomicU64,
}

impl Replica {
    pub(super) fn new(links: Arc<Links>, log: RaftLog, lease_ms: u64, covered: u64) -> Self {
        Self {
            stream: log.stream(),
            links,
            log,
            changing_log: Arc::default(),
            marking_behind: tokio::sync::Mutex::default(),
            raft: Latest::new(),
            lease: Duration::from_millis(lease_ms),
            last_contact: LastContact::default(),
            non_member: NonMemberView::default(),
            followers: FollowerAcks::default(),
            spare_members: SpareMembers::default(),
            keeps_learners: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            applied_index: AtomicU64::new(covered),
            first_reported_commit: FirstReportedCommit::default(),
            covered: AtomicU64::new(covered),
        }
    }

    /// Returns the term of the stored vote, or 0 if there is none.
    pub(super) fn logged_term(&self) -> u64 {
        self.log.vote().map_or(0, |vote| vote.leader_id.term)
    }

    pub(super) fn node(&self) -> NodeId {
        self.links.node()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    pub(super) fn keeps_learners(&self) -> bool {
        self.keeps_learners.load(Ordering::Acquire)
    }

    pub(super) fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    /// Sends a frame of this group. It is lost if the link is down.
    pub(super) fn send(&self, to: NodeId, kind: LinkFrameKind, number: u64, body: &[u8]) {
        self.links.send(to, kind, self.stream, number, body);
    }

    /// Sends a request of this group and waits for the reply.
    pub(super) async fn call(
        &self,
        to: NodeId,
        kind: LinkFrameKind,
        body: &[u8],
    ) -> Result<Bytes, Unreachable> {
        self.links.call(to, kind, self.stream, body).await
    }

    pub(super) fn reply<T: Serialize>(&self, to: NodeId, number: u64, reply: &T) {
        match postcard::to_vec(reply) {
            Ok(body) => self.send(to, LinkFrameKind::Reply, number, &body),
            Err(error) => tracing::error!(%error, "failed to encode a reply to another node"),
        }
    }

    pub(super) async fn initialize(&self, raft: &Raft, members: &[NodeId]) -> Result<(), String> {
        let here = self.node();
        if !members.contains(&here) || self.log.last_index() > 0 {
            return Ok(());
        }
        let members: BTreeSet<u64> = members.iter().map(|node| node.0).collect();
        match raft.initialize(members).await {
            Ok(()) => Ok(()),
            // Another member initialized the group first, and its entries have already arrived.
            Err(error) if self.log.last_index() > 0 => {
                tracing::debug!(%error, "replica group was already initialized by another node");
                Ok(())
            }
            Err(error) => match raft.is_initialized().await {
                Ok(true) => Ok(()),
                // A candidate asked for a vote first, and will send its entries.
                _ if raft.metrics().borrow_watched().current_term > 0 => Ok(()),
                _ => Err(error.to_string()),
            },
        }
    }

    pub(super) fn raft(&self) -> Option<Raft> {
        self.raft.get().cloned()
    }

    /// Returns the term in which this node is the leader, according to openraft.
    pub(super) fn leading_term(&self) -> Option<u64> {
        let metrics = self.raft.get()?.server_metrics();
        leading_term_of(&metrics.borrow_watched())
    }

    pub(super) fn term(&self) -> u64 {
        let Some(raft) = self.raft.get() else {
            return 0;
        };
        let metrics = raft.server_metrics();
        metrics.borrow_watched().vote.leader_id.term
    }

    /// Returns the last applied entry if it is of this term. Then everything that earlier terms
    /// committed is applied too.
    pub(super) fn applied_in(&self, term: u64) -> Option<LogId> {
        let applied = self
            .raft
            .get()?
            .data_metrics()
            .borrow_watched()
            .last_applied;
        applied.filter(|last| last.leader_id.term == term)
    }

    /// Returns whether a majority has replied to this leader within the lease, according to
    /// openraft's metrics. The others elect no leader before the lease expires.
    pub(super) fn has_lease(&self) -> bool {
        let Some(raft) = self.raft.get() else {
            return false;
        };
        let acked_at = raft.data_metrics().borrow_watched().last_quorum_acked;
        // An only voter gets no replies.
        acked_at.is_none_or(|at| at.elapsed() < self.lease) || self.has_lease_now()
    }

    /// Returns the last entry that a member has acknowledged, if this node leads.
    pub(super) fn matched(&self, member: NodeId) -> Option<LogId> {
        let metrics = self.raft.get()?.data_metrics();
        *metrics
            .borrow_watched()
            .replication
            .as_ref()?
            .get(&member.0)?
    }

    /// Records that a member has acknowledged entries, and returns whether it is spare.
    pub(super) fn record_reply(&self, member: NodeId, last: LogId) -> bool {
        let Some(raft) = self.raft.get() else {
            return false;
        };
        let members = Arc::clone(&raft.server_metrics().borrow_watched().membership_config);
        let sets = &members.membership().get_joint_config()[..];
        self.spare_members
            .on_reply(member.0, last, self.node().0, sets)
    }

    /// Returns whether this leader could transfer its leadership to a member that has the log.
    pub(super) fn can_succeed(&self, member: NodeId) -> bool {
        member != self.node()
            && self.links.is_responsive(member)
            && !self.followers.declines(member.0, self.term())
    }

    /// Returns the round trip that a batch of this node takes first: to the leader, or from the
    /// leader to its nearest majority.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        let leader = self.leader()?;
        if leader != self.node() {
            return self.links.fastest_round_trip(leader);
        }
        let members = self.members();
        let others = members
            .iter()
            .filter_map(|node| self.links.fastest_round_trip(NodeId(*node)));
        let mut times = Vec::from_iter(others.chain([Duration::ZERO]));
        times.sort_unstable();
        times.get(members.len() / 2).copied()
    }

    /// As `has_lease`, but exact at the time of the call. See `lease`.
    pub(super) fn has_lease_now(&self) -> bool {
        let Some(metrics) = self.raft.get().map(Raft::server_metrics) else {
            return false;
        };
        let metrics = metrics.borrow_watched();
        let Some(term) = leading_term_of(&metrics) else {
            return false;
        };
        let members = &metrics.membership_config;
        let (leader, lease) = (self.node().0, self.lease);
        // During a membership change, both voter sets need a majority.
        let mut sets = members.membership().get_joint_config().iter();
        sets.all(|voters| self.followers.has_quorum(voters, leader, term, lease))
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        self.leadership().map(|(leader, _)| leader)
    }

    /// Returns the leader and its term.
    pub(super) fn leadership(&self) -> Option<(NodeId, u64)> {
        let metrics = self.raft.get()?.server_metrics();
        let (leader, term) = {
            let metrics = metrics.borrow_watched();
            // The metrics name a new leader before they have its vote.
            let voted = metrics.vote.leader_id;
            (
                metrics.current_leader.filter(|node| *node == voted.node_id),
                voted.term,
            )
        };
        match self.non_member.leader(term) {
            Some(AnnouncedLeader { leader, term, .. }) => Some((leader, term)),
            None => leader.map(|leader| (NodeId(leader), term)),
        }
    }

    pub(super) fn members(&self) -> BTreeSet<u64> {
        let Some(raft) = self.raft.get() else {
            return BTreeSet::new();
        };
        let metrics = raft.server_metrics();
        let own = Arc::clone(&metrics.borrow_watched().membership_config);
        let voters: BTreeSet<u64> = own.membership().voter_ids().collect();
        // Use the announcement only if it is not older than the log: this node may have been added
        // since.
        if let Some(announced) = self.non_member.leader(self.term())
            && announced
                .committed
                .is_none_or(|last| Some(last) >= *own.log_id())
        {
            return announced.members;
        }
        match self.non_member.last_members() {
            last_announced if !last_announced.is_empty() && !voters.contains(&self.node().0) => {
                last_announced
            }
            _ => voters,
        }
    }
}

fn leading_term_of(metrics: &RaftServerMetrics<TypeConfig>) -> Option<u64> {
    (metrics.state == ServerState::Leader).then_some(metrics.vote.leader_id.term)
}

/// Returns a future that completes when the role, the vote, the leader or the members differ from
/// what they are now. Its result is false if openraft has stopped.
pub(super) fn next_change(raft: &Raft) -> impl Future<Output = bool> + Send + use<> {
    // The metrics also change with each request of a leader.
    let summary = |metrics: &RaftServerMetrics<TypeConfig>| {
        let members_at = *metrics.membership_config.log_id();
        (
            metrics.state,
            metrics.vote,
            metrics.current_leader,
            members_at,
        )
    };
    let mut votes = raft.watch_vote_progress();
    let voted = votes.get();
    let mut metrics = raft.server_metrics();
    let before = summary(&metrics.borrow_and_update());
    async move {
        let mut busy_until = Instant::now();
        while metrics.changed().await.is_ok() {
            let now = summary(&metrics.borrow_watched());
            if now != before {
                return now.0 != ServerState::Shutdown;
            }
            if Instant::now() < busy_until {
                // Whatever ends the pause, the metrics tell what has happened.
                let new_vote = votes.wait_until(move |vote| *vote != voted);
                let _ = timeout(BUSY_POLL_EVERY, new_vote).await;
            }
            busy_until = Instant::now() + BUSY_POLL_EVERY;
        }
        false
    }
}
