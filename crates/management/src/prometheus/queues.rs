//! Metrics of queues.

use std::sync::Arc;

use broker::observe::{QueueTraffic, QueueView};
use broker_core::metadata::QueueRecord;
use broker_core::settings::QueueKind;

use super::exposition::MetricType::Gauge;
use super::exposition::{Exposition, Labels};
use super::scope::{Labelled, Scope};
use crate::state::Api;

impl Labelled for QueueView {
    fn with_labels(&self, use_them: impl FnOnce(Labels<'_>)) {
        let record = &self.record;
        use_them(&[
            ("vhost", record.vhost.as_str()),
            ("queue", record.name.as_str()),
        ]);
    }
}

/// Returns a snapshot of every queue in the scope that this node leads, sorted by vhost and name.
pub(super) fn views(api: &Api, scope: &Scope) -> Vec<QueueView> {
    led_records(api, scope, |_| true)
        .iter()
        .filter_map(|record| api.broker().queue_view(record))
        .collect()
}

/// Returns the wanted queues in the scope that this node leads with a majority, sorted by vhost and
/// name.
pub(super) fn led_records(
    api: &Api,
    scope: &Scope,
    is_wanted: fn(&QueueRecord) -> bool,
) -> Vec<Arc<QueueRecord>> {
    // rabbitmq: each node reports its own queues, and dashboards sum them
    records(api, scope, |record| {
        is_wanted(record)
            && api.broker().leads_queue(record.id)
            && api.broker().known_queue_counts(record.id).is_some()
    })
}

/// Returns the wanted queues in the scope, sorted by vhost and name.
pub(super) fn records(
    api: &Api,
    scope: &Scope,
    is_wanted: impl Fn(&QueueRecord) -> bool,
) -> Vec<Arc<QueueRecord>> {
    let mut records: Vec<Arc<QueueRecord>> = {
        let metadata = api.broker().metadata();
        let vhosts = metadata
            .vhosts()
            .filter(|vhost| scope.has_vhost(vhost.name()));
        vhosts.flat_map(|vhost| vhost.queues().cloned()).collect()
    };
    records.retain(|record| scope.has_queue(record.name.as_str()) && is_wanted(record));
    records
        .sort_unstable_by(|one, other| (&one.vhost, &one.name).cmp(&(&other.vhost, &other.name)));
    records
}

pub(super) fn write_all(api: &Api, scope: &Scope, out: &mut Exposition) {
    let views = views(api, scope);
    add_coarse(&views, scope, out);
    add_consumers(&views, scope, out);
    add_details(&views, scope, out);
    if !scope.is_aggregated() {
        add_head_timestamps(api, &views, scope, out);
    }
    add_deliveries(api, &views, scope, out);
}

/// Writes the `timestamp` property of each queue's first message.
// rabbitmq: classic queues, messages in memory
fn add_head_timestamps(api: &Api, views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    let name = format!("{}queue_head_message_timestamp", scope.prefix());
    let classic = views
        .iter()
        .filter(|view| view.record.kind == QueueKind::Classic && view.counts.messages() > 0);
    for view in classic {
        if let Some(timestamp) = api.broker().head_timestamp(view.record.id) {
            let help = "Timestamp property of the first message in the queue.";
            view.with_labels(|labels| out.add(Gauge, &name, help, labels, timestamp));
        }
    }
}

pub(super) fn write_coarse(api: &Api, scope: &Scope, out: &mut Exposition) {
    add_coarse(&views(api, scope), scope, out);
}

pub(super) fn write_consumers(api: &Api, scope: &Scope, out: &mut Exposition) {
    add_consumers(&views(api, scope), scope, out);
}

pub(super) fn write_details(api: &Api, scope: &Scope, out: &mut Exposition) {
    let views = views(api, scope);
    add_details(&views, scope, out);
    add_head_timestamps(api, &views, scope, out);
}

pub(super) fn write_deliveries(api: &Api, scope: &Scope, out: &mut Exposition) {
    add_deliveries(api, &views(api, scope), scope, out);
}

fn add_coarse(views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    scope.write(
        out,
        Gauge,
        "queue_messages_ready",
        "Messages ready for delivery.",
        views,
        |v| v.counts.ready,
    );
    scope.write(
        out,
        Gauge,
        "queue_messages_unacked",
        "Messages delivered but not yet acknowledged.",
        views,
        |v| v.counts.unacked,
    );
    scope.write(
        out,
        Gauge,
        "queue_messages",
        "Total number of messages in the queue.",
        views,
        |v| v.counts.messages(),
    );
}

fn add_consumers(views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    scope.write(out, Gauge, "queue_consumers", "Consumers.", views, |v| {
        v.counts.consumers
    });
}

fn add_details(views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    scope.write(
        out,
        Gauge,
        "queue_messages_bytes",
        "Bytes of all messages.",
        views,
        |v| v.counts.bytes(),
    );
    scope.write(
        out,
        Gauge,
        "queue_messages_ready_bytes",
        "Bytes of ready messages.",
        views,
        |v| v.counts.ready_bytes,
    );
    scope.write(
        out,
        Gauge,
        "queue_messages_unacked_bytes",
        "Bytes of unacknowledged messages.",
        views,
        |v| v.counts.unacked_bytes,
    );
    let help = "Messages that survive a restart.";
    scope.write(out, Gauge, "queue_messages_persistent", help, views, |v| {
        v.persistent().0
    });
    scope.write(
        out,
        Gauge,
        "queue_messages_persistent_bytes",
        "Bytes of messages that survive a restart.",
        views,
        |v| v.persistent().1,
    );
    let mut in_memory = |name: &str, help: &str, of: fn(&QueueView) -> u64| {
        scope.write(out, Gauge, name, help, views, of);
    };
    let help = "Messages in memory.";
    in_memory("queue_messages_ram", help, |v| v.resident.messages);
    let help = "Ready messages in memory.";
    in_memory("queue_messages_ready_ram", help, |v| v.resident.ready);
    let help = "Unacknowledged messages in memory.";
    in_memory("queue_messages_unacked_ram", help, |v| v.resident.unacked);
    let help = "Bytes of messages in memory.";
    in_memory("queue_messages_ram_bytes", help, |v| v.resident.bytes);
    let help = "Bytes of memory used by the queue's data structures.";
    scope.write(out, Gauge, "queue_process_memory_bytes", help, views, |v| {
        v.memory_bytes as u64
    });
    let help = "1 while the queue has consumers and no ready messages.";
    scope.write(out, Gauge, "queue_consumer_capacity", help, views, |v| {
        u64::from(v.counts.consumers > 0 && v.counts.ready == 0)
    });
    scope.write(out, Gauge, "queue_consumer_utilisation", help, views, |v| {
        u64::from(v.counts.consumers > 0 && v.counts.ready == 0)
    });
}

fn add_deliveries(api: &Api, views: &[QueueView], scope: &Scope, out: &mut Exposition) {
    // Include deleted queues, so that sums never decrease.
    let mut past = QueueTraffic::default();
    if scope.is_aggregated() {
        for kind in QueueKind::ALL {
            past += api.broker().traffic_of_deleted_queues(kind);
        }
    }
    let mut write = |name: &str, help: &str, of: fn(&QueueTraffic) -> u64| {
        scope.write_counter(out, name, help, views, of(&past), |v| of(&v.traffic));
    };
    let help = "Messages fetched with basic.get in manual acknowledgement mode.";
    write("queue_get_ack_total", help, |did| did.get);
    let help = "Messages fetched with basic.get in automatic acknowledgement mode.";
    write("queue_get_total", help, |did| did.get_no_ack);
    let help = "Number of basic.get calls that found the queue empty.";
    write("queue_get_empty_total", help, |did| did.get_empty);
    let help = "Messages delivered to consumers in manual acknowledgement mode.";
    write("queue_messages_delivered_ack_total", help, |did| {
        did.deliver
    });
    let help = "Messages delivered to consumers in automatic acknowledgement mode.";
    write("queue_messages_delivered_total", help, |did| {
        did.deliver_no_ack
    });
    let help = "Messages redelivered.";
    write("queue_messages_redelivered_total", help, |did| {
        did.redeliver
    });
    let help = "Messages acknowledged.";
    write("queue_messages_acked_total", help, |did| did.ack);
    // The `channels` module writes the per-queue form, labelled by channel and exchange.
    if scope.is_aggregated() {
        let help = "Messages published to queues.";
        write("queue_messages_published_total", help, |did| did.publish);
    }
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
