//! Replaces a file atomically, and keeps a copy of the original.

use std::io::{ErrorKind, IoSlice};
use std::path::{Path, PathBuf};

use crate::damage::set_aside_path;
use crate::disk::{Disk, write_all_at};
use crate::error::{IoContext, Result};

/// A file with a repaired version.
#[derive(Debug)]
pub struct Replacement {
    /// The file.
    pub path: PathBuf,
    /// The copy of its damaged contents.
    pub original: PathBuf,
}

impl Replacement {
    /// Writes both versions beside the file.
    pub(crate) fn prepare(disk: &dyn Disk, path: &Path, old: &[u8], new: &[u8]) -> Result<Self> {
        let this = Self {
            path: path.to_path_buf(),
            original: copy_aside(disk, path, old)?,
        };
        let prepared = this.prepared();
        match disk.remove(&prepared) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.during("remove", &prepared)?,
        }
        write_new(disk, &prepared, new).map(|()| this)
    }

    pub(crate) fn commit(&self, disk: &dyn Disk) -> Result<()> {
        rename(disk, &self.prepared(), &self.path)
    }

    /// Puts the original back.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn undo(&self, disk: &dyn Disk) -> Result<()> {
        rename(disk, &self.original, &self.path)
    }

    fn prepared(&self) -> PathBuf {
        self.path.with_added_extension("new")
    }
}

/// Renames a file to `NAME.set-aside-N`, and returns that path.
///
/// # Errors
/// The directory cannot be written.
pub fn rename_aside(disk: &dyn Disk, path: &Path) -> Result<PathBuf> {
    let target = set_aside_path(disk, path)?;
    rename(disk, path, &target).map(|()| target)
}

/// Writes a file's bytes to `NAME.set-aside-N`. A hard link would make a journal file look adopted.
pub(crate) fn copy_aside(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<PathBuf> {
    let copy = set_aside_path(disk, path)?;
    write_new(disk, &copy, bytes).map(|()| copy)
}

fn write_new(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<()> {
    let file = disk.create(path).during("create", path)?;
    write_all_at(&*file, &mut [IoSlice::new(bytes)], 0).during("write", path)?;
    file.sync().during("sync", path)?;
    sync_name(disk, path)
}

fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<()> {
    disk.rename(from, to).during("rename", from)?;
    sync_name(disk, to)
}

fn sync_name(disk: &dyn Disk, path: &Path) -> Result<()> {
    let dir = path.parent().unwrap_or(path);
    disk.sync_dir(dir).during("sync", dir)
}
