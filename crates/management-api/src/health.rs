//! Health checks.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The result of a health check. Fields that do not apply to the check are absent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Health {
    /// `ok` or `failed`.
    pub status: String,
    /// Why it failed, or why it cannot fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Alarms in effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alarms: Option<Vec<Alarm>>,
    /// The port that was checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// Ports with an active listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ports: Option<Vec<u16>>,
    /// Protocols with an active listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocols: Option<Vec<String>>,
    /// The port, or the list of protocols, without an active listener.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<Value>,
    /// Queues that caused the check to fail.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<Vec<Value>>,
    /// Vhosts that are down.
    #[serde(rename = "virtual-hosts", skip_serializing_if = "Option::is_none")]
    pub vhosts: Option<Vec<String>>,
    /// Certificates that expire within the given period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expired: Option<Vec<Value>>,
}

/// A resource alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Alarm {
    /// Node name.
    pub node: String,
    /// `memory`, `disk` (free space), `store` (`storage.store_limit`) or `temp`
    /// (`storage.temp_limit`).
    pub resource: String,
}

impl Health {
    /// Returns the result of a check that passed.
    pub fn ok() -> Self {
        Self {
            status: "ok".into(),
            ..Self::default()
        }
    }

    /// Returns the result of a check that failed for `reason`.
    pub fn failed(reason: impl Into<String>) -> Self {
        Self {
            status: "failed".into(),
            reason: Some(reason.into()),
            ..Self::default()
        }
    }
}
