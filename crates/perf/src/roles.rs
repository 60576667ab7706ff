//! The *role* of a channel: publisher or consumer. Roles are state machines without sockets or
//! async code. The driver passes them frames and the time, and sends the frames that they append.

pub(crate) mod consumer;
mod incoming;
pub(crate) mod publisher;
mod service_time;
mod template;
mod transaction;

pub(crate) use transaction::{TRANSACTION_MESSAGES_MAX, Transaction};

use amqp::protocol::{AMQPClass, channel};
use amqp::{Method, encode_method};
use amqp_client::ClientError;

use crate::control::Directives;
use crate::stats::ConnectionStats;
use consumer::Consumer;
use publisher::Publisher;

/// The context of one turn, which is one iteration of a connection's loop.
pub(crate) struct Turn<'a> {
    /// The time, taken once per turn: after the socket was read and before anything is published.
    pub(crate) now_ns: u64,
    pub(crate) directives: Directives,
    /// Whether the broker has blocked this connection with `connection.blocked`.
    pub(crate) blocked: bool,
    /// How many more publishes may go into this write.
    pub(crate) publishes_left: u32,
    /// Frames to send.
    pub(crate) out: &'a mut Vec<u8>,
    pub(crate) stats: &'a mut ConnectionStats,
}

/// The publisher or consumer on one channel.
pub(crate) enum Role {
    Publisher(Box<Publisher>),
    Consumer(Box<Consumer>),
}

impl Role {
    /// Does the work that needs no input from the broker. Returns the latest time at which it must
    /// be called again, in monotonic nanoseconds.
    pub(crate) fn pump(&mut self, turn: &mut Turn<'_>) -> Option<u64> {
        match self {
            Self::Publisher(publisher) => publisher.pump(turn),
            Self::Consumer(consumer) => consumer.pump(turn),
        }
    }

    pub(crate) fn on_method(
        &mut self,
        method: Method<'_>,
        turn: &mut Turn<'_>,
    ) -> Result<(), ClientError> {
        match self {
            Self::Publisher(publisher) => publisher.on_method(method, turn),
            Self::Consumer(consumer) => consumer.on_method(method, turn),
        }
    }

    pub(crate) fn on_header(&mut self, body_bytes: u64, turn: &mut Turn<'_>) {
        match self {
            Self::Publisher(publisher) => publisher.on_header(),
            Self::Consumer(consumer) => consumer.on_header(body_bytes, turn),
        }
    }

    pub(crate) fn on_body(&mut self, piece: &[u8], turn: &mut Turn<'_>) {
        match self {
            Self::Publisher(publisher) => publisher.on_body(piece),
            Self::Consumer(consumer) => consumer.on_body(piece, turn),
        }
    }

    /// Must be called after all frames of a turn have been handled.
    pub(crate) fn end_turn(&mut self, turn: &mut Turn<'_>) {
        if let Self::Consumer(consumer) = self {
            consumer.end_turn(turn);
        }
    }

    /// Returns whether the role's backlog is so large that the socket should not be read.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Consumer(consumer) if consumer.is_full())
    }

    pub(crate) fn is_done(&self) -> bool {
        match self {
            Self::Publisher(publisher) => publisher.is_done(),
            Self::Consumer(consumer) => consumer.is_done(),
        }
    }
}

/// Sends `channel.close`. Its reply shows that the broker has processed everything sent before it.
fn close_channel(out: &mut Vec<u8>, channel: u16) {
    let close = channel::Close {
        reply_code: 200,
        reply_text: "finished".into(),
        class_id: 0,
        method_id: 0,
    };
    let close = AMQPClass::Channel(channel::AMQPMethod::Close(close));
    encode_method(out, channel, &close);
}

/// Replies to the broker's `channel.flow`.
fn send_flow_ok(out: &mut Vec<u8>, channel: u16, active: bool) {
    let ok = channel::AMQPMethod::FlowOk(channel::FlowOk { active });
    encode_method(out, channel, &AMQPClass::Channel(ok));
}
