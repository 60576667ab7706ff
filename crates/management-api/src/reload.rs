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
    /// The sets of policy files that wait for consent. Each also has a fault in `policies`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaiting_consent: Vec<AwaitedConsent>,
}

/// A change of one set of policy files that is not applied, because it would destroy messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedConsent {
    /// The id for `PUT /policy-files/consent/{id}`. That of a named set starts with the name and a dot.
    pub id: String,
    /// A sentence for each of the first 100 losses.
    pub losses: Vec<String>,
    /// The number of all losses.
    pub loss_count: usize,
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
