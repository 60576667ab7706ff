//! A member that remembers nothing: the group is new, or this member's disk is.
//!
//! One whose disk was lost has forgotten what it acknowledged, and its vote could elect a leader that
//! never had it. So it takes no part in elections until it has again what the others committed, or
//! all others are there and none of them knows more than the one that wants to lead. It has forgotten
//! whom it promised to follow as well: it follows a leader once all others are there and none of them
//! has heard of a later one.
//!
//! A group begins once each member has found all others blank; a majority would not do, for the one
//! that is not there may have what the others lost. Whoever is the last to find that out sees the others
//! at work already. It takes part at once if one of them has begun with it as it is: each start without a
//! memory is a *life* with a number of its own.
//!
//! Nodes that come to a running cluster may be told to be all members of a group, and find each other blank. So only
//! *founders* begin one: those that began the group of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep, timeout};

use super::shared::Shared;
use super::types::{LogId, Raft, TypeConfig, Vote};
use crate::group::NodeId;
use crate::links::{Frame, Kind};
use crate::machine::SnapshotMachine;

/// How the question of a member begins that remembers nothing, as opposed to one that has begun to take in.
/// The number of its life follows, which members of the release before do not send.
const FROM_BLANK: u8 = 1;
/// The life of a member that did not say which, or said different ones. It is nobody's.
const UNKNOWN_LIFE: u64 = 0;
const ASK_EVERY: Duration = Duration::from_millis(200);
/// How long members may be missing before that is told.
const TOLD_AFTER: Duration = Duration::from_secs(10);
const ANSWER_TIME_MAX: Duration = Duration::from_millis(500);
/// How long a word of its former life may be under way to the leader.
const FORMER_LIFE: Duration = Duration::from_secs(5);

/// How long a node that is told of nobody else waits to be dialled by others, who may remember it.
const LISTEN_FOR: Duration = Duration::from_millis(2_500);

/// Whether a node is among those that began a group, once it has found out.
#[derive(Debug, Clone, Default)]
pub struct Founding(Arc<SetOnce<bool>>);

/// What a member remembers.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Memory {
    last: Option<LogId>,
    vote: Option<Vote>,
}

impl Memory {
    /// Whether the group has been at work, or this node has asked for votes: one that remembers nothing
    /// of it has lost its disk.
    fn tells_of_life_of(&self, node: NodeId) -> bool {
        // The first entry says who the members are, the second one that somebody leads.
        let at_work = self.last.is_some_and(|last| last.index > 0);
        let candidate = self.vote.and_then(|vote| vote.leader_id().voted_for());
        at_work || candidate == Some(node.0)
    }
}

/// An answer to the question what a member remembers.
struct Recalled {
    from: NodeId,
    memory: Memory,
    company: Company,
    /// The members as it knows them; none if it does not say.
    members: BTreeSet<u64>,
    /// The lives that the group began with, as far as it knows.
    lives: BTreeMap<u64, u64>,
}

/// Whether those who did not answer are members no more: each answer names the members, and all that are named have
/// answered or ask. Nobody is elected without one of them.
fn are_all_members(answers: &[Recalled], asker: NodeId) -> bool {
    let is_there =
        |node: &u64| *node == asker.0 || answers.iter().any(|answer| answer.from.0 == *node);
    let agrees = |answer: &Recalled| {
        answer.members.contains(&answer.from.0) && answer.members.iter().all(is_there)
    };
    !answers.is_empty() && answers.iter().all(agrees)
}

/// Whether somebody has followed a leader of whom a log that ends there knows nothing, not even as a member. Then the group
/// lives on elsewhere, and these members have only dropped the entries that removed them (`non_member`).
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

/// What the answer of a member says besides.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Company {
    life: u64,
    /// It found who asks blank, in the life that the question names, and began the group then.
    began_with_asker: bool,
}

/// What a member may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// Vote and lead.
    Full = 0,
    /// It is being found out whether the others remember more.
    Asking = 1,
    /// Only take in.
    Behind = 2,
}

