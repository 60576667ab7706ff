//! Runs one connection from accept to close. The entry point is [`serve_connection`].
//!
//! After the handshake, a connection has two tasks. The writer task (`writer`) sends the contents
//! of the outbox. The reader task, in this module, waits for the next event: bytes from the client,
//! a signal from the broker, a timer, the end of a pause, or shutdown. It handles all complete
//! frames of one read as one *turn*, using `frame_handler`. When the connection ends, its
//! [`CloseReason`] selects the close sequence. A close by the client first waits until its
//! publishes are stored (`store_wait`).
//!
//! # Flow control
//!
//! The server slows a client down by not reading its socket, so that TCP backpressure reaches the
//! client and unprocessed input stays bounded. Before each wait, the reader computes a
//! [`ReadState`] from these conditions, in order:
//!
//! 1. The outbox is too large, because the client sends requests but does not read the replies.
//!    Reading resumes when the outbox has shrunk to half the limit. If nothing can be written for
//!    [`WRITE_STALL_MAX`], the connection is dropped.
//! 2. The client's user or vhost has reached a publish rate limit. The turn ends early, and the
//!    frames left in the read buffer are handled first when the pause is over.
//! 3. The next frame is a publish, and nothing more of the client can be parked. It stays in the read
//!    buffer in the same way.
//! 4. The client's publishes are waiting for a queue, and it does not consume. A little is still
//!    read once per [`PARKED_READ_INTERVAL`], because the client may close or start consuming.
//! 5. The broker's write backlog is too large, and the last turn contained a publish or a part of one.
//!
//! The last three conditions never stop a connection that only consumes. Its acks free memory, so
//! not reading it could keep the condition from ever clearing.
//!
//! While the socket is not read, the client's heartbeats and the rest of its partial messages
//! cannot arrive. The heartbeat timeout and the check for stalled bodies are therefore suspended.
//! Shutdown, broker signals and write errors are handled in every state.
//!
//! `read_delay` and `bulk_read` also postpone reads, but only by milliseconds and only to batch the
//! work of fast publishers.

mod store_wait;

use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use broker::{Session, Signal};
use broker_core::Refusal;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::bulk_read::{BATCH_TIMEOUT, BulkReader, PublishRead};
use crate::close_reason::CloseReason;
use crate::context::{ConnectionContext, SocketAddresses};
use crate::control_events::{ControlEvent, ControlEvents};
use crate::frame_handler::FrameHandler;
use crate::handshake::{self, HandshakeResult, Ready};
use crate::heartbeat::{HeartbeatMonitor, PeerLiveness};
use crate::linger::{self, CloseReply};
use crate::low_water::LowWaterGuard;
use crate::options::AmqpServerOptions;
use crate::outbox::FrameOutbox;
use crate::protocol_error::MethodId;
use crate::read_buffer::{READ_BYTES_MAX, ReadBuffer};
use crate::read_delay::{READ_DELAY_MAX, ReadDelay};
use crate::reply::{self, Close};
use crate::stalled_bodies::StallTimer;
use crate::writer;

/// How long writes may make no progress while a full outbox has paused reading.
const WRITE_STALL_MAX: Duration = Duration::from_secs(120);

/// The tick interval of a connection without heartbeats. On each tick, an idle connection releases
/// its spare memory.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The time between two reads from a client whose publishes are parked.
const PARKED_READ_INTERVAL: Duration = Duration::from_secs(1);

/// The size limit of such a read: one frame of the size that clients usually negotiate.
const PARKED_READ_BYTES_MAX: usize = 128 << 10;

/// How long such a client is read at full speed when the node stops, and the silence that ends that.
const LAST_READS_MAX: Duration = Duration::from_secs(1);
const LAST_READ_WAIT: Duration = Duration::from_millis(50);

/// The size limit of a read while many publishers take turns at a saturated disk.
const CROWDED_READ_BYTES_MAX: usize = 8 << 10;

/// How long the writer task may take to flush the outbox when the connection ends.
const FLUSH_MAX: Duration = Duration::from_secs(10);

