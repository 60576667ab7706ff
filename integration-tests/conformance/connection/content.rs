//! Content: the header and body frames that follow a method, and errors in their sequence.

use integration_tests::connection::{encode_publish, header_payload};
use integration_tests::request::basic_publish;
use integration_tests::wire::frame::{BODY, HEADER, METHOD, frame};
use integration_tests::{
    Channel, Close, Connection, Properties, Publication, QueueSpec, TestContext, conformance,
};

/// The protocol limit on a body, 512 MiB, whatever the configuration.
const BODY_BYTES_MAX: u64 = 536_870_912;

/// Opens channel 1 and sends basic.publish, so that the broker expects content next.
fn start_publish(ctx: &TestContext) -> (Connection, Channel) {
    let channel = ctx.channel();
    channel.send(&basic_publish(&Publication::new("", "nowhere", "")));
    (channel.connection().clone(), channel)
}

// amqp 4.2.6.1: content follows its method.
#[test]
fn a_content_header_without_a_publish_closes_with_505() {
    conformance(|ctx| {
        let connection = ctx.connect();
        connection.channel(1);
        let header = header_payload(0, &Properties::default());
        connection.send_bytes(&frame(HEADER, 1, &header));
        let close = connection.expect_close(0);
        let text = "UNEXPECTED_FRAME - expected method frame, got non method frame instead";
        assert_eq!(close, Close::connection(505, text, ""));
    });
}

// amqp 4.2.6.1
#[test]
fn a_body_without_a_header_closes_with_505() {
    conformance(|ctx| {
        let (connection, _channel) = start_publish(ctx);
        connection.send_bytes(&frame(BODY, 1, b"body"));
        let text = "UNEXPECTED_FRAME - expected content header for class 60, \
                    got non content header frame instead";
        let close = connection.expect_close(0);
        assert_eq!(close, Close::connection(505, text, "basic.publish"));
    });
}

// amqp 4.2.6.1: the content header has the class of its method.
#[test]
fn a_header_of_another_class_closes_with_505() {
    conformance(|ctx| {
        let (connection, _channel) = start_publish(ctx);
        let mut header = header_payload(0, &Properties::default());
        header[1] = 50;
        connection.send_bytes(&frame(HEADER, 1, &header));
        let text = "UNEXPECTED_FRAME - expected content header for class 60, \
                    got one for class 50 instead";
        let close = connection.expect_close(0);
        assert_eq!(close, Close::connection(505, text, "basic.publish"));
    });
}

// amqp 4.2.6.1: the weight is zero.
#[test]
fn a_header_with_weight_closes_with_505() {
    conformance(|ctx| {
        let (connection, _channel) = start_publish(ctx);
        let mut header = header_payload(0, &Properties::default());
        header[3] = 1;
        connection.send_bytes(&frame(HEADER, 1, &header));
        let close = connection.expect_close(0);
        assert_eq!(close.code, 505, "{close:?}");
    });
}

// amqp 4.2.6: on one channel nothing comes between a method and its content.
#[test]
fn a_method_in_the_middle_of_a_body_closes_with_505() {
    conformance(|ctx| {
        let (connection, channel) = start_publish(ctx);
        connection.send_bytes(&frame(
            HEADER,
            1,
            &header_payload(10, &Properties::default()),
        ));
        connection.send_bytes(&frame(BODY, 1, b"half"));
        channel.send(&integration_tests::request::basic_qos(1));
        let text = "UNEXPECTED_FRAME - expected content body, got non content body frame instead";
        let close = connection.expect_close(0);
        assert_eq!(close, Close::connection(505, text, "basic.publish"));
    });
}

// amqp 4.2.6.2: the body is as long as the header says.
#[test]
fn a_body_longer_than_announced_closes_with_501() {
    conformance(|ctx| {
        let (connection, _channel) = start_publish(ctx);
        connection.send_bytes(&frame(
            HEADER,
            1,
            &header_payload(3, &Properties::default()),
        ));
        connection.send_bytes(&frame(BODY, 1, b"four"));
        let close = connection.expect_close(0);
        assert_eq!(close.code, 501, "{close:?}");
        let wanted = "FRAME_ERROR - content body frame exceeds remaining content size";
        assert_eq!(close.text, wanted);
    });
}

// rabbitmq: no body is larger than 512 MiB.
#[test]
fn an_announced_body_above_512_mib_closes_with_501() {
    conformance(|ctx| {
        let (connection, _channel) = start_publish(ctx);
        let header = header_payload(BODY_BYTES_MAX + 1, &Properties::default());
        connection.send_bytes(&frame(HEADER, 1, &header));
        let close = connection.expect_close(0);
        let wanted = "FRAME_ERROR - content body size 536870913 exceeds maximum allowed size \
                      536870912";
        assert_eq!((close.code, close.text.as_str()), (501, wanted));
    });
}

// rabbitmq: properties that do not parse are an internal error.
#[test]
fn a_malformed_property_list_closes_with_541() {
    conformance(|ctx| {
        let (connection, _channel) = start_publish(ctx);
        let mut header = header_payload(0, &Properties::default());
        let length = header.len();
        // Sets the content-type flag without adding a value.
        header[length - 2] = 0x80;
        connection.send_bytes(&frame(HEADER, 1, &header));
        let close = connection.expect_close(0);
        assert_eq!(close.code, 541, "{close:?}");
    });
}

// rabbitmq: class basic has no second word of property flags.
#[test]
fn continued_property_flags_close_with_541() {
    conformance(|ctx| {
        let (connection, _channel) = start_publish(ctx);
        let mut header = header_payload(0, &Properties::default());
        let length = header.len();
        header[length - 1] = 0x01;
        header.extend([0, 0]);
        connection.send_bytes(&frame(HEADER, 1, &header));
        let close = connection.expect_close(0);
        assert_eq!(close.code, 541, "{close:?}");
    });
}

