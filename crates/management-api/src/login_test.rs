//! The request and the result of `POST /api/auth/test`, which explains a login.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The path below `/api`.
pub const LOGIN_TEST_ROUTE: &str = "/auth/test";

/// A login to try. It needs a `username`, a `token`, or both.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LoginTest {
    /// The user name. Without a password or a token, the login is tried as if a client certificate
    /// had proven the name.
    pub username: Option<String>,
    /// The password.
    pub password: Option<String>,
    /// An access token, in place of the password.
    pub token: Option<String>,
    /// The client's IP address; by default that of this request.
    pub address: Option<String>,
    /// The virtual host to check access to, and that `queue` and `exchange` are in. If it is not
    /// given, every virtual host is checked, and `queue` and `exchange` are in `/`.
    pub vhost: Option<String>,
    /// A queue to check the three permissions on. It need not exist.
    pub queue: Option<String>,
    /// An exchange to check the three permissions on. It need not exist.
    pub exchange: Option<String>,
    /// A key to check publishing and binding with, if `exchange` is an existing topic exchange.
    pub routing_key: Option<String>,
}

impl fmt::Debug for LoginTest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginTest")
            .field("username", &self.username)
            .finish_non_exhaustive()
    }
}

/// What the back ends of the node that received the request answered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LoginReport {
    /// Whether a client could log in like this.
    pub accepted: bool,
    /// Why not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The answers of the back ends, in the order in which they were asked.
    pub steps: Vec<LoginStep>,
    /// The name under which the user is logged in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The user's tags.
    pub tags: Vec<String>,
    /// When the credentials expire, ISO 8601.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// The virtual hosts that the user may access, of those that were checked.
    pub vhosts: Vec<String>,
    /// The user's permissions as lines of text.
    pub permissions: Vec<String>,
    /// The results for the request's `vhost`, `queue`, `exchange` and `routing_key`.
    pub checks: Vec<PermissionCheck>,
}

/// The answer of one back end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LoginStep {
    /// The back end's name in `auth.backends`.
    pub backend: String,
    /// `authentication`, or `authorization` for the second back end of a pair.
    pub role: String,
    /// `accepted`, `refused`, or `failed` if the back end could not decide.
    pub outcome: String,
    /// How the back end reached that outcome.
    pub details: Vec<String>,
}

/// Whether the user has one permission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PermissionCheck {
    /// What was checked: `read queue 'orders'`.
    pub check: String,
    /// Whether the user may do that.
    pub allowed: bool,
}
