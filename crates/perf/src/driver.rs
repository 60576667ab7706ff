//! The event loop of one connection. Each iteration, or *turn*, lets the connection's roles produce
//! frames, does the socket I/O, dispatches received frames and updates the counters.
//!
//! One task does all the work for its connection, so no state is shared per message. Between turns
//! it waits for the socket, the precise timer, the heartbeat tick or a change of directives.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use amqp::protocol::{AMQPClass, connection};
use amqp::{ContentHeader, Frame, FrameKind, Method};
use amqp_client::{ClientError, Connection, WRITE_BYTES_MAX, acknowledge_close, close_error};
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior};

use crate::clock::{PreciseTimer, now_ns};
use crate::control::Directives;
use crate::roles::publisher::PublishRecord;
use crate::roles::{Role, Turn};
use crate::stats::{ConnectionStats, LiveCounts};

pub(crate) struct Driver {
    connection: Connection,
    /// The role at index `i` uses channel `i + 1`.
    roles: Vec<Role>,
    /// The index of the role that publishes first in the next write. It rotates for fairness.
    first: usize,
    write_batch: u32,
    blocked: bool,
    directives_receiver: watch::Receiver<Directives>,
    directives: Directives,
    stats: ConnectionStats,
    live: Arc<LiveCounts>,
    timer: Option<PreciseTimer>,
    heartbeat: Option<Interval>,
}

/// The results of a connection's loop.
pub(crate) struct ConnectionOutcome {
    pub(crate) stats: ConnectionStats,
    pub(crate) published: Vec<PublishRecord>,
    pub(crate) reordered: u64,
    pub(crate) error: Option<ClientError>,
}

impl ConnectionOutcome {
    /// Returns the outcome of a connection that failed before its loop started.
    pub(crate) fn failed(tally: ConnectionStats, error: ClientError) -> Self {
        Self {
            stats: tally,
            published: Vec::new(),
            reordered: 0,
            error: Some(error),
        }
    }
}

/// The event that starts a turn.
enum WakeReason {
    Io,
    Timer,
    Heartbeat,
    Directives,
}

impl Driver {
    pub(crate) fn new(
        connection: Connection,
        roles: Vec<Role>,
        write_batch: u32,
        directives_receiver: watch::Receiver<Directives>,
        tally: ConnectionStats,
        live: Arc<LiveCounts>,
    ) -> Self {
        let heartbeat = connection.heartbeat_tick_period().map(|period| {
            let mut interval = tokio::time::interval(period);
            interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
            interval
        });
        let directives = *directives_receiver.borrow();
        Self {
            connection,
            roles,
            first: 0,
            write_batch: write_batch.max(1),
            blocked: false,
            directives_receiver,
            directives,
            stats: tally,
            live,
            timer: None,
            heartbeat,
        }
    }

    /// Runs until every role is done, the connection is abandoned, or an error occurs.
    pub(crate) async fn run(mut self) -> ConnectionOutcome {
        let error = self.run_turns().await.err();
        self.live.publish(&self.stats.counts);
        let abandoned = self.directives.abandon;
        if error.is_none() && !abandoned {
            // Every role has closed its channel cleanly, so a failed close affects no result.
            let _courtesy = self.connection.close().await;
        }
        let mut published = Vec::new();
        let mut reordered = 0;
        for role in self.roles {
            match role {
                Role::Publisher(publisher) => published.push(publisher.into_record()),
                Role::Consumer(consumer) => reordered += consumer.reordered(),
            }
        }
        ConnectionOutcome {
            stats: self.stats,
            published,
            reordered,
            error,
        }
    }

    async fn run_turns(&mut self) -> Result<(), ClientError> {
        loop {
            let wake_ns = self.pump(now_ns());
            self.live.publish(&self.stats.counts);
            if self.directives.abandon || self.roles.iter().all(Role::is_done) {
                return Ok(());
            }
            match self.wait(wake_ns).await? {
                WakeReason::Io => self.dispatch()?,
                WakeReason::Heartbeat => self.connection.heartbeat_tick()?,
                WakeReason::Timer | WakeReason::Directives => {}
            }
        }
    }

    fn pump(&mut self, now_ns: u64) -> Option<u64> {
        if self.directives_receiver.has_changed().unwrap_or(false) {
            self.directives = *self.directives_receiver.borrow_and_update();
        }
        // The previous write must finish before more publishes are added. Otherwise one write could
        // carry more of them than `--write-batch` allows.
        let may_publish = self.connection.is_flushed();
        let mut wake_ns: Option<u64> = None;
        let mut turn = Turn {
            now_ns,
            directives: self.directives,
            blocked: self.blocked,
            publishes_left: if may_publish { self.write_batch } else { 0 },
            out: &mut self.connection.out,
            stats: &mut self.stats,
        };
        let (later, earlier) = self.roles.split_at_mut(self.first);
        for role in earlier.iter_mut().chain(later) {
            let at_ns = role.pump(&mut turn);
            wake_ns = [wake_ns, at_ns].into_iter().flatten().min();
            if turn.out.len() >= WRITE_BYTES_MAX {
                break;
            }
        }
        self.first = (self.first + 1) % self.roles.len().max(1);
        wake_ns
    }

