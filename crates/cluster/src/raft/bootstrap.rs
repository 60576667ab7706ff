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
//!   that it once voted for would be known to one of them.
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

use super::encoding;
use super::shared::GroupState;
use super::types::{LogId, Raft, TypeConfig, Vote};
use crate::group::NodeId;
use crate::links::{Frame, LinkFrameKind};
use crate::machine::SnapshotMachine;

/// The first byte of a probe from a blank member; one that is catching up sends an empty probe. The
/// sender's incarnation follows, except from older releases.
const FROM_BLANK: u8 = 1;
/// Stands for a member that sent no incarnation, or several different ones. It matches no real one.
const UNKNOWN_INCARNATION: u64 = 0;
const PROBE_EVERY: Duration = Duration::from_millis(200);
/// How long members may be missing before a warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(10);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a message from this member's previous incarnation may still be on its way to the
/// leader.
const STALE_MESSAGE_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a node that is configured as the only member waits for connections from other nodes,
/// which may know it from before.
const LISTEN_FOR: Duration = Duration::from_millis(2_500);

/// Whether this node is an initial member of a group. It is set once the node has found that out.
#[derive(Debug, Clone, Default)]
pub struct InitialMemberFlag(Arc<SetOnce<bool>>);

/// A member's last entry and vote, as it reports them to a probe.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct LogSummary {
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
        let at_work = self.last.is_some_and(|last| last.index > 0);
        let candidate = self.vote.and_then(|vote| vote.leader_id().voted_for());
        at_work || candidate == Some(node.0)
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
}

