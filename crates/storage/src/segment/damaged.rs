//! Tracks the segments in which a read has failed. Such a segment is not appended to, compacted or
//! recycled. An owner with other copies writes its live items again, which makes it dead.

use super::SegmentStore;
use super::writer::SegmentWriter;
use crate::error::Result;
use crate::location::StoreId;

impl SegmentStore {
    /// Marks a segment as damaged until it is removed. It may be called under the owner's locks.
    pub fn mark_damaged(&self, store: StoreId, segment: u32) {
        let Some(held) = self.store(store) else {
            return;
        };
        let mut account = held.accounting.lock();
        if account.mark_unreadable(segment) {
            self.damaged.lock().insert((store, segment));
        }
    }

    /// Returns the damaged segments, in order.
    pub fn damaged(&self) -> Vec<(StoreId, u32)> {
        self.damaged.lock().iter().copied().collect()
    }

    /// Runs `work`, which moves items between segments, while neither a compaction nor the work of
    /// [`SegmentStore::without_compaction`] runs.
    pub fn as_compaction<T>(&self, work: impl FnOnce() -> T) -> T {
        let lock = self.compaction_lock.write();
        let done = work();
        drop(lock);
        self.notifier.notify();
        done
    }

    pub(super) fn close_if_damaged(&self, writer: &mut SegmentWriter) -> Result<()> {
        let open = writer.open_key();
        if open.is_some_and(|key| self.damaged.lock().contains(&key)) {
            writer.close_damaged(&self.files)?;
        }
        Ok(())
    }
}