/// Serves one socket until its connection has ended. It is generic over the socket so that it also
/// works with TLS streams and in-memory pipes.
pub(crate) async fn serve_connection<R, W>(
    reader: R,
    writer: W,
    endpoint: SocketAddresses,
    context: Arc<ConnectionContext>,
    shutdown: CancellationToken,
) where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Send + Unpin + 'static,
{
    let peer = endpoint.peer;
    // Boxed so that the handshake's state is freed afterwards. The connection may live for months.
    let opening = Box::pin(handshake::open(
        reader, writer, endpoint, &context, &shutdown,
    ));
    match opening.await {
        Err(error @ handshake::HandshakeError::NoData(_)) => {
            tracing::debug!(%peer, reason = %error, "connection ended without data");
        }
        Err(error) => tracing::info!(%peer, reason = %error, "connection handshake failed"),
        Ok(opened) => {
            let traits = &opened.ready.capabilities;
            tracing::info!(
                %peer, user = %opened.ready.user, vhost = %opened.ready.vhost,
                product = traits.product.as_deref(), name = traits.name.as_deref(),
                "connection opened",
            );
            if context.socket.strong_count() > 0 {
                let is_encrypted = context.tls.is_some();
                opened
                    .ready
                    .outbox
                    .attach_socket(context.socket.clone(), is_encrypted);
            }
            let end = OpenConnection::start(opened, &context.options)
                .run(&shutdown)
                .await;
            tracing::info!(%peer, reason = %end, "connection closed");
        }
    }
}

/// The reader task's state for an open connection.
struct OpenConnection<R> {
    reader: R,
    input: ReadBuffer,
    handler: FrameHandler,
    session: Arc<Session>,
    outbox: Arc<FrameOutbox>,
    heartbeat_monitor: HeartbeatMonitor,
    heartbeat_s: u16,
    refusal_delay: Duration,
    writer: JoinHandle<()>,
    session_closed: bool,
    read_delay: ReadDelay,
    bulk_reader: BulkReader,
    stall_timer: StallTimer,
    /// The socket's raised low-water mark, while the connection is in bulk mode.
    low_water: Option<LowWaterGuard>,
    /// While a full outbox pauses reading: when writes last made progress, and the total bytes
    /// written at that time.
    write_stall: Option<(Instant, u64)>,
}

/// Whether the socket is read and, if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadState {
    /// The socket is read normally.
    Reading,
    /// Too many bytes are waiting for the broker to store them.
    WriteBacklog,
    /// Too many bytes are waiting to be written to this client.
    OutboxFull,
    /// The client's publishes are waiting for a queue, and the client does not consume.
    PublishesParked,
    /// The client's next publish could not be kept.
    NoRoom,
    /// The client's user or vhost has reached a publish rate limit. The value is the remaining
    /// pause.
    RateLimited(Duration),
}

impl ReadState {
    fn allows_read(self) -> bool {
        matches!(self, ReadState::Reading | ReadState::PublishesParked)
    }
}

/// The event that woke the reader task.
enum ConnectionEvent {
    Control(ControlEvent),
    /// It is time to check partial messages. The value says whether a frame was still arriving.
    StallCheck(bool),
    /// The wait of a closed channel for its publishes has ended.
    CloseFinished(Result<(), CloseReason>),
    Read(io::Result<usize>),
    ReadResumed,
    PauseEnded,
    WriteStalled,
}

impl<R: AsyncRead + Unpin> OpenConnection<R> {
    fn start<W>(opened: HandshakeResult<R, W>, options: &AmqpServerOptions) -> Self
    where
        W: AsyncWrite + Send + Unpin + 'static,
    {
        let HandshakeResult {
            reader,
            writer,
            mut input,
            ready,
        } = opened;
        let Ready {
            session,
            outbox,
            tuned,
            capabilities: traits,
            external,
            ..
        } = ready;
        // Free the handshake's read buffer: later traffic rarely needs it.
        input.release_memory();
        input.set_charge(session.buffer_charge());
        outbox.set_charge(session.buffer_charge());
        let session = Arc::new(session);
        let writer = tokio::spawn(writer::run(
            writer,
            outbox.clone(),
            tuned.heartbeat_s,
            session.clone(),
        ));
        let mut serving =
            FrameHandler::new(session.clone(), outbox.clone(), tuned, traits, options);
        serving.external = external;
        Self {
            reader,
            input,
            handler: serving,
            session,
            outbox,
            heartbeat_monitor: HeartbeatMonitor::new(tuned.heartbeat_s),
            heartbeat_s: tuned.heartbeat_s,
            refusal_delay: options.refusal_delay,
            writer,
            session_closed: false,
            read_delay: ReadDelay::default(),
            bulk_reader: BulkReader::default(),
            stall_timer: StallTimer::default(),
            low_water: None,
            write_stall: None,
        }
    }

