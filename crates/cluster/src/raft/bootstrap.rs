//! Bootstrap: decides what a member with an empty log may do. Such a member is *blank*. Either its
//! group is new, or it has lost its disk, and it cannot tell which without asking the others.
//!
//! # A member that lost its disk
//!
//! Raft is safe only if members remember their votes and the entries that they acknowledged. A
//! member that has forgotten its entries could help elect a leader that lacks a committed one. A
//! member that has forgotten its vote could acknowledge entries from a deposed leader.
//!
//! So a blank member sends a *probe* to the others, who reply with their last entry and their vote.
//! If the group has a history, the member durably marks itself as *behind*. While it is behind:
//!
//! - It follows a leader only if all other members reply and none has a higher vote. A later leader
//!   that it once voted for would be known to one of them. Once any election in which it may have voted
//!   is over, that leader and a majority of members that are not behind are enough.
//! - It votes for a candidate only if all other members reply and none has a newer log than the
//!   candidate. The candidate then has every entry that any member still has.
//!
//! The mark is removed when the member has applied the log up to an entry that the leader committed
//! in its own term, and a few seconds have passed since its start.
//!
//! # A new group
//!
//! A member initializes the group only after it has seen *all* other members blank. A majority is
//! not enough, because the missing member may hold the data that the others lost.
//!
//! The last member to finish probing may find the group already running, just as if it had lost its
//! disk. To tell the cases apart, each start has a random *incarnation*, and members remember the
//! incarnations with which they initialized the group. A member whose current incarnation is among
//! them has forgotten nothing, and votes at once.
//!
//! Nodes that join a running cluster could be configured as the only members of a group, and would
//! find each other blank. So only the *initial members* of the group that spans all nodes may
//! initialize other groups.
//!
//! # A group that is added later
//!
//! All nodes mark themselves as behind in it. One of them, which the caller must choose so that
//! there is no second, *founds* it as its only member once no node has an entry of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout};

use super::crash_start::{CrashStart, LastStop};
use super::encoding;
use super::replica::Replica;
use super::terms;
use super::types::{LogId, Raft, TypeConfig, Vote};
use crate::group::NodeId;
use crate::links::{Frame, LinkFrameKind};

/// The first byte of a probe from a blank member; one that is catching up sends an empty probe. The
/// sender's incarnation follows.
const FROM_BLANK: u8 = 1;
/// Stands for a member that sent no incarnation, or several different ones. It matches no real one.
const UNKNOWN_INCARNATION: u64 = 0;
const PROBE_EVERY: Duration = Duration::from_millis(200);
/// How long members may be missing before a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a message from this member's previous incarnation may still be on its way to the
/// leader. A member that is behind does not vote for this long after its start.
pub const STALE_MESSAGE_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a node that is configured as the only member waits for connections from other nodes,
/// which may know it from before.
const LISTEN_FOR: Duration = Duration::from_millis(2_500);

/// Whether this node is an initial member of a group. It is set once the node has found that out.
#[derive(Debug, Clone, Default)]
pub struct InitialMemberFlag(Arc<SetOnce<bool>>);

/// A member's last entry and vote, as it reports them to a probe.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct LogSummary {
    #[serde(with = "encoding")]
    last: Option<LogId>,
    #[serde(with = "encoding")]
    vote: Option<Vote>,
}

impl LogSummary {
    /// Returns whether the group has been active, or `node` has been a candidate. If `node` is
    /// blank nevertheless, it has lost its disk.
    fn shows_history_of(&self, node: NodeId) -> bool {
        // Entry 0 is the initial membership. Entry 1 exists only once a leader was elected.
        let has_had_leader = self.last.is_some_and(|last| last.index > 0);
        let candidate = self.vote.map(|vote| vote.leader_id.node_id);
        has_had_leader || candidate == Some(node.0)
    }
}

/// The reply to a probe.
struct ProbeReply {
    from: NodeId,
    log: LogSummary,
    info: IncarnationInfo,
    /// The members that the sender knows; empty if it did not send them.
    members: BTreeSet<u64>,
    /// The incarnations with which the group was initialized, as far as the sender knows.
    incarnations: BTreeMap<u64, u64>,
    standing: Standing,
}

/// The part of a probe reply that says what its sender knows of elections.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Standing {
    /// Whether the sender remembers all its votes.
    may_vote: bool,
    /// The voters in its log: two sets during a change of members, and otherwise one.
    voter_sets: Vec<BTreeSet<u64>>,
    /// Whether the sender has known a leader since its start.
    has_had_leader: bool,
}

