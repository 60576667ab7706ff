//! Where each settlement of this node's clients is, until it is committed. [`Settlements`] takes events
//! and returns what has to be sent. It reads no clock and knows no link or queue.
//!
//! | State | Until |
//! |---|---|
//! | Waiting (`waiting`) | Its channel's consumers are attached to the leader |
//! | Buffered, unsent | It is replayed to the leader |
//! | Buffered, sent to a leader | A barrier covers it, or that leader or its link is lost |
//!
//! An ack is buffered from the start, even while it waits, and a requeue only once it has stopped waiting.
//!
//! A leader that fails loses the settlements that it has not committed. Each node therefore keeps
//! its clients' settlements, and records which leader each one was sent to. Any other leader is sent
//! them again, normally during its resync (`resync`). So is the same leader after its link was
//! broken.
//!
//! Repeating an ack or a discard is harmless, but a requeue must count once. It is therefore kept
//! with the acquired count of its delivery (`queue::redeliveries`), which the leader compares with
//! the message's. The close of a channel is kept as a requeue of all that it held.
//!
//! To empty the buffer, the node periodically asks the leader for a *barrier*. The leader stages an
//! empty command behind the settlements that it has received. It confirms the barrier when that
//! command is committed, unless it has stepped down in between. One barrier covers all settlements
//! of up to a second, because it usually costs a log entry.
//!
//! A node ignores settlements while it does not lead, and can then lead again in the same term. So a
//! barrier counts only if its settlements were sent after the leader had shown that it leads. Its resync
//! request does that. If the request was lost, the leader's first confirmation takes its place.

mod waiting;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::{ChannelId, EntryId, Settlement};
use cluster::{CallIds, NodeId};
use dashmap::DashMap;
use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;
use tokio::time::Instant;

pub(super) use self::waiting::ChannelSettlement;

/// The maximum number of buffered settlements per group. That is a few megabytes, and more than a
/// leader commits in many seconds. Beyond it the oldest are dropped, and their messages may be
/// redelivered.
const BUFFERED_SETTLEMENTS_MAX: usize = 1 << 20;
/// How long to wait before requesting another barrier. A request or its confirmation may be lost
/// when a session ends.
const BARRIER_RETRY_AFTER: Duration = Duration::from_secs(1);
/// The interval between barriers that nothing waits for, while fewer than [`MANY_SETTLEMENTS`] are
/// buffered. The leader commits the settlements without a barrier too.
const BARRIER_EVERY: Duration = Duration::from_secs(1);
const MANY_SETTLEMENTS: usize = 1_024;
/// A barrier is requested up to this much early if it can directly follow a settlement, because the
/// two then share a log entry.
const BARRIER_EARLY_MAX: Duration = Duration::from_millis(250);

type Entries = SmallVec<EntryId, 2>;

/// The settlements of this node's clients that are not known to be committed.
#[derive(Default)]
pub(crate) struct Settlements {
    groups: DashMap<GroupId, GroupSettlements, FxBuildHasher>,
    /// Bounded by the channels' unacknowledged deliveries.
    waiting: Mutex<Vec<ChannelSettlement>>,
    /// The reattaches in progress, by queue and channel. Bounded by the consumers.
    reattaches: Mutex<BTreeMap<(QueueId, ChannelId), waiting::Reattaches>>,
    barrier_ids: CallIds,
    /// How often a link to any node has broken or come up.
    link_changes: AtomicU64,
}

#[derive(Default)]
struct GroupSettlements {
    runs: VecDeque<BufferedRun>,
    /// The sequence number of the first run.
    first_seq: u64,
    entry_count: usize,
    barrier: Option<PendingBarrier>,
    /// The node that has shown that it leads, and has not reported a step-down since.
    active_leader: Option<NodeId>,
    /// See [`BARRIER_EVERY`].
    next_barrier_at: Option<Instant>,
    /// Whether the next settlement makes a barrier due. See [`BARRIER_EARLY_MAX`].
    is_barrier_near: bool,
}

