//! Communication between nodes.
//!
//! A *link* is the connection to one other node. It carries *frames* for all replica groups and for
//! the broker. A *call* is a frame that expects a reply with the same id. A *message* is a one-way
//! frame for the other node's [`Service`], which is the broker. It can be lost with its link, unless
//! it is sent in the nodes' *session* (`session`).
//!
//! [`Links`] dispatches incoming frames and matches replies to calls. A [`Transport`] moves the
//! frames, over the connections that a [`Network`] provides.

mod call_ids;
pub(crate) mod checksum;
mod chunks;
mod error;
mod frame;
mod handshake;
mod identity;
mod identity_exchange;
mod incoming;
mod network;
mod peer;
mod relay;
mod security;
mod send_queue;
mod session;
mod starts;
mod tcp;
mod tick_grid;

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;
use storage::LogStreamId;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub use self::call_ids::CallIds;
pub(crate) use self::chunks::Chunks;
pub use self::error::LinkError;
pub(crate) use self::frame::{Frame, LinkFrameKind, OUTCOME_NOT_LEADER};
pub use self::handshake::Secret;
pub use self::identity::{IdentityError, NodeIdentity, StoreIdentity, StoredIdentity, UniqueId};
pub use self::network::{Network, NetworkFuture, TcpNetwork};
pub use self::security::{LinkSecurity, LinkStream, Securing};
pub use self::send_queue::PIECE_BYTES;
pub use self::session::SessionEnd;
pub use self::starts::{Starts, StoredStarts};
pub use self::tcp::{TcpOptions, TcpTransport};
pub use self::tick_grid::TickGrid;
use crate::group::NodeId;
use std::ops::Range;

/// The most calls that await a reply. Each group has fewer than 100 per member.
const CALLS_MAX: usize = 100_000;
/// The longest address with which a node may ask to join. A DNS name has at most 253 bytes.
pub const ADDRESS_BYTES_MAX: usize = 1_024;

/// Carries frames between nodes. Frames to one node arrive in order or not at all, unless the
/// implementation says otherwise. No frame arrives twice.
pub trait Transport: Send + Sync {
    /// Queues a frame. Returns false if the node is unreachable or too much is queued for it.
    fn send(&self, to: NodeId, frame: Bytes) -> bool;
    /// Like `send`, for a frame in several parts, of which the first has the whole header.
    fn send_parts(&self, to: NodeId, parts: Vec<Bytes>) -> bool {
        self.send(to, parts.concat().into())
    }
    /// Like `send`, for a small frame that may overtake earlier ones.
    fn send_urgent(&self, to: NodeId, frame: Bytes) -> bool {
        self.send(to, frame)
    }
    /// Returns whether the link to the node is currently up.
    fn is_up(&self, to: NodeId) -> bool;
    /// Returns whether the link to the node is up and the node has recently read from it. This
    /// turns false well before a link that loses its packets counts as broken.
    fn is_responsive(&self, to: NodeId) -> bool {
        self.is_up(to)
    }
    /// Returns whether the link to the node is up and goes through another node.
    fn is_relayed(&self, to: NodeId) -> bool {
        let _ = to;
        false
    }
    /// Returns the times of the first and the last of the attempts to connect to the node that were
    /// refused in a row, if the last attempt was.
    fn refusals(&self, to: NodeId) -> Option<Range<Instant>> {
        let _ = to;
        None
    }

    /// Returns when the link to a responsive node came up, and when the node last answered on it.
    fn answers(&self, to: NodeId) -> Option<Range<Instant>> {
        let _ = to;
        None
    }
    /// Ends the pause before the next attempt to connect to the node.
    fn dial_now(&self, to: NodeId) {
        let _ = to;
    }

    /// Returns whether this process has completed a handshake with the node at its current address.
    fn has_linked(&self, to: NodeId) -> bool {
        self.is_up(to)
    }
    /// Returns whether the node, at the last handshake, ran the previous release. That accepts a release
    /// which this one refuses, and can pass a log on to a node of that release.
    fn runs_previous_release(&self, to: NodeId) -> bool {
        let _ = to;
        false
    }
    /// See [`Starts::is_stale`].
    fn is_stale(&self) -> bool {
        false
    }
    /// Returns the other nodes.
    fn nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }
    /// Returns the bytes that are queued for the node.
    fn waiting_bytes(&self, to: NodeId) -> usize {
        let _ = to;
        0
    }
}

