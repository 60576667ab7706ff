//! Replaces this member's state with a snapshot from another member.
//!
//! Messages are written to segments as they are read, oldest first. A checkpoint is written before
//! the Raft log learns that the snapshot is installed. Transferring the snapshot is the job of
//! `cluster`.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{io, iter};

use broker_core::Timestamp;
use broker_core::metadata::{MetadataEvent, QueueId};
use broker_core::queue::{Entry, EntryId, QueueMachine};
use broker_core::refusal::Tenant;
use bytes::Bytes;
use cluster::FormatError;
use storage::{AppendixUpdate, Item, Location, LogStreamId, StorageError, Tier};

use super::Snapshots;
use super::send::{
    INTENT_ENTRY, ListedMessage, SnapshotError, SnapshotMessage, newest_on_disk, priority_of,
};
use crate::engine::delayed;
use crate::format::attributes::{Attributes, uncounted};
use crate::format::batch;
use crate::format::delivery_intent::DeliveryIntent;
use crate::format::delivery_state::DeliveryState;
use crate::format::ids::{ENTRY_ID_MAX, METADATA_STORE, first_id_after, stream_of};
use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::format::work_records;
use crate::queue::amend::Amendment;
use crate::queue::{Queue, QueueRole, QueueState, StateLock};
use crate::replication::local_node::LocalNode;
use crate::stats::topology::TopologyChange;

const DECLARATION_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Consecutive messages of one queue within one chunk.
type MessageRun = Result<Vec<SnapshotMessage>, SnapshotError>;

/// Calls `on_restored` once the metadata is replaced, and before the queues follow it.
pub(in crate::replication) fn install_metadata(
    snapshots: &Snapshots,
    index: u64,
    blob: &[u8],
    on_restored: impl FnOnce(),
) -> Result<(), SnapshotError> {
    let engine = &snapshots.local.engine;
    let context = snapshots.local.context();
    engine.save_deleted_by_snapshot(blob)?;
    context
        .storage
        .checkpoints()
        .put(&[(METADATA_STORE, index, blob)])?;
    let tenants_before = tenants(&snapshots.local);
    engine.metadata.restore(blob)?;
    engine.metadata.on_snapshot_installed();
    forget_exchanges(&snapshots.local);
    context.firehose.update(&engine.metadata.read());
    context.follow_metadata(&engine.metadata.read());
    on_restored();
    let left = declare_missing(&snapshots.local);
    engine.follow_conversions();
    let next = engine.metadata.read().next_queue_id();
    engine.mark_queues_known_below(next.0);
    snapshots.early_batches.discard_below(next);
    for queue in context.queues.iter() {
        if !left.contains(&queue.id) {
            engine.remove_queue(queue.id);
        }
    }
    // Drop the stores of deleted queues whose declarations have not been replayed since the start.
    engine.drop_deleted_stores(context.storage.segments().stores());
    update_tenants(&snapshots.local, tenants_before);
    context.stats.topology.send(TopologyChange::All);
    Ok(())
}

/// Drops the state that is kept by exchange name, for exchanges that may have been deleted in the
/// changes that this node missed.
fn forget_exchanges(local: &LocalNode) {
    local.engine.recent_histories.clear();
    let metadata = local.engine.metadata.read();
    local
        .context()
        .stats
        .traffic
        .exchanges
        .remove_where(|vhost, name| {
            let vhost = metadata.vhost(vhost).ok();
            vhost.and_then(|vhost| vhost.exchange(name)).is_none()
        });
}

fn tenants(local: &LocalNode) -> HashSet<Tenant> {
    let metadata = local.engine.metadata.read();
    let users = metadata.users().map(|(name, _)| Tenant::User(name.clone()));
    let vhosts = metadata
        .vhosts()
        .map(|vhost| Tenant::Vhost(vhost.name().clone()));
    users.chain(vhosts).collect()
}

/// Closes the connections of deleted tenants, and updates the others, whose limits and
/// permissions may have changed.
fn update_tenants(local: &LocalNode, before: HashSet<Tenant>) {
    let now = tenants(local);
    now.iter()
        .for_each(|tenant| local.engine.on_unacked_limit_changed(tenant));
    let gone = before.into_iter().filter(|tenant| !now.contains(tenant));
    let events = gone.map(|tenant| match tenant {
        Tenant::User(user) => MetadataEvent::UserDeleted { user },
        Tenant::Vhost(vhost) => MetadataEvent::VhostDeleted { vhost },
    });
    local.engine.on_events(&Vec::from_iter(events));
    local.engine.recheck_users(|_| true);
}

