//! Metrics that are totals over the node or the cluster.

use broker::admin::{
    ChannelView, ChurnCounts, DeathStrategy, QueueTraffic, SIZE_CLASSES, TrafficCounts,
};
use broker_core::metadata::{Exchange, Vhost};
use broker_core::settings::QueueKind;

use super::exposition::MetricType::{Counter, Gauge};
use super::exposition::{Exposition, Labels, SampleValue};
use super::removals;
use super::scope::Scope;
use super::table::{Metric, counter};
use crate::state::Api;

const PROTOCOL: (&str, &str) = ("protocol", "amqp091");

#[rustfmt::skip]
const CHURN: &[Metric<ChurnCounts>] = &[
    counter("connections_opened_total", |c| c.connections_opened, "Connections opened."),
    counter("connections_closed_total", |c| c.connections_closed, "Connections closed."),
    counter("channels_opened_total", |c| c.channels_opened, "Channels opened."),
    counter("channels_closed_total", |c| c.channels_closed, "Channels closed."),
    counter("queues_declared_total", |c| c.home_queues_declared, "Queue declarations."),
    counter("queues_created_total", |c| c.home_queues_created, "Queues created."),
    counter("queues_deleted_total", |c| c.home_queues_deleted, "Queues deleted."),
];

#[rustfmt::skip]
const PUBLISHES: &[Metric<TrafficCounts>] = &[
    counter("messages_received_total", |t| t.publish, "Messages published."),
    counter("messages_received_confirm_total", |t| t.to_confirm,
        "Messages published with publisher confirms enabled."),
    counter("messages_confirmed_total", |t| t.confirm, "Messages confirmed."),
    counter("messages_unroutable_returned_total", |t| t.return_unroutable,
        "Unroutable messages returned."),
    counter("messages_unroutable_dropped_total", |t| t.drop_unroutable,
        "Unroutable messages dropped."),
];

#[rustfmt::skip]
const DELIVERIES: &[Metric<QueueTraffic>] = &[
    counter("messages_delivered_total", |t| t.deliver + t.deliver_no_ack + t.get + t.get_no_ack,
        "Messages delivered to consumers or fetched with basic.get."),
    counter("messages_delivered_consume_manual_ack_total", |t| t.deliver,
        "Messages delivered to consumers in manual acknowledgement mode."),
    counter("messages_delivered_consume_auto_ack_total", |t| t.deliver_no_ack,
        "Messages delivered to consumers in automatic acknowledgement mode."),
    counter("messages_delivered_get_manual_ack_total", |t| t.get,
        "Messages fetched with basic.get in manual acknowledgement mode."),
    counter("messages_delivered_get_auto_ack_total", |t| t.get_no_ack,
        "Messages fetched with basic.get in automatic acknowledgement mode."),
    counter("messages_get_empty_total", |t| t.get_empty,
        "Number of basic.get calls that found the queue empty."),
    counter("messages_redelivered_total", |t| t.redeliver, "Messages redelivered."),
    counter("messages_acknowledged_total", |t| t.ack, "Messages acknowledged."),
];

/// Writes object counts and churn.
pub(super) fn write(api: &Api, scope: &Scope, out: &mut Exposition) {
    write_churn(api, "rabbitmq_", out);
    let (totals, connections) = (scope.scan(api.broker()), scope.connections(api.broker()));
    let channels = scope.channels(api.broker()).len();
    let (consumers, queues) = (totals.consumers, totals.queues);
    let help = "Open connections.";
    out.add(Gauge, "rabbitmq_connections", help, &[], connections.len());
    out.add(Gauge, "rabbitmq_channels", "Open channels.", &[], channels);
    out.add(Gauge, "rabbitmq_consumers", "Consumers.", &[], consumers);
    let help = "Queues that this node leads.";
    out.add(Gauge, "rabbitmq_queues", help, &[], queues);
}

pub(super) fn write_churn(api: &Api, prefix: &str, out: &mut Exposition) {
    out.add_table(prefix, CHURN, &[], &api.broker().churn());
}

/// Writes message counters by protocol and queue type, since the node started.
pub(super) fn write_global(api: &Api, scope: &Scope, out: &mut Exposition) {
    let (totals, traffic) = (scope.scan(api.broker()), scope.traffic(api.broker()));
    out.add_table("rabbitmq_global_", PUBLISHES, &[PROTOCOL], traffic);
    write_clients(scope.channels(api.broker()), totals.consumers, out);
    let mut routed = 0;
    let mut without_streams = QueueTraffic::default();
    for (kind, queues) in QueueKind::ALL.into_iter().zip(totals.traffic) {
        routed += queues.publish;
        let labels = [PROTOCOL, ("queue_type", kind.module_name())];
        out.add_table("rabbitmq_global_", DELIVERIES, &labels, &queues);
        if kind != QueueKind::Stream {
            write_deaths(api, kind, out);
            without_streams += queues;
        }
    }
    removals::write_totals(api, &without_streams, out);
    let name = "rabbitmq_global_messages_routed_total";
    let help = "Messages routed to queues, counted once per queue.";
    out.add(Counter, name, help, &[PROTOCOL], routed);
    write_sizes(api, out);
}

