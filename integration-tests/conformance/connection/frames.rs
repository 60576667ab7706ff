//! Malformed frames. The reply texts are RabbitMQ's, Erlang notation included, since people search
//! for them.

use integration_tests::wire::frame::{BODY, HEADER, HEARTBEAT, METHOD, frame, frame_with};
use integration_tests::{Close, Connection, Login, Method, TestContext, conformance};

/// Sends `bytes` on a new connection with channel 1 open, and returns the resulting close.
fn close_after(ctx: &TestContext, bytes: &[u8]) -> Close {
    let connection = ctx.connect();
    connection.channel(1);
    connection.send_bytes(bytes);
    connection.expect_close(0)
}

// amqp 4.2.3: the frame-end octet is 206.
#[test]
fn a_wrong_end_byte_closes_with_501() {
    conformance(|ctx| {
        let close = close_after(ctx, &frame_with(HEARTBEAT, 0, 0, &[], 0));
        let text = "FRAME_ERROR - type 8, all octets = <<>>: {invalid_frame_end_marker,0}";
        assert_eq!(close, Close::connection(501, text, ""));
    });
}

// amqp 4.2.3: only the four types are valid.
#[test]
fn an_unknown_frame_type_closes_with_501() {
    conformance(|ctx| {
        let close = close_after(ctx, &frame(9, 0, b"abc"));
        let text = "FRAME_ERROR - type 9, all octets = <<\"abc\">>: unknown_frame";
        assert_eq!(close, Close::connection(501, text, ""));
    });
}

// amqp 4.2.7: a heartbeat is empty.
#[test]
fn a_heartbeat_with_payload_closes_with_501() {
    conformance(|ctx| {
        let close = close_after(ctx, &frame(HEARTBEAT, 0, b"x"));
        let text = "FRAME_ERROR - type 8, all octets = <<\"x\">>: unknown_frame";
        assert_eq!(close, Close::connection(501, text, ""));
    });
}

// amqp 4.2.7: heartbeats belong to channel 0.
#[test]
fn a_heartbeat_on_a_channel_closes_with_505() {
    conformance(|ctx| {
        let close = close_after(ctx, &frame(HEARTBEAT, 1, &[]));
        let text = "UNEXPECTED_FRAME - type 8, all octets = <<>>";
        assert_eq!(close, Close::connection(505, text, ""));
    });
}

// amqp 4.2.3: a frame may not be larger than agreed.
#[test]
fn a_frame_above_the_agreed_size_closes_with_501() {
    conformance(|ctx| {
        // Frames up to eight bytes above the negotiated size are tolerated.
        let size = 131_072 + 1;
        let close = close_after(ctx, &frame(BODY, 1, &vec![0; size]));
        let text = "FRAME_ERROR - type 3, all octets = <<>>: {frame_too_large,131073,131064}";
        assert_eq!(close, Close::connection(501, text, ""));
    });
}

// amqp 4.2.3: the size is checked in the frame header, before the payload arrives.
#[test]
fn a_huge_frame_is_refused_before_its_payload_arrives() {
    conformance(|ctx| {
        let close = close_after(ctx, &[METHOD, 0, 1, 0xFF, 0xFF, 0xFF, 0xFF]);
        assert_eq!(close.code, 501, "{close:?}");
        let wanted = "FRAME_ERROR - type 1, all octets = <<>>: {frame_too_large,4294967295,131064}";
        assert_eq!(close.text, wanted);
    });
}

// rabbitmq: before tune-ok, a frame above 8192 bytes closes the socket.
#[test]
fn a_large_frame_before_tune_ok_closes_the_socket_silently() {
    conformance(|ctx| {
        let connection = Connection::dial(ctx.address());
        connection.start();
        let mut login = Login::default();
        login.properties = login.properties.with("filler", "x".repeat(9000));
        connection.send(0, &login.start_ok());
        connection.expect_gone();
    });
}

// rabbitmq: content is not allowed on channel 0.
#[test]
fn a_content_body_on_channel_0_closes_with_505() {
    conformance(|ctx| {
        let close = close_after(ctx, &frame(BODY, 0, b"abc"));
        let text = "UNEXPECTED_FRAME - type 3, all octets = <<\"abc\">>";
        assert_eq!(close, Close::connection(505, text, ""));
    });
}

