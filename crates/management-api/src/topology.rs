//! Queues, exchanges and bindings.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::balance::MessageBalance;
use crate::client::{ConnectionDetails, Consumer};
use crate::flow::QueueFlow;
use crate::incident::DeadLettersHeld;
use crate::rate::{MessageStats, Rate};

/// A queue. Lists omit the fields that only the detailed form has. All counts and rates are absent
/// while they are unknown, such as in the states `down` and `minority`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Queue {
    /// Name.
    pub name: String,
    /// Virtual host.
    pub vhost: String,
    /// `classic`, `quorum` or `stream`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether it survives a restart.
    pub durable: bool,
    /// Whether it is deleted when its last consumer is gone.
    pub auto_delete: bool,
    /// Whether it is exclusive to one connection.
    pub exclusive: bool,
    /// Arguments as declared, plus the resolved queue type.
    pub arguments: Value,
    /// The arguments that begin with `x-` and have no effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown_arguments: Vec<String>,
    /// The node that hosts the queue or its leader.
    pub node: String,
    /// `running`, `paused`, `flow`, `minority`, `down`.
    pub state: String,
    /// When its pause ends by itself, in milliseconds since the epoch. Absent if it has no such time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_until_ms: Option<u64>,
    /// The kinds of its current problems, as in `GET /api/problems` and most urgent first, such as
    /// `publishers-blocked` or `consumer-stuck`. Absent if it has none, and with `disable_stats`.
    /// A list can be sorted by their number.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// Whether the broker created it for internal use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal: Option<bool>,
    /// The broker component that owns it; false if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub internal_owner: Option<bool>,
    /// The policy that applies; `null` in the detailed form when there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<Value>,
    /// The operator policy that applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operator_policy: Option<Value>,
    /// The policy and the operator policy, merged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effective_policy_definition: Option<Value>,

    /// Nodes that host a replica.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<String>>,
    /// Members that are online.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub online: Option<Vec<String>>,
    /// The node that hosts the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The delivery limit, or the string `unlimited`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery_limit: Option<Value>,
    /// `disabled`, or which requeued messages are delayed and for how long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delayed_retry: Option<String>,

    /// Statistics; absent if they were not requested or are unknown.
    #[serde(deserialize_with = "figures_if_present")]
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub figures: Option<QueueFigures>,
    /// The three message counts, if only totals were requested and they are known.
    #[serde(deserialize_with = "totals_if_alone")]
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub totals: Option<QueueCountsOnly>,

    /// Flow control state; present if the queue has a limit or blocks a publisher.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow: Option<QueueFlow>,
    /// The connection that owns an exclusive queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner_pid_details: Option<ConnectionDetails>,
    /// Its consumers; only when a single queue is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer_details: Option<Vec<Consumer>>,
    /// Deliveries by channel; only when a single queue is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<Vec<Value>>,
    /// Publishes by exchange; only when a single queue is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub incoming: Option<Vec<Value>>,
    /// The source of each key of `effective_policy_definition`, such as `policy limits`; only when a
    /// single queue is requested, and an additive policy applies.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub effective_policy_sources: BTreeMap<String, String>,
    /// The earlier sets of arguments that declarations may still have, oldest first; only when a single
    /// queue is requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_arguments: Vec<Value>,
    /// The phase of its conversion to a quorum queue, if it has one; only when a single queue is
    /// requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub conversion: Option<String>,
}

/// Reads the statistics among a queue's remaining fields. Each has a default, so a queue without
/// any would otherwise be read as empty.
fn figures_if_present<'de, D: Deserializer<'de>>(
    source: D,
) -> Result<Option<QueueFigures>, D::Error> {
    let fields = Map::<String, Value>::deserialize(source)?;
    let is_count = |name: &String| name.starts_with("message") || name == "consumers";
    let has_count = fields.keys().any(is_count);
    let figures = serde_json::from_value::<QueueFigures>(Value::Object(fields)).ok();
    Ok(figures.filter(|figures| has_count || *figures != QueueFigures::default()))
}

