//! The state of a connection that is shared with its channels, the queues and the management API.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use amqp::{Table, Value};
use broker_core::flow::ClientFlow;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::{ConsumerId, Pause};
use broker_core::{Refusal, UserName, VhostName};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ack_barrier::AckBarriers;
use super::back_pressure::BackPressure;
use super::channel_state::ChannelState;
use super::connection_block::ConnectionFlow;
use super::delivery_memory::DeliveryMemory;
use super::outbox::{OUTBOX_HIGH_WATER, Outbox};
use super::patterns::{ConnectionPatterns, PatternWatcher};
use super::rate_limit::Throttle;
use super::signals::{Signal, Signals};
use super::write_holds::WriteHolds;
use crate::base::wait::until;
use crate::resources::memory::ConnectionMemory;
use crate::stats::Stats;
use crate::stats::traffic::SocketCounts;

/// The SASL mechanism of sessions that are opened within the process. They are not listed as
/// connections.
pub const INTERNAL_MECHANISM: &str = "";

/// As [`INTERNAL_MECHANISM`], for a session of the node's operator, to which permissions do not
/// apply. Clients cannot choose it: it is not the name of a SASL mechanism that the broker offers.
pub const OPERATOR_MECHANISM: &str = "(operator key)";

/// The SASL mechanism of sessions that represent a channel of another node.
pub(crate) const REMOTE_MECHANISM: &str = "(another node)";

/// The parameters of a connection, which are fixed when it opens.
pub struct SessionOptions {
    /// The authenticated user.
    pub user: UserName,
    /// The requested vhost.
    pub vhost: VhostName,
    /// The client's address.
    pub peer: SocketAddr,
    /// The broker's address that the client connected to.
    pub local: SocketAddr,
    /// The client properties, including the capabilities.
    pub client_properties: Table,
    /// The connection's write side.
    pub outbox: Arc<dyn Outbox>,
    /// The negotiated maximum number of channels.
    pub channel_max: u16,
    /// The negotiated maximum frame size in bytes.
    pub frame_max: u32,
    /// The negotiated heartbeat interval in seconds, or 0 for none.
    pub heartbeat_s: u16,
    /// The SASL mechanism that the client used.
    pub mechanism: String,
    /// The TLS parameters, if the connection is encrypted.
    pub tls: Option<TlsDetails>,
}

impl SessionOptions {
    /// Whether the session is exempt from permissions and connection limits.
    pub(crate) fn is_operator(&self) -> bool {
        self.mechanism == OPERATOR_MECHANISM
    }
}

/// The TLS parameters of a connection, for listings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsDetails {
    /// The TLS version.
    pub protocol: String,
    /// The cipher suite.
    pub cipher_suite: String,
    /// The subject of the client certificate, if the client presented one.
    pub subject: Option<String>,
    /// The issuer of the client certificate.
    pub issuer: Option<String>,
    /// The validity period of the client certificate.
    pub validity: Option<String>,
    /// The serial number of the client certificate.
    pub serial_number: Option<String>,
}

/// A client-provided connection name is truncated to this length when it is reported.
pub(crate) const CLIENT_NAME_BYTES_MAX: usize = 255;

