//! The files that the broker keeps in the data directory, in addition to those of `storage`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use storage::{Disk, RealDisk};

use super::open_file::OpenFile;

/// The node's number and its cluster's id.
pub(crate) const IDENTITY: &str = "identity.json";
/// The last known addresses of the other nodes.
pub(crate) const PEERS: &str = "peers.json";
/// Marks a member that may have lost log entries that it had acknowledged. The next start logs that
/// in every replica group, and then removes the marker.
pub(crate) const RESTORED: &str = "restored";
/// Where the logs of a member ended at its last clean stop.
pub(crate) const LOG_ENDS: &str = "log-ends.json";
/// The damage for which an operator has accepted the loss of what no other node can supply.
pub(crate) const LOSS_ACCEPTED: &str = "loss-accepted";
/// Marks a restored node whose links to other brokers have yet to be paused.
pub(crate) const PAUSE_LINKS: &str = "pause-links";
/// Marks a restore that has not finished.
pub(crate) const RESTORING: &str = "restoring";

/// The data directory of a running node, on its [`Disk`]. Restore and repair rearrange whole
/// directories, and use the functions below on the local file system instead.
#[derive(Clone, Debug)]
pub(crate) struct DataDir {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl DataDir {
    pub(crate) fn new(disk: Arc<dyn Disk>, path: &Path) -> Self {
        let path = path.to_owned();
        Self { disk, path }
    }

    /// Returns a directory of the local file system.
    pub(crate) fn local(path: &Path) -> Self {
        Self::new(Arc::new(RealDisk), path)
    }

    /// Returns the path of a file in the directory.
    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        let names = self.disk.list(&self.path);
        names.is_ok_and(|names| names.iter().any(|found| found == name))
    }

    pub(crate) fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        OpenFile::new(self.disk.open(&self.join(name))?).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Replaces a file atomically and durably. Callers must not write the same file concurrently.
    pub(crate) fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let path = self.join(name);
        let temporary = path.with_extension("tmp");
        ignore_not_found(self.disk.remove(&temporary))?;
        let file = self.disk.create(&temporary)?;
        OpenFile::new(Arc::clone(&file)).write_all(bytes)?;
        file.sync()?;
        self.disk.rename(&temporary, &path)?;
        self.disk.sync_dir(&self.path)
    }

    /// Removes a file durably, if it exists.
    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        ignore_not_found(self.disk.remove(&self.join(name)))?;
        self.disk.sync_dir(&self.path)
    }

    /// Creates a file without a name, which is freed when it is dropped or the process ends.
    pub(crate) fn temporary_file(&self) -> io::Result<OpenFile> {
        self.disk.create_unnamed(&self.path).map(OpenFile::new)
    }
}

/// Creates an empty marker file, durably.
pub(crate) fn create_marker(dir: &Path, marker: &str) -> io::Result<()> {
    File::create(dir.join(marker))?.sync_all()?;
    sync(dir)
}

/// Removes a marker file, durably.
pub(crate) fn remove_marker(dir: &Path, marker: &str) -> io::Result<()> {
    remove(&dir.join(marker))?;
    sync(dir)
}

/// Syncs a directory, which makes its entries durable.
pub(crate) fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Removes a file or a directory tree, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    ignore_not_found(if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    })
}

fn ignore_not_found(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| match error.kind() {
        ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_although_an_earlier_attempt_left_its_temporary_file() {
        let path = tempfile::tempdir().unwrap();
        let dir = DataDir::local(path.path());
        fs::write(dir.join("peers.tmp"), "an interrupted write").unwrap();
        dir.replace(PEERS, b"new").unwrap();
        assert_eq!(dir.read(PEERS).unwrap(), b"new");
        assert!(dir.contains(PEERS) && !dir.contains("peers.tmp"));
        dir.remove(PEERS).unwrap();
        assert_eq!(dir.read(PEERS).unwrap_err().kind(), ErrorKind::NotFound);
    }
}
