//! Talking to the other nodes: frames for all groups, calls with answers, messages of the broker.
//!
//! Knows nodes, groups as stream numbers, and bytes. How frames travel is a [`Transport`]'s business:
//! TCP in the broker, a modelled network in the simulator.

mod call_ids;
mod error;
mod frame;
mod handshake;
mod identity;
mod identity_exchange;
mod incoming;
mod peer;
mod relay;
mod security;
mod tcp;

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use storage::StreamId;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub use self::call_ids::CallNumbers;
pub use self::error::LinkError;
pub(crate) use self::frame::{Frame, Kind};
pub use self::handshake::{Secret, Skill};
pub use self::identity::{IdentityError, NodeIdentity, StoreIdentity, StoredIdentity, UniqueId};
pub use self::security::{LinkSecurity, LinkStream, Securing};
pub use self::tcp::{TcpOptions, TcpTransport};
use crate::group::NodeId;

/// Calls to other nodes that have no answer yet. Each group has a few for each member.
const CALLS_MAX: usize = 100_000;
/// The longest address with which a node may ask to join. A DNS name has at most 253 bytes.
const ADDRESS_BYTES_MAX: usize = 1_024;

/// Carries frames. Frames to one node arrive in order or not at all, unless the transport says
/// otherwise; none arrives twice.
pub trait Transport: Send + Sync {
    /// Takes a frame; false when the node cannot be reached or too much waits for it.
    fn send(&self, to: NodeId, frame: Bytes) -> bool;
    /// Whether frames to the node have a chance at the moment.
    fn is_up(&self, to: NodeId) -> bool;
    /// Whether the program at the other end has the skill; false as long as it was never reached.
    fn has(&self, to: NodeId, skill: Skill) -> bool {
        let _ = (to, skill);
        true
    }
    /// The other nodes that there are.
    fn nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }
    /// Bytes that wait for the node.
    fn waiting_bytes(&self, to: NodeId) -> usize {
        let _ = to;
        0
    }
}

/// What the broker hears from other nodes.
pub trait Service: Send + Sync {
    /// A message. The next one of this node waits until this returns.
    fn message(&self, from: NodeId, message: Bytes);
    /// The node can be reached.
    fn up(&self, node: NodeId);
    /// The link to the node broke: messages may be lost in both directions.
    fn down(&self, node: NodeId);
    /// Much waited for a link, and is written.
    fn drained(&self) {}
    /// Whether the cluster knows the node. What strangers say is not listened to.
    fn knows(&self, node: NodeId) -> Acquaintance {
        let _ = node;
        Acquaintance::Member
    }
    /// A node asks to be let in; it is reached at this address.
    fn join(&self, node: NodeId, address: &str) {
        let _ = (node, address);
    }
}

/// What the cluster makes of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acquaintance {
    /// One of its nodes.
    Member,
    /// Never heard of.
    Stranger,
    /// It was a node of the cluster.
    Forgotten,
}

/// A replica group as the links see it.
pub(crate) trait Inbound: Send + Sync {
    fn receive(&self, from: NodeId, frame: Frame);
    /// What the node was asked before has no answer any more.
    fn down(&self, node: NodeId);
}

/// This node's end of all links.
pub struct Links {
    node: NodeId,
    transport: OnceLock<Arc<dyn Transport>>,
    groups: RwLock<HashMap<StreamId, Weak<dyn Inbound>>>,
    calls: Mutex<HashMap<u64, oneshot::Sender<Bytes>>>,
    service: OnceLock<Weak<dyn Service>>,
    numbers: CallNumbers,
    breaks: AtomicU64,
    runtime: Handle,
    began: Instant,
}

impl fmt::Debug for Links {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Links")
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

/// The other node did not answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("node {} cannot be reached", .0.0)]
pub struct Unreachable(pub NodeId);

impl Links {
    /// Must be called within a tokio runtime, which carries out what arrives.
    pub fn new(node: NodeId) -> Arc<Self> {
        Arc::new(Self {
            node,
            transport: OnceLock::new(),
            groups: RwLock::default(),
            calls: Mutex::default(),
            service: OnceLock::new(),
            numbers: CallNumbers::default(),
            breaks: AtomicU64::new(0),
            runtime: Handle::current(),
            began: Instant::now(),
        })
    }

    /// When whoever looks so often looks next. All groups look at the same moments, so that an idle node
    /// sleeps in between.
    pub(crate) fn next_look(&self, every: Duration) -> Instant {
        let looks = self.began.elapsed().as_nanos() / every.as_nanos().max(1) + 1;
        self.began + every * u32::try_from(looks).unwrap_or(u32::MAX)
    }

    /// Connects the transport, once.
    pub fn connect(&self, transport: Arc<dyn Transport>) {
        let connected = self.transport.set(transport);
        debug_assert!(connected.is_ok(), "links are connected once");
    }

    /// Who gets messages, once.
    pub fn serve(&self, service: Weak<dyn Service>) {
        let set = self.service.set(service);
        debug_assert!(set.is_ok(), "links serve one broker");
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        let transport = self.transport.get();
        transport.map_or_else(Vec::new, |transport| transport.nodes())
    }

    /// Whether frames to the node have a chance at the moment.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.transport.get().is_some_and(|to| to.is_up(node))
    }

    /// Bytes that wait for the node.
    pub fn waiting_bytes(&self, node: NodeId) -> usize {
        let transport = self.transport.get();
        transport.map_or(0, |transport| transport.waiting_bytes(node))
    }

    /// Sends a message to the service of another node; false when it cannot leave.
    pub fn message(&self, to: NodeId, message: &[u8]) -> bool {
        self.send(to, Kind::Message, StreamId(0), 0, message)
    }

