//! Policies, parameters and limits.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A policy or an operator policy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Policy {
    /// Its vhost.
    pub vhost: String,
    /// Its name.
    pub name: String,
    /// A regular expression that may match anywhere in the name.
    pub pattern: String,
    /// What it applies to.
    #[serde(rename = "apply-to")]
    pub apply_to: String,
    /// Policy keys and their values.
    pub definition: Value,
    /// Of the matching policies, the one with the highest priority applies.
    pub priority: Value,
    /// `file` if the policy is defined in a policy file; it can then be changed only there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Whether it sets only its own keys, over the other policies. A value of `null` then unsets a key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub additive: bool,
    /// When the broker deletes it, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
}

/// A runtime parameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Parameter {
    /// The value.
    pub value: Value,
    /// Its vhost.
    pub vhost: String,
    /// The component that it belongs to.
    pub component: String,
    /// Its name.
    pub name: String,
    /// `file` for a shovel or an upstream that a file defines. Only `file_links=true` lists those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
}

/// A global runtime parameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct GlobalParameter {
    /// Its name.
    pub name: String,
    /// The value.
    pub value: Value,
}

/// The limits of a virtual host or a user. Only one of `vhost` and `user` is present.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Limits {
    /// Virtual host name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    /// User name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Limits by name; a negative value means no limit.
    pub value: BTreeMap<String, i64>,
}
