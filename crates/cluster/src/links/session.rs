//! Sessions: the messages between two processes, each delivered once and in order however often their
//! link breaks.
//!
//! A sender numbers its messages, keeps them until they are acknowledged, and repeats them on the next
//! connection. A session begins when the link comes up. It ends when the other process restarts, or
//! when the service of either node ends it. Both services learn of that before any message of the next
//! session, and it is the only way in which a message is lost.

mod state;

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;
use storage::LogStreamId;
use tokio::time::Instant;

use self::state::{Half, Reaction, Status};
use super::{Frame, LinkFrameKind, Links, Service};
use crate::group::NodeId;

/// A receiver acknowledges after this many bytes, and otherwise at its next tick.
const ACK_AFTER_BYTES: usize = 256 << 10;
/// How often an idle session sends its status, which keeps [`Links::peer_clock_ms`] exact.
const IDLE_STATUS_EVERY: Duration = Duration::from_secs(5);
/// Two clocks are assumed to drift apart by at most one part in this many.
const DRIFT_DIVISOR: u64 = 1_000;
/// The service's flow control keeps the unacknowledged bytes far below this. At the next tick beyond
/// it, the session ends. It has room for several messages of the largest size.
const UNACKED_BYTES_MAX: usize = 3 << 30;

/// Why a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionEnd {
    /// This node has ended it.
    Local,
    /// The other node has ended it, and is still the same process.
    Remote,
    /// The other node is another process now.
    Restart,
}

/// The sessions with all other nodes.
pub(super) struct Sessions {
    process: u64,
    /// Bounded by the number of nodes that have been members.
    by_node: RwLock<FxHashMap<NodeId, Arc<Session>>>,
}

impl Default for Sessions {
    fn default() -> Self {
        Self {
            process: state::random_id(),
            by_node: RwLock::default(),
        }
    }
}

#[derive(Default)]
struct Session {
    /// Held while the service is called, so that it sees beginnings, messages and ends in order.
    events: Mutex<()>,
    state: Mutex<SessionState>,
}

#[derive(Default)]
struct SessionState {
    is_open: bool,
    half: Half,
    has_incoming_stream: bool,
    status_sent_at: Option<Instant>,
    peer_clock: Option<ClockReading>,
}

/// What another process's clock showed, at the latest when this one's showed `own_ms`.
#[derive(Clone, Copy)]
struct ClockReading {
    process: u64,
    peer_ms: u64,
    own_ms: u64,
}

impl ClockReading {
    /// Returns the least that the other clock shows now.
    fn at(self, own_ms: u64) -> u64 {
        let elapsed_ms = own_ms.saturating_sub(self.own_ms);
        self.peer_ms + elapsed_ms - elapsed_ms / DRIFT_DIVISOR
    }
}

impl Sessions {
    fn of(&self, node: NodeId) -> Arc<Session> {
        let known = self.by_node.read().get(&node).cloned();
        known.unwrap_or_else(|| Arc::clone(self.by_node.write().entry(node).or_default()))
    }
}

impl Links {
    /// Returns whether this node has a session with the node. Its link may be down.
    pub fn has_session(&self, node: NodeId) -> bool {
        self.sessions.of(node).state.lock().is_open
    }

