//! Verifies and replaces the checkpoint file of a running storage.

use std::sync::Arc;

use parking_lot::RwLockUpgradableReadGuard;

use super::{CheckpointFile, Checkpoints, NAME, verify};
use crate::error::Result;
use crate::location::StoreId;
use crate::loss::LostFile;
use crate::uncached::UncachedDisk;

impl Checkpoints {
    /// Verifies the sets that are durable now, unless the file is rewritten meanwhile.
    pub(crate) fn scrub(&self, disk: &Arc<UncachedDisk>) -> Result<()> {
        // This lock waits for a rewrite, which replaces the file before the state.
        let current = || {
            let state = self.state.upgradable_read();
            (Arc::clone(&state.file), state.bytes)
        };
        let (before, bytes) = current();
        let path = self.dir.join(NAME);
        let verified = disk
            .open(&path, bytes)
            .and_then(|file| verify(&*file, &path, bytes));
        if Arc::ptr_eq(&before, &current().0) {
            verified
        } else {
            Ok(())
        }
    }

    /// Returns the stores whose last checkpoint or appendix cannot be read, in order.
    pub(crate) fn unreadable_stores(&self) -> Vec<StoreId> {
        let mut stores = self.stores();
        stores.sort_unstable();
        stores.retain(|store| self.get(*store).is_err());
        stores
    }

    /// Rewrites a damaged file. It stays damaged if a live entry cannot be read.
    pub(crate) fn replace_damaged(&self) -> Result<()> {
        if self.rewrite_if_readable(&mut self.state.upgradable_read())? {
            self.manifest.damaged.remove(LostFile::Checkpoints);
        }
        Ok(())
    }

    /// Rewrites the file, or marks it as damaged and returns false.
    pub(super) fn rewrite_if_readable(
        &self,
        state: &mut RwLockUpgradableReadGuard<'_, CheckpointFile>,
    ) -> Result<bool> {
        match self.rewrite(state) {
            Err(error)
                if error
                    .damaged_path()
                    .is_some_and(|path| path.ends_with(NAME)) =>
            {
                self.manifest.damaged.insert(LostFile::Checkpoints, &error);
                Ok(false)
            }
            rewritten => rewritten.map(|()| true),
        }
    }
}
