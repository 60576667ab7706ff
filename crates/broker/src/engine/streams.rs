//! The engine's work for streams: applying batches to them, retention, logging named offsets,
//! reading from disk and delivering.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_core::Timestamp;
use broker_core::channel::PublishOutcome;
use broker_core::flow::InFlightKind;
use broker_core::metadata::QueueId;
use broker_core::queue_forecast::MessageVolume;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use crate::base::clock;
use crate::base::limits::{DISPATCH_SLICE, DISPATCH_SLICE_BYTES};
use crate::client::outbox;
use crate::engine::Engine;
use crate::format::batch::{BatchCommand, BatchCommands, BlobSpan, StreamCommand};
use crate::format::stream_block::{BlockEntry, StreamBlock, copy_messages};
use crate::log::completion::{Completion, PeerReceipt};
use crate::queue::admission::Load;
use crate::queue::{Deferred, Queue};
use crate::stats::incidents::IncidentKind;
use crate::stream::reader::{DeliveryRun, Demand, Reader};
use crate::stream::{ReadOutcome, Stream};

/// The most threads that read blocks from disk at once, for all consumers together.
const DISK_READS_MAX: usize = 4;

/// Streams copy their messages out of a batch that is this many times larger. A slow stream would
/// otherwise keep the batches of the busy queues in its group in memory.
const COPY_RATIO: usize = 4;

/// How long a reader pauses at a gap that another member may still fill.
const GAP_PAUSE: Duration = Duration::from_millis(500);

/// The streams of a node.
pub(crate) struct Streams {
    /// May include deleted streams, until [`Engine::all_streams`] is called.
    ids: Mutex<BTreeSet<QueueId>>,
    /// The streams with a trim that is staged and has no outcome yet.
    trimming: Arc<Mutex<BTreeSet<QueueId>>>,
    disk_reads: Arc<Semaphore>,
}

impl Default for Streams {
    fn default() -> Self {
        Self {
            ids: Mutex::default(),
            trimming: Arc::default(),
            disk_reads: Arc::new(Semaphore::new(DISK_READS_MAX)),
        }
    }
}

/// The streams that one batch has commands for. Leaders, followers and recovery all apply a batch
/// through this, and so assign the same offsets.
#[derive(Default)]
pub(super) struct StreamBatch<'a>(BTreeMap<u64, StreamPart<'a>>);

struct StreamPart<'a> {
    queue: Arc<Queue>,
    entries: Vec<BlockEntry>,
    commands: Vec<StreamCommand<'a>>,
    load: Load,
    /// The messages that are not dead letters.
    published: u64,
}

