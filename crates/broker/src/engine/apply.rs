//! Applies committed batches, in log order, to the queues that this node leads.
//!
//! [`QueueGroupMachine`] receives each committed entry and calls [`Engine::apply_batch`]. A
//! message's *ordinal* is its position among the publishes of its batch. The ordinal and the
//! batch's log index form the message's entry id.
//!
//! The same code runs for publishes on this node and for those that another member proposed. Only
//! the completions differ. Except for purges and discards, the message removals in a batch took effect
//! when they were staged, so the leader only records that they are committed.
//!
//! A batch is applied whole or not at all. One that cannot be parsed fails the node.

use std::fmt;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use broker_core::channel::PublishOutcome;
use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::EntryId;
use broker_core::{Timestamp, push_in_place};
use bytes::Bytes;
use cluster::{Abandoned, CommittedEntry, FatalError, ReplicaGroup, Staging, StateMachine};
use storage::{LogStreamId, ReplayedRecord};

use super::route::is_persisted;
use super::streams::StreamBatch;
use super::{Engine, complete};
use crate::base::clock;
use crate::format::batch::{
    BatchCommand, BatchCommands, BatchError, BlobSpan, EntryMeta, IdList, RemovalRequest,
    message_bytes,
};
use crate::format::delivery_state::{DeliveryState, RequeueState};
use crate::format::ids::{entry_id, group_of, ordinal};
use crate::format::logged_rules::LoggedRules;
use crate::format::message_ref::ResidentBatch;
use crate::format::outcome::QUEUE_DELETED;
use crate::format::placements::MessagesByQueue;
use crate::log::completion::{self, Completion};
use crate::queue::{CommittedIntent, Deferred, IncomingRun, Queue, QueueRole};
use crate::resources::memory::ENTRY_BYTES;

/// Consecutive messages of a batch that have the same target queues and the same `EntryMeta`.
struct PublishedRun {
    ordinals: Range<usize>,
    meta: EntryMeta,
}

/// What all queues need to enqueue their messages of a batch.
struct AppliedBatch<'a> {
    index: u64,
    now: Timestamp,
    resident: &'a Arc<ResidentBatch>,
    blobs: &'a [BlobSpan],
    rules: Option<LoggedRules<'a>>,
}

