//! Creates snapshots for a member whose log is too far behind.
//!
//! A metadata snapshot is a metadata checkpoint. The snapshot of a queue group lists the live
//! messages of one queue after another, each with its id and delivery state, and the queue's delivery
//! intent. `install` applies them.
//!
//! A message whose removal is not committed counts as live. If this node fails, the other members
//! keep it, and a receiver that lacked it would never log its removal for them.
//!
//! The receiver deletes what a snapshot does not list, so a message that it lacks and that no node
//! can read fails the snapshot.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::time::Instant;

use amqp::Properties;
use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, EntryState, EntryView, QUORUM_PRIORITY_DEFAULT};
use broker_core::{QueueName, Timestamp, VhostName};
use bytes::Bytes;
use cluster::{FormatError, NodeId};
use serde::{Deserialize, Serialize};
use storage::{SegmentBuffer, StorageError, Tier};
use thiserror::Error;

use super::Snapshots;
use super::writer::{ChunkWriter, Piece};
use crate::base::clock;
use crate::base::error::OpenError;
use crate::format::batch::Blob;
use crate::format::delivery_state::{DeliveryState, RequeueState};
use crate::format::ids::group_of;
use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::format::work_records;
use crate::log::RemovedMessage;
use crate::queue::segments::repair::RepairItem;
use crate::queue::{Queue, QueueState};
use crate::replication::local_node::LocalNode;
use crate::replication::queue_group::ReplicatedGroup;
use crate::replication::repair::fetch_copies;

/// The number of message bytes at which a chunk is sent.
pub(super) const CHUNK_BYTES: usize = 1 << 20;
/// The number of messages read each time the queue's lock is taken.
pub(in crate::replication) const MESSAGES_PER_LOCK: usize = 500;

/// Why a snapshot could not be created or installed.
#[derive(Debug, Error)]
pub(crate) enum SnapshotError {
    #[error("the node is stopping")]
    Stopping,
    #[error("failed to read the snapshot received from another member: {0}")]
    Spool(#[from] io::Error),
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("failed to install the metadata snapshot of another member: {0}")]
    Metadata(#[from] OpenError),
    #[error("the metadata snapshot is empty")]
    Empty,
    #[error("the snapshot received from another member has the invalid message id {0}")]
    EntryId(u64),
    #[error("the snapshot received from another member has invalid data for stream number {0}")]
    Stream(u64),
    #[error("the snapshot received from another member has an invalid state for queue number {0}")]
    QueueState(u64),
    #[error(
        "the snapshot received from another member has an invalid message for queue number {0}"
    )]
    Message(u64),
    #[error(
        "cannot send a snapshot yet: this node has messages for queues whose declarations it has not received"
    )]
    UndeclaredQueues,
    #[error("cannot send a snapshot yet: the receiver has not said which messages it has")]
    OfferUnanswered,
    #[error("cannot send a snapshot until this node has repaired its replica")]
    ReplicaDiffers,
    #[error(
        "no reachable node can supply message {entry} of '{name}' in vhost '{vhost}', which this \
         node cannot read. Start the other members, or transfer the leadership to one with an \
         intact copy. If there is none, accept the loss: consume the other messages and then purge \
         the queue, shorten the stream's retention, or delete the delayed exchange"
    )]
    Unreadable {
        vhost: VhostName,
        name: QueueName,
        entry: u64,
    },
}