/// Returns whether the replies show that no leader has been elected after the one with this vote. Any
/// majority that had elected one would share a member with the majority that has replied.
fn is_confirmed_by_majority(replies: &[ProbeReply], vote: Vote) -> bool {
    let standing_of = |node: u64| {
        let reply = replies.iter().find(|reply| reply.from.0 == node)?;
        Some(&reply.standing)
    };
    let has_majority = |voters: &BTreeSet<u64>| {
        let intact = voters.iter().filter_map(|node| standing_of(*node));
        intact.filter(|standing| standing.may_vote).count() * 2 > voters.len()
    };
    let leader = standing_of(vote.leader_id.node_id)
        .filter(|leader| leader.may_vote && !leader.voter_sets.is_empty());
    leader.is_some_and(|leader| leader.voter_sets.iter().all(has_majority))
        && replies.iter().all(|reply| reply.log.vote <= Some(vote))
}

/// Returns whether the nodes that did not reply are no longer members: every reply lists the
/// members, and each of those has replied or is the asker. No leader can be elected without one of
/// them. With `keeps_learners`, some of the replies may come from nodes that do not vote.
fn all_members_replied(replies: &[ProbeReply], sender: NodeId, keeps_learners: bool) -> bool {
    let has_replied =
        |node: &u64| *node == sender.0 || replies.iter().any(|reply| reply.from.0 == *node);
    let is_voter = |reply: &ProbeReply| reply.members.contains(&reply.from.0);
    let agrees = |reply: &ProbeReply| {
        let may_be_learner = keeps_learners && !reply.members.is_empty();
        (is_voter(reply) || may_be_learner) && reply.members.iter().all(has_replied)
    };
    replies.iter().any(is_voter) && replies.iter().all(agrees)
}

/// Returns whether any vote is for a later leader that a log ending at `last` does not know, even
/// as a member. The group then continues on other nodes, and these members have only dropped the
/// entries that removed them (see `non_member`).
fn has_moved_on(
    mut votes: impl Iterator<Item = Vote>,
    last: Option<LogId>,
    members: &BTreeSet<u64>,
) -> bool {
    let known_term = last.map_or(0, |last| last.leader_id.term);
    !members.is_empty()
        && votes.any(|vote| {
            vote.committed
                && vote.leader_id.term > known_term
                && !members.contains(&vote.leader_id.node_id)
        })
}

/// The part of a probe reply that concerns incarnations.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct IncarnationInfo {
    incarnation: u64,
    /// Whether the replying member initialized the group after seeing the probe's sender blank, in
    /// the incarnation that the probe names.
    initialized_with_sender: bool,
}

/// What a member may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Participation {
    /// It may vote and lead.
    Full = 0,
    /// It is still finding out whether the group has a history.
    Probing = 1,
    /// It receives entries, and votes only after probing all other members.
    Behind = 2,
}

/// The first commit index that a member has heard of once stale messages were no longer possible. In
/// a busy group each request has a higher one, so a member might never have applied the latest.
#[derive(Default)]
struct CatchUpTarget(Mutex<Option<u64>>);

impl CatchUpTarget {
    /// Returns whether the target is among the first `applied` entries. If so, it is forgotten.
    fn is_reached(&self, commit_index: Option<u64>, applied: u64) -> bool {
        let mut target = self.0.lock();
        *target = target.or(commit_index);
        target.take_if(|index| applied > *index).is_some()
    }
}

/// What this member knows of its own incarnation and those of the others.
struct Incarnations {
    /// Distinguishes this start from an earlier one whose disk was lost.
    own: u64,
    /// The members that were seen blank, with their incarnations.
    blank: Mutex<BTreeMap<NodeId, u64>>,
    /// The incarnations with which the group was initialized, by this member or by the one that it
    /// learned them from.
    initial: OnceLock<BTreeMap<NodeId, u64>>,
}

impl Incarnations {
    fn new() -> Self {
        Self {
            own: rand::random_range(UNKNOWN_INCARNATION + 1..=u64::MAX),
            blank: Mutex::default(),
            initial: OnceLock::new(),
        }
    }

    /// Records a probe from another member, and returns the incarnation data for the reply.
    fn handle_probe(&self, from: NodeId, probe: &[u8]) -> IncarnationInfo {
        let sender = decode_blank_probe(probe);
        if let Some(incarnation) = sender {
            self.record_blank(from, incarnation);
        }
        let known = self.initial.get().and_then(|initial| initial.get(&from));
        IncarnationInfo {
            incarnation: self.own,
            initialized_with_sender: known
                .is_some_and(|known| *known != UNKNOWN_INCARNATION && sender == Some(*known)),
        }
    }

