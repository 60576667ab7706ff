//! The broker's side of a client connection.
//!
//! A [`Session`] has the connection's user, vhost, limits and outbox, and owns its channels and
//! exclusive queues. It also tells the protocol layer when to stop reading the socket. [`Channel`]
//! implements the AMQP methods, and [`Node`] hides from both whether the broker is standalone or
//! clustered.

mod absence;
mod access;
pub(crate) mod change;
pub(crate) mod channel;
mod control_exchange;
pub(crate) mod conversion;
mod dead_letter_files;
pub(crate) mod default_dead_letters;
mod delayed_acks;
pub(crate) mod end_times;
pub(crate) mod external;
pub(crate) mod incoming_body;
mod limits;
pub(crate) mod node;
mod object_limit;
mod queue_access;
mod retry;
mod seal;
mod stop;
mod stream_access;
mod stream_consumer;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::grants::AccessRequest;
use broker_core::metadata::ConnectionId;
use broker_core::object_memory::{ObjectKind, sizes};
use broker_core::queue::{ChannelId, ReturnCause};
use broker_core::{Refusal, UserName, VhostName};
use parking_lot::Mutex;

use self::channel::Channel;
use self::external::{ExternalLogin, ExternalPermissions, ExternalUser};
use self::incoming_body::IncomingBodies;
use self::node::Node;
use crate::client::block_file::BlockFile;
use crate::client::channel_state::ChannelState;
use crate::client::connection_state::{ConnectionState, SessionOptions};
use crate::client::patterns::PatternWatcher;
use crate::client::signals::Signal;
use crate::resources::buffers::BufferCharge;

/// The longest time that a reply waits for the connection's earlier publishes.
const PUBLISH_WAIT_MAX: Duration = Duration::from_secs(1);

/// The session of one client connection. Its owner must call [`Session::close`] when the connection
/// ends.
pub struct Session {
    node: Node,
    state: Arc<ConnectionState>,
    external: Mutex<Option<Box<ExternalLogin>>>,
}

impl Session {
    pub(crate) fn new(node: Node, shared: Arc<ConnectionState>) -> Self {
        Self {
            node,
            state: shared,
            external: Mutex::default(),
        }
    }

    /// Returns the connection's id, which is unique while the node runs.
    pub fn id(&self) -> ConnectionId {
        self.state.id
    }

    /// Returns the client's user, vhost and address, for logging.
    pub fn identity(&self) -> (&UserName, &VhostName, SocketAddr) {
        let SessionOptions {
            user, vhost, peer, ..
        } = &self.state.options;
        (user, vhost, *peer)
    }

    /// Counts one socket read of this many bytes.
    pub fn record_read(&self, bytes: usize) {
        let (sum, reads) = &self.state.received;
        sum.fetch_add(bytes as u64, Ordering::Relaxed);
        reads.fetch_add(1, Ordering::Relaxed);
    }

    /// Opens a channel.
    ///
    /// # Errors
    /// A channel limit of the user or the vhost is reached, or the object memory limit.
    pub fn open_channel(&self, number: u16) -> Result<Channel, Refusal> {
        let context = self.node.context();
        self.node.check_channel_limit(&self.state)?;
        let charge =
            self.node
                .charge_object(&self.state, ObjectKind::Channel, sizes::CHANNEL_BYTES)?;
        let id = ChannelId(self.node.engine.next_id());
        let bounds = context.flow.options.bounds;
        let channel = Arc::new(ChannelState::new(id, number, self.state.clone(), bounds));
        let index = &context.stats.connection_index;
        index.add_channels(self.state.id, self.state.options.peer, 1);
        let mut channels = self.state.channels.lock();
        let place = channels.partition_point(|other| other.id < id);
        channels.insert(place, channel.clone());
        let open = channels.len();
        drop(channels);
        if let Some(watcher) = PatternWatcher::of(&self.state, &context.stats) {
            watcher.on_channel_open(open);
        }
        self.node.engine.init_quotas(&channel);
        if !self.state.is_internal() {
            context.stats.traffic.channel_opened();
        }
        channel.publish_opened(&context.stats);
        let mut channel = Channel::new(self.node.clone(), channel, charge);
        if let Some(external) = &*self.external.lock() {
            channel.set_external_user(&external.user);
        }
        Ok(channel)
    }

