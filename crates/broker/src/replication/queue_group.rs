//! The state machine of a replicated group of queues: what a member does as a follower, and when
//! the leader changes. The leader applies batches through `engine::apply`.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, Settlement};
use bytes::Bytes;
use cluster::{Abandoned, CommittedEntry, FatalError, RaftGroup, RequestId, StateMachine};
use cluster::{NodeId, Scratch, SnapshotMachine};
use parking_lot::Mutex;
use smallvec::SmallVec;
use storage::{LogStreamId, ReplayedRecord};

use super::Replication;
use super::comparison::GroupComparison;
use super::failover::resync::Resync;
use super::remote_outcomes::AnsweredBatch;
use super::remote_outcomes::lost_results::LostResults;
use super::snapshot::backoff::SnapshotBackoff;
use super::snapshot::install::install_group;
use super::snapshot::send::SnapshotError;
use crate::base::clock;
use crate::engine::apply::QueueGroupMachine;
use crate::engine::restore::restore_batch;
use crate::format::batch::{self, BatchCommand, BatchCommands, message_bytes, publishes_max};
use crate::format::ids::{ENTRY_ID_MAX, group_of};
use crate::format::outcome;
use crate::log::completion::Completion;
use crate::log::corrections::Correction;
use crate::log::leadership::Leadership;
use crate::queue::{Queue, QueueDriver};
use crate::replication::failover::resync::apply_replayed_settlements;
use crate::replication::gossip::queue_depth::on_remote_batch_completed;

/// The messages of a batch usually alternate between a few queues. A follower remembers this many,
/// so that it looks each of them up only once.
const RECENT_QUEUES: usize = 8;

/// One replicated group of queues on this node.
pub(crate) struct ReplicatedGroup {
    local: QueueGroupMachine,
    replication: Weak<Replication>,
    resync: Resync,
    /// How many threads are withdrawing the delivery intents for a transfer. It fences the group.
    transfers_begun: AtomicU32,
    pub(super) lost_results: LostResults,
    pub(super) comparison: GroupComparison,
    pub(super) snapshot_backoff: SnapshotBackoff,
    /// Held while a snapshot or a correction replaces the state of queues.
    pub(super) replacement: Mutex<()>,
}

impl ReplicatedGroup {
    pub(super) fn new(replication: &Replication, stream: LogStreamId) -> Self {
        Self {
            local: QueueGroupMachine::new(&replication.local.engine, stream),
            replication: replication.weak_self.clone(),
            resync: Resync::default(),
            transfers_begun: AtomicU32::new(0),
            lost_results: LostResults::default(),
            comparison: GroupComparison::default(),
            snapshot_backoff: SnapshotBackoff::default(),
            replacement: Mutex::default(),
        }
    }

    pub(super) fn resync(&self) -> &Resync {
        &self.resync
    }

    pub(super) fn replication(&self) -> Option<Arc<Replication>> {
        self.replication.upgrade()
    }

    pub(super) fn stream(&self) -> LogStreamId {
        self.local.stream()
    }

    /// Tells admission control that a batch has completed, if this node is not a member of the
    /// group. A non-member never applies the batches that it forwards.
    fn complete_as_non_member(&self, replication: &Replication, payload: &[u8]) {
        if let Some(group) = group_of(self.stream())
            && !replication
                .local
                .has_replica(replication.local.me(), QueueDriver::Replicated(group))
        {
            on_remote_batch_completed(&replication.local.engine, payload);
        }
    }

    /// Records that another node has committed a batch of this node.
    fn record_remote_commit(
        &self,
        replication: &Replication,
        payload: &[u8],
        completions: &[Completion],
    ) {
        let engine = &replication.local.engine;
        engine.mark_removals_committed(self.stream(), completions);
        self.complete_as_non_member(replication, payload);
    }

    /// Returns a batch with this leader's rules, if they differ from those of its builder and this node
    /// has all acknowledged changes. The builder may have been paused or cut off.
    fn with_current_rules(&self, payload: &[u8]) -> Option<Bytes> {
        let (logged, replication) = (batch::rules(payload)?, self.replication()?);
        let (engine, group) = (&replication.local.engine, group_of(self.stream())?);
        // The builder may know a declaration that has not been acknowledged yet. This comes first,
        // because a queue has its rules before it is known.
        let is_unknown = |queue: u64| !engine.is_known_queue(QueueId(queue));
        let unknown = Vec::from_iter(logged.rows().filter(|row| is_unknown(row.0)));
        let is_current = || replication.lease.is_up_to_date() && !engine.context.is_starting();
        let own_rows = || {
            let mut rows = engine.context.rule_table.rows_for(group, payload);
            rows.extend(unknown.iter().copied());
            rows
        };
        if own_rows().into_iter().eq(logged.rows()) || !is_current() {
            return None;
        }
        // The rules are read again, because the lease may have come with a change.
        batch::with_other_rules(payload, &own_rows())
    }