/// Creates the queues that are in the metadata but not on this node, and reconfigures the others.
/// Returns the ids of all queues that should exist.
fn declare_missing(local: &LocalNode) -> HashSet<QueueId> {
    let engine = &local.engine;
    let mut records: Vec<_> = engine.metadata.read().queues().cloned().collect();
    records.extend(engine.metadata.read().conversion_copies());
    let delaying = delayed::exchanges(&engine.metadata.read());
    let (known, missing): (Vec<_>, Vec<_>) = records
        .iter()
        .partition(|record| local.context().queue(record.id).is_some());
    let mut missing: Vec<Queue> = missing
        .iter()
        .map(|record| engine.new_queue(record))
        .collect();
    for exchange in &delaying {
        if exchange
            .delay_store
            .and_then(|id| local.context().queue(id))
            .is_none()
        {
            missing.extend(delayed::store(engine, exchange));
        }
    }
    // Declare in id order. Once a queue exists, missing queues with lower ids count as deleted, and
    // their messages are dropped.
    missing.sort_unstable_by_key(|queue| queue.id);
    let declared: Vec<_> = missing
        .into_iter()
        .map(|queue| engine.add_declared_queue(queue))
        .collect();
    // Run the queues only after all possible dead-letter targets exist.
    declared
        .iter()
        .for_each(|queue| engine.activate_queue(queue));
    for record in known {
        if let Some(queue) = local.context().queue(record.id) {
            engine.reconfigure(&queue, &record.settings);
        }
    }
    let queues = records.iter().map(|record| record.id);
    queues
        .chain(delaying.iter().filter_map(|exchange| exchange.delay_store))
        .collect()
}

pub(in crate::replication) fn install_group(
    snapshots: &Snapshots,
    stream: LogStreamId,
    index: u64,
    chunks: &mut dyn Iterator<Item = io::Result<Bytes>>,
) -> Result<(), SnapshotError> {
    let mut runs = chunks
        .flat_map(|chunk| decode_runs(chunk).unwrap_or_else(|error| vec![Err(error)]))
        .peekable();
    let mut installed = HashSet::new();
    while let Some(first) = runs.next().transpose()? {
        let id = QueueId(first[0].queue);
        wait_for_declaration(&snapshots.local, id)?;
        // The queue is missing only if it has been deleted.
        let Some(queue) = snapshots.local.context().queue(id) else {
            continue;
        };
        let is_own = |run: &MessageRun| !run.as_ref().is_ok_and(|run| run[0].queue != id.0);
        let queue_runs = iter::once(Ok(first)).chain(iter::from_fn(|| runs.next_if(is_own)));
        install_queue(snapshots, &queue, index, queue_runs)?;
        installed.insert(id);
    }
    // Every queue that is not in the snapshot is empty, including those whose declarations have not
    // been replayed yet.
    newest_on_disk(&snapshots.local)
        .map_or(Ok(()), |id| wait_for_declaration(&snapshots.local, id))?;
    snapshots.early_batches.discard(stream, index);
    snapshots
        .local
        .context()
        .removal_results
        .on_snapshot_installed();
    let mut others = snapshots.local.engine.queues_of(stream);
    others.retain(|queue| !installed.contains(&queue.id));
    others
        .iter()
        .try_for_each(|queue| install_queue(snapshots, queue, index, iter::empty()))?;
    Ok(snapshots.local.context().storage.save_manifest()?)
}

/// Decodes a chunk and splits it by queue. No run is empty.
fn decode_runs(chunk: io::Result<Bytes>) -> Result<Vec<MessageRun>, SnapshotError> {
    let mut runs: Vec<MessageRun> = Vec::new();
    for message in
        postcard::from_bytes::<Vec<SnapshotMessage>>(&chunk?).map_err(FormatError::from)?
    {
        if message.entry > ENTRY_ID_MAX {
            return Err(SnapshotError::EntryId(message.entry));
        }
        match runs.last_mut() {
            Some(Ok(run)) if run[0].queue == message.queue => run.push(message),
            _ => runs.push(Ok(vec![message])),
        }
    }
    Ok(runs)
}