// rabbitmq: the unused flag bit is ignored.
#[test]
fn the_unused_property_flag_is_tolerated() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.queue("flag");
        channel.declare(&QueueSpec::durable(&queue));
        channel.send(&basic_publish(&Publication::to_queue(&queue, "")));
        let mut header = header_payload(0, &Properties::default());
        let length = header.len();
        header[length - 1] = 0x02;
        channel.connection().send_bytes(&frame(HEADER, 1, &header));
        assert_eq!(channel.get_soon(&queue).text(), "");
    });
}

// amqp 4.2.6.1: an empty body has a header and no frame.
#[test]
fn an_empty_body_has_no_body_frame() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.queue("empty");
        channel.declare(&QueueSpec::durable(&queue));
        channel.put_all(&queue, [""]);
        let delivery = channel.get_soon(&queue);
        assert_eq!(
            (delivery.text().as_str(), delivery.frame_bytes.len()),
            ("", 0)
        );
    });
}

// amqp 4.2.6.2: empty body frames add nothing.
#[test]
fn empty_body_frames_are_allowed() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.queue("empties");
        channel.declare(&QueueSpec::durable(&queue));
        channel.send(&basic_publish(&Publication::to_queue(&queue, "")));
        let connection = channel.connection();
        connection.send_bytes(&frame(
            HEADER,
            1,
            &header_payload(4, &Properties::default()),
        ));
        for part in [&b"ab"[..], b"", b"cd"] {
            connection.send_bytes(&frame(BODY, 1, part));
        }
        assert_eq!(channel.get_soon(&queue).text(), "abcd");
    });
}

// amqp 4.2.6: content of several channels may be interleaved.
#[test]
fn content_of_two_channels_may_be_interleaved() {
    conformance(|ctx| {
        let connection = ctx.connect();
        let (first, second) = (connection.channel(1), connection.channel(2));
        let queue = ctx.queue("woven");
        first.declare(&QueueSpec::durable(&queue));
        for channel in [&first, &second] {
            channel.send(&basic_publish(&Publication::to_queue(&queue, "")));
        }
        for number in [2, 1] {
            let header = header_payload(6, &Properties::default());
            connection.send_bytes(&frame(HEADER, number, &header));
        }
        let parts = [(1, "fir"), (2, "sec"), (2, "ond"), (1, "st!")];
        for (number, part) in parts {
            connection.send_bytes(&frame(BODY, number, part.as_bytes()));
        }
        first.expect_ready(&queue, 2);
        // Order across channels is not guaranteed.
        let mut texts = first.take_all(&queue);
        texts.sort_unstable();
        assert_eq!(texts, ["first!", "second"]);
    });
}

// amqp 4.2.6: an unfinished body does not block other channels.
#[test]
fn another_channel_works_while_a_body_is_unfinished() {
    conformance(|ctx| {
        let connection = ctx.connect();
        let (first, second) = (connection.channel(1), connection.channel(2));
        let queue = ctx.queue("slow");
        first.declare(&QueueSpec::durable(&queue));
        let bytes = encode_publish(1, &Publication::to_queue(&queue, "slow"), 131_072);
        let (begin, end) = bytes.split_at(bytes.len() - 12);
        connection.send_bytes(begin);
        second.sync();
        connection.send_bytes(end);
        assert_eq!(first.get_soon(&queue).text(), "slow");
    });
}

// rabbitmq: a message above max_message_size is refused once it has been received completely.
#[test]
fn a_message_above_the_size_limit_closes_the_channel_with_406() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.queue("huge");
        channel.declare(&QueueSpec::durable(&queue));
        channel.publish(&Publication::to_queue(&queue, vec![0u8; 16_777_217]));
        let text = "PRECONDITION_FAILED - message size 16777217 is larger than configured max \
                    size 16777216";
        assert_eq!(
            channel.expect_close(),
            Close::channel(406, text, "basic.publish")
        );
        assert_eq!(channel.connection().channel(2).ready(&queue), 0);
    });
}

// rabbitmq: the limit itself is allowed.
#[test]
fn a_message_of_exactly_the_size_limit_is_accepted() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.queue("large");
        channel.declare(&QueueSpec::durable(&queue));
        let publication = Publication::to_queue(&queue, vec![1u8; 16_777_216]);
        assert!(channel.publish_confirmed(&publication));
        assert_eq!(channel.get_soon(&queue).body.len(), 16_777_216);
    });
}

// amqp 4.2.3: the frame type of a publish's parts
#[test]
fn frames_of_another_channel_may_come_between_method_and_header() {
    conformance(|ctx| {
        let connection = ctx.connect();
        let (first, second) = (connection.channel(1), connection.channel(2));
        let queue = ctx.queue("gap");
        first.declare(&QueueSpec::durable(&queue));
        let publish = basic_publish(&Publication::to_queue(&queue, "")).encode();
        connection.send_bytes(&frame(METHOD, 1, &publish));
        second.sync();
        let header = header_payload(0, &Properties::default());
        connection.send_bytes(&frame(HEADER, 1, &header));
        assert_eq!(first.get_soon(&queue).text(), "");
    });
}

// amqp 1.5.2.5: a peer may close a channel at any time. Proxies do so when one of the clients that
// share a connection dies in the middle of a publish.
#[test]
fn a_channel_may_be_closed_in_the_middle_of_a_publish() {
    conformance(|ctx| {
        let (connection, channel) = start_publish(ctx);
        connection.send_bytes(&frame(
            HEADER,
            1,
            &header_payload(3, &Properties::default()),
        ));
        channel.close();
        connection.channel(1).sync();
    });
}
