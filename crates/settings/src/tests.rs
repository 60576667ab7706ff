//! Tests of a complete load: the precedence of layers and the text of every error.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::*;

mod compatibility;
mod errors;
mod layers;
mod reference_file;

/// A temporary directory with configuration files.
struct ConfigDir(TempDir);

impl ConfigDir {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    fn with(self, name: &str, text: &str) -> Self {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a parent directory")).expect("a directory");
        fs::write(path, text).expect("file written");
        self
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn sources(&self) -> Sources {
        Sources {
            file: Some(self.path("broker.yaml")),
            ..Sources::default()
        }
    }
}

fn set(assignment: &str) -> Assignment {
    Assignment::Set(assignment.to_owned())
}

fn variable(name: &str, value: &str) -> (OsString, OsString) {
    (name.into(), value.into())
}

fn load_text(text: &str) -> Result<Settings, SettingsError> {
    let dir = ConfigDir::new().with("broker.yaml", text);
    load(&dir.sources()).map(|loaded| loaded.settings)
}

/// Returns the error messages for one file, with the directory removed from its path.
fn error_text(text: &str) -> String {
    let dir = ConfigDir::new().with("broker.yaml", text);
    without_directory(
        &dir,
        &load(&dir.sources()).expect_err("the text has an error"),
    )
}

fn without_directory(dir: &ConfigDir, error: &SettingsError) -> String {
    let prefix = format!("{}/", dir.0.path().display());
    error.to_string().replace(&prefix, "")
}

fn error_text_of(sources: &Sources) -> String {
    load(sources)
        .expect_err("the sources have an error")
        .to_string()
}

fn reference_file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../config/broker.yaml")
}
