//! Frames of an open connection, understood: hot methods are carried out at once, all others go
//! to `dispatch`. Also which channel or connection a failure closes.
//!
//! Knows the channel table, the session and the outbox; must not know the socket.

use std::iter;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use amqp::{BasicPublish, Frame, FrameDecoder, FrameFault, FrameKind, Method, MethodFault};
use broker::{IncomingBodies, Publish, Session, Signal};
use broker_core::refusal::Scope;
use broker_core::{ExchangeName, Refusal};

use crate::assembler::{self, Assembly, PublishCall, Step};
use crate::channel_table::{ChannelTable, Slot};
use crate::client_capabilities::ClientTraits;
use crate::close_reason::{Cause, End, Failure};
use crate::frame_run::Sequel;
use crate::handshake::Tuned;
use crate::options::{AmqpServerOptions, MESSAGE_SIZE_CEILING};
use crate::outbox::FrameOutbox;
use crate::partial_messages::PartialMessages;
use crate::protocol_error::{MethodId, ProtocolFault};
use crate::reply::{self, Close};
use crate::stalled_bodies::STALL_TIME;

/// What became of a frame.
enum Accepted<'a> {
    /// Done; the content that followed took so many bytes more.
    Done { taken: usize },
    /// A method that may have to wait.
    Cold(Method<'a>),
    /// The frame completed a large message, which may have to wait for memory.
    Large(Box<assembler::Content>),
}

const DONE: Accepted<'static> = Accepted::Done { taken: 0 };

/// The state of an open connection apart from its socket.
pub(crate) struct Serving {
    pub(crate) session: Arc<Session>,
    pub(crate) outbox: Arc<FrameOutbox>,
    pub(crate) channels: ChannelTable,
    pub(crate) traits: ClientTraits,
    pub(crate) obeys_client_flow: bool,
    decoder: FrameDecoder,
    message_size_max: u64,
    /// Made when the first message arrives in several parts.
    partial: Option<Box<PartialMessages>>,
    /// connection.blocked was said and not yet taken back.
    blocked: bool,
    /// Messages that the last turn published.
    publishes: u32,
    /// The last turn ended early, for the client publishes faster than it may.
    paused: bool,
    /// Whether the last turn had anything but publishes and settlements.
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

    /// Whether the client was told to stop publishing.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// Messages that the last turn published.
    pub(crate) fn publishes(&self) -> u32 {
        self.publishes
    }

    /// Whether the last turn ended early, since the client publishes faster than it may.
    pub(crate) fn is_paused(&self) -> bool {
        self.paused
    }

    /// Handles all whole frames of `bytes`; answers how many bytes that took.
    /// Stops early behind a publish after which the client has to wait.
    ///
    /// What is waited for seldom is kept apart: else every connection had room for all of it, for ever.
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

    /// Whether the client waits for nothing that it has said in this turn, as far as that is not stored yet. To be
    /// asked before the turn ends.
    pub(crate) fn can_wait(&self) -> bool {
        self.publishes > 0
            && !self.called
            && self.channels.touched().all(|open| open.channel.can_wait())
    }

    /// The most publishes that wait for a confirm on one of the channels of this turn.
    pub(crate) fn unconfirmed(&self) -> u64 {
        let each = self
            .channels
            .touched()
            .map(|open| open.channel.unconfirmed());
        each.max().unwrap_or(0)
    }

    /// Lets every touched channel do what its methods collected.
    pub(crate) fn end_turn(&mut self) {
        self.channels.end_turn();
    }

    /// The client is quiet: its channels give memory back.
    pub(crate) fn rest(&mut self) {
        self.channels.rest();
    }