/// Blocks until the queue's declaration has been applied. It comes through the metadata group and
/// may arrive after the queue's messages.
fn wait_for_declaration(local: &LocalNode, queue: QueueId) -> Result<(), SnapshotError> {
    while !local.engine.is_known_queue(queue) {
        if local.is_shutting_down.load(Ordering::Acquire) {
            return Err(SnapshotError::Stopping);
        }
        std::thread::sleep(DECLARATION_POLL_INTERVAL);
    }
    Ok(())
}

fn install_queue(
    snapshots: &Snapshots,
    queue: &Arc<Queue>,
    index: u64,
    runs: impl Iterator<Item = MessageRun>,
) -> Result<(), SnapshotError> {
    let engine = &snapshots.local.engine;
    let context = snapshots.local.context();
    let state = match &queue.role {
        QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => state,
        QueueRole::Stream(stream) => {
            let pieces = runs.flat_map(|run| match run {
                Ok(pieces) => pieces.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            });
            super::stream::install(&snapshots.local, stream, pieces)?;
            // The stream may have been deleted in the meantime.
            engine.drop_deleted_stores(vec![queue.store()]);
            return Ok(());
        }
    };
    let (store, segments) = (queue.store(), context.storage.segments());
    let disputed = snapshots.disputes.kept_ids(queue.id, &state.lock());
    let mut successor = QueueBuilder {
        snapshots,
        disputed: disputed.into(),
        queue,
        state,
        machine: crate::queue::new_machine(queue.kind, &engine.settings_of(queue)),
        delivery_states: Vec::new(),
        watermark: 0,
        intent: DeliveryIntent::default(),
    };
    let (checkpoint, appendix) = segments.without_compaction(|| {
        for run in runs {
            successor.add(&run?)?;
        }
        if !successor.disputed.is_empty() {
            successor.add_messages(&[])?;
        }
        segments.sync(&[store])?;
        let covered = context.storage.checkpoints().covered(store).unwrap_or(0);
        Ok::<_, SnapshotError>(
            segments.without_copying(|| successor.finish(&mut state.lock(), covered, index)),
        )
    })?;
    context
        .storage
        .checkpoints()
        .put_with_appendix((store, index, &checkpoint), appendix)?;
    // The queue may have been deleted or reconfigured in the meantime.
    if context.queue(queue.id).is_none() {
        context.storage.drop_store(store);
        return Ok(());
    }
    queue.set_rules(&engine.settings_of(queue));
    queue.limit_first_deliveries(context);
    queue.admission.forget_in_flight();
    engine.refresh_size(queue);
    Ok(())
}

/// Builds the state of a queue from a snapshot.
struct QueueBuilder<'a> {
    snapshots: &'a Snapshots,
    /// The messages that stay even if the snapshot lacks them, and are not added yet.
    disputed: VecDeque<EntryId>,
    queue: &'a Queue,
    /// The state that is being replaced.
    state: &'a StateLock,
    machine: QueueMachine<MessageRef>,
    /// The delivery state of the messages that have been requeued or are being dead-lettered.
    delivery_states: Vec<(EntryId, DeliveryState)>,
    watermark: u64,
    intent: DeliveryIntent,
}

