//! basic.publish: what is refused, what is returned.

use integration_tests::connection::encode_publish;
use integration_tests::request::basic_get;
use integration_tests::wire::Argument;
use integration_tests::{
    Close, Properties, Publication, QueueSpec, TestContext, conformance, expect_soon,
};

// amqp 1.8.3.7: a missing exchange
#[test]
fn publishing_to_a_missing_exchange_closes_the_channel_with_404() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let missing = ctx.name("missing");
        channel.publish(&Publication::new(&missing, "k", "body"));
        let text = format!("NOT_FOUND - no exchange '{missing}' in vhost '/'");
        assert_eq!(
            channel.expect_close(),
            Close::channel(404, text, "basic.publish")
        );
    });
}

// rabbitmq: the immediate flag is not implemented.
#[test]
fn an_immediate_publish_closes_with_540() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let publication = Publication {
            immediate: true,
            ..Publication::new("", "k", "body")
        };
        channel.publish(&publication);
        let text = "NOT_IMPLEMENTED - immediate=true";
        assert_eq!(
            channel.expect_close(),
            Close::connection(540, text, "basic.publish")
        );
    });
}

// amqp 1.8.3.7: mandatory
#[test]
fn a_mandatory_message_without_a_route_is_returned_whole() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let properties = Properties {
            content_type: Some("text/plain".to_owned()),
            message_id: Some("id".to_owned()),
            ..Properties::persistent()
        };
        let properties = properties.header("key", "value");
        let key = ctx.name("nowhere");
        let publication = Publication::new("amq.direct", &key, "body")
            .with(properties.clone())
            .mandatory();
        channel.publish(&publication);
        let returned = channel.expect_return();
        assert_eq!((returned.code, returned.text.as_str()), (312, "NO_ROUTE"));
        assert_eq!(
            (returned.exchange, returned.routing_key),
            ("amq.direct".to_owned(), key)
        );
        assert_eq!(
            (returned.properties, returned.body),
            (properties, b"body".to_vec())
        );
    });
}

// amqp 1.8.3.7: a message with an empty body is returned too.
#[test]
fn an_empty_mandatory_message_is_returned() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.publish(&Publication::new("", &ctx.name("nowhere"), "").mandatory());
        assert_eq!(channel.expect_return().body, b"");
    });
}

// amqp 1.8.3.7: mandatory has no effect on routed messages.
#[test]
fn a_mandatory_message_with_a_route_is_not_returned() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.queue("route");
        channel.declare(&QueueSpec::durable(&queue));
        assert!(channel.publish_confirmed(&Publication::to_queue(&queue, "a").mandatory()));
        channel.connection().expect_quiet();
    });
}

// amqp 1.8.3.7: without mandatory a message without a route is dropped.
#[test]
fn a_message_without_a_route_is_dropped_silently() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.publish(&Publication::new("", &ctx.name("nowhere"), "body"));
        channel.sync();
        channel.connection().expect_quiet();
    });
}

// rabbitmq: validated user-id
#[test]
fn a_user_id_of_somebody_else_closes_the_channel_with_406() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let properties = Properties {
            user_id: Some("bob".to_owned()),
            ..Properties::default()
        };
        channel.publish(&Publication::new("amq.direct", "k", "body").with(properties));
        let text = "PRECONDITION_FAILED - user_id property set to 'bob' but authenticated user \
                    was 'guest'";
        assert_eq!(
            channel.expect_close(),
            Close::channel(406, text, "basic.publish")
        );
    });
}

// amqp 4.7: publishes of one channel keep their order.
#[test]
fn publishes_of_one_channel_keep_their_order() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.queue("order");
        channel.declare(&QueueSpec::durable(&queue));
        let texts: Vec<String> = (0..500).map(|n| n.to_string()).collect();
        for (index, text) in texts.iter().enumerate() {
            let persistent = Properties::persistent();
            let properties = if index % 3 == 0 {
                persistent
            } else {
                Properties::default()
            };
            channel.publish(&Publication::to_queue(&queue, text).with(properties));
        }
        channel.expect_ready(&queue, 500);
        assert_eq!(channel.take_all(&queue), texts);
    });
}

// amqp 4.2.6: bodies of any size are delivered unchanged.
#[test]
fn bodies_of_all_sizes_are_preserved() {
    conformance(|ctx| {
        for kind in super::BOTH {
            let channel = ctx.channel();
            let queue = ctx.queue(kind);
            channel.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
            // Sizes around the thresholds at which framing and storage behave differently.
            for length in [
                0, 1, 4095, 4096, 8191, 8192, 131_063, 131_064, 131_065, 1_000_000,
            ] {
                let body: Vec<u8> = (0..length).map(|n: u32| n.to_le_bytes()[0]).collect();
                let publication = Publication::to_queue(&queue, &body);
                let publication = publication.with(Properties::persistent());
                assert!(channel.publish_confirmed(&publication));
                let delivery = channel.get_soon(&queue);
                assert!(
                    delivery.body == body,
                    "{kind}: a body of {length} bytes has changed"
                );
                channel.ack(&delivery);
            }
        }
    });
}

