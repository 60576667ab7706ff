//! What a queue has from additive policies, and from changes of its arguments, and the result of
//! retrying its messages.

use serde::{Deserialize, Serialize};

/// An additive policy that applies to a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AdditivePolicy {
    /// Its name.
    pub name: String,
    /// The key, if the policy is an override.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overrides: Option<String>,
    /// Its end time, in milliseconds since the epoch. It stays beyond that while its end would destroy
    /// stored messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// The entry of `policies` with which a policy file makes it permanent, as one line of YAML.
    pub yaml: String,
}

/// The response to `POST /api/queues/{vhost}/{queue}/retry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RetryResult {
    /// The number of messages that were waiting for a retry, and can be delivered now.
    pub retried: u64,
}

/// The connections with one user and one name that have declared a queue with its earlier arguments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EarlierDeclarations {
    /// The user.
    pub user: String,
    /// The back end that the user's name belongs to, such as `internal` or `ldap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_backend: Option<String>,
    /// The client-provided connection name, or else the client's IP address.
    pub client: String,
    /// The number of declarations.
    pub declarations: u64,
    /// When the last one arrived, in milliseconds since the epoch.
    pub last_at_ms: u64,
}