    /// Serves the connection until it ends, then runs the close sequence and releases its
    /// resources.
    async fn run(mut self, shutdown: &CancellationToken) -> CloseReason {
        let mut end = self.serve(shutdown).await;
        self.low_water = None;
        if end == CloseReason::ClosedByClient
            && let Err(failure) = Box::pin(self.wait_until_stored(shutdown)).await
        {
            end = failure;
        }
        Box::pin(self.finish(&end, shutdown)).await;
        end
    }

    fn control_events(&self, shutdown: &CancellationToken) -> ControlEvents {
        let tick_interval = self.heartbeat_monitor.interval();
        ControlEvents::new(
            shutdown.clone(),
            self.outbox.clone(),
            self.session.clone(),
            tick_interval.unwrap_or(IDLE_CHECK_INTERVAL),
        )
    }

    async fn serve(&mut self, shutdown: &CancellationToken) -> CloseReason {
        let mut control = self.control_events(shutdown);
        // Further methods may have arrived in the same read as `connection.open`.
        let mut outcome = self.turn().await;
        loop {
            if let Err(end) = outcome {
                return end;
            }
            let read_state = self.read_state();
            if read_state != ReadState::Reading {
                self.update_bulk_mode(None);
            }
            outcome = match self.wait(read_state, &mut control).await {
                ConnectionEvent::Control(ControlEvent::Shutdown) => {
                    let read = Box::pin(self.read_parked_publishes()).await;
                    read.and(Err(close_for_refusal(&Refusal::Shutdown)))
                }
                ConnectionEvent::Control(ControlEvent::OutboxFailed) => {
                    Err(CloseReason::Dropped(self.outbox.failure()))
                }
                ConnectionEvent::Control(ControlEvent::Signal(signal)) => {
                    if signal == Signal::ReleaseBuffers {
                        self.input.release_memory();
                    }
                    Box::pin(self.handler.handle_signal(signal)).await
                }
                ConnectionEvent::Control(ControlEvent::Tick) => self.tick(read_state),
                ConnectionEvent::StallCheck(is_within_frame) => {
                    self.stall_timer
                        .start_if_needed(self.handler.has_partial_message());
                    let is_blocked = read_state != ReadState::Reading || self.handler.is_blocked();
                    self.handler.check_progress(is_within_frame || is_blocked)
                }
                ConnectionEvent::CloseFinished(outcome) => outcome,
                ConnectionEvent::Read(read) => {
                    if let Err(end) = self.record_read(read) {
                        return end;
                    }
                    self.raise_low_water();
                    self.turn().await
                }
                ConnectionEvent::ReadResumed => Ok(()),
                // Handle the frames that were read before the pause first.
                ConnectionEvent::PauseEnded => self.turn().await,
                ConnectionEvent::WriteStalled => Err(CloseReason::Dropped(format!(
                    "client is not reading from its socket: nothing could be written for {} s",
                    WRITE_STALL_MAX.as_secs()
                ))),
            };
        }
    }

    /// Reads what a blocked publisher has sent and the slow reading has left in its socket, as far
    /// as it can be kept. The node is stopping, and would otherwise lose it.
    async fn read_parked_publishes(&mut self) -> Result<(), CloseReason> {
        let end = Instant::now() + LAST_READS_MAX;
        while self.read_state() == ReadState::PublishesParked && Instant::now() < end {
            let read = self.input.fill(&mut self.reader);
            let Ok(read) = tokio::time::timeout(LAST_READ_WAIT, read).await else {
                break;
            };
            self.record_read(read)?;
            self.turn().await?;
        }
        Ok(())
    }

