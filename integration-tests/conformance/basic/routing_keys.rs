//! Routing keys are bytes: whatever is published comes out unchanged.

use integration_tests::{
    Channel, ConsumerSpec, ExchangeSpec, Properties, Publication, QueueSpec, TestContext, Value,
    conformance, conformance_in_vhost,
};
use serde_json::json;

use super::BOTH;

const LATIN_1: &[u8] = b"s\xf8r.log";

/// Keys that are not UTF-8, up to the longest, and valid ones with private-use characters.
fn keys() -> [Vec<u8>; 5] {
    [
        LATIN_1.to_vec(),
        vec![0xFE; 255],
        "ß".repeat(128).as_bytes()[..255].to_vec(),
        "s\u{F7F8}r.log".into(),
        "\u{F741}".repeat(85).into(),
    ]
}

/// A fanout exchange, and a queue that is bound to it.
fn bound_queue(
    ctx: &TestContext,
    channel: &Channel,
    describe: impl FnOnce(QueueSpec) -> QueueSpec,
) -> (String, String) {
    let (exchange, queue) = (ctx.exchange("keys"), ctx.queue("keys"));
    channel.declare_exchange(&ExchangeSpec::durable(&exchange, "fanout"));
    channel.declare(&describe(QueueSpec::durable(&queue)));
    channel.bind(&queue, &exchange, "");
    (exchange, queue)
}

#[test]
fn any_key_is_unchanged_in_gets_and_deliveries() {
    conformance(|ctx| {
        for kind in BOTH {
            let channel = ctx.channel();
            let (exchange, queue) =
                bound_queue(ctx, &channel, |spec| spec.argument("x-queue-type", kind));
            let publication = Publication::new(&exchange, "", "m");
            for key in keys() {
                channel.publish_with_key(&publication, &key);
                assert_eq!(channel.take_key(&queue), key);
            }
            for key in keys() {
                channel.publish_with_key(&publication, &key);
            }
            channel.consume(&ConsumerSpec::of(&queue).no_ack());
            for key in keys() {
                assert_eq!(channel.expect_key("basic.deliver"), key);
            }
        }
    });
}

#[test]
fn any_key_is_unchanged_in_a_return() {
    conformance(|ctx| {
        let channel = ctx.channel();
        for key in keys() {
            channel.publish_with_key(&Publication::new("", "", "m").mandatory(), &key);
            assert_eq!(channel.expect_key("basic.return"), key);
        }
    });
}

#[test]
fn a_binding_matches_its_own_bytes_only() {
    conformance(|ctx| {
        let (channel, queue) = (ctx.channel(), ctx.queue("private-use"));
        let (exchange, key) = (ctx.exchange("direct"), "s\u{F7F8}r.log");
        channel.declare_exchange(&ExchangeSpec::durable(&exchange, "direct"));
        channel.declare(&QueueSpec::durable(&queue));
        channel.bind(&queue, &exchange, key);
        channel.publish_with_key(&Publication::new(&exchange, "", "other"), LATIN_1);
        channel.publish_with_key(&Publication::new(&exchange, "", "own"), key.as_bytes());
        assert_eq!(channel.take_all(&queue), ["own"]);
    });
}

#[test]
fn x_death_keeps_the_bytes_of_routing_and_cc_keys() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let (dead_exchange, dead) = bound_queue(ctx, &channel, |spec| spec);
        let (exchange, queue) = bound_queue(ctx, &channel, |spec| {
            spec.argument("x-dead-letter-exchange", &dead_exchange)
        });
        let copy = Value::Text(b"\xff".to_vec());
        let properties = Properties::default().header("CC", vec![copy.clone()]);
        let publication = Publication::new(&exchange, "", "m").with(properties);
        for key in keys() {
            channel.publish_with_key(&publication, &key);
            channel.discard(&channel.get_soon(&queue));
            let letter = channel.get_soon(&dead);
            let death = &letter
                .properties
                .get("x-death")
                .expect("An x-death header.")
                .elements()[0];
            let named = death.as_table().and_then(|death| death.get("routing-keys"));
            let wanted = Value::Array(vec![Value::Text(key.clone()), copy.clone()]);
            assert_eq!(named, Some(&wanted));
            channel.requeue(&letter);
            assert_eq!(channel.take_key(&dead), key);
        }
    });
}

#[test]
fn a_dead_letter_routing_key_may_be_any_bytes() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let (dead_exchange, dead) = bound_queue(ctx, &channel, |spec| spec);
        for key in keys() {
            let (_, queue) = bound_queue(ctx, &channel, |spec| {
                spec.argument("x-dead-letter-exchange", &dead_exchange)
                    .argument("x-dead-letter-routing-key", Value::Text(key.clone()))
            });
            channel.put_all(&queue, ["m"]);
            channel.discard(&channel.get_soon(&queue));
            assert_eq!(channel.take_key(&dead), key);
        }
    });
}

#[test]
fn the_http_api_shows_a_binary_key_as_base64() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        channel.declare(&QueueSpec::durable("q"));
        channel.bind("q", "amq.fanout", "");
        channel.publish_with_key(&Publication::new("amq.fanout", "", "m"), b"\xff");
        let body = json!({"count": 1, "ackmode": "ack_requeue_false", "encoding": "auto"});
        let got = vhost.post("queues", "q/get", &body).body;
        assert_eq!(got[0]["routing_key"], "Not UTF-8, base64 is: /w==");
    });
}
