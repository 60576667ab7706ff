//! A file of lines that is rotated by size.

use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;

/// Records name the users and addresses of all vhosts, so other local users may not read them.
const FILE_MODE: u32 = 0o640;

pub(super) struct RotatingFile {
    pub(super) path: PathBuf,
    pub(super) bytes_max: u64,
    pub(super) files_kept: u32,
}

impl RotatingFile {
    /// Appends whole lines and syncs them. Rotates first if they do not fit.
    pub(super) fn append(&self, lines: &[u8]) -> io::Result<()> {
        let mut file = self.open()?;
        let mut len = file.metadata()?.len();
        if len > 0 && len + lines.len() as u64 > self.bytes_max {
            self.rotate()?;
            (file, len) = (self.open()?, 0);
        }
        let written = file.write_all(lines).and_then(|()| file.sync_data());
        if written.is_err() {
            // The batch counts as dropped, so no part of it should stay.
            let _ = file.set_len(len);
        }
        written
    }

    /// Opens the file. Each batch does, so another program may move or delete it at any time.
    pub(super) fn open(&self) -> io::Result<File> {
        let path = &self.path;
        // Rotation would rename a link or a device, and opening a pipe could block.
        if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(FILE_MODE)
            .open(path)?;
        // A crash may have left an incomplete line, which must not spoil the next one.
        if let Some(last) = file.metadata()?.len().checked_sub(1) {
            let mut byte = [0];
            file.read_exact_at(&mut byte, last)?;
            if byte != *b"\n" {
                file.write_all(b"\n")?;
            }
        }
        Ok(file)
    }

    fn rotate(&self) -> io::Result<()> {
        for number in (1..self.files_kept).rev() {
            match fs::rename(self.path_with(number), self.path_with(number + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        fs::rename(&self.path, self.path_with(1))
    }

    /// Returns the path with a dot and this suffix.
    pub(super) fn path_with(&self, suffix: impl Display) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(format!(".{suffix}"));
        name.into()
    }
}
