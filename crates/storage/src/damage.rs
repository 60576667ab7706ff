//! Damaged byte ranges of a file, and the state with which a check collects them.

use std::path::{Path, PathBuf};

use bytes::Bytes;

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
