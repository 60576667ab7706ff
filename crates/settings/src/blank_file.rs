//! Files that state nothing: they are empty, or have only white space, comments or a YAML null.
//!
//! A failed template run or an unfinished write leaves such a file, so it must not remove what is
//! in effect. It may also be a placeholder, so loading it is no error. The loaders list these
//! files, and the caller, which knows what is in effect, decides.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::link_file::LinkFile;

/// What a file is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// The configuration file, or a file of its `conf.d`.
    Configuration,
    /// A `rabbitmq.conf`, or a file that is read with it.
    RabbitMqConf,
    /// A policy file.
    Policies,
    /// A file of shovels or of upstreams.
    Links(LinkFile),
}

/// A file that states nothing. Its text says how to remove the file's contents on purpose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlankFile {
    /// The file.
    pub path: PathBuf,
    /// What it is for.
    pub kind: FileKind,
}

impl BlankFile {
    /// Describes the blank file at `path`.
    pub fn new(path: &Path, kind: FileKind) -> Self {
        Self {
            path: path.to_owned(),
            kind,
        }
    }
}

impl fmt::Display for BlankFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: the file is empty or has only comments, which removes nothing; restore it, or ",
            self.path.display()
        )?;
        match self.kind {
            FileKind::Configuration => f.write_str("write `{}` in it to set nothing"),
            FileKind::RabbitMqConf => f.write_str("restart the broker to drop its settings"),
            FileKind::Policies => f.write_str("write `vhosts: {}` in it to define no policies"),
            FileKind::Links(kind) => {
                let key = kind.key();
                write!(f, "write `{key}: []` in it to define no {key}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Sources, load, load_links, load_policies};

    #[test]
    fn every_loader_distinguishes_a_blank_file_from_an_explicitly_empty_one() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("file.yaml");
        let sources = Sources {
            file: Some(path.clone()),
            ..Sources::default()
        };
        let blank = ["", " \n\n", "\u{feff}", "# none\n", "---\n", "null", "~\n"];
        let cases = blank.map(|text| (text, true));
        for (text, is_blank) in cases.into_iter().chain([("{}", false)]) {
            std::fs::write(&path, text).expect("written");
            let listed = |kind| Vec::from_iter(is_blank.then(|| BlankFile::new(&path, kind)));
            let settings = load(&sources).expect("valid").blank_files;
            assert_eq!(settings, listed(FileKind::Configuration), "{text:?}");
            let policies = load_policies(&path).expect("valid").blank_files;
            assert_eq!(policies, listed(FileKind::Policies), "{text:?}");
            let links = load_links(LinkFile::Shovels, &path, |_| Vec::new()).expect("valid");
            assert_eq!(links.is_none(), is_blank, "{text:?}");
        }
    }

    #[test]
    fn a_rabbitmq_conf_without_statements_is_blank() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("rabbitmq.conf");
        let sources = Sources {
            rabbitmq_conf: Some(path.clone()),
            ..Sources::default()
        };
        for (text, count) in [("", 1), ("# none\n", 1), ("heartbeat = 5\n", 0)] {
            std::fs::write(&path, text).expect("written");
            let loaded = load(&sources).expect("valid");
            assert_eq!(loaded.blank_files.len(), count, "{text:?}");
        }
    }
}