// amqp 1.8.3.7: the empty exchange name is the default exchange.
#[test]
fn a_declared_queue_is_reachable_by_its_name_at_once() {
    conformance(|ctx| {
        for kind in super::BOTH {
            let channel = ctx.channel();
            let queue = ctx.queue(kind);
            channel.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
            channel.publish(&Publication::to_queue(&queue, "a").mandatory());
            assert_eq!(channel.get_soon(&queue).text(), "a", "{kind}");
        }
    });
}

/// Publishes an invalid message and returns the resulting close.
fn publish_error(ctx: &TestContext, exchange: &str, properties: Properties) -> Close {
    let channel = ctx.channel();
    channel.publish(&Publication::new(exchange, "nowhere", "body").with(properties));
    channel.expect_close()
}

/// Invalid properties with the error reported for them. Each entry corrects the previous error, so
/// the list shows the order of the checks.
fn invalid_properties() -> [(Properties, &'static str); 4] {
    let mut all = Properties {
        reply_to: Some("amq.rabbitmq.reply-to".to_owned()),
        user_id: Some("nobody".to_owned()),
        ..Properties::default()
    }
    .header("CC", "no array")
    .expires("soon");
    let mut next_case = || {
        let now = all.clone();
        match (&all.reply_to, &all.expiration, &all.headers) {
            (Some(_), ..) => all.reply_to = None,
            (_, Some(_), _) => all.expiration = None,
            _ => all.headers = None,
        }
        now
    };
    [
        (next_case(), "fast reply consumer does not exist"),
        (next_case(), "invalid expiration 'soon': no_integer"),
        (
            next_case(),
            "invalid message: {unacceptable_type_in_header,\"CC\",longstr}",
        ),
        (
            next_case(),
            "user_id property set to 'nobody' but authenticated user was 'guest'",
        ),
    ]
}

// rabbitmq: which of several errors is reported
#[test]
fn an_error_of_the_exchange_is_reported_before_those_of_the_properties() {
    conformance(|ctx| {
        let missing = ctx.name("missing");
        for (properties, _) in invalid_properties() {
            let text = format!("NOT_FOUND - no exchange '{missing}' in vhost '/'");
            let wanted = Close::channel(404, text, "basic.publish");
            assert_eq!(publish_error(ctx, &missing, properties), wanted);
        }
    });
}

// rabbitmq: which of several errors is reported
#[test]
fn errors_of_the_properties_are_reported_in_their_order() {
    conformance(|ctx| {
        for (properties, text) in invalid_properties() {
            let text = format!("PRECONDITION_FAILED - {text}");
            let wanted = Close::channel(406, text, "basic.publish");
            assert_eq!(publish_error(ctx, "amq.direct", properties), wanted);
        }
    });
}

// rabbitmq: a channel processes its methods in order.
#[test]
fn a_reply_implies_that_earlier_publishes_are_enqueued() {
    conformance(|ctx| {
        for kind in ["classic", "quorum"] {
            let (publisher, reader) = (ctx.channel(), ctx.channel());
            let queue = ctx.queue(kind);
            publisher.declare(&QueueSpec::durable(&queue).argument("x-queue-type", kind));
            for round in 1..=15 {
                publisher.put(&queue, "x");
                publisher.prefetch(round);
                assert!(reader.take(&queue).is_some(), "{kind}, round {round}");
            }
            publisher.put(&queue, "x");
            publisher.close();
            assert!(reader.take(&queue).is_some(), "{kind}, close");
        }
    });
}

// rabbitmq: routing keys are bytes; clients send Latin-1 host names and random identifiers.
#[test]
fn a_non_utf8_routing_key_is_delivered_unchanged() {
    conformance(|ctx| {
        let (channel, queue) = (ctx.channel(), ctx.queue("odd-keys"));
        channel.declare(&QueueSpec::transient(&queue));
        channel.bind(&queue, "amq.fanout", "");
        let connection = ctx.connect();
        connection.channel(1);
        let encode_for = |exchange: &str| {
            let publication = Publication {
                mandatory: true,
                ..Publication::new(exchange, "caf?.log", "x")
            };
            let mut bytes = encode_publish(1, &publication, 131_072);
            let offset = bytes.windows(8).position(|bytes| bytes == b"caf?.log");
            bytes[offset.expect("The frame contains the routing key.") + 3] = 0xE9;
            bytes
        };
        let sent = Argument::ShortString(b"caf\xe9.log".to_vec());
        connection.send_bytes(&encode_for("amq.fanout"));
        expect_soon("a message", &1, || channel.ready(&queue));
        let got = channel.call(&basic_get(&queue, true));
        assert_eq!((got.name, &got.arguments[3]), ("basic.get-ok", &sent));
        connection.send_bytes(&encode_for(""));
        let (returned, _) = connection.wait_for(1, &["basic.return"]);
        assert_eq!(returned.arguments[3], sent);
    });
}
