//! Tracks the segments in which a read has failed. Such a segment is not appended to, compacted or
//! recycled. The owner writes its live items again, which makes it dead.

use std::fmt::Display;

use super::SegmentStore;
use crate::location::StoreId;
use crate::loss::LostFile;

impl SegmentStore {
    /// Marks a segment as damaged until it is removed. It may be called under the owner's locks.
    pub fn mark_damaged(&self, store: StoreId, segment: u32, why: &dyn Display) {
        let Some(held) = self.store(store) else {
            return;
        };
        let mut account = held.accounting.lock();
        if account.mark_unreadable(segment) {
            self.files.mark_damaged((store, segment), why);
        }
    }

    /// Returns the damaged segments, in order.
    pub fn damaged(&self) -> Vec<(StoreId, u32)> {
        let files = self.files.damaged.list().into_iter();
        let segments = files.filter_map(|file| match file {
            LostFile::Segment(store, segment) => Some((store, segment)),
            _ => None,
        });
        segments.collect()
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
}
