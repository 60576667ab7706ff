//! Appends complete frames, including their envelopes, to a buffer.
//!
//! [`FrameEncoder`] writes the methods that carry a message, and the `encode_*` functions write all
//! others. Frames that are sent for every message have hand-written encoders that do not allocate,
//! except to grow the buffer. The existing contents of the buffer are never cleared or overwritten.
//!
//! The `*_spliced` methods avoid copying the body. They write everything around it and report, as a
//! [`Splice`], where each part of the body belongs, so the caller can use a vectored write.

use std::ops::Range;

use amq_protocol::protocol::AMQPClass;

use crate::basic::{
    BasicAck, BasicDeliver, BasicGetOk, BasicNack, BasicPublish, BasicReject, BasicReturn,
};
use crate::content_header::BASIC_CLASS_ID;
use crate::frame::{FRAME_END, FRAME_ENVELOPE_BYTES, FRAME_HEADER_BYTES, FrameKind};
use crate::layout::Layout;
use crate::method::METHOD_IDS_BYTES;
use crate::method_payload;
use crate::properties::Properties;
use crate::value::Table;
use crate::wire::{put_length_prefixed, put_short_string};

/// A complete heartbeat frame.
pub const HEARTBEAT_FRAME: [u8; FRAME_ENVELOPE_BYTES] =
    [FrameKind::Heartbeat as u8, 0, 0, 0, 0, 0, 0, FRAME_END];

/// The fixed overhead of a message's content: the header frame's envelope and fixed fields, and the
/// envelope of one body frame.
const CONTENT_FIXED_BYTES: usize = 2 * FRAME_ENVELOPE_BYTES + 12;

/// Encodes messages and splits their bodies at the negotiated frame size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameEncoder {
    /// The number of body bytes in a full frame, at least 1.
    body_bytes_max: usize,
}

/// A message's property block and body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content<'a> {
    /// The property block, which is written unchanged.
    pub properties: Properties<'a>,
    /// The body.
    pub body: &'a [u8],
}

/// A message's property block and the size of a body that is not copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContentByReference<'a> {
    /// The property block, which is written unchanged.
    pub properties: Properties<'a>,
    /// The size of the body in bytes.
    pub body_bytes: usize,
}

/// A part of a body, and the position in the encoded output at which it must be sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Splice {
    /// The offset in the output buffer before which the part is inserted.
    pub at: usize,
    /// The range of the body to insert.
    pub body: Range<usize>,
}

/// The position of an encoded `basic.deliver` frame in the output buffer.
/// [`FrameEncoder::deliver_next`] copies that frame for the deliveries that follow it.
#[derive(Clone, Debug)]
pub struct DeliveryTemplate {
    channel: u16,
    method: Range<usize>,
    /// The offset of the delivery tag from the start of the frame.
    tag_offset: usize,
}

impl FrameEncoder {
    /// Creates an encoder for the negotiated frame size in bytes, including the envelope. 0 means
    /// no limit.
    #[must_use]
    pub fn new(frame_size_max: u32) -> Self {
        let frame_bytes_max = if frame_size_max == 0 {
            u32::MAX
        } else {
            frame_size_max
        };
        let body_bytes_max = usize::try_from(frame_bytes_max)
            .unwrap_or(usize::MAX)
            .saturating_sub(FRAME_ENVELOPE_BYTES)
            .max(1);
        Self { body_bytes_max }
    }

