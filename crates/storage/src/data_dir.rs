//! The names of the subdirectories of a data directory, and the lock that keeps a second process
//! out of it.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::disk::{Disk, DiskLock};
use crate::error::{During, Result, StorageError};

pub(crate) const JOURNAL: &str = "journal";
pub(crate) const SEGMENTS: &str = "segments";
pub(crate) const PAGED: &str = "paged";
const LOCK: &str = "lock";
/// Longest wait for a process that was killed, and is not gone yet.
const LOCK_PATIENCE: Duration = Duration::from_secs(2);
const LOCK_RETRY_EVERY: Duration = Duration::from_millis(50);

/// Takes the folder for this process. One that was killed keeps it until the system has taken its memory back.
pub(crate) fn lock(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn DiskLock>> {
    let path = dir.join(LOCK);
    let patience_ends = Instant::now() + LOCK_PATIENCE;
    loop {
        match disk.lock(&path) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            locked => return locked.during("lock", &path),
        }
        if Instant::now() >= patience_ends {
            return Err(StorageError::Locked {
                dir: dir.to_path_buf(),
                lock: path,
            });
        }
        std::thread::sleep(LOCK_RETRY_EVERY);
    }
}