    /// Carries a failure out: closes the channel, or answers how the connection ends.
    pub(crate) async fn fail(&mut self, channel: u16, failure: Failure) -> Result<(), End> {
        let Failure { cause, at } = failure;
        match cause {
            Cause::ClosedByClient => Err(End::ClosedByClient),
            Cause::UnknownClass(class) => Err(End::Dropped(format!("unknown class {class}"))),
            Cause::Protocol(fault) => {
                let close = Close::fault(&fault, at);
                Err(if fault.is_fatal() {
                    End::Fatal(close)
                } else {
                    End::Closed(close)
                })
            }
            Cause::Refused(refusal) => match reply::scope(&refusal, channel) {
                Scope::Connection => Err(End::Closed(Close::refusal(&refusal, at))),
                // A channel that did not come to be cannot be closed.
                Scope::Channel if self.channels.open(channel).is_none() => {
                    Err(End::Closed(Close::refusal(&refusal, at)))
                }
                Scope::Channel => {
                    self.close_channel(channel, &refusal, at).await;
                    Ok(())
                }
            },
        }
    }

    /// Ends a channel from our side: its publishes so far count, everything else on it is ignored
    /// until close-ok.
    async fn close_channel(&mut self, number: u16, refusal: &Refusal, at: MethodId) {
        self.forget_assembly(number);
        let Some(mut open) = self.channels.begin_close(number) else {
            return;
        };
        if open.touched {
            open.channel.end_turn();
        }
        open.channel.close().await;
        let close = Close::refusal(refusal, at);
        let (user, vhost, peer) = self.session.who();
        tracing::info!(%peer, %user, %vhost, channel = number, reason = %close.text, "channel closed");
        self.outbox.reply(number, &close.of_channel());
    }

    /// Ends all channels; their publishes so far count.
    pub(crate) async fn close_channels(&mut self) {
        self.session.silence();
        self.partial = None;
        let closing = self.channels.take_all().into_iter().map(|mut open| {
            if open.touched {
                open.channel.end_turn();
            }
            open.channel.close()
        });
        // Side by side: each may wait for its acks to be committed.
        futures::future::join_all(closing).await;
    }