    /// Appends `basic.deliver` and its content.
    #[inline]
    pub fn deliver<S: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        channel: u16,
        deliver: &BasicDeliver<S>,
        content: Content<'_>,
    ) {
        reserve(out, deliver.frame_bytes(), content);
        deliver.put(out, channel);
        self.put_content(out, channel, content);
    }

    /// Appends the first of a run of deliveries that differ only in delivery tag and content.
    /// Returns the template for [`FrameEncoder::deliver_next`].
    #[inline]
    pub fn deliver_first<S: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        channel: u16,
        deliver: &BasicDeliver<S>,
        content: Content<'_>,
    ) -> DeliveryTemplate {
        let at = out.len();
        self.deliver(out, channel, deliver, content);
        DeliveryTemplate {
            channel,
            method: at..at + deliver.frame_bytes(),
            tag_offset: method_frame_bytes(0, &[deliver.consumer_tag.as_ref()]) - 1,
        }
    }

    /// Appends another delivery of a run. Its method frame is a copy of the first one with a new
    /// delivery tag.
    ///
    /// # Panics
    /// If the first delivery is no longer in `out`.
    #[inline]
    pub fn deliver_next(
        &self,
        out: &mut Vec<u8>,
        first: &DeliveryTemplate,
        delivery_tag: u64,
        content: Content<'_>,
    ) {
        let tag_at = out.len() + first.tag_offset;
        out.extend_from_within(first.method.clone());
        if let Some(tag) = out.get_mut(tag_at..).and_then(<[u8]>::first_chunk_mut) {
            *tag = delivery_tag.to_be_bytes();
        }
        self.put_content(out, first.channel, content);
    }

    /// Appends `basic.get-ok` and its content.
    pub fn get_ok<S: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        channel: u16,
        get_ok: &BasicGetOk<S>,
        content: Content<'_>,
    ) {
        reserve(out, get_ok.frame_bytes(), content);
        get_ok.put(out, channel);
        self.put_content(out, channel, content);
    }

    /// Appends `basic.return` and its content.
    pub fn return_<S: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        channel: u16,
        returned: &BasicReturn<S>,
        content: Content<'_>,
    ) {
        reserve(out, returned.frame_bytes(), content);
        returned.put(out, channel);
        self.put_content(out, channel, content);
    }

    /// Appends `basic.publish` and its content.
    #[inline]
    pub fn publish<S: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        channel: u16,
        publish: &BasicPublish<S>,
        content: Content<'_>,
    ) {
        reserve(out, publish.frame_bytes(), content);
        publish.put(out, channel);
        self.put_content(out, channel, content);
    }

    /// Like [`FrameEncoder::deliver`], but does not copy the body. Calls `on_splice` for each part of
    /// the body, in order.
    pub fn deliver_spliced<S: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        channel: u16,
        deliver: &BasicDeliver<S>,
        content: ContentByReference<'_>,
        on_splice: impl FnMut(Splice),
    ) {
        deliver.put(out, channel);
        self.splice_content(out, channel, content, on_splice);
    }

    /// Like [`FrameEncoder::get_ok`], but does not copy the body.
    pub fn get_ok_spliced<S: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        channel: u16,
        get_ok: &BasicGetOk<S>,
        content: ContentByReference<'_>,
        on_splice: impl FnMut(Splice),
    ) {
        get_ok.put(out, channel);
        self.splice_content(out, channel, content, on_splice);
    }

    /// Like [`FrameEncoder::return_`], but does not copy the body.
    pub fn return_spliced<S: AsRef<[u8]>>(
        &self,
        out: &mut Vec<u8>,
        channel: u16,
        returned: &BasicReturn<S>,
        content: ContentByReference<'_>,
        on_splice: impl FnMut(Splice),
    ) {
        returned.put(out, channel);
        self.splice_content(out, channel, content, on_splice);
    }

    // rabbitmq: a header frame is never split, even if it exceeds the negotiated size. An empty
    // body has no body frame.
    #[inline(always)]
    fn put_content(&self, out: &mut Vec<u8>, channel: u16, content: Content<'_>) {
        put_content_header(out, channel, content.properties, content.body.len());
        let mut rest = content.body;
        while !rest.is_empty() {
            let (piece, behind) = rest.split_at(rest.len().min(self.body_bytes_max));
            put_frame_header(out, FrameKind::Body, channel, piece.len());
            out.extend_from_slice(piece);
            out.push(FRAME_END);
            rest = behind;
        }
    }

    fn splice_content(
        &self,
        out: &mut Vec<u8>,
        channel: u16,
        content: ContentByReference<'_>,
        mut on_splice: impl FnMut(Splice),
    ) {
        put_content_header(out, channel, content.properties, content.body_bytes);
        let mut start = 0;
        while start < content.body_bytes {
            let end = start
                .saturating_add(self.body_bytes_max)
                .min(content.body_bytes);
            put_frame_header(out, FrameKind::Body, channel, end - start);
            on_splice(Splice {
                at: out.len(),
                body: start..end,
            });
            out.push(FRAME_END);
            start = end;
        }
    }
}

/// Appends `basic.ack`, which acknowledges a delivery or confirms a publish.
#[inline]
pub fn encode_ack(out: &mut Vec<u8>, channel: u16, ack: BasicAck) {
    put_settlement(out, channel, 80, ack.delivery_tag, u8::from(ack.multiple));
}

/// Appends `basic.nack`, which rejects a delivery or a publish.
#[inline]
pub fn encode_nack(out: &mut Vec<u8>, channel: u16, nack: BasicNack) {
    let bits = u8::from(nack.multiple) | u8::from(nack.requeue) << 1;
    put_settlement(out, channel, 120, nack.delivery_tag, bits);
}

/// Appends `basic.reject`.
#[inline]
pub fn encode_reject(out: &mut Vec<u8>, channel: u16, reject: BasicReject) {
    put_settlement(
        out,
        channel,
        90,
        reject.delivery_tag,
        u8::from(reject.requeue),
    );
}

