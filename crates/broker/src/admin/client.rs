//! Lists connections and channels, and closes connections for an operator.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use amqp::Table;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::{Refusal, UserName, VhostName};

use super::flow::HoldView;
use crate::broker::Broker;
use crate::client::channel_state::ChannelState;
use crate::client::connection_state::{ConnectionState, TlsDetails};
use crate::client::outbox::OutboxStats;
use crate::engine::Engine;
use crate::stats::channel::ExchangePublishView;
use crate::stats::traffic::TrafficCounts;

/// An open connection.
#[derive(Clone)]
pub struct ConnectionView(Arc<ConnectionState>, Weak<Engine>);

impl ConnectionView {
    pub(super) fn new(engine: &Engine, session: Arc<ConnectionState>) -> Self {
        Self(session, engine.weak_engine.clone())
    }

    /// Returns the connection's id, which is unique while the node runs.
    pub fn id(&self) -> ConnectionId {
        self.0.id
    }

    /// Returns the connection's name, `peer -> local`.
    // rabbitmq: connection names
    pub fn name(&self) -> String {
        self.0.name()
    }

    /// Returns the client-provided connection name, or else the result of [`Self::name`].
    pub fn client_name(&self) -> String {
        self.0.client_name()
    }

    /// Returns the client's address.
    pub fn peer(&self) -> SocketAddr {
        self.0.options.peer
    }

    /// Returns the local address that the client connected to.
    pub fn local(&self) -> SocketAddr {
        self.0.options.local
    }

    /// Returns the authenticated user.
    pub fn user(&self) -> &UserName {
        &self.0.options.user
    }

    /// Returns the back end that the user's name belongs to.
    pub fn user_backend(&self) -> &'static str {
        self.0.user_backend
    }

    /// Returns the connection's vhost.
    pub fn vhost(&self) -> &VhostName {
        &self.0.options.vhost
    }

    /// Returns the properties that the client sent in `connection.start-ok`.
    pub fn client_properties(&self) -> &Table {
        &self.0.options.client_properties
    }

    /// Returns the negotiated maximum number of channels.
    pub fn channel_max(&self) -> u16 {
        self.0.options.channel_max
    }

    /// Returns the negotiated maximum frame size in bytes.
    pub fn frame_max(&self) -> u32 {
        self.0.options.frame_max
    }

    /// Returns the negotiated heartbeat timeout in seconds.
    pub fn heartbeat_s(&self) -> u16 {
        self.0.options.heartbeat_s
    }

    /// Returns the TLS parameters, or `None` if the connection is not encrypted.
    pub fn tls(&self) -> Option<&TlsDetails> {
        self.0.options.tls.as_ref()
    }

    /// Returns the SASL mechanism.
    pub fn mechanism(&self) -> &str {
        &self.0.options.mechanism
    }

    /// Returns when the connection was opened, in milliseconds since the epoch.
    pub fn connected_at_ms(&self) -> u64 {
        self.0.connected_at_ms
    }

    /// Returns whether a `connection.blocked` is in effect.
    pub fn is_blocked(&self) -> bool {
        self.0.flow.is_blocked()
    }

    /// Returns whether flow control has stopped reading from the socket because the connection's
    /// publishers must wait.
    pub fn is_reading_stopped(&self) -> bool {
        self.0.flow.is_read_paused()
    }

    /// Returns the user or vhost rate limit that currently pauses reading from the socket.
    pub fn rate_limited_by(&self) -> Option<Refusal> {
        self.0.throttle_remaining().map(|(_, why)| why)
    }

    /// Returns the number of bytes read from the client, and the number of reads.
    pub fn received(&self) -> (u64, u64) {
        self.0.received()
    }

    /// Returns the counts of what was written to the client.
    pub fn sent(&self) -> OutboxStats {
        self.0.options.outbox.sent()
    }

    /// Returns the bytes of message bodies that were announced and are still being received.
    pub fn ingest_bytes(&self) -> u64 {
        self.0.memory.ingest.used()
    }

    /// Returns the bytes of the messages that the connection's channels have parked in memory.
    pub fn parked_bytes(&self) -> u64 {
        self.0.memory.parked.used()
    }

    /// Returns whether flow control holds any of the connection's channels.
    pub fn has_held_channel(&self) -> bool {
        let channels = self.0.channels.lock();
        channels
            .iter()
            .any(|channel| channel.flow.lock().hold.since().is_some())
    }

    /// Returns the number of open channels.
    pub fn channel_count(&self) -> usize {
        self.0.channels.lock().len()
    }

    /// Returns the open channels, in the order in which they were opened.
    pub fn channels(&self) -> Vec<ChannelView> {
        self.0
            .channels
            .lock()
            .iter()
            .map(|channel| ChannelView(channel.clone(), self.1.clone()))
            .collect()
    }
}