impl<'a> StreamBatch<'a> {
    pub(super) fn add(&mut self, queue: &Arc<Queue>) {
        self.0.entry(queue.id.0).or_insert_with(|| StreamPart {
            queue: queue.clone(),
            entries: Vec::new(),
            commands: Vec::new(),
            load: Load::default(),
            published: 0,
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = QueueId> {
        self.0.keys().copied().map(QueueId)
    }

    /// Applies the batch to each of the streams that does not include it yet.
    pub(super) fn apply(mut self, engine: &Engine, index: u64, batch: &'a Bytes, is_leading: bool) {
        self.collect_parts(batch);
        let entries = self.0.values().flat_map(|part| &part.entries);
        let bytes: usize = entries.map(|entry| entry.len as usize).sum();
        let is_small_share = bytes < batch.len() / COPY_RATIO;
        for mut part in self.0.into_values() {
            let Some(stream) = part.queue.as_stream() else {
                continue;
            };
            let copy = is_small_share.then(|| copy_messages(batch, &mut part.entries));
            if !stream.apply(
                &engine.context.storage,
                (index, copy.as_ref().unwrap_or(batch)),
                part.entries,
                &part.commands,
            ) {
                continue;
            }
            if is_leading {
                stream.count_published(part.published);
            }
            stream.record_arrivals(MessageVolume {
                messages: part.load.messages,
                bytes: part.load.bytes,
            });
            if part.queue.report_stream_size(&engine.context, part.load) {
                engine.release_parked(&part.queue);
            }
        }
    }

    fn collect_parts(&mut self, batch: &'a [u8]) {
        for command in BatchCommands::of(batch).into_iter().flatten().flatten() {
            match command {
                BatchCommand::Publish {
                    meta,
                    targets,
                    blob_at,
                    blob_len,
                } => {
                    let Some(blob) = BlobSpan::of(batch, blob_at, blob_len) else {
                        continue;
                    };
                    for target in targets.iter() {
                        if let Some(part) = self.0.get_mut(&target) {
                            part.add_message(&blob, meta.published_at);
                        }
                    }
                }
                BatchCommand::Stream { queue, command } => {
                    if let Some(part) = self.0.get_mut(&queue) {
                        part.commands.push(command);
                    }
                }
                BatchCommand::Remove { .. }
                | BatchCommand::Returned { .. }
                | BatchCommand::Keys { .. }
                | BatchCommand::Intent { .. }
                | BatchCommand::Watermark { .. } => {}
            }
        }
    }
}

impl StreamPart<'_> {
    fn add_message(&mut self, blob: &BlobSpan, arrived: Timestamp) {
        let (at, len) = (blob.at, blob.len);
        self.entries.push(BlockEntry { at, len, arrived });
        let bytes = self.queue.logical_bytes(blob.lengths);
        self.load.add(Load::of(bytes, len.into()));
        self.published += u64::from(!blob.dead_lettered);
    }
}

type OnOutcome = Box<dyn FnOnce(bool) + Send>;

/// Calls a function once, with whether some staged commands were committed.
struct CommandReceipt(Mutex<Option<OnOutcome>>);

impl PeerReceipt for CommandReceipt {
    fn complete(&self, _position: u32, outcome: PublishOutcome) {
        let then = self.0.lock().take();
        if let Some(then) = then {
            then(outcome == PublishOutcome::Stored);
        }
    }
}

impl Drop for CommandReceipt {
    fn drop(&mut self) {
        self.complete(0, PublishOutcome::Rejected);
    }
}

impl Engine {
    /// Starts the periodic work for a stream that has just been put into the queue map.
    pub(super) fn register_stream(&self, stream: &Stream) {
        stream.on_registered(&self.context.storage);
        self.streams.ids.lock().insert(stream.id);
    }

    pub(crate) fn all_streams(&self) -> Vec<(Arc<Queue>, Arc<Stream>)> {
        let mut found = Vec::new();
        self.streams.ids.lock().retain(|id| {
            let queue = self.context.queue(*id);
            let pair = queue.and_then(|queue| Some((queue.clone(), queue.as_stream()?.clone())));
            pair.map(|pair| found.push(pair)).is_some()
        });
        found
    }

    /// Runs the periodic work of all streams.
    pub(crate) fn tick_streams(&self) {
        let is_memory_low = self.context.flow.alarms.is_low_on_memory();
        for (queue, stream) in self.all_streams() {
            stream.write_out_if_due(&self.context.storage, is_memory_low);
            if !stream.pending_offsets.is_being_logged() {
                drop(self.log_named_offsets(&queue));
            }
            self.enforce_retention(&queue, &stream);
        }
    }

    /// Logs the removal of the messages that are beyond a stream's limits. Only the leader does,
    /// and only while it knows the current policies.
    fn enforce_retention(&self, queue: &Queue, stream: &Stream) {
        if !self.context.leads(queue.driver) || self.context.is_starting() {
            return;
        }
        let is_held = queue.admission.is_held_for_disk();
        let Some(first) = stream.due_trim(clock::now(), is_held) else {
            return;
        };
        let is_outdated = self.cluster().is_some_and(|own| !own.is_up_to_date());
        if is_outdated || self.context.is_fenced(queue.driver) {
            return;
        }
        let (id, trimming) = (queue.id, self.streams.trimming.clone());
        if !trimming.lock().insert(id) {
            return;
        }
        let then = move |_: bool| {
            trimming.lock().remove(&id);
        };
        self.log_stream_commands(queue, &[StreamCommand::Trim { first }], Box::new(then));
    }

    fn log_stream_commands(&self, queue: &Queue, commands: &[StreamCommand<'_>], then: OnOutcome) {
        let receipt = Arc::new(CommandReceipt(Mutex::new(Some(then))));
        if let Some(group) = queue.driver.group() {
            let (backlog, completion) = (&self.context.write_backlog, Completion::Peer(receipt, 0));
            self.context.groups.stage_stream_commands(
                group,
                backlog,
                (queue.id, commands),
                completion,
            );
        }
    }

    /// Stages the named offsets that this node's consumers have advanced, if there are any. The
    /// result receives whether they were committed.
    pub(crate) fn log_named_offsets(&self, queue: &Queue) -> Option<oneshot::Receiver<bool>> {
        let stream = queue.as_stream()?;
        let offsets = stream.pending_offsets.begin_attempt()?;
        let commands = offsets.iter().map(|(name, offset)| {
            let offset = *offset;
            StreamCommand::StoreOffset { name, offset }
        });
        let (stream, mut sent) = (stream.clone(), offsets.clone());
        let (done, outcome) = oneshot::channel();
        let then = move |is_committed: bool| {
            if !is_committed {
                sent.clear();
            }
            stream.pending_offsets.end_attempt(&sent);
            // Usually nobody waits.
            let _ = done.send(is_committed);
        };
        self.log_stream_commands(queue, &Vec::from_iter(commands), Box::new(then));
        Some(outcome)
    }

    /// Stages the deletion of a named offset. The result receives whether it was committed.
    pub(crate) fn log_offset_deletion(&self, queue: &Queue, name: &str) -> oneshot::Receiver<bool> {
        let (done, outcome) = oneshot::channel();
        let then = move |is_committed: bool| {
            // The caller may have stopped waiting.
            let _ = done.send(is_committed);
        };
        let commands = [StreamCommand::DeleteOffset { name }];
        self.log_stream_commands(queue, &commands, Box::new(then));
        outcome
    }

    /// Reads this node's replica at an offset. A stored block waits for the in-flight budget, unless
    /// another reader has it in memory. The caller must hold no other block while it waits.
    pub(crate) async fn read_replica(&self, stream: &Arc<Stream>, offset: u64) -> ReadOutcome {
        if let Some(outcome) = stream.read_in_memory(offset) {
            return outcome;
        }
        let (Some((slot, bytes)), Some(queue)) =
            (stream.block_slot(offset), self.context.queue(stream.id))
        else {
            return self.read_from_disk(stream, offset).await;
        };
        let mut shared = slot.lock().await;
        if let Some(block) = shared.upgrade().filter(|block| block.contains(offset)) {
            return ReadOutcome::Block(block);
        }
        let budget = &self.context.flow.memory.budget;
        let request = budget.request(InFlightKind::StreamBlocks, &queue.vhost, bytes);
        let charge = request.await.ok();
        let mut outcome = self.read_from_disk(stream, offset).await;
        if let ReadOutcome::Block(block) = &mut outcome {
            if let Some(unshared) = Arc::get_mut(block) {
                unshared.keep_charge(charge);
            }
            *shared = Arc::downgrade(block);
        }
        outcome
    }

    /// Like `read_replica`. If the replica has lost the message, waits for one attempt to repair it.
    /// A gap is skipped only as far as all members lack it. Until they have said so, it reads as `End`.
    pub(crate) async fn read_repaired(&self, stream: &Arc<Stream>, offset: u64) -> ReadOutcome {
        let outcome = self.read_replica(stream, offset).await;
        if !self.context.is_clustered() || !stream.has_lost(offset, &outcome) {
            return outcome;
        }
        self.context
            .repairs
            .wait_for_pass(stream.segment_at(offset))
            .await;
        if self.context.repairs.is_stopped() {
            // The reader must not skip what no other node was asked for.
            return ReadOutcome::End;
        }
        let (outcome, id) = (self.read_replica(stream, offset).await, stream.id);
        // The repair may lack the disk space to store a copy that exists.
        if stream.has_lost(offset, &outcome)
            && let Some(cluster) = self.cluster()
            && let Ok(Some(block)) =
                tokio::task::spawn_blocking(move || cluster.fetch_block(id, offset)).await
        {
            return ReadOutcome::Block(block);
        }
        if let ReadOutcome::Skip { to } = outcome
            && stream.has_lost(offset, &outcome)
        {
            let Some(end) = stream.lost_everywhere_until(offset) else {
                tokio::time::sleep(GAP_PAUSE).await;
                return ReadOutcome::End;
            };
            return ReadOutcome::Skip { to: to.min(end) };
        }
        outcome
    }

    /// Reads on a blocking thread, so that readers of old messages delay no other work.
    async fn read_from_disk(&self, stream: &Arc<Stream>, offset: u64) -> ReadOutcome {
        let permit = self.streams.disk_reads.clone().acquire_owned().await;
        let (engine, stream) = (self.weak_engine.clone(), stream.clone());
        let reading = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let engine = engine.upgrade()?;
            Some(engine.read_replica_blocking(&stream, offset))
        });
        // Either fails only while the node stops.
        reading.await.ok().flatten().unwrap_or(ReadOutcome::End)
    }

    /// Reads this node's replica at an offset, and reports a failure as an incident. Blocks if the
    /// message is not in memory.
    pub(crate) fn read_replica_blocking(&self, stream: &Stream, offset: u64) -> ReadOutcome {
        let outcome = stream.read(&self.context.storage, offset);
        if let ReadOutcome::Unreadable { end, why } = &outcome
            && let Some(queue) = self.context.queue(stream.id)
            && stream.record_unreadable(clock::now())
        {
            let (end, why) = (*end, why.clone());
            self.context
                .report_incident(&queue, IncidentKind::StreamUnreadable { offset, end, why });
        }
        outcome
    }

    /// Delivers one slice to a consumer: from `block`, and then from the following blocks as far as
    /// they are in memory. Returns the last block that it has used, and the size of the next
    /// message if there was no memory for its delivery.
    pub(crate) fn deliver_from_stream(
        &self,
        (queue, stream): (&Arc<Queue>, &Stream),
        reader: &Reader,
        mut block: Arc<StreamBlock>,
    ) -> (Arc<StreamBlock>, Option<u64>) {
        let is_traced = self.context.firehose.is_tracing(&queue.vhost);
        let has_queue = |id: QueueId| self.context.has_queue(id);
        let mut run = DeliveryRun {
            queue_name: queue.name.as_str(),
            firehose: is_traced.then_some(&self.context.firehose),
            has_quotas: self.context.unacked_quotas.any(),
            has_queue: &has_queue,
            messages_left: DISPATCH_SLICE,
            bytes_left: DISPATCH_SLICE_BYTES,
            properties: Vec::new(),
            trace_copies: Vec::new(),
            exhausted_quotas: Default::default(),
            reserve_from_bytes: self.context.flow.memory.budget.reserve_from_bytes(),
            reservations: Vec::new(),
            missing_bytes: None,
        };
        outbox::turn(|| {
            reader.deliver(stream, &block, &mut run);
            while run.has_budget()
                && let Demand::From(offset) = reader.demand()
                && offset == block.end()
                && let Some(ReadOutcome::Block(next)) = stream.read_in_memory(offset)
            {
                block = next;
                reader.deliver(stream, &block, &mut run);
            }
        });
        let deferred = Deferred {
            trace_copies: run.trace_copies,
            exhausted_quotas: run.exhausted_quotas,
            ..Deferred::default()
        };
        self.run_deferred(queue, deferred);
        (block, run.missing_bytes)
    }
}