    fn record_blank(&self, node: NodeId, incarnation: u64) {
        let mut blank = self.blank.lock();
        let known = blank.entry(node).or_insert(incarnation);
        if *known != incarnation {
            // It may have initialized the group in one incarnation and forgotten that in the other.
            *known = UNKNOWN_INCARNATION;
        }
    }

    /// Returns the members that have not been seen blank yet. If there are none, records their
    /// current incarnations as those with which the group is initialized.
    fn missing(&self, others: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let blank = self.blank.lock();
        let mut missing = others.clone();
        missing.retain(|node| !blank.contains_key(node));
        if missing.is_empty() {
            self.initial.get_or_init(|| blank.clone());
        }
        missing
    }
}

/// Decides whether this member may initialize its group, vote, and follow a leader.
pub(super) struct Bootstrap {
    replica: Arc<Replica>,
    participation: AtomicU8,
    since: Instant,
    catch_up: CatchUpTarget,
    crash_start: CrashStart,
    /// This member's term at its start.
    first_term: u64,
    /// The initial members from the configuration, because an empty log names none.
    configured_members: BTreeSet<NodeId>,
    /// The leader that this member may follow while it is behind, because no member knew a later
    /// one.
    approved_leader: Mutex<Option<Vote>>,
    incarnations: Incarnations,
    initial_member: InitialMemberFlag,
    /// Whether this member must no longer initialize the group with the configured members.
    is_stopped: AtomicBool,
}

impl Bootstrap {
    pub(super) fn new(
        replica: Arc<Replica>,
        is_blank: bool,
        behind: bool,
        last_stop: LastStop,
        configured_members: &[NodeId],
    ) -> Self {
        let participation = match (behind, is_blank) {
            (true, _) => Participation::Behind,
            (false, true) => Participation::Probing,
            (false, false) => Participation::Full,
        };
        Self {
            first_term: replica.logged_term(),
            replica,
            participation: AtomicU8::new(participation as u8),
            since: Instant::now(),
            catch_up: CatchUpTarget::default(),
            crash_start: CrashStart::new(match participation {
                Participation::Full => last_stop,
                Participation::Probing | Participation::Behind => LastStop::Clean,
            }),
            configured_members: configured_members.iter().copied().collect(),
            approved_leader: Mutex::default(),
            incarnations: Incarnations::new(),
            is_stopped: AtomicBool::new(false),
            initial_member: InitialMemberFlag(Arc::new(SetOnce::new_with(
                (participation != Participation::Probing)
                    .then_some(participation == Participation::Full),
            ))),
        }
    }

    pub(super) fn initial_member(&self) -> &InitialMemberFlag {
        &self.initial_member
    }

    /// See `RaftGroup::stop_initializing`.
    pub(super) fn stop_initializing(&self) {
        self.is_stopped.store(true, Ordering::Release);
    }

    pub(super) fn may_vote(&self) -> bool {
        self.participation.load(Ordering::Acquire) == Participation::Full as u8
            && !self.replica.links.is_stale()
    }

    pub(super) fn is_behind(&self) -> bool {
        self.participation.load(Ordering::Acquire) == Participation::Behind as u8
    }

    /// Call once this member's log is the whole history of the group.
    pub(super) fn allow_voting(&self) {
        self.set(Participation::Full);
    }

    fn set(&self, participation: Participation) {
        self.participation
            .store(participation as u8, Ordering::Release);
        // Only the first result counts.
        let _ = self
            .initial_member
            .0
            .set(participation == Participation::Full);
    }

