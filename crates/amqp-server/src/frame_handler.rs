//! Handles the frames of an open connection. The entry point is [`FrameHandler::handle_frames`].
//!
//! Publishes, acks, nacks and rejects take the *fast path*: they are executed at once, without
//! awaiting. All other methods take the *slow path* through `dispatch`. The submodule `publish`
//! handles messages, and `control` handles errors and broker signals.
//!
//! This module never accesses the socket. It reads from a byte slice and writes to the outbox.

mod control;
mod publish;

use std::iter;
use std::sync::Arc;

use amqp::{BasicPublish, Frame, FrameDecoder, FrameFault, FrameKind, Method, MethodFault};
use broker::Session;

use crate::assembler::{self, Assembly};
use crate::channel_table::{ChannelTable, Slot};
use crate::client_capabilities::ClientTraits;
use crate::close_reason::{Cause, End, Failure};
use crate::frame_run::Sequel;
use crate::handshake::Tuned;
use crate::options::AmqpServerOptions;
use crate::outbox::FrameOutbox;
use crate::partial_messages::PartialMessages;
use crate::protocol_error::{MethodId, ProtocolFault};

/// The result of handling a frame on the fast path.
enum Accepted<'a> {
    /// The frame was handled, together with the `taken` bytes of frames that follow it.
    Done { taken: usize },
    /// The frame is a method that may have to wait and must be dispatched.
    Cold(Method<'a>),
    /// The frame completed a large message, which may have to wait for memory.
    Large(Box<assembler::Content>),
}

const DONE: Accepted<'static> = Accepted::Done { taken: 0 };

/// The protocol state of an open connection, without its socket.
pub(crate) struct Serving {
    pub(crate) session: Arc<Session>,
    pub(crate) outbox: Arc<FrameOutbox>,
    pub(crate) channels: ChannelTable,
    pub(crate) traits: ClientTraits,
    pub(crate) obeys_client_flow: bool,
    decoder: FrameDecoder,
    message_size_max: u64,
    /// Created when the first message arrives in several parts.
    partial: Option<Box<PartialMessages>>,
    /// Whether the broker has blocked the connection and not yet unblocked it.
    blocked: bool,
    /// The number of messages published in the last turn.
    publishes: u32,
    /// Whether the last turn ended early because of a publish rate limit.
    paused: bool,
    /// Whether the last turn contained a method other than publishes and settlements.
    called: bool,
}

impl Serving {
    pub(crate) fn new(
        session: Arc<Session>,
        outbox: Arc<FrameOutbox>,
        tuned: Tuned,
        traits: ClientTraits,
        options: &AmqpServerOptions,
    ) -> Self {
        let message_size_max = options.max_message_size;
        Self {
            session,
            outbox,
            channels: ChannelTable::new(tuned.channel_max),
            traits,
            obeys_client_flow: options.obeys_client_flow,
            decoder: FrameDecoder::new(tuned.frame_max),
            message_size_max,
            partial: None,
            blocked: false,
            publishes: 0,
            paused: false,
            called: false,
        }
    }

    pub(crate) fn decoder(&self) -> FrameDecoder {
        self.decoder
    }

    /// Returns whether the broker has blocked the connection from publishing.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// Returns the number of messages published in the last turn.
    pub(crate) fn publishes(&self) -> u32 {
        self.publishes
    }

    /// Returns whether the last turn ended early because of a publish rate limit.
    pub(crate) fn is_paused(&self) -> bool {
        self.paused
    }

    /// Handles all complete frames in `bytes` and returns the number of bytes consumed. Stops early
    /// after a publish that reaches a rate limit.
    ///
    /// Rarely awaited futures are boxed. Otherwise their state would enlarge every connection's
    /// task for its whole lifetime.
    pub(crate) async fn frames(&mut self, bytes: &[u8]) -> (usize, Result<(), End>) {
        self.publishes = 0;
        self.paused = false;
        self.called = false;
        self.channels.begin_turn();
        let mut is_catching_up = self.session.is_catching_up();
        let mut at = 0;
        loop {
            if self.publishes > 0 && self.session.pause().is_some() {
                self.paused = true;
                return (at, Ok(()));
            }
            let (frame, used) = match self.decoder.next(&bytes[at..]) {
                Ok(Some(cut)) => cut,
                Ok(None) => return (at, Ok(())),
                Err(fault) => {
                    let failure = Cause::from(ProtocolFault::Frame(fault)).at(MethodId::NONE);
                    return (at, Box::pin(self.fail(0, failure)).await);
                }
            };
            at += used;
            if is_catching_up && depends_on_metadata(&frame) {
                self.end_turn();
                Box::pin(self.session.caught_up()).await;
                is_catching_up = false;
            }
            let handled = match self.accept(frame, &bytes[at..]) {
                Ok(Accepted::Done { taken }) => {
                    at += taken;
                    continue;
                }
                Ok(Accepted::Cold(method)) => {
                    self.called = true;
                    Box::pin(self.dispatch(frame, method)).await
                }
                Ok(Accepted::Large(content)) => {
                    Box::pin(self.publish_large(frame.channel, *content)).await
                }
                Err(failure) => Err(failure),
            };
            if let Err(failure) = handled
                && let Err(end) = Box::pin(self.fail(frame.channel, failure)).await
            {
                return (at, Err(end));
            }
        }
    }

