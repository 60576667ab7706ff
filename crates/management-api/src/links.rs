//! The status of shovels and federation links, and the paths of their routes.
//!
//! Both are set up by runtime parameters. URIs in these types have no user name, password or query.

use serde::{Deserialize, Serialize};

use crate::api_path;

/// The component of the runtime parameters that define shovels.
pub const SHOVEL_COMPONENT: &str = "shovel";
/// The component of the runtime parameters that define federation upstreams.
pub const UPSTREAM_COMPONENT: &str = "federation-upstream";

/// The status of a shovel, as `GET /api/shovels` lists it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Shovel {
    /// The node that runs it.
    pub node: String,
    /// When it entered its state, in UTC: `2026-12-26 15:45:44`.
    pub timestamp: String,
    /// Its name.
    pub name: String,
    /// Its vhost.
    pub vhost: String,
    /// `dynamic`, or `static` if it is defined in a file.
    #[serde(rename = "type")]
    pub kind: String,
    /// `starting`, `running` or `terminated`. It is also `terminated` between retries.
    pub state: String,
    /// Why it is terminated, why its last attempt has failed while it is starting, or why the
    /// destination holds it up while it is running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Whether an operator has paused it. It is then `terminated` with the reason `paused`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// The protocol of the source: `amqp091`, `local` or `amqp10`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_protocol: Option<String>,
    /// The URI of the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_uri: Option<String>,
    /// The queue that it consumes from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_queue: Option<String>,
    /// The exchange whose messages it receives.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_exchange: Option<String>,
    /// The key of its binding to that exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub src_exchange_key: Option<String>,
    /// The protocol of the destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_protocol: Option<String>,
    /// The URI of the destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_uri: Option<String>,
    /// The queue that it publishes to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_queue: Option<String>,
    /// The exchange that it publishes to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_exchange: Option<String>,
    /// The routing key that it publishes with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dest_exchange_key: Option<String>,
    /// Messages that the destination has confirmed since the shovel started on its node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded: Option<u64>,
    /// Messages received from the source that wait to be published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<u64>,
    /// Messages still to be settled before `src-delete-after` deletes the shovel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining: Option<Remaining>,
    /// Messages still to be published before `src-delete-after` deletes the shovel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_unacked: Option<Remaining>,
    /// `running`, or `flow` or `blocked` while the destination holds it back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_status: Option<String>,
}

/// A number of messages, or the string `unlimited`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Remaining {
    /// So many messages.
    Count(u64),
    /// The string `unlimited`.
    Unlimited(String),
}

impl From<Option<u64>> for Remaining {
    fn from(count: Option<u64>) -> Self {
        count.map_or_else(|| Self::Unlimited("unlimited".to_owned()), Self::Count)
    }
}

impl Shovel {
    /// The `state` of a shovel that is connecting.
    pub const STARTING: &str = "starting";
    /// The `state` of a shovel that is connected to both ends.
    pub const RUNNING: &str = "running";
    /// The `state` of a shovel that has failed, is paused or is unsupported.
    pub const TERMINATED: &str = "terminated";
    /// The `reason` of a paused shovel.
    pub const PAUSED: &str = "paused";

    /// Returns the path that lists the shovels of one vhost, or of all.
    pub fn list_path(vhost: Option<&str>) -> String {
        api_path(["shovels"].into_iter().chain(vhost))
    }

    /// Returns the path of one shovel. `GET` returns its parameter without credentials. `DELETE`
    /// deletes it and answers 204, also for an unknown name.
    pub fn path(vhost: &str, name: &str) -> String {
        api_path(["shovels", "vhost", vhost, name])
    }

    /// Returns the path at which `DELETE` restarts a shovel. The answer is 204 or 404.
    pub fn restart_path(vhost: &str, name: &str) -> String {
        api_path(["shovels", "vhost", vhost, name, "restart"])
    }

    /// Returns the path at which `PUT` pauses a shovel. The answer is 204 or 404.
    pub fn pause_path(vhost: &str, name: &str) -> String {
        api_path(["shovels", "vhost", vhost, name, "pause"])
    }

    /// Returns the path at which `PUT` resumes a shovel. The answer is 204 or 404.
    pub fn resume_path(vhost: &str, name: &str) -> String {
        api_path(["shovels", "vhost", vhost, name, "resume"])
    }
}

/// The status of a federation link, as `GET /api/federation-links` lists it. A link connects one
/// local queue or exchange to one upstream.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FederationLink {
    /// The node that runs it.
    pub node: String,
    /// Its vhost.
    pub vhost: String,
    /// Eight hexadecimal digits that stay the same when the link restarts.
    pub id: String,
    /// `exchange` or `queue`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The name of the upstream.
    pub upstream: String,
    /// The URI of the upstream.
    pub uri: String,
    /// When it entered its status, in UTC: `2026-12-26 15:45:44`.
    pub timestamp: String,
    /// The local exchange.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exchange: Option<String>,
    /// The exchange on the upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream_exchange: Option<String>,
    /// The local queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The queue on the upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upstream_queue: Option<String>,
    /// The consumer tag that a queue's link uses on the upstream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_tag: Option<String>,
    /// `starting`, `running` or `error`.
    pub status: String,
    /// Why its status is `error`, why its last attempt failed, or why it is held up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The name of a running link's local connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_connection: Option<String>,
    /// A running link's local channel, with fields of `GET /api/channels`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local_channel: Option<serde_json::Value>,
}

impl FederationLink {
    /// The `status` of a link that is connecting.
    pub const STARTING: &str = "starting";
    /// The `status` of a link that is connected.
    pub const RUNNING: &str = "running";
    /// The `status` of a link that has failed and waits to try again.
    pub const ERROR: &str = "error";

    /// Returns the path that lists the links of one vhost, or of all.
    pub fn list_path(vhost: Option<&str>) -> String {
        api_path(["federation-links"].into_iter().chain(vhost))
    }

    /// Returns the path that lists the links that are neither starting nor running.
    pub fn down_path(vhost: Option<&str>) -> String {
        format!("{}/state/down", Self::list_path(vhost))
    }

    /// Returns the path at which `DELETE` restarts this link. The answer is 204 or 404.
    pub fn restart_path(&self) -> String {
        let (vhost, id, node) = (self.vhost.as_str(), self.id.as_str(), self.node.as_str());
        api_path(["federation-links", "vhost", vhost, id, node, "restart"])
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_remaining_count_is_a_number_or_a_word() {
        let both = [Remaining::from(Some(3)), Remaining::from(None)];
        assert_eq!(json!(both), json!([3, "unlimited"]));
        let read: [Remaining; 2] = serde_json::from_value(json!([3, "unlimited"])).unwrap();
        assert_eq!(read, both);
    }

    #[test]
    fn names_in_paths_are_encoded() {
        assert_eq!(Shovel::list_path(None), "/api/shovels");
        assert_eq!(
            Shovel::pause_path("/", "a b"),
            "/api/shovels/vhost/%2F/a%20b/pause"
        );
        assert_eq!(
            FederationLink::down_path(Some("/")),
            "/api/federation-links/%2F/state/down"
        );
    }
}
