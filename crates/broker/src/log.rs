//! The write path from durable queues to the logs of their groups.
//!
//! Every durable queue belongs to a numbered *group*. Group 0 ([`LOCAL_GROUP`]) holds this node's
//! durable classic queues, and groups 1 and up hold quorum queues. Each other node that has classic
//! queues is represented by a *remote* group, which forwards its batches to that node.
//!
//! Callers of [`GroupLogs`] *stage* commands: they append them to the group's current batch, which
//! `cluster` turns into one entry of the group's log. A `Completion` travels with each publish and
//! names who is told its outcome.
//!
//! Commands about messages that are already in the log (removals, requeues and delivery intents)
//! are buffered, because no client normally waits for them. They are added to the next batch of
//! logged publishes, or staged on their own when the buffer is full or the periodic tick flushes
//! it. A caller that has to know when they are durable stages a *barrier*: an empty publish that
//! completes after everything staged before it.

pub(crate) mod completion;
pub(crate) mod corrections;
pub(crate) mod held_route;
pub(crate) mod leadership;
mod pending_removals;
pub(crate) mod republish_progress;
pub(crate) mod rule_table;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use broker_core::metadata::{GROUPS_MAX, GroupId, QueueId};
use broker_core::queue::{EntryId, KeyDecisions};
use cluster::{BATCH_BYTES, BATCH_LARGE_BYTES, GroupStatus, NodeId, Staging, StagingGuard};
use dashmap::DashMap;
use parking_lot::Mutex;
use rustc_hash::FxBuildHasher;

use self::completion::Completion;
use self::pending_removals::PendingRemovals;
use crate::client::channel_state::ChannelState;
use crate::format::batch::{
    self, BATCH_VERSION, BatchCommand, BatchCommands, EntryMeta, NewMessage, RemovalRequest,
    StreamCommand,
};
use crate::format::delivery_intent::DeliveryIntent;
use crate::format::delivery_state::DeliveryState;
use crate::resources::write_backlog::{SharedWindow, WriteBacklog};

pub(crate) use self::pending_removals::{
    CommitStatus, RemovalBatchId, RemovedMessage, RemovedMessages,
};

/// The number of buffered commands, or of ids in one removal, at which a group's buffer is flushed
/// without waiting for a publish. A journal record with this many ids is 8 KiB.
const BUFFERED_COMMANDS_MAX: usize = 1_024;

/// How often a caller that waits for removals checks whether they are committed.
pub(crate) const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The group of this node's durable classic queues.
pub(crate) const LOCAL_GROUP: GroupId = GroupId(0);

/// Returns the group that forwards to this node. Node ids start at 1 and are bounded by
/// `NODES_MAX`, so these numbers follow those of the real groups and are bounded too.
pub(crate) fn remote_group_id(node: NodeId) -> GroupId {
    GroupId(GROUPS_MAX + node.0 as u32)
}

#[derive(Default)]
pub(crate) struct GroupLogs {
    groups: OnceLock<Vec<GroupLog>>,
    /// The groups that forward to other nodes, by group number. Bounded by the number of nodes that
    /// the cluster has ever had.
    remote: DashMap<GroupId, GroupLog, FxBuildHasher>,
    /// The sequence number of this node's next delivery intent.
    next_intent: AtomicU64,
}

struct GroupLog {
    staging: Arc<Staging<Completion>>,
    buffer: Mutex<CommandBuffer>,
    window: SharedWindow,
}

/// Buffered commands about messages that are already in the log.
#[derive(Default)]
struct CommandBuffer {
    commands: Vec<BufferedCommand>,
    /// The uncommitted removals. `None` if the group is not replicated.
    pending_removals: Option<PendingRemovals>,
    /// The barriers that follow the commands. They wait for at most two ticks.
    barriers: Vec<Completion>,
    /// Whether a batch of publishes has emptied the buffer since the last tick.
    was_carried: bool,
}

enum BufferedCommand {
    Remove {
        queue: QueueId,
        entries: Vec<u64>,
    },
    Requeued {
        queue: QueueId,
        entry: u64,
        delivery_state: DeliveryState,
    },
    DeliveryIntent {
        queue: QueueId,
        term: u64,
        sequence: u64,
        intent: DeliveryIntent,
    },
    Keys {
        queue: QueueId,
        decisions: KeyDecisions,
    },
}

