//! The list of current problems, which `GET /api/problems` returns.
//!
//! A problem is a condition that holds now, and it leaves the list when it ends. An
//! [`Incident`](crate::Incident), in contrast, is a past event.

use serde::{Deserialize, Serialize};

/// The current problems of the whole cluster that the user may see.
///
/// The query parameter `limit` sets the length of `items`: 100 by default, at most 500. `vhost`
/// leaves out other virtual hosts and their queues, and `queue` leaves out everything except the
/// queues of that name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Problems {
    /// The number of problems, including those beyond the limit.
    pub total: u64,
    /// The problems: critical ones first, then by kind with nodes and groups before queues, then
    /// the oldest first.
    pub items: Vec<Problem>,
    /// Reachable nodes whose problems are missing, because they did not respond in time. An
    /// unreachable node is itself an item.
    pub unreported_nodes: Vec<String>,
}

/// One problem. Its kind and its object identify it. The texts contain names that clients have
/// chosen, so they must be shown as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Problem {
    /// For a node: `node-unreachable`, `memory-alarm`, `disk-alarm`, `store-limit`, `temp-limit`,
    /// `auth-backend-failing`, `certificate-expiring`, `reload-failed`, `settings-differ`,
    /// `node-slow`, `node-drained`, `in-flight-memory`, `cluster-too-small`, `resize-blocked`, `zone-majority`, `files-damaged`, `snapshot-declined`,
    /// `disk-saturated`, `replica-differs`, `clock-differs`, `files-superseded`,
    /// `restart-needed`, `unknown-chart-values`,
    /// `files-await-consent`, `files-drift`.
    /// For all unavailable replica groups together: `no-majority`.
    /// For a virtual host: `vhost-disk-limit`, `object-memory`. For a queue: `publishers-refused`,
    /// `publishers-blocked`, `consumer-stuck`, `unacked-without-consumer`, `dead-letters-held`,
    /// `poison-loop`, `messages-dropped`, `dead-letters-waiting`, `queue-growing`, `disk-pinned`.
    /// For a delayed exchange: `messages-dropped`. For a shovel or a federation link: `link-down`.
    /// Also `disk-filling` for a node, `deliveries-failing`, `max-wait-exceeded`, `delivery-limit-exceeded`, `too-few-replicas`,
    /// `declaration-refused` and `override-overdue` for a queue, and `publishes-unroutable` for an exchange.
    /// Later releases may add kinds.
    pub kind: String,
    /// `critical` if clients or messages are affected now, otherwise `warning`.
    pub severity: String,
    /// What has the problem.
    pub object: ProblemObject,
    /// What is wrong, naming the object: `queue 'orders' in vhost '/' is blocking 2 publishers`.
    pub summary: String,
    /// Why, with figures: `it has reached its capacity of 200 messages, and resumes at 160
    /// messages; it has 201 messages (2.0 KiB) and 0 consumers`.
    pub cause: String,
    /// The next step: `start a consumer, raise the capacity, or purge the queue`.
    pub next: String,
    /// A command for a POSIX shell that helps with the next step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// When the problem began, or else when the node first noticed it, ISO 8601.
    pub since: String,
    /// Milliseconds from `since` until now, by the clock of `node`.
    pub duration_ms: u64,
    /// The number of blocked channels for `publishers-blocked`, of stuck consumers for
    /// `consumer-stuck`, of queues for `no-majority`, and of messages for `publishers-refused`,
    /// `publishes-unroutable`, `delivery-limit-exceeded`, `messages-dropped` and
    /// `dead-letters-waiting`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The node that reports the problem. If several do, one of them.
    pub node: String,
}

/// The object that has a problem.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProblemObject {
    /// `queue`, `exchange`, `vhost`, `node`, `group`, `shovel` or `federation-link`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its name, or the lowest number of the replica groups. Group 0 holds the metadata. A
    /// federation link has its id.
    pub name: String,
    /// The virtual host of a queue, an exchange or a link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    /// Its page in the web UI, with percent-encoded names: `#/queues/VHOST/NAME`,
    /// `#/exchanges/VHOST/NAME`, `#/vhosts/NAME` or `#/nodes/NAME`. A group has `#/queues`, and the
    /// metadata group `#/`.
    pub link: String,
}

impl Problem {
    /// The `severity` of a problem that affects clients or messages now.
    pub const CRITICAL: &str = "critical";
    /// The `severity` of every other problem.
    pub const WARNING: &str = "warning";

    /// Returns whether clients or messages are affected now.
    pub fn is_critical(&self) -> bool {
        self.severity == Self::CRITICAL
    }
}
