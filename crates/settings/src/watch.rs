//! Detects changes to files from their metadata, without reading them.
//!
//! Symbolic links are followed, because Kubernetes updates a mounted directory by replacing a link.
//! `notify::PollWatcher` compares neither inodes nor change times, so it would have to read every
//! file at each poll to notice such a swap. It also reports a file that is still being written.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::load;
use crate::policy_files;
use crate::sections::Settings;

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

    /// Returns the fingerprint of the files beside a configuration file that are the default of a
    /// path which `settings` lacks, such as a `shovels.yaml` that was created after the last load.
    pub fn of_new_defaults(file: &Path, settings: &Settings) -> Self {
        let [policy_file, short_policy_file, policy_directory] = load::POLICIES_DEFAULTS;
        let defaults = [
            (&settings.policies.path, policy_file),
            (&settings.policies.path, short_policy_file),
            (&settings.policies.path, policy_directory),
            (&settings.shovels.path, load::SHOVELS_DEFAULT),
            (&settings.federation.path, load::FEDERATION_DEFAULT),
        ];
        let files: Vec<PathBuf> = defaults
            .into_iter()
            .filter(|(configured, _)| configured.is_none())
            .map(|(_, name)| file.with_file_name(name))
            .filter(|path| path.exists())
            .collect();
        Self::of_files(files.iter().map(PathBuf::as_path))
    }

    /// Returns the fingerprint of a policy file or a directory of policy files.
    pub fn of_policies(path: &Path) -> Self {
        let files = policy_files::policy_paths(path);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Sources;

    #[test]
    fn a_default_file_is_new_until_the_settings_are_loaded_again() {
        for name in ["policies.yaml", "shovels.yaml", "federation.yaml"] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let file = dir.path().join("broker.yaml");
            std::fs::write(&file, "log:\n  level: warn\n").expect("written");
            let sources = Sources {
                file: Some(file.clone()),
                ..Sources::default()
            };
            let loaded = || load::load(&sources).expect("valid settings").settings;
            let has_new = |settings: &Settings| {
                Fingerprint::of_new_defaults(&file, settings) != Fingerprint::default()
            };
            let before = loaded();
            assert!(!has_new(&before), "{name}");
            std::fs::write(dir.path().join(name), "").expect("written");
            assert!(has_new(&before), "{name}");
            assert!(!has_new(&loaded()), "{name}");
        }
    }
}