    /// Finds out whether this blank member is starting a new group or returning to an existing one,
    /// and sets its participation accordingly.
    pub(super) async fn run(
        self: Arc<Self>,
        raft: Raft,
        members: Vec<NodeId>,
        prerequisite: Option<InitialMemberFlag>,
    ) {
        let others: BTreeSet<NodeId> = members
            .iter()
            .copied()
            .filter(|node| *node != self.replica.node())
            .collect();
        let may_initialize = members.contains(&self.replica.node())
            && self.may_initialize(others.is_empty(), prerequisite).await;
        if !may_initialize && !self.replica.is_closed() {
            return self
                .mark_behind("this node is not an initial member of the replica group")
                .await;
        }
        let mut has_warned = false;
        while !self.replica.is_closed() {
            if self.is_stopped.load(Ordering::Acquire) {
                return self
                    .mark_behind("this member waits for the replica group to be founded")
                    .await;
            }
            let probe = encode_blank_probe(self.incarnations.own);
            let replies = self.probe(others.iter().copied(), &probe).await;
            let here = self.replica.node();
            let initialized = replies
                .iter()
                .find(|reply| reply.info.initialized_with_sender);
            let mut summaries = replies.iter().map(|reply| reply.log);
            let has_history = self.replica.non_member.leader(0).is_some()
                || summaries.any(|summary| summary.shows_history_of(here));
            if initialized.is_none() && has_history {
                self.mark_behind(
                    "this member has an empty log, but the replica group already exists",
                )
                .await;
                return;
            }
            for reply in &replies {
                self.incarnations
                    .record_blank(reply.from, reply.info.incarnation);
            }
            if let Some(ProbeReply { incarnations, .. }) = initialized {
                // Keep them, because the last member to probe may reach only this one.
                let incarnations = incarnations
                    .iter()
                    .map(|(node, incarnation)| (NodeId(*node), *incarnation));
                self.incarnations
                    .initial
                    .get_or_init(|| incarnations.collect());
                // The current or future leader has the first entries, so there is nothing to
                // initialize.
                self.set(Participation::Full);
                return;
            }
            let missing = self.incarnations.missing(&others);
            if missing.is_empty() {
                if let Err(error) = self.replica.initialize(&raft, &members).await {
                    tracing::warn!(stream = %self.replica.stream, error, "failed to initialize a replica group");
                }
                self.set(Participation::Full);
                return;
            }
            if !has_warned && self.since.elapsed() > WARN_AFTER {
                has_warned = true;
                tracing::warn!(stream = %self.replica.stream, ?missing,
                    "waiting for all initial members to connect before starting a replica group \
                     for the first time");
            }
            sleep(PROBE_EVERY).await;
        }
    }

    /// Returns whether this node may initialize the group if it finds all members blank.
    async fn may_initialize(
        &self,
        is_only_member: bool,
        prerequisite: Option<InitialMemberFlag>,
    ) -> bool {
        let is_initial_member = match &prerequisite {
            Some(flag) => *flag.0.wait().await,
            None => !is_only_member,
        };
        if is_initial_member || !is_only_member {
            return is_initial_member;
        }
        // There is no other member to probe, but the group may have grown since it was created
        // here.
        while !self.replica.is_closed() {
            sleep(LISTEN_FOR).await;
            let others = self.replica.links.other_nodes();
            let replies = self.probe(others.iter().copied(), &[]).await;
            if self.is_stopped.load(Ordering::Acquire)
                || replies
                    .iter()
                    .any(|reply| reply.log.shows_history_of(self.replica.node()))
            {
                break;
            }
            // A node that knows that it joined later needs a reply from every node.
            if prerequisite.is_none() || replies.len() == others.len() {
                return true;
            }
        }
        false
    }

    /// Initializes the group with this node as its only member, unless a node has an entry of it.
    pub(super) async fn found(&self, others: &[NodeId]) -> Result<(), String> {
        let Some(raft) = self.replica.raft() else {
            return Ok(());
        };
        if !self.is_behind() || !self.replica.log.is_blank() {
            return Ok(());
        }
        let replies = self.probe(others.iter().copied(), &[]).await;
        if replies.iter().any(|reply| reply.log.last.is_some()) {
            return Ok(());
        }
        if replies.len() < others.len() {
            return Err("not all nodes replied".to_owned());
        }
        let logged = self.replica.log.set_behind(false).await;
        logged.map_err(|error| error.to_string())?;
        self.replica
            .initialize(&raft, &[self.replica.node()])
            .await?;
        self.set(Participation::Full);
        Ok(())
    }

    pub(super) async fn mark_behind(&self, why: &str) {
        self.catch_up.0.lock().take();
        self.set(Participation::Behind);
        tracing::info!(stream = %self.replica.stream, "{why}; it will not vote until it has caught up");
        if let Err(error) = self.replica.log.set_behind(true).await {
            tracing::error!(stream = %self.replica.stream, %error, "failed to record that this member is behind");
        }
    }

