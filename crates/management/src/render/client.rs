//! Renders connections, channels and consumers.

use broker::admin::{ChannelView, ConnectionView, ConsumerSnapshot};
use broker_core::queue::ConsumerState;
use management_api::{
    Channel, ChannelDetails, Connection, ConnectionDetails, Consumer, QueueRef, UserConnection,
};

use super::{flow, stats, table};
use crate::base::time::{date_of, to_wall_ms};
use crate::http::history_ranges::HistoryRanges;
use crate::state::Api;
use crate::statistics::{RECEIVED, Readings, SENT};

const PROTOCOL: &str = "AMQP 0-9-1";

pub(crate) fn connection(api: &Api, view: &ConnectionView, histories: HistoryRanges) -> Connection {
    let node = api.node();
    let (peer, local) = (view.peer(), view.local());
    let ((received, reads), sent) = (view.received(), view.sent());
    let history = histories.data_rates;
    let data = Readings::of(api.statistics().lock().connection(view.id()), history);
    let client_properties = table(view.client_properties());
    let tls = view.tls();
    Connection {
        name: view.name(),
        user_provided_name: client_properties
            .get("connection_name")
            .and_then(|name| name.as_str())
            .map(str::to_owned),
        node: node.to_owned(),
        host: local.ip().to_string(),
        port: local.port(),
        peer_host: peer.ip().to_string(),
        peer_port: peer.port(),
        protocol: PROTOCOL.to_owned(),
        kind: "network".to_owned(),
        state: state(view, api.broker().is_alarmed()).to_owned(),
        vhost: view.vhost().to_string(),
        user: view.user().to_string(),
        user_backend: Some(view.user_backend().to_owned()),
        user_who_performed_action: view.user().to_string(),
        auth_mechanism: view.mechanism().to_owned(),
        connected_at: to_wall_ms(view.connected_at_ms()),
        timeout: view.heartbeat_s(),
        frame_max: view.frame_max(),
        channel_max: view.channel_max(),
        channels: view.channel_count(),
        client_properties,
        ssl: tls.is_some(),
        ssl_protocol: tls.map(|tls| tls.protocol.clone()),
        ssl_cipher: tls.map(|tls| tls.cipher_suite.clone()),
        ssl_hash: None,
        ssl_key_exchange: None,
        peer_cert_subject: tls.and_then(|tls| tls.subject.clone()),
        peer_cert_issuer: tls.and_then(|tls| tls.issuer.clone()),
        peer_cert_validity: tls.and_then(|tls| tls.validity.clone()),
        peer_cert_serial_number: tls.and_then(|tls| tls.serial_number.clone()),
        recv_oct: received,
        recv_oct_details: data.details(RECEIVED, history),
        recv_cnt: reads,
        send_oct: sent.bytes,
        send_oct_details: data.details(SENT, history),
        send_cnt: sent.writes,
        send_pend: sent.pending_bytes,
        ingest_bytes: view.ingest_bytes(),
        parked_bytes: view.parked_bytes(),
    }
}

/// Returns the connection's state, under the names that dashboards expect.
// rabbitmq: connection states
fn state(view: &ConnectionView, is_alarmed: bool) -> &'static str {
    if view.is_blocked() {
        "blocked"
    } else if view.is_reading_stopped()
        || view.has_held_channel()
        || view.rate_limited_by().is_some()
    {
        "flow"
    } else if is_alarmed {
        // The connection is not blocked until it publishes.
        "blocking"
    } else {
        "running"
    }
}

pub(crate) fn user_connection(view: &ConnectionView, node: &str) -> UserConnection {
    UserConnection {
        name: view.name(),
        vhost: view.vhost().to_string(),
        user: view.user().to_string(),
        node: node.to_owned(),
    }
}

fn connection_details(view: &ConnectionView) -> ConnectionDetails {
    let peer = view.peer();
    ConnectionDetails {
        name: view.name(),
        peer_host: peer.ip().to_string(),
        peer_port: peer.port(),
    }
}

