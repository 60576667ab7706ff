//! Buffers the settlements of this node's clients until they are committed, so that they can be
//! replayed to a new leader.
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

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_core::channel::PublishOutcome;
use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::{EntryId, Settlement};
use cluster::{CallIds, NodeId};
use dashmap::DashMap;
use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;
use tokio::time::Instant;

use super::Failover;
use crate::log::COMMIT_POLL_INTERVAL;
use crate::log::completion::{Completion, PeerReceipt};
use crate::queue::{Queue, QueueDriver};
use crate::replication::Replication;
use crate::replication::failover::resync::is_in_group;
use crate::replication::protocol::Wire;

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

/// How long a closing channel waits for its settlements to be committed. After that, their group is
/// assumed to lack a majority or disk space.
///
/// The time counts from the close and not from the settlement, so a prompt reply to a close always
/// means that the settlements are committed.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

type Entries = SmallVec<[EntryId; 2]>;

/// The settlements of this node's clients that are not known to be committed, by group.
#[derive(Default)]
pub(in crate::replication) struct SettlementBuffer {
    groups: DashMap<GroupId, GroupSettlements, FxBuildHasher>,
    barrier_ids: CallIds,
    /// How often a link to any node has broken or come up.
    link_changes: AtomicU64,
    /// Held while replays and barrier requests are sent. A barrier request must not overtake
    /// settlements that are already marked as sent.
    send_lock: Mutex<()>,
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
    leader: Option<NodeId>,
    /// `SettlementBuffer::link_changes` just before the run was sent.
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
enum ReplayAction {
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

impl SettlementBuffer {
    /// Buffers a run and returns its sequence number.
    fn push(
        &self,
        group: GroupId,
        queue: QueueId,
        (entries, acquired_counts): (&[EntryId], &[u32]),
        how: Settlement,
    ) -> u64 {
        let mut own = self.groups.entry(group).or_default();
        own.entry_count += entries.len();
        own.runs.push_back(BufferedRun {
            queue,
            entries: Entries::from_slice(entries),
            acquired_counts: acquired_counts.to_vec(),
            how,
            sent_to: None,
        });
        let number = own.first_seq + own.runs.len() as u64 - 1;
        while own.entry_count > BUFFERED_SETTLEMENTS_MAX {
            own.drop_first();
        }
        number
    }

    /// Returns the ticket for a buffered run that is about to be sent to `leader`.
    fn ticket(&self, group: GroupId, seq: u64, leader: Option<NodeId>) -> SettlementTicket {
        SettlementTicket {
            group,
            seq,
            leader,
            link_changes: self.link_changes.load(Ordering::Acquire),
        }
    }

    /// Marks a run as sent, unless a link has changed since the ticket was made. Returns whether
    /// that has made a barrier due.
    fn mark_sent(&self, ticket: &SettlementTicket) -> bool {
        if let Some(mut own) = self.groups.get_mut(&ticket.group)
            && self.link_changes.load(Ordering::Acquire) == ticket.link_changes
            && let Some(at) = ticket.seq.checked_sub(own.first_seq)
            && let Some(run) = own.runs.get_mut(at as usize)
        {
            run.sent_to = ticket.leader;
            if std::mem::take(&mut own.is_barrier_near) {
                own.next_barrier_at = None;
                return true;
            }
        }
        false
    }

    /// Marks the runs that were sent to `node` as unsent, because its link has broken or come up.
    /// This must not depend on which groups the node is known to lead: a node that is not a member
    /// of a group forgets its leader during a partition.
    pub(super) fn on_link_change(&self, node: NodeId) {
        self.link_changes.fetch_add(1, Ordering::AcqRel);
        for mut own in self.groups.iter_mut() {
            own.active_leader.take_if(|leader| *leader == node);
            if own.runs.iter().any(|run| run.sent_to == Some(node)) {
                own.mark_unsent();
            }
        }
    }

