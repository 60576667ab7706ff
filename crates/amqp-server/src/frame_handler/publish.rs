//! Handles `basic.publish` and its content frames, whether they arrive in one read or in many.

use std::pin::pin;
use std::task::Poll;

use amqp::{BasicPublish, Frame, FrameKind, Method, MethodError};
use broker::{Channel, IncomingBodies, Publish};
use broker_core::{ExchangeName, Refusal};

use super::{DONE, FrameHandler, FrameOutcome, decode_failure};
use crate::assembler::{self, Assembly, AssemblyStep, PublishMethod};
use crate::channel_table::ChannelSlot;
use crate::close_reason::{CloseReason, FailureCause, FrameFailure};
use crate::frame_run::FrameRun;
use crate::options::MESSAGE_SIZE_CEILING;
use crate::partial_messages::PartialMessages;
use crate::protocol_error::{MethodId, ProtocolError};
use crate::reply::Close;
use crate::stalled_bodies::STALL_TIME;

impl FrameHandler {
    /// Handles a method with a name that is not UTF-8, which is allowed only in `basic.publish`.
    // rabbitmq: a message's routing key may be any bytes, but all other names must be UTF-8
    #[cold]
    pub(super) fn raw_publish<'a>(
        &mut self,
        frame: &Frame<'_>,
        rest: &'a [u8],
    ) -> Result<FrameOutcome<'a>, FrameFailure> {
        let Some(call) = Method::raw_publish(frame.payload) else {
            let MethodId { class, method } = MethodId::of(frame.payload);
            return Err(decode_failure(
                MethodError::NotUtf8 { class, method },
                frame,
            ));
        };
        match str::from_utf8(call.exchange) {
            Ok(exchange) => self.publish(frame, exchange, &call, rest),
            // No exchange can be declared with such a name.
            Err(_) => Err(refused_publish(Refusal::ExchangeNotFound {
                exchange: ExchangeName::new(String::from_utf8_lossy(call.exchange)),
                vhost: self.session.identity().1.clone(),
            })),
        }
    }

    /// Handles `basic.publish`. If its content is already in `rest`, publishes it together with any
    /// directly following messages that have an identical method frame. Otherwise starts an
    /// assembly.
    pub(super) fn publish<'a>(
        &mut self,
        frame: &Frame<'_>,
        exchange: &str,
        call: &BasicPublish<&[u8]>,
        rest: &'a [u8],
    ) -> Result<FrameOutcome<'a>, FrameFailure> {
        let Some(open) = self.channels.touch(frame.channel) else {
            return Ok(DONE);
        };
        let mut frame_run = FrameRun::new(self.decoder, frame.channel, rest);
        let (method, size_max) = (frame.payload, self.message_size_max);
        let Some(first) = frame_run.first_content(size_max) else {
            open.assembly = Some(Assembly::AwaitHeader(PublishMethod::new(exchange, call)));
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
        // After a refusal, the frames consumed here are decoded again and ignored, because their
        // channel is then closing.
        let taken = open.channel.publish_run(
            publish,
            #[inline(always)]
            || {
                if self.session.rate_limit_delay().is_some() {
                    return None;
                }
                let content = frame_run.next_content(method, size_max)?;
                self.publishes += 1;
                Some(content)
            },
        );
        if let Err(refusal) = taken {
            return pending_or_refused(&open.channel, refusal, frame_run.consumed);
        }
        Ok(FrameOutcome::Done {
            taken: frame_run.consumed,
        })
    }

    /// Handles a content header or body frame on a channel other than 0.
    pub(super) fn handle_content(
        &mut self,
        frame: Frame<'_>,
    ) -> Result<FrameOutcome<'static>, FrameFailure> {
        let number = frame.channel;
        let assembly = match self.channels.slot(number) {
            Some(ChannelSlot::Open(open)) => open.assembly.take(),
            // The frame was in flight when the channel was closed.
            Some(
                ChannelSlot::Closing
                | ChannelSlot::CloseCrossed
                | ChannelSlot::ClosedByClient
                | ChannelSlot::Storing,
            ) => return Ok(DONE),
            None => None,
        };
        let Some(assembly) = assembly else {
            return Err(
                FailureCause::from(ProtocolError::ContentWithoutPublish).in_method(MethodId::NONE)
            );
        };
        let step = match frame.kind {
            FrameKind::Header => assembly.add_header(frame.payload),
            _ => assembly.add_body(frame.payload, self.message_size_max),
        };
        let failed = |error: ProtocolError| {
            let at = error.method_of_content();
            FailureCause::from(error).in_method(at)
        };
        match step.map_err(failed)? {
            AssemblyStep::More(assembly) => {
                self.store_partial(number, assembly, frame.kind == FrameKind::Header)?
            }
            AssemblyStep::Complete(content)
                if IncomingBodies::is_large(content.body_size)
                    || self
                        .partial
                        .as_ref()
                        .is_some_and(|partial| partial.is_spilled(number)) =>
            {
                return Ok(FrameOutcome::LargeMessage(Box::new(content)));
            }
            AssemblyStep::Complete(content) => return self.publish_assembled(number, content),
        }
        Ok(DONE)
    }

    /// Stores an incomplete message after its header or another part of its body has arrived.
    fn store_partial(
        &mut self,
        number: u16,
        mut assembly: Assembly,
        is_new: bool,
    ) -> Result<(), FrameFailure> {
        let Some(open) = self.channels.get_open(number) else {
            return Ok(());
        };
        if let Assembly::AwaitBody { content, .. } = &mut assembly {
            // rabbitmq: an oversized message is refused for its size, even if it has other errors.
            if is_new && content.body_size <= self.message_size_max {
                let PublishMethod {
                    exchange,
                    routing_key,
                    ..
                } = &content.method;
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
                .map_err(|cause| cause.in_method(MethodId::BASIC_PUBLISH))?;
        }
        open.assembly = Some(assembly);
        Ok(())
    }

    pub(super) fn discard_assembly(&mut self, number: u16) {
        if let Some(open) = self.channels.get_open(number) {
            open.assembly = None;
        }
        if let Some(partial) = &mut self.partial {
            partial.discard(number);
        }
    }

    /// Returns whether any channel has a message whose body is incomplete.
    pub(crate) fn has_partial_message(&self) -> bool {
        self.partial
            .as_ref()
            .is_some_and(|partial| !partial.is_empty())
    }

    /// Ends the connection if one of its partial messages has stalled. `is_exempt` means that the
    /// client could not have made progress since the last check.
    pub(crate) fn check_progress(&mut self, is_exempt: bool) -> Result<(), CloseReason> {
        let partial = self.partial.as_mut();
        let Some(channel) = partial.and_then(|partial| partial.find_stalled(is_exempt)) else {
            return Ok(());
        };
        let seconds = STALL_TIME.as_secs();
        let error = ProtocolError::BodyStalled { channel, seconds };
        Err(CloseReason::ClosedByServer(Close::protocol_error(
            &error,
            MethodId::BASIC_PUBLISH,
        )))
    }

    pub(super) async fn publish_large(
        &mut self,
        number: u16,
        content: assembler::AssembledMessage,
    ) -> Result<(), FrameFailure> {
        let routing = match &self.partial {
            Some(partial) => {
                let mut routed = pin!(partial.begin_routing(&content));
                match futures::poll!(routed.as_mut()) {
                    Poll::Ready(routed) => Some(routed),
                    Poll::Pending => {
                        // Submit this connection's earlier messages first, because the wait may be
                        // for them.
                        self.channels.end_turn();
                        Some(routed.await)
                    }
                }
            }
            None => None,
        };
        let outcome = self.publish_assembled(number, content)?;
        // Other large messages must not wait for an authentication back end.
        drop(routing);
        if matches!(outcome, FrameOutcome::Done { .. }) {
            return Ok(());
        }
        self.retry_pending_publish(number).await
    }

    /// Waits for the permissions of a channel's pending publish, and publishes it.
    pub(super) async fn retry_pending_publish(&mut self, number: u16) -> Result<(), FrameFailure> {
        // The earlier messages need not wait.
        self.end_turn();
        let Some(open) = self.channels.touch(number) else {
            return Ok(());
        };
        let published = open.channel.retry_pending_publish().await;
        published.map_err(refused_publish)
    }

    fn publish_assembled(
        &mut self,
        number: u16,
        mut content: assembler::AssembledMessage,
    ) -> Result<FrameOutcome<'static>, FrameFailure> {
        if let Some(partial) = &mut self.partial {
            partial
                .complete(number, &mut content)
                .map_err(refused_publish)?;
        }
        // rabbitmq: refuses an oversized message only after its whole body has arrived
        if content.body_size > self.message_size_max {
            let refusal = Refusal::MessageTooLarge {
                size: content.body_size,
                max: self.message_size_max,
                configured: self.message_size_max < MESSAGE_SIZE_CEILING,
            };
            return Err(refused_publish(refusal));
        }
        let head = Publish {
            exchange: &content.method.exchange,
            routing_key: &content.method.routing_key,
            mandatory: content.method.mandatory,
            immediate: content.method.immediate,
            properties: &content.properties,
            body: &[],
        };
        self.publishes += 1;
        let Some(open) = self.channels.touch(number) else {
            return Ok(DONE);
        };
        match open.channel.publish_owned(head, content.body) {
            Ok(()) => Ok(DONE),
            Err(refusal) => pending_or_refused(&open.channel, refusal, 0),
        }
    }
}

/// Handles a refused publish, which ends `taken` bytes after the current frame.
#[cold]
fn pending_or_refused<'a>(
    channel: &Channel,
    refusal: Refusal,
    taken: usize,
) -> Result<FrameOutcome<'a>, FrameFailure> {
    if channel.has_pending_publish() {
        Ok(FrameOutcome::PendingPublish { taken })
    } else {
        Err(refused_publish(refusal))
    }
}

fn refused_publish(refusal: Refusal) -> FrameFailure {
    FailureCause::from(refusal).in_method(MethodId::BASIC_PUBLISH)
}
