//! Direct reply-to: answers without a queue.

use integration_tests::request::{basic_consume, basic_get};
use integration_tests::{
    Channel, Close, ConsumerSpec, Delivery, Properties, Publication, QueueSpec, TestContext, Value,
    conformance,
};

/// The pseudo-queue for direct replies.
const REPLY_TO: &str = "amq.rabbitmq.reply-to";

/// Properties that ask for a direct reply.
fn wants_reply() -> Properties {
    Properties {
        reply_to: Some(REPLY_TO.to_owned()),
        ..Properties::default()
    }
}

/// A requester that consumes replies, a responder, and the request that came to it.
fn request(ctx: &TestContext) -> (Channel, Channel, Delivery) {
    let (requester, responder) = (ctx.channel(), ctx.channel());
    let queue = ctx.queue("requests");
    responder.declare(&QueueSpec::durable(&queue));
    requester.consume(&ConsumerSpec::of(REPLY_TO).tag("replies").no_ack());
    requester.publish(&Publication::to_queue(&queue, "question").with(wants_reply()));
    let request = responder.get_soon(&queue);
    (requester, responder, request)
}

// rabbitmq: direct reply-to
#[test]
fn a_reply_comes_without_a_queue() {
    conformance(|ctx| {
        let (requester, responder, request) = request(ctx);
        let reply_to = request
            .properties
            .reply_to
            .expect("The request names its reply address.");
        // Test suites of client libraries expect two more segments, the second with base64 padding.
        let segments = reply_to.strip_prefix("amq.rabbitmq.reply-to.");
        let (_, key) = segments
            .and_then(|segments| segments.split_once('.'))
            .unwrap_or_default();
        assert!(key.len() > 2 && key.ends_with("=="), "{reply_to}");
        responder.publish(&Publication::to_queue(&reply_to, "answer"));
        let reply = requester.expect_delivery();
        assert_eq!(reply.text(), "answer");
        let actual = (
            reply.consumer_tag.as_str(),
            reply.exchange.as_str(),
            &reply.routing_key,
        );
        assert_eq!(actual, ("replies", "", &reply_to));
    });
}

// rabbitmq: replies are not acknowledged.
#[test]
fn a_reply_consumer_with_acks_closes_the_channel_with_406() {
    conformance(|ctx| {
        let close = ctx
            .channel()
            .refused(&basic_consume(&ConsumerSpec::of(REPLY_TO)));
        let text = "PRECONDITION_FAILED - reply consumer cannot acknowledge";
        assert_eq!(close, Close::channel(406, text, "basic.consume"));
    });
}

// rabbitmq: one reply consumer per channel
#[test]
fn a_second_reply_consumer_closes_the_channel_with_406() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.consume(&ConsumerSpec::of(REPLY_TO).no_ack());
        let close = channel.refused(&basic_consume(&ConsumerSpec::of(REPLY_TO).no_ack()));
        let text = "PRECONDITION_FAILED - reply consumer already set";
        assert_eq!(close, Close::channel(406, text, "basic.consume"));
    });
}

// rabbitmq: asking for replies without listening
#[test]
fn a_request_without_a_reply_consumer_closes_the_channel_with_406() {
    conformance(|ctx| {
        let channel = ctx.channel();
        channel.publish(&Publication::new("amq.direct", "k", "question").with(wants_reply()));
        let text = "PRECONDITION_FAILED - fast reply consumer does not exist";
        assert_eq!(
            channel.expect_close(),
            Close::channel(406, text, "basic.publish")
        );
    });
}

// rabbitmq: a reply address looks like a queue while its requester's channel is open.
#[test]
fn a_reply_address_exists_until_its_channel_closes() {
    conformance(|ctx| {
        let (requester, responder, request) = request(ctx);
        let reply_to = request
            .properties
            .reply_to
            .expect("The request names its reply address.");
        let declared = responder.declare(&QueueSpec::passive(&reply_to));
        assert_eq!((declared.ready, declared.consumers), (0, 1));
        requester.close();
        let declare = integration_tests::request::queue_declare(&QueueSpec::passive(&reply_to));
        assert_eq!(responder.refused(&declare).code, 404);
    });
}

