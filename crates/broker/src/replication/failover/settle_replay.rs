//! Buffers the settlements of this node's clients until they are committed, so that they can be
//! replayed to a new leader.
//!
//! A leader that fails loses the settlements that it has not committed. Each node therefore keeps
//! its clients' acks and discards, and records which leader each one was sent to. Any other leader
//! is sent them again, normally during its resync (`resync`).
//!
//! To empty the buffer, the node periodically asks the leader for a *barrier*. The leader stages an
//! empty command behind the settlements that it has received. It confirms the barrier when that
//! command is committed, unless it has stepped down in between. One barrier covers all settlements
//! of some tens of milliseconds.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_core::channel::Verdict;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, Settlement};
use cluster::{CallNumbers, NodeId, Skill};
use dashmap::DashMap;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::log::ENDS_LOOK;
use crate::log::completion::{Origin, PeerReceipt};
use crate::queue::{Lane, Queue};
use crate::replication::Replication;
use crate::replication::protocol::Wire;

/// The maximum number of buffered settlements per group. That is a few megabytes, and more than a
/// leader commits in many seconds. Beyond it the oldest are dropped, and their messages may be
/// redelivered.
const SETTLED_KEPT_MAX: usize = 1 << 20;
/// How long to wait before requesting another barrier. A request or its confirmation may be lost
/// when a link breaks.
const MARK_AGAIN: Duration = Duration::from_secs(1);

/// How long a closing channel waits for its settlements to be committed. After that, their group is
/// assumed to lack a majority.
///
/// The time counts from the close and not from the settlement, so a prompt reply to a close always
/// means that the settlements are committed.
const AWAITED_FOR: Duration = Duration::from_secs(3);

type Entries = SmallVec<[EntryId; 2]>;

/// The settlements of this node's clients that are not known to be committed, by group.
#[derive(Default)]
pub(in crate::replication) struct Settled {
    groups: DashMap<u32, OfGroup>,
    marks: CallNumbers,
    /// Held while replays and barrier requests are sent. A barrier request must not overtake
    /// settlements that are already marked as sent.
    saying: Mutex<()>,
}

#[derive(Default)]
struct OfGroup {
    runs: VecDeque<Run>,
    /// The sequence number of the first run.
    first: u64,
    entries: usize,
    asked: Option<Mark>,
}

/// The settlements that one channel made in one turn, for one queue and of one kind.
struct Run {
    queue: QueueId,
    entries: Entries,
    how: Settlement,
    /// The leader that the run was sent to.
    told: Option<NodeId>,
}

struct Mark {
    mark: u64,
    /// The sequence number of the first run that the barrier does not cover.
    up_to: u64,
    since: Instant,
}

/// A buffered run that is being sent to the leader.
pub(crate) struct Sending {
    group: u32,
    number: u64,
    /// The leader of the group just before the run was sent.
    leader: Option<NodeId>,
}

/// The sequence number of a channel's latest run in each group.
#[derive(Default)]
pub(crate) struct LastSettles(BTreeMap<u32, u64>);

impl LastSettles {
    pub(crate) fn note(&mut self, sending: &Sending) {
        self.0.insert(sending.group, sending.number);
    }
}

/// Settlements of one queue and of one kind, to be replayed to a leader.
pub(super) type SettledRun = (QueueId, Vec<EntryId>, Settlement);

/// What has to be sent to the leader of a group next.
#[derive(Debug, PartialEq, Eq)]
enum Due {
    /// A request for the barrier with this id.
    Mark(u64),
    /// The settlements that have not been sent to this leader.
    Tell,
}

impl OfGroup {
    /// Returns whether the run with this sequence number is still buffered.
    fn awaits(&self, number: u64) -> bool {
        (self.first..self.first + self.runs.len() as u64).contains(&number)
    }

    fn drop_first(&mut self) {
        if let Some(run) = self.runs.pop_front() {
            self.first += 1;
            self.entries -= run.entries.len();
        }
    }
}

impl Settled {
    /// Buffers a run and returns its sequence number.
    fn keep(&self, group: u32, queue: QueueId, entries: &[EntryId], how: Settlement) -> u64 {
        let mut own = self.groups.entry(group).or_default();
        own.entries += entries.len();
        own.runs.push_back(Run {
            queue,
            entries: Entries::from_slice(entries),
            how,
            told: None,
        });
        let number = own.first + own.runs.len() as u64 - 1;
        while own.entries > SETTLED_KEPT_MAX {
            own.drop_first();
        }
        number
    }

    fn told(&self, group: u32, number: u64, leader: Option<NodeId>) {
        if let Some(mut own) = self.groups.get_mut(&group)
            && let Some(at) = number.checked_sub(own.first)
            && let Some(run) = own.runs.get_mut(at as usize)
        {
            run.told = leader;
        }
    }

