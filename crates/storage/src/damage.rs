//! Damaged byte ranges of a file, and the state with which a check collects them.

use std::path::{Path, PathBuf};

use bytes::Bytes;

/// A stretch that does not read back as written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The file.
    pub path: PathBuf,
    /// Where it begins.
    pub offset: u64,
    /// Where something begins that can be read again; the end of the file when nothing does.
    pub until: u64,
    /// What was expected there.
    pub what: &'static str,
}

/// What one file holds, for the walks of the other modules.
pub(crate) struct Walk<'a> {
    pub(crate) path: &'a Path,
    pub(crate) bytes: &'a Bytes,
    pub(crate) damage: &'a mut Vec<Damage>,
}

impl Walk<'_> {
    pub(crate) fn damaged(&mut self, offset: u64, until: Option<u64>, what: &'static str) {
        self.damage.push(Damage {
            path: self.path.to_path_buf(),
            offset,
            until: until.unwrap_or(self.bytes.len() as u64),
            what,
        });
    }
}