/// Reads the three message counts, if a queue has no other statistics.
fn totals_if_alone<'de, D: Deserializer<'de>>(
    source: D,
) -> Result<Option<QueueCountsOnly>, D::Error> {
    let fields = Map::<String, Value>::deserialize(source)?;
    if fields.len() != 3 {
        return Ok(None);
    }
    Ok(serde_json::from_value(Value::Object(fields)).ok())
}

/// Removes the defaults from a schema's properties, because an absent count is not zero.
#[cfg(feature = "schema")]
fn remove_defaults(schema: &mut schemars::Schema) {
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    for property in properties.into_iter().flat_map(|all| all.values_mut()) {
        if let Some(property) = property.as_object_mut() {
            property.remove("default");
        }
    }
}

/// A queue's total, ready and unacknowledged message counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct QueueCountsOnly {
    /// All messages.
    pub messages: u64,
    /// Messages ready for delivery.
    pub messages_ready: u64,
    /// Messages delivered but not yet acknowledged.
    pub messages_unacknowledged: u64,
}

/// A queue's statistics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(transform = remove_defaults))]
#[serde(default)]
pub struct QueueFigures {
    /// All messages.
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
    /// Messages that are ready or unacknowledged, and so need a worker now; absent for a stream.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_outstanding: Option<u64>,
    /// Messages that survive a restart.
    pub messages_persistent: u64,
    /// Lower bound of the time for which the oldest message has been due, in milliseconds; absent if
    /// unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest_message_age_ms: Option<u64>,
    /// Messages in memory.
    pub messages_ram: u64,
    /// Ready messages in memory (classic queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ready_ram: Option<u64>,
    /// Unacknowledged messages in memory (classic queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_unacknowledged_ram: Option<u64>,
    /// Bytes of all messages, as length limits count them.
    pub message_bytes: u64,
    /// Rate of change of `message_bytes`; only when a single queue is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_details: Option<Rate>,
    /// Total time for which the queue has blocked publishers, in milliseconds; only when a single
    /// queue is requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_ms: Option<u64>,
    /// Rate of change of `blocked_ms`. Its samples are those of `lengths_age`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_ms_details: Option<Rate>,
    /// Bytes of ready messages.
    pub message_bytes_ready: u64,
    /// Bytes of unacknowledged messages.
    pub message_bytes_unacknowledged: u64,
    /// Bytes in memory.
    pub message_bytes_ram: u64,
    /// Bytes of messages that survive a restart.
    pub message_bytes_persistent: u64,
    /// Number of consumers, including inactive ones.
    pub consumers: u64,
    /// Fraction of the time in which its consumers could accept more messages, from 0 to 1.
    pub consumer_capacity: f64,
    /// Former name of `consumer_capacity`.
    pub consumer_utilisation: f64,
    /// Whether messages are ready and every consumer is at its prefetch.
    pub at_prefetch: bool,
    /// Total time for which that has been the case, in milliseconds.
    pub at_prefetch_ms: u64,
    /// The counters of a queue with deduplication.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deduplication: Option<crate::DeduplicationCounts>,
    /// The counters of a queue with groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<crate::GroupTotals>,
    /// The time for which `delivery-rate` or `max-unacked` has kept a message from a consumer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub throttled_ms: Option<u64>,
    /// Bytes of memory used by the queue, excluding message bodies.
    pub memory: u64,
    /// Message counters and rates; absent until there is activity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<MessageStats>,
    /// What became of its messages.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_balance: Option<MessageBalance>,
    /// When the queue was last used, ISO 8601; present only while it is idle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_since: Option<String>,

    /// Tag of the single active consumer; `null` in the detailed form if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub single_active_consumer_tag: Option<Value>,
    /// Tag of the exclusive consumer (classic queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclusive_consumer_tag: Option<Value>,
    /// The `timestamp` property of the first message (classic queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head_message_timestamp: Option<Value>,
    /// Storage format version (classic queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_version: Option<u8>,

