//! The state of a connection that its channels, the queues and the listings share.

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

use super::channel_state::Holder;
use super::connection_block::SessionFlow;
use super::outbox::{OUTBOX_MARK, Outbox};
use super::rate_limit::Paced;
use super::signals::Signals;
use crate::base::wait::until;
use crate::resources::memory::ConnectionMemory;
use crate::stats::Stats;
use crate::stats::traffic::Octets;

/// SASL mechanism of sessions that are opened within the process: they are not shown among the
/// connections.
pub const INTERNAL_MECHANISM: &str = "";

/// As [`INTERNAL_MECHANISM`], for a session of the node's operator, to which permissions do not
/// apply. Clients cannot choose it: it is not the name of a SASL mechanism that the broker offers.
pub const OPERATOR_MECHANISM: &str = "(operator key)";

/// The mechanism by which channels of other nodes are said to have logged in.
pub(crate) const GUEST_MECHANISM: &str = "(another node)";

/// What a connection says of itself when it opens.
pub struct SessionOptions {
    /// The authenticated user.
    pub user: UserName,
    /// The vhost asked for.
    pub vhost: VhostName,
    /// The client's address.
    pub peer: SocketAddr,
    /// The address it reached.
    pub local: SocketAddr,
    /// The client's own description, capabilities included.
    pub client_properties: Table,
    /// The connection's write side.
    pub outbox: Arc<dyn Outbox>,
    /// Negotiated number of channels.
    pub channel_max: u16,
    /// Negotiated frame size in bytes.
    pub frame_max: u32,
    /// Negotiated heartbeat in seconds, 0 for none.
    pub heartbeat_s: u16,
    /// SASL mechanism used.
    pub mechanism: String,
    /// How the connection is encrypted, if it is.
    pub tls: Option<TlsDetails>,
}

impl SessionOptions {
    /// Whether the session is exempt from permissions and connection limits.
    pub(crate) fn is_operator(&self) -> bool {
        self.mechanism == OPERATOR_MECHANISM
    }
}

/// A connection's encryption, for listings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsDetails {
    /// The protocol's version.
    pub protocol: String,
    /// The cipher suite.
    pub cipher_suite: String,
    /// Subject of the client's certificate, if it showed one.
    pub subject: Option<String>,
    /// Its issuer.
    pub issuer: Option<String>,
    /// From when to when it is good.
    pub validity: Option<String>,
    /// Its serial number.
    pub serial_number: Option<String>,
}

/// Bytes of a client's own name for its connection that are told.
const CLIENT_NAME_BYTES_MAX: usize = 255;

/// The part of a session that queues, channels and listings share.
pub(crate) struct SessionShared {
    pub(crate) id: ConnectionId,
    pub(crate) options: SessionOptions,
    pub(crate) connected_at_ms: u64,
    /// The client takes `basic.cancel` from the broker.
    pub(crate) cancel_notify: bool,
    pub(crate) signals: Signals,
    /// Messages published on this connection and not yet in their queues.
    in_flight: AtomicU64,
    landed: Notify,
    /// Consumers that wait for room in the outbox.
    waiting: Mutex<VecDeque<(QueueId, ConsumerId)>>,
    /// Whether the connection ever declared an exclusive queue.
    pub(crate) owns_exclusive: AtomicBool,
    /// Whether its vhost was deleted: what it did counts for no new vhost of that name.
    pub(crate) is_vhost_deleted: AtomicBool,
    /// In the order of their ids.
    pub(crate) channels: Mutex<Vec<Arc<Holder>>>,
    pub(crate) flow: SessionFlow,
    pub(crate) memory: ConnectionMemory,
    /// The connection waits, since a tenant has published as much as it may.
    paced: Mutex<Option<Paced>>,
    is_paced: AtomicBool,
    /// Octets that were read from the client, and in how many reads.
    pub(crate) received: (AtomicU64, AtomicU64),
    /// The connection ends: its client's last words are in the outbox.
    pub(crate) ending: AtomicBool,
}

