//! Renders queues, exchanges, bindings and vhosts.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use broker::admin::{GroupView, QueueView, VhostUsage, persistent};
use broker_core::metadata::{self, ExchangeRecord, Metadata, QueueRecord};
use broker_core::queue::QueueCounts;
use broker_core::settings::QueueKind;
use broker_core::unknown_arguments::{self, UnknownArgument};
use broker_core::{Timestamp, UserName, VhostName};
use management_api::{
    Binding, Exchange, Queue, QueueCountsOnly, QueueFigures, Vhost, VhostMetadata,
};
use serde_json::{Value, json};

use super::usage::vhost_usage;
use super::{balance, client, flow, incidents, stats, stream, strings, table};
use crate::base::time::{date_of, now_ms};
use crate::cluster::delayed_counts::DelayedCounts;
use crate::cluster::group_views;
use crate::cluster::traffic::ClusterTraffic;
use crate::http::history_ranges::HistoryRanges;
use crate::http::paths;
use crate::render::phash2;
use crate::state::Api;
use crate::statistics::{BYTES, MESSAGES, READY, RECEIVED, SENT, UNACKED, traffic_values};

/// The user reported for exchanges that no user declared.
// rabbitmq: ?INTERNAL_USER
const INTERNAL_USER: &str = "rmq-internal";

/// How much detail of a queue is rendered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueDetail {
    /// No statistics.
    Static,
    /// Only the total, ready and unacknowledged message counts.
    Totals,
    /// The form used in lists.
    Listed,
    /// The form used in `/queues/detailed`.
    Detailed,
    /// The form used for a single queue, which includes its consumers.
    Single,
}

/// Returns the queue's `state`, which says whether it is currently available and delivers.
// rabbitmq: a queue without a majority has the state `minority`
pub(crate) fn queue_state(api: &Api, record: &QueueRecord) -> &'static str {
    let is_led = |group: GroupView| group.leader.is_some() && group.has_majority();
    let group = match record.kind {
        QueueKind::Quorum | QueueKind::Stream => group_views::of_queue(api, record.id),
        QueueKind::Classic => None,
    };
    match group.map(is_led) {
        Some(false) => "minority",
        _ if api.broker().is_queue_down(record) => "down",
        _ if api.broker().queue_counts(record.id).is_none() => "down",
        _ if record.paused => "paused",
        _ => "running",
    }
}

/// Fills in the members, online members and leader of a quorum queue or a stream.
fn add_replicas(api: &Api, record: &QueueRecord, rendered: &mut Queue) {
    let Some(group) = group_views::of_queue(api, record.id) else {
        let node = api.node().to_owned();
        rendered.members = Some(vec![node.clone()]);
        rendered.online = Some(vec![node.clone()]);
        rendered.leader = Some(node);
        return;
    };
    let names = |nodes: &[u64]| nodes.iter().map(|node| api.node_name(*node)).collect();
    rendered.members = Some(names(&group.members));
    rendered.online = Some(names(&group.online));
    if let Some(leader) = group.leader.filter(|_| group.has_majority()) {
        rendered.node = api.node_name(leader);
        rendered.leader = Some(rendered.node.clone());
    }
}