    /// Replies to a probe from another member.
    pub(super) fn on_probe(&self, from: NodeId, frame: &Frame) {
        let summary = LogSummary {
            last: self.replica.log.last_log_id(),
            vote: self.replica.log.vote(),
        };
        let is_unknown =
            decode_blank_probe(&frame.body).is_some() && !self.configured_members.contains(&from);
        if is_unknown && !summary.shows_history_of(from) {
            // A reply would let it initialize a group with this node, which is not configured for
            // that.
            return;
        }
        let info = self.incarnations.handle_probe(from, &frame.body);
        let incarnations = self.incarnations.initial.get().into_iter().flatten();
        let incarnations =
            BTreeMap::from_iter(incarnations.map(|(node, incarnation)| (node.0, *incarnation)));
        let standing = Standing {
            may_vote: self.may_vote(),
            has_had_leader: self.has_had_leader(),
            voter_sets: self
                .replica
                .log
                .inspect(|log| log.members().get_joint_config().clone()),
        };
        self.replica.reply(
            from,
            frame.number,
            &(
                summary,
                info,
                self.replica.members(),
                incarnations,
                standing,
            ),
        );
    }

    /// Probes these members and returns the replies that arrive in time.
    async fn probe(&self, nodes: impl Iterator<Item = NodeId>, body: &[u8]) -> Vec<ProbeReply> {
        let calls = nodes.map(|from| async move {
            let call = self.replica.call(from, LinkFrameKind::Probe, body);
            let reply = timeout(PROBE_TIMEOUT, call).await.ok()?.ok()?;
            let (summary, info, members, incarnations, standing) =
                postcard::from_bytes(&reply).ok()?;
            Some(ProbeReply {
                from,
                log: summary,
                info,
                members,
                incarnations,
                standing,
            })
        });
        let replies = futures::future::join_all(calls).await;
        replies.into_iter().flatten().collect()
    }

    /// Returns the votes of those nodes that reply in time.
    pub(super) async fn votes_of(&self, nodes: Vec<NodeId>) -> BTreeMap<u64, Option<Vote>> {
        let replies = self.probe(nodes.into_iter(), &[]).await;
        BTreeMap::from_iter(replies.iter().map(|reply| (reply.from.0, reply.log.vote)))
    }

    /// Returns whether this member may vote for a candidate whose log ends at `last`. If it is
    /// behind, it may only if all other members reply and none has a newer log.
    pub(super) async fn may_vote_for(&self, last: Option<LogId>) -> bool {
        self.crash_start.on_vote_request(Instant::now());
        self.may_elect(last).await
    }

    async fn may_elect(&self, last: Option<LogId>) -> bool {
        if self.may_vote() {
            return !self.may_lack_last_write() || self.may_vote_after_crash(last).await;
        }
        if !self.is_behind() {
            return false;
        }
        let Some(summaries) = self.probe_all().await else {
            return false;
        };
        let votes = summaries.iter().filter_map(|summary| summary.vote);
        summaries.iter().all(|summary| summary.last <= last)
            && !has_moved_on(
                votes.chain(self.replica.log.vote()),
                last,
                &self.replica.members(),
            )
    }

    /// Returns whether this member has crashed, and has not caught up since.
    pub(super) fn may_lack_last_write(&self) -> bool {
        let committed = self.replica.first_reported_commit.get();
        self.crash_start
            .applies(self.replica.log.last_log_id(), committed)
    }

    /// Returns whether this member must begin a new generation of terms before it gives the vote that was
    /// just allowed.
    pub(super) fn lacks_generation(&self) -> bool {
        self.crash_start.passes_over_tail()
            && self.may_lack_last_write()
            && terms::generation(self.replica.logged_term()) == terms::generation(self.first_term)
    }

    /// Returns whether terms have been skipped since this member's start.
    pub(super) fn has_skipped_terms(&self) -> bool {
        self.replica.logged_term() >= self.first_term + terms::SKIPPED_MIN
    }

    async fn may_vote_after_crash(&self, last: Option<LogId>) -> bool {
        let mut others = Vec::from_iter(self.replica.members().into_iter().map(NodeId));
        others.retain(|node| *node != self.replica.node());
        // The probe of a silent member would outlast the candidate's request.
        let asked = others.iter().copied();
        let asked = asked.filter(|node| self.replica.links.is_responsive(*node));
        let replies = self.probe(asked, &[]).await;
        let logs = Vec::from_iter(replies.iter().map(|reply| reply.log.last));
        self.crash_start
            .allows(last, &logs, others.len(), Instant::now())
    }

    fn has_had_leader(&self) -> bool {
        self.replica.first_reported_commit.get().is_some() || self.replica.leading_term().is_some()
    }