impl CommandBuffer {
    /// Buffers a removal, and keeps what is known about its messages until it is committed.
    #[inline]
    fn add_removal(
        &mut self,
        queue: QueueId,
        gone: &[EntryId],
        ended: Option<&mut RemovedMessages>,
    ) -> usize {
        if let (Some(pending), Some(ended)) = (&mut self.pending_removals, ended) {
            pending.add(queue, std::mem::take(ended));
        }
        self.push_removal(queue, gone)
    }

    fn push_removal(&mut self, queue: QueueId, gone: &[EntryId]) -> usize {
        let gone = gone.iter().map(|entry| entry.0);
        if let Some(BufferedCommand::Remove {
            queue: last,
            entries,
        }) = self.commands.last_mut()
            && *last == queue
        {
            entries.extend(gone);
            return entries.len();
        }
        self.commands.push(BufferedCommand::Remove {
            queue,
            entries: gone.collect(),
        });
        self.commands.len()
    }

    /// Ties the buffered removals to this batch, so that they are committed or abandoned with it.
    /// Call just before the commands are written into the batch.
    fn submit_removals(&mut self, staged: &mut StagingGuard<'_, Completion>) {
        if let Some(removal_batch) = self
            .pending_removals
            .as_mut()
            .and_then(PendingRemovals::submit)
        {
            staged.commands(0, true, Some(Completion::Removals(removal_batch)), |_| {});
        }
    }

    /// Moves all buffered commands to the end of `batch`.
    fn drain_into(&mut self, batch: &mut Vec<u8>) {
        for command in self.commands.drain(..) {
            match command {
                BufferedCommand::Remove { queue, entries } => {
                    batch::put_remove(batch, queue.0, &entries);
                }
                BufferedCommand::Requeued {
                    queue,
                    entry,
                    delivery_state: counted,
                } => {
                    batch::put_returned(batch, queue.0, entry, &counted);
                }
                BufferedCommand::DeliveryIntent {
                    queue,
                    term,
                    sequence,
                    intent,
                } => {
                    batch::put_intent(batch, (queue.0, term), sequence, &intent);
                }
                BufferedCommand::Keys { queue, decisions } => {
                    batch::put_keys(batch, queue.0, &decisions)
                }
            }
        }
    }
}

/// Writes the version byte if the batch is still empty.
fn begin_batch(batch: &mut Vec<u8>) {
    if batch.is_empty() {
        batch.push(BATCH_VERSION);
    }
}

fn stage_barriers(staged: &mut StagingGuard<'_, Completion>, barriers: Vec<Completion>) {
    for completion in barriers {
        staged.command(true, Some(completion), |batch| {
            begin_batch(batch);
            let meta = &EntryMeta::default();
            batch::put_publish(batch, meta, std::iter::empty(), &NewMessage::EMPTY);
        });
    }
}

/// Messages that have the same `meta`, for the same queues of one group.
pub(crate) struct PublishCommand<'a> {
    /// The ids of the target queues.
    pub(crate) queues: &'a [u64],
    pub(crate) meta: &'a EntryMeta,
    pub(crate) messages: &'a [NewMessage<'a>],
    /// Whether the messages must survive a restart.
    pub(crate) logged: bool,
}

/// Messages for queues of one group, already encoded as commands.
#[derive(Default)]
pub(crate) struct EncodedPublishes {
    pub(crate) group: GroupId,
    /// A complete batch, including its version byte. If it is large and nothing else is staged, it
    /// becomes the log entry without being copied.
    pub(crate) batch: Vec<u8>,
    pub(crate) count: u32,
    /// How many bytes of `batch` are messages.
    pub(crate) blob_bytes: usize,
    /// Whether any of the messages must survive a restart.
    pub(crate) logged: bool,
}

/// Returns whether a message must be written to disk. Durable classic queues store only persistent
/// messages. Their transient messages still pass through the group, to keep the order.
pub(crate) fn is_logged(group: GroupId, meta: &EntryMeta) -> bool {
    group != LOCAL_GROUP || meta.persistent
}

impl GroupLogs {
    /// Installs the staging buffers. Call once, after the journal has started.
    pub(crate) fn open(
        &self,
        stagings: Vec<Arc<Staging<Completion>>>,
        is_replicated: impl Fn(GroupId) -> bool,
    ) {
        let groups = (0..)
            .map(GroupId)
            .zip(stagings)
            .map(|(number, staging)| GroupLog {
                staging,
                window: SharedWindow::default(),
                buffer: Mutex::new(CommandBuffer {
                    pending_removals: is_replicated(number).then(PendingRemovals::default),
                    ..CommandBuffer::default()
                }),
            })
            .collect();
        let opened = self.groups.set(groups);
        debug_assert!(opened.is_ok(), "groups are opened once");
    }

