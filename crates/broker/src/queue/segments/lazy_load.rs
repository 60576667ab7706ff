//! Loads a queue's segments into its state machine on demand, so that a start has to read only the
//! queues that have commands in the journal.
//!
//! A recovered queue is *unloaded* until a thread locks it with [`StateLock::lock`] or
//! `lifecycle::preload` reaches it. Its checkpoint says which stored messages are still live.
//!
//! The machine needs its entries in id order. Messages that were flushed earlier have lower ids,
//! unless they were paged out before their journal file was flushed. So replay calls
//! [`QueueState::load_below`] before it applies a command, which merges the segments and the
//! journal by id.
//!
//! A replicated queue's log is reapplied only when a leader reports it committed. That can be long
//! after all segments were loaded, and no entry can then be inserted before theirs. Code that
//! writes a message to such a queue's segments must therefore also write all older live messages.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};
use std::time::Duration;

use broker_core::metadata::QueueId;
use broker_core::queue::{Entry, EntryId, RemovalReason, WorkRecord};
use parking_lot::{Mutex, MutexGuard};
use storage::{RecoveredItem, SegmentSpan, SegmentStore, StorageError, StoreId};

use crate::base::guarded_disk::{HeldQueueLock, while_loading_queue};
use crate::base::{clock, offload};
use crate::format::attributes::Attributes;
use crate::format::checkpoint::{CheckpointState, QueueCheckpoint};
use crate::format::message_ref::{MessageRef, pack_stored};
use crate::queue::context::QueueContext;
use crate::queue::{Queue, QueueDriver, QueueState};

/// How long a thread waits for a queue's lock before another takes over its other tasks.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(20);

/// The lock around a queue's state. `lock` always returns a fully loaded queue.
pub(crate) struct StateLock(Mutex<QueueState>);

/// A locked queue. Its thread must not wait for the disk: see `base::guarded_disk`.
pub(crate) struct StateGuard<'a> {
    state: MutexGuard<'a, QueueState>,
    _held: HeldQueueLock,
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
        Self(Mutex::new(state))
    }

    /// Takes the lock. The first call after a start blocks until the queue's segments are loaded.
    pub(crate) fn lock(&self) -> StateGuard<'_> {
        let mut state = self.lock_unloaded();
        if state.unloaded.is_some() {
            offload::blocking(|| load_all(&mut state));
        }
        state.machine.observe_clock(clock::offset_ms);
        state
    }

    /// Takes the lock without loading the segments, for a queue that may not be needed yet.
    pub(crate) fn lock_unloaded(&self) -> StateGuard<'_> {
        StateGuard {
            state: self.0.try_lock().unwrap_or_else(|| self.lock_contended()),
            _held: HeldQueueLock::record(),
        }
    }

    /// The holder may be loading the queue, which must not stop this thread's other tasks.
    #[inline(never)]
    fn lock_contended(&self) -> MutexGuard<'_, QueueState> {
        self.0
            .try_lock_for(LOCK_WAIT_MAX)
            .unwrap_or_else(|| offload::blocking(|| self.0.lock()))
    }
}

/// Loads all segments. A read error fails the node, so that no message is dropped silently.
#[cold]
fn load_all(state: &mut QueueState) {
    let failing = state
        .unloaded
        .as_ref()
        .and_then(|unloaded| unloaded.context.upgrade());
    if let Err(error) = state.load_below(u64::MAX) {
        tracing::error!(%error, "failed to read the segment files of a queue");
        if let Some(context) = &failing {
            context.fail(&error.to_string());
        }
    }
    let driver = state.unloaded.take().map(|unloaded| unloaded.driver);
    if matches!(driver, Some(QueueDriver::Logged(_))) {
        state.extend_recovered_watermark();
    }
    // Only the leader runs queue rules. A follower does this when it becomes the leader.
    let leads = failing
        .zip(driver)
        .is_some_and(|(context, driver)| context.leads(driver));
    if leads {
        state.mark_redelivered();
    }
    // A replicated queue does this in `take_over`.
    if matches!(driver, Some(QueueDriver::Logged(_))) {
        state.start_recovery();
    }
}

