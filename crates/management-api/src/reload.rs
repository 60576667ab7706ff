//! The status of the reloading of configuration and policy files.

use serde::{Deserialize, Serialize};

/// The result of loading the configuration and policy files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadStatus {
    /// The configuration.
    pub configuration: FilesStatus,
    /// Policy files.
    pub policies: FilesStatus,
    /// Why the current TLS certificates or keys are not in effect; empty if they are.
    #[serde(default)]
    pub certificate_faults: Vec<String>,
    /// Changed keys that take effect only after a restart.
    pub restart_needed: Vec<String>,
}

/// The result of loading one kind of file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilesStatus {
    /// The files in effect, in the order in which they are applied.
    pub files: Vec<String>,
    /// Number of successful loads.
    pub loads: u64,
    /// Number of failed loads.
    pub failures: u64,
    /// Errors in the current files; empty if they are in effect.
    pub faults: Vec<String>,
}

impl FilesStatus {
    /// Returns whether the current files loaded without errors and are in effect.
    pub fn is_good(&self) -> bool {
        self.faults.is_empty()
    }
}