pub(super) struct Newcomer {
    part: AtomicU8,
    since: Instant,
    /// The members that the node was told to begin with; a blank log names none.
    told_members: BTreeSet<NodeId>,
    /// Whom it may follow although it does not take part: nobody knew of a later leader.
    follows: Mutex<Option<Vote>>,
    /// The start of this process, as others tell it from an earlier one whose disk was lost.
    life: u64,
    /// Members that were blank when they were heard of, and their lives.
    blank: Mutex<BTreeMap<NodeId, u64>>,
    /// Those that this member, or one that it joined, began the group with.
    company: OnceLock<BTreeMap<NodeId, u64>>,
    pub(super) founding: Founding,
}

impl Newcomer {
    pub(super) fn new(remembers_nothing: bool, behind: bool, told_members: &[NodeId]) -> Self {
        let part = match (behind, remembers_nothing) {
            (true, _) => Part::Behind,
            (false, true) => Part::Asking,
            (false, false) => Part::Full,
        };
        Self {
            part: AtomicU8::new(part as u8),
            since: Instant::now(),
            told_members: told_members.iter().copied().collect(),
            follows: Mutex::default(),
            life: rand::random_range(UNKNOWN_LIFE + 1..=u64::MAX),
            blank: Mutex::default(),
            company: OnceLock::new(),
            founding: Founding(Arc::new(SetOnce::new_with(
                (part != Part::Asking).then_some(part == Part::Full),
            ))),
        }
    }

    pub(super) fn may_vote(&self) -> bool {
        self.part.load(Ordering::Acquire) == Part::Full as u8
    }

    /// Another member asks what this one remembers. Answers what to say besides.
    fn heard_question(&self, from: NodeId, question: &[u8]) -> Company {
        let asker = life_of_blank(question);
        if let Some(life) = asker {
            self.heard_blank(from, life);
        }
        let known = self.company.get().and_then(|company| company.get(&from));
        Company {
            life: self.life,
            began_with_asker: known
                .is_some_and(|known| *known != UNKNOWN_LIFE && asker == Some(*known)),
        }
    }

    fn heard_blank(&self, node: NodeId, life: u64) {
        let mut blank = self.blank.lock();
        let known = blank.entry(node).or_insert(life);
        if *known != life {
            // It may have begun the group in the one and have forgotten it in the other.
            *known = UNKNOWN_LIFE;
        }
    }

    /// The members that were not found blank yet. When there are none, the group begins with the others as
    /// they are now.
    fn missing(&self, others: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let blank = self.blank.lock();
        let mut missing = others.clone();
        missing.retain(|node| !blank.contains_key(node));
        if missing.is_empty() {
            self.company.get_or_init(|| blank.clone());
        }
        missing
    }

    pub(super) fn is_behind(&self) -> bool {
        self.part.load(Ordering::Acquire) == Part::Behind as u8
    }

    fn set(&self, part: Part) {
        self.part.store(part as u8, Ordering::Release);
        // The first finding counts.
        let _ = self.founding.0.set(part == Part::Full);
    }
}