/// The progress of loading one queue's segments.
pub(crate) struct Unloaded {
    context: Weak<QueueContext>,
    store: StoreId,
    driver: QueueDriver,
    segments: Arc<SegmentStore>,
    /// The checkpoint's floor: all entries with a lower id are removed.
    floor: u64,
    /// The items that have been read, sorted by id, and how many of them are already in the machine.
    items: Vec<RecoveredItem>,
    loaded: usize,
    /// A reusable buffer for reading segments.
    table: Vec<u8>,
    /// The unread segments, with the lowest first id last. `None` until they have been listed.
    unread: Option<Vec<SegmentSpan>>,
    /// The work queue records of the messages that are not loaded yet, in id order.
    records: VecDeque<WorkRecord>,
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
            context: context.weak_context.clone(),
            store: queue.store(),
            driver: queue.driver,
            segments: Arc::clone(context.storage.segments()),
            floor: checkpoint.floor,
            items: Vec::new(),
            loaded: 0,
            table: Vec::new(),
            unread: None,
            records: records.into(),
        }));
        self.checkpoint = CheckpointState::from_checkpoint(checkpoint);
    }

    /// Loads the stored messages whose ids are less than `below`.
    #[inline]
    pub(crate) fn load_below(&mut self, below: u64) -> Result<(), StorageError> {
        match self.unloaded.take() {
            Some(unloaded) => self.load_part(unloaded, below),
            None => Ok(()),
        }
    }

    #[inline(never)]
    fn load_part(&mut self, mut unloaded: Box<Unloaded>, below: u64) -> Result<(), StorageError> {
        let taken = self.load_segments(&mut unloaded, below, usize::MAX);
        if taken.is_ok() {
            self.restore_records_below(&mut unloaded, below);
        }
        self.unloaded = Some(unloaded);
        taken.map(|_| ())
    }

    /// Loads about one segment. Returns whether there may be more.
    pub(crate) fn load_some(&mut self) -> Result<bool, StorageError> {
        let Some(mut unloaded) = self.unloaded.take() else {
            return Ok(false);
        };
        let taken = self.load_segments(&mut unloaded, u64::MAX, 1);
        self.unloaded = Some(unloaded);
        taken
    }

    /// Loads the messages with ids less than `below`, in at most `reads_max` steps. Returns whether
    /// there may be more.
    fn load_segments(
        &mut self,
        unloaded: &mut Unloaded,
        below: u64,
        reads_max: usize,
    ) -> Result<bool, StorageError> {
        let mut reads = 0;
        loop {
            // The id ranges of segments overlap after a page-out, a compaction or a crash.
            let end = below.min(unloaded.first_unread_id());
            while let Some(items) = unloaded.next_run(end, &self.checkpoint) {
                match items {
                    [item] => self.restore_stored(unloaded, item),
                    items => self.restore_run(unloaded, items),
                }
                let last = items.last().map_or(0, |last| last.id);
                unloaded.loaded += items.len();
                self.restore_records_below(unloaded, last + 1);
            }
            if reads >= reads_max {
                return Ok(true);
            }
            if !while_loading_queue(|| unloaded.read_next(below, &self.checkpoint))? {
                return Ok(false);
            }
            reads += 1;
        }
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
            tracing::error!(store = %unloaded.store, entry = item.id, "skipped a stored message that is out of order in its segment file");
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

    /// Returns the id below which all items have been read.
    fn first_unread_id(&self) -> u64 {
        self.unread.as_ref().map_or(0, |spans| {
            spans.last().map_or(u64::MAX, |span| span.first_id)
        })
    }

    /// Merges the next segment into `items`, if it may contain an id less than `below`. Returns whether
    /// it read one. Memory is thus needed only for the segments that overlap at one id.
    fn read_next(
        &mut self,
        below: u64,
        checkpoint: &CheckpointState,
    ) -> Result<bool, StorageError> {
        if self.unread.is_none() {
            if let Some(items) = self.segments.recover_verified(self.store) {
                (self.items, self.unread) = (items, Some(Vec::new()));
                self.count_loaded_segment();
                self.sort_and_release_dead(checkpoint);
                return Ok(true);
            }
            let mut spans = self.read_spans()?;
            spans.sort_unstable_by_key(|span| Reverse(span.first_id));
            self.unread = Some(spans);
        }
        if self.first_unread_id() >= below {
            return Ok(false);
        }
        self.items.drain(..std::mem::take(&mut self.loaded));
        // Reading at least as many items as are waiting keeps the cost of sorting linear.
        let enough = 2 * self.items.len();
        let mut read = self.read_segment();
        while read.is_ok() && self.items.len() < enough && self.first_unread_id() < u64::MAX {
            read = self.read_segment();
        }
        self.sort_and_release_dead(checkpoint);
        read.map(|()| true)
    }

    /// Appends the items of the next segment. An unreadable one stays unread, so that later calls cannot
    /// skip it and treat the queue as complete.
    fn read_segment(&mut self) -> Result<(), StorageError> {
        let (Some(unread), known) = (&mut self.unread, self.items.len()) else {
            return Ok(());
        };
        let next = &unread[unread.len().saturating_sub(1)..];
        let mut found =
            self.segments
                .items_of_spans(self.store, next, std::mem::take(&mut self.table));
        let read = found.try_for_each(|item| {
            self.items.push(item?);
            Ok(())
        });
        self.table = found.into_table();
        if read.is_err() {
            self.items.truncate(known);
            return read;
        }
        unread.pop();
        self.count_loaded_segment();
        Ok(())
    }

    fn count_loaded_segment(&self) {
        if let Some(context) = self.context.upgrade() {
            context.preload.add_loaded(1);
        }
    }

    /// After damage, a queue without replicas continues with its intact messages. A replica must fail
    /// instead: it could lead, and its snapshots would delete the missing messages everywhere.
    fn read_spans(&self) -> Result<Vec<SegmentSpan>, StorageError> {
        match self.segments.spans(self.store) {
            Err(StorageError::Corrupt { .. }) if !self.driver.is_replicated() => {}
            spans => return spans,
        }
        let damaged_ranges = self.segments.load_intact(self.store)?.len() as u64;
        if damaged_ranges > 0
            && let Some(context) = self.context.upgrade()
            && let Some(queue) = context.queue(QueueId(self.store.0))
        {
            queue.count_outside_balance(&context, RemovalReason::Unreadable, damaged_ranges);
        }
        self.segments.spans(self.store)
    }

    /// Keeps the items that are live according to the checkpoint.
    fn sort_and_release_dead(&mut self, checkpoint: &CheckpointState) {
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
        self.segments.release(self.store, &dead);
    }
}
