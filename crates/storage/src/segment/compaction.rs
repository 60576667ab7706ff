//! Selects the stores and segments to compact. The owner says which items are live, and `mover`
//! copies them.

use std::sync::atomic::Ordering;

use super::accounting::StoreAccounting;
use super::reader::SegmentFile;
use super::{RecoveredItem, SegmentStore};
use crate::error::{IoContext, Result};
use crate::location::StoreId;

/// The minimum allowance of a store, however many there are. Less is not worth a compaction.
const DEAD_BYTES_ALLOWED_MIN: u64 = 256 << 10;

/// A segment that was selected for compaction.
#[derive(Debug)]
pub(crate) struct CompactionCandidate {
    pub(crate) segment: u32,
    /// All its items, including dead ones, in the order in which they were written.
    pub(crate) items: Vec<RecoveredItem>,
}

impl SegmentStore {
    /// Queues the store for compaction if it has too much dead data, and wakes the background
    /// thread.
    pub(super) fn queue_compaction_if_needed(&self, store: StoreId, account: &mut StoreAccounting) {
        if account.queued || !account.needs_compaction(self.dead_bytes_share()) {
            return;
        }
        account.queued = true;
        self.compaction_queue.lock().push(store);
        self.notifier.notify();
    }

    /// Dead bytes that each store may hold in excess of its live bytes.
    fn dead_bytes_share(&self) -> u64 {
        let stores = self.store_count.load(Ordering::Relaxed).max(1);
        let least = DEAD_BYTES_ALLOWED_MIN.min(self.segment_bytes);
        (self.dead_bytes_allowed / stores).clamp(least, self.segment_bytes)
    }

    pub(crate) fn has_queued_compaction(&self) -> bool {
        !self.compaction_queue.lock().is_empty()
    }

    /// Takes a store from the compaction queue.
    pub(crate) fn take_queued_compaction(&self) -> Option<StoreId> {
        self.compaction_queue.lock().pop()
    }

    /// Selects the store's segment that frees the most space for the least copying, and stops
    /// appending to it. Returns `None` if the store does not need a compaction now.
    pub(crate) fn select_for_compaction(
        &self,
        store: StoreId,
    ) -> Result<Option<CompactionCandidate>> {
        let Some(held) = self.store(store) else {
            return Ok(None);
        };
        let mut writer = held.writer.lock();
        let segment = {
            let mut account = held.accounting.lock();
            account.queued = false;
            let wasteful = account.needs_compaction(self.dead_bytes_share());
            account.emptiest_segment().filter(|_| wasteful)
        };
        let Some(segment) = segment else {
            return Ok(None);
        };
        writer.stop_appending(&self.files, segment)?;
        drop(writer);
        match self.items_of(store, segment) {
            Ok(items) if !self.files.is_damaged((store, segment)) => {
                Ok(Some(CompactionCandidate { segment, items }))
            }
            read => {
                if let Err(error) = read {
                    self.mark_damaged(store, segment, &error);
                }
                self.compacted(store, segment, 1);
                Ok(None)
            }
        }
    }

    fn items_of(&self, store: StoreId, segment: u32) -> Result<Vec<RecoveredItem>> {
        let key = (store, segment);
        let path = self.files.path(key);
        let file = self.files.get(key).during("open", &path)?;
        let contents = SegmentFile::new(&self.files, key, file).contents()?;
        let entries = contents.map(|contents| contents.entries);
        let items = entries
            .into_iter()
            .flatten()
            .map(|entry| RecoveredItem::new(segment, entry));
        Ok(items.collect())
    }

    /// Queues a store again whose compaction could not be finished.
    pub(crate) fn postpone_compaction(&self, store: StoreId) {
        if let Some(held) = self.store(store) {
            self.queue_compaction_if_needed(store, &mut held.accounting.lock());
        }
    }

    /// Records that the live items were moved out of the segment, which is now dead. If some were
    /// unreadable, the segment is kept instead.
    pub(crate) fn compacted(&self, store: StoreId, segment: u32, unreadable: usize) {
        let Some(held) = self.store(store) else {
            return;
        };
        if unreadable > 0 {
            let path = self.files.path((store, segment));
            self.mark_damaged(
                store,
                segment,
                &format_args!("{} has unreadable items", path.display()),
            );
        }
        let mut account = held.accounting.lock();
        if unreadable == 0 {
            account.release_segment(segment);
        }
        self.queue_compaction_if_needed(store, &mut account);
        drop(account);
        if unreadable == 0 {
            self.queue_removal(vec![(store, segment)]);
        }
    }
}
