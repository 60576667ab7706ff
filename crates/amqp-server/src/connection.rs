//! Runs one connection from accept to close. The entry point is [`serve_connection`].
//!
//! After the handshake, a connection has two tasks. The writer task (`writer`) sends the contents
//! of the outbox. The reader task, in this module, waits for the next event: bytes from the client,
//! a signal from the broker, a timer, the end of a pause, or shutdown. It handles all complete
//! frames of one read as one *turn*, using `frame_handler`. When the connection ends, its
//! [`CloseReason`] selects the close sequence.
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
//! 3. The client's publishes are waiting for a queue, and it does not consume. A little is still
//!    read once per [`PARKED_READ_INTERVAL`], because the client may close or start consuming.
//! 4. The broker's write backlog is too large, and the last turn contained a publish.
//!
//! The last two conditions never stop a connection that only consumes. Its acks free memory, so
//! not reading it could keep the condition from ever clearing.
//!
//! While the socket is not read, the client's heartbeats and the rest of its partial messages
//! cannot arrive. The heartbeat timeout and the check for stalled bodies are therefore suspended.
//! Shutdown, broker signals and write errors are handled in every state.
//!
//! `read_delay` and `bulk_read` also postpone reads, but only by milliseconds and only to batch the
//! work of fast publishers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use broker::{Session, Signal};
use broker_core::Refusal;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::JoinHandle;
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::bulk_read::{PORTION_WAIT, Poured, Torrent};
use crate::close_reason::End;
use crate::context::{Context, Endpoint};
use crate::frame_handler::Serving;
use crate::handshake::{self, Opened};
use crate::heartbeat::{HeartbeatWatch, Pulse};
use crate::linger::{self, LastWord};
use crate::low_water::LowWater;
use crate::options::AmqpServerOptions;
use crate::outbox::FrameOutbox;
use crate::protocol_error::MethodId;
use crate::read_buffer::Input;
use crate::read_delay::{Pace, REST_MAX};
use crate::reply::{self, Close};
use crate::stalled_bodies::StallTimer;
use crate::writer;

/// How long writes may make no progress while a full outbox has paused reading.
const WRITE_STALL_MAX: Duration = Duration::from_secs(120);

/// The tick interval of a connection without heartbeats. On each tick, an idle connection releases
/// its spare memory.
const QUIET: Duration = Duration::from_secs(30);

/// The time between two reads from a client whose publishes are parked.
const HELD_PEEK: Duration = Duration::from_secs(1);

/// The size limit of such a read: one frame of the size that clients usually negotiate.
const HELD_PEEK_BYTES: usize = 128 << 10;

/// How long the writer task may take to flush the outbox when the connection ends.
const FLUSH_MAX: Duration = Duration::from_secs(10);

/// Serves one socket until its connection has ended. It is generic over the socket so that it also
/// works with TLS streams and in-memory pipes.
pub(crate) async fn serve_connection<R, W>(
    reader: R,
    writer: W,
    endpoint: Endpoint,
    context: Arc<Context>,
    shutdown: CancellationToken,
) where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Send + Unpin + 'static,
{
    let peer = endpoint.peer;
    tracing::info!(%peer, local = %endpoint.local, "connection accepted");
    // Boxed so that the handshake's state is freed afterwards. The connection may live for months.
    let opening = Box::pin(handshake::open(
        reader, writer, endpoint, &context, &shutdown,
    ));
    match opening.await {
        Err(fault) => tracing::info!(%peer, reason = %fault, "connection handshake failed"),
        Ok(opened) => {
            let traits = &opened.traits;
            tracing::info!(
                %peer, user = %opened.user, vhost = %opened.vhost,
                product = traits.product.as_deref(), name = traits.name.as_deref(),
                "connection opened",
            );
            if context.socket.strong_count() > 0 {
                opened.outbox.write_directly(context.socket.clone());
            }
            let end = Running::start(opened, &context.options)
                .run(&shutdown)
                .await;
            tracing::info!(%peer, reason = %end, "connection closed");
        }
    }
}

