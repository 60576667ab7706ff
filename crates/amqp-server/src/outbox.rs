//! A connection's way out: frames are encoded straight into the buffer that the writer sends.
//!
//! Everybody who has something to say to the client (the broker's deliveries and confirms, the
//! connection's replies) appends under one short lock; nobody waits. Knows bounds,
//! not the socket.

use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use amqp::protocol::AMQPClass;
use amqp::{BasicGetOk, FrameEncoder, HEARTBEAT_FRAME, encode_method};
use broker::{Fillable, MessageView, OUTBOX_MARK, Outbox, Outgoing, Sent};
use bytes::Buf;
use parking_lot::Mutex;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::low_water::{LowWater, MUCH_BYTES};
use crate::outgoing;
use crate::write_buffer::OutBuffer;

/// Waiting bytes from which the connection is not read: the broker stops dispatching at its own
/// mark far below, so what piles up here answers what the client sends without reading.
pub(crate) const OUTBOX_PAUSE_BYTES: usize = 64 << 20;

/// Waiting bytes above which the client counts as one that never reads, and is dropped. The
/// bound is exceeded by no more than what one push carries.
pub(crate) const OUTBOX_BYTES_MAX: usize = 128 << 20;

/// Up to so many bytes are written by the thread that ends a turn; more are worth a writer's wake-up.
const WRITTEN_AT_ONCE_BYTES_MAX: usize = 128 << 10;

/// More are written behind the other outboxes of the turn.
const BULKY_BYTES: usize = 4 << 10;

/// Most slices of one such write.
const SLICES_MAX: usize = 16;

/// The socket without its writer.
#[derive(Debug)]
struct Direct {
    this: Weak<FrameOutbox>,
    /// The writer's: it is gone with it.
    socket: Weak<OwnedWriteHalf>,
}

/// What waits to be written.
#[derive(Debug, Default)]
struct State {
    waiting: OutBuffer,
    /// Bytes that the writer took and has not written yet.
    in_flight: usize,
    written_total: u64,
    writes: u64,
    /// The broker was told of a full outbox and waits to hear that it is drained.
    over_mark: bool,
    /// The broker's pushes are not wanted any more: a close was said.
    sealed: bool,
    /// Nothing more will be appended; the writer ends when all is written.
    ended: bool,
    error: Option<io::Error>,
    overfull: bool,
    /// The reader rests until something is.
    is_awaited: bool,
}

impl State {
    fn bytes(&self) -> usize {
        self.waiting.remaining() + self.in_flight
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct FrameOutbox {
    encoder: FrameEncoder,
    state: Mutex<State>,
    filled: Notify,
    eased: Notify,
    /// How often something was appended. Written under the lock.
    said: AtomicU64,
    spoke: Notify,
    lost: CancellationToken,
    /// Where the socket is not encrypted.
    direct: OnceLock<Direct>,
}

/// Why an outbox cannot be written any more.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Loss {
    /// The socket failed.
    #[error("socket error: {0}")]
    Socket(io::Error),
    /// More than [`OUTBOX_BYTES_MAX`] wait.
    #[error(
        "client is not reading from its socket: more than {OUTBOX_BYTES_MAX} bytes are waiting to be written"
    )]
    Overfull,
}

impl FrameOutbox {
    /// `frame_max` as negotiated, in bytes.
    pub(crate) fn new(frame_max: u32) -> Self {
        Self {
            encoder: FrameEncoder::new(frame_max),
            state: Mutex::default(),
            filled: Notify::new(),
            eased: Notify::new(),
            said: AtomicU64::new(0),
            spoke: Notify::new(),
            lost: CancellationToken::new(),
            direct: OnceLock::new(),
        }
    }

    /// From here on small things may be written to the writer's socket by whoever said them.
    pub(crate) fn write_directly(self: &Arc<Self>, socket: Weak<OwnedWriteHalf>) {
        let this = Arc::downgrade(self);
        // Set once, when the connection opens.
        let _ = self.direct.set(Direct { this, socket });
    }

