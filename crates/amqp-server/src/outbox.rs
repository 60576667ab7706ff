//! The outbox of a connection: the buffer of encoded frames that are waiting to be written.
//!
//! The broker appends deliveries and confirms, and the reader task appends replies. Frames are
//! encoded directly into the buffer under one short lock, and appending never waits for the socket.
//! The writer task swaps the buffer for an empty one and writes it.
//!
//! On a connection without TLS, small output that is appended during a turn is written *directly*
//! by the thread that ends the turn, which saves waking the writer task. A direct write happens
//! under the lock and only if the writer task has no bytes in flight, so frames stay in order.
//!
//! # Backpressure
//!
//! Because appending never waits, two thresholds on the unwritten bytes bound the buffer:
//!
//! 1. At [`OUTBOX_HIGH_WATER`], the broker stops dispatching deliveries to the connection. It is notified
//!    when the outbox has drained to half of that. A full socket has the same effect, until all
//!    that waited for it is written.
//! 2. At [`OUTBOX_PAUSE_BYTES`], the reader task stops reading, so the client cannot cause further
//!    replies. It resumes at half of that. While the in-flight budget is scarce, it also stops when
//!    the replies in memory exceed [`EXEMPT_BYTES`].
//!
//! No size ends a connection, because each of its consumers may be sent a message of the largest size.
//! The reader task drops a client to which nothing can be written during such a pause.

use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use amqp::protocol::AMQPClass;
use amqp::{BasicGetOk, FrameEncoder, HEARTBEAT_FRAME, encode_method};
use broker::{
    BufferCharge, InlineFlush, MessageView, OUTBOX_HIGH_WATER, Outbox, OutboxStats, Outgoing,
};
use broker_core::ConsumerTag;
use bytes::Buf;
use parking_lot::Mutex;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::low_water::{LowWaterGuard, READ_DELAY_LOW_WATER_BYTES};
use crate::outgoing;
use crate::write_buffer::WriteBuffer;

/// The number of unwritten bytes at which the connection is no longer read. The broker stops
/// deliveries far below this, so the excess consists of large messages, or of replies to a client that
/// sends but does not read.
pub(crate) const OUTBOX_PAUSE_BYTES: usize = 64 << 20;

/// What an outbox may hold without a charge.
pub(crate) const EXEMPT_BYTES: usize = broker_core::flow::IN_FLIGHT_EXEMPT_BYTES as usize;

/// The most bytes that the thread ending a turn writes directly. More are worth waking the writer
/// task for.
const DIRECT_WRITE_BYTES_MAX: usize = 128 << 10;

/// An outbox with more bytes than this is written after the other outboxes of the turn.
const BULKY_BYTES: usize = 4 << 10;

/// The most slices in one direct write.
const SLICES_MAX: usize = 16;

/// See [`FrameOutbox::defer_reply`].
#[derive(Debug)]
struct DeferredReply {
    channel: u16,
    consumer: Option<ConsumerTag>,
    method: AMQPClass,
}

impl DeferredReply {
    #[cold]
    fn must_precede(&self, channel: u16, out: &[Outgoing<'_>]) -> bool {
        let is_for_consumer = |outgoing: &Outgoing<'_>| match outgoing {
            Outgoing::Deliver { consumer_tag, .. } | Outgoing::CancelConsumer { consumer_tag } => {
                let consumer = self.consumer.as_ref();
                consumer.is_none_or(|tag| tag.as_str() == *consumer_tag)
            }
            _ => false,
        };
        channel == self.channel && out.iter().any(is_for_consumer)
    }
}