/// The reader task's state for an open connection.
struct Running<R> {
    reader: R,
    input: Input,
    serving: Serving,
    session: Arc<Session>,
    outbox: Arc<FrameOutbox>,
    watch: HeartbeatWatch,
    heartbeat_s: u16,
    refusal_delay: Duration,
    writer: JoinHandle<()>,
    session_closed: bool,
    pace: Pace,
    torrent: Torrent,
    stall_timer: StallTimer,
    /// The socket's raised low-water mark, while the connection is in bulk mode.
    low_water: Option<LowWater>,
    /// While a full outbox pauses reading: when writes last made progress, and the total bytes
    /// written at that time.
    stalled: Option<(Instant, u64)>,
}

/// Whether the socket is read and, if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    /// The socket is read normally.
    Open,
    /// Too many bytes are waiting for the broker to store them.
    Pressure,
    /// Too many bytes are waiting to be written to this client.
    Outbox,
    /// The client's publishes are waiting for a queue, and the client does not consume.
    Held,
    /// The client's user or vhost has reached a publish rate limit. The value is the remaining
    /// pause.
    Paced(Duration),
}

impl Gate {
    fn lets_read(self) -> bool {
        matches!(self, Gate::Open | Gate::Held)
    }
}

/// The event that woke the reader task.
enum Event {
    Shutdown,
    Lost,
    Signal(Signal),
    Tick,
    /// It is time to check partial messages. The value says whether a frame was still arriving.
    StallCheck(bool),
    Read(io::Result<usize>),
    GateOpened,
    PauseEnded,
    Stalled,
}

impl<R: AsyncRead + Unpin> Running<R> {
    fn start<W>(opened: Opened<R, W>, options: &AmqpServerOptions) -> Self
    where
        W: AsyncWrite + Send + Unpin + 'static,
    {
        let Opened {
            reader,
            writer,
            mut input,
            session,
            outbox,
            tuned,
            traits,
            ..
        } = opened;
        // Free the handshake's read buffer: later traffic rarely needs it.
        input.rest();
        let session = Arc::new(session);
        let drained = session.clone();
        let writer = tokio::spawn(writer::run(
            writer,
            outbox.clone(),
            tuned.heartbeat_s,
            move || drained.drained(),
        ));
        let serving = Serving::new(session.clone(), outbox.clone(), tuned, traits, options);
        Self {
            reader,
            input,
            serving,
            session,
            outbox,
            watch: HeartbeatWatch::new(tuned.heartbeat_s),
            heartbeat_s: tuned.heartbeat_s,
            refusal_delay: options.refusal_delay,
            writer,
            session_closed: false,
            pace: Pace::default(),
            torrent: Torrent::default(),
            stall_timer: StallTimer::default(),
            low_water: None,
            stalled: None,
        }
    }

    /// Serves the connection until it ends, then runs the close sequence and releases its
    /// resources.
    async fn run(mut self, shutdown: &CancellationToken) -> End {
        let end = self.serve(shutdown).await;
        self.low_water = None;
        Box::pin(self.finish(&end, shutdown)).await;
        end
    }

    async fn serve(&mut self, shutdown: &CancellationToken) -> End {
        let mut ticks = ticks(self.watch.interval().unwrap_or(QUIET));
        // Further methods may have arrived in the same read as `connection.open`.
        let mut outcome = self.turn().await;
        loop {
            if let Err(end) = outcome {
                return end;
            }
            let gate = self.gate();
            if gate != Gate::Open {
                self.watch_torrent(None);
            }
            outcome = match self.wait(gate, &mut ticks, shutdown).await {
                Event::Shutdown => Err(closed(&Refusal::Shutdown)),
                Event::Lost => Err(End::Dropped(self.outbox.loss().to_string())),
                Event::Signal(signal) => Box::pin(self.serving.signal(signal)).await,
                Event::Tick => self.tick(gate),
                Event::StallCheck(is_within_frame) => {
                    self.stall_timer.restart(self.serving.has_partial_message());
                    let is_blocked = gate != Gate::Open || self.serving.is_blocked();
                    self.serving.check_progress(is_within_frame || is_blocked)
                }
                Event::Read(Ok(0)) => Err(End::Dropped("client closed the socket".into())),
                Event::Read(Err(error)) => Err(End::Dropped(format!("socket error: {error}"))),
                Event::Read(Ok(count)) => {
                    self.session.received(count);
                    self.watch.heard();
                    self.raise_low_water();
                    self.turn().await
                }
                Event::GateOpened => Ok(()),
                // Handle the frames that were read before the pause first.
                Event::PauseEnded => self.turn().await,
                Event::Stalled => Err(End::Dropped(format!(
                    "client is not reading from its socket: nothing could be written for {} s",
                    WRITE_STALL_MAX.as_secs()
                ))),
            };
        }
    }

