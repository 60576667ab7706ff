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
use crate::client::channel_state::Holder;
use crate::client::connection_state::{SessionShared, TlsDetails};
use crate::client::outbox::Sent;
use crate::client::signals::Signal;
use crate::engine::Engine;
use crate::stats::channel::SentView;
use crate::stats::traffic::TrafficCounts;

/// An open connection.
#[derive(Clone)]
pub struct ConnectionView(Arc<SessionShared>, Weak<Engine>);

impl ConnectionView {
    pub(super) fn new(engine: &Engine, session: Arc<SessionShared>) -> Self {
        Self(session, engine.weak_engine.clone())
    }

    /// Its number, unique while the node runs.
    pub fn id(&self) -> ConnectionId {
        self.0.id
    }

    /// `peer -> local`, as operators know it.
    // rabbitmq: connection names
    pub fn name(&self) -> String {
        self.0.name()
    }

    /// The client's address.
    pub fn peer(&self) -> SocketAddr {
        self.0.options.peer
    }

    /// The address that it reached.
    pub fn local(&self) -> SocketAddr {
        self.0.options.local
    }

    /// The authenticated user.
    pub fn user(&self) -> &UserName {
        &self.0.options.user
    }

    /// The vhost.
    pub fn vhost(&self) -> &VhostName {
        &self.0.options.vhost
    }

    /// The client's own description.
    pub fn client_properties(&self) -> &Table {
        &self.0.options.client_properties
    }

    /// Negotiated number of channels.
    pub fn channel_max(&self) -> u16 {
        self.0.options.channel_max
    }

    /// Negotiated frame size in bytes.
    pub fn frame_max(&self) -> u32 {
        self.0.options.frame_max
    }

    /// Negotiated heartbeat in seconds.
    pub fn heartbeat_s(&self) -> u16 {
        self.0.options.heartbeat_s
    }

    /// How it is encrypted, if it is.
    pub fn tls(&self) -> Option<&TlsDetails> {
        self.0.options.tls.as_ref()
    }

    /// SASL mechanism.
    pub fn mechanism(&self) -> &str {
        &self.0.options.mechanism
    }

    /// When it was opened, milliseconds since the epoch.
    pub fn connected_at_ms(&self) -> u64 {
        self.0.connected_at_ms
    }

    /// Whether it was told `connection.blocked`.
    pub fn is_blocked(&self) -> bool {
        self.0.flow.is_blocked()
    }

    /// Whether it is not read, since its publishers wait.
    pub fn is_held(&self) -> bool {
        self.0.flow.must_not_be_read()
    }

    /// The limit of a user or vhost that keeps it from being read now.
    pub fn paced_by(&self) -> Option<Refusal> {
        self.0.pause().map(|(_, why)| why)
    }

    /// Octets that were read from the client, and in how many reads.
    pub fn received(&self) -> (u64, u64) {
        self.0.received()
    }

    /// What has left towards the client.
    pub fn sent(&self) -> Sent {
        self.0.options.outbox.sent()
    }

    /// Bytes of its bodies that were announced and are being received.
    pub fn ingest_bytes(&self) -> u64 {
        self.0.memory.ingest.used()
    }

    /// Bytes of its messages that wait with its channels, in memory.
    pub fn parked_bytes(&self) -> u64 {
        self.0.memory.parked.used()
    }

    /// Whether one of its channels is held.
    pub fn has_held_channel(&self) -> bool {
        let channels = self.0.channels.lock();
        channels
            .iter()
            .any(|holder| holder.flow.lock().hold.since().is_some())
    }

    /// How many channels are open.
    pub fn channel_count(&self) -> usize {
        self.0.channels.lock().len()
    }

    /// The open channels, in the order in which they were opened.
    pub fn channels(&self) -> Vec<ChannelView> {
        self.0
            .channels
            .lock()
            .iter()
            .map(|holder| ChannelView(holder.clone(), self.1.clone()))
            .collect()
    }
}

/// An open channel.
#[derive(Clone)]
pub struct ChannelView(Arc<Holder>, Weak<Engine>);

impl ChannelView {
    pub(super) fn new(engine: &Engine, holder: Arc<Holder>) -> Self {
        Self(holder, engine.weak_engine.clone())
    }

    /// Number on its connection.
    pub fn number(&self) -> u16 {
        self.0.number
    }