    /// Returns whether commands can be staged. During recovery they cannot.
    pub(crate) fn is_open(&self) -> bool {
        self.groups.get().is_some()
    }

    /// Opens the group that forwards to another node, unless it is already open.
    pub(crate) fn open_remote(
        &self,
        driver: GroupId,
        staging: impl FnOnce() -> Arc<Staging<Completion>>,
    ) {
        if self.remote.contains_key(&driver) {
            return;
        }
        self.remote.entry(driver).or_insert_with(|| GroupLog {
            staging: staging(),
            window: SharedWindow::default(),
            buffer: Mutex::default(),
        });
    }

    /// Returns the status of a group's log, or `None` before [`Self::open`].
    pub(crate) fn status(&self, group: GroupId) -> Option<GroupStatus> {
        self.with_group(group, |group| group.staging.group().status())
    }

    /// Returns the index of the group's last entry that this node knows to be committed.
    pub(crate) fn commit_index(&self, group: GroupId) -> Option<u64> {
        self.with_group(group, |group| group.staging.group().commit_index())
    }

    /// See `cluster::ReplicaGroup::has_caught_up`.
    pub(crate) fn has_caught_up(&self, group: GroupId) -> bool {
        self.with_group(group, |group| group.staging.group().has_caught_up()) == Some(true)
    }

    fn with_group<T>(&self, group: GroupId, then: impl FnOnce(&GroupLog) -> T) -> Option<T> {
        if let Some(group) = self.groups.get()?.get(group.0 as usize) {
            return Some(then(group));
        }
        let remote = self.remote.get(&group)?;
        Some(then(&remote))
    }

    /// Stages messages of one publisher, each with a completion. This is the only time that their bytes
    /// are copied.
    pub(crate) fn publish(
        &self,
        group: GroupId,
        backlog: &WriteBacklog,
        command: &PublishCommand<'_>,
        completions: impl IntoIterator<Item = Completion>,
    ) {
        let &PublishCommand {
            queues,
            meta,
            messages,
            logged,
        } = command;
        debug_assert!(
            self.is_open(),
            "a message before the logs are open would be lost"
        );
        let bytes = messages.iter().map(NewMessage::blob_len).sum();
        let mut completions = completions.into_iter().peekable();
        self.with_group(group, |log| {
            let position = backlog.stage(&log.window, bytes);
            if let Some(Completion::Channel { channel, .. } | Completion::Commit { channel, .. }) =
                completions.peek()
            {
                if group != LOCAL_GROUP {
                    channel.connection.depend_on_cluster();
                }
                let holds = &channel.connection.write_holds;
                holds.charge(backlog, if logged { bytes } else { 0 });
                if let Some(position) = position {
                    holds.add(&log.window, position);
                }
            }
            let mut staged = log.staging.begin();
            staged.commands(messages.len(), logged, completions, |batch| {
                begin_batch(batch);
                for message in messages {
                    batch::put_publish(batch, meta, queues.iter().copied(), message);
                }
            });
        });
    }

    /// Stages the publishes that a channel has collected. If they need a disk write anyway, the
    /// buffered commands are added to the same batch, unless that is full.
    pub(crate) fn publish_batch(
        &self,
        backlog: &WriteBacklog,
        channel: &ChannelState,
        run: EncodedPublishes,
        completions: impl Iterator<Item = Completion>,
    ) {
        if run.group != LOCAL_GROUP {
            channel.connection.depend_on_cluster();
        }
        self.with_group(run.group, |group| {
            if let Some(position) = backlog.stage(&group.window, run.blob_bytes) {
                channel.connection.write_holds.add(&group.window, position);
            }
            if run.logged {
                channel
                    .connection
                    .write_holds
                    .charge(backlog, run.blob_bytes);
            }
            let carries_commands = run.logged && run.batch.len() < BATCH_BYTES;
            let mut settles = carries_commands.then(|| group.buffer.lock());
            let mut staged = group.staging.begin();
            staged.prepare_for(run.batch.len());
            let mut barriers = Vec::new();
            if let Some(settles) = &mut settles {
                settles.submit_removals(&mut staged);
                settles.was_carried = true;
                barriers = std::mem::take(&mut settles.barriers);
            }
            staged.commands(run.count as usize, run.logged, completions, |batch| {
                if batch.is_empty() && run.batch.len() >= BATCH_LARGE_BYTES {
                    *batch = run.batch;
                } else {
                    begin_batch(batch);
                    batch.extend_from_slice(&run.batch[size_of_val(&BATCH_VERSION)..]);
                }
                if let Some(mut settles) = settles {
                    settles.drain_into(batch);
                }
            });
            stage_barriers(&mut staged, barriers);
        });
    }