/// The parsed contents of a committed batch.
struct BatchContents<'a> {
    placements: MessagesByQueue<'a, PublishedRun>,
    /// The location of each message in the batch, indexed by ordinal.
    blobs: Vec<BlobSpan>,
    /// The total size of the messages.
    bytes: usize,
    /// The number of messages, each counted once for each of its queues.
    enqueues: usize,
    /// The offset and a reference count for each message that goes to several queues.
    shared: Vec<(u32, AtomicU32)>,
    /// The delivery intents, which messages may be waiting for.
    intents: Vec<(QueueId, CommittedIntent)>,
    /// The records of delivery states that messages may be waiting for.
    delivery_states: Vec<(QueueId, EntryId, DeliveryState)>,
    /// The streams that have commands other than publishes.
    commanded_streams: Vec<QueueId>,
    /// The purges and discards that take effect with this batch.
    removals: Vec<(QueueId, RemovalRequest, IdList<'a>)>,
    /// The other removals of replicated queues, which ordered groups may be waiting for.
    settled: Vec<(QueueId, IdList<'a>)>,
    rules: Option<LoggedRules<'a>>,
}

impl<'a> BatchContents<'a> {
    /// Adds the message whose offset and length are `blob`, and the following ones with the same
    /// meta and targets.
    fn add(
        &mut self,
        batch: &[u8],
        (meta, targets): (EntryMeta, IdList<'a>),
        blob: (u32, u32),
        commands: &mut BatchCommands<'a>,
    ) -> Result<(), BatchError> {
        let first = self.blobs.len();
        let is_shared = targets.iter().len() > 1;
        for (at, len) in commands.run_from(blob) {
            self.bytes += len as usize;
            let Some(place) = BlobSpan::of(batch, at, len) else {
                return Err(BatchError::InvalidMessage(at));
            };
            push_in_place::push(&mut self.blobs, || place);
            if is_shared {
                self.shared.push((at, AtomicU32::new(0)));
            }
        }
        let ordinals = first..self.blobs.len();
        self.enqueues += ordinals.len() * targets.iter().len();
        self.placements
            .add(targets, PublishedRun { ordinals, meta });
        Ok(())
    }
}

/// The state machine of one replica group, which consists of the group's queues. It always acts as
/// the leader. A cluster member wraps it for its replicated groups.
pub(crate) struct QueueGroupMachine {
    engine: Weak<Engine>,
    stream: LogStreamId,
}

impl QueueGroupMachine {
    pub(crate) fn new(engine: &Engine, stream: LogStreamId) -> Self {
        Self {
            engine: engine.weak_engine.clone(),
            stream,
        }
    }

    pub(crate) fn stream(&self) -> LogStreamId {
        self.stream
    }
}

impl StateMachine for QueueGroupMachine {
    type Context = Completion;

    /// Returns false until all queues are loaded, because applying an entry to an unloaded queue
    /// may have to read from disk.
    fn can_apply_inline(&self) -> bool {
        self.engine
            .upgrade()
            .is_some_and(|engine| engine.context.preload.is_finished())
    }

    fn apply(&self, entry: CommittedEntry, completions: Vec<Completion>) -> Bytes {
        if let Some(engine) = self.engine.upgrade() {
            engine.mark_removals_committed(self.stream, &completions);
            engine.apply_batch(self.stream, &entry, &completions, |_| {});
        }
        Bytes::new()
    }

    fn abandon(&self, payload: Bytes, completions: Vec<Completion>, why: Abandoned) {
        if let Some(engine) = self.engine.upgrade() {
            engine.abandon_batch(self.stream, &payload, &completions, why, || {});
        }
    }

    fn fail(&self, why: FatalError) {
        if let Some(engine) = self.engine.upgrade() {
            engine.context.fail_with(why);
        }
    }
}

impl Engine {
    /// Creates the staging buffer of a group. If the group refuses a batch, its publishes are
    /// rejected.
    pub(crate) fn new_staging(
        &self,
        number: GroupId,
        group: Arc<dyn ReplicaGroup<Completion>>,
    ) -> Arc<Staging<Completion>> {
        let engine = self.weak_engine.clone();
        Staging::new(group, move |batch, why| {
            let waiting = completion::message_count(&batch.contexts);
            let is_stopping =
                |engine: Arc<Engine>| engine.context.is_stopping.load(Ordering::Acquire);
            if engine.upgrade().is_some_and(is_stopping) {
                // Other nodes publish to this node's classic queues until its links close. They keep
                // or nack what is rejected, and warn if they give up on it.
                tracing::info!(
                    waiting,
                    why,
                    "failed to write a batch: this node is stopping"
                );
            } else {
                tracing::error!(
                    waiting,
                    why,
                    "failed to write a batch: its replica group rejected it"
                );
            }
            if let Some(engine) = engine.upgrade() {
                engine.drain_backlog(Some(number), message_bytes(&batch.payload));
                engine
                    .context
                    .groups
                    .retry_abandoned(number, &batch.payload, &batch.contexts);
                engine.reject_uncommitted(&batch.payload, &batch.contexts);
            }
        })
    }

    /// Records that so many bytes of messages, which this node staged, have an outcome.
    pub(crate) fn drain_backlog(&self, group: Option<GroupId>, bytes: usize) {
        if let Some(group) = group {
            self.context
                .groups
                .drain(group, &self.context.write_backlog, bytes);
        }
    }

    /// Records that the removals in the batch with these completions are committed.
    pub(crate) fn mark_removals_committed(&self, stream: LogStreamId, completions: &[Completion]) {
        if let Some(group) = group_of(stream) {
            self.context.groups.on_committed(group, completions);
        }
    }

    /// Enqueues the messages of a batch and reports their outcomes to `completions`. `enqueued` is
    /// called after each queue. Returns the answer for the node that has forwarded the batch
    /// (`format::outcome`), or `None` if this node has failed and nothing was applied.
    pub(crate) fn apply_batch(
        &self,
        stream: LogStreamId,
        entry: &CommittedEntry,
        completions: &[Completion],
        enqueued: impl Fn(&Queue) + Sync,
    ) -> Option<Vec<u32>> {
        let contents = self.read_batch(stream, entry, completion::message_count(completions));
        if let Err(error) = &contents {
            self.fail_to_apply(entry.index, error);
        }
        let Some(contents) = contents.ok().filter(|_| !self.context.failure.has_failed()) else {
            self.reject_unapplied(stream, &entry.payload, completions);
            return None;
        };
        let now = clock::now();
        self.age_index.record(stream, entry.index, now);
        self.context.observe_batch(entry.index, &entry.payload);
        let BatchContents {
            mut placements,
            blobs,
            bytes,
            enqueues,
            shared,
            intents,
            delivery_states,
            commanded_streams,
            removals,
            settled,
            rules,
        } = contents;
        for (queue, entries) in settled {
            if let Some(queue) = self.context.queue(queue) {
                self.with_queue(&queue, |deferred| {
                    queue.on_removals_committed(&self.context, entries, deferred)
                });
            }
        }
        for (queue, request, entries) in removals {
            if let Some(queue) = self.context.queue(queue)
                && let Err(error) = self.apply_removal(&queue, &entry.payload, request, entries)
            {
                self.fail_to_apply(entry.index, &error);
            }
        }
        for (queue, intent) in intents {
            if let Some(queue) = self.context.queue(queue) {
                self.with_queue(&queue, |deferred| {
                    queue.on_intent_committed(&self.context, intent, deferred)
                });
            }
        }
        for run in delivery_states.chunk_by(|one, other| one.0 == other.0) {
            if let Some(queue) = self.context.queue(run[0].0) {
                let records = run.iter().map(|(_, id, record)| (*id, *record));
                self.with_queue(&queue, |deferred| {
                    queue.on_records_committed(&self.context, records, deferred)
                });
            }
        }
        if !shared.is_empty() {
            // Admission control counts a message once, whatever the number of its queues.
            let entry_bytes = enqueues.saturating_sub(blobs.len()) as u64 * ENTRY_BYTES;
            self.context.flow.memory.allow_excess(entry_bytes);
            self.context
                .write_backlog
                .count_stored(entry_bytes as usize);
        }
        let batch = Arc::new(ResidentBatch {
            bytes: entry.payload.clone(),
            position: entry.at,
            shared: shared.into(),
        });
        let mut rejected: Vec<usize> = Vec::new();
        let mut undeliverable: Vec<usize> = Vec::new();
        let mut streams = StreamBatch::default();
        let applied = AppliedBatch {
            index: entry.index,
            now,
            resident: &batch,
            blobs: &blobs,
            rules,
        };
        let enqueue = |queue: &Arc<Queue>, run, rejected: &mut Vec<usize>| {
            self.enqueue_runs(queue, &applied, run, rejected);
            enqueued(queue);
        };
        let pool = self.apply_pool.get();
        let pool =
            pool.filter(|pool| enqueues >= pool.messages_min && placements.has_several_queues());
        let mut shares = Vec::new();
        for (queue, run) in placements.by_queue() {
            let id = QueueId(queue);
            self.journal_index.record(entry.at, stream, entry.index, id);
            let Some(queue) = self
                .context
                .queue(id)
                .or_else(|| self.defer_batch(stream, entry, id))
            else {
                let ordinals = run.flat_map(|new| new.ordinals.clone());
                if self.tombstones.contains(id) {
                    rejected.extend(ordinals);
                } else if self.is_known_queue(id) {
                    undeliverable.extend(ordinals);
                }
                continue;
            };
            match &queue.role {
                QueueRole::Queue(_) | QueueRole::DelayStore(..) => {}
                QueueRole::Stream(own) => {
                    // A stream is ahead of its log only after entries were lost, and then
                    // skips these.
                    if own.applied_index() >= entry.index {
                        rejected.extend(run.flat_map(|new| new.ordinals.clone()));
                    }
                    streams.add(&queue);
                    continue;
                }
            }
            match pool {
                Some(_) => shares.push((queue, run)),
                None => enqueue(&queue, run, &mut rejected),
            }
        }
        if let Some(pool) = pool {
            rejected.extend(pool.run(&shares, |(queue, run), rejected| {
                enqueue(queue, Clone::clone(run), rejected);
            }));
        }
        for id in commanded_streams {
            let queue = self.context.queue(id);
            if let Some(queue) = queue.or_else(|| self.defer_batch(stream, entry, id)) {
                streams.add(&queue);
            }
        }
        if !streams.is_empty() {
            let ids = smallvec::SmallVec::<QueueId, 4>::from_iter(streams.ids());
            streams.apply(self, entry.index, &entry.payload, true);
            // A stream may have been deleted since it was looked up. Its seal is then gone, but it has a tombstone.
            if self.context.seals.has_any() || !ids.iter().all(|id| self.context.has_queue(*id)) {
                rejected.extend(self.sealed_positions(&entry.payload).map(|at| at as usize));
            }
        }
        rejected.sort_unstable();
        if !completions.is_empty() {
            self.drain_backlog(group_of(stream), bytes);
            complete::report_outcomes(self, completions, |publish| {
                match rejected.binary_search(&publish) {
                    Ok(_) => PublishOutcome::Rejected,
                    Err(_) => PublishOutcome::Stored,
                }
            });
        }
        let marked = undeliverable
            .into_iter()
            .map(|at| at as u32 | QUEUE_DELETED);
        Some(
            rejected
                .into_iter()
                .map(|at| at as u32)
                .chain(marked)
                .collect(),
        )
    }

    /// Enqueues a queue's share of a batch, and adds the ordinals that it refuses to `rejected`.
    #[inline]
    fn enqueue_runs<'a>(
        &self,
        queue: &Arc<Queue>,
        batch: &AppliedBatch<'a>,
        runs: impl DoubleEndedIterator<Item = &'a PublishedRun> + Clone,
        rejected: &mut Vec<usize>,
    ) {
        let mut deferred = Deferred::default();
        let rules = batch.rules.map(|rules| rules.of(queue.id.0));
        let rows = runs.clone().map(|new| IncomingRun {
            first_id: Some(entry_id(batch.index, new.ordinals.start)),
            meta: &new.meta,
            rules,
            blobs: &batch.blobs[new.ordinals.clone()],
        });
        queue.enqueue(
            &self.context,
            batch.now,
            batch.resident,
            rows,
            &mut deferred,
        );
        let ordinals = runs.clone().flat_map(|new| new.ordinals.clone());
        let mut ids = ordinals.map(|ordinal| entry_id(batch.index, ordinal));
        if runs
            .clone()
            .any(|new| !is_persisted(queue.kind, new.meta.persistent))
            && let Some(first) = ids.next()
        {
            let last = ids.next_back().unwrap_or(first);
            self.unpinner
                .track(batch.resident, queue.id, first, last, batch.now);
        }
        rejected.extend(deferred.refused.drain(..).map(ordinal));
        self.run_deferred(queue, deferred);
    }

    /// Fails the node, because its queues would lack the effects of a committed batch.
    #[cold]
    pub(crate) fn fail_to_apply(&self, index: u64, why: &dyn fmt::Display) {
        self.context.fail(&format!(
            "the committed log entry {index} cannot be applied: {why}; check the data directory \
             with `sluicemq check-data`"
        ));
    }

    /// Rejects the publishes of a committed batch that this node has not applied.
    pub(crate) fn reject_unapplied(
        &self,
        stream: LogStreamId,
        payload: &[u8],
        completions: &[Completion],
    ) {
        if !completions.is_empty() {
            self.drain_backlog(group_of(stream), message_bytes(payload));
            complete::report_lost(self, completions);
        }
    }

    /// Rejects the publishes of a batch whose commit was not confirmed. If the batch has any,
    /// `before_rejecting` is called first.
    pub(crate) fn abandon_batch(
        &self,
        stream: LogStreamId,
        payload: &[u8],
        completions: &[Completion],
        why: Abandoned,
        before_rejecting: impl FnOnce(),
    ) {
        if why == Abandoned::LeadershipLost
            && let Some(group) = group_of(stream)
        {
            self.context
                .groups
                .retry_abandoned(group, payload, completions);
        }
        if completion::message_count(completions) == 0 {
            return;
        }
        self.drain_backlog(group_of(stream), message_bytes(payload));
        before_rejecting();
        tracing::warn!(
            publishes = completion::message_count(completions),
            ?why,
            "rejected pending publishes: the replica group did not confirm their commit"
        );
        self.reject_uncommitted(payload, completions);
    }

    /// Rejects the publishes of a batch that may not be committed. Those without confirms go to the
    /// default dead-letter queue.
    fn reject_uncommitted(&self, payload: &[u8], completions: &[Completion]) {
        self.take_back(payload, completions, |_| true);
        complete::report_lost(self, completions);
    }

    /// Keeps a batch for a queue that is not declared yet. In a cluster, a declaration comes
    /// through the metadata group and may arrive after the queue's first messages. Returns the
    /// queue if it has been declared in the meantime.
    pub(crate) fn defer_batch(
        &self,
        stream: LogStreamId,
        entry: &CommittedEntry,
        queue: QueueId,
    ) -> Option<Arc<Queue>> {
        let record = ReplayedRecord {
            at: entry.at?,
            stream,
            index: entry.index,
            payload: entry.payload.clone(),
        };
        self.cluster()?.keep_early_batch(queue, &record)
    }

    /// Parses a batch, and records in the journal index the stores that its other commands touch.
    /// `publishes` is the number of messages if known, and is used to reserve capacity.
    fn read_batch<'a>(
        &self,
        stream: LogStreamId,
        entry: &'a CommittedEntry,
        publishes: usize,
    ) -> Result<BatchContents<'a>, BatchError> {
        let mut commands = BatchCommands::of(&entry.payload)?;
        let mut contents = BatchContents {
            placements: MessagesByQueue::default(),
            blobs: Vec::with_capacity(publishes),
            bytes: 0,
            enqueues: 0,
            shared: Vec::new(),
            intents: Vec::new(),
            delivery_states: Vec::new(),
            commanded_streams: Vec::new(),
            removals: Vec::new(),
            settled: Vec::new(),
            rules: commands.rules(),
        };
        let is_replicated = group_of(stream).is_some_and(|group| self.replicates(group));
        while let Some(command) = commands.next() {
            match command? {
                BatchCommand::Publish {
                    meta,
                    targets,
                    blob_at,
                    blob_len,
                } => {
                    let blob = (blob_at, blob_len);
                    contents.add(&entry.payload, (meta, targets), blob, &mut commands)?;
                }
                BatchCommand::Watermark { queue, up_to_index } => {
                    self.journal_index
                        .record(entry.at, stream, entry.index, QueueId(queue));
                    let intent = CommittedIntent::Watermark(up_to_index);
                    contents.intents.push((QueueId(queue), intent));
                }
                BatchCommand::Intent {
                    queue,
                    sequence,
                    intent,
                } => {
                    self.journal_index
                        .record(entry.at, stream, entry.index, QueueId(queue));
                    let intent = CommittedIntent::Exact(sequence, intent.decode());
                    contents.intents.push((QueueId(queue), intent));
                }
                BatchCommand::Returned {
                    queue,
                    entry: id,
                    delivery_state,
                } => {
                    self.journal_index
                        .record(entry.at, stream, entry.index, QueueId(queue));
                    let is_dead = matches!(
                        delivery_state.requeue_state,
                        RequeueState::DeadLetterPending(_)
                    );
                    if is_replicated || !is_dead {
                        let record = (QueueId(queue), EntryId(id), delivery_state);
                        contents.delivery_states.push(record);
                    }
                }
                BatchCommand::Stream { queue, .. } => {
                    self.journal_index
                        .record(entry.at, stream, entry.index, QueueId(queue));
                    contents.commanded_streams.push(QueueId(queue));
                }
                BatchCommand::Remove {
                    queue,
                    entries,
                    request: Some(request),
                } => {
                    self.journal_index
                        .record(entry.at, stream, entry.index, QueueId(queue));
                    contents.removals.push((QueueId(queue), request, entries));
                }
                BatchCommand::Remove { queue, entries, .. } if is_replicated => {
                    self.journal_index
                        .record(entry.at, stream, entry.index, QueueId(queue));
                    contents.settled.push((QueueId(queue), entries));
                }
                BatchCommand::Remove { queue, .. } | BatchCommand::Keys { queue, .. } => {
                    self.journal_index
                        .record(entry.at, stream, entry.index, QueueId(queue));
                }
            }
        }
        Ok(contents)
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::engine::testing;
    use crate::format::batch::{BATCH_VERSION, NewMessage, put_publish};
    use crate::format::ids::stream_of;
    use crate::log::completion::PeerReceipt;
    use crate::queue::observer::{QueueEvent, QueueObserver};

    #[derive(Default)]
    struct Outcomes(Mutex<Vec<PublishOutcome>>);

    impl PeerReceipt for Outcomes {
        fn complete(&self, _: u32, outcome: PublishOutcome) {
            self.0.lock().push(outcome);
        }
    }

    fn valid_batch() -> Vec<u8> {
        let (mut batch, targets) = (vec![BATCH_VERSION], [7].into_iter());
        put_publish(
            &mut batch,
            &EntryMeta::default(),
            targets,
            &NewMessage::EMPTY,
        );
        batch
    }

    /// Applies a batch with one publish, and returns the outcome of that.
    fn apply(engine: &Engine, index: u64, batch: Vec<u8>) -> PublishOutcome {
        let entry = CommittedEntry {
            index,
            payload: batch.into(),
            at: None,
            leading: true,
            forwarded: false,
        };
        let outcomes = Arc::new(Outcomes::default());
        let completions = [Completion::Peer(outcomes.clone(), 0)];
        engine.apply_batch(stream_of(GroupId(1)), &entry, &completions, |_| {});
        let outcome = outcomes.0.lock().pop();
        outcome.expect("the publish has an outcome")
    }

    /// Applies a publish as soon as a queue has left the queue map, as another thread might.
    #[derive(Debug, Default)]
    struct PublishAtDeletion {
        engine: Mutex<Weak<Engine>>,
        outcome: Mutex<Option<PublishOutcome>>,
    }

    impl QueueObserver for PublishAtDeletion {
        fn observe(&self, _: QueueId, event: QueueEvent<'_>) {
            if let QueueEvent::Deleted = event {
                let engine = self.engine.lock().upgrade().unwrap();
                *self.outcome.lock() = Some(apply(&engine, 1, valid_batch()));
            }
        }
    }

    #[test]
    fn a_publish_is_rejected_while_its_queue_is_removed_for_being_empty() {
        let dir = tempfile::tempdir().unwrap();
        let observer = Arc::new(PublishAtDeletion::default());
        let engine = testing::observed_engine(dir.path(), Some(observer.clone()));
        *observer.engine.lock() = Arc::downgrade(&engine);
        let queue = engine.add_declared_queue(engine.new_queue(&testing::transient_queue()));
        queue.begin_deletion_if(false, true);
        engine.remove_queue(queue.id);
        assert_eq!(*observer.outcome.lock(), Some(PublishOutcome::Rejected));
    }

    #[test]
    fn a_batch_that_cannot_be_parsed_fails_the_node_and_nothing_more_is_confirmed() {
        let damages: [fn(&mut Vec<u8>); 4] = [
            |batch| batch[0] = u8::MAX,
            |batch| batch.push(u8::MAX),
            |batch| batch.truncate(batch.len() - 1),
            |batch| {
                let blob_at = batch.len() - NewMessage::EMPTY.blob_len();
                batch[blob_at + 1] = u8::MAX;
            },
        ];
        for damage in damages {
            let dir = tempfile::tempdir().unwrap();
            let engine = testing::engine(dir.path());
            assert_eq!(apply(&engine, 1, valid_batch()), PublishOutcome::Stored);
            let mut batch = valid_batch();
            damage(&mut batch);
            assert_eq!(apply(&engine, 2, batch), PublishOutcome::Rejected);
            assert!(engine.context.failure.has_failed());
            assert_eq!(apply(&engine, 3, valid_batch()), PublishOutcome::Rejected);
        }
    }
}
