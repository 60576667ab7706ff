//! What a connection knows about one of the links that use it.
//!
//! A frame on a closed channel would make the broker close the connection of all links. So the state
//! of a channel changes only together with the frames that are queued for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use amqp::protocol::{AMQPClass, channel};
use amqp::{Frame, FrameKind, Method, encode_method};
use amqp_client::{ClientError, acknowledge_close, close_error};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::receiver::{CallResult, MESSAGE_CHANNEL, Receiver, TOPOLOGY_CHANNEL, carries_messages};
use crate::context::LinkContext;
use crate::endpoint::inbox::Inbox;
use crate::error::LinkError;
use crate::status::StatusCell;

const REPLY_SUCCESS: u16 = 200;
/// The class and method ids of `channel.close-ok`.
const CHANNEL_CLOSE_OK: (u16, u16) = (20, 41);
/// A request without a reply may be the cause of an error for this long.
const REACTION_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum ChannelState {
    Closed,
    Open,
    /// The link has sent `channel.close`, and ignores all until the reply.
    Closing,
}

pub(super) struct Member {
    pub(super) inbox: Arc<Inbox>,
    pub(super) receiver: Receiver,
    cell: Arc<StatusCell>,
    /// The topology channel and the message channel, as [`place_of`] orders them.
    channels: [ChannelState; 2],
    /// The unanswered requests with their channels, oldest first.
    calls: Vec<(u16, oneshot::Sender<CallResult>)>,
    unanswerable_at: Option<Instant>,
    /// False once it has failed or left. Its frames are then no longer sent.
    pub(super) is_active: bool,
    pub(super) has_left: bool,
    /// Whether the link has to be woken.
    pub(super) needs_wake: bool,
    /// Lets the link's attempt wait until the broker has processed its last acks.
    _closing: TaskTrackerToken,
}

fn place_of(channel: u16) -> usize {
    usize::from(carries_messages(channel))
}

impl Member {
    pub(super) fn new(context: &LinkContext, inbox: &Arc<Inbox>) -> Self {
        Self {
            inbox: inbox.clone(),
            receiver: Receiver::new(context.node.options.max_message_size),
            cell: context.cell.clone(),
            channels: [ChannelState::Closed; 2],
            calls: Vec::new(),
            unanswerable_at: None,
            is_active: true,
            has_left: false,
            needs_wake: false,
            _closing: context.endpoint_tasks.token(),
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.channels == [ChannelState::Closed; 2]
    }

    pub(super) fn is_answered(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns whether the link lets the socket be read.
    pub(super) fn has_capacity(&self, now: Instant) -> bool {
        let awaits_reply = self.calls.iter().any(|(_, reply)| !reply.is_closed());
        !self.is_active || self.inbox.has_capacity(awaits_reply, now)
    }

    /// Returns whether one of its requests may be why the broker has closed the connection.
    pub(super) fn may_have_caused_close(&self) -> bool {
        let is_recent = |at: Instant| at.elapsed() < REACTION_TIME;
        !self.is_answered() || self.unanswerable_at.is_some_and(is_recent)
    }

    /// Gives the link's later attempts a connection of their own.
    pub(super) fn isolate(&self) {
        self.cell
            .needs_own_connection
            .store(true, Ordering::Relaxed);
    }

    /// Records a request that is being sent.
    pub(super) fn on_request(
        &mut self,
        number: u16,
        method: &AMQPClass,
        reply: Option<oneshot::Sender<CallResult>>,
    ) {
        let state = &mut self.channels[place_of(number)];
        match method {
            AMQPClass::Channel(channel::AMQPMethod::Open(_)) => *state = ChannelState::Open,
            AMQPClass::Channel(channel::AMQPMethod::Close(_)) => *state = ChannelState::Closing,
            _ => {}
        }
        match reply {
            Some(reply) => self.calls.push((number, reply)),
            None => self.unanswerable_at = Some(Instant::now()),
        }
    }

    /// Tells the link why it cannot go on.
    pub(super) fn fail(&mut self, error: LinkError) {
        self.inbox.update(|state| state.fail(error));
        self.is_active = false;
        self.calls.clear();
    }

    /// Closes its channels, whose numbers follow `base`. The broker requeues what is unacknowledged.
    pub(super) fn close(&mut self, base: u16, out: &mut Vec<u8>) {
        self.is_active = false;
        self.calls.clear();
        for number in [base + TOPOLOGY_CHANNEL, base + MESSAGE_CHANNEL] {
            let state = &mut self.channels[place_of(number)];
            if *state == ChannelState::Open {
                *state = ChannelState::Closing;
                encode_method(out, number, &close_method());
            }
        }
    }

    /// Handles a frame of one of its channels or of the connection. An error ends only this link.
    pub(super) fn on_frame(
        &mut self,
        frame: &Frame<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), LinkError> {
        let (number, place) = (frame.channel, place_of(frame.channel));
        let state = match number {
            0 => ChannelState::Open,
            _ => self.channels[place],
        };
        if state == ChannelState::Closed {
            return Ok(());
        }
        self.needs_wake = true;
        if let Some(closed) = close_error(frame) {
            acknowledge_close(out, &closed);
            // If both sides close at once, the reply to the link's close still follows.
            if state == ChannelState::Closing {
                return Ok(());
            }
            self.channels[place] = ChannelState::Closed;
            if carries_messages(number) {
                return Err(closed.into());
            }
            return self.complete_call(number, Err(closed.into()));
        }
        if state == ChannelState::Closing {
            let is_method = frame.kind == FrameKind::Method;
            if !is_method || Method::ids(frame.payload) != Some(CHANNEL_CLOSE_OK) {
                return Ok(());
            }
            self.channels[place] = ChannelState::Closed;
        }
        if !self.is_active {
            return Ok(());
        }
        let receiver = &mut self.receiver;
        let result = self
            .inbox
            .update_without_waking(|inbox| receiver.on_frame(frame, inbox, out))?;
        match result {
            Some(result) => self.complete_call(number, result),
            None => Ok(()),
        }
    }

    fn complete_call(&mut self, number: u16, result: CallResult) -> Result<(), LinkError> {
        let at = self.calls.iter().position(|(own, _)| *own == number);
        match (at, result) {
            (Some(at), result) => {
                // The link may have been stopped in the meantime, or ignore the reply.
                let _ = self.calls.remove(at).1.send(result);
                Ok(())
            }
            (None, Ok(method)) => {
                Err(ClientError::unexpected(format!("{method:?}"), "no reply").into())
            }
            (None, Err(closed)) => Err(closed),
        }
    }
}

pub(super) fn close_method() -> AMQPClass {
    AMQPClass::Channel(channel::AMQPMethod::Close(channel::Close {
        reply_code: REPLY_SUCCESS,
        ..Default::default()
    }))
}
