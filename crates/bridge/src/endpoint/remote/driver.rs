//! The task that reads and writes the socket of a connection, for all its links.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use amqp::{FrameKind, ReplyCode};
use amqp_client::{Connection, acknowledge_close, close_error};
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};

use super::handover::{Handover, base_of, move_bytes};
use super::member::Member;
use crate::error::LinkError;

/// How often full inboxes are checked, since one that stays full begins to discard.
const FULL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The interval at which a connection without heartbeats frees its write buffers.
const IDLE_TICK: Duration = Duration::from_secs(15);
/// The capacity that a write buffer keeps across a tick.
const IDLE_BUFFER_BYTES: usize = 16 << 10;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

const HOLDS_UP_OTHERS: &str = "the link cannot keep up with its stream, which holds up the other \
                               links of its connection; it gets a connection of its own";

pub(super) struct Driver {
    connection: Connection,
    handover: Arc<Handover>,
}

impl Driver {
    pub(super) fn new(connection: Connection, handover: Arc<Handover>) -> Self {
        Self {
            connection,
            handover,
        }
    }

    /// Serves the connection until it fails or all its links have left.
    pub(super) async fn run(mut self) {
        let handover = self.handover.clone();
        let served = self.serve(|member| member.has_left).await;
        if let Err(error) = &served {
            self.fail(error);
        }
        // The broker requeues what is not acknowledged, however the connection ends.
        let _ = timeout(CLOSE_TIMEOUT, self.close(served.is_ok())).await;
        handover.state.lock().members.clear();
    }

    async fn close(mut self, is_sound: bool) -> Result<(), LinkError> {
        if is_sound {
            // A closed channel means that the broker has processed the acks before it.
            self.serve(Member::is_closed).await?;
        }
        Ok(self.connection.close().await?)
    }

    fn fail(&self, error: &LinkError) {
        let mut state = self.handover.state.lock();
        state.is_retired = true;
        // A link whose request closes the connection would end the others at each attempt.
        let forced = ReplyCode::ConnectionForced.number();
        let isolates = state.members.len() > 1 && error.code().is_some_and(|code| code != forced);
        for member in state.members.values_mut() {
            if isolates && member.may_have_caused_close() {
                member.isolate();
            }
            member.fail(error.clone());
        }
    }

    /// Serves the connection until all links are done.
    async fn serve(&mut self, is_done: fn(&Member) -> bool) -> Result<(), LinkError> {
        let period = self.connection.heartbeat_tick_period();
        let mut ticks = tokio::time::interval(period.unwrap_or(IDLE_TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let Some(may_read) = self.take_output(is_done) else {
                return Ok(());
            };
            tokio::select! {
                done = poll_fn(|cx| self.connection.poll_io(cx, may_read)) => {
                    done?;
                    self.receive()?;
                }
                () = self.handover.changed.notified() => {}
                () = async { sleep(FULL_CHECK_INTERVAL).await }, if !may_read => {}
                _ = ticks.tick() => self.tick(may_read)?,
            }
        }
    }

    /// Takes the links' frames once the previous ones are written. Returns whether the socket may be
    /// read, or `None` if all links are done.
    fn take_output(&mut self, is_done: fn(&Member) -> bool) -> Option<bool> {
        let mut guard = self.handover.state.lock();
        let state = &mut *guard;
        if state.members.values().all(is_done) {
            return None;
        }
        // The last links stay, so that their attempts wait for the end of the connection.
        if state.members.values().any(|own| !own.has_left) {
            state
                .members
                .retain(|_, own| !(own.has_left && own.is_closed()));
        }
        let (now, is_shared) = (Instant::now(), state.members.len() > 1);
        let is_written = self.connection.out.is_empty();
        let mut may_read = true;
        for (base, member) in &mut state.members {
            if is_written {
                member.receiver.forget_replies();
            }
            // Replies to a broker that sends requests and does not read must not pile up either.
            may_read &= !member.receiver.has_replied_often();
            if member.has_capacity(now) {
                continue;
            }
            if is_shared && member.inbox.with_overflow(|own| own.is_overdue(now)) == Some(true) {
                member.isolate();
                member.fail(LinkError::new(HOLDS_UP_OTHERS));
                member.close(*base, &mut state.out);
            } else {
                may_read = false;
            }
        }
        if is_written && !state.out.is_empty() {
            move_bytes(&mut state.out, &mut self.connection.out);
        }
        Some(may_read)
    }

    fn tick(&mut self, may_read: bool) -> Result<(), LinkError> {
        if !may_read {
            self.connection.reset_silence();
        }
        if self.connection.out.is_empty() {
            self.connection.out.shrink_to(IDLE_BUFFER_BYTES);
            self.handover.state.lock().out.shrink_to(IDLE_BUFFER_BYTES);
        }
        Ok(self.connection.heartbeat_tick()?)
    }

    /// Handles the frames that have been read. Replies go behind the frames that links have sent.
    fn receive(&mut self) -> Result<(), LinkError> {
        let Connection { input, out, .. } = &mut self.connection;
        let mut guard = self.handover.state.lock();
        let state = &mut *guard;
        while let Some(frame) = input.next_frame()? {
            if frame.kind == FrameKind::Heartbeat {
                continue;
            }
            let bases = if frame.channel != 0 {
                base_of(frame.channel)..=base_of(frame.channel)
            } else if let Some(closed) = close_error(&frame) {
                acknowledge_close(out, &closed);
                return Err(closed.into());
            } else {
                0..=u16::MAX
            };
            for (base, member) in state.members.range_mut(bases) {
                if let Err(error) = member.on_frame(&frame, &mut state.out) {
                    member.fail(error);
                    member.close(*base, &mut state.out);
                }
            }
        }
        for member in state.members.values_mut() {
            if std::mem::take(&mut member.needs_wake) {
                member.inbox.wake();
            }
        }
        Ok(())
    }
}
