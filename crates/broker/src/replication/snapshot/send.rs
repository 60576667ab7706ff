//! Creates snapshots for a member whose log is too far behind.
//!
//! A metadata snapshot is a metadata checkpoint. The snapshot of a queue group lists the live
//! messages of one queue after another, each with its id and delivery state. `install` applies
//! them.

use std::io;

use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, EntryState, EntryView};
use bytes::Bytes;
use cluster::{Scratch, SnapshotMachine};
use serde::{Deserialize, Serialize};
use storage::{Run, StorageError, Tier};
use thiserror::Error;

use super::install::{install_group, install_metadata};
use crate::base::error::OpenError;
use crate::format::delivery_state::{Counted, Standing};
use crate::format::ids::group_of;
use crate::format::message_ref::Content;
use crate::queue::Queue;
use crate::replication::Replication;
use crate::replication::metadata_group::ReplicatedMetadata;
use crate::replication::queue_group::ReplicatedGroup;

/// The number of message bytes at which a chunk is sent.
const CHUNK_BYTES: usize = 1 << 20;
/// The number of messages read each time the queue's lock is taken.
const SLICE: usize = 500;

/// Why a snapshot could not be created or installed.
#[derive(Debug, Error)]
pub(crate) enum SnapshotError {
    #[error("the node is stopping")]
    Gone,
    #[error("failed to read the snapshot received from another member: {0}")]
    Spool(#[from] io::Error),
    #[error(transparent)]
    Format(#[from] postcard::Error),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("failed to install the metadata snapshot of another member: {0}")]
    Metadata(#[from] OpenError),
    #[error("the metadata snapshot is empty")]
    Empty,
    #[error("the snapshot received from another member has the invalid message id {0}")]
    EntryId(u64),
    #[error(
        "cannot send a snapshot yet: this node has messages for queues whose declarations it has not received"
    )]
    Early,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Message {
    pub(in crate::replication) queue: u64,
    pub(in crate::replication) entry: u64,
    pub(in crate::replication) priority: u8,
    pub(in crate::replication) persistent: bool,
    pub(super) expires_at: Option<u64>,
    /// The delivery state, encoded as in `format::delivery_state`.
    pub(super) counted: Vec<u8>,
    pub(in crate::replication) blob: Bytes,
}

impl Message {
    pub(super) fn counted(&self) -> Counted {
        Counted::read(&self.counted).unwrap_or_default()
    }
}

impl SnapshotMachine for ReplicatedMetadata {
    type Error = SnapshotError;

    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> Result<u64, SnapshotError> {
        let replication = self.replication().ok_or(SnapshotError::Gone)?;
        let mut blob = Vec::new();
        let index = replication.metadata.checkpoint(&mut blob);
        chunk(blob.into());
        index.ok_or(SnapshotError::Empty)
    }

    fn install(
        &self,
        index: u64,
        chunks: &mut dyn Iterator<Item = io::Result<Bytes>>,
    ) -> Result<(), SnapshotError> {
        let replication = self.replication().ok_or(SnapshotError::Gone)?;
        let blob = chunks.next().ok_or(SnapshotError::Empty)??;
        install_metadata(&replication, index, &blob)
    }
}

impl SnapshotMachine for ReplicatedGroup {
    type Error = SnapshotError;

    fn snapshot(&self, chunk: &mut dyn FnMut(Bytes) -> bool) -> Result<u64, SnapshotError> {
        let replication = self.replication().ok_or(SnapshotError::Gone)?;

        let knows_all =
            newest_on_disk(&replication).is_none_or(|queue| replication.knows_of(queue));
        if !knows_all || replication.has_early(self.stream()) {
            return Err(SnapshotError::Early);
        }
        let mut out = Outgoing::default();
        for queue in replication.queues_of(self.stream()) {
            queue.mark_again(&replication);
            let mut from = 0;
            loop {
                let slice = slice_of(&queue, from);
                let Some((last, _)) = slice.last() else { break };
                from = last.entry + 1;
                let mut ahead = None;
                for message in slice
                    .into_iter()
                    .filter_map(|one| loaded(&replication, &queue, one, &mut ahead))
                {
                    if !out.add(message, chunk)? {
                        return Ok(0);
                    }
                }
            }
        }
        out.flush(chunk)?;
        // The snapshot omits messages that were removed here, so wait until those removals are
        // committed. Stop waiting when they are overdue, because the receiver may be the member
        // that the majority lacks.
        group_of(self.stream())
            .into_iter()
            .for_each(|group| replication.groups.await_ends(group));
        Ok(0)
    }

    fn scratch(&self) -> io::Result<Box<dyn Scratch>> {
        let replication = self.replication().ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(tempfile::tempfile_in(&replication.data_dir)?))
    }

    fn install(
        &self,
        index: u64,
        chunks: &mut dyn Iterator<Item = io::Result<Bytes>>,
    ) -> Result<(), SnapshotError> {
        let replication = self.replication().ok_or(SnapshotError::Gone)?;
        install_group(&replication, self.stream(), index, chunks)
    }
}

/// Returns the highest queue id that has segments. After a start, a queue can have segments before
/// its declaration is replayed.
pub(super) fn newest_on_disk(replication: &Replication) -> Option<QueueId> {
    replication
        .storage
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

/// Returns the next live messages of a queue, starting at id `from`, without loading their bytes.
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

/// Loads the bytes of a message. Returns `None` if the message has been removed in the meantime, or
/// if it cannot be read, which has already been logged.
fn loaded(
    replication: &Replication,
    queue: &Queue,
    (message, content): (Message, Content),
    ahead: &mut Option<Run>,
) -> Option<Message> {
    // A compaction may have moved the message. Retry under the queue's lock, which keeps it in
    // place.
    let again = || {
        queue.with_state(|state| {
            let entry = state.machine.entry(EntryId(message.entry))?;
            replication.load(queue.store(), &entry.content)
        })
    };
    let read = match &content {
        Content::Stored(place) => {
            replication.read_ahead(queue.store(), Tier::Durable, place, ahead)
        }
        content => replication.load(queue.store(), content),
    };
    let blob = read.or_else(again)?.bytes();
    Some(Message { blob, ..message })
}

/// Encodes the delivery state of a message. Which consumer holds it is left out, because only the
/// leader tracks that.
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