    /// The connection's name and the number in brackets.
    // rabbitmq: channel names
    pub fn name(&self) -> String {
        format!("{} ({})", self.connection().name(), self.number())
    }

    /// Its connection.
    pub fn connection(&self) -> ConnectionView {
        ConnectionView(self.0.session.clone(), self.1.clone())
    }

    /// Deliveries that wait for an ack.
    pub fn unacked(&self) -> u64 {
        self.0.deliveries.lock().unacked.len() as u64
    }

    /// Publishes that wait for a confirm.
    pub fn unconfirmed(&self) -> u64 {
        self.0.unconfirmed()
    }

    /// Publishes that wait for a commit.
    pub fn uncommitted(&self) -> u64 {
        self.0.facts.uncommitted.load(Ordering::Relaxed)
    }

    /// Deliveries that were acknowledged or rejected in the open transaction.
    pub fn uncommitted_acks(&self) -> u64 {
        self.0.facts.uncommitted_acks.load(Ordering::Relaxed)
    }

    /// Whether it confirms.
    pub fn is_confirming(&self) -> bool {
        self.0.facts.confirm.load(Ordering::Relaxed)
    }

    /// Whether it is transactional.
    pub fn is_transactional(&self) -> bool {
        self.0.facts.transactional.load(Ordering::Relaxed)
    }

    /// Prefetch of consumers to come; 0 is no limit.
    pub fn prefetch(&self) -> u16 {
        self.0.facts.prefetch.load(Ordering::Relaxed)
    }

    /// What passed through it since it was opened.
    pub fn traffic(&self) -> TrafficCounts {
        self.0.traffic_counts()
    }

    /// Its number, unique while the node runs.
    pub fn id(&self) -> u64 {
        self.0.id.0
    }

    /// What it took from queues, some of which may be gone.
    pub fn taken(&self) -> Vec<(QueueId, TrafficCounts)> {
        self.0.deliveries.lock().taken.by_queue()
    }

    /// What it sent, by exchange.
    pub fn sent(&self) -> Vec<SentView> {
        self.0.sent()
    }

    /// What makes its publisher wait; `None` when nothing does.
    pub fn hold(&self) -> Option<HoldView> {
        HoldView::of(&*self.1.upgrade()?, &self.0)
    }

    pub(super) fn holder(&self) -> &Holder {
        &self.0
    }
}

/// Longest wait until clients whose connections are closed have been told.
const END_TOLD_MAX: Duration = Duration::from_secs(1);

/// Time between two looks whether they have.
const END_LOOK: Duration = Duration::from_millis(1);

impl Broker {
    /// The open connections, oldest first.
    pub fn connections(&self) -> Vec<ConnectionView> {
        let sessions = &self.node().sessions;
        let mut connections: Vec<_> = sessions
            .iter()
            .filter(|session| !session.is_internal())
            .map(|session| ConnectionView::new(self.node(), session.value().clone()))
            .collect();
        connections.sort_unstable_by_key(ConnectionView::id);
        connections
    }

    /// A connection, if it is open.
    pub fn connection(&self, id: ConnectionId) -> Option<ConnectionView> {
        let session = self.node().sessions.get(&id)?.value().clone();
        Some(ConnectionView::new(self.node(), session))
    }

    /// Closes connections. Done when their clients have been told, or do not read for a second.
    // rabbitmq: who closes a connection is answered when the close is on its way.
    pub async fn close_connections_of(&self, ids: &[ConnectionId], refusal: &Refusal) {
        let ended: Vec<_> = ids
            .iter()
            .filter_map(|id| self.end_connection(*id, refusal))
            .collect();
        let all_told = async {
            for session in ended {
                while !session.was_told_the_end() {
                    tokio::time::sleep(END_LOOK).await;
                }
            }
        };
        let _ = tokio::time::timeout(END_TOLD_MAX, all_told).await;
    }

    fn end_connection(&self, id: ConnectionId, refusal: &Refusal) -> Option<Arc<SessionShared>> {
        // Gone from the listings at once: tools close connections and then wait for new ones.
        let (_, session) = self.node().sessions.remove(&id)?;
        session.record_close(&self.node().stats);
        let refusal = refusal.clone();
        session.signals.send(Signal::CloseConnection { refusal });
        Some(session)
    }

    /// How many consumers a channel has.
    pub fn consumer_count(&self, channel: &ChannelView) -> usize {
        self.node().consumers_of(channel.holder())
    }
}