impl<M: SnapshotMachine> Shared<M> {
    /// Finds out whether this member begins a group or comes back to one, and lets it take part
    /// accordingly.
    pub(super) async fn find_part(
        self: Arc<Self>,
        raft: Raft,
        members: Vec<NodeId>,
        after: Option<Founding>,
    ) {
        let others: BTreeSet<NodeId> = members
            .iter()
            .copied()
            .filter(|node| *node != self.links.node())
            .collect();
        let may_begin =
            members.contains(&self.links.node()) && self.may_begin(others.is_empty(), after).await;
        if !may_begin && !self.closed.load(Ordering::Acquire) {
            return self
                .fall_behind("this node is not an initial member of the replica group")
                .await;
        }
        let mut told = false;
        while !self.closed.load(Ordering::Acquire) {
            let question = question_of_blank(self.newcomer.life);
            let answers = self.recall(others.iter().copied(), &question).await;
            let here = self.links.node();
            let begun = answers
                .iter()
                .find(|answer| answer.company.began_with_asker);
            let mut memories = answers.iter().map(|answer| answer.memory);
            let is_at_work = self.outside.leader(0).is_some()
                || memories.any(|memory| memory.tells_of_life_of(here));
            if begun.is_none() && is_at_work {
                self.fall_behind(
                    "this member has an empty log, but the replica group already exists",
                )
                .await;
                return;
            }
            for answer in &answers {
                self.newcomer.heard_blank(answer.from, answer.company.life);
            }
            if let Some(Recalled { lives, .. }) = begun {
                // The last one may hear this member only.
                let lives = lives.iter().map(|(node, life)| (NodeId(*node), *life));
                self.newcomer.company.get_or_init(|| lives.collect());
                // Whoever leads, or will, has the first entries.
                self.newcomer.set(Part::Full);
                return;
            }
            let missing = self.newcomer.missing(&others);
            if missing.is_empty() {
                if let Err(error) = self.begin(&raft, &members).await {
                    tracing::warn!(stream = %self.stream, error, "failed to initialize a replica group");
                }
                self.newcomer.set(Part::Full);
                return;
            }
            if !told && self.newcomer.since.elapsed() > TOLD_AFTER {
                told = true;
                tracing::warn!(stream = %self.stream, ?missing,
                    "waiting for all initial members to connect before starting a replica group \
                     for the first time");
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// Whether this node may begin the group, if it finds all of its members blank.
    async fn may_begin(&self, is_only_member: bool, after: Option<Founding>) -> bool {
        let is_founder = match &after {
            Some(founding) => *founding.0.wait().await,
            None => !is_only_member,
        };
        if is_founder || !is_only_member {
            return is_founder;
        }
        // No member can tell it, but the group may have grown since it began here.
        while !self.closed.load(Ordering::Acquire) {
            sleep(LISTEN_FOR).await;
            let others = self.links.other_nodes();
            let answers = self.recall(others.iter().copied(), &[]).await;
            if answers
                .iter()
                .any(|answer| answer.memory.tells_of_life_of(self.links.node()))
            {
                break;
            }
            // Who knows that it came later must hear all.
            if after.is_none() || answers.len() == others.len() {
                return true;
            }
        }
        false
    }

    pub(super) async fn fall_behind(&self, why: &str) {
        self.newcomer.set(Part::Behind);
        tracing::info!(stream = %self.stream, "{why}; it will not vote until it has caught up");
        if let Err(error) = self.log.set_behind(true).await {
            tracing::error!(stream = %self.stream, %error, "failed to record that this member is behind");
        }
    }

    /// Another member asks what this one remembers.
    pub(super) fn on_recall(&self, from: NodeId, frame: &Frame) {
        let memory = Memory {
            last: self.log.last_log_id(),
            vote: self.log.vote(),
        };
        let is_stranger =
            life_of_blank(&frame.body).is_some() && !self.newcomer.told_members.contains(&from);
        if is_stranger && !memory.tells_of_life_of(from) {
            // It would begin a group with this node, which begins none with it.
            return;
        }
        let company = self.newcomer.heard_question(from, &frame.body);
        let lives = self.newcomer.company.get().into_iter().flatten();
        let lives = BTreeMap::from_iter(lives.map(|(node, life)| (node.0, *life)));
        self.reply(
            from,
            frame.number,
            &(memory, company, self.members(), lives),
        );
    }

    /// What these members remember, as far as they answer.
    async fn recall(&self, nodes: impl Iterator<Item = NodeId>, question: &[u8]) -> Vec<Recalled> {
        let asking = nodes.map(|from| async move {
            let asking = self.links.call(from, Kind::Recall, self.stream, question);
            let answer = timeout(ANSWER_TIME_MAX, asking).await.ok()?.ok()?;
            let (memory, rest) = postcard::take_from_bytes(&answer).ok()?;
            // Those of earlier releases say less.
            let (company, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            let (members, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
            let lives = postcard::from_bytes(rest).unwrap_or_default();
            Some(Recalled {
                from,
                memory,
                company,
                members,
                lives,
            })
        });
        let answers = futures::future::join_all(asking).await;
        answers.into_iter().flatten().collect()
    }

    /// Whether this member may help to elect one whose log ends there. One that is behind may if all
    /// others are there and none of them knows more.
    pub(super) async fn may_vote_for(&self, last: Option<LogId>) -> bool {
        if self.newcomer.may_vote() {
            return true;
        }
        if !self.newcomer.is_behind() {
            return false;
        }
        let Some(memories) = self.recall_all().await else {
            return false;
        };
        let votes = memories.iter().filter_map(|memory| memory.vote);
        memories.iter().all(|memory| memory.last <= last)
            && !has_moved_on(votes.chain(self.log.vote()), last, &self.members())
    }

    /// Whether this member may take in what the leader with this vote sends, and say so: it counts.
    pub(super) async fn may_follow(&self, vote: Vote) -> bool {
        if self.newcomer.may_vote() || *self.newcomer.follows.lock() == Some(vote) {
            return true;
        }
        if !self.newcomer.is_behind() {
            // What it took in would be all that it remembers after a crash, and be taken for everything.
            return false;
        }
        if self.is_outside_for(vote) {
            // What it may have promised before counted for nothing.
            *self.newcomer.follows.lock() = Some(vote);
            return true;
        }
        let memories = self.recall_all().await;
        let may =
            memories.is_some_and(|memories| memories.iter().all(|known| known.vote <= Some(vote)));
        if may {
            *self.newcomer.follows.lock() = Some(vote);
        }
        may
    }

    /// Whether the leader with this vote says that this node is no member.
    fn is_outside_for(&self, vote: Vote) -> bool {
        let shown = self.outside.leader(vote.leader_id().get_term());
        shown.is_some_and(|shown| {
            vote.leader_id().voted_for() == Some(shown.leader.0)
                && !shown.members.contains(&self.links.node().0)
        })
    }

    /// What all other members remember; `None` if one is missing.
    async fn recall_all(&self) -> Option<Vec<Memory>> {
        let here = self.links.node();
        let mut others: BTreeSet<NodeId> = self.members().into_iter().map(NodeId).collect();
        let goes_by_hearsay = others.is_empty();
        if goes_by_hearsay {
            // It has not even the first entry, and perhaps nobody leads who could send it.
            others.clone_from(&self.newcomer.told_members);
        }
        others.remove(&here);
        if others.is_empty() {
            // It began the group alone.
            others.extend(self.links.other_nodes());
        }
        let mut answers = self.recall(others.iter().copied(), &[]).await;
        if goes_by_hearsay {
            // Members may be others by now than it was told.
            let named = answers
                .iter()
                .flat_map(|answer| &answer.members)
                .copied()
                .map(NodeId);
            let further =
                Vec::from_iter(named.filter(|node| *node != here && others.insert(*node)));
            answers.extend(self.recall(further.into_iter(), &[]).await);
        }
        let all = !others.is_empty() && answers.len() == others.len();
        // One that was removed may be gone for good, and the entry that says so is not taken in before this holds.
        let all = all || are_all_members(&answers, here);
        all.then(|| answers.into_iter().map(|answer| answer.memory).collect())
    }

    /// A member that is behind may be elected, and then no leader tells it what is committed.
    pub(super) async fn caught_up_as_leader(&self) {
        if self.newcomer.is_behind() {
            let applied = self.leading_term().and_then(|term| self.applied_in(term));
            self.caught_up(applied.map(|last| last.index)).await;
        }
    }

    /// The leader's word on what is committed came, and was taken in.
    pub(super) async fn caught_up(&self, commit_index: Option<u64>) {
        let applied = self.applied_index.load(Ordering::Acquire);
        let has_all = commit_index.is_some_and(|index| applied > index);
        if !self.newcomer.is_behind() || !has_all || self.newcomer.since.elapsed() < FORMER_LIFE {
            return;
        }
        match self.log.set_behind(false).await {
            Ok(()) => {
                tracing::info!(stream = %self.stream, "this member has caught up and can vote");
                self.newcomer.set(Part::Full);
            }
            Err(error) => {
                tracing::error!(stream = %self.stream, %error, "failed to record that this member has caught up");
            }
        }
    }
}

fn question_of_blank(life: u64) -> Vec<u8> {
    [&[FROM_BLANK][..], &life.to_le_bytes()].concat()
}

/// The life of a member that remembers nothing; none when the question comes from another one.
fn life_of_blank(question: &[u8]) -> Option<u64> {
    let (&first, life) = question.split_first()?;
    (first == FROM_BLANK).then(|| match life.first_chunk() {
        Some(life) => u64::from_le_bytes(*life),
        None => UNKNOWN_LIFE,
    })
}

/// Up to where the log is committed, as the leader says. One that has committed nothing of its own yet
/// knows less than its predecessors did, and says nothing.
pub(super) fn committed(request: &AppendEntriesRequest<TypeConfig>) -> Option<u64> {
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

    fn word_of_leader(term: u64, committed_in_term: u64) -> AppendEntriesRequest<TypeConfig> {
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
        let said = |from, members: &[u64]| Recalled {
            from: NodeId(from),
            memory: Memory {
                last: None,
                vote: None,
            },
            company: Company::default(),
            lives: BTreeMap::new(),
            members: members.iter().copied().collect(),
        };
        let with = |other| are_all_members(&[said(1, &[1, 3, 4]), other], NodeId(4));
        assert!(with(said(3, &[1, 3, 4])));
        assert!(!with(said(3, &[1, 2, 3, 4])));
        assert!(!with(said(3, &[])));
        assert!(!are_all_members(&[said(1, &[1, 3, 4])], NodeId(4)));
        assert!(!are_all_members(&[], NodeId(4)));
    }

    #[test]
    fn a_member_that_others_gave_their_vote_has_lived_before() {
        let voted = Memory {
            last: Some(LogId::new(LeaderId::new(0, 0), 0)),
            vote: Some(Vote::new(3, 1)),
        };
        assert!(voted.tells_of_life_of(NodeId(1)));
        assert!(!voted.tells_of_life_of(NodeId(2)));
        let led = Memory {
            last: Some(LogId::new(LeaderId::new(3, 1), 1)),
            vote: Some(Vote::new_committed(3, 1)),
        };
        assert!(led.tells_of_life_of(NodeId(2)));
    }

    #[test]
    fn a_member_takes_part_at_once_where_the_others_began_with_it_as_it_is() {
        let (early, late) = (NodeId(1), NodeId(3));
        let newcomer = || Newcomer::new(true, false, &[]);
        let (member, latecomer) = (newcomer(), newcomer());
        let question = question_of_blank(latecomer.life);
        let asked = |question: &[u8]| member.heard_question(late, question).began_with_asker;
        assert!(!asked(&question), "nothing has begun");
        assert!(member.missing(&BTreeSet::from([late])).is_empty());
        assert!(asked(&question));
        assert!(
            !asked(&question_of_blank(newcomer().life)),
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
        assert!(!member.heard_question(early, &question).began_with_asker);
    }

    #[test]
    fn a_member_that_was_blank_in_two_lives_may_have_forgotten_the_beginning() {
        let member = Newcomer::new(true, false, &[]);
        let ask = |life| member.heard_question(NodeId(3), &question_of_blank(life));
        ask(7);
        ask(8);
        assert!(member.missing(&BTreeSet::from([NodeId(3)])).is_empty());
        assert!(!ask(7).began_with_asker);
        assert!(!ask(8).began_with_asker);
    }

    #[test]
    fn a_leader_that_has_committed_nothing_of_its_own_says_not_how_far_the_group_is() {
        assert_eq!(committed(&word_of_leader(5, 4)), None);
        assert_eq!(committed(&word_of_leader(5, 5)), Some(7));
    }
}