/// Renders a queue. `view` is the broker's current snapshot of it. Unknown statistics are omitted,
/// except with [`QueueDetail::Single`], whose caller first asks the leader for them.
// rabbitmq: a queue that is down has no counts
pub(crate) fn queue(
    api: &Api,
    metadata: &Metadata,
    record: &QueueRecord,
    view: Option<&QueueView>,
    detail: QueueDetail,
    histories: HistoryRanges,
) -> Queue {
    let home = Some(record.home.0).filter(|home| *home != 0);
    let node = home.map_or_else(|| api.node().to_owned(), |home| api.node_name(home));
    let detailed = matches!(detail, QueueDetail::Detailed | QueueDetail::Single);
    // rabbitmq: lists omit unset policies, except for lists without statistics
    let names_policies = detailed || detail == QueueDetail::Static;
    let mut rendered = Queue {
        name: record.name.to_string(),
        vhost: record.vhost.to_string(),
        kind: record.kind.name().to_owned(),
        durable: record.durable,
        auto_delete: record.auto_delete,
        exclusive: record.exclusive_owner.is_some(),
        arguments: table(&record.arguments),
        unknown_arguments: names_of(unknown_arguments::of_queue(record)),
        node,
        state: queue_state(api, record).to_owned(),
        paused_until_ms: record.paused_until_ms,
        internal: Some(false),
        internal_owner: Some(false),
        policy: policy_name(record.policy.as_deref(), names_policies),
        operator_policy: policy_name(record.operator_policy.as_deref(), names_policies),
        effective_policy_definition: Some(effective_policy(metadata, record)),
        ..Queue::default()
    };
    if record.kind.is_replicated() {
        add_replicas(api, record, &mut rendered);
    }
    if record.kind == QueueKind::Quorum {
        rendered.delivery_limit = Some(incidents::delivery_limit(record));
        rendered.delayed_retry = Some(incidents::delayed_retry(record));
    }
    let known_counts = || api.broker().known_queue_counts(record.id);
    match detail {
        QueueDetail::Static => return rendered,
        QueueDetail::Totals => {
            rendered.totals = known_counts().map(|counts| QueueCountsOnly {
                messages: counts.messages(),
                messages_ready: counts.ready,
                messages_unacknowledged: counts.unacked,
            });
            return rendered;
        }
        QueueDetail::Listed | QueueDetail::Detailed | QueueDetail::Single => {}
    }
    let problems = api.findings().kinds_of(record.id).into_iter();
    rendered.problems = problems.map(|kind| kind.name().to_owned()).collect();
    let counts = match detail {
        QueueDetail::Single => view.map(|view| view.counts),
        _ => known_counts(),
    };
    rendered.figures = counts.map(|counts| {
        let mut figures = queue_stats(record, view, counts, detailed);
        if record.kind == QueueKind::Classic {
            let timestamp = api.broker().head_timestamp(record.id);
            figures.head_message_timestamp = Some(json!(timestamp));
        }
        if record.kind == QueueKind::Stream
            && let Some(state) = api.broker().stream_view(record.id)
        {
            stream::add_to_stats(api, &state, &mut figures);
        }
        add_rates(api, record, view, &mut figures, detail, histories);
        if let Some(view) = view {
            incidents::add_to_stats(view, &mut figures);
            super::work_queue::add_to_stats(view, &mut figures);
            figures.message_balance = Some(balance::message_balance(view));
        }
        figures
    });
    let flow = api.broker().queue_flow(record.id);
    rendered.flow = flow.as_ref().and_then(flow::queue_flow);
    if let Some(owner) = record.exclusive_owner {
        rendered.owner_pid_details = api.broker().connection(owner).as_ref().map(client::owner);
    }
    if detail == QueueDetail::Single {
        // The async caller fills in the consumers, because that requires querying all nodes.
        rendered.consumer_details = Some(Vec::new());
        rendered.deliveries = Some(Vec::new());
        rendered.incoming = Some(Vec::new());
    }
    rendered
}

fn policy_name(name: Option<&str>, detailed: bool) -> Option<Value> {
    match (name, detailed) {
        (Some(name), _) => Some(json!(name)),
        (None, true) => Some(Value::Null),
        (None, false) => None,
    }
}

fn effective_policy(metadata: &Metadata, record: &QueueRecord) -> Value {
    if !record.has_policy() {
        return json!({});
    }
    let merged = metadata.queue_policy_definition(record);
    let values: BTreeMap<_, _> = merged
        .iter()
        .map(|(key, (value, _))| (key, value))
        .collect();
    super::json(&values)
}

fn add_rates(
    api: &Api,
    record: &QueueRecord,
    view: Option<&QueueView>,
    figures: &mut QueueFigures,
    detail: QueueDetail,
    histories: HistoryRanges,
) {
    let ends = api.broker().queue_id_range(record.id);
    let statistics = api.statistics().lock();
    let since_ms = ends.and_then(|ends| statistics.ages().due_since_ms(record.id, ends));
    figures.oldest_message_age_ms = since_ms.map(|since_ms| now_ms().saturating_sub(since_ms));
    let lengths = statistics.queue_readings(record.id, histories.lengths);
    let length = |index: usize| lengths.details(index, histories.lengths);
    figures.messages_details = length(MESSAGES);
    figures.messages_ready_details = length(READY);
    figures.messages_unacknowledged_details = length(UNACKED);
    figures.message_bytes_details = (detail == QueueDetail::Single).then(|| length(BYTES));
    let traffic = view
        .map(|view| view.totals().traffic.into())
        .unwrap_or_default();
    figures.idle_since = statistics.queue_idle_since_ms(record.id).map(date_of);
    let counters = statistics.queue_readings(record.id, histories.messages);
    let counters = counters.with_values(&traffic_values(&traffic, &QueueCounts::default()));
    figures.message_stats = stats::message_stats(&counters, histories.messages);
}