/// The state behind the outbox's lock.
#[derive(Debug, Default)]
struct OutboxState {
    buffer: WriteBuffer,
    /// For the capacity of `buffer` while it is empty. A handshake has none.
    charge: Option<BufferCharge>,
    /// The bytes that the writer task has taken but not yet written.
    in_flight: usize,
    /// The part of what it has taken that is in memory. It is freed only as a whole.
    taken: usize,
    /// The bytes of `buffer` and of `taken` that are no deliveries: returns, confirms and methods.
    buffered_replies: usize,
    taken_replies: usize,
    is_socket_full: bool,
    /// Whether the broker has asked for the held bytes, and must be notified when some are freed.
    is_watched: bool,
    written_total: u64,
    writes: u64,
    /// Whether the outbox has reached `OUTBOX_HIGH_WATER`, so the broker must be notified when it drains.
    over_high_water: bool,
    /// Whether a final close frame was appended. Later pushes from the broker are dropped.
    sealed: bool,
    /// Whether appending has ended. The writer task exits once everything is written.
    ended: bool,
    error: Option<io::Error>,
    /// Whether the reader task is delaying its next read until something is appended.
    is_reader_waiting: bool,
    /// There is at most one, because the reader task handles one method at a time.
    deferred_reply: Option<Box<DeferredReply>>,
}

impl OutboxState {
    fn unwritten_bytes(&self) -> usize {
        self.buffer.remaining() + self.in_flight
    }

    fn keep_or_release_buffer(&mut self) {
        if let Some(charge) = &mut self.charge {
            self.buffer.keep_or_release(charge);
        }
    }

    fn has_many_replies(&self) -> bool {
        self.buffered_replies + self.taken_replies > EXEMPT_BYTES
    }

    fn append_replies(&mut self, write: impl FnOnce(&mut WriteBuffer)) {
        let before = self.buffer.remaining();
        write(&mut self.buffer);
        self.buffered_replies += self.buffer.remaining() - before;
    }

    #[cold]
    fn append_deferred_reply(&mut self) {
        if let Some(reply) = self.deferred_reply.take().filter(|_| !self.sealed) {
            self.append_replies(|buffer| {
                encode_method(buffer.inline(), reply.channel, &reply.method)
            });
        }
    }
}

/// A connection's outbox. The module documentation describes how it works.
#[derive(Debug)]
pub(crate) struct FrameOutbox {
    encoder: FrameEncoder,
    state: Mutex<OutboxState>,
    filled: Notify,
    below_pause_limit: Notify,
    /// The number of appends so far. It is only written under the lock.
    append_count: AtomicU64,
    appended: Notify,
    failed: CancellationToken,
    /// The writer task owns the socket, so this reference is dead once the connection has ended.
    socket: OnceLock<Weak<OwnedWriteHalf>>,
    /// This outbox, if it may be written without the writer task. It is never set for a TLS
    /// connection, because a direct write would not be encrypted.
    direct: OnceLock<Weak<Self>>,
}

impl FrameOutbox {
    /// `frame_max` is the negotiated frame size in bytes.
    pub(crate) fn new(frame_max: u32) -> Self {
        Self {
            encoder: FrameEncoder::new(frame_max),
            state: Mutex::default(),
            filled: Notify::new(),
            below_pause_limit: Notify::new(),
            append_count: AtomicU64::new(0),
            appended: Notify::new(),
            failed: CancellationToken::new(),
            socket: OnceLock::new(),
            direct: OnceLock::new(),
        }
    }

    /// Lets the outbox set the low-water mark of `socket`. Unless that is encrypted, the threads that
    /// append small output also write it directly. Call it once, when the connection opens.
    pub(crate) fn attach_socket(
        self: &Arc<Self>,
        socket: Weak<OwnedWriteHalf>,
        is_encrypted: bool,
    ) {
        let _ = self.socket.set(socket);
        if !is_encrypted {
            let _ = self.direct.set(Arc::downgrade(self));
        }
    }

    /// Makes the empty buffer count in a pool from now on.
    pub(crate) fn set_charge(&self, charge: BufferCharge) {
        self.state.lock().charge = Some(charge);
    }

