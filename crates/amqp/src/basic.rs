//! The methods of class `basic` that are sent for every message: publish, deliver, get-ok, return,
//! ack, nack and reject.
//!
//! The structs are generic over their string type `S`. Decoding yields validated `&str`. Encoding
//! accepts any byte string, so the broker can send names from a stored record without validating
//! them again.

use crate::wire::Reader;

/// `basic.publish`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BasicPublish<S> {
    /// The exchange to publish to. The empty name is the default exchange.
    pub exchange: S,
    /// The key that the exchange matches against its bindings.
    pub routing_key: S,
    /// Whether the message is returned to the publisher if no queue matches.
    pub mandatory: bool,
    /// The `immediate` flag, which RabbitMQ refuses.
    pub immediate: bool,
}

/// `basic.deliver`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BasicDeliver<S> {
    /// The consumer that receives the message.
    pub consumer_tag: S,
    /// The number of this delivery on its channel.
    pub delivery_tag: u64,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The exchange that the message was published to.
    pub exchange: S,
    /// The routing key that the message was published with.
    pub routing_key: S,
}

/// `basic.get-ok`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BasicGetOk<S> {
    /// The number of this delivery on its channel.
    pub delivery_tag: u64,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The exchange that the message was published to.
    pub exchange: S,
    /// The routing key that the message was published with.
    pub routing_key: S,
    /// The number of ready messages left in the queue.
    pub message_count: u32,
}

/// `basic.return`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BasicReturn<S> {
    /// The reply code that says why the message was returned.
    pub reply_code: u16,
    /// The reason as text.
    pub reply_text: S,
    /// The exchange that the message was published to.
    pub exchange: S,
    /// The routing key that the message was published with.
    pub routing_key: S,
}

/// `basic.ack`: a client acknowledges a delivery, or the server confirms a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BasicAck {
    /// The delivery tag, or the sequence number of the publish.
    pub delivery_tag: u64,
    /// Whether all lower tags are acknowledged too.
    pub multiple: bool,
}

/// `basic.nack`: a client rejects a delivery, or the server rejects a publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BasicNack {
    /// The delivery tag, or the sequence number of the publish.
    pub delivery_tag: u64,
    /// Whether all lower tags are rejected too.
    pub multiple: bool,
    /// Whether the message is requeued instead of discarded or dead-lettered.
    pub requeue: bool,
}

/// `basic.reject`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BasicReject {
    /// The delivery that is rejected.
    pub delivery_tag: u64,
    /// Whether the message is requeued instead of discarded or dead-lettered.
    pub requeue: bool,
}

const BIT_0: u8 = 1;
const BIT_1: u8 = 2;

// Each `read` returns `None` if the arguments are too short for the method's fields.

impl<'a> BasicPublish<&'a [u8]> {
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'a>) -> Option<Self> {
        reader.take(2)?; // reserved: the access ticket
        let exchange = reader.short_string()?;
        let routing_key = reader.short_string()?;
        let bits = reader.u8()?;
        let (mandatory, immediate) = (bits & BIT_0 != 0, bits & BIT_1 != 0);
        Some(Self {
            exchange,
            routing_key,
            mandatory,
            immediate,
        })
    }

    #[inline]
    pub(crate) fn validate_utf8(self) -> Option<BasicPublish<&'a str>> {
        Some(BasicPublish {
            exchange: text(self.exchange)?,
            routing_key: text(self.routing_key)?,
            mandatory: self.mandatory,
            immediate: self.immediate,
        })
    }
}

impl<'a> BasicDeliver<&'a [u8]> {
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'a>) -> Option<Self> {
        Some(Self {
            consumer_tag: reader.short_string()?,
            delivery_tag: reader.u64()?,
            redelivered: reader.u8()? & BIT_0 != 0,
            exchange: reader.short_string()?,
            routing_key: reader.short_string()?,
        })
    }

    #[inline]
    pub(crate) fn validate_utf8(self) -> Option<BasicDeliver<&'a str>> {
        Some(BasicDeliver {
            consumer_tag: text(self.consumer_tag)?,
            delivery_tag: self.delivery_tag,
            redelivered: self.redelivered,
            exchange: text(self.exchange)?,
            routing_key: text(self.routing_key)?,
        })
    }
}

impl<'a> BasicGetOk<&'a [u8]> {
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'a>) -> Option<Self> {
        Some(Self {
            delivery_tag: reader.u64()?,
            redelivered: reader.u8()? & BIT_0 != 0,
            exchange: reader.short_string()?,
            routing_key: reader.short_string()?,
            message_count: reader.u32()?,
        })
    }

    #[inline]
    pub(crate) fn validate_utf8(self) -> Option<BasicGetOk<&'a str>> {
        Some(BasicGetOk {
            delivery_tag: self.delivery_tag,
            redelivered: self.redelivered,
            exchange: text(self.exchange)?,
            routing_key: text(self.routing_key)?,
            message_count: self.message_count,
        })
    }
}

impl<'a> BasicReturn<&'a [u8]> {
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'a>) -> Option<Self> {
        Some(Self {
            reply_code: reader.u16()?,
            reply_text: reader.short_string()?,
            exchange: reader.short_string()?,
            routing_key: reader.short_string()?,
        })
    }

    #[inline]
    pub(crate) fn validate_utf8(self) -> Option<BasicReturn<&'a str>> {
        Some(BasicReturn {
            reply_code: self.reply_code,
            reply_text: text(self.reply_text)?,
            exchange: text(self.exchange)?,
            routing_key: text(self.routing_key)?,
        })
    }
}

impl BasicAck {
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let delivery_tag = reader.u64()?;
        Some(Self {
            delivery_tag,
            multiple: reader.u8()? & BIT_0 != 0,
        })
    }
}

impl BasicNack {
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let delivery_tag = reader.u64()?;
        let bits = reader.u8()?;
        Some(Self {
            delivery_tag,
            multiple: bits & BIT_0 != 0,
            requeue: bits & BIT_1 != 0,
        })
    }
}

impl BasicReject {
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let delivery_tag = reader.u64()?;
        Some(Self {
            delivery_tag,
            requeue: reader.u8()? & BIT_0 != 0,
        })
    }
}

#[inline]
fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}