    /// Applies a committed batch, and returns the response for a node that has forwarded it.
    fn apply_entry(
        &self,
        replication: &Replication,
        entry: CommittedEntry,
        completions: Vec<Completion>,
    ) -> Bytes {
        let engine = &replication.local.engine;
        engine.mark_removals_committed(self.stream(), &completions);
        if completions.is_empty() {
            return outcome::encode(&self.apply_and_answer(replication, &entry));
        }
        if entry.leading && !replication.lease.was_cut_off_recently() {
            engine.apply_batch(self.stream(), &entry, &completions, |_| {});
            return Bytes::new();
        }
        let mut answer = self.apply_and_answer(replication, &entry);
        if engine.context.failure.has_failed() {
            engine.reject_unapplied(self.stream(), &entry.payload, &completions);
            return Bytes::new();
        }
        // A leader that has stepped down marks no deleted queues, so they are always looked up again.
        answer.push(outcome::UNLEASED);
        replication.outcomes.complete_batch(AnsweredBatch {
            group: group_of(self.stream()),
            payload: entry.payload,
            completions,
            answer,
        });
        Bytes::new()
    }

    /// Applies a committed batch without reporting its outcomes, and returns the answer to it
    /// (`format::outcome`). That of a follower is empty.
    fn apply_and_answer(&self, replication: &Replication, entry: &CommittedEntry) -> Vec<u32> {
        if !entry.leading {
            self.apply_as_follower(replication, entry);
            return Vec::new();
        }
        // The lease must be held before the queues are looked up.
        let is_unleased = !replication.lease.is_up_to_date();
        if entry.forwarded {
            apply_previous_leader_commands(replication, self.stream(), entry);
        }
        let answer = replication
            .local
            .engine
            .apply_batch(self.stream(), entry, &[], |queue| {
                if entry.forwarded {
                    replication
                        .gossip
                        .depths
                        .broadcast(&*replication.local, queue);
                }
            });
        let all = || Vec::from_iter(0..publishes_max(&entry.payload) as u32);
        let mut answer = answer.unwrap_or_else(all);
        answer.extend(is_unleased.then_some(outcome::UNLEASED));
        answer
    }

    /// Applies a committed batch as a follower, which records the leader's decisions and runs no
    /// queue rules.
    fn apply_as_follower(&self, replication: &Replication, entry: &CommittedEntry) {
        let engine = &replication.local.engine;
        let Some(at) = entry.at else {
            let why = "it has no position in the journal";
            return engine.fail_to_apply(entry.index, &why);
        };
        let record = ReplayedRecord {
            at,
            stream: self.stream(),
            index: entry.index,
            payload: entry.payload.clone(),
        };
        self.comparison.removals.observe(entry);
        let mut touched: SmallVec<Arc<Queue>, RECENT_QUEUES> = SmallVec::new();
        let kept = restore_batch(engine, &record, &mut |queue| {
            let id = QueueId(queue);
            let mut recent = touched.iter().rev().take(RECENT_QUEUES);
            if let Some(known) = recent.find(|queue| queue.id == id) {
                return Some(known.clone());
            }
            engine
                .journal_index
                .record(entry.at, self.stream(), entry.index, id);
            let queue = replication.local.context().queue(id).or_else(|| {
                replication
                    .early_batches
                    .keep(&replication.local.engine, id, &record)
            })?;
            touched.push(queue.clone());
            Some(queue)
        });
        if let Some(id) =
            batch::request_id(&entry.payload).filter(|id| id.node == replication.local.me())
            && let Some(group) = group_of(self.stream())
        {
            self.lost_results
                .record_applied(&engine.context, group, id, &touched);
        }
        for queue in touched {
            engine.refresh_size(&queue);
        }
        if let Err(error) = kept {
            engine.fail_to_apply(entry.index, &error);
        }
    }
}

impl StateMachine for ReplicatedGroup {
    type Context = Completion;

    fn can_apply_inline(&self) -> bool {
        self.local.can_apply_inline()
    }

    fn apply(&self, entry: CommittedEntry, completions: Vec<Completion>) -> Bytes {
        let Some(replication) = self.replication() else {
            return Bytes::new();
        };
        let context = replication.local.context();
        context.activity.record();
        if context.preload.is_finished() {
            return self.apply_entry(&replication, entry, completions);
        }
        // A batch may have to read the segments of a thousand queues first.
        context.over_all_queues(|| self.apply_entry(&replication, entry, completions))
    }

