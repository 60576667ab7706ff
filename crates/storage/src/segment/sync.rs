//! Syncs the open segments of many stores at once.

use super::SegmentStore;
use crate::error::{IoContext, Result};
use crate::location::StoreId;
use crate::parallel;

/// Fewer stores than this for each thread are not worth starting it.
const STORES_PER_THREAD_MIN: usize = 4;

/// A start must read all of an open segment, because only a closed one has an index. So one is closed
/// once it has this many bytes and this fraction of its store.
const CLOSED_FROM_BYTES: u64 = 1 << 20;
const CLOSED_FROM_DIVISOR: u64 = 16;

impl SegmentStore {
    /// Makes everything appended to these stores durable.
    pub fn sync(&self, stores: &[StoreId]) -> Result<()> {
        self.sync_stores(stores, false)
    }

    /// Like `sync`, and closes the segments that are large for their stores.
    pub(crate) fn sync_and_close_large(&self, stores: &[StoreId]) -> Result<()> {
        self.sync_stores(stores, self.files.is_durable())
    }

    fn sync_stores(&self, stores: &[StoreId], may_close: bool) -> Result<()> {
        let threads_max = if self.files.is_durable() {
            self.files.disk().parallel_syncs()
        } else {
            1
        };
        let threads = threads_max.min(stores.len() / STORES_PER_THREAD_MIN);
        let created = parallel::try_map("sync", threads, stores, |store| {
            self.sync_store(*store, may_close)
        })?;
        if created.contains(&true) && self.files.is_durable() {
            self.files.sync_dir().during("sync", self.files.dir())?;
        }
        Ok(())
    }

    /// Returns whether the store has created a file since its last sync.
    fn sync_store(&self, store: StoreId, may_close: bool) -> Result<bool> {
        let Some(held) = self.store(store) else {
            return Ok(false);
        };
        let mut writer = held.writer.lock();
        writer.sync(&self.files)?;
        if may_close {
            let share = held.accounting.lock().usage().live_bytes / CLOSED_FROM_DIVISOR;
            // Stores that grow alike must not all close their segments in the same flush.
            let limit = share.max(CLOSED_FROM_BYTES) / 16 * (16 + store.0 % 16);
            if limit < self.segment_bytes && writer.open_bytes() >= limit {
                writer.close(&self.files)?;
            }
        }
        Ok(writer.take_created())
    }
}
