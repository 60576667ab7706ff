//! Metrics of channels and connections.
//!
//! Per-object metrics break a channel's traffic down by the queue that it came from or the exchange
//! that it went to. Aggregated metrics sum it over all channels.

use std::collections::HashMap;

use broker::observe::{ChannelView, ConnectionView, SocketCounts, TrafficCounts};
use broker_core::metadata::QueueId;

use super::exposition::MetricType::{Counter, Gauge};
use super::exposition::{Exposition, Labels};
use super::scope::{Labelled, Scope};
use crate::state::Api;

/// A snapshot of a channel's gauges.
struct ChannelMetrics {
    name: String,
    consumers: u64,
    unacked: u64,
    unconfirmed: u64,
    uncommitted: u64,
    uncommitted_acks: u64,
    prefetch: u64,
}

impl Labelled for ChannelMetrics {
    fn with_labels(&self, use_them: impl FnOnce(Labels<'_>)) {
        use_them(&[("channel", &self.name)]);
    }
}

/// A channel's traffic with one queue or one exchange, or in total.
struct LabelledTraffic {
    labels: Vec<(&'static str, String)>,
    traffic: TrafficCounts,
}

impl Labelled for LabelledTraffic {
    fn with_labels(&self, use_them: impl FnOnce(Labels<'_>)) {
        let labels = self.labels.iter();
        let labels: Vec<_> = labels.map(|(name, value)| (*name, &value[..])).collect();
        use_them(&labels);
    }
}

impl LabelledTraffic {
    fn total(view: &ChannelView) -> Self {
        Self {
            labels: vec![("channel", view.name())],
            traffic: view.traffic(),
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
        let taken = view.traffic_by_queue().into_iter();
        taken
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
    name: String,
    channels: u64,
    socket_counts: SocketCounts,
    pending_bytes: u64,
}

impl Labelled for ConnectionMetrics {
    // rabbitmq: the label of connections is called channel
    fn with_labels(&self, use_them: impl FnOnce(Labels<'_>)) {
        use_them(&[("channel", &self.name)]);
    }
}

fn connections(api: &Api, scope: &Scope) -> Vec<ConnectionView> {
    let mut connections = api.broker().connections();
    connections.retain(|connection| scope.has_vhost(connection.vhost()));
    connections
}

fn channels(api: &Api, scope: &Scope) -> Vec<ChannelView> {
    let connections = connections(api, scope);
    let views = connections.iter().flat_map(ConnectionView::channels);
    views.collect()
}

fn channel_metrics(api: &Api, view: &ChannelView) -> ChannelMetrics {
    ChannelMetrics {
        name: view.name(),
        consumers: api.broker().consumer_count(view) as u64,
        unacked: view.unacked(),
        unconfirmed: view.unconfirmed(),
        uncommitted: view.uncommitted(),
        uncommitted_acks: view.uncommitted_acks(),
        prefetch: u64::from(view.prefetch()),
    }
}

pub(super) fn write_all(api: &Api, scope: &Scope, out: &mut Exposition) {
    let channels = channels(api, scope);
    add_channel_gauges(api, &channels, scope, out);
    add_exchange_traffic(&channels, scope, out);
    match scope.is_aggregated() {
        true => add_delivery_counters(&total_traffic(&channels), scope, out),
        false => {
            let names = QueueNames::in_scope(api, scope);
            add_queue_traffic(&channels, &names, scope, out);
            add_routed_traffic(&channels, &names, scope, out);
        }
    }
    write_connections(api, scope, out);
}

pub(super) fn write_channels(api: &Api, scope: &Scope, out: &mut Exposition) {
    add_channel_gauges(api, &channels(api, scope), scope, out);
}

pub(super) fn write_exchange_traffic(api: &Api, scope: &Scope, out: &mut Exposition) {
    add_exchange_traffic(&channels(api, scope), scope, out);
}

/// Writes each channel's delivery counters, by queue.
pub(super) fn write_queue_traffic(api: &Api, scope: &Scope, out: &mut Exposition) {
    let names = QueueNames::in_scope(api, scope);
    add_queue_traffic(&channels(api, scope), &names, scope, out);
}

/// Writes the messages routed from each channel through each exchange to each queue. The `queues`
/// module writes the aggregated form.
pub(super) fn write_routed_traffic(api: &Api, scope: &Scope, out: &mut Exposition) {
    let names = QueueNames::in_scope(api, scope);
    add_routed_traffic(&channels(api, scope), &names, scope, out);
}

fn total_traffic(channels: &[ChannelView]) -> Vec<LabelledTraffic> {
    channels.iter().map(LabelledTraffic::total).collect()
}

fn add_exchange_traffic(channels: &[ChannelView], scope: &Scope, out: &mut Exposition) {
    let dealings = match scope.is_aggregated() {
        true => total_traffic(channels),
        false => channels
            .iter()
            .flat_map(LabelledTraffic::by_exchange)
            .collect(),
    };
    add_publish_counters(&dealings, scope, out);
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
    add_delivery_counters(&by_queue.collect::<Vec<_>>(), scope, out);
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

fn add_channel_gauges(api: &Api, channels: &[ChannelView], scope: &Scope, out: &mut Exposition) {
    let channels: Vec<_> = channels
        .iter()
        .map(|view| channel_metrics(api, view))
        .collect();
    let channels = &channels[..];
    let help = "Consumers.";
    scope.write(out, Gauge, "channel_consumers", help, channels, |c| {
        c.consumers
    });
    let help = "Messages delivered but not yet acknowledged.";
    scope.write(
        out,
        Gauge,
        "channel_messages_unacked",
        help,
        channels,
        |c| c.unacked,
    );
    let help = "Messages published but not yet confirmed.";
    scope.write(
        out,
        Gauge,
        "channel_messages_unconfirmed",
        help,
        channels,
        |c| c.unconfirmed,
    );
    let help = "Messages published in a transaction that is not yet committed.";
    scope.write(
        out,
        Gauge,
        "channel_messages_uncommitted",
        help,
        channels,
        |c| c.uncommitted,
    );
    let help = "Messages acknowledged in a transaction that is not yet committed.";
    scope.write(
        out,
        Gauge,
        "channel_acks_uncommitted",
        help,
        channels,
        |c| c.uncommitted_acks,
    );
    let help = "Prefetch count for new consumers.";
    scope.write(out, Gauge, "consumer_prefetch", help, channels, |c| {
        c.prefetch
    });
    let help = "Always 0: global (per-channel) prefetch is not supported.";
    scope.write(out, Gauge, "channel_prefetch", help, channels, |_| 0);
}

fn add_publish_counters(channels: &[LabelledTraffic], scope: &Scope, out: &mut Exposition) {
    let help = "Messages published.";
    scope.write(
        out,
        Counter,
        "channel_messages_published_total",
        help,
        channels,
        |c| c.traffic.publish,
    );
    let help = "Messages confirmed.";
    scope.write(
        out,
        Counter,
        "channel_messages_confirmed_total",
        help,
        channels,
        |c| c.traffic.confirm,
    );
    let help = "Unroutable messages returned.";
    scope.write(
        out,
        Counter,
        "channel_messages_unroutable_returned_total",
        help,
        channels,
        |c| c.traffic.return_unroutable,
    );
    let help = "Unroutable messages dropped.";
    scope.write(
        out,
        Counter,
        "channel_messages_unroutable_dropped_total",
        help,
        channels,
        |c| c.traffic.drop_unroutable,
    );
}

fn add_delivery_counters(channels: &[LabelledTraffic], scope: &Scope, out: &mut Exposition) {
    let help = "Messages fetched with basic.get in manual acknowledgement mode.";
    scope.write(out, Counter, "channel_get_ack_total", help, channels, |c| {
        c.traffic.get
    });
    let help = "Messages fetched with basic.get in automatic acknowledgement mode.";
    scope.write(out, Counter, "channel_get_total", help, channels, |c| {
        c.traffic.get_no_ack
    });
    let help = "Number of basic.get calls that found the queue empty.";
    scope.write(
        out,
        Counter,
        "channel_get_empty_total",
        help,
        channels,
        |c| c.traffic.get_empty,
    );
    let help = "Messages delivered to consumers in manual acknowledgement mode.";
    scope.write(
        out,
        Counter,
        "channel_messages_delivered_ack_total",
        help,
        channels,
        |c| c.traffic.deliver,
    );
    let help = "Messages delivered to consumers in automatic acknowledgement mode.";
    scope.write(
        out,
        Counter,
        "channel_messages_delivered_total",
        help,
        channels,
        |c| c.traffic.deliver_no_ack,
    );
    let help = "Messages redelivered.";
    scope.write(
        out,
        Counter,
        "channel_messages_redelivered_total",
        help,
        channels,
        |c| c.traffic.redeliver,
    );
    let help = "Messages acknowledged.";
    scope.write(
        out,
        Counter,
        "channel_messages_acked_total",
        help,
        channels,
        |c| c.traffic.ack,
    );
}

pub(super) fn write_connections(api: &Api, scope: &Scope, out: &mut Exposition) {
    let views = connections(api, scope);
    let connections: Vec<_> = views
        .iter()
        .map(|view| ConnectionMetrics {
            name: view.name(),
            channels: view.channel_count() as u64,
            socket_counts: socket_counts(view),
            pending_bytes: view.sent().pending_bytes,
        })
        .collect();
    let help = "Open channels.";
    scope.write(out, Gauge, "connection_channels", help, &connections, |c| {
        c.channels
    });
    let help = "Bytes waiting to be sent.";
    scope.write(
        out,
        Gauge,
        "connection_pending_packets",
        help,
        &connections,
        |c| c.pending_bytes,
    );
    // Use the node's totals, so that the sum does not decrease when a connection closes.
    let closed = scope.is_aggregated().then(|| api.broker().socket_counts());
    let all = closed.map(|bytes| {
        vec![ConnectionMetrics {
            name: String::new(),
            channels: 0,
            socket_counts: bytes,
            pending_bytes: 0,
        }]
    });
    let counted = all.as_deref().unwrap_or(&connections);
    let mut count = |name: &str, help: &str, of: fn(&SocketCounts) -> u64| {
        scope.write(out, Counter, name, help, counted, |c| of(&c.socket_counts));
    };
    let help = "Bytes received from clients.";
    count("connection_incoming_bytes_total", help, |bytes| {
        bytes.received
    });
    let help = "Bytes sent to clients.";
    count("connection_outgoing_bytes_total", help, |bytes| bytes.sent);
    let help = "Socket reads on client connections.";
    count("connection_incoming_packets_total", help, |bytes| {
        bytes.reads
    });
    let help = "Socket writes on client connections.";
    count("connection_outgoing_packets_total", help, |bytes| {
        bytes.writes
    });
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