/// Appends any method. Its table field, if it has one, must be empty. To send a [`Table`], use
/// [`encode_method_with_table`].
pub fn encode_method(out: &mut Vec<u8>, channel: u16, call: &AMQPClass) {
    put_method_frame(out, channel, &method_payload::encode(call));
}

/// Appends a method with `table` in place of its own table field, which must be empty. If the
/// method has no table field, `table` is ignored.
pub fn encode_method_with_table(out: &mut Vec<u8>, channel: u16, call: &AMQPClass, table: &Table) {
    let bare = method_payload::encode(call);
    match table_range(&bare) {
        Some(on_splice) => {
            let (before, rest) = bare.split_at(METHOD_IDS_BYTES + on_splice.start);
            let behind = rest.get(on_splice.len()..).unwrap_or_default();
            let mut payload = before.to_vec();
            table.encode_prefixed(&mut payload);
            payload.extend_from_slice(behind);
            put_method_frame(out, channel, &payload);
        }
        None => put_method_frame(out, channel, &bare),
    }
}

fn table_range(payload: &[u8]) -> Option<Range<usize>> {
    let (class, method) = crate::method::Method::ids(payload)?;
    let Layout::Known(slots) = Layout::of(class, method) else {
        return None;
    };
    Layout::validate(slots, payload.get(METHOD_IDS_BYTES..)?).ok()?
}

fn put_method_frame(out: &mut Vec<u8>, channel: u16, payload: &[u8]) {
    let [c1, c0] = channel.to_be_bytes();
    out.extend_from_slice(&[FrameKind::Method as u8, c1, c0]);
    put_length_prefixed(out, |out| out.extend_from_slice(payload));
    out.push(FRAME_END);
}

/// A method that carries content. `frame_bytes` includes the frame's envelope.
trait ContentMethod {
    fn frame_bytes(&self) -> usize;
    fn put(&self, out: &mut Vec<u8>, channel: u16);
}

impl<S: AsRef<[u8]>> ContentMethod for BasicPublish<S> {
    #[inline]
    fn frame_bytes(&self) -> usize {
        method_frame_bytes(2 + 1, &[self.exchange.as_ref(), self.routing_key.as_ref()])
    }

    #[inline]
    fn put(&self, out: &mut Vec<u8>, channel: u16) {
        put_method_ids(out, channel, 40, self.frame_bytes());
        out.extend_from_slice(&[0; 2]); // reserved: the access ticket
        put_short_string(out, self.exchange.as_ref());
        put_short_string(out, self.routing_key.as_ref());
        let bits = u8::from(self.mandatory) | u8::from(self.immediate) << 1;
        out.extend_from_slice(&[bits, FRAME_END]);
    }
}

impl<S: AsRef<[u8]>> ContentMethod for BasicDeliver<S> {
    #[inline]
    fn frame_bytes(&self) -> usize {
        let strings = [
            self.consumer_tag.as_ref(),
            self.exchange.as_ref(),
            self.routing_key.as_ref(),
        ];
        method_frame_bytes(8 + 1, &strings)
    }

    #[inline]
    fn put(&self, out: &mut Vec<u8>, channel: u16) {
        put_method_ids(out, channel, 60, self.frame_bytes());
        put_short_string(out, self.consumer_tag.as_ref());
        put_tag_and_bit(out, self.delivery_tag, self.redelivered);
        put_short_string(out, self.exchange.as_ref());
        put_short_string(out, self.routing_key.as_ref());
        out.push(FRAME_END);
    }
}

impl<S: AsRef<[u8]>> ContentMethod for BasicGetOk<S> {
    #[inline]
    fn frame_bytes(&self) -> usize {
        method_frame_bytes(
            8 + 1 + 4,
            &[self.exchange.as_ref(), self.routing_key.as_ref()],
        )
    }

    #[inline]
    fn put(&self, out: &mut Vec<u8>, channel: u16) {
        put_method_ids(out, channel, 71, self.frame_bytes());
        put_tag_and_bit(out, self.delivery_tag, self.redelivered);
        put_short_string(out, self.exchange.as_ref());
        put_short_string(out, self.routing_key.as_ref());
        out.extend_from_slice(&self.message_count.to_be_bytes());
        out.push(FRAME_END);
    }
}

impl<S: AsRef<[u8]>> ContentMethod for BasicReturn<S> {
    #[inline]
    fn frame_bytes(&self) -> usize {
        let strings = [
            self.reply_text.as_ref(),
            self.exchange.as_ref(),
            self.routing_key.as_ref(),
        ];
        method_frame_bytes(2, &strings)
    }

