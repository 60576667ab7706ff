//! Interprets the frames from another broker, and assembles its messages.

use amqp::protocol::{AMQPClass, basic, channel, connection};
use amqp::{BASIC_CLASS_ID, ContentHeader, Frame, FrameKind, Method, TableEncoding, encode_method};
use amqp_client::ClientError;

use crate::endpoint::inbox::InboxState;
use crate::error::LinkError;
use crate::message::Message;

/// The channel of deliveries and publishes, counted from the link's base.
pub(super) const MESSAGE_CHANNEL: u16 = 1;
/// The channel of declarations, bindings, deletions and `basic.get`, counted in the same way.
pub(super) const TOPOLOGY_CHANNEL: u16 = 2;

/// The most memory that is reserved for a body before its bytes arrive.
const RESERVED_BYTES_MAX: usize = 1 << 20;
/// The most replies to the broker's own requests that may wait to be written.
const UNWRITTEN_REPLIES_MAX: u32 = 1_000;

/// The reply to a request, or the close of its channel.
pub(super) type CallResult = Result<AMQPClass, LinkError>;

/// Returns whether the channel with this number is the message channel of its link.
pub(super) fn carries_messages(channel: u16) -> bool {
    channel & 1 == MESSAGE_CHANNEL
}

pub(super) struct Receiver {
    max_message_size: u64,
    partial: Option<PartialMessage>,
    last_tag: u64,
    unwritten_replies: u32,
}

struct PartialMessage {
    purpose: Purpose,
    message: Message,
    /// `None` until the content header has arrived.
    body_size: Option<usize>,
}

#[derive(Clone, Copy)]
enum Purpose {
    Delivery(u64),
    Return,
}

impl Receiver {
    pub(super) fn new(max_message_size: u64) -> Self {
        Self {
            max_message_size,
            partial: None,
            last_tag: 0,
            unwritten_replies: 0,
        }
    }

    pub(super) fn has_replied_often(&self) -> bool {
        self.unwritten_replies > UNWRITTEN_REPLIES_MAX
    }

    /// Records that everything has been written.
    pub(super) fn forget_replies(&mut self) {
        self.unwritten_replies = 0;
    }

    /// Handles a frame other than a close. Returns the result of a request, if the frame is one.
    pub(super) fn on_frame(
        &mut self,
        frame: &Frame<'_>,
        inbox: &mut InboxState,
        out: &mut Vec<u8>,
    ) -> Result<Option<CallResult>, LinkError> {
        let is_of_messages = carries_messages(frame.channel);
        match frame.kind {
            FrameKind::Heartbeat => return Ok(None),
            FrameKind::Method => return self.on_method(frame, inbox, out),
            FrameKind::Header if is_of_messages => self.on_header(frame.payload)?,
            FrameKind::Body if is_of_messages => self.on_body(frame.payload)?,
            // This is the message of `basic.get`, which has been requeued.
            _ if frame.channel != 0 => return Ok(None),
            _ => return Err(violation("content on a channel without messages")),
        }
        let is_complete =
            |partial: &mut PartialMessage| partial.body_size == Some(partial.message.body.len());
        if let Some(complete) = self.partial.take_if(is_complete) {
            match complete.purpose {
                Purpose::Delivery(tag) => inbox.add_delivery(tag, complete.message),
                Purpose::Return => inbox.add_return(complete.message),
            }
        }
        Ok(None)
    }

    fn on_header(&mut self, payload: &[u8]) -> Result<(), LinkError> {
        let header = ContentHeader::decode(payload).map_err(ClientError::from)?;
        let is_valid = header.class_id == BASIC_CLASS_ID && header.weight == 0;
        let partial = self.partial.as_mut();
        let Some(partial) = partial.filter(|partial| is_valid && partial.body_size.is_none())
        else {
            return Err(violation("an invalid or unexpected content header"));
        };
        let (size, limit) = (header.body_size, self.max_message_size);
        if size > limit {
            let error = LinkError::new(format!(
                "a message of {size} bytes is larger than limits.max_message_size ({limit}); \
                 remove the message or raise the limit, then restart the link"
            ));
            // Each further attempt would count towards the source's delivery limit.
            return Err(error.into_final());
        }
        partial.message.properties = match header.scan.header_encoding {
            TableEncoding::Canonical => header.properties.raw().to_vec(),
            TableEncoding::NonCanonical => header.properties.with_canonical_headers(),
        };
        let size = size as usize;
        partial.message.body = Vec::with_capacity(size.min(RESERVED_BYTES_MAX));
        partial.body_size = Some(size);
        Ok(())
    }

    fn on_body(&mut self, payload: &[u8]) -> Result<(), LinkError> {
        match &mut self.partial {
            Some(PartialMessage {
                message,
                body_size: Some(size),
                ..
            }) if message.body.len() + payload.len() <= *size => {
                message.body.extend_from_slice(payload);
                Ok(())
            }
            _ => Err(violation("more body bytes than it had announced")),
        }
    }