    fn abandon(&self, payload: Bytes, completions: Vec<Completion>, why: Abandoned) {
        let Some(replication) = self.replication() else {
            return;
        };
        replication
            .local
            .engine
            .abandon_batch(self.stream(), &payload, &completions, why, || {
                self.complete_as_non_member(&replication, &payload);
                replication.local.engine.target_retries.restart();
            });
        completions
            .iter()
            .for_each(|completion| replication.outcomes.close_for_loss(completion));
    }

    fn has_failed(&self) -> bool {
        self.replication()
            .is_none_or(|own| own.local.context().failure.has_failed())
    }

    fn committed_remotely(&self, payload: Bytes, completions: Vec<Completion>, response: Bytes) {
        if let Some(replication) = self.replication().filter(|_| !completions.is_empty()) {
            self.record_remote_commit(&replication, &payload, &completions);
            replication.outcomes.complete_batch(AnsweredBatch {
                group: group_of(self.stream()),
                payload,
                completions,
                answer: outcome::decode(&response),
            });
        }
    }

    fn committed_without_result(
        &self,
        payload: Bytes,
        completions: Vec<Completion>,
        proposed_at: Instant,
    ) {
        if let Some(replication) = self.replication().filter(|_| !completions.is_empty()) {
            self.record_remote_commit(&replication, &payload, &completions);
            replication
                .local
                .engine
                .drain_backlog(group_of(self.stream()), message_bytes(&payload));
            self.lost_results.add(payload, completions, proposed_at);
        }
    }

    fn has_request_ids(&self) -> bool {
        true
    }

    fn with_request_id(payload: Bytes, id: RequestId, term: u64) -> Bytes {
        batch::with_request_id(payload, id, term, clock::now())
    }

    fn stamp(&self, payload: Bytes, term: u64) -> Bytes {
        match batch::stamp(payload, term, clock::now()) {
            Ok(stamped) => self.with_current_rules(&stamped).unwrap_or(stamped),
            Err(unchanged) => unchanged,
        }
    }

    fn checksum(payload: &[u8]) -> Option<u32> {
        batch::checksum(payload)
    }

    fn request_id(payload: &[u8]) -> Option<RequestId> {
        batch::request_id(payload)
    }

    /// Asks a follower without a metadata lease to wait, because it reads the keys of messages with
    /// its own settings, and gives its own TTL to those of a batch without rules.
    ///
    /// A leader waits only while its node is starting and applying the metadata log. Otherwise its
    /// batches would come before their queues, and be parsed again for each of them.
    fn awaits_dependencies(&self, is_leader: bool) -> bool {
        let Some(replication) = self.replication() else {
            return false;
        };
        if !is_leader {
            return !replication.lease.is_up_to_date();
        }
        let metadata = replication.local.metadata_group();
        replication.local.context().is_starting()
            && metadata.is_some_and(|group| !group.has_applied(u64::MAX))
    }

    fn fail(&self, why: FatalError) {
        self.local.fail(why);
    }

    /// Returns `false` while batches wait for the declaration of their queue, as happens after a
    /// start. If this node began to lead then, the resync would replay acks for messages that are
    /// not enqueued yet, and those messages would be delivered again.
    fn is_ready_to_lead(&self) -> bool {
        self.is_intact()
            && !self
                .replication()
                .is_some_and(|replication| replication.early_batches.has_any(self.stream()))
    }

    /// Returns false while this member is known to differ from the majority.
    fn is_intact(&self) -> bool {
        self.comparison.is_intact()
    }

    /// Logs which messages were really delivered, so that the successor flags no others.
    fn begin_transfer(&self, begin: impl FnOnce() -> bool) -> bool {
        self.transfers_begun.fetch_add(1, Ordering::SeqCst);
        if let Some((replication, group)) = self.replication().zip(group_of(self.stream())) {
            replication.local.engine.withdraw_intents(group);
        }
        let has_begun = begin();
        self.transfers_begun.fetch_sub(1, Ordering::SeqCst);
        has_begun
    }

    fn become_leader(&self) {
        if let Some(replication) = self.replication()
            && let Some(group) = group_of(self.stream())
        {
            replication.gossip.stats.request_full_scan();
            replication.failover.start_resync(group, &self.resync);
        }
    }

    fn become_follower(&self) {
        let Some(replication) = self.replication() else {
            return;
        };
        self.resync.step_down();
        let engine = &replication.local.engine;
        engine.context.over_all_queues(|| {
            for queue in engine.queues_of(self.stream()) {
                queue.step_down(&engine.context, &engine.settings_of(&queue));
            }
        });
        replication
            .leader_client
            .attachments()
            .invalidate_group(self.stream(), replication.local.me());
        replication.leader_client.request_reattach(self.stream());
    }
}

