//! Describes a file that holds less than the manifest requires.

use std::fmt;
use std::path::PathBuf;

use crate::location::{FileId, StoreId};

/// A file that was deleted, truncated or replaced by an older copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loss {
    /// Where the file belongs.
    pub path: PathBuf,
    /// Which file it is.
    pub file: LostFile,
    /// What happened to it.
    pub kind: LossKind,
}

/// The role of a lost file in the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LostFile {
    /// The segment of a store with this sequence number.
    Segment(StoreId, u32),
    /// A journal file.
    Journal(FileId),
    /// The checkpoint file.
    Checkpoints,
    /// Both copies of the manifest, so that other losses cannot be detected.
    Manifest,
}

/// What is wrong with a lost file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LossKind {
    /// It does not exist.
    Missing,
    /// It is shorter than it was.
    Truncated {
        /// Its length.
        bytes: u64,
        /// The least length that it must have.
        expected_bytes: u64,
    },
    /// It lacks what was last written to it.
    Outdated,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        match self.kind {
            _ if self.file == LostFile::Manifest => {
                write!(f, "{path} and its second copy are missing or damaged")
            }
            LossKind::Missing => write!(f, "{path} is missing"),
            LossKind::Truncated {
                bytes,
                expected_bytes,
            } => write!(f, "{path} has only {bytes} of {expected_bytes} bytes"),
            LossKind::Outdated => write!(f, "{path} is truncated or is an older copy"),
        }
    }
}

/// Names the first loss and counts the others.
pub(crate) fn summary(losses: &[Loss]) -> String {
    match losses {
        [] => String::new(),
        [only] => only.to_string(),
        [first, others @ ..] => format!("{first} (and {} more)", others.len()),
    }
}
