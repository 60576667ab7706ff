//! Previews of an import and of a policy change.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::consequence::{ChangePreview, Consequence};
use crate::import::{ImportItem, ImportReport};

/// What an import of definitions would do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ImportPlan {
    /// The report of the import, if the objects in `errors` were left out.
    #[serde(flatten)]
    pub report: ImportReport,
    /// The objects that would be refused, and so would stop the import.
    pub errors: Vec<ImportItem>,
    /// The current and the new values of the objects that would change.
    pub differences: Vec<ChangedDefinition>,
    /// What the import would do to messages.
    #[serde(flatten)]
    pub preview: ChangePreview,
}

/// An existing object that an import would change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangedDefinition {
    /// Its list in the definitions, such as `policies`.
    pub list: String,
    /// The fields that identify it, separated by spaces.
    pub item: String,
    /// The fields that would change.
    pub fields: Vec<ChangedValue>,
}

/// A value before and after a change. `null` stands for no value, or for the default.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ChangedValue {
    /// The name of the field or the setting.
    pub field: String,
    /// The current value.
    pub from: Value,
    /// The new value.
    pub to: Value,
}

/// What setting or deleting a policy would do. Objects are sorted by name, and lists may be shortened.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PolicyPlan {
    /// The number of queues that would change.
    pub queue_count: usize,
    /// Those queues.
    pub queues: Vec<PlannedChange>,
    /// The number of exchanges that would change.
    pub exchange_count: usize,
    /// Those exchanges.
    pub exchanges: Vec<PlannedChange>,
    /// The number of objects that the policy matches, but for which another takes precedence.
    pub overridden_count: usize,
    /// Those objects.
    pub overridden: Vec<OverriddenMatch>,
    /// The number of consequences.
    pub consequence_count: usize,
    /// Those consequences, with the losses first and then the warnings.
    pub consequences: Vec<Consequence>,
    /// If the change has losses, the value of the option `consent` that accepts them, and no others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<String>,
}

/// A queue or an exchange that a policy change would affect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PlannedChange {
    /// Its name.
    pub name: String,
    /// Its policy.
    pub policy: PolicyNames,
    /// Its operator policy.
    pub operator_policy: PolicyNames,
    /// The effective settings of a queue that would change.
    pub values: Vec<ChangedValue>,
}

/// The policy that applies to an object before and after a change; `null` if there is none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PolicyNames {
    /// The current policy.
    pub from: Option<String>,
    /// The new policy.
    pub to: Option<String>,
}

/// An object that a policy matches without applying to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OverriddenMatch {
    /// `queue` or `exchange`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// The policy that takes precedence.
    pub policy: String,
}