    /// Returns whether a majority has just started, and a member is missing. They may all have been restored
    /// from volume snapshots, and that member may have terms that they have forgotten.
    pub(super) async fn may_lack_terms(&self) -> bool {
        let has_history = self
            .replica
            .log
            .last_log_id()
            .is_some_and(|last| last.index > 0);
        if !has_history || self.has_had_leader() {
            return false;
        }
        let members = self.replica.members();
        let others = members.iter().copied().map(NodeId);
        let mut asked = Vec::from_iter(others.filter(|node| *node != self.replica.node()));
        asked.retain(|node| self.replica.links.is_responsive(*node));
        if asked.len() + 1 >= members.len() {
            return false;
        }
        let replies = self.probe(asked.into_iter(), &[]).await;
        let has_just_started = |reply: &ProbeReply| !reply.standing.has_had_leader;
        (replies.len() + 1) * 2 > members.len() && replies.iter().all(has_just_started)
    }

    /// Returns whether this member may vote for itself.
    pub(super) async fn may_campaign(&self) -> bool {
        self.may_elect(self.replica.log.last_log_id()).await
    }

    /// Returns whether this member may accept and acknowledge entries from the leader with this
    /// vote. Its acknowledgement counts towards the majority.
    pub(super) async fn may_follow(&self, vote: Vote) -> bool {
        if self.may_vote() || *self.approved_leader.lock() == Some(vote) {
            return true;
        }
        if !self.is_behind() {
            // The `behind` mark is not logged yet. After a crash, the accepted entries would look
            // like its complete history.
            return false;
        }
        if self.is_non_member_for(vote) {
            // It is not a member, so any vote that it has forgotten did not count.
            *self.approved_leader.lock() = Some(vote);
            return true;
        }
        // An election in which this member voted before it lost its disk may still be open.
        let may_skip_members = self.since.elapsed() >= STALE_MESSAGE_TIME_MAX;
        let (replies, is_complete) = self.probe_members().await;
        let is_approved = is_complete && replies.iter().all(|reply| reply.log.vote <= Some(vote))
            || may_skip_members && is_confirmed_by_majority(&replies, vote);
        if is_approved {
            *self.approved_leader.lock() = Some(vote);
        }
        is_approved
    }

    /// Returns whether the leader with this vote has announced that this node is not a member.
    fn is_non_member_for(&self, vote: Vote) -> bool {
        let announced = self.replica.non_member.leader(vote.leader_id.term);
        announced.is_some_and(|announced| {
            vote.leader_id.node_id == announced.leader.0
                && !announced.members.contains(&self.replica.node().0)
        })
    }

    /// Probes all other members. Returns `None` if one of them does not reply.
    async fn probe_all(&self) -> Option<Vec<LogSummary>> {
        let (replies, is_complete) = self.probe_members().await;
        is_complete.then(|| replies.into_iter().map(|reply| reply.log).collect())
    }

    /// Probes all other members. Returns the replies, and whether none is missing.
    async fn probe_members(&self) -> (Vec<ProbeReply>, bool) {
        let here = self.replica.node();
        let mut others: BTreeSet<NodeId> = self.replica.members().into_iter().map(NodeId).collect();
        let knows_no_members = others.is_empty();
        if knows_no_members {
            // The log lacks even the first entry, and there may be no leader to send it.
            others.clone_from(&self.configured_members);
        }
        others.remove(&here);
        if others.is_empty() {
            // This node was the only initial member.
            others.extend(self.replica.links.other_nodes());
        }
        let mut replies = self.probe(others.iter().copied(), &[]).await;
        if knows_no_members || replies.len() < others.len() {
            // The membership may have changed since it was configured or backed up.
            let named = replies
                .iter()
                .flat_map(|reply| &reply.members)
                .copied()
                .map(NodeId);
            let further =
                Vec::from_iter(named.filter(|node| *node != here && others.insert(*node)));
            replies.extend(self.probe(further.into_iter(), &[]).await);
        }
        let all = !others.is_empty() && replies.len() == others.len();
        // A removed member may never reply, and the entry that removes it is not accepted until
        // this check passes.
        let all = all || all_members_replied(&replies, here, self.replica.keeps_learners());
        (replies, all)
    }

