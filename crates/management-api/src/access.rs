//! Users and their permissions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct User {
    /// Name.
    pub name: String,
    /// Base64 of the salt and hash; empty if the user has no password.
    pub password_hash: String,
    /// The hashing algorithm, under RabbitMQ's name for it.
    pub hashing_algorithm: String,
    /// Tags, which determine the user's access to the HTTP API.
    pub tags: Vec<String>,
    /// Limits by name: `max-connections`, `max-channels` and SluiceMQ's own.
    pub limits: BTreeMap<String, i64>,
}

/// The authenticated user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WhoAmI {
    /// Name.
    pub name: String,
    /// Tags.
    pub tags: Vec<String>,
    /// Whether the user is in the broker's internal user database.
    pub is_internal_user: bool,
    /// With `permissions=true`, which of `configure`, `write` and `read` the user has on the queue or the
    /// exchange of the query. Without one, those that the user may have on any name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Vec<String>>,
}

/// A user's permissions in a virtual host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Permission {
    /// User name.
    pub user: String,
    /// Virtual host.
    pub vhost: String,
    /// Regular expression for the resources that the user may configure.
    pub configure: String,
    /// Regular expression for the resources that the user may write to.
    pub write: String,
    /// Regular expression for the resources that the user may read from.
    pub read: String,
}

/// A user's topic permissions on an exchange.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TopicPermission {
    /// User name.
    pub user: String,
    /// Virtual host.
    pub vhost: String,
    /// Exchange name.
    pub exchange: String,
    /// Regular expression for the routing keys that the user may publish with.
    pub write: String,
    /// Regular expression for the routing keys that the user may bind with.
    pub read: String,
}
