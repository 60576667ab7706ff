//! Decides which blank files are errors.
//!
//! A file that was already blank when its contents were last applied is a placeholder. Any other
//! may have lost its contents, and must not remove what is in effect. At a start the earlier
//! contents are unknown, so no file counts as a placeholder.

use std::path::PathBuf;

use broker_core::Metadata;
use settings::{BlankFile, FileKind, LoadedSettings, PolicyFiles, Settings};

/// What is known about the blank files of a running broker.
pub(super) struct BlankFiles {
    /// The files of the configuration in effect.
    configuration: Vec<PathBuf>,
    /// The blank ones among them.
    blank_configuration: Vec<BlankFile>,
}

impl BlankFiles {
    pub(super) fn new(loaded: &LoadedSettings) -> Self {
        Self {
            configuration: loaded.files.clone(),
            blank_configuration: loaded.blank_files.clone(),
        }
    }

    /// Returns the blank files of the configuration in effect.
    pub(super) fn of_configuration(&self) -> &[BlankFile] {
        &self.blank_configuration
    }

    /// Returns an error for each file of the configuration that has become blank.
    pub(super) fn check_configuration(&self, loaded: &LoadedSettings) -> Vec<String> {
        let blank = loaded.blank_files.iter();
        blank
            .filter(|file| self.configuration.contains(&file.path))
            .filter(|file| !self.blank_configuration.contains(file))
            .map(ToString::to_string)
            .collect()
    }

    /// Records a configuration that is now in effect. Returns whether other files are blank now.
    pub(super) fn set_configuration(&mut self, loaded: &LoadedSettings) -> bool {
        let has_changed = self.blank_configuration != loaded.blank_files;
        self.configuration.clone_from(&loaded.files);
        self.blank_configuration.clone_from(&loaded.blank_files);
        has_changed
    }

    /// Accepts a set of policy files, unless a blank file may be why it lacks something that is stored.
    /// `placeholders` are the files that were blank when the set was last accepted.
    pub(super) fn accept_policies(
        &self,
        files: &PolicyFiles,
        placeholders: &mut Vec<BlankFile>,
        settings: &Settings,
        metadata: &Metadata,
    ) -> Result<(), Vec<String>> {
        let configuration = self.blank_configuration.iter();
        let configuration = configuration.filter(|file| file.kind == FileKind::Configuration);
        let blank: Vec<BlankFile> = configuration.chain(&files.blank_files).cloned().collect();
        // A blank configuration file matters only because it may have had `policies.path`.
        let has_path = settings.policies.path.is_some();
        let errors: Vec<String> = blank
            .iter()
            .filter(|file| file.kind == FileKind::Policies || !has_path)
            .filter(|file| !placeholders.contains(file))
            .map(ToString::to_string)
            .collect();
        if !errors.is_empty() && files.state.removes_any(metadata) {
            return Err(errors);
        }
        *placeholders = blank;
        Ok(())
    }
}