    /// Counts a read of the socket.
    ///
    /// # Errors
    /// The socket has ended or failed.
    fn record_read(&mut self, read: io::Result<usize>) -> Result<(), CloseReason> {
        match read {
            Ok(0) => Err(CloseReason::Dropped("client closed the socket".into())),
            Err(error) => Err(CloseReason::Dropped(format!("socket error: {error}"))),
            Ok(count) => {
                self.session.record_read(count);
                self.heartbeat_monitor.record_input();
                Ok(())
            }
        }
    }

    /// Runs one turn. This task writes small output itself, at the end of the turn or before it
    /// waits for anything, so a reply does not wake the writer task.
    async fn turn(&mut self) -> Result<(), CloseReason> {
        let (outcome, publishes) = {
            let mut handling = pin!(self.handle_input());
            let poll = |context: &mut Context<'_>| {
                let mut polled = Poll::Pending;
                broker::turn(|| polled = handling.as_mut().poll(context));
                polled
            };
            poll_fn(poll).await
        };
        self.update_bulk_mode(publishes);
        outcome
    }

    /// Handles every complete frame in the read buffer, then lets the touched channels do their
    /// end-of-turn work. Also returns the argument for [`OpenConnection::update_bulk_mode`].
    async fn handle_input(&mut self) -> (Result<(), CloseReason>, Option<PublishRead>) {
        let append_count = self.outbox.append_count();
        let keeps_buffers = self.input.is_kept();
        if !keeps_buffers {
            self.input.split_body_frame(self.handler.decoder());
        }
        let (used, outcome) = self.handler.handle_frames(self.input.bytes()).await;
        self.input.consume(used);
        let has_partial_frame = !self.input.bytes().is_empty();
        self.stall_timer
            .record_read(self.handler.has_partial_message(), has_partial_frame);
        let is_streaming =
            self.read_delay
                .record_read(used, self.handler.publishes(), append_count);
        let can_wait = self.handler.can_delay_read();
        let publish_read = (can_wait && !self.session.has_consumed()).then(|| PublishRead {
            bytes: used,
            is_streaming,
            publishes: self.handler.publishes(),
            unconfirmed: self.handler.unconfirmed(),
        });
        self.handler.end_turn();
        if !keeps_buffers {
            self.input.shrink();
            self.handler.release_memory();
        }
        self.read_delay
            .end_turn(is_streaming && can_wait, self.outbox.append_count());
        (outcome, publish_read)
    }

    /// Updates bulk mode and the low-water mark. `publish_read` describes a read of publishes, and is
    /// `None` if the client did anything else or is not being read.
    fn update_bulk_mode(&mut self, publish_read: Option<PublishRead>) {
        let before = self.bulk_reader.batch_bytes();
        let has_more_input = || {
            self.low_water
                .as_ref()
                .is_some_and(LowWaterGuard::has_unread)
        };
        match publish_read {
            Some(read) => self
                .bulk_reader
                .record_read(Instant::now(), read, has_more_input),
            None => self.bulk_reader.leave_bulk_mode(Instant::now()),
        }
        if self.bulk_reader.batch_bytes() != before {
            self.low_water = None;
            self.raise_low_water();
        }
    }

    /// In bulk mode, sets the socket to wake the reader only when a full batch has arrived.
    fn raise_low_water(&mut self) {
        if let (None, Some(bytes)) = (&self.low_water, self.bulk_reader.batch_bytes()) {
            self.low_water = self.outbox.low_water(bytes);
        }
    }

    fn read_state(&mut self) -> ReadState {
        if self.outbox.must_pause(|| self.session.charge_outbox()) {
            let written = self.outbox.written_total();
            match self.write_stall {
                Some((_, before)) if before == written => {}
                _ => self.write_stall = Some((Instant::now(), written)),
            }
            return ReadState::OutboxFull;
        }
        self.write_stall = None;
        if self.handler.is_rate_limited() {
            return ReadState::RateLimited(self.session.rate_limit_delay().unwrap_or_default());
        }
        if self.handler.awaits_room() {
            return ReadState::NoRoom;
        }
        if self.session.is_blocked() {
            return ReadState::PublishesParked;
        }
        // Only publishers add to the write backlog. A client that only consumes is still read,
        // because its acks free memory.
        let is_publishing = self.handler.publishes() > 0 || self.handler.has_partial_message();
        if is_publishing && self.session.is_backlog_high() {
            return ReadState::WriteBacklog;
        }
        ReadState::Reading
    }

    async fn wait(
        &mut self,
        read_state: ReadState,
        control: &mut ControlEvents,
    ) -> ConnectionEvent {
        let Self {
            reader,
            input,
            handler,
            session,
            outbox,
            read_delay,
            low_water,
            write_stall,
            stall_timer,
            ..
        } = self;
        tokio::select! {
            biased;
            event = control.next() => ConnectionEvent::Control(event),
            is_within_frame = stall_timer.due() => ConnectionEvent::StallCheck(is_within_frame),
            outcome = handler.finish_next_close() => ConnectionEvent::CloseFinished(outcome),
            count = async {
                if low_water.is_some() {
                    match tokio::time::timeout(BATCH_TIMEOUT, input.fill(reader)).await {
                        Ok(count) => return count,
                        Err(_) => *low_water = None,
                    }
                } else if let Some(append_count) = read_delay.delay_until() {
                    // The socket is read whether or not this times out.
                    let _ = tokio::time::timeout(READ_DELAY_MAX, outbox.wait_for_append(append_count)).await;
                }
                read(input, reader, read_state, session).await
            }, if read_state.allows_read() => ConnectionEvent::Read(count),
            event = end_of_pause(read_state, session, outbox, *write_stall) => event,
        }
    }

    fn tick(&mut self, read_state: ReadState) -> Result<(), CloseReason> {
        // A client that was told to stop publishing may stop its heartbeats as well.
        let reading = read_state == ReadState::Reading && !self.handler.is_blocked();
        if self.input.release_if_idle() {
            self.handler.release_memory();
        }
        match self.heartbeat_monitor.check(reading) {
            PeerLiveness::Dead => Err(CloseReason::Dropped("missed heartbeats from client".into())),
            PeerLiveness::Alive => Ok(()),
        }
    }

    /// Sends the final frames, closes the session and shuts down the socket.
    async fn finish(&mut self, end: &CloseReason, shutdown: &CancellationToken) {
        if matches!(end, CloseReason::ClosedByServer(_) | CloseReason::Fatal(_)) {
            self.session.mark_closed_by_broker();
        }
        match end {
            CloseReason::ClosedByClient => {
                // Exclusive queues must be deleted before the client receives `close-ok`.
                self.close_session().await;
                broker::turn(|| self.outbox.send_close(&reply::connection_close_ok()));
                tokio::select! {
                    () = self.await_client_disconnect() => {}
                    () = shutdown.cancelled() => {}
                }
                self.flush(linger::EOF_TIMEOUT).await;
            }
            CloseReason::ClosedByServer(close) => {
                self.outbox.send_close(&close.to_connection_close());
                self.close_session().await;
                self.await_close_ok().await;
                self.flush(linger::EOF_TIMEOUT).await;
            }
            CloseReason::Fatal(close) => {
                self.outbox.send_close(&close.to_connection_close());
                self.close_session().await;
                // The next frame boundary is unknown, so further input is discarded without
                // decoding.
                self.flush(self.refusal_delay).await;
            }
            CloseReason::Dropped(_) => {
                self.writer.abort();
                self.session.mark_lost();
                self.close_session().await;
            }
        }
    }

    async fn close_session(&mut self) {
        self.handler.close_channels().await;
        self.session.close().await;
        self.session_closed = true;
    }

    /// Waits for a client that sent `connection.close` to close the socket, because some clients
    /// report an error if the broker closes it first. Every further `connection.close` gets a
    /// reply, because several parts of a program may close the same connection.
    // rabbitmq: uses the same timeout as for `close-ok`
    async fn await_client_disconnect(&mut self) {
        let end = Instant::now() + linger::close_ok_timeout(self.heartbeat_s);
        let decoder = self.handler.decoder();
        loop {
            let left = end - Instant::now();
            let (reader, input) = (&mut self.reader, &mut self.input);
            match linger::until_close_ok(reader, input, &decoder, left).await {
                CloseReply::Close | CloseReply::CloseAfterMessages => {
                    self.outbox.reply(0, &reply::connection_close_ok());
                }
                CloseReply::CloseOk => {}
                CloseReply::Nothing => return,
            }
        }
    }

    /// Waits for the reply to the server's close. A close of the client that crosses it gets
    /// `close-ok` only if all of its publishes are stored, because some clients then ignore the
    /// server's error.
    async fn await_close_ok(&mut self) {
        let limit = linger::close_ok_timeout(self.heartbeat_s);
        let decoder = self.handler.decoder();
        let reply =
            linger::until_close_ok(&mut self.reader, &mut self.input, &decoder, limit).await;
        if reply == CloseReply::Close && !self.handler.has_unstored_publishes() {
            self.outbox.reply(0, &reply::connection_close_ok());
        }
    }

    /// Lets the writer task flush the outbox and shut down its side, then waits up to `limit` for
    /// the peer to close.
    async fn flush(&mut self, limit: Duration) {
        self.outbox.end();
        if tokio::time::timeout(FLUSH_MAX, &mut self.writer)
            .await
            .is_err()
        {
            self.writer.abort();
            return;
        }
        linger::until_eof(&mut self.reader, limit).await;
    }
}