    /// Appends what `write` says; answers the bytes that wait.
    fn append(&self, write: impl FnOnce(&mut State)) -> usize {
        let mut state = self.state.lock();
        if state.ended || state.overfull || state.error.is_some() {
            return 0;
        }
        if state.bytes() > OUTBOX_BYTES_MAX {
            state.overfull = true;
            state.waiting.release();
            self.lost.cancel();
            return 0;
        }
        let before = state.waiting.remaining();
        write(&mut state);
        self.said.store(self.said() + 1, Ordering::Release);
        let is_awaited = std::mem::take(&mut state.is_awaited);
        let bytes = state.bytes();
        state.over_mark |= bytes >= OUTBOX_MARK;
        let waiting = state.waiting.remaining();
        drop(state);
        if is_awaited {
            self.spoke.notify_one();
        }
        let is_small = waiting <= WRITTEN_AT_ONCE_BYTES_MAX;
        let has_grown = before <= WRITTEN_AT_ONCE_BYTES_MAX && !is_small;
        if has_grown || before == 0 && waiting > 0 && !self.is_left_to_turn() {
            self.filled.notify_one();
        }
        bytes
    }

    fn is_left_to_turn(&self) -> bool {
        self.direct.get().is_some_and(|direct| {
            let this = || -> Option<Arc<dyn Fillable>> { Some(direct.this.upgrade()?) };
            broker::is_left_to_turn(this)
        })
    }

    /// Appends a method frame.
    pub(crate) fn reply(&self, channel: u16, method: &AMQPClass) {
        self.append(|state| encode_method(state.waiting.small(), channel, method));
    }

    /// Appends a method frame and drops whatever the broker pushes afterwards; for closes.
    pub(crate) fn last_words(&self, method: &AMQPClass) {
        self.append(|state| {
            encode_method(state.waiting.small(), 0, method);
            state.sealed = true;
        });
    }

    /// Appends the answer to basic.get.
    pub(crate) fn get_ok(
        &self,
        channel: u16,
        get_ok: &BasicGetOk<&[u8]>,
        message: &MessageView<'_>,
    ) {
        self.append(|state| {
            outgoing::encode_get_ok(&self.encoder, &mut state.waiting, channel, get_ok, message);
        });
    }

    /// Appends a heartbeat.
    pub(crate) fn push_heartbeat(&self) {
        self.append(|state| state.waiting.small().extend_from_slice(&HEARTBEAT_FRAME));
    }

    /// Nothing more is said; the writer ends when what waits is written.
    pub(crate) fn end(&self) {
        self.state.lock().ended = true;
        self.filled.notify_one();
    }

    // --- The writer's side. ---

    /// Waits for something to write. False when the outbox has ended and is empty. Cancelling the
    /// wait loses nothing.
    pub(crate) async fn filled(&self) -> bool {
        loop {
            {
                let state = self.state.lock();
                if state.waiting.has_remaining() {
                    return true;
                }
                if state.ended || state.overfull {
                    return false;
                }
            }
            self.filled.notified().await;
        }
    }

    /// Gives memory back if nothing waits.
    pub(crate) fn rest(&self) {
        let mut state = self.state.lock();
        if !state.waiting.has_remaining() {
            state.waiting.release();
        }
    }

    /// Exchanges the filled buffer for an empty one.
    pub(crate) fn swap(&self, empty: &mut OutBuffer) {
        let mut state = self.state.lock();
        std::mem::swap(&mut state.waiting, empty);
        state.in_flight = empty.remaining();
    }

    /// `count` bytes have left. True when the broker should hear that there is room again.
    pub(crate) fn wrote(&self, count: usize) -> bool {
        let mut state = self.state.lock();
        state.in_flight = state.in_flight.saturating_sub(count);
        state.written_total += count as u64;
        state.writes += 1;
        let bytes = state.bytes();
        let drained = state.over_mark && bytes < OUTBOX_MARK / 2;
        if drained {
            state.over_mark = false;
        }
        drop(state);
        if bytes < OUTBOX_PAUSE_BYTES / 2 {
            self.eased.notify_one();
        }
        drained
    }