// rabbitmq: a content header of fewer than twelve bytes is an unknown frame.
#[test]
fn a_short_content_header_on_channel_0_closes_with_501() {
    conformance(|ctx| {
        let close = close_after(ctx, &frame(HEADER, 0, b"abc"));
        let text = "FRAME_ERROR - type 2, all octets = <<\"abc\">>: unknown_frame";
        assert_eq!(close, Close::connection(501, text, ""));
    });
}

// rabbitmq: an unknown class closes the socket without a connection.close.
#[test]
fn an_unknown_class_closes_the_socket_silently() {
    conformance(|ctx| {
        let connection = ctx.connect();
        connection.channel(1);
        connection.send_bytes(&frame(METHOD, 1, &[0, 99, 0, 1]));
        connection.expect_gone();
    });
}

// rabbitmq: an unknown method of a known class
#[test]
fn an_unknown_method_closes_with_501() {
    conformance(|ctx| {
        let close = close_after(ctx, &frame(METHOD, 1, &[0, 60, 0, 200]));
        assert_eq!(
            (close.code, close.text.as_str()),
            (501, "FRAME_ERROR - cannot decode <<>>")
        );
        assert_eq!(close.fault, (60, 200));
    });
}

// rabbitmq: arguments that end too early
#[test]
fn truncated_arguments_close_with_501() {
    conformance(|ctx| {
        let close = close_after(ctx, &frame(METHOD, 1, &[0, 60, 0, 80, 0]));
        let text = "FRAME_ERROR - cannot decode <<0>>";
        assert_eq!(close, Close::connection(501, text, "basic.ack"));
    });
}

// rabbitmq: trailing bytes after the arguments
#[test]
fn bytes_after_the_arguments_close_with_501() {
    conformance(|ctx| {
        let mut payload = Method::new("tx.select", vec![]).encode();
        payload.push(0);
        let close = close_after(ctx, &frame(METHOD, 1, &payload));
        let text = "FRAME_ERROR - cannot decode <<0>>";
        assert_eq!(close, Close::connection(501, text, "tx.select"));
    });
}

// rabbitmq: on channel 0, truncated arguments are an internal error.
#[test]
fn truncated_arguments_on_channel_0_close_with_541() {
    conformance(|ctx| {
        let close = close_after(ctx, &frame(METHOD, 0, &[0, 10, 0, 50, 0]));
        assert_eq!((close.code, close.fault), (541, (0, 0)), "{close:?}");
        assert!(close.text.starts_with("INTERNAL_ERROR"), "{close:?}");
    });
}

// rabbitmq: names are UTF-8.
#[test]
fn a_name_that_is_not_utf_8_closes_with_501() {
    conformance(|ctx| {
        let name = integration_tests::wire::Argument::ShortString(vec![0xC3, 0x28]);
        let arguments = vec![0u16.into(), name, false.into()];
        let get = Method::new("basic.get", arguments).encode();
        let close = close_after(ctx, &frame(METHOD, 1, &get));
        assert_eq!(close.code, 501, "{close:?}");
        assert_eq!(close.text, "FRAME_ERROR - Malformed UTF-8 in shortstr");
    });
}

// amqp 4.2.3: the byte stream may be split anywhere.
#[test]
fn frames_that_come_byte_by_byte_are_understood() {
    conformance(|ctx| {
        let connection = ctx.connect();
        let channel = connection.channel(1);
        let bytes = frame(
            METHOD,
            1,
            &integration_tests::request::basic_qos(1).encode(),
        );
        bytes
            .iter()
            .for_each(|byte| connection.send_bytes(&[*byte]));
        channel.wait_for(&["basic.qos-ok"]);
    });
}

// amqp 2.3.5.1: many methods in one packet are answered in order.
#[test]
fn methods_that_come_together_are_answered_in_order() {
    conformance(|ctx| {
        let connection = ctx.connect();
        let (first, second) = (connection.channel(1), connection.channel(2));
        let mut bytes = Vec::new();
        for number in [1, 2, 1] {
            let qos = integration_tests::request::basic_qos(1).encode();
            bytes.extend(frame(METHOD, number, &qos));
        }
        connection.send_bytes(&bytes);
        first.wait_for(&["basic.qos-ok"]);
        first.wait_for(&["basic.qos-ok"]);
        second.wait_for(&["basic.qos-ok"]);
    });
}