/// The part of a session that queues, channels and listings share.
pub(crate) struct ConnectionState {
    pub(crate) id: ConnectionId,
    pub(crate) options: SessionOptions,
    /// The back end that the user's name belongs to. Empty for a channel of another node.
    pub(crate) user_backend: &'static str,
    /// Whether the permissions in the metadata apply, and not those of a token or another server.
    pub(crate) has_stored_permissions: bool,
    pub(crate) connected_at_ms: u64,
    /// Whether the client accepts `basic.cancel` from the broker.
    pub(crate) cancel_notify: bool,
    /// Whether the client says that it is a shovel or a federation link. Any client can say so.
    pub(crate) claims_to_be_link: bool,
    pub(crate) signals: Signals,
    /// The number of messages that were published on this connection and are not yet in their
    /// queues.
    in_flight: AtomicU64,
    all_completed: Notify,
    /// Consumers that are paused until the outbox drains.
    paused_consumers: Mutex<VecDeque<(QueueId, ConsumerId)>>,
    /// Whether the connection ever declared an exclusive queue.
    pub(crate) owns_exclusive: AtomicBool,
    /// Whether it has used something that ends with this node's epoch, or that needs other nodes.
    depends_on_cluster: AtomicBool,
    /// Whether the connection's vhost was deleted. Its counters must then not be added to a new
    /// vhost of the same name.
    pub(crate) is_vhost_deleted: AtomicBool,
    /// Sorted by id.
    pub(crate) channels: Mutex<Vec<Arc<ChannelState>>>,
    pub(crate) flow: ConnectionFlow,
    pub(crate) ack_barriers: AckBarriers,
    pub(crate) back_pressure: BackPressure,
    pub(crate) write_holds: WriteHolds,
    pub(crate) memory: ConnectionMemory,
    pub(crate) delivery_memory: DeliveryMemory,
    /// Set while the connection is paused because its user or vhost has reached a publish rate
    /// limit.
    throttle: Mutex<Option<Throttle>>,
    is_throttled: AtomicBool,
    /// The bytes read from the client, and the number of reads.
    pub(crate) received: (AtomicU64, AtomicU64),
    /// Whether the connection is closing. Any final close frame is already in the outbox.
    pub(crate) is_closing: AtomicBool,
    /// Whether it has ended without `connection.close`.
    pub(crate) is_lost: AtomicBool,
    pub(crate) patterns: ConnectionPatterns,
}

