//! Loads a queue's segments into its state machine on demand, so that a start has to read only the
//! queues that have commands in the journal.
//!
//! A recovered queue is *unloaded* until a thread locks it with [`StateLock::lock`] or
//! `lifecycle::preload` reaches it. Its checkpoint says which stored messages are still live.
//!
//! The machine needs its entries in id order. Messages that were flushed earlier have lower ids,
//! unless they were paged out before their journal file was flushed. So replay calls
//! [`StateGuard::load_below`] before it applies a command, which merges the segments and the
//! journal by id.
//!
//! A replicated queue's log is reapplied only when a leader reports it committed. That can be long
//! after all segments were loaded, and no entry can then be inserted before theirs. Code that
//! writes a message to such a queue's segments must therefore also write all older live messages.
//!
//! The queue's lock is released for each read (`index_reader`). One thread reads at a time, and merges
//! its items before the next may read, so no thread treats the queue as loaded while items are on their way.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use broker_core::queue::{Entry, EntryId, WorkRecord};
use parking_lot::Mutex;
use storage::{RecoveredItem, StorageError};

use super::index_reader::{IndexReader, SegmentSource};
use crate::base::fair_mutex::{FairGuard, FairMutex};
use crate::base::guarded_disk::HeldQueueLock;
use crate::base::{clock, offload};
use crate::format::attributes::Attributes;
use crate::format::checkpoint::{CheckpointState, QueueCheckpoint};
use crate::format::message_ref::{MessageRef, pack_stored};
use crate::queue::context::QueueContext;
use crate::queue::{Queue, QueueState};

/// The lock around a queue's state. `lock` always returns a fully loaded queue.
pub(crate) struct StateLock(FairMutex<QueueState>);

/// A locked queue. Its thread must not wait for the disk: see `base::guarded_disk`.
pub(crate) struct StateGuard<'a> {
    state: FairGuard<'a, QueueState>,
    held: HeldQueueLock,
}

impl Deref for StateGuard<'_> {
    type Target = QueueState;

    #[inline]
    fn deref(&self) -> &QueueState {
        &self.state
    }
}

impl DerefMut for StateGuard<'_> {
    #[inline]
    fn deref_mut(&mut self) -> &mut QueueState {
        &mut self.state
    }
}

impl StateLock {
    pub(in crate::queue) fn new(state: QueueState) -> Self {
        Self(FairMutex::new(state))
    }

    /// Takes the lock. The first call after a start blocks until the queue's segments are loaded.
    pub(crate) fn lock(&self) -> StateGuard<'_> {
        let mut state = self.lock_unloaded();
        if state.unloaded.is_some() {
            offload::in_place(state.messages_to_load(), || load_all(&mut state));
        }
        state
            .machine
            .set_wall_ahead(clock::now(), clock::wall_ahead_ms());
        state
    }

    /// Takes the lock without loading the segments, for a queue that may not be needed yet.
    pub(crate) fn lock_unloaded(&self) -> StateGuard<'_> {
        StateGuard {
            state: self.0.lock(),
            held: HeldQueueLock::record(),
        }
    }
}

/// Loads all segments. A read error fails the node, so that no message is dropped silently.
#[cold]
fn load_all(state: &mut StateGuard<'_>) {
    let failing = state
        .unloaded
        .as_ref()
        .and_then(|unloaded| unloaded.source.context.upgrade());
    if let Err(error) = state.load_below(u64::MAX) {
        tracing::error!(%error, "failed to read the segment files of a queue");
        if let Some(context) = &failing {
            context.fail(&error.to_string());
        }
    }
    // Another thread may have finished the queue during a read.
    state.unloaded = None;
}

/// The progress of loading one queue's segments.
pub(crate) struct Unloaded {
    source: SegmentSource,
    /// The checkpoint's floor: all entries with a lower id are removed.
    floor: u64,
    /// The items that have been read, sorted by id, and how many of them are already in the machine.
    items: Vec<RecoveredItem>,
    loaded: usize,
    /// Locked by the thread whose turn it is to read, which then takes the queue's lock again. So
    /// under the queue's lock, only `try_lock` is allowed.
    reader: Arc<Mutex<IndexReader>>,
    /// The id below which all items have been added to `items`.
    first_unread_id: u64,
    /// The work queue records of the messages that are not loaded yet, in id order.
    records: VecDeque<WorkRecord>,
}