fn queue_stats(
    record: &QueueRecord,
    view: Option<&QueueView>,
    counts: QueueCounts,
    detailed: bool,
) -> QueueFigures {
    let is_quorum = record.kind == QueueKind::Quorum;
    let (persistent_messages, persistent_bytes) = persistent(record, &counts);
    let resident = view.map(|view| view.resident).unwrap_or_default();
    let render_tag = |tag: Option<&broker_core::ConsumerTag>| match (tag, detailed) {
        (Some(tag), _) => Some(json!(tag.as_str())),
        (None, true) => Some(Value::Null),
        (None, false) => None,
    };
    let mut figures = QueueFigures {
        messages: counts.messages(),
        messages_ready: counts.ready,
        messages_unacknowledged: counts.unacked,
        message_bytes: counts.bytes(),
        message_bytes_ready: counts.ready_bytes,
        messages_persistent: persistent_messages,
        message_bytes_persistent: persistent_bytes,
        message_bytes_unacknowledged: counts.unacked_bytes,
        messages_ram: resident.messages,
        message_bytes_ram: resident.bytes,
        consumers: counts.consumers,
        consumer_capacity: consumer_capacity(counts),
        consumer_utilisation: consumer_capacity(counts),
        at_prefetch: view.is_some_and(|view| view.at_prefetch.is_running()),
        at_prefetch_ms: view.map_or(0, |view| view.at_prefetch.total(Timestamp(now_ms())).0),
        memory: view.map_or(0, |view| view.memory_bytes as u64),
        single_active_consumer_tag: render_tag(view.and_then(|view| view.active_consumer.as_ref())),
        ..QueueFigures::default()
    };
    if record.kind == QueueKind::Stream {
        return figures;
    }
    figures.messages_outstanding = Some(counts.outstanding());
    if is_quorum {
        let by_priority = view
            .map(|view| view.ready_by_priority.as_slice())
            .unwrap_or_default();
        figures.messages_active_priorities = Some(by_priority.len() as u64);
        figures.messages_by_priority = Some(
            by_priority
                .iter()
                .map(|(priority, ready)| (priority.to_string(), *ready))
                .collect(),
        );
        figures.messages_ready_returned = Some(counts.returned);
        figures.messages_delayed = Some(counts.delayed);
        figures.messages_dlx = Some(counts.dead_lettering);
        figures.message_bytes_dlx = Some(counts.dead_lettering_bytes);
        return figures;
    }
    let exclusive = view.and_then(|view| view.exclusive_consumer.as_ref());
    figures.exclusive_consumer_tag = render_tag(exclusive);
    figures.storage_version = Some(2);
    figures.messages_ready_ram = Some(resident.ready);
    figures.messages_unacknowledged_ram = Some(resident.unacked);
    figures
}

/// Approximates consumer capacity: 1 if the consumers have taken every ready message, otherwise 0.
fn consumer_capacity(counts: QueueCounts) -> f64 {
    if counts.consumers > 0 && counts.ready == 0 {
        1.0
    } else {
        0.0
    }
}

fn names_of(arguments: Vec<UnknownArgument>) -> Vec<String> {
    arguments
        .into_iter()
        .map(|argument| argument.name)
        .collect()
}

pub(crate) fn exchange(
    api: &Api,
    record: &ExchangeRecord,
    delayed: &DelayedCounts,
    traffic: &ClusterTraffic,
    histories: HistoryRanges,
) -> Exchange {
    let traffic = traffic.of_exchange(&record.vhost, &record.name);
    let message_stats = stats::exchange_stats(&traffic.messages, histories.messages);
    let author = record.declared_by.as_ref();
    Exchange {
        name: record.name.to_string(),
        vhost: record.vhost.to_string(),
        kind: record.kind.name().to_owned(),
        durable: record.durable,
        auto_delete: record.auto_delete,
        internal: record.internal,
        arguments: table(&record.arguments),
        unknown_arguments: names_of(unknown_arguments::of_exchange(record)),
        user_who_performed_action: author.map_or(INTERNAL_USER, UserName::as_str).to_owned(),
        policy: record.policy.as_deref().map(str::to_owned),
        message_stats,
        messages_delayed: delayed.count_for(api, record),
        incoming: None,
        outgoing: None,
    }
}

