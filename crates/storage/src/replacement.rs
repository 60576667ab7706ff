//! Replaces a file atomically, and keeps a copy of the original.

use std::io::IoSlice;
use std::path::{Path, PathBuf};

use crate::damage::set_aside_path;
use crate::disk::{BLOCK_BYTES, Disk, read_full_at, remove_if_exists, write_all_at};
use crate::error::{IoContext, Result, is_media_error};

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
        write_beside(disk, path, new).map(|_| this)
    }

    pub(crate) fn commit(&self, disk: &dyn Disk) -> Result<()> {
        rename(disk, &prepared_path(&self.path), &self.path)
    }

    /// Puts the original back.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn undo(&self, disk: &dyn Disk) -> Result<()> {
        rename(disk, &self.original, &self.path)
    }
}

pub(crate) fn prepared_path(path: &Path) -> PathBuf {
    path.with_added_extension("new")
}

/// Writes the future contents of a file under a name that the storage ignores, and returns that.
pub(crate) fn write_beside(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<PathBuf> {
    let prepared = prepared_path(path);
    remove_if_exists(disk, &prepared).during("remove", &prepared)?;
    write_new(disk, &prepared, bytes).map(|()| prepared)
}

/// Reads a whole file, with zeros for the blocks that the device cannot read.
pub(crate) fn read_readable(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>> {
    let file = disk.open(path).during("open", path)?;
    let mut bytes = vec![0; file.len().during("stat", path)? as usize];
    if read_full_at(&*file, &mut bytes, 0).is_ok() {
        return Ok(bytes);
    }
    for (number, block) in (0..).zip(bytes.chunks_mut(BLOCK_BYTES as usize)) {
        match read_full_at(&*file, block, number * BLOCK_BYTES) {
            Err(error) if is_media_error(&error) => block.fill(0),
            read => read.map(drop).during_read(path)?,
        }
    }
    Ok(bytes)
}

/// Repeats `work` until it meets no read error. Each file with one is set aside, replaced by its
/// readable blocks and added to `replaced`. Checksums then show what is missing.
///
/// # Errors
/// Those of `work`, or a replacement cannot be written or read.
pub fn with_readable_files<T>(
    disk: &dyn Disk,
    replaced: &mut Vec<Replacement>,
    mut work: impl FnMut() -> Result<T>,
) -> Result<T> {
    loop {
        let result = work();
        let unreadable = result
            .as_ref()
            .err()
            .and_then(|error| error.unreadable_file());
        let is_new = |path: &&Path| replaced.iter().all(|file| file.path != *path);
        let Some(path) = unreadable.filter(is_new) else {
            return result;
        };
        write_beside(disk, path, &read_readable(disk, path)?)?;
        let (path, original) = (path.to_path_buf(), rename_aside(disk, path)?);
        let replacement = Replacement { path, original };
        replacement.commit(disk)?;
        replaced.push(replacement);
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

pub(crate) fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<()> {
    disk.rename(from, to).during("rename", from)?;
    sync_name(disk, to)
}

fn sync_name(disk: &dyn Disk, path: &Path) -> Result<()> {
    let dir = path.parent().unwrap_or(path);
    disk.sync_dir(dir).during("sync", dir)
}