    /// Returns whether the next read may be delayed: the turn contained publishes, and the client
    /// is waiting for nothing from it except storage. Call this before the turn ends.
    pub(crate) fn can_wait(&self) -> bool {
        self.publishes > 0
            && !self.called
            && self.channels.touched().all(|open| open.channel.can_wait())
    }

    /// Returns the highest number of unconfirmed publishes among the channels touched in this turn.
    pub(crate) fn unconfirmed(&self) -> u64 {
        let each = self
            .channels
            .touched()
            .map(|open| open.channel.unconfirmed());
        each.max().unwrap_or(0)
    }

    /// Lets every touched channel submit the work that it collected during the turn.
    pub(crate) fn end_turn(&mut self) {
        self.channels.end_turn();
    }

    /// Lets the channels of an idle connection release their spare memory.
    pub(crate) fn rest(&mut self) {
        self.channels.rest();
    }

    fn accept<'a>(&mut self, frame: Frame<'a>, rest: &'a [u8]) -> Result<Accepted<'a>, Failure> {
        match frame.kind {
            FrameKind::Method => self.method(frame, rest),
            FrameKind::Header | FrameKind::Body if frame.channel == 0 => {
                let fault = ProtocolFault::Frame(FrameFault::unexpected(&frame));
                Err(Cause::from(fault).at(MethodId::NONE))
            }
            FrameKind::Header | FrameKind::Body => self.content(frame),
            FrameKind::Heartbeat => Ok(DONE),
        }
    }

    fn method<'a>(&mut self, frame: Frame<'a>, rest: &'a [u8]) -> Result<Accepted<'a>, Failure> {
        match self.channels.slot(frame.channel) {
            Some(Slot::Open(open)) => {
                let out_of_turn = open.assembly.as_ref().map(Assembly::out_of_turn);
                match out_of_turn {
                    None => {}
                    // amqp: a peer may close a channel at any time.
                    // rabbitmq: closes the connection instead, which is a known bug.
                    Some(_) if MethodId::of(frame.payload) == MethodId::CHANNEL_CLOSE => {
                        self.forget_assembly(frame.channel);
                    }
                    Some(fault) => return Err(Cause::from(fault).at(MethodId::BASIC_PUBLISH)),
                }
            }
            Some(Slot::Closing | Slot::Crossed | Slot::Ended) if !ends_a_close(frame.payload) => {
                return Ok(DONE);
            }
            Some(Slot::Closing | Slot::Crossed | Slot::Ended) | None => {}
        }
        let number = frame.channel;
        let method = match Method::decode(frame.payload) {
            Ok(method) => method,
            Err(MethodFault::NotUtf8 { .. }) if self.channels.open(number).is_some() => {
                return self.raw_publish(&frame, rest);
            }
            Err(fault) => return Err(undecodable(fault, &frame)),
        };
        // The fast path needs an open channel. `dispatch` handles everything else.
        let Some(open) = self.channels.touch(number) else {
            return Ok(Accepted::Cold(method));
        };
        let at = MethodId::of(frame.payload);
        let mut sequel = Sequel::new(self.decoder, number, rest);
        let settled = match method {
            Method::BasicPublish(publish) => {
                let call = BasicPublish {
                    exchange: publish.exchange.as_bytes(),
                    routing_key: publish.routing_key.as_bytes(),
                    mandatory: publish.mandatory,
                    immediate: publish.immediate,
                };
                return self.publish(&frame, publish.exchange, &call, rest);
            }
            Method::BasicAck(ack) => {
                let first = iter::once((ack.delivery_tag, ack.multiple));
                open.channel
                    .ack_each(first.chain(iter::from_fn(|| sequel.ack())))
            }
            Method::BasicNack(nack) => {
                open.channel
                    .nack(nack.delivery_tag, nack.multiple, nack.requeue)
            }
            Method::BasicReject(reject) => open.channel.reject(reject.delivery_tag, reject.requeue),
            method => return Ok(Accepted::Cold(method)),
        };
        settled.map_err(|refusal| Cause::from(refusal).at(at))?;
        Ok(Accepted::Done {
            taken: sequel.taken,
        })
    }
}

/// Returns whether handling a frame may depend on declarations or permissions, so that it must wait
/// until the node's metadata is up to date. Acks and the methods of the classes `connection` and
/// `channel` wait only behind a frame that does.
fn depends_on_metadata(frame: &Frame<'_>) -> bool {
    let id = MethodId::of(frame.payload);
    let is_free = id == MethodId::BASIC_ACK || id.class == MethodId::CHANNEL_CLOSE.class;
    frame.channel != 0 && !(frame.kind == FrameKind::Method && is_free)
}

/// Returns whether the payload is a method that a closing channel still handles: `close`,
/// `close-ok`, or `open`, which may directly follow a crossed close.
fn ends_a_close(payload: &[u8]) -> bool {
    matches!(
        MethodId::of(payload),
        MethodId {
            class: 20,
            method: 10 | 40 | 41
        }
    )
}

fn undecodable(fault: MethodFault, frame: &Frame<'_>) -> Failure {
    let (class, method) = fault.ids(frame.channel);
    let at = MethodId { class, method };
    match fault.reply_code(frame.channel) {
        None => Cause::UnknownClass(MethodId::of(frame.payload).class).at(at),
        Some(code) => {
            let text = fault.explanation(frame.channel, frame.payload);
            Cause::from(ProtocolFault::Method { code, text }).at(at)
        }
    }
}