    /// Runs one turn: handles every complete frame in the read buffer, then lets the touched
    /// channels do their end-of-turn work.
    async fn turn(&mut self) -> Result<(), End> {
        let said = self.outbox.said();
        let (used, outcome) = self.serving.frames(self.input.bytes()).await;
        self.input.consume(used);
        let has_partial_frame = !self.input.bytes().is_empty();
        self.stall_timer
            .read(self.serving.has_partial_message(), has_partial_frame);
        let pays = self.pace.read(used, self.serving.publishes(), said);
        let can_wait = self.serving.can_wait();
        let poured = (can_wait && !self.session.consumes()).then(|| Poured {
            bytes: used,
            is_hasty: pays,
            publishes: self.serving.publishes(),
            unconfirmed: self.serving.unconfirmed(),
        });
        broker::turn(|| self.serving.end_turn());
        self.pace.turned(pays && can_wait, self.outbox.said());
        self.watch_torrent(poured);
        outcome
    }

    /// Updates bulk mode and the low-water mark. `poured` describes a read of publishes, and is
    /// `None` if the client did anything else or is not being read.
    fn watch_torrent(&mut self, poured: Option<Poured>) {
        let before = self.torrent.portion_bytes();
        let goes_on = || self.low_water.as_ref().is_some_and(LowWater::has_unread);
        match poured {
            Some(read) => self.torrent.poured(Instant::now(), read, goes_on),
            None => self.torrent.ebbed(Instant::now()),
        }
        if self.torrent.portion_bytes() != before {
            self.low_water = None;
            self.raise_low_water();
        }
    }

    /// In bulk mode, sets the socket to wake the reader only when a full batch has arrived.
    fn raise_low_water(&mut self) {
        if let (None, Some(bytes)) = (&self.low_water, self.torrent.portion_bytes()) {
            self.low_water = self.outbox.low_water(bytes);
        }
    }

    fn gate(&mut self) -> Gate {
        if self.outbox.must_pause() {
            let written = self.outbox.written_total();
            match self.stalled {
                Some((_, before)) if before == written => {}
                _ => self.stalled = Some((Instant::now(), written)),
            }
            return Gate::Outbox;
        }
        self.stalled = None;
        if self.serving.is_paused() {
            return Gate::Paced(self.session.pause().unwrap_or_default());
        }
        if self.session.is_held() {
            return Gate::Held;
        }
        // Only publishers add to the write backlog. A client that only consumes is still read,
        // because its acks free memory.
        if self.serving.publishes() > 0 && self.session.must_wait() {
            return Gate::Pressure;
        }
        Gate::Open
    }

    async fn wait(
        &mut self,
        gate: Gate,
        ticks: &mut Interval,
        shutdown: &CancellationToken,
    ) -> Event {
        let Self {
            reader,
            input,
            session,
            outbox,
            pace,
            low_water,
            stalled,
            stall_timer,
            ..
        } = self;
        let pause = match gate {
            Gate::Paced(pause) => pause,
            _ => Duration::ZERO,
        };
        let stall_end = stalled.map_or_else(Instant::now, |(since, _)| since) + WRITE_STALL_MAX;
        tokio::select! {
            biased;
            () = shutdown.cancelled() => Event::Shutdown,
            () = outbox.lost() => Event::Lost,
            signal = session.signal() => Event::Signal(signal),
            _ = ticks.tick() => Event::Tick,
            is_within_frame = stall_timer.due() => Event::StallCheck(is_within_frame),
            count = async {
                if low_water.is_some() {
                    match tokio::time::timeout(PORTION_WAIT, input.fill(reader)).await {
                        Ok(count) => return count,
                        Err(_) => *low_water = None,
                    }
                } else if let Some(said) = pace.rest() {
                    // The socket is read whether or not this times out.
                    let _ = tokio::time::timeout(REST_MAX, outbox.says_more(said)).await;
                }
                read(input, reader, gate).await
            }, if gate.lets_read() => Event::Read(count),
            () = session.room(), if gate == Gate::Pressure => Event::GateOpened,
            () = session.released(), if gate == Gate::Held => Event::GateOpened,
            () = tokio::time::sleep(pause), if matches!(gate, Gate::Paced(_)) => Event::PauseEnded,
            eased = tokio::time::timeout_at(stall_end, outbox.eased()), if gate == Gate::Outbox => {
                self.after_stall(eased.is_ok())
            }
        }
    }