/// An open channel.
#[derive(Clone)]
pub struct ChannelView(Arc<ChannelState>, Weak<Engine>);

impl ChannelView {
    pub(super) fn new(engine: &Engine, channel: Arc<ChannelState>) -> Self {
        Self(channel, engine.weak_engine.clone())
    }

    /// Returns the channel number.
    pub fn number(&self) -> u16 {
        self.0.number
    }

    /// Returns the channel's name: the connection's name, followed by the channel number in
    /// parentheses.
    // rabbitmq: channel names
    pub fn name(&self) -> String {
        format!("{} ({})", self.connection().name(), self.number())
    }

    /// Returns the client's name. For a channel of another node, its connection lacks that.
    pub fn client_name(&self) -> String {
        self.0.client_and_number().0
    }

    /// Returns the channel's connection.
    pub fn connection(&self) -> ConnectionView {
        ConnectionView(self.0.connection.clone(), self.1.clone())
    }

    /// Returns the number of unacknowledged deliveries.
    pub fn unacked(&self) -> u64 {
        self.0.deliveries.lock().unacked.len() as u64
    }

    /// Returns the number of unconfirmed publishes.
    pub fn unconfirmed(&self) -> u64 {
        self.0.unconfirmed()
    }

    /// Returns the number of publishes in the open transaction.
    pub fn uncommitted(&self) -> u64 {
        self.0.facts.uncommitted.load(Ordering::Relaxed)
    }

    /// Returns the number of deliveries acknowledged or rejected in the open transaction.
    pub fn uncommitted_acks(&self) -> u64 {
        self.0.facts.uncommitted_acks.load(Ordering::Relaxed)
    }

    /// Returns whether the channel is in confirm mode.
    pub fn is_confirming(&self) -> bool {
        self.0.facts.confirm.load(Ordering::Relaxed)
    }

    /// Returns whether the channel is transactional.
    pub fn is_transactional(&self) -> bool {
        self.0.facts.transactional.load(Ordering::Relaxed)
    }

    /// Returns the prefetch count for new consumers, or 0 for no limit.
    pub fn prefetch(&self) -> u16 {
        self.0.facts.prefetch.load(Ordering::Relaxed)
    }

    /// Returns the message counts since the channel was opened.
    pub fn traffic(&self) -> TrafficCounts {
        self.0.traffic_counts()
    }

    /// Returns the channel's id, which is unique while the node runs.
    pub fn id(&self) -> u64 {
        self.0.id.0
    }

    /// Returns the channel's delivery and ack counts by queue. Some of the queues may have been
    /// deleted.
    pub fn traffic_by_queue(&self) -> Vec<(QueueId, TrafficCounts)> {
        self.0.deliveries.lock().stats.by_queue()
    }

    /// Returns the channel's publish counts by exchange.
    pub fn traffic_by_exchange(&self) -> Vec<ExchangePublishView> {
        self.0.publish_stats()
    }

    /// Returns why flow control holds the channel's publisher, or `None` if it does not.
    pub fn hold(&self) -> Option<HoldView> {
        HoldView::of(&*self.1.upgrade()?, &self.0)
    }

    /// Returns the number of messages that the queue has refused since it began to hold the
    /// channel, or `None` unless it refuses the channel's messages.
    pub fn refused_by(&self, queue: QueueId) -> Option<u64> {
        self.0.flow.lock().hold.refused(queue)
    }

