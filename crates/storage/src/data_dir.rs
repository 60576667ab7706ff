//! The names of the subdirectories of a data directory, and the lock that keeps a second process
//! out of it.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::disk::{Disk, DiskLock};
use crate::error::{IoContext, Result, StorageError};

pub(crate) const JOURNAL: &str = "journal";
pub(crate) const SEGMENTS: &str = "segments";
pub(crate) const PAGED: &str = "paged";
const LOCK: &str = "lock";
/// How long to wait for the lock of a killed process that has not exited yet.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const LOCK_RETRY_EVERY: Duration = Duration::from_millis(50);

/// Locks the directory for this process. A killed process keeps its lock until the kernel has
/// reclaimed its memory, so this retries for a while.
pub(crate) fn lock(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn DiskLock>> {
    let path = dir.join(LOCK);
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match disk.lock(&path) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            locked => return locked.during("lock", &path),
        }
        if Instant::now() >= deadline {
            return Err(StorageError::Locked {
                dir: dir.to_path_buf(),
                lock: path,
            });
        }
        std::thread::sleep(LOCK_RETRY_EVERY);
    }
}