    /// Calls `write` to append frames, and returns the result of [`Outbox::push`]. Does nothing and
    /// returns 0 if the outbox has ended or failed.
    fn append(&self, write: impl FnOnce(&mut OutboxState)) -> usize {
        let mut state = self.state.lock();
        if state.ended || state.error.is_some() {
            return 0;
        }
        let before = state.buffer.remaining();
        write(&mut state);
        self.append_count
            .store(self.append_count() + 1, Ordering::Release);
        let is_awaited = std::mem::take(&mut state.is_reader_waiting);
        let mut bytes = state.unwritten_bytes();
        if state.is_socket_full {
            bytes += OUTBOX_HIGH_WATER + 1;
        }
        state.over_high_water |= bytes >= OUTBOX_HIGH_WATER;
        let waiting = state.buffer.remaining();
        drop(state);
        if is_awaited {
            self.appended.notify_one();
        }
        let is_small = waiting <= DIRECT_WRITE_BYTES_MAX;
        let has_grown = before <= DIRECT_WRITE_BYTES_MAX && !is_small;
        if has_grown || before == 0 && waiting > 0 && !self.defer_write_to_end_of_turn() {
            self.filled.notify_one();
        }
        bytes
    }

    fn defer_write_to_end_of_turn(&self) -> bool {
        self.direct.get().is_some_and(|direct| {
            let this = || -> Option<Arc<dyn InlineFlush>> { Some(direct.upgrade()?) };
            broker::defer_flush(this)
        })
    }

    /// Appends a method frame.
    pub(crate) fn reply(&self, channel: u16, method: &AMQPClass) {
        self.append(|state| {
            state.append_replies(|buffer| encode_method(buffer.inline(), channel, method))
        });
    }

    /// Keeps the reply to a method that starts deliveries to one consumer, or with `None` to all of the
    /// channel's. It is appended before the first of them, or by [`Self::send_deferred_reply`].
    ///
    /// The reply must precede those deliveries. But if it were sent before the queue had resumed the
    /// consumer, a message that is published in response could pass that consumer over.
    pub(crate) fn defer_reply(
        &self,
        channel: u16,
        consumer: Option<ConsumerTag>,
        method: AMQPClass,
    ) {
        let reply = Box::new(DeferredReply {
            channel,
            consumer,
            method,
        });
        self.state.lock().deferred_reply = Some(reply);
    }

    /// Appends the deferred reply, unless a delivery has done so.
    pub(crate) fn send_deferred_reply(&self) {
        self.append(OutboxState::append_deferred_reply);
    }

    /// Appends `connection.close` or `close-ok`, and drops all later pushes from the broker.
    pub(crate) fn send_close(&self, method: &AMQPClass) {
        self.append(|state| {
            encode_method(state.buffer.inline(), 0, method);
            state.sealed = true;
        });
    }

    /// Appends `basic.get-ok` and its content. Returns the number of unwritten bytes.
    pub(crate) fn get_ok(
        &self,
        channel: u16,
        get_ok: &BasicGetOk<&[u8]>,
        message: &MessageView<'_>,
    ) -> usize {
        self.append(|state| {
            outgoing::encode_get_ok(&self.encoder, &mut state.buffer, channel, get_ok, message);
        })
    }

    /// Appends a heartbeat.
    pub(crate) fn push_heartbeat(&self) {
        self.append(|state| state.buffer.inline().extend_from_slice(&HEARTBEAT_FRAME));
    }

    /// Ends the outbox. The writer task exits once the remaining bytes are written.
    pub(crate) fn end(&self) {
        self.state.lock().ended = true;
        self.filled.notify_one();
    }

    // --- Called by the writer task. ---

    /// Waits until there is something to write. Returns `false` if the outbox is empty and has
    /// ended. This method is cancel safe.
    pub(crate) async fn wait_for_output(&self) -> bool {
        loop {
            {
                let state = self.state.lock();
                if state.buffer.has_remaining() {
                    return true;
                }
                if state.ended {
                    return false;
                }
            }
            self.filled.notified().await;
        }
    }

