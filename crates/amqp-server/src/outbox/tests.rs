//! Tests that the outbox emits complete frames in order and enforces its limits.

use amqp::{Frame, FrameDecoder, FrameKind, Method};
use bytes::Bytes;

use super::*;
use crate::outgoing::SHARED_BODY_BYTES_MIN;
use crate::reply;

fn outbox() -> FrameOutbox {
    FrameOutbox::new(131_072)
}

/// Drains the outbox and returns the bytes that the writer task would send.
fn written(outbox: &FrameOutbox) -> Vec<u8> {
    let mut turn = WriteBuffer::default();
    outbox.swap(&mut turn);
    let mut bytes = Vec::new();
    while turn.has_remaining() {
        let chunk = turn.chunk();
        bytes.extend_from_slice(chunk);
        let count = chunk.len();
        turn.advance(count);
        outbox.record_write(count);
    }
    bytes
}

fn frames(bytes: &[u8]) -> Vec<Frame<'_>> {
    let decoder = FrameDecoder::new(131_072);
    let mut frames = Vec::new();
    let mut at = 0;
    while let Some((frame, used)) = decoder.next(&bytes[at..]).expect("whole frames") {
        frames.push(frame);
        at += used;
    }
    assert_eq!(at, bytes.len());
    frames
}

fn deliver<'a>(delivery_tag: u64, owner: &'a Bytes, body: &'a [u8]) -> Outgoing<'a> {
    let message = MessageView {
        exchange: "x",
        routing_key: broker::RoutingKey::new(b"key"),
        properties: &[0, 0],
        body,
        owner,
    };
    Outgoing::Deliver {
        consumer_tag: "tag",
        delivery_tag,
        redelivered: false,
        message,
    }
}

#[test]
fn a_taken_buffer_is_held_whole_until_it_is_cleared() {
    let (outbox, mut turn) = (outbox(), WriteBuffer::default());
    outbox.push_heartbeat();
    outbox.swap(&mut turn);
    outbox.record_write(1);
    assert_eq!(outbox.held_bytes(), HEARTBEAT_FRAME.len());
    assert!(outbox.record_cleared(), "the broker has asked");
    assert_eq!(outbox.held_bytes(), 0);
    assert!(!outbox.record_cleared());
}

#[test]
fn small_and_large_deliveries_come_out_whole_and_in_order() {
    let outbox = outbox();
    let large = Bytes::from(vec![7; 300_000]);
    let small = Bytes::from_static(b"small");
    let unowned = [9; SHARED_BODY_BYTES_MIN];
    outbox.push(
        3,
        &[
            deliver(1, &small, &small),
            deliver(2, &large, &large[100..]),
            deliver(3, &small, &small),
            // A body that is not inside its owner's buffer is copied.
            deliver(4, &small, &unowned),
            Outgoing::Ack {
                delivery_tag: 9,
                multiple: true,
            },
        ],
    );
    let bytes = written(&outbox);
    let mut bodies: Vec<Vec<u8>> = Vec::new();
    let mut tags = Vec::new();
    for frame in frames(&bytes) {
        assert_eq!(frame.channel, 3);
        match frame.kind {
            FrameKind::Method => match Method::decode(frame.payload).unwrap() {
                Method::BasicDeliver(deliver) => {
                    tags.push(deliver.delivery_tag);
                    bodies.push(Vec::new());
                }
                Method::BasicAck(ack) => tags.push(ack.delivery_tag),
                other => panic!("unexpected {other:?}"),
            },
            FrameKind::Body => bodies.last_mut().unwrap().extend_from_slice(frame.payload),
            _ => {}
        }
    }
    assert_eq!(tags, [1, 2, 3, 4, 9]);
    assert_eq!(
        bodies,
        [&small[..], &large[100..], &small[..], &unowned[..]]
    );
}

#[test]
fn large_bodies_are_referenced_not_copied() {
    let outbox = outbox();
    let large = Bytes::from(vec![7; 1 << 20]);
    outbox.push(1, &[deliver(1, &large, &large)]);
    let mut turn = WriteBuffer::default();
    outbox.swap(&mut turn);
    assert!(turn.remaining() > 1 << 20);
    assert!(turn.inline().len() < 1024, "only envelopes are written");
}

#[test]
fn a_return_carries_the_bare_name() {
    let outbox = outbox();
    let body = Bytes::from_static(b"b");
    let message = MessageView {
        exchange: "x",
        routing_key: broker::RoutingKey::new(b"key"),
        properties: &[0, 0],
        body: &body,
        owner: &body,
    };
    outbox.push(1, &[Outgoing::Return { message }]);
    let bytes = written(&outbox);
    let Method::BasicReturn(returned) = Method::decode(frames(&bytes)[0].payload).unwrap() else {
        panic!("basic.return");
    };
    assert_eq!(
        (returned.reply_code, returned.reply_text),
        (312, "NO_ROUTE")
    );
}

