//! Releases items, and removes the segments that have no live item left.

use std::sync::atomic::Ordering;
use std::{io, mem};

use super::{SegmentKey, SegmentStore};
use crate::error::{IoContext, Result};
use crate::journal::pool::Pool;
use crate::location::{Location, StoreId};
use crate::loss::LostFile;

impl SegmentStore {
    /// Marks the items as dead. It only updates counters, so it may be called under the owner's
    /// locks. The background thread removes segments that have no live item left.
    pub fn release(&self, store: StoreId, dead: &[Location]) {
        let Some(held) = self.store(store) else {
            return;
        };
        let mut account = held.accounting.lock();
        let emptied = dead
            .iter()
            .filter(|location| account.release_item(location.segment, location.len.into()));
        let emptied: Vec<SegmentKey> = emptied.map(|location| (store, location.segment)).collect();
        self.queue_compaction_if_needed(store, &mut account);
        drop(account);
        self.queue_removal(emptied);
    }

    /// Marks all items of the store as dead. As cheap as `release`.
    pub fn drop_store(&self, store: StoreId) {
        let Some(held) = self.store(store) else {
            return;
        };
        let segments = held.accounting.lock().release_all();
        self.queue_removal(
            segments
                .into_iter()
                .map(|segment| (store, segment))
                .collect(),
        );
    }

    pub(super) fn queue_removal(&self, dead: Vec<SegmentKey>) {
        if dead.is_empty() {
            return;
        }
        self.dead.lock().extend(dead);
        self.notifier.notify();
    }

    /// Marks the segments that died since the last call as pending deletes, and returns them. They
    /// no longer count towards compaction.
    pub(crate) fn take_dead(&self) -> Vec<SegmentKey> {
        let mut dead = mem::take(&mut *self.dead.lock());
        dead.retain(|(store, segment)| {
            self.store(*store)
                .is_some_and(|held| held.accounting.lock().mark_pending_delete(*segment))
        });
        dead
    }

    /// Takes those of the segments that are still pending deletes out of the manifest, with one
    /// save.
    pub(crate) fn unlist(&self, keys: &[SegmentKey]) -> Result<()> {
        let Some(manifest) = self.files.manifest() else {
            return Ok(());
        };
        for key in keys {
            let Some(held) = self.store(key.0) else {
                continue;
            };
            // Under the accounting lock, so that a segment that gets a new item later is listed
            // again.
            let account = held.accounting.lock();
            if account.is_pending_delete(key.1) {
                manifest.forget_segment(*key);
            }
        }
        manifest.save_if_listed(keys)
    }

    /// Removes a segment that is a pending delete. An adopted file is returned to the journal's
    /// pool if the pool can use it.
    pub(crate) fn remove(
        &self,
        key: SegmentKey,
        journal: Option<&Pool>,
        is_urgent: &dyn Fn() -> bool,
    ) -> Result<()> {
        let Some(held) = self.store(key.0) else {
            return Ok(());
        };
        let mut writer = held.writer.lock();
        let (is_pending_delete, is_adopted) = {
            let account = held.accounting.lock();
            (account.is_pending_delete(key.1), account.is_adopted(key.1))
        };
        // The open segment may have received new items since it was marked.
        if !is_pending_delete {
            return Ok(());
        }
        // While the writer lock is held, no other thread can list the segment again.
        self.unlist(&[key])?;
        writer.forget(key.1);
        self.files.forget(key);
        let path = self.files.path(key);
        let recycler = journal.filter(|_| is_adopted && !self.files.is_damaged(key));
        if !recycler.map_or(Ok(false), |journal| journal.recycle_segment(&path))? {
            match self.files.disk().remove_gradually(&path, is_urgent) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.during("remove", &path)?,
            }
        }
        let mut account = held.accounting.lock();
        account.remove(key.1);
        self.files.damaged.remove(LostFile::Segment(key.0, key.1));
        if account.is_empty() {
            // A thread that waits for this writer sees the flag and looks the store up again.
            writer.retired = true;
            drop(account);
            let newest = key.1.max(writer.next_sequence() - 1);
            self.used_sequences.lock().record(key.0, newest);
            self.stores.lock().remove(&key.0);
            self.store_count.fetch_sub(1, Ordering::Relaxed);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use super::*;
    use crate::disk::RealDisk;
    use crate::location::Tier;
    use crate::options::Options;
    use crate::segment::Item;

    #[test]
    fn release_does_not_wait_for_the_removal_of_other_segments() -> Result<()> {
        let dir = tempfile::tempdir().expect("a folder");
        let (disk, options) = (Arc::new(RealDisk), Options::default());
        let segments = SegmentStore::open(
            disk,
            dir.path(),
            Tier::Durable,
            &options,
            Arc::default(),
            None,
        )?;
        let (store, body) = (StoreId(1), vec![0; 2 << 20]);
        let item = Item {
            id: 1,
            attributes: 0,
            parts: &[&body],
        };
        let locations = segments.append(store, &[item])?;
        segments.sync(&[store])?;
        segments.release(store, &locations);
        let was_locked = Cell::new(None);
        segments.remove(segments.take_dead()[0], None, &|| {
            was_locked.set(Some(
                segments.dead.is_locked() || segments.stores.is_locked(),
            ));
            true
        })?;
        assert_eq!(was_locked.get(), Some(false));
        Ok(())
    }
}