    #[inline]
    fn put(&self, out: &mut Vec<u8>, channel: u16) {
        put_method_ids(out, channel, 50, self.frame_bytes());
        out.extend_from_slice(&self.reply_code.to_be_bytes());
        put_short_string(out, self.reply_text.as_ref());
        put_short_string(out, self.exchange.as_ref());
        put_short_string(out, self.routing_key.as_ref());
        out.push(FRAME_END);
    }
}

/// Returns the size of a method frame whose arguments are `fixed_bytes` of fixed-size fields and
/// these short strings.
#[inline]
fn method_frame_bytes(fixed_bytes: usize, strings: &[&[u8]]) -> usize {
    const SHORT_STRING_BYTES_MAX: usize = crate::strings::SHORT_STRING_BYTES_MAX;
    // Truncates like `put_short_string`, so the declared frame size is always correct.
    let strings_bytes: usize = strings
        .iter()
        .map(|bytes| 1 + bytes.len().min(SHORT_STRING_BYTES_MAX))
        .sum();
    FRAME_ENVELOPE_BYTES + METHOD_IDS_BYTES + fixed_bytes + strings_bytes
}

#[inline]
fn reserve(out: &mut Vec<u8>, method_frame_bytes: usize, content: Content<'_>) {
    let content_bytes = content
        .properties
        .raw()
        .len()
        .saturating_add(content.body.len());
    out.reserve(
        method_frame_bytes
            .saturating_add(CONTENT_FIXED_BYTES)
            .saturating_add(content_bytes),
    );
}

#[inline]
fn put_frame_header(out: &mut Vec<u8>, kind: FrameKind, channel: u16, payload_bytes: usize) {
    out.extend_from_slice(&frame_header(kind, channel, payload_bytes));
}

#[inline]
fn frame_header(kind: FrameKind, channel: u16, payload_bytes: usize) -> [u8; FRAME_HEADER_BYTES] {
    let [c1, c0] = channel.to_be_bytes();
    let [s3, s2, s1, s0] = u32::try_from(payload_bytes)
        .unwrap_or(u32::MAX)
        .to_be_bytes();
    [kind as u8, c1, c0, s3, s2, s1, s0]
}

/// Appends the frame header, class id and method id of a method of class `basic`.
#[inline]
fn put_method_ids(out: &mut Vec<u8>, channel: u16, method: u8, frame_bytes: usize) {
    const CLASS: u8 = BASIC_CLASS_ID as u8;
    let payload_bytes = frame_bytes - FRAME_ENVELOPE_BYTES;
    let [t, c1, c0, s3, s2, s1, s0] = frame_header(FrameKind::Method, channel, payload_bytes);
    out.extend_from_slice(&[t, c1, c0, s3, s2, s1, s0, 0, CLASS, 0, method]);
}

#[inline]
fn put_tag_and_bit(out: &mut Vec<u8>, delivery_tag: u64, bit: bool) {
    let [a, b, c, d, e, f, g, h] = delivery_tag.to_be_bytes();
    out.extend_from_slice(&[a, b, c, d, e, f, g, h, u8::from(bit)]);
}

#[inline]
fn put_settlement(out: &mut Vec<u8>, channel: u16, method: u8, delivery_tag: u64, bits: u8) {
    const CLASS: u8 = BASIC_CLASS_ID as u8;
    const PAYLOAD_BYTES: u8 = 13;
    let [c1, c0] = channel.to_be_bytes();
    let [a, b, c, d, e, f, g, h] = delivery_tag.to_be_bytes();
    out.extend_from_slice(&[
        FrameKind::Method as u8,
        c1,
        c0,
        0,
        0,
        0,
        PAYLOAD_BYTES,
        0,
        CLASS,
        0,
        method,
        a,
        b,
        c,
        d,
        e,
        f,
        g,
        h,
        bits,
        FRAME_END,
    ]);
}

#[inline]
fn put_content_header(
    out: &mut Vec<u8>,
    channel: u16,
    properties: Properties<'_>,
    body_bytes: usize,
) {
    const CLASS: u8 = BASIC_CLASS_ID as u8;
    let raw = properties.raw();
    let [t, c1, c0, s3, s2, s1, s0] = frame_header(FrameKind::Header, channel, 12 + raw.len());
    let [b7, b6, b5, b4, b3, b2, b1, b0] = (body_bytes as u64).to_be_bytes();
    out.extend_from_slice(&[
        t, c1, c0, s3, s2, s1, s0, 0, CLASS, 0, 0, b7, b6, b5, b4, b3, b2, b1, b0,
    ]);
    out.extend_from_slice(raw);
    out.push(FRAME_END);
}
