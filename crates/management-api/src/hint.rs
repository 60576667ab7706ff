//! Descriptions of the policy keys and queue arguments, for forms.

use serde::{Deserialize, Serialize};

/// The settings that the broker knows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SettingHints {
    /// The keys of a policy's definition.
    pub policy_keys: Vec<SettingHint>,
    /// The arguments of a queue.
    pub queue_arguments: Vec<SettingHint>,
}

/// A policy key or a queue argument.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SettingHint {
    /// The key, or the argument with its prefix.
    pub name: String,
    /// What it does.
    pub description: String,
    /// `integer`, `number`, `boolean` or `string`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The smallest value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub minimum: Option<i64>,
    /// The largest value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maximum: Option<i64>,
    /// The values of a string that must be one of a few words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub choices: Option<Vec<String>>,
    /// `bytes` or `milliseconds`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// What supports it: `classic` queues, `quorum` queues, a `stream` or an `exchange`.
    pub applies_to: Vec<String>,
    /// Whether an operator policy can set it.
    pub operator_policy: bool,
    /// False if it is accepted only for compatibility.
    pub has_effect: bool,
}
