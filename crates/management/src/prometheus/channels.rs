//! Metrics of channels and connections.
//!
//! Per-object metrics break a channel's traffic down by the queue that it came from or the exchange
//! that it went to. Aggregated metrics sum it over all channels.

use std::collections::HashMap;

use broker::admin::{ChannelView, ConnectionView, SocketCounts, TrafficCounts};
use broker_core::metadata::QueueId;

use super::exposition::MetricType::Counter;
use super::exposition::{Exposition, Labels};
use super::scope::{Labelled, Scope};
use super::table::{Metric, counter, gauge};
use crate::state::Api;

#[rustfmt::skip]
const GAUGES: &[Metric<ChannelMetrics>] = &[
    gauge("channel_consumers", |c| c.consumers, "Consumers."),
    gauge("channel_messages_unacked", |c| c.unacked,
        "Messages delivered but not yet acknowledged."),
    gauge("channel_messages_unconfirmed", |c| c.unconfirmed,
        "Messages published but not yet confirmed."),
    gauge("channel_messages_uncommitted", |c| c.uncommitted,
        "Messages published in a transaction that is not yet committed."),
    gauge("channel_acks_uncommitted", |c| c.uncommitted_acks,
        "Messages acknowledged in a transaction that is not yet committed."),
    gauge("consumer_prefetch", |c| c.prefetch, "Prefetch count for new consumers."),
    gauge("channel_prefetch", |_| 0, "Always 0: global (per-channel) prefetch is not supported."),
];

#[rustfmt::skip]
const PUBLISHES: &[Metric<LabelledTraffic>] = &[
    counter("channel_messages_published_total", |c| c.traffic.publish, "Messages published."),
    counter("channel_messages_confirmed_total", |c| c.traffic.confirm, "Messages confirmed."),
    counter("channel_messages_unroutable_returned_total", |c| c.traffic.return_unroutable,
        "Unroutable messages returned."),
    counter("channel_messages_unroutable_dropped_total", |c| c.traffic.drop_unroutable,
        "Unroutable messages dropped."),
];

#[rustfmt::skip]
const DELIVERIES: &[Metric<LabelledTraffic>] = &[
    counter("channel_get_ack_total", |c| c.traffic.get,
        "Messages fetched with basic.get in manual acknowledgement mode."),
    counter("channel_get_total", |c| c.traffic.get_no_ack,
        "Messages fetched with basic.get in automatic acknowledgement mode."),
    counter("channel_get_empty_total", |c| c.traffic.get_empty,
        "Number of basic.get calls that found the queue empty."),
    counter("channel_messages_delivered_ack_total", |c| c.traffic.deliver,
        "Messages delivered to consumers in manual acknowledgement mode."),
    counter("channel_messages_delivered_total", |c| c.traffic.deliver_no_ack,
        "Messages delivered to consumers in automatic acknowledgement mode."),
    counter("channel_messages_redelivered_total", |c| c.traffic.redeliver, "Messages redelivered."),
    counter("channel_messages_acked_total", |c| c.traffic.ack, "Messages acknowledged."),
];

#[rustfmt::skip]
const CONNECTIONS: &[Metric<ConnectionMetrics>] = &[
    gauge("connection_channels", |c| c.channels, "Open channels."),
    gauge("connection_pending_packets", |c| c.pending_bytes, "Bytes waiting to be sent."),
];

#[rustfmt::skip]
const SOCKETS: &[Metric<SocketCounts>] = &[
    counter("connection_incoming_bytes_total", |s| s.received, "Bytes received from clients."),
    counter("connection_outgoing_bytes_total", |s| s.sent, "Bytes sent to clients."),
    counter("connection_incoming_packets_total", |s| s.reads,
        "Socket reads on client connections."),
    counter("connection_outgoing_packets_total", |s| s.writes,
        "Socket writes on client connections."),
];