impl QueueBuilder<'_> {
    /// Adds messages, and applies the other state among them.
    fn add(&mut self, run: &[SnapshotMessage]) -> Result<(), SnapshotError> {
        for part in run.split_inclusive(|message| !message.is_message()) {
            let other = part.last().filter(|last| !last.is_message());
            let messages = &part[..part.len() - usize::from(other.is_some())];
            if !messages.is_empty() {
                let mut bodies = messages.iter().filter(|message| !message.blob.is_empty());
                bodies.try_for_each(check_message)?;
                self.add_messages(messages)?;
            }
            if let Some(other) = other {
                self.add_state(other)
                    .ok_or(SnapshotError::QueueState(other.queue))?;
            }
        }
        Ok(())
    }

    /// Applies a delivery intent or work queue records. Returns `None` if they are invalid.
    fn add_state(&mut self, state: &SnapshotMessage) -> Option<()> {
        if state.entry == INTENT_ENTRY {
            let (watermark, intent) = state.blob.split_first_chunk()?;
            self.watermark = u64::from_le_bytes(*watermark);
            if !intent.is_empty() {
                self.intent = DeliveryIntent::read(intent)?;
            }
        } else {
            for record in work_records::read(&state.blob)? {
                self.machine.restore_record(record);
            }
        }
        Some(())
    }

    /// Completes a reference from this member's own copy. Also returns the location and the logical
    /// size of a stored copy that stays in use.
    ///
    /// Returns `None` if the copy is gone, which means that its removal was committed after the offer.
    fn resolve(
        &self,
        state: &QueueState,
        mut message: SnapshotMessage,
        is_damaged: impl Fn(&Location) -> bool,
    ) -> Option<(SnapshotMessage, Option<(Location, u32)>)> {
        let id = EntryId(message.entry);
        let entry = state.machine.entry(id);
        let stored = entry.as_ref().and_then(|entry| match *entry.content {
            MessageRef::Stored(place) => Some((place, entry.bytes)),
            MessageRef::Resident { .. } | MessageRef::Paged(_) => None,
        });
        if message.blob.is_empty() {
            let stream = stream_of(self.queue.driver.group()?);
            message.blob = match entry.as_ref().map(|entry| &*entry.content) {
                Some(MessageRef::Resident { batch, at, len }) => {
                    LoadedBlob::resident(batch, *at, *len).bytes()
                }
                _ => self
                    .snapshots
                    .unapplied_blob(stream, id)
                    .unwrap_or_default(),
            };
            message.priority = entry
                .map(|entry| entry.priority)
                .or_else(|| priority_of(&message.blob))?;
        }
        if message.blob.is_empty() {
            return Some((message, Some(stored?)));
        }
        Some((message, stored.filter(|(place, _)| !is_damaged(place))))
    }

    /// Merges the disputed messages up to the last of these into them, or all if there is none.
    fn with_disputed(&mut self, messages: &[SnapshotMessage]) -> Vec<SnapshotMessage> {
        let last = messages.last().map_or(u64::MAX, |last| last.entry);
        let mut all = messages.to_vec();
        while let Some(id) = self.disputed.pop_front_if(|id| id.0 <= last) {
            let state = self.state.lock();
            let entry = state.machine.entry(id);
            all.extend(entry.map(|entry| ListedMessage::of(&state, entry).reference(self.queue)));
        }
        all.sort_by_key(|message| message.entry);
        all.dedup_by_key(|message| message.entry);
        all
    }

    /// Adds messages, and writes those that are not in an intact segment yet to one. A copy in the
    /// journal is not enough, because entries before the snapshot are never replayed.
    fn add_messages(&mut self, messages: &[SnapshotMessage]) -> Result<(), StorageError> {
        let (queue, messages) = (self.queue, self.with_disputed(messages));
        let segments = self.snapshots.local.context().storage.segments();
        let damaged = segments.damaged();
        let is_damaged = |place: &Location| damaged.contains(&(queue.store(), place.segment));
        let listed = messages.len();
        let found: Vec<_> = {
            let state = self.state.lock();
            messages
                .into_iter()
                .filter_map(|message| self.resolve(&state, message, is_damaged))
                .collect()
        };
        if found.len() < listed {
            tracing::warn!(vhost = %queue.vhost, queue = %queue.name, messages = listed - found.len(),
                "a snapshot refers to messages that this member no longer has; the comparison of \
                 replicas that follows restores those that were not removed meanwhile");
        }
        let missing = found.iter().filter(|(_, at)| at.is_none());
        let missing: Vec<_> = missing
            .map(|(message, _)| (message, [&message.blob[..]]))
            .collect();
        let items = missing.iter().map(|(message, parts)| Item {
            id: message.entry,
            attributes: attributes_of(queue, message).pack(),
            parts,
        });
        let mut written = segments
            .append(queue.store(), &Vec::from_iter(items))?
            .into_iter();
        for (message, stored) in &found {
            let new = || Some((written.next()?, logical_bytes(queue, message)));
            let Some((place, bytes)) = stored.or_else(new) else {
                break;
            };
            self.machine
                .restore(entry_of(message, MessageRef::Stored(place), bytes));
            let counted = message.delivery_state();
            if counted != DeliveryState::default() {
                self.delivery_states.push((EntryId(message.entry), counted));
            }
        }
        Ok(())
    }

    /// Replaces the queue's state, and frees the messages that only the old state had. Returns the
    /// checkpoint of the new state and its appendix. The old checkpoint reaches up to `covered`.
    fn finish(self, state: &mut QueueState, covered: u64, index: u64) -> (Vec<u8>, AppendixUpdate) {
        // Keep the record of removed messages, because their bytes are still in the segments.
        state.restate_floor(covered);
        let mut checkpoint_state = state.checkpoint.removed_only();
        checkpoint_state.set_intent(self.intent);
        checkpoint_state.restore_watermark(self.watermark);
        for old in state.machine.live_from(EntryId(0)) {
            state.memory.remove(&old.content);
            let new = self.machine.entry(old.id);
            if let Some((tier, place)) = old.content.segment_location()
                && new.is_none_or(|new| new.content.segment_location() != Some((tier, place)))
            {
                checkpoint_state.record_removal(old.id, tier == Tier::Durable);
                self.snapshots
                    .local
                    .context()
                    .storage
                    .tier(tier)
                    .release(self.queue.store(), &[*place]);
            }
        }
        let mut floor = first_id_after(index);
        for new in self.machine.live_from(EntryId(0)) {
            checkpoint_state.mark_live(new.id);
            floor = floor.min(new.id.0);
        }
        for (id, counted) in self.delivery_states {
            checkpoint_state.record_return(id, counted);
        }
        let mut checkpoint = Vec::new();
        checkpoint_state.write(floor, &mut checkpoint);
        state.checkpoint = checkpoint_state;
        state.replace_machine(self.machine);
        (checkpoint, state.save_records(None, &[]))
    }
}

