//! A running stream: this node's replica of its log, and the consumers of this node's clients.
//!
//! Every member of the stream's group applies the same batches in the same way, so there is no
//! state that only the leader has. A consumer stays on the node of its client and reads blocks of
//! messages, from the local replica if there is one. `crates/broker/streams.md` explains why that
//! is safe.
//!
//! A stream is the role of a `Queue`, which gives it routing, admission and a replica group.
//! The lock order is reader, channel, outbox.
//! No other lock is taken while the activity or the pending offsets are locked.
//!
//! | Subject | Modules |
//! |---|---|
//! | Consumers | `readers`, `reader`, `slots`, `pending_offsets` |
//! | Messages | `log`, `block_index`, `segments`, `persist`, `repair`, `shared_blocks` |
//! | Statistics | `activity` |

pub(crate) mod activity;
mod block_index;
mod log;
mod pending_offsets;
mod persist;
pub(crate) mod reader;
mod readers;
pub(crate) mod repair;
mod segments;
mod shared_blocks;
mod slots;

use std::ops::Range;
use std::sync::Arc;

use broker_core::Timestamp;
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::settings::QueueSettings;
use broker_core::stream::Retention;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{Location, Storage, StoreId};
use tokio::sync::Notify;

use self::activity::{Activity, StreamSummary};
use self::log::{Lookup, StreamLog};
use self::pending_offsets::PendingOffsets;
use self::readers::Readers;
use self::shared_blocks::SharedBlocks;
use crate::format::batch::StreamCommand;
use crate::format::stream_block::{BLOCK_BYTES_MAX, BlockEntry, EncodedBlock, StreamBlock};
use crate::format::stream_checkpoint::StreamState;

/// The messages in memory are written to segment files when they reach this size.
const TAIL_BYTES_MAX: u64 = 8 << 20;

pub(crate) struct Stream {
    pub(crate) id: QueueId,
    /// The offset of the first message that was ever published.
    pub(crate) initial_offset: u64,
    /// Notifies all waiters when the log has changed.
    pub(crate) changed: Notify,
    pub(crate) pending_offsets: PendingOffsets,
    log: Mutex<StreamLog>,
    /// Held while messages are written out, so that none is written twice.
    writer: Mutex<()>,
    shared_blocks: SharedBlocks,
    readers: Mutex<Readers>,
    activity: Mutex<Activity>,
    /// The last offsets of which every other member has said that it lacks them.
    lost_everywhere: Mutex<Range<u64>>,
}

/// The result of reading at an offset.
#[derive(Debug)]
pub(crate) enum ReadOutcome {
    /// A block that contains the offset.
    Block(Arc<StreamBlock>),
    /// The stream no longer has the messages before `to`.
    Skip { to: u64 },
    /// No message has the offset yet.
    End,
    /// The messages before `end` cannot be read from the disk.
    Unreadable { end: u64, why: String },
}

/// What is needed to decide where a reader starts. Part of the link protocol.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct StreamBounds {
    pub(crate) first_offset: u64,
    pub(crate) next_offset: u64,
    /// The start of the first block with a message that arrived at or after the requested time, or
    /// `next_offset` if there is none.
    pub(crate) offset_at_time: u64,
    /// The value of the requested named offset, if it exists.
    pub(crate) named_offset: Option<u64>,
    pub(crate) name_count: u64,
}

impl Stream {
    pub(crate) fn new(record: &QueueRecord) -> Self {
        let retention = Retention::of(&record.settings);
        Self {
            id: record.id,
            initial_offset: record.initial_offset,
            changed: Notify::new(),
            pending_offsets: PendingOffsets::default(),
            log: Mutex::new(StreamLog::new(retention, record.initial_offset)),
            writer: Mutex::default(),
            shared_blocks: SharedBlocks::default(),
            readers: Mutex::default(),
            activity: Mutex::default(),
            lost_everywhere: Mutex::default(),
        }
    }

    fn store(&self) -> StoreId {
        StoreId(self.id.0)
    }

    pub(crate) fn set_settings(&self, settings: &QueueSettings) {
        self.log.lock().retention = Retention::of(settings);
    }