    /// Frees the buffer if it is empty.
    pub(crate) fn release_memory(&self) {
        let mut state = self.state.lock();
        if !state.buffer.has_remaining() {
            state.buffer.release();
            state.charge.iter_mut().for_each(|charge| charge.set(0));
        }
    }

    /// Stops deliveries until all that the writer task has taken is written, and frees the capacity that
    /// the buffer does not use.
    pub(crate) fn record_full_socket(&self) {
        // A reader that has paused for scarce memory checks that again.
        self.below_pause_limit.notify_one();
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.is_socket_full, true) {
            state.buffer.shrink_to_fit();
        }
    }

    /// Exchanges the filled buffer for an empty one.
    pub(crate) fn swap(&self, empty: &mut WriteBuffer) {
        let mut state = self.state.lock();
        std::mem::swap(&mut state.buffer, empty);
        state.keep_or_release_buffer();
        state.in_flight += empty.remaining();
        state.taken += empty.remaining();
        state.taken_replies += std::mem::take(&mut state.buffered_replies);
    }

    /// Records that all that was taken is written or on disk. Returns `true` if the broker must be
    /// notified.
    pub(crate) fn record_cleared(&self) -> bool {
        let mut state = self.state.lock();
        if state.has_many_replies() {
            self.below_pause_limit.notify_one();
        }
        (state.taken, state.taken_replies) = (0, 0);
        std::mem::take(&mut state.is_watched)
    }

    /// Records that `count` bytes were written. Returns `true` if the broker must be notified that
    /// the outbox has drained.
    pub(crate) fn record_write(&self, count: usize) -> bool {
        let mut state = self.state.lock();
        state.in_flight = state.in_flight.saturating_sub(count);
        state.written_total += count as u64;
        state.writes += u64::from(count > 0);
        let bytes = state.unwritten_bytes();
        state.is_socket_full &= state.in_flight > 0;
        let drained =
            state.over_high_water && !state.is_socket_full && bytes < OUTBOX_HIGH_WATER / 2;
        if drained {
            state.over_high_water = false;
        }
        drop(state);
        if count > 0 && bytes < OUTBOX_PAUSE_BYTES / 2 {
            self.below_pause_limit.notify_one();
        }
        drained
    }

    /// Records a socket error and discards the unwritten bytes.
    pub(crate) fn fail(&self, error: io::Error) {
        let mut state = self.state.lock();
        state.error.get_or_insert(error);
        state.buffer.release();
        (state.in_flight, state.taken) = (0, 0);
        drop(state);
        self.failed.cancel();
    }

    // --- Called by the reader task. ---

    /// Returns whether so much is unwritten that the client must not be read. `charge` charges the
    /// outbox, and returns whether memory is scarce.
    pub(crate) fn must_pause(&self, charge: impl FnOnce() -> bool) -> bool {
        self.exceeds(OUTBOX_PAUSE_BYTES, charge)
    }

    /// Waits until the client may be read again after [`Self::must_pause`].
    pub(crate) async fn wait_until_drained(&self, charge: impl Fn() -> bool) {
        while self.exceeds(OUTBOX_PAUSE_BYTES / 2, &charge) {
            self.below_pause_limit.notified().await;
        }
    }

    fn exceeds(&self, limit: usize, charge: impl FnOnce() -> bool) -> bool {
        let state = self.state.lock();
        let (bytes, has_many_replies) = (state.unwritten_bytes(), state.has_many_replies());
        drop(state);
        has_many_replies && charge() || bytes >= limit
    }

    /// Returns the number of appends so far.
    pub(crate) fn append_count(&self) -> u64 {
        self.append_count.load(Ordering::Acquire)
    }

    /// Raises the socket's low-water mark to `bytes` until the guard is dropped. Returns `None`
    /// without a socket.
    pub(crate) fn low_water(&self, bytes: usize) -> Option<LowWaterGuard> {
        Some(LowWaterGuard::raised(self.socket.get()?.upgrade()?, bytes))
    }

    /// Waits until the number of appends exceeds `known_count`. The socket's low-water mark is raised
    /// meanwhile, so that small input causes no wake-ups.
    pub(crate) async fn wait_for_append(&self, known_count: u64) {
        let _low_water = self.low_water(READ_DELAY_LOW_WATER_BYTES);
        loop {
            let appended = self.appended.notified();
            {
                let mut state = self.state.lock();
                if self.append_count() != known_count {
                    return;
                }
                state.is_reader_waiting = true;
            }
            appended.await;
        }
    }

    /// Returns the total number of bytes written, which is used to detect progress.
    pub(crate) fn written_total(&self) -> u64 {
        self.state.lock().written_total
    }

    /// Waits until the outbox can no longer be written.
    pub(crate) async fn wait_for_failure(&self) {
        self.failed.cancelled().await;
    }

    /// Returns why the outbox can no longer be written.
    pub(crate) fn failure(&self) -> String {
        match &self.state.lock().error {
            Some(error) => format!("socket error: {error}"),
            None => "socket error".to_owned(),
        }
    }
}