pub(crate) fn binding(vhost: &VhostName, binding: &metadata::Binding) -> Binding {
    Binding {
        source: binding.source.to_string(),
        vhost: vhost.to_string(),
        destination: binding.destination.name().to_owned(),
        destination_type: binding.destination.kind().to_string(),
        routing_key: binding.key.to_string(),
        arguments: table(&binding.arguments),
        properties_key: properties_key(&binding.key, &binding.arguments),
    }
}

/// Returns a binding's identifier in paths: its key, plus a short hash of its arguments if it has
/// any.
// rabbitmq: properties_key; Terraform keeps it in the id of a resource, so the hash is the same
pub(crate) fn properties_key(key: &str, arguments: &amqp::Table) -> String {
    if arguments.is_empty() {
        return if key.is_empty() {
            "~".to_owned()
        } else {
            paths::form_encoded(key)
        };
    }
    let hash = BASE64_URL_SAFE_NO_PAD.encode(phash2::of_table(arguments).to_be_bytes());
    format!("{}~{hash}", paths::form_encoded(key))
}

pub(crate) fn vhost(
    api: &Api,
    metadata: &Metadata,
    vhost: &metadata::Vhost,
    traffic: &ClusterTraffic,
    usage: Option<&VhostUsage>,
    histories: HistoryRanges,
) -> Vhost {
    let record = vhost.record();
    let default_kind = record
        .default_queue_type
        .unwrap_or(metadata.defaults().queue_kind);
    let mut totals = QueueCounts::default();
    for queue in vhost.queues() {
        if let Some(counts) = api.broker().known_queue_counts(queue.id) {
            totals.ready += counts.ready;
            totals.unacked += counts.unacked;
            totals.delayed += counts.delayed;
            totals.dead_lettering += counts.dead_lettering;
        }
    }
    let traffic = traffic.of_vhost(vhost.name());
    let length = |index: usize| traffic.lengths.details(index, histories.lengths);
    Vhost {
        name: vhost.name().to_string(),
        description: record.description.to_string(),
        tags: strings(&record.tags),
        default_queue_type: default_kind.name().to_owned(),
        has_default_queue_type: record.default_queue_type.is_some(),
        protected_from_deletion: record.protected_from_deletion,
        metadata: VhostMetadata {
            description: record.description.to_string(),
            tags: strings(&record.tags),
            default_queue_type: default_kind.name().to_owned(),
            protected_from_deletion: record.protected_from_deletion,
        },
        tracing: record.tracing,
        cluster_state: BTreeMap::from([(api.node().to_owned(), "running".to_owned())]),
        messages: totals.messages(),
        messages_details: length(MESSAGES),
        messages_ready: totals.ready,
        messages_ready_details: length(READY),
        messages_unacknowledged: totals.unacked,
        messages_unacknowledged_details: length(UNACKED),
        usage: usage.map(vhost_usage).unwrap_or_default(),
        message_stats: stats::message_stats(&traffic.messages, histories.messages),
        recv_oct: Some(traffic.data.value(RECEIVED)),
        recv_oct_details: Some(traffic.data.details(RECEIVED, histories.data_rates)),
        send_oct: Some(traffic.data.value(SENT)),
        send_oct_details: Some(traffic.data.details(SENT, histories.data_rates)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binding_without_key_and_arguments_is_a_tilde() {
        assert_eq!(properties_key("", &amqp::Table::default()), "~");
    }

    #[test]
    fn arguments_add_a_short_hash_that_depends_on_them() {
        let with = |value: i64| {
            let table: amqp::Table = [("a", amqp::Value::I64(value))].into_iter().collect();
            properties_key("k", &table)
        };
        assert!(
            with(1).starts_with("k~") && with(1).len() == 8,
            "{}",
            with(1)
        );
        assert_ne!(with(1), with(2));
        assert_eq!(with(1), with(1));
    }
}