    /// Checks whether a member that was elected while behind has caught up. No other leader will
    /// send it a commit index.
    pub(super) async fn check_caught_up_as_leader(&self) {
        if self.crash_start.is_active() && self.replica.leading_term().is_some() {
            self.crash_start.end();
        }
        if self.is_behind() {
            let applied = self
                .replica
                .leading_term()
                .and_then(|term| self.replica.applied_in(term));
            self.check_caught_up(applied.map(|last| last.index)).await;
        }
    }

    /// Removes the `behind` mark if the log is applied up to a commit index of the leader.
    pub(super) async fn check_caught_up(&self, commit_index: Option<u64>) {
        if !self.is_behind() || self.since.elapsed() < STALE_MESSAGE_TIME_MAX {
            return;
        }
        let applied = self.replica.applied_index();
        if !self.catch_up.is_reached(commit_index, applied) {
            return;
        }
        match self.replica.log.set_behind(false).await {
            Ok(()) => {
                tracing::info!(stream = %self.replica.stream, "this member has caught up and can vote");
                self.set(Participation::Full);
            }
            Err(error) => {
                tracing::error!(stream = %self.replica.stream, %error, "failed to record that this member has caught up");
            }
        }
    }
}

fn encode_blank_probe(incarnation: u64) -> Vec<u8> {
    [&[FROM_BLANK][..], &incarnation.to_le_bytes()].concat()
}

/// Returns the sender's incarnation, or `None` if the probe is not from a blank member.
fn decode_blank_probe(probe: &[u8]) -> Option<u64> {
    let (&first, incarnation) = probe.split_first()?;
    (first == FROM_BLANK).then(|| match incarnation.first_chunk() {
        Some(incarnation) => u64::from_le_bytes(*incarnation),
        None => UNKNOWN_INCARNATION,
    })
}

/// Returns the leader's last committed entry if it is of its own term. Before a leader has
/// committed such an entry, its commit index may be lower than that of its predecessors.
pub(super) fn current_commit(request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
    let own_term = request.vote.leader_id.term;
    let committed = request.leader_commit?;
    (committed.leader_id.term == own_term).then_some(committed)
}

#[cfg(test)]
mod tests {
    use openraft::Vote;

    use super::super::types::leader_id;
    use super::*;

    #[test]
    fn replaced_members_detect_a_later_leader_that_they_do_not_know() {
        let last = Some(LogId::new(super::super::types::leader_id(3, 1), 10));
        let moved_on = |vote| has_moved_on([vote].into_iter(), last, &[1, 2, 3].into());
        assert!(moved_on(Vote::new_committed(4, 5)));
        assert!(!moved_on(Vote::new_committed(4, 2)), "a member has led");
        assert!(!moved_on(Vote::new_committed(3, 5)), "it has left since");
        assert!(!moved_on(Vote::new(4, 5)), "it was only a candidate");
    }

    fn leader_heartbeat(term: u64, committed_in_term: u64) -> AppendEntriesRequest<TypeConfig> {
        let committed = LogId::new(leader_id(committed_in_term, 2), 7);
        AppendEntriesRequest {
            vote: Vote::new_committed(term, 2),
            prev_log_id: Some(committed),
            entries: Vec::new(),
            leader_commit: Some(committed),
        }
    }

    #[test]
    fn unresponsive_node_is_not_awaited_once_no_reply_lists_it_as_a_member() {
        let reply_from = |from, members: &[u64]| ProbeReply {
            from: NodeId(from),
            log: LogSummary {
                last: None,
                vote: None,
            },
            info: IncarnationInfo::default(),
            incarnations: BTreeMap::new(),
            members: members.iter().copied().collect(),
            standing: Standing::default(),
        };
        let with =
            |other| all_members_replied(&[reply_from(1, &[1, 3, 4]), other], NodeId(4), false);
        assert!(with(reply_from(3, &[1, 3, 4])));
        assert!(!with(reply_from(3, &[1, 2, 3, 4])));
        assert!(!with(reply_from(3, &[])));
        assert!(!all_members_replied(
            &[reply_from(1, &[1, 3, 4])],
            NodeId(4),
            false
        ));
        assert!(!all_members_replied(&[], NodeId(4), false));

        let with_learner = |members: &[u64], keeps_learners| {
            let replies = [reply_from(1, &[1, 4]), reply_from(5, members)];
            all_members_replied(&replies, NodeId(4), keeps_learners)
        };
        assert!(with_learner(&[1, 4], true) && !with_learner(&[1, 4], false));
        assert!(!with_learner(&[1, 2, 4], true) && !with_learner(&[], true));
    }