/// Refuses a message that was damaged on its way. A segment would give it a valid checksum, and this
/// replica would count as a copy of it.
fn check_message(message: &SnapshotMessage) -> Result<(), SnapshotError> {
    let parsed = batch::Blob::parse(&message.blob);
    parsed
        .map(drop)
        .ok_or(SnapshotError::Message(message.queue))
}

/// Adds those messages of a chunk that have these ids. Returns `None` if the chunk is invalid.
pub(in crate::replication) fn add_to_amendment(
    amendment: &mut Amendment,
    queue: &Queue,
    chunk: &[u8],
    ids: &[u64],
) -> Option<()> {
    let mut added = HashSet::new();
    for message in postcard::from_bytes::<Vec<SnapshotMessage>>(chunk).ok()? {
        if !message.is_message() {
            let records = work_records::read(&message.blob)?.into_iter();
            amendment
                .records
                .extend(records.filter(|record| added.contains(&record.id())));
        } else if ids.binary_search(&message.entry).is_ok() {
            check_message(&message).ok()?;
            let entry = entry_of(
                &message,
                message.blob.clone(),
                logical_bytes(queue, &message),
            );
            added.insert(entry.id);
            amendment
                .messages
                .insert(entry.id, (entry, message.delivery_state()));
        }
    }
    Some(())
}

fn logical_bytes(queue: &Queue, message: &SnapshotMessage) -> u32 {
    queue.logical_bytes(batch::blob_lengths(&message.blob).unwrap_or_default())
}

fn attributes_of(queue: &Queue, message: &SnapshotMessage) -> Attributes {
    Attributes {
        uncounted_bytes: uncounted(message.blob.len(), logical_bytes(queue, message)),
        expires_at: message.expires_at.map(Timestamp),
        priority: Some(message.priority),
    }
}

fn entry_of<C>(message: &SnapshotMessage, content: C, bytes: u32) -> Entry<C> {
    let counted = message.delivery_state();
    Entry {
        id: EntryId(message.entry),
        content,
        bytes,
        priority: Some(message.priority),
        persistent: message.persistent,
        expires_at: message.expires_at.map(Timestamp),
        delivery_count: counted.delivery_count,
        acquired_count: counted.acquired_count,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(entry: u64, blob: &'static [u8]) -> SnapshotMessage {
        SnapshotMessage {
            queue: 1,
            entry,
            priority: 0,
            persistent: true,
            expires_at: None,
            delivery_state: Vec::new(),
            blob: Bytes::from_static(blob),
        }
    }

    #[test]
    fn a_snapshot_with_an_impossible_message_id_is_refused() {
        let read = |entry| {
            let chunk = postcard::to_vec(&vec![message(entry, b"")]).unwrap();
            decode_runs(Ok(chunk.into()))
        };
        assert!(read(ENTRY_ID_MAX).is_ok());
        assert!(matches!(read(u64::MAX), Err(SnapshotError::EntryId(_))));
    }

    #[test]
    fn a_message_whose_properties_exceed_it_is_refused() {
        let check = |blob| check_message(&message(7, blob));
        assert!(check(b"\0\0\x01q\x02\0\0\0\0\0body").is_ok());
        let damaged = check(b"\0\0\x01q\x02\xff\0\0\0\0body");
        assert!(matches!(damaged, Err(SnapshotError::Message(1))));
    }
}
