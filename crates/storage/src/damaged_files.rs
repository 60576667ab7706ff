//! The files of a running storage that are known to be damaged, until they are replaced.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::loss::LostFile;

/// No other lock is taken while this is locked.
#[derive(Debug, Default)]
pub(crate) struct DamagedFiles {
    files: Mutex<BTreeSet<LostFile>>,
    found: AtomicU64,
    replaced: AtomicU64,
}

impl DamagedFiles {
    /// Adds a file, and logs the reason if it is new.
    pub(crate) fn insert(&self, file: LostFile, why: &dyn Display) {
        let mut files = self.files.lock();
        if files.insert(file) {
            self.found.fetch_add(1, Ordering::Release);
            drop(files);
            tracing::error!(%why, "found a damaged file and started its repair; check the disk");
        }
    }

    /// Records that nothing depends on the file's old contents any more.
    pub(crate) fn remove(&self, file: LostFile) {
        let was_damaged = self.files.lock().remove(&file);
        self.replaced
            .fetch_add(was_damaged.into(), Ordering::Release);
    }

    /// Takes no lock while no file is damaged.
    pub(crate) fn contains(&self, file: LostFile) -> bool {
        self.replaced() != self.found.load(Ordering::Acquire) && self.files.lock().contains(&file)
    }

    pub(crate) fn list(&self) -> Vec<LostFile> {
        self.files.lock().iter().copied().collect()
    }

    /// Returns the number of files that were replaced since the start.
    pub(crate) fn replaced(&self) -> u64 {
        self.replaced.load(Ordering::Acquire)
    }
}