    /// Applies the stream's part of a committed batch: the messages at `entries`, each with the
    /// time of its publish, and the other commands. Returns false if the stream already includes
    /// this entry of the log.
    pub(crate) fn apply(
        &self,
        storage: &Storage,
        (index, batch): (u64, &Bytes),
        entries: Vec<BlockEntry>,
        commands: &[StreamCommand<'_>],
    ) -> bool {
        let mut log = self.log.lock();
        if index <= log.state.applied_index {
            return false;
        }
        let (has_messages, was_small) = (!entries.is_empty(), log.tail_bytes < TAIL_BYTES_MAX);
        log.apply(index, batch, entries, commands);
        self.release_dead(storage, &mut log);
        if was_small && log.tail_bytes >= TAIL_BYTES_MAX {
            storage.page_out(self.store(), 0);
        }
        drop(log);
        if has_messages {
            self.changed.notify_waiters();
        }
        true
    }

    /// Removes the messages that the leader's retention has removed. A node that has left the group
    /// no longer receives that through the log. It keeps the rest, because it may join again, and
    /// the log then continues from its replica.
    pub(crate) fn follow_retention(&self, storage: &Storage, at_leader: &StreamSummary) {
        let mut log = self.log.lock();
        let before = log.state.first_offset;
        if at_leader.applied_index > log.state.applied_index {
            log.trim(at_leader.first_offset);
        }
        if log.state.first_offset > before {
            self.release_dead(storage, &mut log);
            // No journal record has this trim, so it needs a checkpoint.
            storage.page_out(self.store(), 0);
        }
    }

    /// Asks the storage to write out the messages in memory if they are many, or if memory is
    /// short.
    pub(crate) fn write_out_if_due(&self, storage: &Storage, is_memory_low: bool) {
        let tail_bytes = self.tail_bytes();
        if tail_bytes >= TAIL_BYTES_MAX || (is_memory_low && tail_bytes > 0) {
            storage.page_out(self.store(), 0);
        }
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.log.lock().state.applied_index
    }

    pub(crate) fn next_offset(&self) -> u64 {
        self.log.lock().state.next_offset
    }

    pub(crate) fn state(&self) -> StreamState {
        self.log.lock().state.clone()
    }

    /// Returns the size of the messages that this node retains.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.log.lock().segments.bytes()
    }

    /// Returns the size of the messages that are on disk only in the journal.
    pub(crate) fn tail_bytes(&self) -> u64 {
        self.log.lock().tail_bytes
    }

    /// Returns the offset below which retention removes messages now, if it removes any. While a
    /// disk limit holds the stream's publishers, the size limit does not spare the newest segment.
    pub(crate) fn due_trim(&self, now: Timestamp, is_held_for_disk: bool) -> Option<u64> {
        self.log.lock().due_trim(now, is_held_for_disk)
    }

    pub(crate) fn bounds(&self, time: Timestamp, name: Option<&str>) -> StreamBounds {
        let log = self.log.lock();
        let named = &log.state.named_offsets;
        StreamBounds {
            first_offset: log.state.first_offset,
            next_offset: log.state.next_offset,
            offset_at_time: log.offset_at_time(time),
            named_offset: name.and_then(|name| named.get(name).copied()),
            name_count: named.len() as u64,
        }
    }

    /// Reads at an offset, unless that needs the disk.
    pub(crate) fn read_in_memory(&self, offset: u64) -> Option<ReadOutcome> {
        match self.log.lock().find(offset) {
            Lookup::Done(outcome) => Some(outcome),
            Lookup::Stored(_) => None,
        }
    }

    /// Reads at an offset. Blocks if the message is not in memory.
    pub(crate) fn read(&self, storage: &Storage, offset: u64) -> ReadOutcome {
        let mut failed: Option<(Location, String)> = None;
        loop {
            let stored = match self.log.lock().find(offset) {
                Lookup::Done(outcome) => return outcome,
                Lookup::Stored(stored) => stored,
            };
            // A read also fails if retention or a compaction has just removed the file. Then the
            // index has changed too.
            if let Some((_, why)) = failed.take_if(|(at, _)| *at == stored.location) {
                storage
                    .segments()
                    .mark_damaged(self.store(), stored.location.segment, &why);
                let end = stored.end();
                return ReadOutcome::Unreadable { end, why };
            }
            let read = storage.segments().read(self.store(), &stored.location);
            let why = match read.map(StreamBlock::decode) {
                Ok(Some(block)) if block.contains(offset) => {
                    return ReadOutcome::Block(Arc::new(block));
                }
                Ok(_) => "the stored bytes are not a valid block of messages".to_owned(),
                Err(error) => error.to_string(),
            };
            failed = Some((stored.location, why));
        }
    }

    /// Returns whether the outcome of a read means that this replica lacks a retained message.
    pub(crate) fn has_lost(&self, offset: u64, outcome: &ReadOutcome) -> bool {
        match outcome {
            ReadOutcome::Block(_) | ReadOutcome::End => false,
            ReadOutcome::Skip { .. } => offset >= self.log.lock().state.first_offset,
            ReadOutcome::Unreadable { .. } => true,
        }
    }

    /// Encodes the messages of `block` from `offset` on for another node, and adds those that
    /// follow in memory until the block is full. Returns the bytes and the offset after them.
    pub(crate) fn encode_from(&self, block: Arc<StreamBlock>, offset: u64) -> (Bytes, u64) {
        let mut blocks = self.log.lock().tail_from(block.end(), BLOCK_BYTES_MAX);
        blocks.insert(0, block);
        let messages = blocks.iter().flat_map(|block| block.messages_from(offset));
        let encoded = EncodedBlock::take(&mut messages.peekable(), BLOCK_BYTES_MAX);
        encoded.map_or((Bytes::new(), offset), |encoded| {
            (encoded.parts().concat().into(), encoded.end())
        })
    }
}
