//! The state of a machine on its way to a member whose log is too far behind.
//!
//! Queues travel as their live messages, each with its number and counts. What arrives is written to
//! segments and checkpoints before the old state is let go of.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::Timestamp;
use broker_core::metadata::QueueId;
use broker_core::queue::{Entry, EntryId, EntryState, EntryView};
use bytes::Bytes;
use cluster::SnapshotMachine;
use serde::{Deserialize, Serialize};
use storage::{Item, Location, StorageError, StreamId, Tier};
use thiserror::Error;

use crate::apply::{QueueGroup, first_id_after};
use crate::content::Content;
use crate::delayed;
use crate::durability::{Attributes, uncounted};
use crate::files::METADATA_STORE;
use crate::metadata_store::MetadataMachine;
use crate::node::Node;
use crate::queue::{Queue, QueueState};
use crate::record;
use crate::standing::{Counted, Standing};

/// Bytes of messages in one chunk.
const CHUNK_BYTES: usize = 1 << 20;
/// Messages looked at under one lock of their queue.
const SLICE: usize = 500;
const NEWS_LOOK: Duration = Duration::from_millis(5);

/// What went wrong with a snapshot.
#[derive(Debug, Error)]
pub(crate) enum SnapshotError {
    #[error("the node ends")]
    Gone,
    #[error(transparent)]
    Format(#[from] postcard::Error),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("the metadata of another member cannot be taken over: {0}")]
    Metadata(#[from] crate::error::OpenError),
    #[error("a snapshot of the metadata is empty")]
    Empty,
    #[error("messages of queues that are not known here yet cannot be handed on")]
    Early,
}

#[derive(Serialize, Deserialize)]
struct Message {
    queue: u64,
    entry: u64,
    priority: u8,
    persistent: bool,
    expires_at: Option<u64>,
    /// See `standing`.
    counted: Vec<u8>,
    blob: Bytes,
}

impl Message {
    fn counted(&self) -> Counted {
        Counted::read(&self.counted).unwrap_or_default()
    }
}

impl SnapshotMachine for MetadataMachine {
    type Error = SnapshotError;

    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> Result<u64, SnapshotError> {
        let node = self.node().ok_or(SnapshotError::Gone)?;
        let mut blob = Vec::new();
        let index = node.metadata.checkpoint(&mut blob);
        chunk(blob.into());
        index.ok_or(SnapshotError::Empty)
    }

    fn install(
        &self,
        index: u64,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<(), SnapshotError> {
        let node = self.node().ok_or(SnapshotError::Gone)?;
        let installed = chunks
            .next()
            .ok_or(SnapshotError::Empty)
            .and_then(|blob| install_metadata(&node, index, &blob));
        installed.inspect_err(|error| fail(&node, error))
    }
}

/// A group ends when it cannot take a state in, and its entries would keep the journal full.
fn fail(node: &Node, error: &SnapshotError) {
    if !matches!(error, SnapshotError::Gone) {
        node.fail(&error.to_string());
    }
}

fn install_metadata(node: &Arc<Node>, index: u64, blob: &[u8]) -> Result<(), SnapshotError> {
    let replication = node.replication.as_ref().ok_or(SnapshotError::Gone)?;
    node.storage
        .checkpoints()
        .put(&[(METADATA_STORE, index, blob)])?;
    node.metadata.restore(blob)?;
    node.metadata.ask_again();
    node.firehose.adjust(&node.metadata.read());
    replication.nodes_changed(node);
    let left = declare_missing(node);
    let next = node.metadata.read().next_queue();
    node.heard_of_queues_below(next.0);
    replication.forget_early_below(next);
    for queue in node.all_queues() {
        if !left.contains(&queue.id) {
            node.remove_queue(queue.id);
        }
    }
    Ok(())
}

/// Makes the queues that the metadata have and the node has not; answers all that there should be.
fn declare_missing(node: &Arc<Node>) -> HashSet<QueueId> {
    let records: Vec<_> = node.metadata.read().queues().cloned().collect();
    let delaying = delayed::exchanges(&node.metadata.read());
    let mut missing = Vec::new();
    for record in &records {
        match node.queue(record.id) {
            Some(queue) => queue.reconfigure(node, &record.settings),
            None => missing.push(node.new_queue(record)),
        }
    }
    for exchange in &delaying {
        if exchange.delay_store.and_then(|id| node.queue(id)).is_none() {
            missing.extend(delayed::store(node, exchange));
        }
    }
    // Once one is there, those before it that are not count as deleted, and their messages are dropped.
    missing.sort_unstable_by_key(|queue| queue.id);
    for queue in missing {
        node.declared(queue).awake(node);
    }
    let queues = records.iter().map(|record| record.id);
    queues
        .chain(delaying.iter().filter_map(|exchange| exchange.delay_store))
        .collect()
}

impl SnapshotMachine for QueueGroup {
    type Error = SnapshotError;

    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> Result<u64, SnapshotError> {
        let node = self.node().ok_or(SnapshotError::Gone)?;
        let replication = node.replication.as_ref();
        let knows_all = newest_on_disk(&node).is_none_or(|queue| node.knows_of(queue));
        if !knows_all || replication.is_some_and(|own| own.has_early(self.stream())) {
            return Err(SnapshotError::Early);
        }
        let mut out = Outgoing::default();
        for queue in node.queues_of(self.stream()) {
            let mut from = 0;
            loop {
                let slice = slice_of(&queue, from);
                let Some((last, _)) = slice.last() else { break };
                from = last.entry + 1;
                for message in slice
                    .into_iter()
                    .filter_map(|one| loaded(&node, &queue, one))
                {
                    if !out.add(message, chunk)? {
                        return Ok(0);
                    }
                }
            }
        }
        out.flush(chunk)?;
        Ok(0)
    }

    fn install(
        &self,
        index: u64,
        chunks: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<(), SnapshotError> {
        let node = self.node().ok_or(SnapshotError::Gone)?;
        install_group(&node, self.stream(), index, chunks).inspect_err(|error| fail(&node, error))
    }
}

fn install_group(
    node: &Node,
    stream: StreamId,
    index: u64,
    chunks: &mut dyn Iterator<Item = Bytes>,
) -> Result<(), SnapshotError> {
    let replication = node.replication.as_ref().ok_or(SnapshotError::Gone)?;
    let mut queues: BTreeMap<u64, Vec<Message>> = BTreeMap::new();
    for chunk in chunks {
        for message in postcard::from_bytes::<Vec<Message>>(&chunk)? {
            queues.entry(message.queue).or_default().push(message);
        }
    }
    replication.forget_early(stream, index);
    // The news of a queue comes through the group of the metadata, and may be later than its messages.
    let newest = queues
        .last_key_value()
        .map(|(id, _)| QueueId(*id))
        .max(newest_on_disk(node));
    while newest.is_some_and(|queue| !node.knows_of(queue)) {
        if replication.is_ending.load(Ordering::Acquire) {
            return Err(SnapshotError::Gone);
        }
        std::thread::sleep(NEWS_LOOK);
    }
    for queue in node.queues_of(stream) {
        let messages = queues.remove(&queue.id.0).unwrap_or_default();
        install_queue(node, &queue, index, messages)?;
    }
    Ok(())
}

/// After a start a queue may have segments before its declaration is applied again.
fn newest_on_disk(node: &Node) -> Option<QueueId> {
    node.storage
        .segments()
        .stores()
        .iter()
        .map(|store| QueueId(store.0))
        .max()
}

#[derive(Default)]
struct Outgoing {
    messages: Vec<Message>,
    bytes: usize,
}

impl Outgoing {
    fn add(
        &mut self,
        message: Message,
        chunk: &mut dyn FnMut(Bytes) -> bool,
    ) -> Result<bool, SnapshotError> {
        self.bytes += message.blob.len();
        self.messages.push(message);
        match self.bytes >= CHUNK_BYTES {
            true => self.flush(chunk),
            false => Ok(true),
        }
    }

    fn flush(&mut self, chunk: &mut dyn FnMut(Bytes) -> bool) -> Result<bool, SnapshotError> {
        let bytes = postcard::to_stdvec(&self.messages)?;
        self.messages.clear();
        self.bytes = 0;
        Ok(chunk(bytes.into()))
    }
}

/// The next live messages of a queue.
fn slice_of(queue: &Queue, from: u64) -> Vec<(Message, Content)> {
    queue.with_state(|state| {
        let live = state.machine.live_from(EntryId(from)).take(SLICE);
        live.map(|entry| {
            let message = Message {
                queue: queue.id.0,
                entry: entry.id.0,
                priority: entry.priority,
                persistent: entry.persistent,
                expires_at: entry.expires_at.map(|at| at.0),
                counted: counted_of(&entry),
                blob: Bytes::new(),
            };
            (message, entry.content.into_owned())
        })
        .collect()
    })
}

/// The message with its bytes. One that has gone meanwhile is left out; so is what cannot be read, which was reported.
fn loaded(node: &Node, queue: &Queue, (message, content): (Message, Content)) -> Option<Message> {
    // A compaction may have moved it since; under the lock it stays where it is.
    let again = || {
        queue.with_state(|state| {
            let entry = state.machine.entry(EntryId(message.entry))?;
            node.load(queue.store(), &entry.content)
        })
    };
    let blob = node.load(queue.store(), &content).or_else(again)?.bytes();
    Some(Message { blob, ..message })
}

/// Where the message lies in the queue's segments, if it does.
fn stored(state: &QueueState, message: &Message) -> Option<Location> {
    match *state.machine.entry(EntryId(message.entry))?.content {
        Content::Stored(place) => Some(place),
        Content::Resident { .. } | Content::Paged(_) => None,
    }
}

/// Makes those messages durable in segments that are not. That one is in the journal counts for nothing: no entry before
/// the snapshot is applied again.
fn store_missing(
    node: &Node,
    queue: &Queue,
    messages: &[Message],
) -> Result<BTreeMap<u64, Location>, StorageError> {
    let is_missing =
        |message: &&Message| queue.with_state(|state| stored(state, message).is_none());
    let missing: Vec<&Message> = messages.iter().filter(is_missing).collect();
    let parts: Vec<[&[u8]; 1]> = missing.iter().map(|m| [m.blob.as_ref()]).collect();
    let items: Vec<Item<'_>> = missing
        .iter()
        .zip(&parts)
        .map(|(message, parts)| Item {
            id: message.entry,
            attributes: attributes_of(queue, message).pack(),
            parts,
        })
        .collect();
    let segments = node.storage.segments();
    let places = segments.append(queue.store(), &items)?;
    segments.sync(&[queue.store()])?;
    Ok(items.iter().map(|item| item.id).zip(places).collect())
}

fn install_queue(
    node: &Node,
    queue: &Arc<Queue>,
    index: u64,
    messages: Vec<Message>,
) -> Result<(), SnapshotError> {
    let store = queue.store();
    let mut written = store_missing(node, queue, &messages)?;
    let mut blob = Vec::new();
    let settings = node.settings_of(queue);
    queue.with_state(|state| {
        // What is dead in segments stays so: their bytes are still there.
        let mut ledger = state.ledger.dead_only();
        let placed = messages.iter().filter_map(|message| {
            let place = stored(state, message).or_else(|| written.remove(&message.entry))?;
            Some((
                message.entry,
                entry_of(queue, message, Content::Stored(place)),
            ))
        });
        let entries: BTreeMap<u64, Entry<Content>> = placed.collect();
        for entry in state.machine.live_from(EntryId(0)) {
            state.memory.leaves(&entry.content);
            if entries.contains_key(&entry.id.0) {
                continue;
            }
            if let Some((tier, place)) = entry.content.place() {
                ledger.ended(entry.id, tier == Tier::Durable);
                node.storage.tier(tier).release(store, &[*place]);
            }
        }
        let first = entries.keys().next().copied();
        for message in &messages {
            let counted = message.counted();
            if counted != Counted::default() {
                ledger.returned(EntryId(message.entry), counted);
            }
        }
        ledger.write(first.unwrap_or_else(|| first_id_after(index)), &mut blob);
        state.replace(queue.kind, settings.as_deref(), entries.into_values());
        for (id, counted) in ledger.counted() {
            counted.restore(&mut state.machine, id);
        }
        state.ledger = ledger;
    });
    // A flush has stored these in the meantime.
    let twice: Vec<Location> = written.into_values().collect();
    node.storage.segments().release(store, &twice);
    node.storage.checkpoints().put(&[(store, index, &blob)])?;
    Ok(())
}

fn counted_bytes(queue: &Queue, message: &Message) -> u32 {
    queue.logical_bytes(record::blob_lengths(&message.blob).unwrap_or_default())
}

fn attributes_of(queue: &Queue, message: &Message) -> Attributes {
    Attributes {
        uncounted_bytes: uncounted(message.blob.len(), counted_bytes(queue, message)),
        expires_at: message.expires_at.map(Timestamp),
        priority: Some(message.priority),
    }
}

fn entry_of(queue: &Queue, message: &Message, content: Content) -> Entry<Content> {
    let counted = message.counted();
    Entry {
        id: EntryId(message.entry),
        content,
        bytes: counted_bytes(queue, message),
        priority: Some(message.priority),
        persistent: message.persistent,
        expires_at: message.expires_at.map(Timestamp),
        delivery_count: counted.delivery_count,
        acquired_count: counted.acquired_count,
    }
}

/// Counts and standing of a message. Who holds it is the leader's business.
fn counted_of(entry: &EntryView<'_, Content>) -> Vec<u8> {
    let standing = match entry.state {
        EntryState::Delayed { until } => Standing::HeldBack(until),
        EntryState::DeadLettering { reason } => Standing::Dead(reason),
        _ => Standing::InLine,
    };
    let counted = Counted {
        delivery_count: entry.delivery_count,
        acquired_count: entry.acquired_count,
        standing,
    };
    let mut bytes = Vec::new();
    counted.put(&mut bytes);
    bytes
}

impl Node {
    pub(crate) fn settings_of(
        &self,
        queue: &Queue,
    ) -> Option<Arc<broker_core::settings::QueueSettings>> {
        if let Some(exchange) = &queue.holds_for {
            return Some(Arc::new(delayed::settings(exchange)));
        }
        let metadata = self.metadata.read();
        let record = metadata.queues().find(|record| record.id == queue.id)?;
        Some(record.settings.clone())
    }

    /// Whether the queue's number was given out on this node's metadata.
    pub(crate) fn knows_of(&self, queue: QueueId) -> bool {
        queue.0 < self.queues_heard_of.load(Ordering::Acquire)
    }
}