/// The settlements that one channel made in one turn, for one queue and of one kind.
struct BufferedRun {
    queue: QueueId,
    entries: Entries,
    /// For a requeue, the acquired count of each entry. Otherwise empty.
    acquired_counts: Vec<u32>,
    how: Settlement,
    /// The leader that the run was sent to.
    sent_to: Option<NodeId>,
}

struct PendingBarrier {
    id: u64,
    leader: NodeId,
    /// The sequence number of the first run that the barrier does not cover.
    up_to: u64,
    requested_at: Instant,
}

/// A buffered run that is being sent to the leader.
pub(crate) struct SettlementTicket {
    group: GroupId,
    seq: u64,
    /// The leader of the group just before the run was sent.
    pub(super) leader: Option<NodeId>,
    /// `Settlements::link_changes` just before the run was sent.
    link_changes: u64,
}

/// The sequence number of a channel's latest run in each group.
#[derive(Default)]
pub(crate) struct LastSettlements(BTreeMap<GroupId, u64>);

impl LastSettlements {
    pub(crate) fn record(&mut self, sending: &SettlementTicket) {
        self.0.insert(sending.group, sending.seq);
    }
}

/// Settlements of one queue and of one kind, to be replayed to a leader. Requeues have the acquired
/// count of each entry.
pub(super) type ReplayRun = (QueueId, Vec<EntryId>, Vec<u32>, Settlement);

/// What has to be sent to the leader of a group next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReplayAction {
    /// A request for the barrier with this id.
    RequestBarrier(u64),
    /// The settlements that have not been sent to this leader.
    Replay,
}

impl GroupSettlements {
    /// Returns whether the run with this sequence number is still buffered.
    fn contains(&self, number: u64) -> bool {
        (self.first_seq..self.first_seq + self.runs.len() as u64).contains(&number)
    }

    /// Marks all runs as unsent and forgets the pending barrier.
    fn mark_unsent(&mut self) {
        self.next_barrier_at = None;
        self.barrier = None;
        self.runs.iter_mut().for_each(|run| run.sent_to = None);
    }

    fn drop_first(&mut self) {
        if let Some(run) = self.runs.pop_front() {
            self.first_seq += 1;
            self.entry_count -= run.entries.len();
        }
    }
}

impl Settlements {
    /// Buffers a run and returns its sequence number.
    pub(super) fn push(
        &self,
        group: GroupId,
        queue: QueueId,
        (entries, acquired_counts): (&[EntryId], &[u32]),
        how: Settlement,
    ) -> u64 {
        let mut kept = self.groups.entry(group).or_default();
        kept.entry_count += entries.len();
        kept.runs.push_back(BufferedRun {
            queue,
            entries: Entries::from(entries),
            acquired_counts: acquired_counts.to_vec(),
            how,
            sent_to: None,
        });
        let number = kept.first_seq + kept.runs.len() as u64 - 1;
        while kept.entry_count > BUFFERED_SETTLEMENTS_MAX {
            kept.drop_first();
        }
        number
    }

    /// Returns the ticket for a buffered run that is about to be sent to `leader`.
    pub(super) fn ticket(
        &self,
        group: GroupId,
        seq: u64,
        leader: Option<NodeId>,
    ) -> SettlementTicket {
        SettlementTicket {
            group,
            seq,
            leader,
            link_changes: self.link_changes.load(Ordering::Acquire),
        }
    }

    /// Marks a run as sent, unless a link has changed since the ticket was made. Returns whether
    /// that has made a barrier due.
    pub(super) fn mark_sent(&self, ticket: &SettlementTicket) -> bool {
        if let Some(mut kept) = self.groups.get_mut(&ticket.group)
            && self.link_changes.load(Ordering::Acquire) == ticket.link_changes
            && let Some(at) = ticket.seq.checked_sub(kept.first_seq)
            && let Some(run) = kept.runs.get_mut(at as usize)
        {
            run.sent_to = ticket.leader;
            if std::mem::take(&mut kept.is_barrier_near) {
                kept.next_barrier_at = None;
                return true;
            }
        }
        false
    }

