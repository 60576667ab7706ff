//! The report of a definitions import.

use serde::{Deserialize, Serialize};

/// What an import of definitions did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImportReport {
    /// Objects that did not exist.
    pub created: Vec<ImportItem>,
    /// Objects that existed with other values.
    pub changed: Vec<ImportItem>,
    /// The number of objects that already were as defined.
    pub unchanged: u64,
    /// Objects that were not imported.
    pub skipped: Vec<ImportItem>,
    /// Objects that were imported without some setting, or that have no effect.
    pub warnings: Vec<ImportItem>,
}

/// An object in the report of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImportItem {
    /// `queue`, `operator_policy`, `topic_permissions` and so on.
    pub kind: String,
    /// The virtual host, for an object that is in one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    /// The name. Permissions have their user's name, parameters `COMPONENT/NAME`.
    pub name: String,
    /// Why it was skipped, or the warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