    /// Returns the next action for each group that has buffered runs and no recent barrier request.
    /// Groups for which `leader_of` returns `None` are skipped.
    fn next_actions(
        &self,
        now: Instant,
        leader_of: impl Fn(GroupId) -> Option<NodeId>,
    ) -> Vec<(GroupId, NodeId, ReplayAction)> {
        let mut due = Vec::new();
        for mut own in self.groups.iter_mut() {
            let is_requested =
                |requested: &PendingBarrier| now < requested.requested_at + BARRIER_RETRY_AFTER;
            if own.barrier.as_ref().is_some_and(is_requested) {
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
            let sent_count = runs.take_while(|run| run.sent_to == Some(leader)).count();
            if sent_count == 0 {
                due.push((group, leader, ReplayAction::Replay));
                continue;
            }
            // Unsent runs are replayed only after the barrier.
            let may_wait = sent_count == own.runs.len() && own.entry_count < MANY_SETTLEMENTS;
            if may_wait && own.next_barrier_at > Some(now) {
                own.is_barrier_near = own.next_barrier_at <= Some(now + BARRIER_EARLY_MAX);
                continue;
            }
            own.is_barrier_near = false;
            own.next_barrier_at = Some(now + BARRIER_EVERY);
            let barrier_id = self.barrier_ids.next_id();
            own.barrier = Some(PendingBarrier {
                id: barrier_id,
                leader,
                up_to: own.first_seq + sent_count as u64,
                requested_at: now,
            });
            due.push((group, leader, ReplayAction::RequestBarrier(barrier_id)));
        }
        due
    }

    /// Makes a barrier due in each group that still has settlements of a channel.
    fn make_barriers_due(&self, last: &LastSettlements) {
        for (group, number) in &last.0 {
            if let Some(mut own) = self.groups.get_mut(group)
                && own.contains(*number)
            {
                own.next_barrier_at = None;
            }
        }
    }

    /// Returns the latest buffered run of each group.
    fn last_runs(&self) -> LastSettlements {
        let groups = self.groups.iter().filter(|own| !own.runs.is_empty());
        let last = groups.map(|own| (*own.key(), own.first_seq + own.runs.len() as u64 - 1));
        LastSettlements(last.collect())
    }

    /// Drops the runs that a committed barrier covers. If its leader may have ignored them, keeps them
    /// and returns that node, which needs a resync response.
    fn on_barrier_committed(&self, group: GroupId, barrier_id: u64) -> Option<NodeId> {
        let mut own = self.groups.get_mut(&group)?;
        let requested = own
            .barrier
            .take_if(|requested| requested.id == barrier_id)?;
        if own.active_leader != Some(requested.leader) {
            return Some(requested.leader);
        }
        while own.first_seq < requested.up_to && !own.runs.is_empty() {
            own.drop_first();
        }
        None
    }

    /// Records that a node accepts the group's settlements from now on, and marks all runs as unsent.
    pub(super) fn set_active_leader(&self, group: GroupId, leader: NodeId) {
        let mut own = self.groups.entry(group).or_default();
        own.mark_unsent();
        own.active_leader = Some(leader);
    }

    /// Handles a node's report that it has stepped down. The session delivers it before any later
    /// confirmation of a barrier.
    fn on_step_down(&self, group: GroupId, node: NodeId) {
        if let Some(mut own) = self.groups.get_mut(&group) {
            own.active_leader.take_if(|leader| *leader == node);
        }
    }

    /// Drops all runs of a group without sending them.
    pub(super) fn discard(&self, group: GroupId) {
        if let Some(mut own) = self.groups.get_mut(&group) {
            own.barrier = None;
            while !own.runs.is_empty() {
                own.drop_first();
            }
        }
    }

    /// Marks all runs of a group as unsent and forgets its pending barrier. Called for each resync,
    /// because what earlier leaders received or confirm no longer counts.
    pub(super) fn reset(&self, group: GroupId) {
        if let Some(mut own) = self.groups.get_mut(&group) {
            own.mark_unsent();
        }
    }

    /// Returns the settlements that have not been sent to this leader, and marks them as sent to
    /// it.
    pub(super) fn take_unsent(&self, group: GroupId, leader: NodeId) -> Vec<ReplayRun> {
        let Some(mut own) = self.groups.get_mut(&group) else {
            return Vec::new();
        };
        let mut unsent: Vec<ReplayRun> = Vec::new();
        let runs = own.runs.iter_mut();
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

    /// Buffers a requeue that has been sent to `leader`, if any, until it is committed.
    /// `deliveries` are its entries and their acquired counts.
    pub(super) fn push_requeue(
        &self,
        queue: &Queue,
        deliveries: (&[EntryId], &[u32]),
        how: Settlement,
        leader: Option<NodeId>,
    ) {
        if let QueueDriver::Replicated(group) = queue.driver {
            let seq = self.push(group, queue.id, deliveries, how);
            self.mark_sent(&self.ticket(group, seq, leader));
        }
    }
}

impl Failover {
    /// See [`SettlementBuffer::on_link_change`].
    pub(in crate::replication) fn on_link_change(&self, node: NodeId) {
        self.settlement_buffer.on_link_change(node);
    }

    /// See [`SettlementBuffer::on_barrier_committed`].
    pub(in crate::replication) fn on_barrier_committed(&self, group: GroupId, barrier_id: u64) {
        if let Some(leader) = self
            .settlement_buffer
            .on_barrier_committed(group, barrier_id)
        {
            self.on_active_leader(group, leader);
        }
    }

    /// See [`SettlementBuffer::on_step_down`].
    pub(in crate::replication) fn on_step_down(&self, group: GroupId, node: NodeId) {
        self.settlement_buffer.on_step_down(group, node);
    }

    /// See [`SettlementBuffer::push_requeue`].
    pub(in crate::replication) fn push_requeue(
        &self,
        queue: &Queue,
        deliveries: (&[EntryId], &[u32]),
        how: Settlement,
        leader: Option<NodeId>,
    ) {
        self.settlement_buffer
            .push_requeue(queue, deliveries, how, leader);
    }

    /// Buffers a client's settlement until it is committed. Call before the settlement is passed to
    /// the queue. Returns `None` if it does not need to be buffered.
    pub(crate) fn buffer_settlement(
        &self,
        replication: &Replication,
        queue: &Queue,
        entries: &[EntryId],
        how: Settlement,
    ) -> Option<SettlementTicket> {
        match (queue.driver, how) {
            // A requeue is buffered once it has been sent; see `push_requeue`.
            (QueueDriver::Transient | QueueDriver::Remote(_) | QueueDriver::Logged(_), _)
            | (_, Settlement::Requeue(_)) => None,
            (QueueDriver::Replicated(group), _) => {
                let buffer = &self.settlement_buffer;
                let seq = buffer.push(group, queue.id, (entries, &[]), how);
                Some(buffer.ticket(group, seq, self.group_leader(replication, group)))
            }
        }
    }

    /// Records that a buffered settlement has been passed to the queue's leader. Returns whether a
    /// barrier should follow it. A caller that holds no lock then calls [`Self::tick_settlements`].
    pub(crate) fn mark_settlement_sent(&self, sending: Option<SettlementTicket>) -> bool {
        sending.is_some_and(|sending| self.settlement_buffer.mark_sent(&sending))
    }

    /// Buffers an ack for no-ack deliveries, which are settled when they are sent to a client or to
    /// the client's node. `by` is the leader that delivered them, if that is certain. It needs no
    /// replay.
    ///
    /// Call under the lock under which the messages are sent, so that a replay to the next leader
    /// cannot miss them.
    pub(crate) fn record_no_ack_deliveries(
        &self,
        replication: &Replication,
        queue: &Queue,
        entries: &[EntryId],
        by: Option<NodeId>,
    ) {
        if let Some(sending) = self.buffer_settlement(replication, queue, entries, Settlement::Ack)
        {
            self.mark_settlement_sent(Some(SettlementTicket {
                leader: by,
                ..sending
            }));
        }
    }

    /// Returns whether a channel has settlements that are not known to be committed.
    pub(crate) fn has_buffered_settlements(&self, last: &LastSettlements) -> bool {
        last.0.iter().any(|(group, number)| {
            let own = self.settlement_buffer.groups.get(group);
            own.is_some_and(|own| own.contains(*number))
        })
    }

    /// Waits until all settlements of a channel are committed, for at most [`CLOSE_TIMEOUT`].
    pub(crate) async fn wait_for_settlements(
        &self,
        replication: &Replication,
        last: &LastSettlements,
    ) {
        let end = Instant::now() + CLOSE_TIMEOUT;
        while self.has_buffered_settlements(last) && Instant::now() < end {
            self.settlement_buffer.make_barriers_due(last);
            self.tick_settlements(replication);
            tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
        }
    }

    /// Like [`Self::wait_for_settlements`], for those of all channels. A node that stops calls this
    /// before it ends its epoch, which would count the deliveries of its clients as lost.
    pub(crate) async fn wait_for_all_settlements(&self, replication: &Replication) {
        let last = self.settlement_buffer.last_runs();
        self.wait_for_settlements(replication, &last).await;
    }

    /// Requests barriers from the leaders, and replays the settlements that they have not received.
    /// Called on each tick.
    pub(crate) fn tick_settlements(&self, replication: &Replication) {
        let Some(_alone) = self.settlement_buffer.send_lock.try_lock() else {
            return;
        };
        let leader_of = |group| {
            let leader = self.group_leader(replication, group)?;
            let has_unsent = replication
                .proxy
                .has_unsent_settlements(|queue| is_in_group(replication.context(), queue, group));
            (!has_unsent && !replication.is_unreachable(leader)).then_some(leader)
        };
        for (group, leader, due) in self
            .settlement_buffer
            .next_actions(Instant::now(), leader_of)
        {
            match due {
                ReplayAction::Replay => self.replay_settlements(replication, group, leader),
                ReplayAction::RequestBarrier(barrier_id) if leader == replication.me() => {
                    self.on_barrier_request(replication, leader, group, barrier_id)
                }
                ReplayAction::RequestBarrier(barrier_id) => drop(replication.send_to(
                    leader,
                    &Wire::BarrierRequest {
                        group,
                        barrier: barrier_id,
                    },
                )),
            }
        }
    }

    /// Stages a barrier for a node. The node is notified once all settlements that it has sent to
    /// the group so far are committed.
    pub(in crate::replication) fn on_barrier_request(
        &self,
        replication: &Replication,
        from: NodeId,
        group: GroupId,
        barrier_id: u64,
    ) {
        if self.group_leader(replication, group) != Some(replication.me())
            || replication.is_shutting_down.load(Ordering::Acquire)
        {
            // The settlements before the barrier were not accepted either. The next leader collects
            // them in its resync.
            return;
        }
        let receipt = BarrierReceipt {
            replication: replication.weak_self.clone(),
            from,
            group,
            barrier: barrier_id,
            step_downs: self.step_downs(replication, group),
        };
        let completion = Completion::Peer(Arc::new(receipt), 0);
        replication.context().groups.buffer_barrier(
            group,
            &replication.context().write_backlog,
            completion,
        );
    }

    /// Confirms a committed barrier to the node that requested it. Does nothing if this node has
    /// stepped down since the request, because settlements before the barrier may then have been
    /// lost.
    fn confirm_barrier(
        &self,
        replication: &Replication,
        from: NodeId,
        group: GroupId,
        barrier_id: u64,
        step_downs: u64,
    ) {
        if self.step_downs(replication, group) != step_downs {
            return;
        }
        if from == replication.me() {
            self.on_barrier_committed(group, barrier_id)
        } else {
            replication.send_to(
                from,
                &Wire::BarrierCommitted {
                    group,
                    barrier: barrier_id,
                },
            );
        }
    }
}

/// A node's request to be notified when its settlements are committed.
struct BarrierReceipt {
    replication: Weak<Replication>,
    from: NodeId,
    group: GroupId,
    barrier: u64,
    /// How often this node had stepped down as the group's leader when the request arrived.
    step_downs: u64,
}

impl PeerReceipt for BarrierReceipt {
    fn complete(&self, _position: u32, outcome: PublishOutcome) {
        if outcome == PublishOutcome::Stored
            && let Some(replication) = self.replication.upgrade()
        {
            replication.failover.confirm_barrier(
                &replication,
                self.from,
                self.group,
                self.barrier,
                self.step_downs,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRIES: [EntryId; 2] = [EntryId(1), EntryId(2)];
    const GROUP: GroupId = GroupId(1);
    const LEADER: NodeId = NodeId(1);
    const NEXT: NodeId = NodeId(2);

    fn leader(_: GroupId) -> Option<NodeId> {
        Some(LEADER)
    }

    fn resynced_buffer() -> SettlementBuffer {
        let settled = SettlementBuffer::default();
        settled.set_active_leader(GROUP, LEADER);
        settled
    }

    fn keep(settled: &SettlementBuffer, entries: &[EntryId]) -> u64 {
        settled.push(GROUP, QueueId(7), (entries, &[]), Settlement::Ack)
    }

    /// Returns the id of the barrier that is requested next.
    fn barrier_id(settled: &SettlementBuffer) -> u64 {
        match settled.next_actions(Instant::now(), leader)[..] {
            [(GROUP, LEADER, ReplayAction::RequestBarrier(barrier_id))] => barrier_id,
            ref due => panic!("a mark is due, not {due:?}"),
        }
    }

    fn sent_count(settled: &SettlementBuffer, to: NodeId) -> usize {
        let unsent = settled.take_unsent(GROUP, to);
        unsent.iter().map(|run| run.1.len()).sum()
    }

    #[test]
    fn committed_settlements_are_dropped_and_the_rest_is_replayed_to_the_next_leader() {
        let settled = resynced_buffer();
        let first = keep(&settled, &ENTRIES);
        let second = keep(&settled, &ENTRIES[..1]);
        settled.mark_sent(&settled.ticket(GROUP, first, Some(LEADER)));
        let barrier_id = barrier_id(&settled);
        assert_eq!(
            settled.next_actions(Instant::now(), leader),
            [],
            "one question at a time"
        );
        settled.on_barrier_committed(GROUP, barrier_id);
        settled.mark_sent(&settled.ticket(GROUP, second, Some(LEADER)));
        assert_eq!(
            settled.take_unsent(GROUP, NEXT),
            [(QueueId(7), vec![EntryId(1)], Vec::new(), Settlement::Ack)]
        );
        assert_eq!(settled.take_unsent(GROUP, NEXT), [], "once is enough");
    }

    #[test]
    fn a_barrier_covers_only_settlements_sent_to_the_same_leader() {
        let settled = resynced_buffer();
        let run = keep(&settled, &ENTRIES);
        settled.mark_sent(&settled.ticket(GROUP, run, Some(NEXT)));
        assert_eq!(
            settled.next_actions(Instant::now(), leader),
            [(GROUP, LEADER, ReplayAction::Replay)]
        );
        assert_eq!(sent_count(&settled, LEADER), 2);
        barrier_id(&settled);
    }

    #[test]
    fn a_barrier_from_before_the_last_resync_is_ignored() {
        let settled = resynced_buffer();
        let run = keep(&settled, &ENTRIES);
        settled.mark_sent(&settled.ticket(GROUP, run, Some(LEADER)));
        let barrier_id = barrier_id(&settled);
        settled.reset(GROUP);
        settled.on_barrier_committed(GROUP, barrier_id);
        assert_eq!(sent_count(&settled, LEADER), 2);
    }

    #[test]
    fn a_barrier_covers_nothing_until_its_leader_has_shown_that_it_leads() {
        let (stepped_down, reconnected) = (resynced_buffer(), resynced_buffer());
        stepped_down.on_step_down(GROUP, LEADER);
        reconnected.on_link_change(LEADER);
        for settled in [SettlementBuffer::default(), stepped_down, reconnected] {
            let commit_barrier = || settled.on_barrier_committed(GROUP, barrier_id(&settled));
            settled.mark_sent(&settled.ticket(GROUP, keep(&settled, &ENTRIES), Some(LEADER)));
            assert_eq!(commit_barrier(), Some(LEADER));

            settled.set_active_leader(GROUP, LEADER);
            assert_eq!(sent_count(&settled, LEADER), 2);
            assert_eq!(commit_barrier(), None);
            assert_eq!(sent_count(&settled, NEXT), 0);
        }
    }

    #[test]
    fn a_barrier_waits_for_its_interval_unless_something_needs_it() {
        let (settled, start) = (resynced_buffer(), Instant::now());
        let send = |entries: &[EntryId]| {
            let ticket = settled.ticket(GROUP, keep(&settled, entries), Some(LEADER));
            settled.mark_sent(&ticket);
            ticket
        };
        let commits_barrier = |now: Instant| match settled.next_actions(now, leader).pop() {
            Some((_, _, ReplayAction::RequestBarrier(id))) => {
                settled.on_barrier_committed(GROUP, id);
                true
            }
            _ => false,
        };
        send(&ENTRIES);
        assert!(commits_barrier(start));

        let mut last = LastSettlements::default();
        last.record(&send(&ENTRIES));
        assert!(!commits_barrier(start));
        settled.make_barriers_due(&last);
        assert!(commits_barrier(start), "a channel is closing");

        send(&[EntryId(1); MANY_SETTLEMENTS]);
        assert!(commits_barrier(start), "many are buffered");

        let later = start + BARRIER_EVERY;
        send(&ENTRIES);
        assert!(commits_barrier(later));

        send(&ENTRIES);
        keep(&settled, &ENTRIES);
        assert!(commits_barrier(later), "a replay waits");
    }

    #[test]
    fn a_barrier_that_is_almost_due_follows_the_next_settlement() {
        let (settled, start) = (resynced_buffer(), Instant::now());
        let send =
            || settled.mark_sent(&settled.ticket(GROUP, keep(&settled, &ENTRIES), Some(LEADER)));
        assert!(!send());
        settled.on_barrier_committed(GROUP, barrier_id(&settled));
        assert!(!send());
        assert_eq!(settled.next_actions(start, leader), []);
        assert!(!send());
        let due_at = settled.groups.get(&GROUP).unwrap().next_barrier_at.unwrap();
        assert_eq!(settled.next_actions(due_at - BARRIER_EARLY_MAX, leader), []);
        assert!(send());
        settled.on_barrier_committed(GROUP, barrier_id(&settled));
        assert_eq!(sent_count(&settled, NEXT), 0);
        assert!(!send());
    }

    #[test]
    fn the_settlement_buffer_is_bounded() {
        let settled = resynced_buffer();
        let many = vec![EntryId(1); 1 << 16];
        for _ in 0..20 {
            keep(&settled, &many);
        }
        assert_eq!(sent_count(&settled, LEADER), BUFFERED_SETTLEMENTS_MAX);
    }

    #[test]
    fn a_barrier_covers_nothing_that_was_sent_on_an_earlier_link() {
        let settled = resynced_buffer();
        let [sent, being_sent] =
            [(); 2].map(|()| settled.ticket(GROUP, keep(&settled, &ENTRIES), Some(LEADER)));
        settled.mark_sent(&sent);
        let barrier = barrier_id(&settled);
        settled.on_link_change(LEADER);
        settled.mark_sent(&being_sent);
        settled.on_barrier_committed(GROUP, barrier);
        assert_eq!(sent_count(&settled, LEADER), 4);
    }
}
