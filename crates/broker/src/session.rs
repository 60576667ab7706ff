//! The broker's side of a client connection.
//!
//! A [`Session`] has the connection's user, vhost, limits and outbox, and owns its channels and
//! exclusive queues. It also tells the protocol layer when to stop reading the socket. [`Channel`]
//! implements the AMQP methods, and [`Node`] hides from both whether the broker is standalone or
//! clustered.

mod access;
pub(crate) mod channel;
mod control_exchange;
pub(crate) mod incoming_body;
mod limits;
pub(crate) mod node;
mod queue_access;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::flow::Threshold;
use broker_core::metadata::ConnectionId;
use broker_core::queue::{HolderId, ReturnCause};
use broker_core::{Refusal, UserName, VhostName};

use self::channel::Channel;
use self::incoming_body::IncomingBodies;
use self::node::Node;
use crate::client::channel_state::Holder;
use crate::client::connection_state::{SessionOptions, SessionShared};
use crate::client::signals::Signal;

/// The longest time that a reply waits for the connection's earlier publishes.
const SETTLED_WITHIN: Duration = Duration::from_secs(1);

/// The session of one client connection. Its owner must call [`Session::close`] when the connection
/// ends.
pub struct Session {
    node: Node,
    shared: Arc<SessionShared>,
}

impl Session {
    pub(crate) fn new(node: Node, shared: Arc<SessionShared>) -> Self {
        Self { node, shared }
    }

    /// Returns the connection's id, which is unique while the node runs.
    pub fn id(&self) -> ConnectionId {
        self.shared.id
    }

    /// Returns the client's user, vhost and address, for logging.
    pub fn who(&self) -> (&UserName, &VhostName, SocketAddr) {
        let SessionOptions {
            user, vhost, peer, ..
        } = &self.shared.options;
        (user, vhost, *peer)
    }

    /// Counts one socket read of this many bytes.
    pub fn received(&self, octets: usize) {
        let (sum, reads) = &self.shared.received;
        sum.fetch_add(octets as u64, Ordering::Relaxed);
        reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Opens a channel.
    ///
    /// # Errors
    /// A channel limit of the user or the vhost is reached.
    pub fn open_channel(&self, number: u16) -> Result<Channel, Refusal> {
        self.node.check_channel_limit(&self.shared)?;
        let id = HolderId(self.node.next_id());
        let bounds = self.node.flow.options.bounds;
        let holder = Arc::new(Holder::new(id, number, self.shared.clone(), bounds));
        let mut channels = self.shared.channels.lock();
        let place = channels.partition_point(|other| other.id < id);
        channels.insert(place, holder.clone());
        drop(channels);
        self.node.count_in_hand(&holder);
        if !self.shared.is_internal() {
            self.node.stats.traffic.channel_opened();
        }
        Ok(Channel::new(self.node.clone(), holder))
    }

    /// Checks that the user still has access to the vhost.
    ///
    /// # Errors
    /// `VhostAccessRefused`.
    pub fn check_vhost_access(&self) -> Result<(), Refusal> {
        let SessionOptions { user, vhost, .. } = &self.shared.options;
        self.node.metadata.read().check_vhost_access(user, vhost)
    }

    /// Resumes the consumers that wait for outbox space. The writer calls this when the outbox
    /// falls below half of its high-water mark.
    pub fn drained(&self) {
        self.node.resume_waiting(&self.shared);
    }

    /// Waits until the connection's earlier publishes are in their queues, so that the next reply
    /// implies that they are. The wait has a timeout, because a queue may have lost its majority.
    pub async fn settled(&self) {
        if self.shared.has_in_flight() {
            // A timeout only affects the order of the reply. Callers that need a stronger guarantee
            // wait for it themselves.
            let _ = tokio::time::timeout(SETTLED_WITHIN, self.shared.all_landed()).await;
        }
        self.node.letters.all_landed().await;
    }

    /// Stops deliveries to all channels before they are closed. Otherwise a message requeued by one
    /// channel could be delivered to another that closes next.
    pub fn silence(&self) {
        self.node.silence(&self.shared);
    }

    /// Waits for the broker's next request to this connection. Cancel safe.
    pub async fn signal(&self) -> Signal {
        self.shared.signals.next().await
    }

    /// Returns whether the methods read so far must wait for [`Session::caught_up`], because the
    /// node may have missed metadata changes of its cluster.
    pub fn is_catching_up(&self) -> bool {
        self.node.is_catching_up()
    }

    /// See [`Broker::caught_up`](crate::Broker::caught_up).
    pub async fn caught_up(&self) {
        self.node.caught_up().await;
    }

    /// Returns whether too many bytes are waiting to be stored. Publishers' sockets must not be
    /// read while this is true.
    pub fn must_wait(&self) -> bool {
        self.node.pressure.is_high()
    }

    /// Waits until the write backlog has shrunk enough for the socket to be read again.
    pub async fn room(&self) {
        self.node.pressure.eased().await;
    }

    /// Changes the memory charged to this connection for announced bodies from `before` to `after`
    /// bytes. Both are totals, and include bytes that have not arrived yet.
    pub fn announce(&self, before: u64, after: u64) {
        let ingest = &self.shared.memory.ingest;
        ingest.add(after.saturating_sub(before));
        ingest.sub(before.saturating_sub(after));
    }

    /// Returns the accounting for this connection's partly received messages.
    pub fn incoming_bodies(&self) -> IncomingBodies {
        IncomingBodies::new(self.node.clone(), self.shared.clone())
    }

    /// Returns whether the client consumes messages or has done so.
    pub fn consumes(&self) -> bool {
        self.shared.flow.consumes()
    }

    /// Returns whether a body that is being received must wait for memory.
    pub fn lacks_memory(&self) -> bool {
        let pool = self.node.flow.memory.pool();
        pool.meter.threshold() == Threshold::Full && !self.shared.flow.consumes()
    }

    /// Returns how long the socket must not be read because a publish rate limit of the user or the
    /// vhost is used up, by this connection or by others.
    #[inline]
    pub fn pause(&self) -> Option<Duration> {
        self.shared.pause().map(|(left, _)| left)
    }

    /// Returns whether flow control forbids reading the socket: the connection is blocked, and the
    /// client is not a consumer whose acks could free memory.
    pub fn is_held(&self) -> bool {
        self.shared.flow.must_not_be_read()
    }

    /// Waits until flow control allows the socket to be read again.
    pub async fn released(&self) {
        self.shared.flow.may_be_read().await;
    }

    /// Ends the session: requeues the unacked deliveries of its channels and deletes its exclusive
    /// queues. Both are complete when this returns, and a second call does nothing. A close frame
    /// for the client must be in the outbox before this is called.
    pub async fn close(&self) {
        self.shared.ending.store(true, Ordering::Release);
        self.silence();
        let holders = std::mem::take(&mut *self.shared.channels.lock());
        for holder in holders {
            self.node.detach(&holder, ReturnCause::ConnectionLost).await;
            holder.record_close(&self.node.stats);
        }
        if self.shared.owns_exclusive.swap(false, Ordering::AcqRel) {
            self.node.end_connection(self.shared.id).await;
        }
        self.node.forget_session(&self.shared);
    }
}
