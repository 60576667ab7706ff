//! Tests of message assembly with contents that are split in different ways or invalid.

use amqp::{Content as OutContent, FrameEncoder, Properties};

use super::*;

const SIZE_MAX: u64 = 1 << 20;
const DECODER: FrameDecoder = FrameDecoder::new(4096);

fn header_payload(class: u16, weight: u16, size: u64, properties: &[u8]) -> Vec<u8> {
    let mut payload = Vec::new();
    payload.extend_from_slice(&class.to_be_bytes());
    payload.extend_from_slice(&weight.to_be_bytes());
    payload.extend_from_slice(&size.to_be_bytes());
    payload.extend_from_slice(properties);
    payload
}

fn header(size: u64) -> Vec<u8> {
    header_payload(60, 0, size, &[0, 0])
}

fn call() -> BasicPublish<&'static [u8]> {
    BasicPublish {
        exchange: b"x",
        routing_key: b"key",
        mandatory: true,
        immediate: false,
    }
}

fn awaiting_header() -> Assembly {
    Assembly::AwaitHeader(PublishMethod::new("x", &call()))
}

fn more(step: Result<AssemblyStep, ProtocolError>) -> Assembly {
    match step {
        Ok(AssemblyStep::More(assembly)) => assembly,
        other => panic!("more frames are due, not {other:?}"),
    }
}

fn complete(step: Result<AssemblyStep, ProtocolError>) -> AssembledMessage {
    match step {
        Ok(AssemblyStep::Complete(content)) => content,
        other => panic!("the message is whole, not {other:?}"),
    }
}

fn expect_error(step: Result<AssemblyStep, ProtocolError>) -> (u16, String) {
    let error = step.expect_err("a fault");
    (error.code().number(), error.to_string())
}

/// Returns the frames of a publish without its method frame.
fn content_frames(channel: u16, body: &[u8]) -> Vec<u8> {
    let mut frames = Vec::new();
    let content = OutContent {
        properties: Properties::empty(),
        body,
    };
    FrameEncoder::new(4096).publish(&mut frames, channel, &call(), content);
    let (_, method) = DECODER.next(&frames).unwrap().unwrap();
    frames.split_off(method)
}

fn kept_bytes(assembly: &Assembly) -> usize {
    match assembly {
        Assembly::AwaitHeader(_) => 0,
        Assembly::AwaitBody { content, .. } => content.body.len(),
    }
}

#[test]
fn body_in_several_frames_is_reassembled() {
    let assembly = more(awaiting_header().add_header(&header(6)));
    let assembly = more(assembly.add_body(b"abc", SIZE_MAX));
    let assembly = more(assembly.add_body(b"", SIZE_MAX));
    assert_eq!(kept_bytes(&assembly), 3);
    let content = complete(assembly.add_body(b"def", SIZE_MAX));
    assert_eq!(content.body, b"abcdef");
    assert_eq!(content.properties, [0, 0]);
    assert_eq!(content.method, PublishMethod::new("x", &call()));
}

#[test]
fn an_empty_body_has_no_frame() {
    let content = complete(awaiting_header().add_header(&header(0)));
    assert_eq!((content.body.len(), content.body_size), (0, 0));
}

#[test]
fn announced_body_size_allocates_nothing() {
    let assembly = more(awaiting_header().add_header(&header(MESSAGE_SIZE_CEILING)));
    let Assembly::AwaitBody { content, .. } = &assembly else {
        panic!("a body is due")
    };
    assert_eq!(content.body.capacity(), 0);
}

#[test]
fn a_buffer_takes_at_most_twice_what_has_arrived_and_ends_with_the_body() {
    const PART: [u8; 1_000] = [7; 1_000];
    let mut assembly = more(awaiting_header().add_header(&header(100_000)));
    for _ in 1..100 {
        assembly = more(assembly.add_body(&PART, SIZE_MAX));
        let Assembly::AwaitBody { content, .. } = &assembly else {
            panic!("the header has arrived");
        };
        assert!(content.body.capacity() <= 2 * content.body.len());
    }
    let body = complete(assembly.add_body(&PART, SIZE_MAX)).body;
    assert_eq!(body.capacity(), 100_000);
    assert_eq!(body, PART.repeat(100));
}

#[test]
fn a_body_over_the_limit_is_counted_but_not_kept() {
    let mut assembly = more(awaiting_header().add_header(&header(SIZE_MAX + 1)));
    for _ in 0..16 {
        assembly = more(assembly.add_body(&[0; 1 << 16], SIZE_MAX));
        assert_eq!(kept_bytes(&assembly), 0);
    }
    let content = complete(assembly.add_body(&[0], SIZE_MAX));
    assert_eq!((content.body.len(), content.body_size), (0, SIZE_MAX + 1));
}