/// A snapshot of a channel's gauges.
struct ChannelMetrics {
    view: ChannelView,
    consumers: u64,
    unacked: u64,
    unconfirmed: u64,
    uncommitted: u64,
    uncommitted_acks: u64,
    prefetch: u64,
}

impl Labelled for ChannelMetrics {
    fn with_labels(&self, write: impl FnOnce(Labels<'_>)) {
        write(&[("channel", &self.view.name())]);
    }
}

/// A channel's traffic with one queue or one exchange, or the total of all channels.
struct LabelledTraffic {
    labels: Vec<(&'static str, String)>,
    traffic: TrafficCounts,
}

impl Labelled for LabelledTraffic {
    fn with_labels(&self, write: impl FnOnce(Labels<'_>)) {
        let labels = self.labels.iter();
        let labels: Vec<_> = labels.map(|(name, value)| (*name, &value[..])).collect();
        write(&labels);
    }
}

impl LabelledTraffic {
    fn total(channels: &[ChannelView]) -> Self {
        let mut traffic = TrafficCounts::default();
        for view in channels {
            traffic += view.traffic();
        }
        Self {
            labels: Vec::new(),
            traffic,
        }
    }

    fn by_exchange(view: &ChannelView) -> Vec<Self> {
        let vhost = view.connection().vhost().to_string();
        let sent = view.traffic_by_exchange().into_iter();
        sent.map(|sent| Self {
            labels: vec![
                ("channel", view.name()),
                ("vhost", vhost.clone()),
                ("exchange", sent.exchange().to_owned()),
            ],
            traffic: sent.traffic,
        })
        .collect()
    }

    fn by_queue(view: &ChannelView, names: &QueueNames) -> Vec<Self> {
        let vhost = view.connection().vhost().to_string();
        let delivered = view.traffic_by_queue().into_iter();
        delivered
            .filter_map(|(queue, traffic)| {
                let labels = vec![
                    ("channel", view.name()),
                    ("vhost", vhost.clone()),
                    ("queue", names.get(queue)?.to_owned()),
                ];
                Some(Self { labels, traffic })
            })
            .collect()
    }
}

/// The names of the queues in a request's scope, by id.
pub(super) struct QueueNames(HashMap<QueueId, String>);

impl QueueNames {
    pub(super) fn in_scope(api: &Api, scope: &Scope) -> Self {
        let metadata = api.broker().metadata();
        let vhosts = metadata.vhosts();
        let queues = vhosts
            .filter(|vhost| scope.has_vhost(vhost.name()))
            .flat_map(|vhost| vhost.queues())
            .filter(|record| scope.has_queue(record.name.as_str()));
        Self(
            queues
                .map(|record| (record.id, record.name.to_string()))
                .collect(),
        )
    }

