//! The task that reads and writes the socket of a remote endpoint.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use amqp::protocol::{AMQPClass, channel};
use amqp_client::{ClientError, Connection};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};

use super::receiver::{CallResult, MESSAGE_CHANNEL, Receiver};
use crate::endpoint::inbox::Inbox;
use crate::error::LinkError;

/// How often full inboxes are checked, since one that stays full begins to discard.
const FULL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The interval at which a connection without heartbeats frees its write buffers.
const IDLE_TICK: Duration = Duration::from_secs(15);
/// The capacity that a write buffer keeps across a tick.
const IDLE_BUFFER_BYTES: usize = 16 << 10;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_SUCCESS: u16 = 200;

/// What the link hands to the driver.
#[derive(Default)]
pub(super) struct Handover {
    state: Mutex<HandoverState>,
    changed: Notify,
}

#[derive(Default)]
struct HandoverState {
    out: Vec<u8>,
    /// The unanswered requests with their channels, oldest first.
    calls: Vec<(u16, oneshot::Sender<CallResult>)>,
    is_closed: bool,
}

impl Handover {
    /// Takes the frames in `out`, and leaves it empty. Returns the bytes that now wait for the driver.
    pub(super) fn send(&self, out: &mut Vec<u8>) -> usize {
        let mut state = self.state.lock();
        move_bytes(out, &mut state.out);
        let waiting = state.out.len();
        drop(state);
        self.wake();
        waiting
    }

    pub(super) fn expect_reply(&self, channel: u16, reply: oneshot::Sender<CallResult>) {
        self.state.lock().calls.push((channel, reply));
    }

    pub(super) fn is_answered(&self) -> bool {
        self.state.lock().calls.is_empty()
    }

    /// Returns whether the link waits for a reply.
    fn awaits_reply(&self) -> bool {
        let state = self.state.lock();
        state.calls.iter().any(|(_, reply)| !reply.is_closed())
    }

    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.wake();
    }

    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }

    fn complete_call(&self, channel: u16, result: CallResult) -> Result<(), LinkError> {
        let mut state = self.state.lock();
        let at = state.calls.iter().position(|(own, _)| *own == channel);
        let call = at.map(|at| state.calls.remove(at));
        match (call, result) {
            (Some((_, reply)), result) => {
                // The link may have been stopped in the meantime.
                let _ = reply.send(result);
                Ok(())
            }
            (None, Ok(method)) => {
                Err(ClientError::unexpected(format!("{method:?}"), "no reply").into())
            }
            (None, Err(closed)) => Err(closed),
        }
    }
}

/// Appends `from` to `to`, without copying if `to` is empty.
fn move_bytes(from: &mut Vec<u8>, to: &mut Vec<u8>) {
    match to.is_empty() {
        true => std::mem::swap(from, to),
        false => to.append(from),
    }
}

pub(super) struct Driver {
    connection: Connection,
    handover: Arc<Handover>,
    inbox: Arc<Inbox>,
    receiver: Receiver,
}

impl Driver {
    pub(super) fn new(
        connection: Connection,
        handover: Arc<Handover>,
        inbox: Arc<Inbox>,
        max_message_size: u64,
    ) -> Self {
        Self {
            connection,
            handover,
            inbox,
            receiver: Receiver::new(max_message_size),
        }
    }

    /// Serves the connection until it fails or the link closes it.
    pub(super) async fn run(mut self) {
        let served = self.serve().await;
        let is_sound = served.is_ok();
        if let Err(error) = served {
            self.inbox.update(|state| state.fail(error));
            self.handover.state.lock().calls.clear();
        }
        // The broker requeues what is not acknowledged, however the connection ends.
        let _ = timeout(CLOSE_TIMEOUT, close(self.connection, is_sound)).await;
    }

    async fn serve(&mut self) -> Result<(), LinkError> {
        let period = self.connection.heartbeat_tick_period();
        let mut ticks = tokio::time::interval(period.unwrap_or(IDLE_TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let Some(may_read) = self.take_output() else {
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

    /// Takes the link's frames once the previous ones are written. Returns whether the socket may be
    /// read, or `None` if the link has closed the endpoint.
    fn take_output(&mut self) -> Option<bool> {
        let has_room = self
            .inbox
            .has_room(self.handover.awaits_reply(), Instant::now());
        let mut state = self.handover.state.lock();
        if !state.out.is_empty() && (self.connection.out.is_empty() || state.is_closed) {
            move_bytes(&mut state.out, &mut self.connection.out);
        }
        // Replies to a broker that sends requests and does not read must not pile up either.
        let may_read =
            has_room && (self.connection.out.is_empty() || !self.receiver.has_replied_often());
        if self.connection.out.is_empty() {
            self.receiver.forget_replies();
        }
        (!state.is_closed).then_some(may_read)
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

    /// Handles the frames that have been read.
    fn receive(&mut self) -> Result<(), LinkError> {
        let Connection { input, out, .. } = &mut self.connection;
        let (receiver, handover) = (&mut self.receiver, &self.handover);
        self.inbox.update(|inbox| -> Result<(), LinkError> {
            while let Some(frame) = input.next_frame()? {
                if let Some(result) = receiver.on_frame(&frame, inbox, out)? {
                    handover.complete_call(frame.channel, result)?;
                }
            }
            Ok(())
        })
    }
}

async fn close(mut connection: Connection, is_sound: bool) -> Result<(), ClientError> {
    if is_sound {
        // The reply to this means that the broker has processed the acks before it.
        let close = channel::AMQPMethod::Close(channel::Close {
            reply_code: REPLY_SUCCESS,
            ..Default::default()
        });
        let close = AMQPClass::Channel(close);
        connection.call(MESSAGE_CHANNEL, &close).await?;
    }
    connection.close().await
}