#[test]
fn broker_is_notified_once_when_a_full_outbox_is_drained() {
    let outbox = outbox();
    let large = Bytes::from(vec![7; 600 << 10]);
    let half = outbox.push(1, &[deliver(1, &large, &large)]);
    assert!(half < OUTBOX_HIGH_WATER);
    let full = outbox.push(1, &[deliver(2, &large, &large)]);
    assert!(full >= OUTBOX_HIGH_WATER);
    let mut turn = WriteBuffer::default();
    outbox.swap(&mut turn);
    assert!(!outbox.record_write(100 << 10));
    assert!(!outbox.record_write(500 << 10));
    assert!(outbox.record_write(200 << 10));
    assert!(!outbox.record_write(100 << 10), "said only once");
}

#[test]
fn a_full_outbox_pauses_the_reader_and_still_takes_frames() {
    let outbox = outbox();
    let large = Bytes::from(vec![7; 8 << 20]);
    for tag in 0..20 {
        outbox.push(1, &[deliver(tag, &large, &large)]);
    }
    assert!(outbox.must_pause(|| false));
    outbox.push_heartbeat();
    assert!(!outbox.failed.is_cancelled());
    assert!(outbox.sent().pending_bytes > 160 << 20);
}

#[tokio::test]
async fn a_disconnected_outbox_gives_its_memory_back() {
    let outbox = outbox();
    let body = Bytes::from_static(b"b");
    outbox.push(1, &[deliver(1, &body, &body)]);
    outbox.disconnect("not reading");
    outbox.wait_for_failure().await;
    assert_eq!(outbox.failure(), "socket error: not reading");
    assert_eq!(outbox.push(1, &[deliver(2, &body, &body)]), 0);
    assert!(written(&outbox).is_empty());
}

#[test]
fn only_replies_are_accepted_after_send_close() {
    let outbox = outbox();
    let body = Bytes::from_static(b"b");
    outbox.send_close(&reply::connection_close_ok());
    outbox.push(1, &[deliver(1, &body, &body)]);
    outbox.reply(0, &reply::connection_close_ok());
    assert_eq!(frames(&written(&outbox)).len(), 2);
}

#[tokio::test]
async fn an_ended_outbox_is_written_to_its_end() {
    let outbox = outbox();
    outbox.push_heartbeat();
    outbox.end();
    assert!(outbox.wait_for_output().await);
    assert_eq!(written(&outbox), HEARTBEAT_FRAME);
    assert!(!outbox.wait_for_output().await);
}

#[test]
fn frame_run_encodes_the_same_bytes_as_single_deliveries() {
    let owner = Bytes::from(vec![7; 2 * SHARED_BODY_BYTES_MIN]);
    let names = ["one", "another"];
    // A Gray code makes every fourth delivery differ from its predecessor in exactly one field.
    let item = |number: usize| {
        let bit = |which: usize| ((number / 4) ^ (number / 8)) >> which & 1;
        Outgoing::Deliver {
            consumer_tag: names[bit(0)],
            delivery_tag: (number as u64) << 40 | 1,
            redelivered: bit(1) == 1,
            message: MessageView {
                exchange: names[bit(2)],
                routing_key: broker::RoutingKey::new(names[bit(3)].as_bytes()),
                properties: [&[0, 0][..], &[0x10, 0, 2]][number % 2],
                body: &owner[..[5, 0, 9, 9, 70, 1, owner.len()][number % 7]],
                owner: &owner,
            },
        }
    };
    let items: Vec<_> = (0..64).map(item).collect();
    let (together, separate) = (outbox(), outbox());
    together.push(3, &items);
    for item in items {
        separate.push(3, &[item]);
    }
    assert!(written(&together) == written(&separate));
}

/// Drains the outbox and returns the method ids of its method frames.
fn written_method_ids(outbox: &FrameOutbox) -> Vec<u8> {
    let bytes = written(outbox);
    let methods = frames(&bytes)
        .into_iter()
        .filter(|frame| frame.kind == FrameKind::Method);
    methods.map(|frame| frame.payload[3]).collect()
}

#[test]
fn a_deferred_reply_is_sent_once_and_precedes_only_its_consumers_frames() {
    const CONSUME_OK: u8 = 21;
    const CANCEL: u8 = 30;
    const DELIVER: u8 = 60;
    let body = Bytes::from_static(b"body");
    let delivery = deliver(1, &body, &body);
    let cancel = Outgoing::CancelConsumer {
        consumer_tag: "tag",
    };
    for (channel, consumer, pushed, expected) in [
        (1, Some("tag"), delivery, [CONSUME_OK, DELIVER]),
        (1, Some("tag"), cancel, [CONSUME_OK, CANCEL]),
        (1, None, delivery, [CONSUME_OK, DELIVER]),
        (1, Some("other"), delivery, [DELIVER, CONSUME_OK]),
        (2, Some("tag"), delivery, [DELIVER, CONSUME_OK]),
    ] {
        let outbox = outbox();
        outbox.defer_reply(
            channel,
            consumer.map(ConsumerTag::new),
            reply::consume_ok("tag"),
        );
        outbox.push(1, &[pushed]);
        outbox.send_deferred_reply();
        assert_eq!(
            written_method_ids(&outbox),
            expected,
            "{channel} {consumer:?}"
        );
    }
}