    /// The socket failed.
    pub(crate) fn fail(&self, error: io::Error) {
        let mut state = self.state.lock();
        state.error.get_or_insert(error);
        state.waiting.release();
        state.in_flight = 0;
        drop(state);
        self.lost.cancel();
    }

    // --- The reader's side. ---

    /// Whether so much waits that the client is not read.
    pub(crate) fn must_pause(&self) -> bool {
        self.state.lock().bytes() >= OUTBOX_PAUSE_BYTES
    }

    /// Returns once waiting bytes fell under half of [`OUTBOX_PAUSE_BYTES`].
    pub(crate) async fn eased(&self) {
        loop {
            if self.state.lock().bytes() < OUTBOX_PAUSE_BYTES / 2 {
                return;
            }
            self.eased.notified().await;
        }
    }

    /// How often something was said so far.
    pub(crate) fn said(&self) -> u64 {
        self.said.load(Ordering::Acquire)
    }

    /// While it lives, the socket wakes its reader for so many bytes only. None where it is encrypted.
    pub(crate) fn low_water(&self, bytes: usize) -> Option<LowWater> {
        Some(LowWater::raised(
            self.direct.get()?.socket.upgrade()?,
            bytes,
        ))
    }

    /// Returns once more than so often something was said. Until then the socket wakes nobody for little.
    pub(crate) async fn says_more(&self, than: u64) {
        let _low_water = self.low_water(MUCH_BYTES);
        loop {
            let spoke = self.spoke.notified();
            {
                let mut state = self.state.lock();
                if self.said() != than {
                    return;
                }
                state.is_awaited = true;
            }
            spoke.await;
        }
    }

    /// Bytes written so far; tells progress.
    pub(crate) fn written_total(&self) -> u64 {
        self.state.lock().written_total
    }

    /// Returns once nothing can be written any more.
    pub(crate) async fn lost(&self) {
        self.lost.cancelled().await;
    }

    /// Why nothing can be written any more.
    pub(crate) fn loss(&self) -> Loss {
        match self.state.lock().error.take() {
            Some(error) => Loss::Socket(error),
            None => Loss::Overfull,
        }
    }
}

impl Fillable for FrameOutbox {
    /// Under the lock, which nobody else wants for long: the write does not wait.
    fn write_now(&self) {
        let socket = self.direct.get().and_then(|direct| direct.socket.upgrade());
        let mut state = self.state.lock();
        // What the writer has goes first, and it looks again behind it.
        let may_write = state.in_flight == 0 && !state.over_mark;
        if let Some(socket) = socket.filter(|_| may_write) {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = state.waiting.chunks_vectored(&mut slices);
            // The writer finds out what is wrong with a socket.
            let written = socket.try_write_vectored(&slices[..count]).unwrap_or(0);
            state.waiting.advance(written);
            state.written_total += written as u64;
            state.writes += u64::from(written > 0);
        }
        if state.waiting.has_remaining() {
            drop(state);
            self.wake_writer();
            return;
        }
        state.waiting.clear();
    }

    fn is_bulky(&self) -> bool {
        self.state.lock().waiting.remaining() > BULKY_BYTES
    }

    fn wake_writer(&self) {
        self.filled.notify_one();
    }
}

impl Outbox for FrameOutbox {
    fn sent(&self) -> Sent {
        let state = self.state.lock();
        Sent {
            octets: state.written_total,
            writes: state.writes,
            pending_octets: state.bytes() as u64,
        }
    }

    fn push(&self, channel: u16, out: &[Outgoing<'_>]) -> usize {
        self.append(|state| {
            if !state.sealed {
                outgoing::encode_all(&self.encoder, &mut state.waiting, channel, out);
            }
        })
    }
}

#[cfg(test)]
mod tests;