    /// Replaces the session's external user, for the channels that are opened later and for the
    /// time at which the connection is closed. Open channels need [`Channel::set_external_user`].
    pub fn set_external_user(&self, user: ExternalUser) {
        *self.external.lock() = Some(Box::new(ExternalLogin::new(
            user,
            &self.node.engine,
            &self.state,
        )));
    }

    /// Records in the audit trail that the client's new secret was refused for this reason.
    pub fn record_refused_secret(&self, reason: &str) {
        self.state
            .record_refused_secret(&self.node.context().stats, reason);
    }

    /// Checks that an external user's own permissions still give access to the vhost. The broker itself
    /// watches stored ones.
    ///
    /// # Errors
    /// `VhostAccessRefused`. The requeues of the close that must follow do not count.
    pub async fn authorize_vhost(&self) -> Result<(), Refusal> {
        let external = self.external.lock().as_ref().map(|own| own.user.clone());
        let Some(source) = external.and_then(|user| user.permissions) else {
            return Ok(());
        };
        let (user, vhost, _) = self.identity();
        let checked = authorize_vhost(&ExternalPermissions::new(source), user, vhost).await;
        checked.inspect_err(|_| self.state.back_pressure.exempt())
    }

    /// Updates the outbox's charge, and resumes the consumers that wait for outbox space. The writer
    /// calls this when the outbox falls below half of its high-water mark, and as
    /// [`Outbox::held_bytes`](crate::Outbox::held_bytes) requires.
    pub fn on_outbox_drained(&self) {
        self.state.charge_outbox();
        self.node.engine.resume_waiting(&self.state);
    }

    /// Charges what the outbox holds to the in-flight budget. Returns whether that budget is scarce.
    pub fn charge_outbox(&self) -> bool {
        self.state.charge_outbox();
        self.state.memory.budget.is_scarce()
    }

    /// Returns the file for output that the client does not read, unless the disk is short of space.
    pub fn outbox_spill(&self) -> Option<Arc<BlockFile>> {
        let context = self.node.context();
        (!context.flow.alarms.is_low_on_disk()).then(|| context.outbox_spill.clone())
    }

    /// Waits until the connection's earlier publishes are in their queues, so that the next reply
    /// implies that they are. The wait has a timeout, because a queue may have lost its majority.
    pub async fn wait_for_publishes(&self) {
        if self.state.has_in_flight() {
            // A timeout only affects the order of the reply. Callers that need a stronger guarantee
            // wait for it themselves.
            let _ = tokio::time::timeout(PUBLISH_WAIT_MAX, self.state.wait_all_completed()).await;
        }
        self.node
            .context()
            .dead_letters_in_flight
            .wait_all_completed()
            .await;
    }

    /// Records that the broker sends `connection.close`, so that no incident blames the client.
    pub fn mark_closed_by_broker(&self) {
        self.state.patterns.mark_closed_by_broker();
    }

    /// Records that the connection has ended without `connection.close`, as when its client crashes.
    pub fn mark_lost(&self) {
        self.state.is_lost.store(true, Ordering::Release);
    }

    /// Stops deliveries to all channels before they are closed. Otherwise a message requeued by one
    /// channel could be delivered to another that closes next.
    pub fn stop_deliveries(&self) {
        self.node.engine.stop_deliveries(&self.state);
    }