impl SnapshotError {
    pub(super) fn unreadable(queue: &Queue, entry: u64) -> Self {
        let (vhost, name) = (queue.vhost.clone(), queue.name.clone());
        Self::Unreadable { vhost, name, entry }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SnapshotMessage {
    pub(in crate::replication) queue: u64,
    pub(in crate::replication) entry: u64,
    pub(in crate::replication) priority: u8,
    pub(in crate::replication) persistent: bool,
    pub(super) expires_at: Option<u64>,
    /// The delivery state, encoded as in `format::delivery_state`, or empty for the default.
    pub(super) delivery_state: Vec<u8>,
    /// Empty in a *reference*, which stands for the receiver's own copy of the message.
    pub(in crate::replication) blob: Bytes,
}

/// The entry id of a [`SnapshotMessage`] whose blob is not a message, but `format::work_records` about
/// the messages before it. Only a cluster whose nodes all know them has such records.
pub(super) const WORK_RECORDS_ENTRY: u64 = 0;

/// The entry id of a [`SnapshotMessage`] whose blob is the queue's delivery watermark, as a
/// little-endian `u64`, followed by its delivery intent if it has one.
pub(super) const INTENT_ENTRY: u64 = 1;

/// The number of remembered keys read each time the queue's lock is taken.
const KEYS_PER_LOCK: usize = 16_384;

impl SnapshotMessage {
    fn of_work_records(queue: &Queue, records: Vec<u8>) -> Option<Self> {
        (!records.is_empty()).then(|| Self::of_state(queue, WORK_RECORDS_ENTRY, records))
    }

    fn of_intent(queue: &Queue) -> Option<Self> {
        let blob = queue.with_state(|state| {
            let (watermark, intent) = (state.checkpoint.watermark(), state.checkpoint.intent());
            let mut blob = Vec::from(watermark.to_le_bytes());
            intent.inspect(|intent| intent.put(&mut blob));
            (watermark > 0 || intent.is_some()).then_some(blob)
        })??;
        Some(Self::of_state(queue, INTENT_ENTRY, blob))
    }

    fn of_state(queue: &Queue, entry: u64, blob: Vec<u8>) -> Self {
        Self {
            queue: queue.id.0,
            entry,
            priority: 0,
            persistent: true,
            expires_at: None,
            delivery_state: Vec::new(),
            blob: blob.into(),
        }
    }

    /// Returns whether it is a message, and not other state of its queue.
    pub(super) fn is_message(&self) -> bool {
        !matches!(self.entry, WORK_RECORDS_ENTRY | INTENT_ENTRY)
    }

    pub(super) fn delivery_state(&self) -> DeliveryState {
        DeliveryState::read(&self.delivery_state).unwrap_or_default()
    }
}

impl Snapshots {
    pub(in crate::replication) fn write_snapshot(
        &self,
        group: &ReplicatedGroup,
        mut receiver: Option<NodeId>,
        chunk: &mut dyn FnMut(Bytes) -> bool,
    ) -> Result<u64, SnapshotError> {
        let knows_all =
            newest_on_disk(&self.local).is_none_or(|queue| self.local.engine.is_known_queue(queue));
        if !knows_all || self.early_batches.has_any(group.stream()) {
            return Err(SnapshotError::UndeclaredQueues);
        }
        if !group.comparison.is_intact() {
            return Err(SnapshotError::ReplicaDiffers);
        }
        let mut out = ChunkWriter::new(self, receiver.zip(group_of(group.stream())), chunk);
        for queue in self.local.engine.queues_of(group.stream()) {
            if let Some(stream) = queue.as_stream() {
                let add = |piece| out.add(Piece::Ready(piece));
                if !super::stream::send(self, &queue, stream, &mut receiver, add)? {
                    return Ok(0);
                }
                continue;
            }
            if let Some(intent) = SnapshotMessage::of_intent(&queue)
                && !out.add(Piece::Ready(intent))?
            {
                return Ok(0);
            }
            let mut from = 0;
            loop {
                let (slice, records) = next_messages(&self.local, &queue, from);
                let Some(last) = slice.last() else { break };
                from = last.id.0 + 1;
                let messages = slice
                    .into_iter()
                    .map(|one| Piece::Listed(queue.clone(), one));
                let records = SnapshotMessage::of_work_records(&queue, records);
                for piece in messages.chain(records.map(Piece::Ready)) {
                    if !out.add(piece)? {
                        return Ok(0);
                    }
                }
            }
            // These come last, so that they include the keys of the messages that left meanwhile.
            for keys in remembered_keys(&queue) {
                if !out.add(Piece::Ready(keys))? {
                    return Ok(0);
                }
            }
        }
        out.flush()?;
        group
            .comparison
            .is_intact()
            .then_some(0)
            .ok_or(SnapshotError::ReplicaDiffers)
    }

    pub(in crate::replication) fn send_to_member(
        &self,
        group: &ReplicatedGroup,
        receiver: NodeId,
        chunk: &mut dyn FnMut(Bytes) -> bool,
    ) -> Result<u64, SnapshotError> {
        let is_due = || group.snapshot_backoff.is_due(receiver, Instant::now());
        while self.local.wait_until(is_due).is_none() {
            if self.local.is_stopping() {
                return Err(SnapshotError::Stopping);
            }
        }
        let mut is_received = true;
        let sent = self.write_snapshot(group, Some(receiver), &mut |bytes| {
            is_received = chunk(bytes);
            is_received
        });
        group
            .snapshot_backoff
            .record(receiver, sent.is_err() || !is_received, Instant::now());
        if let Err(error @ SnapshotError::Unreadable { .. }) = &sent
            && let Some(attempts) = self.failed_snapshots.lock().add(clock::now(), 1)
        {
            tracing::error!(node = receiver.0, attempts, %error, "a member cannot catch up");
        }
        sent
    }

    /// Returns the space that is left before the disk alarm, or 0 if the disk is fuller than that.
    pub(in crate::replication) fn scratch_bytes_free(&self) -> u64 {
        let flow = &self.local.context().flow;
        let copy_bytes = flow.memory.pending_copies.bytes();
        let kept_bytes = flow.alarms.disk_free_limit().saturating_add(copy_bytes);
        beyond_reserve(&self.local).saturating_sub(kept_bytes)
    }

    /// A snapshot must not raise the disk alarm, which would block the publishers of all nodes. If the
    /// alarm has another cause, the snapshot may end it, because it replaces what this member stores.
    pub(in crate::replication) fn has_room_for_snapshot(
        &self,
        spooled_bytes: u64,
        more_bytes: u64,
    ) -> bool {
        let context = self.local.context();
        spooled_bytes < context.storage.reserve_bytes() / 8
            || more_bytes <= self.scratch_bytes_free()
            || context.flow.alarms.is_low_on_disk() && more_bytes <= beyond_reserve(&self.local)
    }
}

/// Returns the free disk space that is not reserved for acks.
fn beyond_reserve(local: &LocalNode) -> u64 {
    let storage = &local.context().storage;
    (storage.free_bytes().unwrap_or(0)).saturating_sub(storage.reserve_bytes())
}

/// Returns the highest queue id that has segments. After a start, a queue can have segments before
/// its declaration is replayed.
pub(super) fn newest_on_disk(local: &LocalNode) -> Option<QueueId> {
    local
        .context()
        .storage
        .segments()
        .stores()
        .iter()
        .map(|store| QueueId(store.0))
        .max()
}

/// Returns a chunk with the first of these messages that are live, and the id up to which it is
/// complete.
pub(in crate::replication) fn chunk_of(
    snapshots: &Snapshots,
    queue: &Queue,
    ids: &[u64],
) -> Result<(Bytes, u64), SnapshotError> {
    let (slice, records) =
        next_messages(&snapshots.local, queue, ids.first().copied().unwrap_or(0));
    let (mut messages, mut bytes, mut last, mut ahead) = (Vec::new(), 0, u64::MAX, None);
    for listed in slice {
        last = listed.id.0;
        if ids.binary_search(&last).is_ok()
            && listed.priority.is_some()
            && let Some(message) = load_message(snapshots, queue, &listed, &mut ahead)?
        {
            bytes += message.blob.len();
            messages.push(message);
        }
        if bytes >= CHUNK_BYTES {
            break;
        }
    }
    messages.extend(SnapshotMessage::of_work_records(queue, records));
    Ok((encode_chunk(&messages)?, last))
}

pub(super) fn encode_chunk(messages: &[SnapshotMessage]) -> Result<Bytes, FormatError> {
    Ok(postcard::to_vec(messages)?.into())
}

/// A message whose bytes are not loaded yet.
pub(super) struct ListedMessage {
    pub(super) id: EntryId,
    content: MessageRef,
    /// `None` if the message's removal is pending. The queue then no longer knows its priority.
    priority: Option<u8>,
    persistent: bool,
    expires_at: Option<Timestamp>,
    delivery_state: DeliveryState,
}

impl ListedMessage {
    pub(super) fn of(state: &QueueState, entry: EntryView<'_, MessageRef>) -> Self {
        Self {
            id: entry.id,
            priority: Some(entry.priority),
            persistent: entry.persistent,
            expires_at: entry.expires_at,
            delivery_state: delivery_state_of(state, &entry),
            content: entry.content.into_owned(),
        }
    }

    /// Returns the message without its body and its priority, which the receiver has.
    pub(super) fn reference(&self, queue: &Queue) -> SnapshotMessage {
        let mut delivery_state = Vec::new();
        if self.delivery_state != DeliveryState::default() {
            self.delivery_state.put(&mut delivery_state);
        }
        SnapshotMessage {
            queue: queue.id.0,
            entry: self.id.0,
            priority: 0,
            persistent: self.persistent,
            expires_at: self.expires_at.map(|at| at.0),
            delivery_state,
            blob: Bytes::new(),
        }
    }
}

pub(super) fn priority_of(blob: &[u8]) -> Option<u8> {
    let properties = Properties::trusted(Blob::parse(blob)?.properties);
    Some(
        properties
            .scan()
            .priority
            .unwrap_or(QUORUM_PRIORITY_DEFAULT),
    )
}

/// Returns the first messages with these ids whose removals are not committed.
fn pending_removals(
    local: &LocalNode,
    queue: &Queue,
    state: &mut QueueState,
    ids: RangeInclusive<EntryId>,
) -> BTreeMap<EntryId, RemovedMessage> {
    queue.log_removals(local.context(), state);
    let mut found = BTreeMap::new();
    if let Some(group) = queue.driver.group() {
        local
            .context()
            .groups
            .for_each_pending_removal(group, queue.id, |removed| {
                removed.collect_lowest(&ids, MESSAGES_PER_LOCK, &mut found);
            });
    }
    found
}

/// Returns the deduplication keys that a queue remembers, in slices.
fn remembered_keys(queue: &Queue) -> impl Iterator<Item = SnapshotMessage> {
    let mut from = 0;
    std::iter::from_fn(move || {
        let mut records = Vec::new();
        let put = |record| work_records::put(&mut records, record);
        from =
            queue.with_state(|state| state.machine.remembered_records(from, KEYS_PER_LOCK, put))?;
        SnapshotMessage::of_work_records(queue, records)
    })
}

/// Returns the next messages of a queue in id order, starting at id `from`, and their encoded work
/// queue records.
fn next_messages(local: &LocalNode, queue: &Queue, from: u64) -> (Vec<ListedMessage>, Vec<u8>) {
    queue
        .with_state(|state| {
            let ids = EntryId(from)..=EntryId(u64::MAX);
            let mut listed = BTreeMap::new();
            for (id, removed) in pending_removals(local, queue, state, ids) {
                let message = ListedMessage {
                    id,
                    content: removed.content,
                    priority: None,
                    persistent: true,
                    expires_at: removed.expiry.time(),
                    delivery_state: removed.delivery_state,
                };
                listed.insert(id, message);
            }
            let entries = state.machine.live_from(EntryId(from));
            for entry in entries.take(MESSAGES_PER_LOCK) {
                listed.insert(entry.id, ListedMessage::of(state, entry));
            }
            // Beyond this number, either of the two kinds may be incomplete.
            let listed = Vec::from_iter(listed.into_values().take(MESSAGES_PER_LOCK));
            let ids = EntryId(from)
                ..listed
                    .last()
                    .map_or(EntryId(from), |last| EntryId(last.id.0 + 1));
            let mut records = Vec::new();
            let mut put = |record| work_records::put(&mut records, record);
            if listed.iter().any(|message| message.priority.is_none()) {
                let uncommitted = queue.uncommitted_records(local.context()).into_iter();
                uncommitted
                    .filter(|record| ids.contains(&record.id()))
                    .for_each(&mut put);
            }
            state.machine.message_records(ids, put);
            (listed, records)
        })
        .unwrap_or_default()
}

/// Loads the bytes of a message. Returns `None` if its removal has been committed in the meantime.
pub(super) fn load_message(
    snapshots: &Snapshots,
    queue: &Queue,
    listed: &ListedMessage,
    ahead: &mut Option<SegmentBuffer>,
) -> Result<Option<SnapshotMessage>, SnapshotError> {
    let id = listed.id;
    // A compaction may have moved the message since it was listed.
    let again = || {
        queue.load_or_mark(snapshots.local.context(), |state| {
            let removed = pending_removals(&snapshots.local, queue, state, id..=id).remove(&id);
            let entry = state.machine.entry(id);
            entry
                .map(|entry| entry.content.into_owned())
                .or(removed.map(|removed| removed.content))
        })
    };
    let read = match &listed.content {
        MessageRef::Stored(place) => {
            snapshots
                .local
                .context()
                .read_ahead(queue.store(), Tier::Durable, place, ahead)
        }
        content => snapshots.local.context().load_blob(queue.store(), content),
    };
    let Some(loaded) = read.map(Some).or_else(again) else {
        return Ok(None);
    };
    let unreadable = || SnapshotError::unreadable(queue, id.0);
    // Do not wait for the repair. It skips a removed message, whose commit may need the receiver.
    let fetch = || {
        let (from, bytes) = (*listed.content.segment_location()?.1, None);
        let mut items = [RepairItem { id, from, bytes }];
        let mut peers = BTreeSet::from_iter(snapshots.local.responsive_peers());
        fetch_copies(&snapshots.local, queue.id, &mut items, &mut peers);
        items[0].bytes.take().map(LoadedBlob::read)
    };
    let blob = loaded.or_else(fetch).ok_or_else(unreadable)?.bytes();
    let priority = listed.priority.or_else(|| priority_of(&blob));
    Ok(Some(SnapshotMessage {
        priority: priority.ok_or_else(unreadable)?,
        blob,
        ..listed.reference(queue)
    }))
}

/// Returns the delivery state of a live message. Which consumer holds it is left out, because only
/// the leader tracks that.
fn delivery_state_of(state: &QueueState, entry: &EntryView<'_, MessageRef>) -> DeliveryState {
    // The receiver misses the log entry with this record, and needs it to count a lost delivery.
    let record = state.checkpoint.delivery_state_of(entry.id.0);
    let unacked = record.filter(|record| record.requeue_state == RequeueState::Unacked);
    let is_only_flagged = entry.acquired_count > 0
        && entry.delivery_count == 0
        && record.is_none_or(|record| record.acquired_count == 0);
    let requeue_state = match (entry.state, unacked) {
        (EntryState::Delayed { until }, _) => RequeueState::Delayed(until),
        (EntryState::DeadLettering { reason }, _) => RequeueState::DeadLetterPending(reason),
        (_, Some(record)) => return record,
        // With a count, the receiver would take the message for a returned one, which overtakes others.
        _ if is_only_flagged => {
            return DeliveryState {
                requeue_state: RequeueState::MaybeDelivered,
                ..DeliveryState::default()
            };
        }
        _ => RequeueState::Ready,
    };
    DeliveryState {
        delivery_count: entry.delivery_count,
        acquired_count: entry.acquired_count,
        requeue_state,
    }
}