    /// Marks the runs that were sent to `node` as unsent, because its link has broken or come up.
    /// This must not depend on which groups the node is known to lead: a node that is not a member
    /// of a group forgets its leader during a partition.
    pub(in crate::replication) fn on_link_change(&self, node: NodeId) {
        self.link_changes.fetch_add(1, Ordering::AcqRel);
        for mut kept in self.groups.iter_mut() {
            kept.active_leader.take_if(|leader| *leader == node);
            if kept.runs.iter().any(|run| run.sent_to == Some(node)) {
                kept.mark_unsent();
            }
        }
    }

    /// Returns the next action for each group that has buffered runs and no recent barrier request.
    /// Groups with waiting settlements, and those for which `leader_of` returns `None`, are skipped.
    pub(super) fn next_actions(
        &self,
        now: Instant,
        leader_of: impl Fn(GroupId) -> Option<NodeId>,
    ) -> Vec<(GroupId, NodeId, ReplayAction)> {
        let mut due = Vec::new();
        for mut kept in self.groups.iter_mut() {
            let is_requested =
                |requested: &PendingBarrier| now < requested.requested_at + BARRIER_RETRY_AFTER;
            if kept.barrier.as_ref().is_some_and(is_requested) {
                continue;
            }
            if kept.runs.is_empty() {
                continue;
            }
            let group = *kept.key();
            let Some(leader) = leader_of(group).filter(|_| !self.has_waiting(group)) else {
                continue;
            };
            let runs = kept.runs.iter();
            let sent_count = runs.take_while(|run| run.sent_to == Some(leader)).count();
            if sent_count == 0 {
                due.push((group, leader, ReplayAction::Replay));
                continue;
            }
            // Unsent runs are replayed only after the barrier.
            let may_wait = sent_count == kept.runs.len() && kept.entry_count < MANY_SETTLEMENTS;
            if may_wait && kept.next_barrier_at > Some(now) {
                kept.is_barrier_near = kept.next_barrier_at <= Some(now + BARRIER_EARLY_MAX);
                continue;
            }
            kept.is_barrier_near = false;
            kept.next_barrier_at = Some(now + BARRIER_EVERY);
            let barrier_id = self.barrier_ids.next_id();
            kept.barrier = Some(PendingBarrier {
                id: barrier_id,
                leader,
                up_to: kept.first_seq + sent_count as u64,
                requested_at: now,
            });
            due.push((group, leader, ReplayAction::RequestBarrier(barrier_id)));
        }
        due
    }

    /// Makes a barrier due in each group that still has settlements of a channel.
    pub(super) fn make_barriers_due(&self, last: &LastSettlements) {
        for (group, number) in &last.0 {
            if let Some(mut kept) = self.groups.get_mut(group)
                && kept.contains(*number)
            {
                kept.next_barrier_at = None;
            }
        }
    }

    /// Returns whether a channel has settlements that are not known to be committed.
    pub(super) fn has_buffered(&self, last: &LastSettlements) -> bool {
        last.0.iter().any(|(group, number)| {
            let kept = self.groups.get(group);
            kept.is_some_and(|kept| kept.contains(*number))
        })
    }

    /// Returns the latest buffered run of each group.
    pub(super) fn last_runs(&self) -> LastSettlements {
        let groups = self.groups.iter().filter(|kept| !kept.runs.is_empty());
        let last = groups.map(|kept| (*kept.key(), kept.first_seq + kept.runs.len() as u64 - 1));
        LastSettlements(last.collect())
    }

