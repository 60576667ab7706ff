//! Encodes the broker's output for a client, such as deliveries, confirms and returns, as frames in
//! a write buffer.

use std::ptr;

use amqp::{
    BasicAck, BasicDeliver, BasicGetOk, BasicNack, BasicReturn, Content, ContentByReference,
    FrameEncoder, Properties, ReplyCode, encode_ack, encode_method, encode_nack,
};
use broker::{MessageView, Outgoing};
use bytes::Bytes;

use crate::reply;
use crate::write_buffer::WriteBuffer;

/// Bodies of at least this size are referenced instead of copied.
pub(crate) const SHARED_BODY_BYTES_MIN: usize = 8 << 10;

/// Appends all items in order.
pub(crate) fn encode_all(
    encoder: &FrameEncoder,
    buffer: &mut WriteBuffer,
    channel: u16,
    mut out: &[Outgoing<'_>],
) {
    while let Some(item) = out.split_off_first() {
        encode(encoder, buffer, channel, item, &mut out);
    }
}

/// Appends `basic.get-ok` and its content.
pub(crate) fn encode_get_ok(
    encoder: &FrameEncoder,
    buffer: &mut WriteBuffer,
    channel: u16,
    get_ok: &BasicGetOk<&[u8]>,
    message: &MessageView<'_>,
) {
    if !is_shared(message) {
        return encoder.get_ok(buffer.inline(), channel, get_ok, content(message));
    }
    let (small, on_splice) = buffer.splicing(message.owner, message.body);
    encoder.get_ok_spliced(small, channel, get_ok, by_reference(message), on_splice);
}

/// Appends one item. For a delivery, also consumes and appends the leading items of `rest` that can
/// share its method frame.
fn encode(
    encoder: &FrameEncoder,
    buffer: &mut WriteBuffer,
    channel: u16,
    item: &Outgoing<'_>,
    rest: &mut &[Outgoing<'_>],
) {
    match item {
        Outgoing::Deliver {
            consumer_tag,
            delivery_tag,
            redelivered,
            message,
        } => {
            let deliver = BasicDeliver {
                consumer_tag: consumer_tag.as_bytes(),
                delivery_tag: *delivery_tag,
                redelivered: *redelivered,
                exchange: message.exchange.as_bytes(),
                routing_key: &message.routing_key.bytes(),
            };
            encode_deliver(encoder, buffer, channel, &deliver, message, rest);
        }
        Outgoing::Ack {
            delivery_tag,
            multiple,
        } => {
            let ack = BasicAck {
                delivery_tag: *delivery_tag,
                multiple: *multiple,
            };
            encode_ack(buffer.inline(), channel, ack);
        }
        Outgoing::Nack {
            delivery_tag,
            multiple,
        } => {
            // rabbitmq: sets the requeue bit, although it has no meaning here.
            let nack = BasicNack {
                delivery_tag: *delivery_tag,
                multiple: *multiple,
                requeue: true,
            };
            encode_nack(buffer.inline(), channel, nack);
        }
        // rabbitmq: the reply text of a return is only the name of the code.
        Outgoing::Return { message } => {
            let why = (ReplyCode::NoRoute.number(), ReplyCode::NoRoute.name());
            encode_return(encoder, buffer, channel, why, message);
        }
        Outgoing::ReturnFull { message, queue } => {
            let text = format!("queue '{queue}' full");
            let why = (ReplyCode::ContentTooLarge.number(), text.as_str());
            encode_return(encoder, buffer, channel, why, message);
        }
        Outgoing::CommitOk => encode_method(buffer.inline(), channel, &reply::tx_commit_ok()),
        Outgoing::CancelConsumer { consumer_tag } => {
            encode_method(buffer.inline(), channel, &reply::cancel(consumer_tag));
        }
    }
}

#[inline]
fn encode_deliver(
    encoder: &FrameEncoder,
    buffer: &mut WriteBuffer,
    channel: u16,
    deliver: &BasicDeliver<&[u8]>,
    first: &MessageView<'_>,
    rest: &mut &[Outgoing<'_>],
) {
    if is_shared(first) {
        let (small, on_splice) = buffer.splicing(first.owner, first.body);
        return encoder.deliver_spliced(small, channel, deliver, by_reference(first), on_splice);
    }
    prefetch_ahead(rest);
    let frame_run = encoder.deliver_first(buffer.inline(), channel, deliver, content(first));
    // The broker passes equal names as the same slice, so comparing pointers is enough. A false
    // mismatch only starts a new run.
    while let [
        Outgoing::Deliver {
            consumer_tag,
            delivery_tag,
            redelivered,
            message,
        },
        behind @ ..,
    ] = rest
        && ptr::eq(consumer_tag.as_bytes(), deliver.consumer_tag)
        && ptr::eq(message.exchange, first.exchange)
        && message.routing_key.is_identical(&first.routing_key)
        && *redelivered == deliver.redelivered
        && !is_shared(message)
    {
        prefetch_ahead(behind);
        encoder.deliver_next(buffer.inline(), &frame_run, *delivery_tag, content(message));
        *rest = behind;
    }
}

/// Prefetches the body of the delivery after the next one, so that it loads during two copies.
#[inline(always)]
fn prefetch_ahead(rest: &[Outgoing<'_>]) {
    if let [_, Outgoing::Deliver { message, .. }, ..] = rest
        && message.body.len() < SHARED_BODY_BYTES_MIN
    {
        message.prefetch_body();
    }
}

fn encode_return(
    encoder: &FrameEncoder,
    buffer: &mut WriteBuffer,
    channel: u16,
    why: (u16, &str),
    message: &MessageView<'_>,
) {
    let returned = BasicReturn {
        reply_code: why.0,
        reply_text: why.1.as_bytes(),
        exchange: message.exchange.as_bytes(),
        routing_key: &message.routing_key.bytes(),
    };
    if !is_shared(message) {
        encoder.return_(buffer.inline(), channel, &returned, content(message));
        return;
    }
    let (small, on_splice) = buffer.splicing(message.owner, message.body);
    encoder.return_spliced(small, channel, &returned, by_reference(message), on_splice);
}

/// Returns whether the body is sent by reference. It must lie inside its owner's buffer, because
/// only the owner keeps the referenced bytes alive.
fn is_shared(message: &MessageView<'_>) -> bool {
    message.body.len() >= SHARED_BODY_BYTES_MIN && holds(message.owner, message.body)
}

fn holds(owner: &Bytes, body: &[u8]) -> bool {
    let (owner, body) = (owner.as_ptr_range(), body.as_ptr_range());
    owner.start <= body.start && body.end <= owner.end
}

fn content<'a>(message: &MessageView<'a>) -> Content<'a> {
    Content {
        properties: Properties::trusted(message.properties),
        body: message.body,
    }
}

fn by_reference<'a>(message: &MessageView<'a>) -> ContentByReference<'a> {
    let properties = Properties::trusted(message.properties);
    ContentByReference {
        properties,
        body_bytes: message.body.len(),
    }
}