/// The broker's handler for messages and link events.
pub trait Service: Send + Sync {
    /// Handles a message. The next message from the same node waits until this returns.
    fn message(&self, from: NodeId, message: Bytes);
    /// Runs `work`, which dispatches the frames of one read or applies one entry, so that the
    /// service can batch its output.
    fn run_turn(&self, work: &mut dyn FnMut()) {
        work();
    }
    /// Called when the link to the node comes up.
    fn up(&self, node: NodeId);
    /// Called when the link to the node breaks. Messages outside the session may have been lost in both
    /// directions.
    fn down(&self, node: NodeId);
    /// Called when a session with the node begins.
    fn session_began(&self, node: NodeId) {
        let _ = node;
    }
    /// Called when the session with the node ends. Its messages may have been lost in both directions.
    fn session_ended(&self, node: NodeId, cause: SessionEnd) {
        let _ = (node, cause);
    }
    /// Called after a large backlog of a link has been written.
    fn drained(&self) {}
    /// Returns whether the node belongs to the cluster. All frames of other nodes are ignored,
    /// except for requests to join.
    fn peer_status(&self, node: NodeId) -> PeerStatus {
        let _ = node;
        PeerStatus::Member
    }
    /// Called when a node asks to join the cluster. It can be reached at `address`.
    fn join(&self, node: NodeId, address: &str) {
        let _ = (node, address);
    }
}

/// Whether another node belongs to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerStatus {
    /// It is a node of the cluster.
    Member,
    /// It has never joined.
    Unknown,
    /// It was removed from the cluster.
    Removed,
}

/// Receives the frames and link events for one replica group.
pub(crate) trait GroupHandler: Send + Sync {
    fn receive(&self, from: NodeId, frame: Frame);
    /// Called when earlier calls to the node can no longer be expected to get a reply.
    fn down(&self, node: NodeId);
}

/// This node's links to all other nodes.
pub struct Links {
    node: NodeId,
    transport: OnceLock<Arc<dyn Transport>>,
    groups: RwLock<FxHashMap<LogStreamId, Weak<dyn GroupHandler>>>,
    calls: Mutex<FxHashMap<u64, oneshot::Sender<Bytes>>>,
    service: OnceLock<Weak<dyn Service>>,
    call_ids: CallIds,
    sessions: session::Sessions,
    /// The fastest round trip to each node since its link came up.
    round_trips: Mutex<FxHashMap<NodeId, Duration>>,
    runtime: Handle,
    started_at: Instant,
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// The other node did not reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("node {} cannot be reached", .0.0)]
pub struct Unreachable(pub NodeId);

impl Links {
    /// Creates the links of `node`. Must be called within a Tokio runtime, which then handles
    /// incoming frames.
    pub fn new(node: NodeId) -> Arc<Self> {
        Arc::new(Self {
            node,
            transport: OnceLock::new(),
            groups: RwLock::default(),
            calls: Mutex::default(),
            service: OnceLock::new(),
            call_ids: CallIds::default(),
            sessions: session::Sessions::default(),
            round_trips: Mutex::default(),
            runtime: Handle::current(),
            started_at: Instant::now(),
        })
    }

    /// Returns the next tick of a timer with this period. The ticks of all groups are aligned, so
    /// that an idle node can sleep between them.
    pub(crate) fn next_tick(&self, every: Duration) -> Instant {
        self.tick_grid().next(every)
    }

    /// Returns the grid of this node's periodic tasks.
    pub fn tick_grid(&self) -> TickGrid {
        TickGrid::new(self.started_at)
    }

    /// Sets the transport. Call once.
    pub fn connect(&self, transport: Arc<dyn Transport>) {
        let connected = self.transport.set(transport);
        debug_assert!(connected.is_ok(), "links are connected once");
    }

    /// Sets the service that receives messages. Call once.
    pub fn serve(&self, service: Weak<dyn Service>) {
        let set = self.service.set(service);
        debug_assert!(set.is_ok(), "links serve one broker");
    }

    /// Returns the id of this node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        let transport = self.transport.get();
        transport.map_or_else(Vec::new, |transport| transport.nodes())
    }