pub(crate) fn channel(api: &Api, view: &ChannelView, histories: HistoryRanges) -> Channel {
    let connection = view.connection();
    let traffic = view.traffic();
    let hold = flow::channel_hold(view);
    let (message_stats, idle_since) = {
        let statistics = api.statistics().lock();
        let series = statistics.channel(view.id());
        (
            stats::message_stats_of(&traffic, series, histories.messages),
            statistics.channel_idle_since_ms(view.id()).map(date_of),
        )
    };
    Channel {
        name: view.name(),
        number: view.number(),
        node: api.node().to_owned(),
        vhost: connection.vhost().to_string(),
        user: connection.user().to_string(),
        user_who_performed_action: connection.user().to_string(),
        state: if hold.is_some() { "flow" } else { "running" }.to_owned(),
        connection_details: connection_details(&connection),
        prefetch_count: view.prefetch(),
        consumer_count: api.broker().consumer_count(view),
        confirm: view.is_confirming(),
        transactional: view.is_transactional(),
        messages_unacknowledged: view.unacked(),
        messages_unconfirmed: view.unconfirmed(),
        messages_uncommitted: view.uncommitted(),
        acks_uncommitted: view.uncommitted_acks(),
        pending_raft_commands: 0,
        cached_segments: 0,
        idle_since,
        message_stats,
        hold,
        consumer_details: None,
        deliveries: None,
        publishes: None,
    }
}

/// Renders a consumer, without the load that its queue's leader reports. Returns `None` if its
/// client is connected to another node.
pub(crate) fn consumer(snapshot: &ConsumerSnapshot, node: &str) -> Option<Consumer> {
    let (info, record) = (snapshot.info.as_ref()?, &snapshot.queue);
    let state = snapshot.status.as_ref().map(|status| status.state);
    let (active, activity_status) = activity(state.unwrap_or(ConsumerState::Up), false);
    let default_timeout_ms = record.settings.consumer_timeout_ms;
    Some(Consumer {
        consumer_tag: info.tag.to_string(),
        arguments: table(&info.arguments),
        ack_required: !info.no_ack,
        exclusive: info.exclusive,
        active,
        activity_status,
        prefetch_count: info.prefetch,
        consumer_timeout: info.timeout_ms.or(default_timeout_ms).unwrap_or_default(),
        queue: QueueRef {
            name: record.name.to_string(),
            vhost: record.vhost.to_string(),
        },
        channel_details: channel_details(&info.channel, node),
        client_name: info.channel.connection().client_name(),
        messages_unacknowledged: None,
        oldest_unacked_ms: None,
        ack_latency_ms: None,
    })
}

pub(crate) fn channel_details(channel: &ChannelView, node: &str) -> ChannelDetails {
    let connection = channel.connection();
    let peer = connection.peer();
    ChannelDetails {
        connection_name: connection.name(),
        name: channel.name(),
        node: node.to_owned(),
        number: channel.number(),
        peer_host: peer.ip().to_string(),
        peer_port: peer.port(),
        user: connection.user().to_string(),
        user_backend: Some(connection.user_backend().to_owned()),
    }
}

/// Returns the `active` and `activity_status` fields for a consumer state. `is_blocked` says that
/// messages of a classic queue wait while the consumer can take no more.
pub(crate) fn activity(state: ConsumerState, is_blocked: bool) -> (bool, String) {
    let status = match state {
        // rabbitmq: 4.4
        ConsumerState::Up if is_blocked => "blocked",
        ConsumerState::Up => "up",
        ConsumerState::SingleActive => "single_active",
        ConsumerState::Waiting => "waiting",
        ConsumerState::TimedOut => "timeout",
    };
    (state != ConsumerState::Waiting, status.to_owned())
}

/// Renders the connection that owns an exclusive queue.
pub(crate) fn owner(view: &ConnectionView) -> ConnectionDetails {
    connection_details(view)
}