    /// Drops the runs that a committed barrier covers. If its leader may have ignored them, keeps them
    /// and returns that node, which needs a resync response.
    pub(super) fn on_barrier_committed(&self, group: GroupId, barrier_id: u64) -> Option<NodeId> {
        let mut kept = self.groups.get_mut(&group)?;
        let requested = kept
            .barrier
            .take_if(|requested| requested.id == barrier_id)?;
        if kept.active_leader != Some(requested.leader) {
            return Some(requested.leader);
        }
        while kept.first_seq < requested.up_to && !kept.runs.is_empty() {
            kept.drop_first();
        }
        None
    }

    /// Records that a node accepts the group's settlements from now on, and marks all runs as unsent.
    pub(super) fn set_active_leader(&self, group: GroupId, leader: NodeId) {
        let mut kept = self.groups.entry(group).or_default();
        kept.mark_unsent();
        kept.active_leader = Some(leader);
    }

    /// Handles a node's report that it has stepped down. The session delivers it before any later
    /// confirmation of a barrier.
    pub(in crate::replication) fn on_step_down(&self, group: GroupId, node: NodeId) {
        if let Some(mut kept) = self.groups.get_mut(&group) {
            kept.active_leader.take_if(|leader| *leader == node);
        }
    }

    /// Drops all settlements of a group without sending them.
    pub(in crate::replication) fn discard(&self, group: GroupId) {
        self.waiting
            .lock()
            .retain(|settlement| settlement.group != Some(group));
        if let Some(mut kept) = self.groups.get_mut(&group) {
            kept.barrier = None;
            while !kept.runs.is_empty() {
                kept.drop_first();
            }
        }
    }

    /// Marks all runs of a group as unsent and forgets its pending barrier. Called for each resync,
    /// because what earlier leaders received or confirm no longer counts.
    pub(super) fn reset(&self, group: GroupId) {
        if let Some(mut kept) = self.groups.get_mut(&group) {
            kept.mark_unsent();
        }
    }

    /// Prepares the replay of everything to a new leader. Waiting acks and discards are buffered too,
    /// and so stop waiting.
    pub(super) fn begin_resync_response(&self, group: GroupId) {
        // A settlement that was being sent when the response was scheduled has been marked as sent since.
        self.reset(group);
        self.waiting.lock().retain(|settlement| {
            settlement.group != Some(group) || matches!(settlement.how, Settlement::Requeue(_))
        });
    }

    /// Returns the settlements that have not been sent to this leader, and marks them as sent to
    /// it.
    pub(super) fn take_unsent(&self, group: GroupId, leader: NodeId) -> Vec<ReplayRun> {
        let Some(mut kept) = self.groups.get_mut(&group) else {
            return Vec::new();
        };
        let mut unsent: Vec<ReplayRun> = Vec::new();
        let runs = kept.runs.iter_mut();
        for run in runs.filter(|run| run.sent_to != Some(leader)) {
            run.sent_to = Some(leader);
            match unsent.last_mut() {
                Some((queue, entries, counts, how)) if *queue == run.queue && *how == run.how => {
                    entries.extend_from_slice(&run.entries);
                    counts.extend_from_slice(&run.acquired_counts);
                }
                _ => {
                    let counts = run.acquired_counts.clone();
                    unsent.push((run.queue, run.entries.to_vec(), counts, run.how));
                }
            }
        }
        unsent
    }

    /// Buffers a requeue for its replay. It must have been sent to `leader` already, or never be
    /// sent: if it followed its replay, it would count again.
    pub(super) fn buffer_if_requeue(&self, settlement: &ChannelSettlement, leader: Option<NodeId>) {
        if let Some(group) = settlement.group
            && !settlement.acquired_counts.is_empty()
        {
            let deliveries = (&settlement.entries[..], &settlement.acquired_counts[..]);
            let seq = self.push(group, settlement.queue, deliveries, settlement.how);
            self.mark_sent(&self.ticket(group, seq, leader));
        }
    }
}

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