    /// Takes the messages of a batch that has an outcome out of the write backlog.
    pub(crate) fn drain(&self, group: GroupId, backlog: &WriteBacklog, bytes: usize) {
        self.with_group(group, |group| backlog.drain(&group.window, bytes));
    }

    /// Returns the write windows of all groups.
    pub(crate) fn windows(&self) -> impl Iterator<Item = SharedWindow> {
        let own = self.groups.get().into_iter().flatten();
        own.map(|group| group.window.clone())
            .chain(self.remote.iter().map(|group| group.window.clone()))
    }

    /// Buffers a command that removes these messages permanently. In a replicated group, `ended`
    /// describes them, and is kept until the removal is committed.
    pub(crate) fn log_removal(
        &self,
        group: GroupId,
        queue: QueueId,
        entries: &[EntryId],
        ended: Option<&mut RemovedMessages>,
    ) {
        self.with_group(group, |group| {
            let count = group.buffer.lock().add_removal(queue, entries, ended);
            if count >= BUFFERED_COMMANDS_MAX {
                group.flush();
            }
        });
    }

    /// Buffers the removals and key decisions of an abandoned batch again. The messages have
    /// already been removed on this node, so every member must still learn of it.
    ///
    /// The commands are staged by the next tick and not here, because the caller may hold locks.
    pub(crate) fn retry_abandoned(
        &self,
        group: GroupId,
        payload: &[u8],
        completions: &[Completion],
    ) {
        self.with_group(group, |group| {
            let mut settles = group.buffer.lock();
            let Some(open_ends) = &mut settles.pending_removals else {
                return;
            };
            completion::removal_batches(completions)
                .for_each(|removal_batch| open_ends.reopen(removal_batch));
            for command in BatchCommands::of(payload).into_iter().flatten().flatten() {
                match command {
                    BatchCommand::Remove {
                        queue,
                        entries,
                        request: None,
                    } => {
                        settles.push_removal(
                            QueueId(queue),
                            &Vec::from_iter(entries.iter().map(EntryId)),
                        );
                    }
                    BatchCommand::Keys { queue, keys } => {
                        settles.commands.push(BufferedCommand::Keys {
                            queue: QueueId(queue),
                            decisions: keys.decisions(),
                        })
                    }
                    // An intent must not pass a later one. Its queue logs another if it is overdue.
                    BatchCommand::Intent { .. }
                    | BatchCommand::Watermark { .. }
                    | BatchCommand::Publish { .. }
                    | BatchCommand::Remove { .. }
                    | BatchCommand::Returned { .. }
                    | BatchCommand::Stream { .. } => {}
                }
            }
        });
    }

    /// Marks the removals of a committed batch as committed.
    pub(crate) fn on_committed(&self, group: GroupId, completions: &[Completion]) {
        for removal_batch in completion::removal_batches(completions) {
            self.with_pending_removals(group, |ends| ends.on_committed(removal_batch));
        }
    }

    /// Flushes the buffered commands and returns the id of the latest removal batch, or `None` if
    /// all removals are committed.
    pub(crate) fn flush_removals(&self, group: GroupId) -> Option<RemovalBatchId> {
        let last = self.with_pending_removals(group, |ends| ends.last_pending())??;
        self.flush_group(group);
        Some(last)
    }

    pub(crate) fn has_pending_removals(&self, group: GroupId) -> bool {
        self.with_pending_removals(group, |ends| ends.last_pending())
            .flatten()
            .is_some()
    }

    /// Returns the commit status of this removal batch and all earlier ones.
    pub(crate) fn commit_status(
        &self,
        group: GroupId,
        removal_batch: RemovalBatchId,
    ) -> CommitStatus {
        self.with_pending_removals(group, |ends| {
            ends.commit_status(removal_batch, Instant::now())
        })
        .unwrap_or(CommitStatus::Committed)
    }