    /// Returns the next action for each group that has buffered runs and no recent barrier request.
    /// Groups for which `leader_of` returns `None` are skipped.
    fn due(
        &self,
        now: Instant,
        leader_of: impl Fn(u32) -> Option<NodeId>,
    ) -> Vec<(u32, NodeId, Due)> {
        let mut due = Vec::new();
        for mut own in self.groups.iter_mut() {
            let is_asked = |asked: &Mark| now < asked.since + MARK_AGAIN;
            if own.asked.as_ref().is_some_and(is_asked) {
                continue;
            }
            if own.runs.is_empty() {
                continue;
            }
            let group = *own.key();
            let Some(leader) = leader_of(group) else {
                continue;
            };
            let runs = own.runs.iter();
            let told = runs.take_while(|run| run.told == Some(leader)).count();
            if told == 0 {
                due.push((group, leader, Due::Tell));
                continue;
            }
            let mark = self.marks.draw();
            own.asked = Some(Mark {
                mark,
                up_to: own.first + told as u64,
                since: now,
            });
            due.push((group, leader, Due::Mark(mark)));
        }
        due
    }

    /// Drops the runs that a committed barrier covers.
    pub(in crate::replication) fn logged(&self, group: u32, mark: u64) {
        let Some(mut own) = self.groups.get_mut(&group) else {
            return;
        };
        if let Some(asked) = own.asked.take_if(|asked| asked.mark == mark) {
            while own.first < asked.up_to && !own.runs.is_empty() {
                own.drop_first();
            }
        }
    }

    /// Marks all runs of a group as unsent and forgets its pending barrier. Called for each resync,
    /// because what earlier leaders received or confirm no longer counts.
    pub(super) fn begin(&self, group: u32) {
        if let Some(mut own) = self.groups.get_mut(&group) {
            own.asked = None;
            own.runs.iter_mut().for_each(|run| run.told = None);
        }
    }

    /// Returns the settlements that have not been sent to this leader, and marks them as sent to
    /// it.
    pub(super) fn untold(&self, group: u32, leader: NodeId) -> Vec<SettledRun> {
        let Some(mut own) = self.groups.get_mut(&group) else {
            return Vec::new();
        };
        let mut untold: Vec<SettledRun> = Vec::new();
        let runs = own.runs.iter_mut();
        for run in runs.filter(|run| run.told != Some(leader)) {
            run.told = Some(leader);
            match untold.last_mut() {
                Some((queue, entries, how)) if *queue == run.queue && *how == run.how => {
                    entries.extend_from_slice(&run.entries);
                }
                _ => untold.push((run.queue, run.entries.to_vec(), run.how)),
            }
        }
        untold
    }

    fn forget(&self, group: u32) {
        self.groups.remove(&group);
    }
}

impl Replication {
    /// Buffers a client's settlement until it is committed. Call before the settlement is passed to
    /// the queue. Returns `None` if it does not need to be buffered.
    pub(crate) fn keep_settled(
        &self,
        queue: &Queue,
        entries: &[EntryId],
        how: Settlement,
    ) -> Option<Sending> {
        match (queue.lane, how) {
            // A requeue needs no replay: a new leader treats the message as ready anyway.
            (Lane::Inline | Lane::Away(_) | Lane::Group(_), _) | (_, Settlement::Requeue(_)) => {
                None
            }
            (Lane::Replicated(group), _) => Some(Sending {
                group,
                number: self.settled.keep(group, queue.id, entries, how),
                leader: self.leader_of(group),
            }),
        }
    }

    /// Records that a buffered settlement has been passed to the queue's leader.
    pub(crate) fn settled_is_sent(&self, sending: Option<Sending>) {
        if let Some(sending) = sending {
            let Sending {
                group,
                number,
                leader,
            } = sending;
            self.settled.told(group, number, leader);
        }
    }

    /// Buffers an ack for no-ack deliveries, which are settled when they are sent to a client or to
    /// the client's node. `by` is the leader that delivered them, if that is certain. It needs no
    /// replay.
    ///
    /// Call under the lock under which the messages are sent, so that a replay to the next leader
    /// cannot miss them.
    pub(crate) fn taken_for_good(&self, queue: &Queue, entries: &[EntryId], by: Option<NodeId>) {
        if let Some(sending) = self.keep_settled(queue, entries, Settlement::Ack) {
            self.settled_is_sent(Some(Sending {
                leader: by,
                ..sending
            }));
        }
    }

    /// Waits until all settlements of a channel are committed, for at most [`CLOSE_TIMEOUT`].
    pub(crate) async fn log_settled(&self, last: &LastSettles) {
        let is_awaited = |(group, number): (&u32, &u64)| {
            let own = self.settled.groups.get(group);
            own.is_some_and(|own| own.awaits(*number))
        };
        let end = Instant::now() + AWAITED_FOR;
        while last.0.iter().any(is_awaited) && Instant::now() < end {
            self.tend_settled();
            tokio::time::sleep(ENDS_LOOK).await;
        }
    }