    /// Returns whether the link to the node is currently up.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.transport.get().is_some_and(|to| to.is_up(node))
    }

    /// Returns whether the link to the node is up and the node has recently read from it.
    pub fn is_responsive(&self, node: NodeId) -> bool {
        let transport = self.transport.get();
        transport.is_some_and(|transport| transport.is_responsive(node))
    }

    /// Returns whether the link to the node is up and goes through another node.
    pub fn is_relayed(&self, node: NodeId) -> bool {
        self.transport.get().is_some_and(|to| to.is_relayed(node))
    }

    /// See [`Transport::refusals`].
    pub fn refusals(&self, node: NodeId) -> Option<Range<Instant>> {
        self.transport.get()?.refusals(node)
    }

    /// See [`Transport::answers`].
    pub fn answers(&self, node: NodeId) -> Option<Range<Instant>> {
        self.transport.get()?.answers(node)
    }

    /// Sends a message to the service of another node. Returns false if it cannot be queued.
    pub fn message(&self, to: NodeId, message: &[u8]) -> bool {
        self.send(to, LinkFrameKind::Message, LogStreamId(0), 0, message)
    }

    /// Like [`Links::message`], for a small message that may overtake earlier ones.
    pub fn urgent_message(&self, to: NodeId, message: &[u8]) -> bool {
        self.send_urgent(to, LinkFrameKind::Message, LogStreamId(0), 0, message)
    }

    /// Dispatches a frame that the transport has received.
    pub fn receive(&self, from: NodeId, bytes: Bytes) {
        let frame = match Frame::parse(bytes) {
            Some(frame) => frame,
            None => {
                tracing::error!(node = from.0, "failed to decode a frame from another node");
                return;
            }
        };
        match frame.kind {
            LinkFrameKind::Reply => {
                if let Some(call) = self.calls.lock().remove(&frame.number) {
                    // The caller may have stopped waiting.
                    let _ = call.send(frame.body);
                }
            }
            LinkFrameKind::Message => self.notify(|service| service.message(from, frame.body)),
            LinkFrameKind::SessionMessage => self.on_session_message(from, frame),
            LinkFrameKind::SessionStatus => self.on_session_status(from, &frame.body),
            LinkFrameKind::Join => self.on_join(from, &frame.body),
            _ => {
                let group = self.groups.read().get(&frame.group).and_then(Weak::upgrade);
                match group {
                    Some(group) => group.receive(from, frame),
                    None => self.on_frame_without_group(from, &frame),
                }
            }
        }
    }

    /// Handles a frame for a group that is not open, as happens just after a start. Raft repeats
    /// its own messages, but a forwarded batch is sent once, and later batches wait for its outcome.
    fn on_frame_without_group(&self, from: NodeId, frame: &Frame) {
        if matches!(
            frame.kind,
            LinkFrameKind::ProposeInTerm | LinkFrameKind::Request
        ) {
            let (kind, body) = (LinkFrameKind::Outcome, [OUTCOME_NOT_LEADER]);
            // If the link back is down, the sender abandons the batch when that link comes up.
            let _ = self.send(from, kind, frame.group, frame.number, &body);
        }
    }

    /// See [`Service::run_turn`].
    pub(crate) fn run_turn(&self, work: &mut dyn FnMut()) {
        match self.service.get().and_then(Weak::upgrade) {
            Some(service) => service.run_turn(work),
            None => work(),
        }
    }

    /// Returns whether the node belongs to the cluster.
    pub(crate) fn peer_status(&self, node: NodeId) -> PeerStatus {
        let service = self.service.get().and_then(Weak::upgrade);
        service.map_or(PeerStatus::Member, |service| service.peer_status(node))
    }

    /// Handles a frame from a node outside the cluster. Only a request to join is accepted.
    pub(crate) fn receive_from_non_member(&self, from: NodeId, bytes: Bytes) {
        if let Some(frame) = Frame::parse(bytes).filter(|frame| frame.kind == LinkFrameKind::Join) {
            self.on_join(from, &frame.body);
        }
    }

    fn on_join(&self, from: NodeId, address: &[u8]) {
        if address.len() > ADDRESS_BYTES_MAX {
            tracing::error!(
                node = from.0,
                "ignored a request to join: its address exceeds {ADDRESS_BYTES_MAX} bytes"
            );
            return;
        }
        let service = self.service.get().and_then(Weak::upgrade);
        if let (Some(service), Ok(address)) = (service, std::str::from_utf8(address)) {
            service.join(from, address);
        }
    }

    /// See [`Transport::has_linked`].
    pub fn has_linked(&self, node: NodeId) -> bool {
        let transport = self.transport.get();
        transport.is_some_and(|transport| transport.has_linked(node))
    }

    /// See [`Starts::is_stale`].
    pub(crate) fn is_stale(&self) -> bool {
        self.transport
            .get()
            .is_some_and(|transport| transport.is_stale())
    }

    /// See [`Transport::runs_previous_release`].
    pub fn runs_previous_release(&self, node: NodeId) -> bool {
        let transport = self.transport.get();
        transport.is_some_and(|transport| transport.runs_previous_release(node))
    }

    /// Sends a request to join the cluster to every reachable node.
    pub fn request_join(&self, address: &str) {
        for node in self.other_nodes() {
            // An unreachable node gets the next request.
            let _ = self.send(
                node,
                LinkFrameKind::Join,
                LogStreamId(0),
                0,
                address.as_bytes(),
            );
        }
    }

    /// Reports that the link to a node has come up.
    pub fn went_up(&self, node: NodeId) {
        self.resume_session(node);
        self.notify(|service| service.up(node));
    }

    /// See [`Service::drained`].
    pub(crate) fn drained(&self) {
        self.notify(|service| service.drained());
    }

    /// Records the time from an urgent message to a node until its immediate reply.
    pub fn record_round_trip(&self, node: NodeId, time: Duration) {
        let mut round_trips = self.round_trips.lock();
        let fastest = round_trips.entry(node).or_insert(time);
        *fastest = time.min(*fastest);
    }

    /// Returns the fastest recorded round trip of the current link. It says how far away the node
    /// is, and not how busy.
    pub(crate) fn fastest_round_trip(&self, node: NodeId) -> Option<Duration> {
        self.round_trips.lock().get(&node).copied()
    }

    /// Reports that the link to a node has broken.
    pub fn went_down(&self, node: NodeId) {
        self.round_trips.lock().remove(&node);
        self.fail_pending_calls(node);
        self.notify(|service| service.down(node));
    }

    /// Reports that the incoming stream from a node has ended. Its last frames may be lost, and the
    /// state that this node keeps for it is invalid.
    pub(crate) fn incoming_ended(&self, node: NodeId) {
        self.set_has_incoming_stream(node, false);
        self.went_down(node);
        if self.is_up(node) {
            // The outgoing link has lost nothing, so an open session has nothing to repeat.
            if !self.has_session(node) {
                self.resume_session(node);
            }
            self.notify(|service| service.up(node));
        }
    }

    /// Reports that a new incoming stream from a node has begun. Replies that it sent while only
    /// the outgoing link was up are lost. The service learns the same from the node's first
    /// message.
    pub(crate) fn incoming_began(&self, node: NodeId) {
        self.set_has_incoming_stream(node, true);
        self.fail_pending_calls(node);
    }

    fn fail_pending_calls(&self, node: NodeId) {
        let groups: Vec<_> = self.groups.read().values().cloned().collect();
        for group in groups.iter().filter_map(Weak::upgrade) {
            group.down(node);
        }
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub(crate) fn register(&self, group: LogStreamId, inbound: Weak<dyn GroupHandler>) {
        self.groups.write().insert(group, inbound);
    }

    pub(crate) fn send(
        &self,
        to: NodeId,
        kind: LinkFrameKind,
        group: LogStreamId,
        number: u64,
        body: &[u8],
    ) -> bool {
        if kind.is_urgent() {
            self.send_urgent(to, kind, group, number, body)
        } else {
            self.send_frame(to, Frame::write(kind, group, number, body))
        }
    }

    /// Like `send`, for a small frame that must not wait behind large ones, such as a heartbeat.
    pub(crate) fn send_urgent(
        &self,
        to: NodeId,
        kind: LinkFrameKind,
        group: LogStreamId,
        number: u64,
        body: &[u8],
    ) -> bool {
        self.send_urgent_frame(to, Frame::write(kind, group, number, body))
    }

    pub(crate) fn send_urgent_frame(&self, to: NodeId, frame: Bytes) -> bool {
        let transport = self.transport.get();
        transport.is_some_and(|transport| transport.send_urgent(to, frame))
    }

    pub(crate) fn send_frame(&self, to: NodeId, frame: Bytes) -> bool {
        let transport = self.transport.get();
        transport.is_some_and(|transport| transport.send(to, frame))
    }

    pub(crate) fn send_parts(&self, to: NodeId, parts: Vec<Bytes>) -> bool {
        let transport = self.transport.get();
        transport.is_some_and(|transport| transport.send_parts(to, parts))
    }

    /// Returns an id that no other call of this node has used.
    pub(crate) fn next_call_id(&self) -> u64 {
        self.call_ids.next_id()
    }

    /// Sends a frame and waits for the reply. There is no timeout; the caller must apply one.
    pub(crate) async fn call(
        self: &Arc<Self>,
        to: NodeId,
        kind: LinkFrameKind,
        group: LogStreamId,
        body: &[u8],
    ) -> Result<Bytes, Unreachable> {
        let (number, reply) = self.register_call(to)?;
        if !self.send(to, kind, group, number.0, body) {
            return Err(Unreachable(to));
        }
        reply.await.map_err(|_| Unreachable(to))
    }

    /// Registers a call whose frames the caller sends itself. Returns its id and the receiver of
    /// the reply.
    pub(crate) fn register_call(
        self: &Arc<Self>,
        to: NodeId,
    ) -> Result<(CallGuard, oneshot::Receiver<Bytes>), Unreachable> {
        let number = self.next_call_id();
        let (sender, receiver) = oneshot::channel();
        let mut calls = self.calls.lock();
        if calls.len() >= CALLS_MAX {
            return Err(Unreachable(to));
        }
        calls.insert(number, sender);
        Ok((CallGuard(number, Arc::clone(self)), receiver))
    }
}

/// The id of a registered call. Dropping it unregisters the call.
pub(crate) struct CallGuard(pub(crate) u64, Arc<Links>);

impl Drop for CallGuard {
    fn drop(&mut self) {
        self.1.calls.lock().remove(&self.0);
    }
}

#[cfg(test)]
mod tests;