    /// Waits for the event that starts the next turn. Returns immediately if I/O is possible.
    async fn wait(&mut self, wake_ns: Option<u64>) -> Result<WakeReason, ClientError> {
        let may_read = !self.roles.iter().any(Role::is_full);
        let connection = &mut self.connection;
        let at_once = poll_fn(|cx| Poll::Ready(connection.poll_io(cx, may_read))).await;
        if let Poll::Ready(moved) = at_once {
            return moved.map(|()| WakeReason::Io);
        }
        if let Some(wake_ns) = wake_ns {
            let alarm = match &mut self.timer {
                Some(alarm) => alarm,
                none => none.insert(PreciseTimer::new()?),
            };
            alarm.set(wake_ns)?;
        }
        let Self {
            connection,
            timer: alarm,
            heartbeat,
            directives_receiver,
            directives,
            ..
        } = self;
        let alarm = alarm.as_mut().filter(|_| wake_ns.is_some());
        tokio::select! {
            biased;
            woken = poll_fn(wake_up(connection, may_read, alarm, heartbeat.as_mut())) => woken,
            changed = directives_receiver.changed() => {
                *directives = *directives_receiver.borrow_and_update();
                // If the sender is gone, the run is over.
                directives.abandon |= changed.is_err();
                Ok(WakeReason::Directives)
            }
        }
    }

    fn dispatch(&mut self) -> Result<(), ClientError> {
        let now_ns = now_ns();
        let Self {
            connection,
            roles,
            stats: tally,
            ..
        } = self;
        let mut turn = Turn {
            now_ns,
            directives: self.directives,
            blocked: self.blocked,
            publishes_left: 0,
            out: &mut connection.out,
            stats: tally,
        };
        while let Some(frame) = connection.input.next_frame()? {
            if let Some(closed) = close_error(&frame) {
                acknowledge_close(turn.out, &closed);
                return Err(closed);
            }
            match roles.get_mut(usize::from(frame.channel).wrapping_sub(1)) {
                Some(role) => dispatch_to_role(&frame, role, &mut turn)?,
                None => on_connection_frame(&frame, &mut turn)?,
            }
        }
        self.blocked = turn.blocked;
        for role in roles {
            role.end_turn(&mut turn);
        }
        Ok(())
    }
}

/// Polls every wake-up source except the directives.
fn wake_up<'a>(
    connection: &'a mut Connection,
    may_read: bool,
    mut alarm: Option<&'a mut PreciseTimer>,
    mut heartbeat: Option<&'a mut Interval>,
) -> impl FnMut(&mut Context<'_>) -> Poll<Result<WakeReason, ClientError>> + 'a {
    move |cx| {
        if let Poll::Ready(moved) = connection.poll_io(cx, may_read) {
            return Poll::Ready(moved.map(|()| WakeReason::Io));
        }
        if let Some(alarm) = &mut alarm
            && let Poll::Ready(expired) = alarm.poll_expired(cx)
        {
            return Poll::Ready(
                expired
                    .map(|()| WakeReason::Timer)
                    .map_err(ClientError::from),
            );
        }
        if let Some(heartbeat) = &mut heartbeat
            && heartbeat.poll_tick(cx).is_ready()
        {
            return Poll::Ready(Ok(WakeReason::Heartbeat));
        }
        Poll::Pending
    }
}

fn dispatch_to_role(
    frame: &Frame<'_>,
    role: &mut Role,
    turn: &mut Turn<'_>,
) -> Result<(), ClientError> {
    match frame.kind {
        FrameKind::Method => match (role, Method::raw_deliver(frame.payload)) {
            (Role::Consumer(consumer), Some(deliver)) => consumer.on_deliver(&deliver),
            (role, _) => role.on_method(Method::decode(frame.payload)?, turn),
        },
        FrameKind::Header => {
            let header = ContentHeader::decode(frame.payload)?;
            role.on_header(header.body_size, turn);
            Ok(())
        }
        FrameKind::Body => {
            role.on_body(frame.payload, turn);
            Ok(())
        }
        FrameKind::Heartbeat => Ok(()),
    }
}

fn on_connection_frame(frame: &Frame<'_>, turn: &mut Turn<'_>) -> Result<(), ClientError> {
    if frame.kind != FrameKind::Method {
        return Ok(());
    }
    if let Method::Other(other) = Method::decode(frame.payload)? {
        match other.call {
            AMQPClass::Connection(connection::AMQPMethod::Blocked(_)) => {
                turn.blocked = true;
                turn.stats.counts.holds += 1;
            }
            AMQPClass::Connection(connection::AMQPMethod::Unblocked(_)) => turn.blocked = false,
            _ => {}
        }
    }
    Ok(())
}
