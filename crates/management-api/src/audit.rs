//! Audit records, as the HTTP API lists them and the audit file stores them.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The event of a row that stands for the records of a node that did not respond.
pub const AUDIT_INCOMPLETE: &str = "audit.incomplete";

/// Who did what, from where and when.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct AuditRecord {
    /// When it happened, ISO 8601.
    pub time: String,
    /// What happened: `queue.deleted`, `queue.purged`, `user.authentication.failure`, …
    pub event: String,
    /// The virtual host, if the object belongs to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    /// The name of the object, or a short description of it.
    pub object: String,
    /// The user who did it. For a failed login, the name that was tried.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The client's IP address and port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// `amqp`, `http`, `policy-file`, `definitions-file` or `broker`.
    pub interface: String,
    /// The node that made the record.
    pub node: String,
    /// Further fields, which depend on the event.
    #[serde(default)]
    pub details: Map<String, Value>,
}