/// Returns whether the nodes that did not reply are no longer members: every reply lists the
/// members, and each of those has replied or is the asker. No leader can be elected without one of
/// them.
fn all_members_replied(answers: &[ProbeReply], asker: NodeId) -> bool {
    let is_there =
        |node: &u64| *node == asker.0 || answers.iter().any(|answer| answer.from.0 == *node);
    let agrees = |answer: &ProbeReply| {
        answer.members.contains(&answer.from.0) && answer.members.iter().all(is_there)
    };
    !answers.is_empty() && answers.iter().all(agrees)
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

pub(super) struct Bootstrap {
    catch_up: CatchUpTarget,
    participation: AtomicU8,
    since: Instant,
    /// The initial members from the configuration, because an empty log names none.
    configured_members: BTreeSet<NodeId>,
    /// The leader that this member may follow while it is behind, because no member knew a later
    /// one.
    approved_leader: Mutex<Option<Vote>>,
    /// Distinguishes this start from an earlier one whose disk was lost.
    incarnation: u64,
    /// The members that were seen blank, with their incarnations.
    blank: Mutex<BTreeMap<NodeId, u64>>,
    /// The incarnations with which the group was initialized, by this member or by the one that it
    /// learned them from.
    initial_incarnations: OnceLock<BTreeMap<NodeId, u64>>,
    pub(super) initial_member: InitialMemberFlag,
    /// Whether this member must no longer initialize the group with the configured members.
    pub(super) is_stopped: AtomicBool,
}

impl Bootstrap {
    pub(super) fn new(remembers_nothing: bool, behind: bool, told_members: &[NodeId]) -> Self {
        let part = match (behind, remembers_nothing) {
            (true, _) => Participation::Behind,
            (false, true) => Participation::Probing,
            (false, false) => Participation::Full,
        };
        Self {
            participation: AtomicU8::new(part as u8),
            since: Instant::now(),
            catch_up: CatchUpTarget::default(),
            configured_members: told_members.iter().copied().collect(),
            approved_leader: Mutex::default(),
            incarnation: rand::random_range(UNKNOWN_INCARNATION + 1..=u64::MAX),
            blank: Mutex::default(),
            initial_incarnations: OnceLock::new(),
            is_stopped: AtomicBool::new(false),
            initial_member: InitialMemberFlag(Arc::new(SetOnce::new_with(
                (part != Participation::Probing).then_some(part == Participation::Full),
            ))),
        }
    }

    pub(super) fn may_vote(&self) -> bool {
        self.participation.load(Ordering::Acquire) == Participation::Full as u8
    }

    /// Records a probe from another member, and returns the incarnation data for the reply.
    fn handle_probe(&self, from: NodeId, question: &[u8]) -> IncarnationInfo {
        let asker = decode_blank_probe(question);
        if let Some(life) = asker {
            self.record_blank(from, life);
        }
        let known = self
            .initial_incarnations
            .get()
            .and_then(|company| company.get(&from));
        IncarnationInfo {
            incarnation: self.incarnation,
            initialized_with_sender: known
                .is_some_and(|known| *known != UNKNOWN_INCARNATION && asker == Some(*known)),
        }
    }

    fn record_blank(&self, node: NodeId, life: u64) {
        let mut blank = self.blank.lock();
        let known = blank.entry(node).or_insert(life);
        if *known != life {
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
            self.initial_incarnations.get_or_init(|| blank.clone());
        }
        missing
    }

    pub(super) fn is_behind(&self) -> bool {
        self.participation.load(Ordering::Acquire) == Participation::Behind as u8
    }

    /// Call once this member's log is the whole history of the group.
    pub(super) fn allow_voting(&self) {
        self.set(Participation::Full);
    }

    fn set(&self, part: Participation) {
        self.participation.store(part as u8, Ordering::Release);
        // Only the first result counts.
        let _ = self.initial_member.0.set(part == Participation::Full);
    }
}

impl<M: SnapshotMachine> GroupState<M> {
    /// Finds out whether this blank member is starting a new group or returning to an existing one,
    /// and sets its participation accordingly.
    pub(super) async fn run_bootstrap(
        self: Arc<Self>,
        raft: Raft,
        members: Vec<NodeId>,
        after: Option<InitialMemberFlag>,
    ) {
        let others: BTreeSet<NodeId> = members
            .iter()
            .copied()
            .filter(|node| *node != self.links.node())
            .collect();
        let may_begin = members.contains(&self.links.node())
            && self.may_initialize(others.is_empty(), after).await;
        if !may_begin && !self.closed.load(Ordering::Acquire) {
            return self
                .mark_behind("this node is not an initial member of the replica group")
                .await;
        }
        let mut told = false;
        while !self.closed.load(Ordering::Acquire) {
            if self.bootstrap.is_stopped.load(Ordering::Acquire) {
                return self
                    .mark_behind("this member waits for the replica group to be founded")
                    .await;
            }
            let question = encode_blank_probe(self.bootstrap.incarnation);
            let answers = self.probe(others.iter().copied(), &question).await;
            let here = self.links.node();
            let begun = answers
                .iter()
                .find(|answer| answer.info.initialized_with_sender);
            let mut memories = answers.iter().map(|answer| answer.log);
            let is_at_work = self.non_member.leader(0).is_some()
                || memories.any(|memory| memory.shows_history_of(here));
            if begun.is_none() && is_at_work {
                self.mark_behind(
                    "this member has an empty log, but the replica group already exists",
                )
                .await;
                return;
            }
            for answer in &answers {
                self.bootstrap
                    .record_blank(answer.from, answer.info.incarnation);
            }
            if let Some(ProbeReply {
                incarnations: lives,
                ..
            }) = begun
            {
                // Keep them, because the last member to probe may reach only this one.
                let lives = lives.iter().map(|(node, life)| (NodeId(*node), *life));
                self.bootstrap
                    .initial_incarnations
                    .get_or_init(|| lives.collect());
                // The current or future leader has the first entries, so there is nothing to
                // initialize.
                self.bootstrap.set(Participation::Full);
                return;
            }
            let missing = self.bootstrap.missing(&others);
            if missing.is_empty() {
                if let Err(error) = self.initialize(&raft, &members).await {
                    tracing::warn!(stream = %self.stream, error, "failed to initialize a replica group");
                }
                self.bootstrap.set(Participation::Full);
                return;
            }
            if !told && self.bootstrap.since.elapsed() > WARN_AFTER {
                told = true;
                tracing::warn!(stream = %self.stream, ?missing,
                    "waiting for all initial members to connect before starting a replica group \
                     for the first time");
            }
            sleep(PROBE_EVERY).await;
        }
    }

    /// Returns whether this node may initialize the group if it finds all members blank.
    async fn may_initialize(&self, is_only_member: bool, after: Option<InitialMemberFlag>) -> bool {
        let is_founder = match &after {
            Some(founding) => *founding.0.wait().await,
            None => !is_only_member,
        };
        if is_founder || !is_only_member {
            return is_founder;
        }
        // There is no other member to probe, but the group may have grown since it was created
        // here.
        while !self.closed.load(Ordering::Acquire) {
            sleep(LISTEN_FOR).await;
            let others = self.links.other_nodes();
            let answers = self.probe(others.iter().copied(), &[]).await;
            if self.bootstrap.is_stopped.load(Ordering::Acquire)
                || answers
                    .iter()
                    .any(|answer| answer.log.shows_history_of(self.links.node()))
            {
                break;
            }
            // A node that knows that it joined later needs a reply from every node.
            if after.is_none() || answers.len() == others.len() {
                return true;
            }
        }
        false
    }

    /// Initializes the group with this node as its only member, unless a node has an entry of it.
    pub(super) async fn found(&self, others: &[NodeId]) -> Result<(), String> {
        let Some(raft) = self.raft() else {
            return Ok(());
        };
        if !self.bootstrap.is_behind() || !self.log.is_blank() {
            return Ok(());
        }
        let answers = self.probe(others.iter().copied(), &[]).await;
        if answers.iter().any(|answer| answer.log.last.is_some()) {
            return Ok(());
        }
        if answers.len() < others.len() {
            return Err("not all nodes replied".to_owned());
        }
        let logged = self.log.set_behind(false).await;
        logged.map_err(|error| error.to_string())?;
        self.initialize(&raft, &[self.links.node()]).await?;
        self.bootstrap.set(Participation::Full);
        Ok(())
    }

    pub(super) async fn mark_behind(&self, why: &str) {
        self.bootstrap.catch_up.0.lock().take();
        self.bootstrap.set(Participation::Behind);
        tracing::info!(stream = %self.stream, "{why}; it will not vote until it has caught up");
        if let Err(error) = self.log.set_behind(true).await {
            tracing::error!(stream = %self.stream, %error, "failed to record that this member is behind");
        }
    }

    /// Replies to a probe from another member.
    pub(super) fn on_probe(&self, from: NodeId, frame: &Frame) {
        let memory = LogSummary {
            last: self.log.last_log_id(),
            vote: self.log.vote(),
        };
        let is_stranger = decode_blank_probe(&frame.body).is_some()
            && !self.bootstrap.configured_members.contains(&from);
        if is_stranger && !memory.shows_history_of(from) {
            // A reply would let it initialize a group with this node, which is not configured for
            // that.
            return;
        }
        let company = self.bootstrap.handle_probe(from, &frame.body);
        let lives = self
            .bootstrap
            .initial_incarnations
            .get()
            .into_iter()
            .flatten();
        let lives = BTreeMap::from_iter(lives.map(|(node, life)| (node.0, *life)));
        self.reply(
            from,
            frame.number,
            &(memory, company, self.members(), lives),
        );
    }

    /// Probes these members and returns the replies that arrive in time.
    async fn probe(&self, nodes: impl Iterator<Item = NodeId>, question: &[u8]) -> Vec<ProbeReply> {
        let asking = nodes.map(|from| async move {
            let asking = self
                .links
                .call(from, LinkFrameKind::Probe, self.stream, question);
            let answer = timeout(PROBE_TIMEOUT, asking).await.ok()?.ok()?;
            let (memory, rest) = postcard::take_from_bytes(&answer).ok()?;
            // Older releases omit the following fields.
            let (company, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            let (members, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            let lives = postcard::from_bytes(rest).unwrap_or_default();
            Some(ProbeReply {
                from,
                log: memory,
                info: company,
                members,
                incarnations: lives,
            })
        });
        let answers = futures::future::join_all(asking).await;
        answers.into_iter().flatten().collect()
    }

    /// Returns whether this member may vote for a candidate whose log ends at `last`. If it is
    /// behind, it may only if all other members reply and none has a newer log.
    pub(super) async fn may_vote_for(&self, last: Option<LogId>) -> bool {
        if self.bootstrap.may_vote() {
            return true;
        }
        if !self.bootstrap.is_behind() {
            return false;
        }
        let Some(memories) = self.probe_all().await else {
            return false;
        };
        let votes = memories.iter().filter_map(|memory| memory.vote);
        memories.iter().all(|memory| memory.last <= last)
            && !has_moved_on(votes.chain(self.log.vote()), last, &self.members())
    }

    /// Returns whether this member may accept and acknowledge entries from the leader with this
    /// vote. Its acknowledgement counts towards the majority.
    pub(super) async fn may_follow(&self, vote: Vote) -> bool {
        if self.bootstrap.may_vote() || *self.bootstrap.approved_leader.lock() == Some(vote) {
            return true;
        }
        if !self.bootstrap.is_behind() {
            // The `behind` mark is not logged yet. After a crash, the accepted entries would look
            // like its complete history.
            return false;
        }
        if self.is_non_member_for(vote) {
            // It is not a member, so any vote that it has forgotten did not count.
            *self.bootstrap.approved_leader.lock() = Some(vote);
            return true;
        }
        let memories = self.probe_all().await;
        let may =
            memories.is_some_and(|memories| memories.iter().all(|known| known.vote <= Some(vote)));
        if may {
            *self.bootstrap.approved_leader.lock() = Some(vote);
        }
        may
    }

    /// Returns whether the leader with this vote has announced that this node is not a member.
    fn is_non_member_for(&self, vote: Vote) -> bool {
        let shown = self.non_member.leader(vote.leader_id().get_term());
        shown.is_some_and(|shown| {
            vote.leader_id().voted_for() == Some(shown.leader.0)
                && !shown.members.contains(&self.links.node().0)
        })
    }

    /// Probes all other members. Returns `None` if one of them does not reply.
    async fn probe_all(&self) -> Option<Vec<LogSummary>> {
        let here = self.links.node();
        let mut others: BTreeSet<NodeId> = self.members().into_iter().map(NodeId).collect();
        let knows_no_members = others.is_empty();
        if knows_no_members {
            // The log lacks even the first entry, and there may be no leader to send it.
            others.clone_from(&self.bootstrap.configured_members);
        }
        others.remove(&here);
        if others.is_empty() {
            // This node was the only initial member.
            others.extend(self.links.other_nodes());
        }
        let mut answers = self.probe(others.iter().copied(), &[]).await;
        if knows_no_members || answers.len() < others.len() {
            // The membership may have changed since it was configured or backed up.
            let named = answers
                .iter()
                .flat_map(|answer| &answer.members)
                .copied()
                .map(NodeId);
            let further =
                Vec::from_iter(named.filter(|node| *node != here && others.insert(*node)));
            answers.extend(self.probe(further.into_iter(), &[]).await);
        }
        let all = !others.is_empty() && answers.len() == others.len();
        // A removed member may never reply, and the entry that removes it is not accepted until
        // this check passes.
        let all = all || all_members_replied(&answers, here);
        all.then(|| answers.into_iter().map(|answer| answer.log).collect())
    }

    /// Checks whether a member that was elected while behind has caught up. No other leader will
    /// send it a commit index.
    pub(super) async fn check_caught_up_as_leader(&self) {
        if self.bootstrap.is_behind() {
            let applied = self.leading_term().and_then(|term| self.applied_in(term));
            self.check_caught_up(applied.map(|last| last.index)).await;
        }
    }

    /// Removes the `behind` mark if the log is applied up to a commit index of the leader.
    pub(super) async fn check_caught_up(&self, commit_index: Option<u64>) {
        if !self.bootstrap.is_behind() || self.bootstrap.since.elapsed() < STALE_MESSAGE_TIME_MAX {
            return;
        }
        let applied = self.applied_index.load(Ordering::Acquire);
        if !self.bootstrap.catch_up.is_reached(commit_index, applied) {
            return;
        }
        match self.log.set_behind(false).await {
            Ok(()) => {
                tracing::info!(stream = %self.stream, "this member has caught up and can vote");
                self.bootstrap.set(Participation::Full);
            }
            Err(error) => {
                tracing::error!(stream = %self.stream, %error, "failed to record that this member has caught up");
            }
        }
    }
}

fn encode_blank_probe(life: u64) -> Vec<u8> {
    [&[FROM_BLANK][..], &life.to_le_bytes()].concat()
}

/// Returns the sender's incarnation, or `None` if the probe is not from a blank member.
fn decode_blank_probe(question: &[u8]) -> Option<u64> {
    let (&first, life) = question.split_first()?;
    (first == FROM_BLANK).then(|| match life.first_chunk() {
        Some(life) => u64::from_le_bytes(*life),
        None => UNKNOWN_INCARNATION,
    })
}

/// Returns the leader's commit index if that entry is of its own term. Before a leader has
/// committed such an entry, its commit index may be lower than that of its predecessors.
pub(super) fn current_commit_index(request: &AppendEntriesRequest<TypeConfig>) -> Option<u64> {
    let own_term = request.vote.leader_id().get_term();
    let committed = request.leader_commit?;
    (committed.leader_id.get_term() == own_term).then_some(committed.index)
}

#[cfg(test)]
mod tests {
    use openraft::Vote;

    use super::super::types::LeaderId;
    use super::*;

    #[test]
    fn members_that_were_all_replaced_do_not_begin_a_second_history() {
        let last = Some(LogId::new(super::super::types::LeaderId::new(3, 1), 10));
        let moved_on = |vote| has_moved_on([vote].into_iter(), last, &[1, 2, 3].into());
        assert!(moved_on(Vote::new_committed(4, 5)));
        assert!(!moved_on(Vote::new_committed(4, 2)), "a member has led");
        assert!(!moved_on(Vote::new_committed(3, 5)), "it has left since");
        assert!(!moved_on(Vote::new(4, 5)), "it has only asked");
    }

    fn leader_heartbeat(term: u64, committed_in_term: u64) -> AppendEntriesRequest<TypeConfig> {
        let committed = LogId::new(LeaderId::new(committed_in_term, 2), 7);
        AppendEntriesRequest {
            vote: Vote::new_committed(term, 2),
            prev_log_id: Some(committed),
            entries: Vec::new(),
            leader_commit: Some(committed),
        }
    }

    #[test]
    fn a_silent_member_is_not_waited_for_once_all_others_say_that_it_is_none() {
        let said = |from, members: &[u64]| ProbeReply {
            from: NodeId(from),
            log: LogSummary {
                last: None,
                vote: None,
            },
            info: IncarnationInfo::default(),
            incarnations: BTreeMap::new(),
            members: members.iter().copied().collect(),
        };
        let with = |other| all_members_replied(&[said(1, &[1, 3, 4]), other], NodeId(4));
        assert!(with(said(3, &[1, 3, 4])));
        assert!(!with(said(3, &[1, 2, 3, 4])));
        assert!(!with(said(3, &[])));
        assert!(!all_members_replied(&[said(1, &[1, 3, 4])], NodeId(4)));
        assert!(!all_members_replied(&[], NodeId(4)));
    }

    #[test]
    fn a_member_that_others_gave_their_vote_has_lived_before() {
        let voted = LogSummary {
            last: Some(LogId::new(LeaderId::new(0, 0), 0)),
            vote: Some(Vote::new(3, 1)),
        };
        assert!(voted.shows_history_of(NodeId(1)));
        assert!(!voted.shows_history_of(NodeId(2)));
        let led = LogSummary {
            last: Some(LogId::new(LeaderId::new(3, 1), 1)),
            vote: Some(Vote::new_committed(3, 1)),
        };
        assert!(led.shows_history_of(NodeId(2)));
    }

    #[test]
    fn a_member_takes_part_at_once_where_the_others_began_with_it_as_it_is() {
        let (early, late) = (NodeId(1), NodeId(3));
        let newcomer = || Bootstrap::new(true, false, &[]);
        let (member, latecomer) = (newcomer(), newcomer());
        let question = encode_blank_probe(latecomer.incarnation);
        let asked = |question: &[u8]| member.handle_probe(late, question).initialized_with_sender;
        assert!(!asked(&question), "nothing has begun");
        assert!(member.missing(&BTreeSet::from([late])).is_empty());
        assert!(asked(&question));
        assert!(
            !asked(&encode_blank_probe(newcomer().incarnation)),
            "its disk was lost since"
        );
        assert!(
            !asked(&[FROM_BLANK]),
            "one of the release before says no life"
        );
        assert!(
            !asked(&[]),
            "one that remembers something asks for no such thing"
        );
        assert!(
            !member
                .handle_probe(early, &question)
                .initialized_with_sender
        );
    }

    #[test]
    fn a_member_that_was_blank_in_two_lives_may_have_forgotten_the_beginning() {
        let member = Bootstrap::new(true, false, &[]);
        let ask = |life| member.handle_probe(NodeId(3), &encode_blank_probe(life));
        ask(7);
        ask(8);
        assert!(member.missing(&BTreeSet::from([NodeId(3)])).is_empty());
        assert!(!ask(7).initialized_with_sender);
        assert!(!ask(8).initialized_with_sender);
    }

    #[test]
    fn a_member_catches_up_although_the_commit_index_is_always_ahead() {
        let target = CatchUpTarget::default();
        assert!(!target.is_reached(None, 10));
        assert!(!target.is_reached(Some(10), 10));
        assert!(target.is_reached(Some(11), 11));
        assert!(!target.is_reached(Some(12), 12));
    }

    #[test]
    fn a_leader_that_has_committed_nothing_of_its_own_says_not_how_far_the_group_is() {
        assert_eq!(current_commit_index(&leader_heartbeat(5, 4)), None);
        assert_eq!(current_commit_index(&leader_heartbeat(5, 5)), Some(7));
    }
}
