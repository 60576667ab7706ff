//! Damaged byte ranges of a file, and the state with which a check collects them.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::disk::Disk;
use crate::error::{IoContext, Result};

/// A byte range of a file that does not read back as it was written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The file.
    pub path: PathBuf,
    /// The offset of the first damaged byte.
    pub offset: u64,
    /// The offset at which readable data resumes, or the end of the file if there is none.
    pub until: u64,
    /// A description of the damage.
    pub what: &'static str,
}

/// The contents of the file that is being checked, and the list that collects its damage.
pub(crate) struct FileCheck<'a> {
    pub(crate) path: &'a Path,
    pub(crate) bytes: &'a Bytes,
    pub(crate) damage: &'a mut Vec<Damage>,
}

impl FileCheck<'_> {
    pub(crate) fn add_damage(&mut self, offset: u64, until: Option<u64>, what: &'static str) {
        self.damage.push(Damage {
            path: self.path.to_path_buf(),
            offset,
            until: until.unwrap_or(self.bytes.len() as u64),
            what,
        });
    }
}

/// Returns an unused name for a damaged file, which the storage ignores.
pub(crate) fn set_aside_path(disk: &dyn Disk, path: &Path) -> Result<PathBuf> {
    let mut number = 1_u64;
    loop {
        let target = path.with_added_extension(format!("set-aside-{number}"));
        match disk.open(&target) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(target),
            opened => opened.during("open", &target)?,
        };
        number += 1;
    }
}