    /// A frame has arrived.
    pub fn receive(&self, from: NodeId, bytes: Bytes) {
        let frame = match Frame::parse(bytes) {
            Some(frame) => frame,
            None => {
                tracing::error!(node = from.0, "failed to decode a frame from another node");
                return;
            }
        };
        match frame.kind {
            Kind::Reply => {
                if let Some(call) = self.calls.lock().remove(&frame.number) {
                    // Whoever called may have given up.
                    let _ = call.send(frame.body);
                }
            }
            Kind::Message => {
                if let Some(service) = self.service.get().and_then(Weak::upgrade) {
                    service.message(from, frame.body);
                }
            }
            Kind::Join => self.heard_join(from, &frame.body),
            _ => {
                let group = self.groups.read().get(&frame.group).and_then(Weak::upgrade);
                if let Some(group) = group {
                    group.receive(from, frame);
                }
            }
        }
    }

    /// What the cluster makes of the node at the other end.
    pub(crate) fn knows(&self, node: NodeId) -> Acquaintance {
        let service = self.service.get().and_then(Weak::upgrade);
        service.map_or(Acquaintance::Member, |service| service.knows(node))
    }

    /// A frame of a node that is none of the cluster: it may ask to be let in, no more.
    pub(crate) fn receive_from_stranger(&self, from: NodeId, bytes: Bytes) {
        if let Some(frame) = Frame::parse(bytes).filter(|frame| frame.kind == Kind::Join) {
            self.heard_join(from, &frame.body);
        }
    }

    fn heard_join(&self, from: NodeId, address: &[u8]) {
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

    /// Whether the program of the node has the skill.
    pub fn has(&self, node: NodeId, skill: Skill) -> bool {
        let transport = self.transport.get();
        transport.is_some_and(|transport| transport.has(node, skill))
    }

    /// Asks every node that can be reached to let this one in.
    pub fn ask_to_join(&self, address: &str) {
        let others = self.other_nodes().into_iter();
        for node in others.filter(|node| self.has(*node, Skill::Joining)) {
            // One that is away is asked the next time.
            let _ = self.send(node, Kind::Join, StreamId(0), 0, address.as_bytes());
        }
    }

    /// The link to a node is there.
    pub fn went_up(&self, node: NodeId) {
        if let Some(service) = self.service.get().and_then(Weak::upgrade) {
            service.up(node);
        }
    }

    /// See [`Service::drained`].
    pub(crate) fn drained(&self) {
        if let Some(service) = self.service.get().and_then(Weak::upgrade) {
            service.drained();
        }
    }

    /// The link to a node broke.
    pub fn went_down(&self, node: NodeId) {
        self.expect_no_answers(node);
        if let Some(service) = self.service.get().and_then(Weak::upgrade) {
            service.down(node);
        }
    }

    /// The other end has hung up on its way to this node: what it said last may be lost, and what
    /// this node keeps for it is void.
    pub(crate) fn incoming_ended(&self, node: NodeId) {
        self.went_down(node);
        if self.is_up(node) {
            self.went_up(node);
        }
    }

    /// The other end speaks from here on. What it answered before, while this node reached it and it did
    /// not reach this one, is lost. What it says to the service first tells that one the same.
    pub(crate) fn incoming_began(&self, node: NodeId) {
        self.expect_no_answers(node);
    }

    /// How often frames may have been lost with a link.
    pub(crate) fn breaks(&self) -> u64 {
        self.breaks.load(Ordering::Relaxed)
    }

    fn expect_no_answers(&self, node: NodeId) {
        self.breaks.fetch_add(1, Ordering::Relaxed);
        let groups: Vec<_> = self.groups.read().values().cloned().collect();
        for group in groups.iter().filter_map(Weak::upgrade) {
            group.down(node);
        }
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub(crate) fn register(&self, group: StreamId, inbound: Weak<dyn Inbound>) {
        self.groups.write().insert(group, inbound);
    }

    pub(crate) fn send(
        &self,
        to: NodeId,
        kind: Kind,
        group: StreamId,
        number: u64,
        body: &[u8],
    ) -> bool {
        self.send_frame(to, Frame::write(kind, group, number, body))
    }

    pub(crate) fn send_frame(&self, to: NodeId, frame: Bytes) -> bool {
        let transport = self.transport.get();
        transport.is_some_and(|transport| transport.send(to, frame))
    }

    /// A number that no call of this node has or had.
    pub(crate) fn number(&self) -> u64 {
        self.numbers.draw()
    }

    /// Sends a frame and waits for the reply, for ever: the caller sets the limit.
    pub(crate) async fn call(
        self: &Arc<Self>,
        to: NodeId,
        kind: Kind,
        group: StreamId,
        body: &[u8],
    ) -> Result<Bytes, Unreachable> {
        let (number, answer) = self.expect(to)?;
        if !self.send(to, kind, group, number.0, body) {
            return Err(Unreachable(to));
        }
        answer.await.map_err(|_| Unreachable(to))
    }

    /// A call whose frames the caller sends itself.
    pub(crate) fn expect(
        self: &Arc<Self>,
        to: NodeId,
    ) -> Result<(Call, oneshot::Receiver<Bytes>), Unreachable> {
        let number = self.number();
        let (reply, answer) = oneshot::channel();
        let mut calls = self.calls.lock();
        if calls.len() >= CALLS_MAX {
            return Err(Unreachable(to));
        }
        calls.insert(number, reply);
        Ok((Call(number, Arc::clone(self)), answer))
    }
}

/// The number of a call; it is forgotten when this is dropped.
pub(crate) struct Call(pub(crate) u64, Arc<Links>);

impl Drop for Call {
    fn drop(&mut self) {
        self.1.calls.lock().remove(&self.0);
    }
}