impl StateGuard<'_> {
    /// Loads the stored messages whose ids are less than `below`. Other threads can lock the queue
    /// meanwhile, and may load more.
    #[inline]
    pub(crate) fn load_below(&mut self, below: u64) -> Result<(), StorageError> {
        match self.unloaded {
            Some(_) => self.load_part(below),
            None => Ok(()),
        }
    }

    #[inline(never)]
    fn load_part(&mut self, below: u64) -> Result<(), StorageError> {
        while self.restore_items_below(below) {
            self.read_next(below)?;
        }
        Ok(())
    }

    /// Loads about one segment. Returns whether there may be more.
    pub(crate) fn load_some(&mut self) -> Result<bool, StorageError> {
        if self.restore_items_below(u64::MAX) {
            self.read_next(u64::MAX)?;
        }
        Ok(self.restore_items_below(u64::MAX))
    }

    /// Merges the next segment into the items, if it may contain an id less than `below`, or waits for
    /// the thread that is reading. Memory is thus needed only for the segments that overlap at one id.
    fn read_next(&mut self, below: u64) -> Result<(), StorageError> {
        let Some(unloaded) = self.unloaded.as_deref_mut() else {
            return Ok(());
        };
        let shared = Arc::clone(&unloaded.reader);
        let Some(mut reader) = shared.try_lock() else {
            self.while_unlocked(|| drop(shared.lock()));
            return Ok(());
        };
        unloaded.items.drain(..std::mem::take(&mut unloaded.loaded));
        // Reading at least as many items as are waiting keeps the cost of sorting linear.
        let count_min = unloaded.items.len();
        let mut items = match count_min {
            0 => std::mem::take(&mut unloaded.items),
            _ => Vec::new(),
        };
        let mut read = Ok(());
        if let Some(known) = reader.take_known(&unloaded.source) {
            items = known;
        } else {
            let source = unloaded.source.clone();
            read = self.while_unlocked(|| reader.read(&source, below, count_min, &mut items));
        }
        let QueueState {
            unloaded,
            checkpoint,
            ..
        } = &mut *self.state;
        if let Some(unloaded) = unloaded {
            unloaded.merge(items, checkpoint);
            unloaded.first_unread_id = reader.first_unread_id();
        }
        read
    }

    /// Releases the queue's lock while `work` waits.
    fn while_unlocked<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let Self { state, held } = self;
        offload::blocking(|| FairGuard::unlocked(state, || held.while_released(work)))
    }
}

impl QueueState {
    /// Restores the checkpoint and marks the queue as unloaded. Its segments are loaded later.
    pub(crate) fn set_unloaded(
        &mut self,
        context: &QueueContext,
        queue: &Queue,
        mut checkpoint: QueueCheckpoint,
    ) {
        let mut records = std::mem::take(&mut checkpoint.work_records);
        records.retain(|record| match record {
            WorkRecord::Remembered { .. } => {
                self.machine.restore_record(*record);
                false
            }
            _ => !checkpoint.is_removed(record.id().0),
        });
        records.sort_by_key(WorkRecord::id);
        records.shrink_to_fit();
        self.unloaded = Some(Box::new(Unloaded {
            source: SegmentSource::new(context, queue),
            floor: checkpoint.floor,
            items: Vec::new(),
            loaded: 0,
            reader: Arc::default(),
            first_unread_id: 0,
            records: records.into(),
        }));
        self.checkpoint = CheckpointState::from_checkpoint(checkpoint);
    }

    /// Estimates the messages that `load_all` handles. A queue that has just been declared has none.
    #[cold]
    fn messages_to_load(&self) -> u64 {
        let left = self.unloaded.as_ref().map_or(0, |unloaded| {
            if unloaded.first_unread_id < u64::MAX && unloaded.source.needs_read() {
                offload::MANY_MESSAGES
            } else {
                (unloaded.items.len() - unloaded.loaded) as u64
            }
        });
        left + self.machine.counts().messages()
    }

