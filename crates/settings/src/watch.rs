//! Detects changes to files from their metadata, without reading them.
//!
//! Symbolic links are followed, because Kubernetes updates a mounted directory by replacing a link.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::load;
use crate::policy_files;

/// The metadata of a set of files at one moment. Equal fingerprints mean that nothing was written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint(Vec<(PathBuf, Option<FileStamp>)>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    device: u64,
    inode: u64,
    bytes: u64,
    mtime: (i64, i64),
    ctime: (i64, i64),
}

impl Fingerprint {
    /// Returns the fingerprint of these files.
    pub fn of_files<'a>(files: impl IntoIterator<Item = &'a Path>) -> Self {
        Self(
            files
                .into_iter()
                .map(|path| (path.to_owned(), stamp(path)))
                .collect(),
        )
    }

    /// Returns the fingerprint of a configuration file and its `conf.d`.
    pub fn of_configuration(file: &Path) -> Self {
        let files = load::config_files(file, &mut Vec::new());
        Self::of_files(files.iter().map(PathBuf::as_path))
    }

    /// Returns the fingerprint of a policy file or a directory of policy files.
    pub fn of_policies(path: &Path) -> Self {
        let files = policy_files::files_of(path, &mut Vec::new());
        Self::of_files(files.iter().map(PathBuf::as_path))
    }
}

fn stamp(path: &Path) -> Option<FileStamp> {
    let found = std::fs::metadata(path).ok()?;
    Some(FileStamp {
        device: found.dev(),
        inode: found.ino(),
        bytes: found.size(),
        mtime: (found.mtime(), found.mtime_nsec()),
        ctime: (found.ctime(), found.ctime_nsec()),
    })
}