    #[test]
    fn a_leader_is_confirmed_by_a_majority_of_each_voter_set_that_remembers_its_votes() {
        let vote = Vote::new_committed(3, 1);
        let reply = |from, term, may_vote, sets: &[&[u64]]| ProbeReply {
            from: NodeId(from),
            log: LogSummary {
                last: None,
                vote: Some(Vote::new_committed(term, 1)),
            },
            info: IncarnationInfo::default(),
            members: BTreeSet::new(),
            incarnations: BTreeMap::new(),
            standing: Standing {
                has_had_leader: true,
                may_vote,
                voter_sets: sets
                    .iter()
                    .map(|set| set.iter().copied().collect())
                    .collect(),
            },
        };
        let five: &[&[u64]] = &[&[1, 2, 3, 4, 5]];
        let with_third = |third| {
            is_confirmed_by_majority(
                &[reply(1, 3, true, five), reply(2, 3, true, five), third],
                vote,
            )
        };
        assert!(with_third(reply(3, 2, true, five)));
        assert!(
            !with_third(reply(3, 4, true, five)),
            "it knows a later leader"
        );
        assert!(!with_third(reply(3, 3, false, five)), "it is behind too");
        assert!(!with_third(reply(6, 3, true, five)), "it is no voter");
        assert!(
            !is_confirmed_by_majority(&[2, 3, 4].map(|from| reply(from, 3, true, five)), vote),
            "the leader has not replied"
        );
        let joint: &[&[u64]] = &[&[1, 2, 3, 4, 5], &[1, 2, 4, 5, 6]];
        let among = |nodes: [u64; 3]| {
            is_confirmed_by_majority(&nodes.map(|from| reply(from, 3, true, joint)), vote)
        };
        assert!(among([1, 2, 4]) && !among([1, 2, 3]));
    }

    #[test]
    fn vote_for_a_node_or_an_elected_leader_shows_history() {
        let voted = LogSummary {
            last: Some(LogId::new(leader_id(0, 0), 0)),
            vote: Some(Vote::new(3, 1)),
        };
        assert!(voted.shows_history_of(NodeId(1)));
        assert!(!voted.shows_history_of(NodeId(2)));
        let led = LogSummary {
            last: Some(LogId::new(leader_id(3, 1), 1)),
            vote: Some(Vote::new_committed(3, 1)),
        };
        assert!(led.shows_history_of(NodeId(2)));
    }

    #[test]
    fn probe_reply_confirms_only_the_initial_incarnation() {
        let (early, late) = (NodeId(1), NodeId(3));
        let (member, late_member) = (Incarnations::new(), Incarnations::new());
        let probe = encode_blank_probe(late_member.own);
        let was_initialized_with =
            |probe: &[u8]| member.handle_probe(late, probe).initialized_with_sender;
        assert!(
            !was_initialized_with(&probe),
            "the group is not initialized"
        );
        assert!(member.missing(&BTreeSet::from([late])).is_empty());
        assert!(was_initialized_with(&probe));
        assert!(
            !was_initialized_with(&encode_blank_probe(Incarnations::new().own)),
            "its disk was lost since"
        );
        assert!(
            !was_initialized_with(&[FROM_BLANK]),
            "the probe has no incarnation"
        );
        assert!(!was_initialized_with(&[]), "the sender is not blank");
        assert!(!member.handle_probe(early, &probe).initialized_with_sender);
    }

    #[test]
    fn member_seen_blank_in_two_incarnations_is_confirmed_in_neither() {
        let member = Incarnations::new();
        let probe_as =
            |incarnation| member.handle_probe(NodeId(3), &encode_blank_probe(incarnation));
        probe_as(7);
        probe_as(8);
        assert!(member.missing(&BTreeSet::from([NodeId(3)])).is_empty());
        assert!(!probe_as(7).initialized_with_sender);
        assert!(!probe_as(8).initialized_with_sender);
    }

    #[test]
    fn member_catches_up_although_the_commit_index_is_always_ahead() {
        let target = CatchUpTarget::default();
        assert!(!target.is_reached(None, 10));
        assert!(!target.is_reached(Some(10), 10));
        assert!(target.is_reached(Some(11), 11));
        assert!(!target.is_reached(Some(12), 12));
    }

    #[test]
    fn commit_index_counts_only_if_it_is_of_the_leaders_term() {
        assert_eq!(current_commit(&leader_heartbeat(5, 4)), None);
        let committed = current_commit(&leader_heartbeat(5, 5));
        assert_eq!(committed.map(|id| id.index), Some(7));
    }
}