    /// Restores the items with ids less than `below` that no unread segment can precede. Returns
    /// whether an unread segment may have more of them.
    fn restore_items_below(&mut self, below: u64) -> bool {
        let Some(mut unloaded) = self.unloaded.take() else {
            return false;
        };
        // The id ranges of segments overlap after a page-out, a compaction or a crash.
        let end = below.min(unloaded.first_unread_id);
        while let Some(items) = unloaded.next_run(end, &self.checkpoint) {
            match items {
                [item] => self.restore_stored(&unloaded, item),
                items => self.restore_run(&unloaded, items),
            }
            let last = items.last().map_or(0, |last| last.id);
            unloaded.loaded += items.len();
            self.restore_records_below(&mut unloaded, last + 1);
        }
        let has_more = end < below;
        if !has_more {
            self.restore_records_below(&mut unloaded, below);
        }
        self.unloaded = Some(unloaded);
        has_more
    }

    fn restore_records_below(&mut self, unloaded: &mut Unloaded, below: u64) {
        while let Some(record) = unloaded
            .records
            .pop_front_if(|record| record.id().0 < below)
        {
            self.machine.restore_record(record);
        }
    }

    /// Restores a run of items that differ only in size and have neither an expiry nor a delivery
    /// state.
    fn restore_run(&mut self, unloaded: &Unloaded, items: &[RecoveredItem]) {
        let is_in_order = |first: &RecoveredItem| {
            let last = self.machine.last_id();
            last.is_none_or(|last| last.0 < first.id)
        };
        let Some(first) = items.first().filter(|first| is_in_order(first)) else {
            // Restore them one by one, to find those that are out of order.
            return items
                .iter()
                .for_each(|item| self.restore_stored(unloaded, item));
        };
        let priority = Attributes::unpack(first.attributes).priority;
        let messages = items.iter().map(|item| {
            let handle = pack_stored(item.location);
            (EntryId(item.id), handle, Unloaded::bytes_of(item))
        });
        self.machine.restore_packed(priority, true, messages);
    }

    fn restore_stored(&mut self, unloaded: &Unloaded, item: &RecoveredItem) {
        let attributes = Attributes::unpack(item.attributes);
        let entry = Entry {
            id: EntryId(item.id),
            content: MessageRef::Stored(item.location),
            bytes: Unloaded::bytes_of(item),
            priority: attributes.priority,
            persistent: true,
            expires_at: attributes.expires_at,
            delivery_count: 0,
            acquired_count: 0,
        };
        if !self.machine.restore(entry) {
            tracing::error!(store = %unloaded.source.store, entry = item.id, "skipped a stored message that is out of order in its segment file");
            return;
        }
        if let Some(counted) = self.checkpoint.delivery_state_of(item.id) {
            counted.restore(&mut self.machine, EntryId(item.id));
        }
    }
}

impl Unloaded {
    /// Returns the next items with ids less than `below` that can be restored together: a single
    /// item, or a run for `restore_run`.
    fn next_run(&self, below: u64, checkpoint: &CheckpointState) -> Option<&[RecoveredItem]> {
        let left = &self.items[self.loaded..];
        let first = left.first().filter(|first| first.id < below)?;
        let end = checkpoint
            .next_with_state(first.id)
            .unwrap_or(u64::MAX)
            .min(below);
        let alike = left.iter().take_while(|item| {
            item.id < end && Attributes::can_pack_together(item.attributes, first.attributes)
        });
        Some(&left[..alike.count().max(1)])
    }

    /// Returns the size of a message as its queue's limits count it.
    fn bytes_of(item: &RecoveredItem) -> u32 {
        let uncounted = Attributes::unpack(item.attributes).uncounted_bytes;
        item.location
            .len
            .saturating_sub(uncounted.map_or(0, u32::from))
    }

    /// Adds newly read items, and keeps those that are live according to the checkpoint.
    fn merge(&mut self, mut read: Vec<RecoveredItem>, checkpoint: &CheckpointState) {
        read.extend(self.items.drain(std::mem::take(&mut self.loaded)..));
        self.items = read;
        // Of two copies the newer one is kept, because a repair may have written it.
        self.items
            .sort_unstable_by_key(|item| (item.id, Reverse(item.location.segment)));
        let mut dead = Vec::new();
        let mut last = None;
        self.items.retain(|item| {
            // A duplicate that a crash left next to a complete copy is released too.
            let alive =
                item.id >= self.floor && !checkpoint.is_removed(item.id) && last != Some(item.id);
            last = Some(item.id);
            if !alive {
                dead.push(item.location);
            }
            alive
        });
        self.source.segments.release(self.source.store, &dead);
    }
}