    /// Chooses the event after the outbox has drained or the stall timeout has expired. A timeout
    /// is not a stall if any bytes were written in the meantime.
    fn after_stall(&self, eased: bool) -> Event {
        let progress = self
            .stalled
            .is_none_or(|(_, before)| before != self.outbox.written_total());
        if eased || progress {
            Event::GateOpened
        } else {
            Event::Stalled
        }
    }

    fn tick(&mut self, gate: Gate) -> Result<(), End> {
        // A client that was told to stop publishing may stop its heartbeats as well.
        let reading = gate == Gate::Open && !self.serving.is_blocked();
        if self.input.rest_if_quiet() {
            self.serving.rest();
        }
        match self.watch.check(reading) {
            Pulse::Dead => Err(End::Dropped("missed heartbeats from client".into())),
            Pulse::Alive => Ok(()),
        }
    }

    /// Sends the final frames, closes the session and shuts down the socket.
    async fn finish(&mut self, end: &End, shutdown: &CancellationToken) {
        match end {
            End::ClosedByClient => {
                // Exclusive queues must be deleted before the client receives `close-ok`.
                self.close_session().await;
                self.outbox.last_words(&reply::connection_close_ok());
                tokio::select! {
                    () = self.leave_to_client() => {}
                    () = shutdown.cancelled() => {}
                }
                self.flush(linger::AFTER_END).await;
            }
            End::Closed(close) => {
                self.outbox.last_words(&close.of_connection());
                self.close_session().await;
                self.await_close_ok().await;
                self.flush(linger::AFTER_END).await;
            }
            End::Fatal(close) => {
                self.outbox.last_words(&close.of_connection());
                self.close_session().await;
                // The next frame boundary is unknown, so further input is discarded without
                // decoding.
                self.flush(self.refusal_delay).await;
            }
            End::Dropped(_) => {
                self.writer.abort();
                self.close_session().await;
            }
        }
    }

    async fn close_session(&mut self) {
        self.serving.close_channels().await;
        self.session.close().await;
        self.session_closed = true;
    }

    /// Waits for a client that sent `connection.close` to close the socket, because some clients
    /// report an error if the broker closes it first. Every further `connection.close` gets a
    /// reply, because several parts of a program may close the same connection.
    // rabbitmq: uses the same timeout as for `close-ok`
    async fn leave_to_client(&mut self) {
        let end = Instant::now() + linger::close_ok_limit(self.heartbeat_s);
        let decoder = self.serving.decoder();
        loop {
            let left = end - Instant::now();
            let (reader, input) = (&mut self.reader, &mut self.input);
            match linger::until_close_ok(reader, input, &decoder, left).await {
                LastWord::Close => self.outbox.reply(0, &reply::connection_close_ok()),
                LastWord::CloseOk => {}
                LastWord::Nothing => return,
            }
        }
    }

    async fn await_close_ok(&mut self) {
        let limit = linger::close_ok_limit(self.heartbeat_s);
        let decoder = self.serving.decoder();
        let word = linger::until_close_ok(&mut self.reader, &mut self.input, &decoder, limit).await;
        if word == LastWord::Close {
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
impl<R> Drop for Running<R> {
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

/// Reads from the socket. If the client's publishes are parked, reads only a little and after a
/// delay: the client may close, or start consuming, which ends that state.
async fn read<R: AsyncRead + Unpin>(
    input: &mut Input,
    reader: &mut R,
    gate: Gate,
) -> io::Result<usize> {
    if gate != Gate::Open {
        tokio::time::sleep(HELD_PEEK).await;
        return input.fill_at_most(reader, HELD_PEEK_BYTES).await;
    }
    input.fill(reader).await
}

fn closed(refusal: &Refusal) -> End {
    End::Closed(Close::refusal(refusal, MethodId::NONE))
}

fn ticks(interval: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(Instant::now() + interval, interval);
    // Avoid a burst of ticks after a long turn. Those checks would find no new input.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