    /// Returns `None` for a queue that is deleted or out of scope.
    pub(super) fn get(&self, queue: QueueId) -> Option<&str> {
        self.0.get(&queue).map(String::as_str)
    }
}

/// A snapshot of a connection's metrics.
struct ConnectionMetrics {
    view: ConnectionView,
    channels: u64,
    pending_bytes: u64,
}

impl Labelled for ConnectionMetrics {
    // rabbitmq: the label of connections is called channel
    fn with_labels(&self, write: impl FnOnce(Labels<'_>)) {
        write(&[("channel", &self.view.name())]);
    }
}

fn channel_metrics(api: &Api, view: &ChannelView) -> ChannelMetrics {
    ChannelMetrics {
        view: view.clone(),
        consumers: api.broker().consumer_count(view) as u64,
        unacked: view.unacked(),
        unconfirmed: view.unconfirmed(),
        uncommitted: view.uncommitted(),
        uncommitted_acks: view.uncommitted_acks(),
        prefetch: u64::from(view.prefetch()),
    }
}

pub(super) fn write_all(api: &Api, scope: &Scope, out: &mut Exposition) {
    let channels = scope.channels(api.broker());
    write_channels(api, scope, out);
    if scope.is_aggregated() {
        let total = [LabelledTraffic::total(channels)];
        scope.write(out, PUBLISHES, &total);
        scope.write(out, DELIVERIES, &total);
    } else {
        write_exchange_traffic(api, scope, out);
        let names = QueueNames::in_scope(api, scope);
        add_queue_traffic(channels, &names, scope, out);
        add_routed_traffic(channels, &names, scope, out);
    }
    write_connections(api, scope, out);
}

pub(super) fn write_channels(api: &Api, scope: &Scope, out: &mut Exposition) {
    let views = scope.channels(api.broker()).iter();
    let channels: Vec<_> = views.map(|view| channel_metrics(api, view)).collect();
    scope.write(out, GAUGES, &channels);
}

/// Writes each channel's publish counters, by exchange.
pub(super) fn write_exchange_traffic(api: &Api, scope: &Scope, out: &mut Exposition) {
    let views = scope.channels(api.broker()).iter();
    let traffic: Vec<_> = views.flat_map(LabelledTraffic::by_exchange).collect();
    scope.write(out, PUBLISHES, &traffic);
}

/// Writes each channel's delivery counters, by queue.
pub(super) fn write_queue_traffic(api: &Api, scope: &Scope, out: &mut Exposition) {
    let names = QueueNames::in_scope(api, scope);
    add_queue_traffic(scope.channels(api.broker()), &names, scope, out);
}

/// Writes the messages routed from each channel through each exchange to each queue. The `queues`
/// module writes the aggregated form.
pub(super) fn write_routed_traffic(api: &Api, scope: &Scope, out: &mut Exposition) {
    let names = QueueNames::in_scope(api, scope);
    add_routed_traffic(scope.channels(api.broker()), &names, scope, out);
}

fn add_queue_traffic(
    channels: &[ChannelView],
    names: &QueueNames,
    scope: &Scope,
    out: &mut Exposition,
) {
    let by_queue = channels
        .iter()
        .flat_map(|view| LabelledTraffic::by_queue(view, names));
    scope.write(out, DELIVERIES, &by_queue.collect::<Vec<_>>());
}

fn add_routed_traffic(
    channels: &[ChannelView],
    names: &QueueNames,
    scope: &Scope,
    out: &mut Exposition,
) {
    let name = format!("{}queue_messages_published_total", scope.prefix());
    let help = "Messages published to the queue through an exchange on a channel.";
    for view in channels {
        let (channel, vhost) = (view.name(), view.connection().vhost().to_string());
        for sent in view.traffic_by_exchange() {
            for (queue, count) in &sent.to_queues {
                let Some(queue) = names.get(*queue) else {
                    continue;
                };
                let labels = [
                    ("channel", &channel[..]),
                    ("queue_vhost", &vhost),
                    ("queue", queue),
                    ("exchange_vhost", &vhost),
                    ("exchange", sent.exchange()),
                ];
                out.add(Counter, &name, help, &labels, *count);
            }
        }
    }
}

pub(super) fn write_connections(api: &Api, scope: &Scope, out: &mut Exposition) {
    let views = scope.connections(api.broker());
    let connections: Vec<_> = views
        .iter()
        .map(|view| ConnectionMetrics {
            view: view.clone(),
            channels: view.channel_count() as u64,
            pending_bytes: view.sent().pending_bytes,
        })
        .collect();
    scope.write(out, CONNECTIONS, &connections);
    let prefix = scope.prefix();
    if scope.is_aggregated() {
        // Use the node's totals, so that the sum does not decrease when a connection closes.
        out.add_table(prefix, SOCKETS, &[], &api.broker().socket_counts());
        return;
    }
    for connection in &connections {
        let counts = &socket_counts(&connection.view);
        connection.with_labels(|labels| out.add_table(prefix, SOCKETS, labels, counts));
    }
}

fn socket_counts(view: &ConnectionView) -> SocketCounts {
    let ((received, reads), sent) = (view.received(), view.sent());
    SocketCounts {
        received,
        reads,
        sent: sent.bytes,
        writes: sent.writes,
    }
}