/// An IPv4 client of an IPv6 listener is known by its IPv4 address.
fn unmapped(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

impl SessionShared {
    /// What the client calls its connection, else its address and the broker's.
    pub(crate) fn client_name(&self) -> String {
        let named = self.options.client_properties.get("connection_name");
        match named.and_then(Value::as_str) {
            Some(name) => name[..name.floor_char_boundary(CLIENT_NAME_BYTES_MAX)].to_owned(),
            None => self.name(),
        }
    }

    /// `peer -> local`, as operators know the connection.
    // rabbitmq: connection names
    pub(crate) fn name(&self) -> String {
        format!("{} -> {}", self.options.peer, self.options.local)
    }

    pub(crate) fn new(
        id: ConnectionId,
        mut options: SessionOptions,
        connected_at_ms: u64,
        client: ClientFlow,
        memory: ConnectionMemory,
    ) -> Self {
        options.peer = unmapped(options.peer);
        options.local = unmapped(options.local);
        let cancel_notify = capability(&options.client_properties, "consumer_cancel_notify");
        Self {
            id,
            options,
            connected_at_ms,
            cancel_notify,
            signals: Signals::default(),
            in_flight: AtomicU64::new(0),
            landed: Notify::new(),
            waiting: Mutex::default(),
            owns_exclusive: AtomicBool::new(false),
            is_vhost_deleted: AtomicBool::new(false),
            channels: Mutex::default(),
            flow: SessionFlow::new(client),
            memory,
            paced: Mutex::default(),
            is_paced: AtomicBool::new(false),
            received: Default::default(),
            ending: AtomicBool::new(false),
        }
    }

    /// Whether the client was told that its connection ends, or is not there any more.
    pub(crate) fn was_told_the_end(&self) -> bool {
        self.ending.load(Ordering::Acquire) && self.options.outbox.sent().pending_octets == 0
    }

    /// Octets that were read from the client, and in how many reads.
    pub(crate) fn received(&self) -> (u64, u64) {
        let (octets, reads) = &self.received;
        (
            octets.load(Ordering::Relaxed),
            reads.load(Ordering::Relaxed),
        )
    }

    /// How much longer a publish rate keeps the connection from being heard, and whose limit that
    /// is.
    #[inline]
    pub(crate) fn pause(&self) -> Option<(Duration, Refusal)> {
        self.is_paced
            .load(Ordering::Acquire)
            .then(|| self.pause_left())?
    }

    #[cold]
    fn pause_left(&self) -> Option<(Duration, Refusal)> {
        let mut paced = self.paced.lock();
        let left = paced.as_ref().and_then(Paced::left);
        if left.is_none() {
            *paced = None;
            self.is_paced.store(false, Ordering::Release);
        }
        left
    }

    /// Nothing more is heard of the client until then.
    pub(crate) fn pace(&self, paced: Paced) {
        let mut current = self.paced.lock();
        *current = Some(paced);
        self.is_paced.store(true, Ordering::Release);
    }

    /// Whether it was opened within the process, for the HTTP API.
    /// Whether it stands for a channel of another node.
    pub(crate) fn is_guest(&self) -> bool {
        self.options.mechanism == GUEST_MECHANISM
    }

    pub(crate) fn is_internal(&self) -> bool {
        self.options.mechanism == INTERNAL_MECHANISM || self.options.is_operator()
    }

    pub(crate) fn departed(&self, messages: u64) {
        self.in_flight.fetch_add(messages, Ordering::AcqRel);
    }

    pub(crate) fn landed(&self, messages: u64) {
        if self.in_flight.fetch_sub(messages, Ordering::AcqRel) == messages {
            self.landed.notify_waiters();
        }
    }

    pub(crate) fn has_in_flight(&self) -> bool {
        self.in_flight.load(Ordering::Acquire) > 0
    }

    /// Returns when everything published before is in its queues.
    pub(crate) async fn all_landed(&self) {
        until(&self.landed, || !self.has_in_flight()).await;
    }

    /// Why consumers are silent while the outbox is full. A guest's is the link; its own node says whether its
    /// connection has room, and neither reason may lift the other.
    pub(crate) fn lack_of_room(&self) -> Pause {
        match self.is_guest() {
            true => Pause::LINK,
            false => Pause::WINDOW,
        }
    }

    /// The consumer was paused for [`SessionShared::lack_of_room`].
    pub(crate) fn wait_for_room(&self, queue: QueueId, consumer: ConsumerId) {
        self.waiting.lock().push_back((queue, consumer));
    }

    /// Consumers that wait go on in turn, until the outbox is full: each of thousands may have a slice to add. The
    /// rest is next when it has drained.
    pub(crate) fn resume_waiting(&self, resume: impl Fn(QueueId, ConsumerId, Pause)) {
        let waiting = self.waiting.lock().len();
        for _ in 0..waiting {
            if self.options.outbox.waiting_bytes() > OUTBOX_MARK {
                return;
            }
            let Some((queue, consumer)) = self.waiting.lock().pop_front() else {
                return;
            };
            resume(queue, consumer, self.lack_of_room());
        }
    }

    /// Counts and reports the opening of the connection, unless it is internal.
    pub(crate) fn record_open(&self, stats: &Stats) {
        if !self.is_internal() {
            stats.traffic.connection_opened();
            self.send_event(stats, true);
        }
    }

    /// Counts and reports the end of the connection, unless it is internal.
    pub(crate) fn record_close(&self, stats: &Stats) {
        if self.is_internal() {
            return;
        }
        let (received, reads) = self.received();
        let sent = self.options.outbox.sent();
        stats.traffic.connection_closed(Octets {
            received,
            reads,
            sent: sent.octets,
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
            .connection((*peer, *local), user, vhost, opened);
    }
}

/// Whether the client announced this capability as boolean true.
fn capability(properties: &Table, name: &str) -> bool {
    let Some(Value::Table(capabilities)) = properties.get("capabilities") else {
        return false;
    };
    matches!(capabilities.get(name), Some(Value::Bool(true)))
}
