//! Diagnostics: what limits a queue, its effective settings, where a message would be routed, and
//! what blocks a publisher.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::balance::{MessageBalance, RemovalMeaning};
use crate::flow::{ChannelHold, QueueFlow};
use crate::queue_activity::{QueuePublisher, WaitTimes};
use crate::queue_changes::{AdditivePolicy, EarlierDeclarations};

/// What limits a queue, who publishes to it, and what became of its messages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueWhy {
    /// `no_consumer`, `consumers_are_the_limit`, `tenant_limit`, `stuck_consumer`, `poison_loop`,
    /// `consumers_have_room`, `keeping_up`, `idle` or `unused`; `paused` if an operator has paused
    /// it; `no_majority` if too few of the queue's members are online; `node_down` if the only node
    /// that hosts it is unreachable; `unknown` if its leader does not respond; otherwise `stream`
    /// for a stream. `in_flight_budget` means that deliveries wait for memory,
    /// `failing` that no delivery succeeds, `retrying` that only retries are left, and
    /// `consumer_blocked` that flow control blocks the publishes of the client with the oldest delivery.
    pub verdict: String,
    /// Human-readable explanation.
    pub text: String,
    /// Suggested next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The reason that a consumer gave for the latest failed delivery. Only for users who may read the
    /// queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure_reason: Option<String>,
    /// The statistics behind the verdict; names end in their unit.
    pub figures: BTreeMap<String, Value>,
    /// Consumers with their unacknowledged deliveries, oldest delivery first.
    pub consumers: Vec<ConsumerLoad>,
    /// Flow control state; present if the queue has a limit or blocks a publisher.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flow: Option<QueueFlow>,
    /// What became of its messages; absent if its counts are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_balance: Option<MessageBalance>,
    /// The meaning of each reason in `message_balance`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removal_reasons: BTreeMap<String, RemovalMeaning>,
    /// When `message_balance`, `wait_times` and the queue's `message_stats` begin, in milliseconds since
    /// the epoch. The queue may be younger. Absent for a stream, and if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub counted_since_ms: Option<u64>,
    /// How long messages waited for their first delivery; absent before the first one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_times: Option<WaitTimes>,
    /// Up to ten clients that have published the most in the last hour, largest first.
    pub publishers: Vec<QueuePublisher>,
    /// When the counts of `publishers` begin, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publishers_since_ms: Option<u64>,
    /// The clients that have declared the queue with its earlier arguments, most recent first. Absent if
    /// it accepts no earlier arguments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_declarations: Option<Vec<EarlierDeclarations>>,
}

/// A consumer's unacknowledged deliveries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ConsumerLoad {
    /// Consumer tag; absent for `basic.get`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_tag: Option<String>,
    /// Its channel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub channel: Option<String>,
    /// The client-provided connection name, or else the connection's addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_name: Option<String>,
    /// Prefetch count after the queue's limits; 0 means no limit.
    pub prefetch: u16,
    /// Number of unacknowledged deliveries.
    pub unacked: u64,
    /// Age of the oldest unacknowledged delivery, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_unacked_ms: Option<u64>,
    /// Recent mean time from delivery to acknowledgement, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ack_latency_ms: Option<u64>,
    /// The user or virtual host limit that prevents further deliveries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_by: Option<String>,
}

/// A queue's effective settings, and what was set for it but is not in effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueSettings {
    /// Every setting that a queue can have.
    pub settings: Vec<QueueSetting>,
    /// The policy in effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The operator policy in effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator_policy: Option<String>,
    /// The values that have lost, or have no effect.
    pub ignored: Vec<IgnoredSetting>,
    /// The policies whose pattern matches the queue, but which do not apply to it.
    pub other_policies: Vec<OtherPolicy>,
    /// The additive policies that apply, starting with the one that wins.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub additive_policies: Vec<AdditivePolicy>,
}

/// One setting.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueSetting {
    /// The policy key, without `x-`.
    pub key: String,
    /// The effective value.
    pub value: Value,
    /// Source of the value: `argument`, `policy NAME`, `operator policy NAME`, `vhost default`,
    /// `default`.
    pub origin: String,
}

/// A value that is set for a queue, but is not in effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct IgnoredSetting {
    /// The value, and where it is set.
    #[serde(flatten)]
    pub setting: QueueSetting,
    /// Why it is not in effect.
    pub reason: String,
}

/// A policy whose pattern matches a queue, but which does not apply to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct OtherPolicy {
    /// `policy` or `operator policy`.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// Why it does not apply.
    pub reason: String,
}

/// Request body of a routing test.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct RouteQuestion {
    /// The routing key.
    pub routing_key: String,
    /// The headers.
    pub headers: Map<String, Value>,
}

/// The queues that a message would be routed to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RouteAnswer {
    /// Whether the message would be routed to at least one queue.
    pub routed: bool,
    /// The matching queues.
    pub queues: Vec<RoutedTo>,
}

/// A queue that a message would reach.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RoutedTo {
    /// The queue.
    pub queue: String,
    /// A description of the bindings that lead to the queue.
    pub why: String,
}

/// Whether a publisher is blocked, and why.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PublisherWhy {
    /// The channel; for a connection, its most affected one.
    pub name: String,
    /// `open`, or `held` if the publisher is blocked or refused. The `stage` of `hold` says which.
    pub state: String,
    /// Human-readable explanation.
    pub text: String,
    /// What blocks the publisher.
    pub reasons: Vec<HoldReason>,
    /// Details of the block: waiting messages and the flow control mechanisms in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<ChannelHold>,
    /// Messages published but not yet confirmed.
    pub unconfirmed: u64,
    /// Unroutable messages that were dropped or returned.
    pub unroutable: u64,
}

/// One cause of a publisher being blocked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct HoldReason {
    /// `queue`, `node`, `limit`.
    pub kind: String,
    /// The queue, if `kind` is `queue`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// Human-readable explanation.
    pub text: String,
}

/// An event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EventShape {
    /// `queue.created`, `connection.closed`, `policy.set`, …; `lost` if events were dropped because
    /// the client read too slowly.
    pub event: String,
    /// When it happened, ISO 8601.
    pub time: String,
    /// The virtual host, if the object belongs to one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vhost: Option<String>,
    /// The object that the event is about.
    pub about: String,
    /// The user who caused the event. Like `address` and `interface`, it is sent only to monitoring
    /// users, and only by the node that performed the action.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The IP address and port of that user's client.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// `amqp`, `http`, `policy-file`, `definitions-file` or `broker`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interface: Option<String>,
}