fn write_clients(channels: &[ChannelView], consumers: u64, out: &mut Exposition) {
    let publishers = channels
        .iter()
        .filter(|channel| channel.traffic().publish > 0);
    let publishers = publishers.count() as u64;
    let name = "rabbitmq_global_publishers";
    let help = "Channels that have published.";
    out.add(Gauge, name, help, &[PROTOCOL], publishers);
    let name = "rabbitmq_global_consumers";
    out.add(Gauge, name, "Consumers.", &[PROTOCOL], consumers);
}

/// The names and help texts of dead-letter reasons, in the order of `DeathReason`.
const REASONS: [(&str, &str); 4] = [
    ("rejected", "Messages that consumers rejected."),
    ("expired", "Messages whose TTL expired."),
    (
        "maxlen",
        "Messages removed or rejected because of a queue length limit.",
    ),
    (
        "delivery_limit",
        "Messages that exceeded the delivery limit.",
    ),
];

fn write_deaths(api: &Api, kind: QueueKind, out: &mut Exposition) {
    let deaths = api.broker().deaths(kind);
    let strategies = [
        (DeathStrategy::AtMostOnce, "at_most_once"),
        (DeathStrategy::AtLeastOnce, "at_least_once"),
        (DeathStrategy::Disabled, "disabled"),
    ];
    let queue_type = ("queue_type", kind.module_name());
    for (row, (reason, help)) in REASONS.iter().enumerate() {
        // rabbitmq: classic queues have neither a delivery limit nor at-least-once dead letters
        if kind == QueueKind::Classic && *reason == "delivery_limit" {
            continue;
        }
        let name = format!("rabbitmq_global_messages_dead_lettered_{reason}_total");
        for (strategy, label) in strategies {
            if kind == QueueKind::Classic && strategy == DeathStrategy::AtLeastOnce {
                continue;
            }
            let labels = [queue_type, ("dead_letter_strategy", label)];
            let count = deaths.dead[row][strategy as usize];
            out.add(Counter, &name, help, &labels, count);
        }
    }
    if kind == QueueKind::Quorum {
        let name = "rabbitmq_global_messages_dead_lettered_confirmed_total";
        let help = "Dead-lettered messages confirmed by their target queues.";
        let labels = [queue_type, ("dead_letter_strategy", "at_least_once")];
        out.add(Counter, name, help, &labels, deaths.confirmed);
    }
}

fn write_sizes(api: &Api, out: &mut Exposition) {
    let sizes = api.broker().message_sizes();
    let classes: Vec<(u64, u64)> = SIZE_CLASSES
        .iter()
        .copied()
        .zip(sizes.messages.iter().copied())
        .collect();
    let above = sizes.messages[SIZE_CLASSES.len()];
    let name = "rabbitmq_message_size_bytes";
    let help = "Sizes of published messages.";
    let sum = SampleValue::Integer(sizes.bytes);
    out.add_histogram(name, help, &[PROTOCOL], &classes, above, sum);
}

fn each_vhost(api: &Api, scope: &Scope, mut write: impl FnMut(&Vhost)) {
    let metadata = api.broker().metadata();
    for vhost in metadata
        .vhosts()
        .filter(|vhost| scope.has_vhost(vhost.name()))
    {
        write(vhost);
    }
}

pub(super) fn write_vhosts(api: &Api, scope: &Scope, out: &mut Exposition) {
    each_vhost(api, scope, |vhost| {
        let labels = [("vhost", vhost.name().as_str())];
        let name = "rabbitmq_cluster_vhost_status";
        out.add(Gauge, name, "1 if the vhost is running.", &labels, 1_u64);
    });
}

fn each_exchange(api: &Api, scope: &Scope, mut write: impl FnMut(Labels<'_>, &Exchange)) {
    each_vhost(api, scope, |vhost| {
        for exchange in vhost.exchanges() {
            let record = exchange.record();
            let labels = [
                ("vhost", vhost.name().as_str()),
                ("exchange", record.name.as_str()),
                ("type", record.kind.name()),
            ];
            write(&labels, exchange);
        }
    });
}

pub(super) fn write_exchange_bindings(api: &Api, scope: &Scope, out: &mut Exposition) {
    each_exchange(api, scope, |labels, exchange| {
        let name = "rabbitmq_cluster_exchange_bindings";
        let help = "Bindings that have the exchange as their source.";
        out.add(Gauge, name, help, labels, exchange.outgoing_count());
    });
}

pub(super) fn write_exchange_names(api: &Api, scope: &Scope, out: &mut Exposition) {
    each_exchange(api, scope, |labels, _| {
        let name = "rabbitmq_cluster_exchange_name";
        out.add(Gauge, name, "Exchanges, by name.", labels, 1_u64);
    });
}