    /// Does what the broker wants of this connection.
    pub(crate) async fn signal(&mut self, signal: Signal) -> Result<(), End> {
        match signal {
            Signal::CloseChannel { number, refusal } => {
                // The client may have closed it meanwhile.
                if self.channels.open(number).is_none() {
                    return Ok(());
                }
                self.fail(number, Cause::from(refusal).at(MethodId::NONE))
                    .await
            }
            Signal::CloseConnection { refusal } => {
                Err(End::Closed(Close::refusal(&refusal, MethodId::NONE)))
            }
            Signal::Blocked(reason) => {
                if self.traits.connection_blocked && !self.blocked {
                    self.outbox.reply(0, &reply::blocked(&reason));
                }
                self.blocked = true;
                Ok(())
            }
            Signal::Unblocked => {
                if self.traits.connection_blocked && self.blocked {
                    self.outbox.reply(0, &reply::unblocked());
                }
                self.blocked = false;
                Ok(())
            }
            Signal::Flow { channel, active } => {
                if let Some(open) = self.channels.open(channel) {
                    open.flows_asked.ask(active);
                    self.outbox.reply(channel, &reply::flow(active));
                }
                Ok(())
            }
        }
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
                    // amqp: a peer gives a channel up at any moment. rabbitmq: ends the connection, a known fault.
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
        // A channel that is not open has no hot methods either.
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

    /// Takes a method whose names are no UTF-8, which only a publish may have.
    // rabbitmq: keys of messages are octets, all other names are text
    #[cold]
    fn raw_publish<'a>(
        &mut self,
        frame: &Frame<'_>,
        rest: &'a [u8],
    ) -> Result<Accepted<'a>, Failure> {
        let Some(call) = Method::raw_publish(frame.payload) else {
            let MethodId { class, method } = MethodId::of(frame.payload);
            return Err(undecodable(MethodFault::NotUtf8 { class, method }, frame));
        };
        match str::from_utf8(call.exchange) {
            Ok(exchange) => self.publish(frame, exchange, &call, rest),
            // No exchange can be declared with such a name.
            Err(_) => Err(refused_publish(Refusal::ExchangeNotFound {
                exchange: ExchangeName::new(String::from_utf8_lossy(call.exchange)),
                vhost: self.session.who().1.clone(),
            })),
        }
    }

    /// Takes basic.publish: together with its content when that is all here, else as the
    /// beginning of an assembly. Those that follow with the same method are taken along.
    fn publish<'a>(
        &mut self,
        frame: &Frame<'_>,
        exchange: &str,
        call: &BasicPublish<&[u8]>,
        rest: &'a [u8],
    ) -> Result<Accepted<'a>, Failure> {
        let Some(open) = self.channels.touch(frame.channel) else {
            return Ok(DONE);
        };
        let mut sequel = Sequel::new(self.decoder, frame.channel, rest);
        let (method, size_max) = (frame.payload, self.message_size_max);
        let Some(first) = sequel.first_content(size_max) else {
            open.assembly = Some(Assembly::AwaitHeader(PublishCall::new(exchange, call)));
            return Ok(DONE);
        };
        let publish = Publish {
            exchange,
            routing_key: call.routing_key,
            mandatory: call.mandatory,
            immediate: call.immediate,
            properties: first.properties.raw(),
            body: first.body,
        };
        self.publishes += 1;
        // What was taken before a refusal is read again, and passed over: its channel is closing then.
        let taken = open.channel.publish_row(
            publish,
            #[inline(always)]
            || {
                if self.session.pause().is_some() {
                    return None;
                }
                let content = sequel.next_content(method, size_max)?;
                self.publishes += 1;
                Some(content)
            },
        );
        taken.map_err(refused_publish)?;
        Ok(Accepted::Done {
            taken: sequel.taken,
        })
    }

    /// Takes a content header or body frame on channel ≥ 1.
    fn content(&mut self, frame: Frame<'_>) -> Result<Accepted<'static>, Failure> {
        let number = frame.channel;
        let assembly = match self.channels.slot(number) {
            Some(Slot::Open(open)) => open.assembly.take(),
            // In flight when the channel was closed.
            Some(Slot::Closing | Slot::Crossed | Slot::Ended) => return Ok(DONE),
            None => None,
        };
        let Some(assembly) = assembly else {
            return Err(Cause::from(ProtocolFault::ContentWithoutPublish).at(MethodId::NONE));
        };
        let step = match frame.kind {
            FrameKind::Header => assembly.header(frame.payload),
            _ => assembly.body(frame.payload, self.message_size_max),
        };
        let failed = |fault: ProtocolFault| {
            let at = fault.method_of_content();
            Cause::from(fault).at(at)
        };
        match step.map_err(failed)? {
            Step::More(assembly) => self.keep(number, assembly, frame.kind == FrameKind::Header)?,
            Step::Complete(content) if IncomingBodies::is_large(content.body_size) => {
                return Ok(Accepted::Large(Box::new(content)));
            }
            Step::Complete(content) => self.assembled(number, content)?,
        }
        Ok(DONE)
    }

    /// Keeps a message whose header, or a further part of whose body, has just arrived.
    fn keep(&mut self, number: u16, mut assembly: Assembly, is_new: bool) -> Result<(), Failure> {
        let Some(open) = self.channels.open(number) else {
            return Ok(());
        };
        if let Assembly::AwaitBody { content, .. } = &mut assembly {
            // rabbitmq: a message that is too large is refused for that, whatever else is wrong.
            if is_new && content.body_size <= self.message_size_max {
                let PublishCall {
                    exchange,
                    routing_key,
                    ..
                } = &content.call;
                let size = content.body_size as usize;
                let checked =
                    open.channel
                        .check_announced(exchange, routing_key, &content.properties, size);
                checked.map_err(refused_publish)?;
            }
            let partial = self.partial.get_or_insert_with(|| {
                Box::new(PartialMessages::new(
                    self.session.incoming_bodies(),
                    self.message_size_max,
                ))
            });
            partial
                .advance(number, content)
                .map_err(|cause| cause.at(MethodId::BASIC_PUBLISH))?;
        }
        open.assembly = Some(assembly);
        Ok(())
    }

    fn forget_assembly(&mut self, number: u16) {
        if let Some(open) = self.channels.open(number) {
            open.assembly = None;
        }
        if let Some(partial) = &mut self.partial {
            partial.forget(number);
        }
    }

    /// Whether a message has begun to arrive and is not complete.
    pub(crate) fn has_partial_message(&self) -> bool {
        self.partial
            .as_ref()
            .is_some_and(|partial| !partial.is_empty())
    }

    /// Ends the connection if one of its partial messages has stalled. `is_excused` says that the
    /// client could not have made progress since the last check.
    pub(crate) fn check_progress(&mut self, is_excused: bool) -> Result<(), End> {
        let partial = self.partial.as_mut();
        let Some(channel) = partial.and_then(|partial| partial.find_stalled(is_excused)) else {
            return Ok(());
        };
        let seconds = STALL_TIME.as_secs();
        let fault = ProtocolFault::BodyStalled { channel, seconds };
        Err(End::Closed(Close::fault(&fault, MethodId::BASIC_PUBLISH)))
    }

    async fn publish_large(
        &mut self,
        number: u16,
        content: assembler::Content,
    ) -> Result<(), Failure> {
        let _routed = match &self.partial {
            Some(partial) => {
                let mut routed = pin!(partial.begin_routing(&content));
                match futures::poll!(routed.as_mut()) {
                    Poll::Ready(routed) => Some(routed),
                    Poll::Pending => {
                        // The wait may be for this connection's own earlier messages.
                        self.channels.end_turn();
                        Some(routed.await)
                    }
                }
            }
            None => None,
        };
        self.assembled(number, content)
    }

    fn assembled(&mut self, number: u16, mut content: assembler::Content) -> Result<(), Failure> {
        if let Some(partial) = &mut self.partial {
            partial
                .complete(number, &mut content)
                .map_err(refused_publish)?;
        }
        // rabbitmq: refused only when the whole body has come
        if content.body_size > self.message_size_max {
            let refusal = Refusal::MessageTooLarge {
                size: content.body_size,
                max: self.message_size_max,
                configured: self.message_size_max < MESSAGE_SIZE_CEILING,
            };
            return Err(refused_publish(refusal));
        }
        self.complete(
            number,
            Publish {
                exchange: &content.call.exchange,
                routing_key: &content.call.routing_key,
                mandatory: content.call.mandatory,
                immediate: content.call.immediate,
                properties: &content.properties,
                body: &content.body,
            },
        )
    }

    fn complete(&mut self, number: u16, publish: Publish<'_>) -> Result<(), Failure> {
        self.publishes += 1;
        let Some(open) = self.channels.touch(number) else {
            return Ok(());
        };
        open.channel.publish(publish).map_err(refused_publish)
    }
}

/// Whether what becomes of a frame may depend on what is declared and permitted. Acks, and what opens and closes,
/// wait only behind another frame that does.
fn depends_on_metadata(frame: &Frame<'_>) -> bool {
    let id = MethodId::of(frame.payload);
    let is_free = id == MethodId::BASIC_ACK || id.class == MethodId::CHANNEL_CLOSE.class;
    frame.channel != 0 && !(frame.kind == FrameKind::Method && is_free)
}

/// Whether the payload is a method that a channel under close still hears: close, close-ok, and
/// open, which may follow a crossed close at once.
fn ends_a_close(payload: &[u8]) -> bool {
    matches!(
        MethodId::of(payload),
        MethodId {
            class: 20,
            method: 10 | 40 | 41
        }
    )
}

fn refused_publish(refusal: Refusal) -> Failure {
    Cause::from(refusal).at(MethodId::BASIC_PUBLISH)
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