/// Converts an IPv4-mapped address, which an IPv6 listener reports for an IPv4 client, to IPv4.
fn unmapped(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

impl ConnectionState {
    /// Returns the client-provided connection name, or else the result of `name`.
    pub(crate) fn client_name(&self) -> String {
        self.provided_name()
            .map_or_else(|| self.name(), str::to_owned)
    }

    /// Returns the client-provided connection name, unless it is missing or empty.
    pub(super) fn provided_name(&self) -> Option<&str> {
        let named = self.options.client_properties.get("connection_name");
        let name = named
            .and_then(Value::as_str)
            .filter(|name| !name.is_empty())?;
        Some(&name[..name.floor_char_boundary(CLIENT_NAME_BYTES_MAX)])
    }

    /// Returns the client-provided name, or else the IP address. That has no port, so that the short
    /// connections of one program add up.
    pub(crate) fn program_name(&self) -> String {
        let address = || self.options.peer.ip().to_string();
        self.provided_name().map_or_else(address, str::to_owned)
    }

    /// Returns `peer -> local`, the name that operators see.
    // rabbitmq: connection names
    pub(crate) fn name(&self) -> String {
        format!("{} -> {}", self.options.peer, self.options.local)
    }

    pub(crate) fn new(
        id: ConnectionId,
        mut options: SessionOptions,
        user_backend: &'static str,
        connected_at_ms: u64,
        client: ClientFlow,
        memory: ConnectionMemory,
    ) -> Self {
        options.peer = unmapped(options.peer);
        options.local = unmapped(options.local);
        let cancel_notify = capability(&options.client_properties, "consumer_cancel_notify");
        let back_pressure = BackPressure::default();
        // Links ask for it, because they hold a message for as long as its destination is blocked.
        let claims_to_be_link =
            capability(&options.client_properties, "sluicemq_uncounted_requeues");
        if claims_to_be_link && (options.mechanism == INTERNAL_MECHANISM || options.is_operator()) {
            back_pressure.exempt();
        }
        Self {
            id,
            options,
            user_backend,
            has_stored_permissions: true,
            connected_at_ms,
            cancel_notify,
            claims_to_be_link,
            signals: Signals::default(),
            write_holds: WriteHolds::default(),
            in_flight: AtomicU64::new(0),
            all_completed: Notify::new(),
            paused_consumers: Mutex::default(),
            owns_exclusive: AtomicBool::new(false),
            depends_on_cluster: AtomicBool::new(false),
            is_vhost_deleted: AtomicBool::new(false),
            channels: Mutex::default(),
            flow: ConnectionFlow::new(client),
            ack_barriers: AckBarriers::default(),
            memory,
            delivery_memory: DeliveryMemory::default(),
            throttle: Mutex::default(),
            is_throttled: AtomicBool::new(false),
            received: Default::default(),
            back_pressure,
            is_closing: AtomicBool::new(false),
            is_lost: AtomicBool::new(false),
            patterns: ConnectionPatterns::default(),
        }
    }

    /// Returns the channels that may have deliveries.
    pub(crate) fn consuming_channels(&self) -> Vec<Arc<ChannelState>> {
        if self.flow.consumes() {
            self.channels.lock().clone()
        } else {
            Vec::new()
        }
    }

    /// Returns whether the connection has at least `count` deliveries of a queue whose acks have not
    /// reached it.
    pub(crate) fn holds_deliveries(&self, queue: QueueId, count: usize) -> bool {
        let mut missing = count;
        for channel in self.consuming_channels() {
            let deliveries = channel.deliveries.lock();
            if deliveries.queues.contains(queue) {
                let held = deliveries.held().filter(|delivery| delivery.queue == queue);
                missing -= held.take(missing).count();
            }
        }
        missing == 0
    }

    /// Counts the deliveries of all queues whose acks have not taken effect, up to `most`.
    pub(crate) fn count_held_deliveries(&self, most: usize) -> usize {
        let mut count = 0;
        for channel in self.consuming_channels() {
            let deliveries = channel.deliveries.lock();
            if deliveries.open {
                count += deliveries.held().take(most - count).count();
            }
        }
        count
    }

    /// Notes that the connection cannot be served while this node is out of service.
    #[inline]
    pub(crate) fn depend_on_cluster(&self) {
        self.depends_on_cluster.store(true, Ordering::Relaxed);
    }

    /// Returns whether `depend_on_cluster` was called since the last time.
    pub(crate) fn take_cluster_dependency(&self) -> bool {
        self.depends_on_cluster.swap(false, Ordering::Relaxed)
    }

    /// Asks the connection's task to close it with this reason.
    pub(crate) fn request_close(&self, refusal: Refusal) {
        self.patterns.mark_closed_by_broker();
        if matches!(
            refusal,
            Refusal::Shutdown
                | Refusal::NodeOutOfService
                | Refusal::MemoryExhausted { .. }
                | Refusal::PermissionWithdrawn { .. }
                | Refusal::UserDeleted { .. }
        ) {
            self.back_pressure.exempt();
        }
        self.signals.send(Signal::CloseConnection { refusal });
    }

    /// Returns whether the connection is closing and its outbox is empty: the close was written, or
    /// the client is gone.
    pub(crate) fn is_close_flushed(&self) -> bool {
        self.is_closing.load(Ordering::Acquire) && self.options.outbox.sent().pending_bytes == 0
    }

    /// Returns the bytes read from the client, and the number of reads.
    pub(crate) fn received(&self) -> (u64, u64) {
        let (bytes, reads) = &self.received;
        (bytes.load(Ordering::Relaxed), reads.load(Ordering::Relaxed))
    }

    /// Returns how much longer a publish rate limit pauses the connection, and which limit it is.
    #[inline]
    pub(crate) fn throttle_remaining(&self) -> Option<(Duration, Refusal)> {
        self.is_throttled
            .load(Ordering::Acquire)
            .then(|| self.throttle_remaining_slow())?
    }

    #[cold]
    fn throttle_remaining_slow(&self) -> Option<(Duration, Refusal)> {
        let mut throttle = self.throttle.lock();
        let left = throttle.as_ref().and_then(Throttle::remaining);
        if left.is_none() {
            *throttle = None;
            self.is_throttled.store(false, Ordering::Release);
        }
        left
    }

    /// Returns whether the broker keeps the client from finishing its deliveries.
    pub(crate) fn is_under_back_pressure(&self) -> bool {
        self.back_pressure.applies() || self.throttle_remaining().is_some()
    }

    /// Stops processing the client's input until the throttle expires.
    pub(crate) fn set_throttle(&self, throttle: Throttle) {
        let mut current = self.throttle.lock();
        *current = Some(throttle);
        self.is_throttled.store(true, Ordering::Release);
    }

    /// Returns whether the session represents a channel of another node.
    pub(crate) fn is_remote(&self) -> bool {
        self.options.mechanism == REMOTE_MECHANISM
    }

    /// Returns whether the session was opened within the process, for the HTTP API.
    pub(crate) fn is_internal(&self) -> bool {
        self.options.mechanism == INTERNAL_MECHANISM || self.options.is_operator()
    }

    pub(crate) fn submit(&self, messages: u64) {
        self.in_flight.fetch_add(messages, Ordering::AcqRel);
    }

    pub(crate) fn complete(&self, messages: u64) {
        self.back_pressure.record_outcomes(messages);
        if self.in_flight.fetch_sub(messages, Ordering::AcqRel) == messages {
            self.all_completed.notify_waiters();
        }
    }

    /// Counts a periodic check, and returns whether a publish or a commit is stalled.
    pub(crate) fn check_stalled(&self) -> bool {
        let in_flight = self.in_flight.load(Ordering::Acquire);
        let mut is_stalled = self.back_pressure.check_stalled(in_flight);
        if in_flight > 0 {
            let channels = self.channels.lock().clone();
            for channel in channels {
                is_stalled |= channel.check_confirms_stalled();
            }
        }
        is_stalled
    }

    pub(crate) fn has_in_flight(&self) -> bool {
        self.in_flight.load(Ordering::Acquire) > 0
    }

    /// Waits until all messages that were published before are in their queues.
    pub(crate) async fn wait_all_completed(&self) {
        until(&self.all_completed, || !self.has_in_flight()).await;
    }

    /// Returns the pause reason for consumers whose outbox is full.
    ///
    /// The outbox of a remote channel is the cluster link. The channel's own node reports
    /// separately whether the client's outbox is full, and lifting one reason must not lift the
    /// other.
    pub(crate) fn outbox_pause(&self) -> Pause {
        if self.is_remote() {
            Pause::LINK
        } else {
            Pause::WINDOW
        }
    }

    /// Registers a consumer that was paused for [`ConnectionState::outbox_pause`].
    pub(crate) fn wait_for_outbox(&self, queue: QueueId, consumer: ConsumerId) {
        self.paused_consumers.lock().push_back((queue, consumer));
    }

    /// Resumes the paused consumers in order until the outbox is full again, because each of
    /// thousands may add a dispatch slice. The remaining ones go first the next time it drains.
    pub(crate) fn resume_waiting(&self, resume: impl Fn(QueueId, ConsumerId, Pause)) {
        let waiting = self.paused_consumers.lock().len();
        for _ in 0..waiting {
            if self.options.outbox.waiting_bytes() > OUTBOX_HIGH_WATER {
                return;
            }
            let Some((queue, consumer)) = self.paused_consumers.lock().pop_front() else {
                return;
            };
            resume(queue, consumer, self.outbox_pause());
        }
    }

    /// Counts and reports the opening of the connection, unless it is internal.
    pub(crate) fn record_open(&self, stats: &Stats) {
        if !self.is_internal() {
            stats.traffic.connection_opened();
            self.send_event(stats, true);
        }
        if let Some(watcher) = PatternWatcher::of(self, stats) {
            watcher.on_connection_open();
        }
    }

    /// Removes the connection from the index. Counts and reports its end, unless it is internal.
    pub(crate) fn record_close(&self, stats: &Stats) {
        let index = &stats.connection_index;
        index.remove(self.id, self.options.peer, &self.options.vhost);
        if self.is_internal() {
            return;
        }
        let (received, reads) = self.received();
        let sent = self.options.outbox.sent();
        stats.traffic.connection_closed(SocketCounts {
            received,
            reads,
            sent: sent.bytes,
            writes: sent.writes,
        });
        self.send_event(stats, false);
    }

    fn send_event(&self, stats: &Stats, opened: bool) {
        let SessionOptions {
            peer,
            local,
            user,
            vhost,
            ..
        } = &self.options;
        stats
            .events
            .connection((*peer, *local), (self.user_backend, user), vhost, opened);
        self.publish_opened_or_closed(stats, opened);
    }
}

/// Returns whether the client announced this capability as boolean true.
fn capability(properties: &Table, name: &str) -> bool {
    let Some(Value::Table(capabilities)) = properties.get("capabilities") else {
        return false;
    };
    matches!(capabilities.get(name), Some(Value::Bool(true)))
}