    /// Priorities that have ready messages (quorum queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_active_priorities: Option<u64>,
    /// Ready messages by priority (quorum queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_by_priority: Option<BTreeMap<String, u64>>,
    /// Requeued messages that are ready (quorum queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_ready_returned: Option<u64>,
    /// Requeued messages that are delayed (quorum queues, and other queues that have any).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_delayed: Option<u64>,
    /// When the first delayed message becomes ready, in milliseconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_delayed_at: Option<u64>,
    /// When the last delayed message becomes ready, in milliseconds since the epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_delayed_at: Option<u64>,
    /// Messages being dead-lettered (quorum queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub messages_dlx: Option<u64>,
    /// Bytes of messages being dead-lettered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message_bytes_dlx: Option<u64>,
    /// Why dead letters cannot be delivered; present only while that is the case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead_letters_held: Option<DeadLettersHeld>,
    /// Dead-lettered messages by reason; absent until there is one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub messages_dead_lettered: BTreeMap<String, u64>,
    /// Messages dropped instead of dead-lettered, by reason; absent until there is one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub messages_dropped: BTreeMap<String, u64>,
    /// Acknowledgements and rejections of deliveries that were no longer outstanding; absent until
    /// there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late_settles: Option<u64>,
    /// Open files by node (quorum queues).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_files: Option<BTreeMap<String, u64>>,

    /// Offset of the oldest retained message; `next_offset` if there is none (streams).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_offset: Option<u64>,
    /// Offset that the next message will get (streams).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_offset: Option<u64>,
    /// When the oldest retained message arrived, in milliseconds since the epoch; 0 if there is
    /// none (streams).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_timestamp: Option<u64>,
    /// When the newest retained message arrived, in milliseconds since the epoch (streams).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_timestamp: Option<u64>,
    /// Number of segments, which are the units that retention removes (streams).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segments: Option<u64>,
    /// Number of consumers by node (streams).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub readers: Option<BTreeMap<String, u64>>,
}

/// An exchange.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Exchange {
    /// Name; empty for the default exchange.
    pub name: String,
    /// Virtual host.
    pub vhost: String,
    /// Type.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether it survives a restart.
    pub durable: bool,
    /// Whether it is deleted when its last binding is removed.
    pub auto_delete: bool,
    /// Whether it is internal; clients cannot publish to an internal exchange.
    pub internal: bool,
    /// Arguments as declared.
    pub arguments: Value,
    /// The arguments that begin with `x-` and have no effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown_arguments: Vec<String>,
    /// The user who declared it; `rmq-internal` if the broker did, or if no user is recorded.
    pub user_who_performed_action: String,
    /// The policy that applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Message counters and rates; absent until there is activity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message_stats: Option<MessageStats>,
    /// Messages whose delay is not over; only for the type `x-delayed-message`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub messages_delayed: Option<u64>,
    /// Publishes by channel; only when a single exchange is requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incoming: Option<Vec<Value>>,
    /// Publishes by queue; only when a single exchange is requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outgoing: Option<Vec<Value>>,
}

/// A binding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Binding {
    /// The source exchange.
    pub source: String,
    /// Virtual host.
    pub vhost: String,
    /// The destination queue or exchange.
    pub destination: String,
    /// `queue` or `exchange`.
    pub destination_type: String,
    /// The binding key.
    pub routing_key: String,
    /// Arguments as declared.
    pub arguments: Value,
    /// Identifies the binding in URL paths.
    pub properties_key: String,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(queue: Value) -> Queue {
        serde_json::from_value(queue).expect("a queue")
    }

    #[test]
    fn a_queue_without_counts_is_not_read_as_empty() {
        let down = parse(json!({"name": "q", "state": "down", "other": 1}));
        assert_eq!((down.figures, down.totals), (None, None));
    }

    #[test]
    fn an_empty_queue_is_read_with_its_counts() {
        let empty = Queue {
            figures: Some(QueueFigures::default()),
            ..Queue::default()
        };
        assert_eq!(parse(json!(empty)), empty);
        let totals = json!({"messages": 0, "messages_ready": 0, "messages_unacknowledged": 0});
        let read = parse(totals);
        assert_eq!(read.figures, Some(QueueFigures::default()));
        assert_eq!(read.totals, Some(QueueCountsOnly::default()));
    }
}