/// Stops the writer task and closes the session however the reader task ends, including by a panic.
/// Otherwise the client's resources would never be released.
impl<R> Drop for OpenConnection<R> {
    fn drop(&mut self) {
        self.writer.abort();
        if !self.session_closed
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let session = self.session.clone();
            runtime.spawn(async move { session.close().await });
        }
    }
}

/// Waits until the condition that limits reading may have ended.
async fn end_of_pause(
    read_state: ReadState,
    session: &Session,
    outbox: &FrameOutbox,
    write_stall: Option<(Instant, u64)>,
) -> ConnectionEvent {
    match read_state {
        ReadState::Reading => pending().await,
        ReadState::WriteBacklog => session.wait_for_backlog().await,
        ReadState::PublishesParked => session.wait_until_unblocked().await,
        ReadState::NoRoom => {
            session.wait_for_room().await;
            return ConnectionEvent::PauseEnded;
        }
        ReadState::RateLimited(pause) => {
            tokio::time::sleep(pause).await;
            return ConnectionEvent::PauseEnded;
        }
        ReadState::OutboxFull => {
            let since = write_stall.map_or_else(Instant::now, |(since, _)| since);
            let drained = outbox.wait_until_drained(|| session.charge_outbox());
            let waited = tokio::time::timeout_at(since + WRITE_STALL_MAX, drained).await;
            // A timeout is not a stall if any bytes were written in the meantime.
            let is_stuck = |(_, written)| written == outbox.written_total();
            if waited.is_err() && write_stall.is_some_and(is_stuck) {
                return ConnectionEvent::WriteStalled;
            }
        }
    }
    ConnectionEvent::ReadResumed
}

/// Reads from the socket. If the client's publishes are parked, reads only a little and after a
/// delay: the client may close, or start consuming, which ends that state.
async fn read<R: AsyncRead + Unpin>(
    input: &mut ReadBuffer,
    reader: &mut R,
    read_state: ReadState,
    session: &Session,
) -> io::Result<usize> {
    if read_state != ReadState::Reading {
        tokio::time::sleep(PARKED_READ_INTERVAL).await;
        return input.fill_at_most(reader, || PARKED_READ_BYTES_MAX).await;
    }
    let bytes_max = || {
        if session.is_backlog_crowded() {
            CROWDED_READ_BYTES_MAX
        } else if session.has_short_turns() {
            broker_core::flow::SHORT_TURN_BYTES as usize
        } else {
            READ_BYTES_MAX
        }
    };
    input.fill_at_most(reader, bytes_max).await
}

fn close_for_refusal(refusal: &Refusal) -> CloseReason {
    CloseReason::ClosedByServer(Close::refusal(refusal, MethodId::NONE))
}