    fn on_method(
        &mut self,
        frame: &Frame<'_>,
        inbox: &mut InboxState,
        out: &mut Vec<u8>,
    ) -> Result<Option<CallResult>, LinkError> {
        let is_of_messages = carries_messages(frame.channel);
        if is_of_messages && self.partial.is_some() {
            return Err(violation("a method in the middle of a message"));
        }
        if is_of_messages && let Some(deliver) = Method::raw_deliver(frame.payload) {
            // Acks of several deliveries rely on the order of the tags.
            if deliver.delivery_tag <= self.last_tag {
                return Err(violation("a delivery tag that does not increase"));
            }
            self.last_tag = deliver.delivery_tag;
            let (exchange, key) = (deliver.exchange, deliver.routing_key);
            let message = inbox.names.message(exchange, key, deliver.redelivered);
            self.begin(Purpose::Delivery(deliver.delivery_tag), message);
            return Ok(None);
        }
        match Method::decode(frame.payload).map_err(ClientError::from)? {
            Method::Other(other) => return self.on_other(frame.channel, other.call, inbox, out),
            Method::BasicAck(ack) if is_of_messages => {
                inbox.add_confirm(ack.delivery_tag, ack.multiple, true);
            }
            Method::BasicNack(nack) if is_of_messages => {
                inbox.add_confirm(nack.delivery_tag, nack.multiple, false);
            }
            Method::BasicReturn(returned) if is_of_messages => {
                let (exchange, key) = (returned.exchange, returned.routing_key);
                let message = inbox
                    .names
                    .message(exchange.as_bytes(), key.as_bytes(), false);
                self.begin(Purpose::Return, message);
            }
            Method::BasicGetOk(_) if !is_of_messages => {
                let reply = basic::AMQPMethod::GetOk(basic::GetOk::default());
                return Ok(Some(Ok(AMQPClass::Basic(reply))));
            }
            _ => return Err(violation("a method that only clients send")),
        }
        Ok(None)
    }

    fn begin(&mut self, purpose: Purpose, message: Message) {
        self.partial = Some(PartialMessage {
            purpose,
            message,
            body_size: None,
        });
    }

    fn on_other(
        &mut self,
        number: u16,
        method: AMQPClass,
        inbox: &mut InboxState,
        out: &mut Vec<u8>,
    ) -> Result<Option<CallResult>, LinkError> {
        match method {
            AMQPClass::Connection(connection::AMQPMethod::Blocked(_)) => inbox.is_blocked = true,
            AMQPClass::Connection(connection::AMQPMethod::Unblocked(_)) => inbox.is_blocked = false,
            AMQPClass::Channel(channel::AMQPMethod::Flow(flow)) => {
                if carries_messages(number) {
                    inbox.is_flow_stopped = !flow.active;
                }
                let ok = channel::AMQPMethod::FlowOk(channel::FlowOk {
                    active: flow.active,
                });
                encode_method(out, number, &AMQPClass::Channel(ok));
                self.unwritten_replies += 1;
            }
            AMQPClass::Basic(basic::AMQPMethod::Cancel(_)) => {
                return Err(LinkError::consumer_cancelled());
            }
            reply => return Ok(Some(Ok(reply))),
        }
        Ok(None)
    }
}

fn violation(what: &str) -> LinkError {
    LinkError::new(format!("the broker violated the protocol: it sent {what}"))
}

#[cfg(test)]
mod tests {
    use amqp::{BasicDeliver, Content, FrameDecoder, FrameEncoder, Properties};

    use super::*;
    use crate::endpoint::inbox::Inbox;

    /// Returns the frames of a delivery whose body takes two frames.
    fn delivery(delivery_tag: u64) -> Vec<Vec<u8>> {
        let deliver = BasicDeliver {
            consumer_tag: "c",
            delivery_tag,
            redelivered: false,
            exchange: "x",
            routing_key: "k",
        };
        let content = Content {
            properties: Properties::empty(),
            body: &[7; 5_000],
        };
        let mut bytes = Vec::new();
        FrameEncoder::new(4_096).deliver(&mut bytes, MESSAGE_CHANNEL, &deliver, content);
        let mut frames = Vec::new();
        while let Some(size) = FrameDecoder::new(0).frame_bytes(&bytes).unwrap() {
            frames.push(bytes.drain(..size).collect());
        }
        frames
    }

    /// Returns the number of deliveries that these frames make.
    fn receive(size_max: u64, frames: &[&Vec<u8>]) -> Result<usize, LinkError> {
        let (mut receiver, inbox) = (Receiver::new(size_max), Inbox::default());
        for bytes in frames {
            let (frame, _) = FrameDecoder::new(0).next(bytes).unwrap().unwrap();
            inbox.update(|state| receiver.on_frame(&frame, state, &mut Vec::new()))?;
        }
        Ok(inbox.waiting().0)
    }

    #[test]
    fn only_complete_messages_in_order_are_accepted() {
        let frames = delivery(1);
        let [method, header, first, last] = [0, 1, 2, 3].map(|at| &frames[at]);
        assert_eq!(receive(5_000, &[method, header, first, last]), Ok(1));
        assert_eq!(receive(5_000, &[method, header, first]), Ok(0));
        assert!(receive(4_999, &[method, header]).is_err());
        for wrong in [
            vec![header],
            vec![first],
            vec![method, first],
            vec![method, header, header],
            vec![method, header, first, first],
            vec![method, header, &delivery(2)[0]],
            vec![method, header, first, last, method],
        ] {
            assert!(receive(5_000, &wrong).is_err());
        }
    }
}