    /// Waits for the broker's next request to this connection. Cancel safe.
    pub async fn next_signal(&self) -> Signal {
        let signal = self.state.signals.next().await;
        if matches!(signal, Signal::CloseChannel { .. }) {
            self.state.patterns.mark_channel_closed_by_broker();
        }
        signal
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

    /// Returns whether too many bytes are waiting to be stored, on this node or ahead of this
    /// connection's last publish. A publisher's socket must not be read while this is true.
    pub fn is_backlog_high(&self) -> bool {
        self.state
            .write_holds
            .must_wait(&self.node.context().write_backlog)
    }

    /// Waits until the write backlog has shrunk enough for the socket to be read again.
    pub async fn wait_for_backlog(&self) {
        let _wait = self.state.back_pressure.begin_write_wait();
        self.state
            .write_holds
            .wait(&self.node.context().write_backlog)
            .await;
    }

    /// Returns whether so many publishers wait for the disk that this one's turns should be small.
    /// That includes a client that has not published yet, because thousands may begin at once.
    #[inline]
    pub fn is_backlog_crowded(&self) -> bool {
        self.state.write_holds.is_crowded() || self.node.context().write_backlog.is_at_bound()
    }

    /// Returns whether this is a bulk publisher whose turns a quiet publisher would wait for.
    #[inline]
    pub fn has_short_turns(&self) -> bool {
        self.state
            .write_holds
            .has_short_turns(&self.node.context().write_backlog)
    }

    /// Returns an empty charge for one of the connection's buffers.
    pub fn buffer_charge(&self) -> BufferCharge {
        self.node
            .context()
            .flow
            .memory
            .connection_buffers
            .empty_charge()
    }

    /// Returns the accounting for this connection's partly received messages.
    pub fn incoming_bodies(&self) -> IncomingBodies {
        IncomingBodies::new(self.node.clone(), self.state.clone())
    }

    /// Returns whether the client consumes messages or has done so.
    pub fn has_consumed(&self) -> bool {
        self.state.flow.consumes()
    }

    /// Returns how long the socket must not be read because a publish rate limit of the user or the
    /// vhost is used up, by this connection or by others.
    #[inline]
    pub fn rate_limit_delay(&self) -> Option<Duration> {
        self.state.throttle_remaining().map(|(left, _)| left)
    }

    /// Returns whether flow control forbids reading the socket: the connection is blocked, and the
    /// client is not a consumer whose acks could free memory.
    pub fn is_blocked(&self) -> bool {
        self.state.flow.is_read_paused()
    }

    /// Waits until flow control allows the socket to be read again.
    pub async fn wait_until_unblocked(&self) {
        self.state.flow.wait_until(|| !self.is_blocked()).await;
    }

    /// Returns whether the client's next publish must stay unread, because it could not be kept.
    #[inline]
    pub fn has_no_room(&self) -> bool {
        self.node.context().flow.has_no_room_for(&self.state)
    }

    /// Tells the client of an alarm, and waits until its next publish may be read.
    pub async fn wait_for_room(&self) {
        self.node.context().flow.block_if_alarmed(&self.state);
        self.state.flow.wait_until(|| !self.has_no_room()).await;
    }

    /// Ends the session: requeues the unacked deliveries of its channels and deletes its exclusive
    /// queues. Both are complete when this returns, and a second call does nothing. A close frame
    /// for the client must be in the outbox before this is called.
    pub async fn close(&self) {
        self.state.is_closing.store(true, Ordering::Release);
        self.stop_deliveries();
        let channels = std::mem::take(&mut *self.state.channels.lock());
        for channel in channels {
            self.node
                .engine
                .detach(&channel, ReturnCause::ConnectionLost)
                .await;
            channel.record_close(&self.node.context().stats);
        }
        self.delete_exclusive_queues().await;
        self.node.engine.remove_session(&self.state);
    }

    /// Deletes the exclusive queues of a connection that is closing. The session still counts as a
    /// connection, and receives signals, until [`Session::close`].
    pub async fn delete_exclusive_queues(&self) {
        if self.state.owns_exclusive.swap(false, Ordering::AcqRel) {
            let scope = self.state.audit_scope();
            scope.run(self.node.end_connection(self.state.id)).await;
        }
    }
}

/// The outbox of a closed session stays charged while its writer still tries to flush it.
impl Drop for Session {
    fn drop(&mut self) {
        self.state.delivery_memory.end();
    }
}

/// Checks that an external user has access to a vhost.
pub(crate) async fn authorize_vhost(
    permissions: &ExternalPermissions,
    user: &UserName,
    vhost: &VhostName,
) -> Result<(), Refusal> {
    let request = AccessRequest::for_vhost(vhost.as_str());
    if permissions.fetch(request).await {
        Ok(())
    } else {
        Err(Refusal::VhostAccessRefused {
            vhost: vhost.clone(),
            user: user.clone(),
        })
    }
}
