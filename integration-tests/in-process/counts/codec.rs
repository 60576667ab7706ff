//! The codec: decoding publishes and acks, and encoding deliveries.

use std::hint::black_box;

use amqp::{
    BasicAck, BasicDeliver, BasicPublish, Content, ContentHeader, FrameDecoder, FrameEncoder,
    Method, Properties, encode_ack,
};

use crate::case::Case;
use crate::counting::counted;

const FRAME_SIZE_MAX: u32 = 131_072;
const DECODER: FrameDecoder = FrameDecoder::new(FRAME_SIZE_MAX);
/// Persistent, nothing else.
const PROPERTIES: Properties<'_> = Properties::trusted(&[0x10, 0, 2]);
const BODY: [u8; 1024] = [7; 1024];
const ROUNDS: u64 = 2_000;

pub(crate) fn cases() -> Vec<Case> {
    vec![
        Case::new("codec: decode a publish of 16 B", ROUNDS, 1, |rounds| {
            decode(rounds, &published(16));
        }),
        Case::new("codec: decode a publish of 1 KiB", ROUNDS, 1, |rounds| {
            decode(rounds, &published(1024));
        }),
        Case::new("codec: decode an ack", ROUNDS, 1, |rounds| {
            decode(rounds, &acked());
        }),
        Case::new("codec: encode a deliver of 16 B", ROUNDS, 1, |rounds| {
            encode(rounds, 16);
        }),
        Case::new("codec: encode a deliver of 1 KiB", ROUNDS, 1, |rounds| {
            encode(rounds, 1024);
        }),
    ]
}

fn published(body_bytes: usize) -> Vec<u8> {
    let publish = BasicPublish {
        exchange: "orders",
        routing_key: "order.created",
        mandatory: false,
        immediate: false,
    };
    let content = Content {
        properties: PROPERTIES,
        body: &BODY[..body_bytes],
    };
    let mut out = Vec::new();
    FrameEncoder::new(FRAME_SIZE_MAX).publish(&mut out, 1, &publish, content);
    out
}

fn acked() -> Vec<u8> {
    let mut out = Vec::new();
    let ack = BasicAck {
        delivery_tag: 77,
        multiple: false,
    };
    encode_ack(&mut out, 1, ack);
    out
}

fn decode(rounds: u64, stream: &[u8]) {
    counted(&mut || (0..rounds).for_each(|_| decode_frames(black_box(stream))));
}

/// A method, and the content behind it if there is one.
fn decode_frames(stream: &[u8]) {
    let mut rest = stream;
    let mut frames = 0;
    while let Some((frame, consumed)) = DECODER.next(rest).expect("no fault") {
        match frames {
            0 => drop(black_box(Method::decode(frame.payload).expect("a method"))),
            1 => drop(black_box(
                ContentHeader::decode(frame.payload).expect("a content header"),
            )),
            _ => drop(black_box(frame.payload)),
        }
        frames += 1;
        rest = &rest[consumed..];
    }
}

fn encode(rounds: u64, body_bytes: usize) {
    let deliver = BasicDeliver {
        consumer_tag: "ctag1.0123456789abcdef",
        delivery_tag: 77,
        redelivered: false,
        exchange: "orders",
        routing_key: "order.created",
    };
    let content = Content {
        properties: PROPERTIES,
        body: &BODY[..body_bytes],
    };
    let encoder = FrameEncoder::new(FRAME_SIZE_MAX);
    let mut out = Vec::with_capacity(4096);
    counted(&mut || {
        for _ in 0..rounds {
            out.clear();
            encoder.deliver(&mut out, 1, black_box(&deliver), black_box(content));
            black_box(&out);
        }
    });
}
