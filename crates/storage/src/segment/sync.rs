//! Syncs the open segments of many stores at once.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use super::SegmentStore;
use crate::error::{IoContext, Result};
use crate::location::StoreId;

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
        let (next, has_created) = (AtomicUsize::new(0), AtomicBool::new(false));
        let work = || {
            while let Some(store) = stores.get(next.fetch_add(1, Ordering::Relaxed)) {
                has_created.fetch_or(self.sync_store(*store, may_close)?, Ordering::Relaxed);
            }
            Ok(())
        };
        let threads = self
            .files
            .disk()
            .parallel_syncs()
            .min(stores.len() / STORES_PER_THREAD_MIN);
        thread::scope(|scope| {
            // If a thread cannot be started, the others do its share.
            let start = |_| {
                thread::Builder::new()
                    .name("sync".to_owned())
                    .spawn_scoped(scope, work)
                    .ok()
            };
            let others = Vec::from_iter(
                (1..threads)
                    .filter(|_| self.files.is_durable())
                    .map_while(start),
            );
            let own: Result<()> = work();
            let results = others
                .into_iter()
                .map(|other| other.join().unwrap_or_else(|panic| resume_unwind(panic)));
            results.fold(own, Result::and)
        })?;
        if has_created.into_inner() && self.files.is_durable() {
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