#[test]
fn a_size_above_the_ceiling_is_a_frame_error() {
    let text = "content body size 536870913 exceeds maximum allowed size 536870912";
    let step = awaiting_header().add_header(&header(MESSAGE_SIZE_CEILING + 1));
    assert_eq!(expect_error(step), (501, text.to_owned()));
}

#[test]
fn a_body_longer_than_announced_is_a_frame_error() {
    let assembly = more(awaiting_header().add_header(&header(2)));
    let text = "content body frame exceeds remaining content size";
    assert_eq!(
        expect_error(assembly.add_body(b"abc", SIZE_MAX)),
        (501, text.to_owned())
    );
}

#[test]
fn frames_out_of_order_are_unexpected() {
    let text = "expected content header for class 60, got non content header frame instead";
    assert_eq!(
        expect_error(awaiting_header().add_body(b"abc", SIZE_MAX)),
        (505, text.to_owned())
    );
    assert_eq!(awaiting_header().unexpected_frame_error().to_string(), text);
    let assembly = more(awaiting_header().add_header(&header(2)));
    let text = "expected content body, got non content body frame instead";
    assert_eq!(assembly.unexpected_frame_error().to_string(), text);
    assert_eq!(
        expect_error(assembly.add_header(&header(2))),
        (505, text.to_owned())
    );
}

#[test]
fn a_header_of_another_class_or_weight_is_unexpected() {
    let text = "expected content header for class 60, got one for class 50 instead";
    let step = awaiting_header().add_header(&header_payload(50, 0, 2, &[0, 0]));
    assert_eq!(expect_error(step), (505, text.to_owned()));
    let text = "expected content header for class 60, got non content header frame instead";
    for class in [60, 50] {
        let step = awaiting_header().add_header(&header_payload(class, 1, 2, &[0, 0]));
        assert_eq!(expect_error(step), (505, text.to_owned()), "class {class}");
    }
}

#[test]
fn malformed_properties_are_an_internal_error() {
    for properties in [&[0x80, 0, 9][..], &[0, 1], &[0], &[0, 0, 1]] {
        let step = awaiting_header().add_header(&header_payload(60, 0, 0, properties));
        assert_eq!(expect_error(step), (541, String::new()), "{properties:?}");
    }
}

/// Parses a content, and asserts that the result does not depend on the previous properties.
fn parse_complete(bytes: &[u8], channel: u16, size_max: u64) -> Option<(amqp::Content<'_>, &[u8])> {
    let found = parse_complete_content(&DECODER, bytes, channel, size_max, None);
    for known in [&[0, 0][..], &[0x10, 0, 2]] {
        let known = Some(Properties::trusted(known));
        assert_eq!(
            parse_complete_content(&DECODER, bytes, channel, size_max, known),
            found
        );
    }
    found
}

#[test]
fn corrupted_content_is_validated_independently_of_earlier_contents() {
    const BODY_SIZE_ENDS_AT: usize = 18;
    let bytes = content_frames(7, b"0123456789");
    for (at, byte) in (0..bytes.len()).flat_map(|at| [0, 1, 3, 0xff].map(|byte| (at, byte))) {
        let mut changed = bytes.clone();
        changed[at] = byte;
        let is_in_body = (bytes.len() - 11..bytes.len() - 1).contains(&at);
        let is_empty = (at, byte) == (BODY_SIZE_ENDS_AT, 0);
        let is_found = parse_complete(&changed, 7, SIZE_MAX).is_some();
        assert_eq!(
            is_found,
            is_in_body || is_empty || changed == bytes,
            "{byte} at {at}"
        );
    }
}

#[test]
fn a_whole_content_is_found_as_slices_of_the_buffer() {
    for body in [&b""[..], b"0123456789"] {
        let mut bytes = content_frames(7, body);
        bytes.extend_from_slice(b"what follows");
        let (content, behind) = parse_complete(&bytes, 7, SIZE_MAX).expect("whole");
        assert_eq!((content.body, behind), (body, &b"what follows"[..]));
        assert_eq!(content.properties.raw(), [0, 0]);
    }
}

#[test]
fn a_content_that_is_cut_anywhere_is_left_to_the_assembly() {
    let bytes = content_frames(7, b"0123456789");
    for end in 0..bytes.len() {
        assert_eq!(parse_complete(&bytes[..end], 7, SIZE_MAX), None, "at {end}");
    }
}

#[test]
fn contents_of_other_channels_in_pieces_or_too_large_are_left_to_the_assembly() {
    let bytes = content_frames(7, b"0123456789");
    assert_eq!(parse_complete(&bytes, 8, SIZE_MAX), None);
    assert_eq!(parse_complete(&bytes, 7, 9), None);
    let bytes = content_frames(7, &[1; 10_000]);
    assert_eq!(parse_complete(&bytes, 7, SIZE_MAX), None);
}