    /// Calls `visit` with each uncommitted removal of a queue. Call under the queue's lock.
    pub(crate) fn for_each_pending_removal(
        &self,
        group: GroupId,
        queue: QueueId,
        visit: impl FnMut(&RemovedMessages),
    ) {
        self.with_pending_removals(group, |ends| ends.of_queue(queue).for_each(visit));
    }

    /// Blocks until all removals so far are committed or overdue.
    pub(crate) fn wait_for_removals(&self, group: GroupId) {
        let Some(removal_batch) = self.flush_removals(group) else {
            return;
        };
        while self.commit_status(group, removal_batch) == CommitStatus::Pending {
            std::thread::sleep(COMMIT_POLL_INTERVAL);
        }
    }

    fn with_pending_removals<T>(
        &self,
        group: GroupId,
        then: impl FnOnce(&mut PendingRemovals) -> T,
    ) -> Option<T> {
        self.with_group(group, |group| {
            group.buffer.lock().pending_removals.as_mut().map(then)
        })?
    }

    /// Buffers the changed delivery state of a message that was requeued, or that stays in its
    /// queue while it is being dead-lettered.
    pub(crate) fn log_requeue(
        &self,
        group: GroupId,
        queue: QueueId,
        entry: EntryId,
        counted: DeliveryState,
    ) {
        let entry = entry.0;
        let command = BufferedCommand::Requeued {
            queue,
            entry,
            delivery_state: counted,
        };
        self.with_group(group, |group| group.push(command));
    }

    /// Buffers a delivery intent that is valid only in this term. Returns its sequence number.
    pub(crate) fn log_delivery_intent(
        &self,
        group: GroupId,
        (queue, term): (QueueId, u64),
        intent: DeliveryIntent,
    ) -> u64 {
        let sequence = self.next_intent.fetch_add(1, Ordering::Relaxed);
        let command = BufferedCommand::DeliveryIntent {
            queue,
            term,
            sequence,
            intent,
        };
        self.with_group(group, |group| group.push(command));
        sequence
    }

    /// Buffers a leader's decisions about deduplication keys.
    ///
    /// The removals, as in `log_removal`, are in the same batch. If only one of the two were committed, a
    /// duplicate could stay without its key, or the key of a discarded message be remembered.
    pub(crate) fn log_key_decisions(
        &self,
        group: GroupId,
        queue: QueueId,
        decisions: KeyDecisions,
        entries: &[EntryId],
        ended: Option<&mut RemovedMessages>,
    ) {
        self.with_group(group, |group| {
            let mut buffer = group.buffer.lock();
            buffer
                .commands
                .push(BufferedCommand::Keys { queue, decisions });
            let count = if entries.is_empty() {
                buffer.commands.len()
            } else {
                buffer.add_removal(queue, entries, ended)
            };
            drop(buffer);
            if count >= BUFFERED_COMMANDS_MAX {
                group.flush();
            }
        });
    }

    /// Stages the buffered commands, followed by a barrier that counts as a publish of the channel.
    /// When the barrier completes, all of those commands are durable.
    pub(crate) fn channel_barrier(
        &self,
        group: GroupId,
        backlog: &WriteBacklog,
        channel: &Arc<ChannelState>,
    ) {
        channel.connection.submit(1);
        self.stage_barrier(group, backlog, Completion::barrier(channel));
    }

    /// Stages the buffered commands, followed by a barrier with this completion.
    pub(crate) fn stage_barrier(
        &self,
        group: GroupId,
        backlog: &WriteBacklog,
        completion: Completion,
    ) {
        self.with_group(group, |group| {
            group.push_barrier(backlog, completion);
            group.flush();
        });
    }

    /// Like `stage_barrier`, but in a busy group the barrier travels with the next publishes. As an
    /// entry of its own it would delay them by a round trip.
    pub(crate) fn buffer_barrier(
        &self,
        group: GroupId,
        backlog: &WriteBacklog,
        completion: Completion,
    ) {
        self.with_group(group, |group| {
            group.push_barrier(backlog, completion);
            if group.staging.group().in_flight() == 0 {
                group.flush();
            }
        });
    }