    /// Requests barriers from the leaders, and replays the settlements that they have not received.
    /// Called on each tick.
    pub(in crate::replication) fn tend_settled(&self) {
        let Some(_alone) = self.settled.saying.try_lock() else {
            return;
        };
        let leader_of = |group| {
            let leader = self.leader_of(group)?;
            let has_unsent = self.has_unsent(|queue| self.is_of(queue, group));
            (!has_unsent).then_some(leader)
        };
        for (group, leader, due) in self.settled.due(Instant::now(), leader_of) {
            if leader != self.me() && !self.links.has(leader, Skill::RollCalls) {
                // A leader that runs a release without resyncs never asks for a replay.
                if self.links.is_up(leader) {
                    self.settled.forget(group);
                }
                continue;
            }
            match due {
                Due::Tell => self.tell_settled_before(group, leader),
                Due::Mark(mark) if leader == self.me() => self.mark_log(leader, group, mark),
                Due::Mark(mark) => drop(self.say(leader, &Wire::Mark { group, mark })),
            }
        }
    }

    /// Stages a barrier for a node. The node is notified once all settlements that it has sent to
    /// the group so far are committed.
    pub(in crate::replication) fn mark_log(&self, from: NodeId, group: u32, mark: u64) {
        if self.leader_of(group) != Some(self.me()) {
            // The settlements before the barrier were not accepted either. The next leader collects
            // them in its resync.
            return;
        }
        let receipt = MarkReceipt {
            replication: self.weak_self.clone(),
            from,
            group,
            mark,
            falls: self.falls(group),
        };
        let origin = Origin::Peer(Arc::new(receipt), 0);
        self.groups.mark(group, &self.pressure, origin);
    }

    /// Confirms a committed barrier to the node that requested it. Does nothing if this node has
    /// stepped down since the request, because settlements before the barrier may then have been
    /// lost.
    fn mark_landed(&self, from: NodeId, group: u32, mark: u64, falls: u64) {
        if self.falls(group) != falls {
            return;
        }
        match from == self.me() {
            true => self.settled.logged(group, mark),
            false => drop(self.say(from, &Wire::Marked { group, mark })),
        }
    }
}

/// A node's request to be notified when its settlements are committed.
struct MarkReceipt {
    replication: Weak<Replication>,
    from: NodeId,
    group: u32,
    mark: u64,
    /// How often this node had stepped down as the group's leader when the request arrived.
    falls: u64,
}

impl PeerReceipt for MarkReceipt {
    fn complete(&self, _position: u32, verdict: Verdict) {
        if verdict == Verdict::Stored
            && let Some(replication) = self.replication.upgrade()
        {
            replication.mark_landed(self.from, self.group, self.mark, self.falls);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRIES: [EntryId; 2] = [EntryId(1), EntryId(2)];
    const LEADER: NodeId = NodeId(1);
    const NEXT: NodeId = NodeId(2);

    fn leader(_: u32) -> Option<NodeId> {
        Some(LEADER)
    }

    fn keep(settled: &Settled, entries: &[EntryId]) -> u64 {
        settled.keep(1, QueueId(7), entries, Settlement::Ack)
    }

    /// Returns the id of the barrier that is requested next.
    fn mark(settled: &Settled) -> u64 {
        match settled.due(Instant::now(), leader)[..] {
            [(1, LEADER, Due::Mark(mark))] => mark,
            ref due => panic!("a mark is due, not {due:?}"),
        }
    }

    fn told(settled: &Settled, to: NodeId) -> usize {
        let untold = settled.untold(1, to);
        untold.iter().map(|run| run.1.len()).sum()
    }

    #[test]
    fn what_the_log_has_is_forgotten_and_the_rest_is_told_to_the_next_leader() {
        let settled = Settled::default();
        let first = keep(&settled, &ENTRIES);
        let second = keep(&settled, &ENTRIES[..1]);
        settled.told(1, first, Some(LEADER));
        let mark = mark(&settled);
        assert_eq!(
            settled.due(Instant::now(), leader),
            [],
            "one question at a time"
        );
        settled.logged(1, mark);
        settled.told(1, second, Some(LEADER));
        assert_eq!(
            settled.untold(1, NEXT),
            [(QueueId(7), vec![EntryId(1)], Settlement::Ack)]
        );
        assert_eq!(settled.untold(1, NEXT), [], "once is enough");
    }

    #[test]
    fn no_leader_is_asked_about_what_only_another_one_heard() {
        let settled = Settled::default();
        let run = keep(&settled, &ENTRIES);
        settled.told(1, run, Some(NEXT));
        assert_eq!(
            settled.due(Instant::now(), leader),
            [(1, LEADER, Due::Tell)]
        );
        assert_eq!(told(&settled, LEADER), 2);
        mark(&settled);
    }

    #[test]
    fn the_word_of_a_leader_before_the_last_roll_call_counts_no_more() {
        let settled = Settled::default();
        let run = keep(&settled, &ENTRIES);
        settled.told(1, run, Some(LEADER));
        let mark = mark(&settled);
        settled.begin(1);
        settled.logged(1, mark);
        assert_eq!(told(&settled, LEADER), 2);
    }

    #[test]
    fn no_more_is_remembered_than_the_bound_says() {
        let settled = Settled::default();
        let many = vec![EntryId(1); 1 << 16];
        for _ in 0..20 {
            keep(&settled, &many);
        }
        assert_eq!(told(&settled, LEADER), SETTLED_KEPT_MAX);
    }
}