    pub(super) fn state(&self) -> &ChannelState {
        &self.0
    }
}

/// The longest wait for `connection.close` to be written to the clients.
const CLOSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The interval at which that wait checks the connections.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Broker {
    /// Returns the open client connections, oldest first.
    pub fn connections(&self) -> Vec<ConnectionView> {
        let sessions = &self.node().context().connections;
        let mut connections: Vec<_> = sessions
            .iter()
            .filter(|session| !session.is_internal())
            .map(|session| ConnectionView::new(&self.node().engine, session.value().clone()))
            .collect();
        connections.sort_unstable_by_key(ConnectionView::id);
        connections
    }

    /// Returns the open client connections with this [`ConnectionView::name`], oldest first. Clients
    /// behind different proxies can share one.
    pub fn connections_named(&self, name: &str) -> Vec<ConnectionView> {
        let peer = name.split_once(' ').and_then(|(peer, _)| peer.parse().ok());
        let index = &self.node().context().stats.connection_index;
        let ids = peer.map(|peer| index.of_peer(peer)).unwrap_or_default();
        let views = ids.into_iter().filter_map(|id| self.connection(id));
        views.filter(|view| view.name() == name).collect()
    }

    /// Returns the open channels of clients with this [`ChannelView::name`], oldest connection first.
    pub fn channels_named(&self, name: &str) -> Vec<ChannelView> {
        let Some((connection, rest)) = name.rsplit_once(" (") else {
            return Vec::new();
        };
        let number: Option<u16> = rest.trim_end_matches(')').parse().ok();
        let connections = self.connections_named(connection);
        let channels = connections.iter().flat_map(ConnectionView::channels);
        channels
            .filter(|view| Some(view.number()) == number && view.name() == name)
            .collect()
    }

    /// Returns the numbers of open client connections and of their channels, without visiting them.
    pub fn client_counts(&self) -> (usize, usize) {
        self.node().context().stats.connection_index.counts()
    }

    /// Counts the open client connections that `is_selected` accepts, and their channels. It is
    /// given the user's back end and name, and must not call the broker.
    pub fn count_clients(&self, is_selected: impl Fn(&str, &str) -> bool) -> (usize, usize) {
        let (mut connections, mut channels) = (0, 0);
        for session in &self.node().context().connections {
            if !session.is_internal()
                && is_selected(session.user_backend, session.options.user.as_str())
            {
                connections += 1;
                channels += session.channels.lock().len();
            }
        }
        (connections, channels)
    }

    /// Returns a connection, if it is open.
    pub fn connection(&self, id: ConnectionId) -> Option<ConnectionView> {
        let session = self.node().context().connections.get(&id)?.value().clone();
        Some(ConnectionView::new(&self.node().engine, session))
    }

    /// Closes connections. Returns when the close has been written to all clients, or after a
    /// second if a client does not read.
    // rabbitmq: a request to close a connection is answered once the close has been sent.
    pub async fn close_connections_of(&self, ids: &[ConnectionId], refusal: &Refusal) {
        let ended: Vec<_> = ids
            .iter()
            .filter_map(|id| self.begin_close(*id, refusal))
            .collect();
        let all_answered = async {
            for session in ended {
                while !session.is_close_flushed() {
                    tokio::time::sleep(CLOSE_POLL_INTERVAL).await;
                }
            }
        };
        let _ = tokio::time::timeout(CLOSE_WAIT_MAX, all_answered).await;
    }

    fn begin_close(&self, id: ConnectionId, refusal: &Refusal) -> Option<Arc<ConnectionState>> {
        // Remove the connection from listings at once: tools close connections and then wait for
        // new ones to appear.
        let (_, session) = self.node().context().connections.remove(&id)?;
        session.record_forced_close(&self.node().context().stats, refusal);
        session.record_close(&self.node().context().stats);
        session.request_close(refusal.clone());
        Some(session)
    }

    /// Returns the number of consumers on a channel.
    pub fn consumer_count(&self, channel: &ChannelView) -> usize {
        self.node().engine.channel_consumer_count(channel.state())
    }
}