    /// Stages commands for a stream, with a barrier in the same batch whose outcome is theirs.
    pub(crate) fn stage_stream_commands(
        &self,
        group: GroupId,
        backlog: &WriteBacklog,
        (stream, commands): (QueueId, &[StreamCommand<'_>]),
        completion: Completion,
    ) {
        self.with_group(group, |group| {
            group.stage_with_barrier(backlog, completion, |batch| {
                for command in commands {
                    batch::put_stream_command(batch, stream.0, *command);
                }
            });
        });
    }

    /// Stages the buffered commands and then a removal that is valid only in this term, with a barrier
    /// in the same batch.
    pub(crate) fn stage_removal(
        &self,
        group: GroupId,
        backlog: &WriteBacklog,
        (queue, term): (QueueId, u64),
        (request, entries): (RemovalRequest, &[EntryId]),
        completion: Completion,
    ) {
        self.with_group(group, |group| {
            group.flush();
            group.stage_with_barrier(backlog, completion, |batch| {
                batch::put_requested_removal(batch, (queue.0, term), request, entries);
            });
        });
    }

    /// Stages the buffered commands of one group.
    pub(crate) fn flush_group(&self, group: GroupId) {
        self.with_group(group, GroupLog::flush);
    }

    /// Stages the buffered commands that no publishes are expected to carry. Returns whether any
    /// group had commands. Called on each tick.
    pub(crate) fn flush_all(&self) -> bool {
        let mut waited = false;
        for group in self.groups.get().into_iter().flatten() {
            waited |= group.expects_publishes() || group.flush();
        }
        for driver in &self.remote {
            waited |= driver.flush();
        }
        waited
    }

    /// Like `flush_group`, but the commands also precede the batches that other nodes forward later,
    /// unless the group is overloaded.
    pub(crate) fn propose_early(&self, group: GroupId) {
        self.with_group(group, |group| {
            group.flush();
            group.staging.propose_early();
        });
    }

    /// Passes all commands of a group to its log at once, even if they would wait for their turn.
    pub(crate) fn propose_all(&self, group: GroupId) {
        self.with_group(group, |group| {
            group.flush();
            group.staging.propose_all();
        });
    }

    /// Like `propose_all`, for each selected group. They include those of other nodes' classic queues.
    pub(crate) fn propose_all_of(&self, is_selected: impl Fn(GroupId) -> bool) {
        let count = self.groups.get().map_or(0, |groups| groups.len() as u32);
        let remote = Vec::from_iter(self.remote.iter().map(|group| *group.key()));
        let groups = (0..count).map(GroupId).chain(remote);
        for group in groups.filter(|group| is_selected(*group)) {
            self.propose_all(group);
        }
    }
}

impl GroupLog {
    fn push(&self, settle: BufferedCommand) {
        let mut settles = self.buffer.lock();
        settles.commands.push(settle);
        let full = settles.commands.len() >= BUFFERED_COMMANDS_MAX;
        drop(settles);
        if full {
            self.flush();
        }
    }

    fn stage_with_barrier(
        &self,
        backlog: &WriteBacklog,
        completion: Completion,
        put_commands: impl FnOnce(&mut Vec<u8>),
    ) {
        let barrier = &NewMessage::EMPTY;
        backlog.stage(&self.window, barrier.blob_len());
        self.staging.stage(true, Some(completion), |batch| {
            begin_batch(batch);
            put_commands(batch);
            batch::put_publish(batch, &EntryMeta::default(), std::iter::empty(), barrier);
        });
    }

    fn push_barrier(&self, backlog: &WriteBacklog, completion: Completion) {
        backlog.stage(&self.window, NewMessage::EMPTY.blob_len());
        self.buffer.lock().barriers.push(completion);
    }

    /// Returns whether the buffer waits for one more tick. Only a replicated group's does, because
    /// there an entry of its own delays the next publishes by a round trip.
    fn expects_publishes(&self) -> bool {
        let mut buffer = self.buffer.lock();
        std::mem::take(&mut buffer.was_carried) && buffer.pending_removals.is_some()
    }

    fn flush(&self) -> bool {
        let mut settles = self.buffer.lock();
        let barriers = std::mem::take(&mut settles.barriers);
        let waited = !settles.commands.is_empty() || !barriers.is_empty();
        if waited {
            let mut staged = self.staging.begin();
            settles.submit_removals(&mut staged);
            // The closure consumes the guard, so the lock is released before the batch can be
            // rejected.
            staged.commands(settles.commands.len(), true, None, move |batch| {
                begin_batch(batch);
                settles.drain_into(batch);
            });
            stage_barriers(&mut staged, barriers);
        }
        waited
    }
}