impl SnapshotMachine for ReplicatedGroup {
    type Error = SnapshotError;

    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> Result<u64, SnapshotError> {
        let replication = self.replication().ok_or(SnapshotError::Stopping)?;
        replication.snapshots.write_snapshot(self, None, chunk)
    }

    fn snapshot_for(
        &self,
        receiver: NodeId,
        chunk: &mut dyn FnMut(Bytes) -> bool,
    ) -> Result<u64, SnapshotError> {
        let replication = self.replication().ok_or(SnapshotError::Stopping)?;
        replication.snapshots.send_to_member(self, receiver, chunk)
    }

    fn scratch_bytes_free(&self) -> u64 {
        self.replication()
            .map_or(0, |replication| replication.snapshots.scratch_bytes_free())
    }

    fn has_room_for_snapshot(&self, spooled_bytes: u64, more_bytes: u64) -> bool {
        self.replication().is_some_and(|replication| {
            replication
                .snapshots
                .has_room_for_snapshot(spooled_bytes, more_bytes)
        })
    }

    fn scratch(&self) -> io::Result<Box<dyn Scratch>> {
        let replication = self.replication().ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(
            replication.local.context().data_dir.temporary_file()?,
        ))
    }

    fn install(
        &self,
        index: u64,
        chunks: &mut dyn Iterator<Item = io::Result<Bytes>>,
    ) -> Result<(), SnapshotError> {
        let replication = self.replication().ok_or(SnapshotError::Stopping)?;
        let _exclusive = self.replacement.lock();
        install_group(&replication.snapshots, self.stream(), index, chunks)?;
        self.comparison.request();
        Ok(())
    }
}

impl Leadership for RaftGroup<ReplicatedGroup> {
    fn is_leading(&self) -> bool {
        RaftGroup::is_leading(self)
    }

    fn has_quorum_lease(&self) -> bool {
        self.machine().transfers_begun.load(Ordering::SeqCst) == 0 && self.has_quorum_lease()
    }

    fn is_resyncing(&self) -> bool {
        self.machine().resync.blocks_deliveries()
    }

    fn leads_by_transfer(&self) -> bool {
        RaftGroup::leads_by_transfer(self)
    }
}

/// Applies the removals and requeues in a batch from another node. They are the previous leader's
/// last decisions, which that node forwards after stepping down, or the corrections of a
/// conversion's copy.
fn apply_previous_leader_commands(
    replication: &Replication,
    stream: LogStreamId,
    batch: &CommittedEntry,
) {
    let engine = &replication.local.engine;
    // A leader that lags in the metadata may not know a copy yet. It then keeps the batch, as a follower does.
    let find_or_keep = |queue: QueueId| {
        let known = engine.context.queue(queue);
        known.or_else(|| engine.defer_batch(stream, batch, queue))
    };
    for command in BatchCommands::of(&batch.payload)
        .into_iter()
        .flatten()
        .flatten()
    {
        match command {
            BatchCommand::Remove {
                queue,
                entries,
                request: None,
            } => {
                let entries = entries.iter().filter(|entry| *entry <= ENTRY_ID_MAX);
                let (queue, entries) = (QueueId(queue), entries.map(EntryId));
                if let Some(copy) = find_or_keep(queue).filter(|queue| queue.is_copy()) {
                    // The source has counted these removals.
                    let removals = Vec::from_iter(entries.map(|id| (id, Correction::Removed)));
                    if let Err(error) = copy.correct(&engine.context, &removals) {
                        return engine.fail_to_apply(batch.index, &error);
                    }
                    engine.refresh_size(&copy);
                } else {
                    let entries = Vec::from_iter(entries);
                    apply_replayed_settlements(engine, None, queue, &entries, Settlement::Ack);
                }
            }
            BatchCommand::Returned {
                queue,
                entry,
                delivery_state: counted,
            } => {
                if let Some(queue) = find_or_keep(QueueId(queue)) {
                    replication.local.engine.with_queue(&queue, |deferred| {
                        queue.restore_returned(
                            replication.local.context(),
                            EntryId(entry),
                            counted,
                            deferred,
                        )
                    });
                }
            }
            BatchCommand::Keys { queue, keys } => {
                if let Some(queue) = replication.local.context().queue(QueueId(queue)) {
                    queue
                        .with_state(|state| state.machine.restore_key_decisions(&keys.decisions()));
                }
            }
            BatchCommand::Publish { .. }
            | BatchCommand::Remove { .. }
            | BatchCommand::Intent { .. }
            | BatchCommand::Watermark { .. }
            | BatchCommand::Stream { .. } => {}
        }
    }
}
