//! One client's standing: user, vhost, limits, its outbox and what it owns.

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

/// Longest wait of an answer for what was published before it.
const SETTLED_WITHIN: Duration = Duration::from_secs(1);

/// A client's session. Its owner must call [`Session::close`] when the connection ends.
pub struct Session {
    node: Node,
    shared: Arc<SessionShared>,
}

impl Session {
    pub(crate) fn new(node: Node, shared: Arc<SessionShared>) -> Self {
        Self { node, shared }
    }

    /// Number of the connection, unique while the node runs.
    pub fn id(&self) -> ConnectionId {
        self.shared.id
    }

    /// User, vhost and address of the client, for the log.
    pub fn who(&self) -> (&UserName, &VhostName, SocketAddr) {
        let SessionOptions {
            user, vhost, peer, ..
        } = &self.shared.options;
        (user, vhost, *peer)
    }

    /// So many octets came in one read.
    pub fn received(&self, octets: usize) {
        let (sum, reads) = &self.shared.received;
        sum.fetch_add(octets as u64, Ordering::Relaxed);
        reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Opens a channel.
    ///
    /// # Errors
    /// The user's limit of channels.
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

    /// Whether the user may still use the vhost.
    ///
    /// # Errors
    /// `VhostAccessRefused`.
    pub fn check_vhost_access(&self) -> Result<(), Refusal> {
        let SessionOptions { user, vhost, .. } = &self.shared.options;
        self.node.metadata.read().check_vhost_access(user, vhost)
    }

    /// The writer tells that the outbox fell under half of its mark.
    pub fn drained(&self) {
        self.node.resume_waiting(&self.shared);
    }

    /// Returns when everything published before is in its queues, so that an answer stands for it. Nobody
    /// waits for long: a queue may be without its majority.
    pub async fn settled(&self) {
        if self.shared.has_in_flight() {
            // Whoever needs more than the order of an answer waits by itself.
            let _ = tokio::time::timeout(SETTLED_WITHIN, self.shared.all_landed()).await;
        }
        self.node.letters.all_landed().await;
    }

    /// No channel gets anything more, since all of them end: what one gives back must not go to another that ends
    /// behind it.
    pub fn silence(&self) {
        self.node.silence(&self.shared);
    }

    /// The next thing the broker wants of this connection. Cancelling the wait loses nothing.
    pub async fn signal(&self) -> Signal {
        self.shared.signals.next().await
    }

    /// Whether calls that were read by now must wait for [`Session::caught_up`]: the node may have missed changes of
    /// its cluster.
    pub fn is_catching_up(&self) -> bool {
        self.node.is_catching_up()
    }

    /// See [`Broker::caught_up`](crate::Broker::caught_up).
    pub async fn caught_up(&self) {
        self.node.caught_up().await;
    }

    /// Whether the socket of a publisher must not be read now.
    pub fn must_wait(&self) -> bool {
        self.node.pressure.is_high()
    }

    /// Returns when the socket may be read again.
    pub async fn room(&self) {
        self.node.pressure.eased().await;
    }

    /// Bodies of so many bytes are announced by this connection, all in all; `before` were at the
    /// last call. Charged before they arrive.
    pub fn announce(&self, before: u64, after: u64) {
        let ingest = &self.shared.memory.ingest;
        ingest.add(after.saturating_sub(before));
        ingest.sub(before.saturating_sub(after));
    }

    /// Returns the accounting for this connection's partly received messages.
    pub fn incoming_bodies(&self) -> IncomingBodies {
        IncomingBodies::new(self.node.clone(), self.shared.clone())
    }

    /// Whether the client takes messages as well, or did.
    pub fn consumes(&self) -> bool {
        self.shared.flow.consumes()
    }

    /// Whether a body that is being received must wait for memory.
    pub fn lacks_memory(&self) -> bool {
        let pool = self.node.flow.memory.pool();
        pool.meter.threshold() == Threshold::Full && !self.shared.flow.consumes()
    }

    /// How long nothing more must be heard of the client, since it, or others of its user or vhost,
    /// published as much as a limit of them allows.
    #[inline]
    pub fn pause(&self) -> Option<Duration> {
        self.shared.pause().map(|(left, _)| left)
    }

    /// Whether the socket must not be read, since channels of it wait and nothing that the client
    /// may say frees memory.
    pub fn is_held(&self) -> bool {
        self.shared.flow.must_not_be_read()
    }

    /// Returns when the socket may be read again.
    pub async fn released(&self) {
        self.shared.flow.may_be_read().await;
    }

    /// Ends the session: what its channels hold goes back, exclusive queues are deleted. Done
    /// when it returns; a second call finds nothing to do. A close that the client is to hear of
    /// must be in the outbox before.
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
