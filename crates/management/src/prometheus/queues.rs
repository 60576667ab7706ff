//! Metrics of queues.

use std::sync::Arc;

use broker::admin::{QueueTraffic, QueueView};
use broker_core::metadata::QueueRecord;
use broker_core::settings::QueueKind;

use super::exposition::MetricType::Gauge;
use super::exposition::{Exposition, Labels};
use super::scope::{Labelled, Scope};
use super::table::{Metric, counter, gauge};
use crate::state::Api;

#[rustfmt::skip]
const COARSE: &[Metric<QueueView>] = &[
    gauge("queue_messages_ready", |q| q.counts.ready, "Messages ready for delivery."),
    gauge("queue_messages_unacked", |q| q.counts.unacked,
        "Messages delivered but not yet acknowledged."),
    gauge("queue_messages", |q| q.counts.messages(), "Total number of messages in the queue."),
];

const CONSUMERS: &[Metric<QueueView>] = &[gauge(
    "queue_consumers",
    |q| q.counts.consumers,
    "Consumers.",
)];

#[rustfmt::skip]
const DETAILS: &[Metric<QueueView>] = &[
    gauge("queue_messages_bytes", |q| q.counts.bytes(), "Bytes of all messages."),
    gauge("queue_messages_ready_bytes", |q| q.counts.ready_bytes, "Bytes of ready messages."),
    gauge("queue_messages_unacked_bytes", |q| q.counts.unacked_bytes,
        "Bytes of unacknowledged messages."),
    gauge("queue_messages_persistent", |q| q.persistent().0, "Messages that survive a restart."),
    gauge("queue_messages_persistent_bytes", |q| q.persistent().1,
        "Bytes of messages that survive a restart."),
    gauge("queue_messages_ram", |q| q.resident.messages, "Messages in memory."),
    gauge("queue_messages_ready_ram", |q| q.resident.ready, "Ready messages in memory."),
    gauge("queue_messages_unacked_ram", |q| q.resident.unacked,
        "Unacknowledged messages in memory."),
    gauge("queue_messages_ram_bytes", |q| q.resident.bytes, "Bytes of messages in memory."),
    gauge("queue_process_memory_bytes", |q| q.memory_bytes as u64,
        "Bytes of memory used by the queue's data structures."),
    gauge("queue_consumer_capacity", consumer_capacity,
        "1 while the queue has consumers and no ready messages."),
    gauge("queue_consumer_utilisation", consumer_capacity,
        "1 while the queue has consumers and no ready messages."),
];

#[rustfmt::skip]
const DELIVERIES: &[Metric<QueueTraffic>] = &[
    counter("queue_get_ack_total", |t| t.get,
        "Messages fetched with basic.get in manual acknowledgement mode."),
    counter("queue_get_total", |t| t.get_no_ack,
        "Messages fetched with basic.get in automatic acknowledgement mode."),
    counter("queue_get_empty_total", |t| t.get_empty,
        "Number of basic.get calls that found the queue empty."),
    counter("queue_messages_delivered_ack_total", |t| t.deliver,
        "Messages delivered to consumers in manual acknowledgement mode."),
    counter("queue_messages_delivered_total", |t| t.deliver_no_ack,
        "Messages delivered to consumers in automatic acknowledgement mode."),
    counter("queue_messages_redelivered_total", |t| t.redeliver, "Messages redelivered."),
    counter("queue_messages_acked_total", |t| t.ack, "Messages acknowledged."),
];

/// Only aggregated. `channels` writes the per-queue form, labelled by channel and exchange.
#[rustfmt::skip]
const PUBLISHES: &[Metric<QueueTraffic>] = &[
    counter("queue_messages_published_total", |t| t.publish, "Messages published to queues."),
];

fn consumer_capacity(view: &QueueView) -> u64 {
    u64::from(view.counts.consumers > 0 && view.counts.ready == 0)
}