    /// Returns whether frames currently pass in both directions between this node and the other.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.is_responsive(node) && self.sessions.of(node).state.lock().has_incoming_stream
    }

    /// Sends a message to the service of another node. It arrives unless the session ends. Returns
    /// false if there is no session.
    pub fn session_message(&self, to: NodeId, message: &[u8]) -> bool {
        self.write_session_message(to, message.len(), |frame| frame.extend_from_slice(message))
    }

    /// Like [`Links::session_message`], for a message of about `bytes` bytes that `write` appends
    /// directly to its frame.
    pub fn write_session_message(
        &self,
        to: NodeId,
        bytes: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        let mut frame = Frame::begin(LinkFrameKind::SessionMessage, LogStreamId(0), 0, bytes);
        write(&mut frame);
        let session = self.sessions.of(to);
        let mut state = session.state.lock();
        if !state.is_open {
            return false;
        }
        if let Some(frame) = state.half.push(frame) {
            // If the link is down, the frame is repeated when it comes up.
            self.send_frame(to, frame);
        }
        true
    }

    /// Returns the bytes that wait to be written to the node.
    pub fn waiting_bytes(&self, node: NodeId) -> usize {
        match self.transport.get() {
            Some(transport) if transport.is_up(node) => transport.waiting_bytes(node),
            _ => self.sessions.of(node).state.lock().half.unacked_bytes(),
        }
    }

    /// Ends the session with the node, and drops the messages that it has not acknowledged. Must not
    /// be called by the [`Service`] while it handles a message or an event.
    pub fn end_session(&self, node: NodeId) {
        let session = self.sessions.of(node);
        let _in_order = session.events.lock();
        self.close(node, &session, SessionEnd::Local);
        if self.is_up(node) {
            self.open(node, &session);
        }
    }

    /// Acknowledges what has arrived. Call it several times a second.
    pub fn tick_sessions(&self) {
        for node in self.other_nodes() {
            let session = self.sessions.of(node);
            let mut state = session.state.lock();
            let is_recent = |at: Instant| at.elapsed() < IDLE_STATUS_EVERY;
            if state.half.unreported_bytes() > 0 || !state.status_sent_at.is_some_and(is_recent) {
                self.send_status(node, &mut state);
            }
            if state.half.unacked_bytes() > UNACKED_BYTES_MAX {
                drop(state);
                tracing::error!(
                    node = node.0,
                    "ended the session with a node: over {UNACKED_BYTES_MAX} bytes wait for it"
                );
                self.end_session(node);
            }
        }
    }

    /// Returns this node's monotonic clock.
    pub fn clock_ms(&self) -> u64 {
        self.started_at.elapsed().as_millis() as u64
    }

    /// Returns the least that [`Links::clock_ms`] is on the other node now. It is exact to within the
    /// shortest time that a frame from there has recently taken.
    pub fn peer_clock_ms(&self, node: NodeId) -> Option<u64> {
        let reading = self.sessions.of(node).state.lock().peer_clock?;
        Some(reading.at(self.clock_ms()))
    }

    /// Continues the session on a link that has come up, or begins one.
    pub(super) fn resume_session(&self, node: NodeId) {
        let session = self.sessions.of(node);
        let _in_order = session.events.lock();
        let mut state = session.state.lock();
        if state.is_open {
            return self.repeat(node, &mut state);
        }
        drop(state);
        self.open(node, &session);
    }

    pub(super) fn set_has_incoming_stream(&self, node: NodeId, has_stream: bool) {
        self.sessions.of(node).state.lock().has_incoming_stream = has_stream;
        if let Some(transport) = self.transport.get().filter(|_| has_stream) {
            transport.dial_now(node);
        }
    }

    pub(super) fn on_session_message(&self, from: NodeId, frame: Frame) {
        let session = self.sessions.of(from);
        let _in_order = session.events.lock();
        let mut state = session.state.lock();
        if !state.half.accept(frame.number, frame.body.len()) {
            return;
        }
        if state.half.unreported_bytes() >= ACK_AFTER_BYTES {
            self.send_status(from, &mut state);
        }
        drop(state);
        self.notify(|service| service.message(from, frame.body));
    }

    pub(super) fn on_session_status(&self, from: NodeId, body: &[u8]) {
        let Some(status) = Status::read(body) else {
            tracing::error!(node = from.0, "failed to decode the status of a session");
            return;
        };
        let session = self.sessions.of(from);
        let _in_order = session.events.lock();
        loop {
            let mut state = session.state.lock();
            self.read_clock(&mut state, &status);
            match state.half.on_status(&status) {
                Reaction::Nothing => return,
                Reaction::SendStatus => return self.send_status(from, &mut state),
                Reaction::Paired => return self.repeat(from, &mut state),
                Reaction::Ended { has_restarted } => {
                    drop(state);
                    let cause = if has_restarted {
                        SessionEnd::Restart
                    } else {
                        SessionEnd::Remote
                    };
                    self.close(from, &session, cause);
                    if self.is_up(from) {
                        self.open(from, &session);
                    }
                }
            }
        }
    }

    /// Keeps the reading that was delayed least.
    fn read_clock(&self, state: &mut SessionState, status: &Status) {
        let own_ms = self.clock_ms();
        let is_better = |known: ClockReading| {
            known.process == status.process && known.at(own_ms) > status.clock_ms
        };
        if !state.peer_clock.is_some_and(is_better) {
            state.peer_clock = Some(ClockReading {
                process: status.process,
                peer_ms: status.clock_ms,
                own_ms,
            });
        }
    }

    /// The caller holds `events`.
    fn open(&self, node: NodeId, session: &Session) {
        let mut state = session.state.lock();
        state.is_open = true;
        self.send_status(node, &mut state);
        drop(state);
        self.notify(|service| service.session_began(node));
    }

    /// The caller holds `events`.
    fn close(&self, node: NodeId, session: &Session, cause: SessionEnd) {
        let mut state = session.state.lock();
        if std::mem::take(&mut state.is_open) {
            state.half = Half::default();
            drop(state);
            self.notify(|service| service.session_ended(node, cause));
        }
    }

    /// A half is paired only after it has sent its status, so one that is not open is never paired.
    fn send_status(&self, to: NodeId, state: &mut SessionState) {
        if state.is_open {
            state.status_sent_at = Some(Instant::now());
            let status = state.half.report(self.sessions.process, self.clock_ms());
            // If the link is down, another is sent when it comes up.
            self.send(
                to,
                LinkFrameKind::SessionStatus,
                LogStreamId(0),
                0,
                &status.write(),
            );
        }
    }

    fn repeat(&self, to: NodeId, state: &mut SessionState) {
        self.send_status(to, state);
        for frame in state.half.to_repeat() {
            self.send_frame(to, frame.clone());
        }
    }

    pub(super) fn notify(&self, event: impl FnOnce(&dyn Service)) {
        if let Some(service) = self.service.get().and_then(Weak::upgrade) {
            event(&*service);
        }
    }
}
