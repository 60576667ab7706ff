//! The files that the broker keeps in the data directory, in addition to those of `storage`.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

/// The node's number and its cluster's id.
pub(crate) const IDENTITY: &str = "identity.json";
/// The last known addresses of the other nodes.
pub(crate) const PEERS: &str = "peers.json";
/// Marks a member that may have lost log entries that it had acknowledged. The next start logs that
/// in every replica group, and then removes the marker.
pub(crate) const RESTORED: &str = "restored";
/// Marks a restore that has not finished.
pub(crate) const RESTORING: &str = "restoring";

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
    let removed = match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    };
    removed.or_else(|error| match error.kind() {
        ErrorKind::NotFound => Ok(()),
        _ => Err(error),
    })
}