impl Labelled for QueueView {
    fn with_labels(&self, write: impl FnOnce(Labels<'_>)) {
        write(&labels(&self.record));
    }
}

pub(super) fn labels(record: &QueueRecord) -> [(&str, &str); 2] {
    [
        ("vhost", record.vhost.as_str()),
        ("queue", record.name.as_str()),
    ]
}

/// Returns a snapshot of each queue in the scope that this node leads with a majority.
// rabbitmq: each node reports its own queues, and dashboards sum them
pub(super) fn views<'a>(api: &Api, scope: &'a Scope) -> &'a [QueueView] {
    scope.views.get_or_init(|| {
        let records = in_scope(scope, api.broker().led_queues());
        let mut views = Vec::with_capacity(records.len());
        views.extend(
            records
                .iter()
                .filter_map(|own| api.broker().queue_view(own)),
        );
        views
    })
}

/// Returns those of the queues that are in the scope, sorted by vhost and name unless they are only
/// added up.
pub(super) fn in_scope(scope: &Scope, mut records: Vec<Arc<QueueRecord>>) -> Vec<Arc<QueueRecord>> {
    records.retain(|own| scope.has_vhost(&own.vhost) && scope.has_queue(own.name.as_str()));
    if !scope.is_aggregated() {
        records.sort_unstable_by(|one, other| {
            (&one.vhost, &one.name).cmp(&(&other.vhost, &other.name))
        });
    }
    records
}

pub(super) fn write_all(api: &Api, scope: &Scope, out: &mut Exposition) {
    let views = views(api, scope);
    scope.write(out, COARSE, views);
    scope.write(out, CONSUMERS, views);
    scope.write(out, DETAILS, views);
    if !scope.is_aggregated() {
        add_head_timestamps(api, views, scope, out);
    }
    add_deliveries(api, views, scope, out);
}

/// Writes the `timestamp` property of each queue's first message.
// rabbitmq: classic queues, messages in memory
fn add_head_timestamps(api: &Api, views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    let name = format!("{}queue_head_message_timestamp", scope.prefix());
    let classic = views
        .iter()
        .filter(|view| view.record.kind == QueueKind::Classic && view.counts.messages() > 0);
    for view in classic {
        let timestamp = api.broker().head_timestamp(view.record.id);
        let help = "Timestamp property of the first message in the queue.";
        out.add(Gauge, &name, help, &labels(&view.record), timestamp);
    }
}

pub(super) fn write_coarse(api: &Api, scope: &Scope, out: &mut Exposition) {
    scope.write(out, COARSE, views(api, scope));
}

pub(super) fn write_consumers(api: &Api, scope: &Scope, out: &mut Exposition) {
    scope.write(out, CONSUMERS, views(api, scope));
}

pub(super) fn write_details(api: &Api, scope: &Scope, out: &mut Exposition) {
    let views = views(api, scope);
    scope.write(out, DETAILS, views);
    add_head_timestamps(api, views, scope, out);
}

pub(super) fn write_deliveries(api: &Api, scope: &Scope, out: &mut Exposition) {
    add_deliveries(api, views(api, scope), scope, out);
}

fn add_deliveries(api: &Api, views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    let prefix = scope.prefix();
    if !scope.is_aggregated() {
        for view in views {
            out.add_table(prefix, DELIVERIES, &labels(&view.record), &view.traffic);
        }
        return;
    }
    // Include deleted queues, so that sums never decrease.
    let mut sum = QueueTraffic::default();
    for kind in QueueKind::ALL {
        sum += api.broker().traffic_of_deleted_queues(kind);
    }
    for view in views {
        sum += view.traffic;
    }
    out.add_table(prefix, DELIVERIES, &[], &sum);
    out.add_table(prefix, PUBLISHES, &[], &sum);
}

/// Writes the type and membership of each queue.
pub(super) fn write_info(api: &Api, scope: &Scope, out: &mut Exposition) {
    let name = format!("{}queue_info", scope.prefix());
    for view in views(api, scope) {
        let record = &view.record;
        let labels = [
            ("vhost", record.vhost.as_str()),
            ("queue", record.name.as_str()),
            ("queue_type", record.kind.module_name()),
            ("membership", "leader"),
        ];
        out.add(Gauge, &name, "Queue type and membership.", &labels, 1_u64);
    }
}