impl InlineFlush for FrameOutbox {
    /// Writes while holding the lock. The write is non-blocking, so the lock is not held for long.
    fn flush_now(&self) {
        let socket = self
            .direct
            .get()
            .and(self.socket.get())
            .and_then(Weak::upgrade);
        let mut state = self.state.lock();
        // Bytes that the writer task has taken must go first. It checks the outbox again
        // afterwards. Only the writer task notifies the broker.
        let may_write = state.in_flight == 0 && !state.over_high_water && !state.is_watched;
        if let Some(socket) = socket.filter(|_| may_write) {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = state.buffer.chunks_vectored(&mut slices);
            // Errors are ignored here. The writer task will retry the write and report them.
            let written = match &slices[..count] {
                // The kernel has a shorter path for `send` than for `writev`.
                [only] => socket.try_write(only),
                several => socket.try_write_vectored(several),
            };
            let written = written.unwrap_or(0);
            state.buffer.advance(written);
            state.written_total += written as u64;
            state.writes += u64::from(written > 0);
        }
        if state.buffer.has_remaining() {
            drop(state);
            self.wake_writer();
            return;
        }
        state.buffer.clear();
        state.keep_or_release_buffer();
        if state.has_many_replies() {
            // The reader may have seen them, and the writer task will not run.
            self.below_pause_limit.notify_one();
        }
        state.buffered_replies = 0;
    }

    fn is_large(&self) -> bool {
        self.state.lock().buffer.remaining() > BULKY_BYTES
    }

    fn wake_writer(&self) {
        self.filled.notify_one();
    }
}

impl Outbox for FrameOutbox {
    fn sent(&self) -> OutboxStats {
        let state = self.state.lock();
        OutboxStats {
            bytes: state.written_total,
            writes: state.writes,
            pending_bytes: state.unwritten_bytes() as u64,
        }
    }

    fn held_bytes(&self) -> usize {
        let mut state = self.state.lock();
        let bytes = state.buffer.remaining() + state.taken;
        state.is_watched |= bytes > 0;
        bytes
    }

    fn disconnect(&self, why: &str) {
        self.fail(io::Error::other(why.to_owned()));
    }

    fn push(&self, channel: u16, out: &[Outgoing<'_>]) -> usize {
        self.append(|state| {
            if let Some(reply) = &state.deferred_reply
                && reply.must_precede(channel, out)
            {
                state.append_deferred_reply();
            }
            let encode = |buffer: &mut _| outgoing::encode_all(&self.encoder, buffer, channel, out);
            match out.first() {
                _ if state.sealed => {}
                Some(Outgoing::Deliver { .. }) => encode(&mut state.buffer),
                _ => state.append_replies(encode),
            }
        })
    }
}

#[cfg(test)]
mod tests;
