//! Vhosts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::rate::{MessageStats, Rate};
use crate::usage::VhostUsage;

/// A virtual host.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Vhost {
    /// Name.
    pub name: String,
    /// Human-readable description.
    pub description: String,
    /// Tags.
    pub tags: Vec<String>,
    /// The type of queues that are declared without one.
    pub default_queue_type: String,
    /// Whether that type is set for this vhost, instead of being the broker's default.
    #[serde(default)]
    pub has_default_queue_type: bool,
    /// Whether deletion protection is enabled.
    pub protected_from_deletion: bool,
    /// The same settings, in the form used by definitions.
    pub metadata: VhostMetadata,
    /// Whether firehose tracing is enabled.
    pub tracing: bool,
    /// State by node name: `running`.
    pub cluster_state: BTreeMap<String, String>,
    /// Messages in all queues.
    pub messages: u64,
    /// Rate of change of `messages`.
    pub messages_details: Rate,
    /// Messages ready for delivery.
    pub messages_ready: u64,
    /// Rate of change of `messages_ready`.
    pub messages_ready_details: Rate,
    /// Messages delivered but not yet acknowledged.
    pub messages_unacknowledged: u64,
    /// Rate of change of `messages_unacknowledged`.
    pub messages_unacknowledged_details: Rate,
    /// The usage of `max-memory` and `max-disk` on the node that responds.
    #[serde(default)]
    pub usage: VhostUsage,
    /// Message counters and rates; absent until there is activity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<MessageStats>,
    /// Bytes received from clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recv_oct: Option<u64>,
    /// Rate of change of `recv_oct`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recv_oct_details: Option<Rate>,
    /// Bytes sent to clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub send_oct: Option<u64>,
    /// Rate of change of `send_oct`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub send_oct_details: Option<Rate>,
}

/// A virtual host's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct VhostMetadata {
    /// Human-readable description.
    pub description: String,
    /// Tags.
    pub tags: Vec<String>,
    /// The type of queues that are declared without one.
    pub default_queue_type: String,
    /// Whether deletion protection is enabled; present only if true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protected_from_deletion: bool,
}
