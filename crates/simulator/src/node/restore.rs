//! Runs `sluicemq restore`, which needs the real file system, and takes over its files.

use std::path::Path;
use std::{fs, io};

use broker::{RestoreAs, RestoreError};

use super::DATA_DIR;
use crate::environment::disk::DiskImage;
use crate::history::{self, Check};

/// Returns the restored data directory. It is empty if the backup has no data of the node, as the
/// error's advice has it.
pub(crate) fn restored_image(archive: &[u8], role: &RestoreAs) -> DiskImage {
    let mut image = DiskImage::new();
    if let Err(error) = restore_into(archive, role, &mut image) {
        history::violation(Check::Restore, format!("as {role:?}: {error}"));
    }
    image
}

fn restore_into(archive: &[u8], role: &RestoreAs, image: &mut DiskImage) -> io::Result<()> {
    // The random part of the name depends on the seed, which may run in two processes at once.
    let prefix = format!("sluicemq-simulator-{}-", std::process::id());
    let dir = tempfile::TempDir::with_prefix(prefix)?;
    match broker::restore(archive, dir.path(), role, false) {
        Ok(_) => read_files(dir.path(), Path::new(DATA_DIR), image),
        Err(RestoreError::NoSuchNode(_)) => Ok(()),
        Err(error) => Err(io::Error::other(error)),
    }
}

fn read_files(from: &Path, to: &Path, image: &mut DiskImage) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            read_files(&entry.path(), &name, image)?;
        } else {
            image.insert(name, fs::read(entry.path())?);
        }
    }
    Ok(())
}