// rabbitmq: late replies are dropped.
#[test]
fn a_reply_to_a_closed_channel_is_dropped() {
    conformance(|ctx| {
        let (requester, responder, request) = request(ctx);
        let reply_to = request
            .properties
            .reply_to
            .expect("The request names its reply address.");
        requester.close();
        responder.publish(&Publication::to_queue(&reply_to, "too late"));
        responder.sync();
    });
}

// rabbitmq: replies are delivered to whoever asked for them and to nobody else.
#[test]
fn others_cannot_consume_or_get_from_a_reply_address() {
    conformance(|ctx| {
        let (_requester, responder, request) = request(ctx);
        let reply_to = request
            .properties
            .reply_to
            .expect("The request names its reply address.");
        assert_eq!(responder.purge(&reply_to), 0);
        let close = responder.refused(&basic_consume(&ConsumerSpec::of(&reply_to).no_ack()));
        let text = format!(
            "PRECONDITION_FAILED - only creator channel may consume from queue '{reply_to}' in \
             vhost '/'"
        );
        assert_eq!(close, Close::channel(406, text, "basic.consume"));
        let channel = ctx.channel();
        channel.send(&basic_get(&reply_to, true));
        let close = channel.connection().expect_close(0);
        let text = format!(
            "NOT_IMPLEMENTED - basic.get not supported by volatile queue '{reply_to}' in vhost '/'"
        );
        assert_eq!(close, Close::connection(540, text, "basic.get"));
    });
}

// rabbitmq: a reply is routed like any message.
#[test]
fn a_reply_reaches_its_requester_once_and_its_cc_and_bcc_queues() {
    conformance(|ctx| {
        let (requester, responder, request) = request(ctx);
        let address = request.properties.reply_to.expect("A reply address.");
        let queues = ["open", "blind"].map(|stem| ctx.queue(stem));
        for queue in &queues {
            responder.declare(&QueueSpec::durable(queue));
        }
        let [cc, bcc] = &queues;
        // The reply address is the routing key or in CC, and always in BCC as well.
        for (key, copy) in [(&address, cc), (cc, &address)] {
            let properties = Properties::persistent()
                .header("CC", vec![Value::from(copy)])
                .header("BCC", vec![Value::from(bcc), Value::from(&address)]);
            let reply = Publication::to_queue(key, "answer").with(properties);
            assert!(responder.publish_confirmed(&reply));
            let reply = requester.expect_delivery();
            assert_eq!(&reply.routing_key, key);
            assert_eq!(
                reply.properties.get("CC"),
                Some(&Value::Array(vec![copy.into()]))
            );
            assert_eq!(reply.properties.get("BCC"), None);
            for queue in &queues {
                assert_eq!(responder.take_all(queue), ["answer"]);
            }
        }
        responder.publish(&Publication::to_queue(&address, "last"));
        assert_eq!(requester.expect_delivery().text(), "last");
    });
}

// rabbitmq: a reply that waits in a delay queue
#[test]
fn a_dead_letter_reaches_a_reply_address() {
    conformance(|ctx| {
        let (requester, responder, request) = request(ctx);
        let address = request.properties.reply_to.expect("A reply address.");
        for spec in [
            QueueSpec::durable(&ctx.queue("wait")),
            QueueSpec::quorum(&ctx.queue("wait-safely"))
                .argument("x-dead-letter-strategy", "at-least-once")
                .argument("x-overflow", "reject-publish"),
        ] {
            let spec = spec
                .argument("x-message-ttl", 10)
                .argument("x-dead-letter-exchange", "")
                .argument("x-dead-letter-routing-key", &address);
            let queue = responder.declare(&spec).name;
            responder.put_all(&queue, [&queue]);
            assert_eq!(requester.expect_delivery().text(), queue);
        }
    });
}
