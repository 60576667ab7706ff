//! Publishes and acks sent in one socket write behave as if each had been sent separately.

use integration_tests::request::basic_ack;
use integration_tests::{ConsumerSpec, Properties, Publication, QueueSpec, Value, conformance};

use super::{BOTH, filled};

#[test]
fn small_large_and_unroutable_publishes_keep_their_order_and_their_numbers() {
    conformance(|ctx| {
        let (channel, queue) = (ctx.channel(), ctx.queue("short"));
        let spec = QueueSpec::durable(&queue).argument("x-max-length", 4);
        channel.declare(&spec.argument("x-overflow", "reject-publish"));
        channel.confirm_select();
        let large = "c".repeat(10_000);
        let texts = ["a", "b", &large, "d", "e", "f"];
        let mut batch = Vec::from(texts.map(|text| Publication::to_queue(&queue, text)));
        batch.insert(5, Publication::to_queue(&ctx.queue("missing"), "lost"));
        channel.publish_at_once(&batch);
        let refused = channel.outcomes().into_iter().filter(|(_, acked)| !acked);
        assert_eq!(refused.collect::<Vec<_>>(), [(5, false), (7, false)]);
        assert_eq!(channel.take_all(&queue), texts[..4]);
    });
}

#[test]
fn each_publish_is_handled_by_its_own_properties() {
    conformance(|ctx| {
        let (channel, queue, copies) = (ctx.channel(), ctx.queue("ranked"), ctx.queue("copies"));
        channel.declare(&QueueSpec::durable(&queue).argument("x-max-priority", 5));
        channel.declare(&QueueSpec::durable(&copies));
        channel.confirm_select();
        let plain = || Properties::persistent().header("kind", "plain");
        let batch = [
            ("first", plain()),
            (
                "copied",
                plain().header("CC", Value::Array(vec![copies.as_str().into()])),
            ),
            ("third", plain()),
            ("urgent", plain().priority(5)),
            ("last", plain()),
        ];
        channel.publish_at_once(
            &batch.map(|(text, own)| Publication::to_queue(&queue, text).with(own)),
        );
        channel.outcomes();
        assert_eq!(
            channel.take_all(&queue),
            ["urgent", "first", "copied", "third", "last"]
        );
        assert_eq!(channel.take_all(&copies), ["copied"]);
    });
}

#[test]
fn each_publish_of_a_long_batch_keeps_its_body_and_properties() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &[]);
            channel.confirm_select();
            let text = |n: usize| "x".repeat(n * n % 5_000);
            let properties = |n: usize| match n % 7 {
                0..3 => Properties::persistent().header("mark", "usual"),
                _ => Properties::persistent().header("mark", "m".repeat(n / 2 % 40).as_str()),
            };
            let batch =
                (0..300).map(|n| Publication::to_queue(&queue, text(n)).with(properties(n)));
            channel.publish_at_once(&Vec::from_iter(batch));
            assert!(channel.outcomes().iter().all(|(_, acked)| *acked));
            channel.consume(&ConsumerSpec::of(&queue));
            for (n, delivery) in channel.expect_deliveries(300).iter().enumerate() {
                assert_eq!(delivery.text(), text(n));
                assert_eq!(delivery.properties.get("mark"), properties(n).get("mark"));
            }
        }
    });
}

#[test]
fn only_publishes_before_an_invalid_one_are_enqueued() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &[]);
        let mut batch = ["a", "b", "c", "d"].map(|text| Publication::to_queue(&queue, text));
        batch[2] = batch[2].clone().with(Properties::default().expires("soon"));
        channel.publish_at_once(&batch);
        assert_eq!(channel.expect_close().code, 406);
        let other = ctx.channel();
        other.expect_ready(&queue, 2);
        assert_eq!(other.take_all(&queue), ["a", "b"]);
    });
}

#[test]
fn only_acks_before_an_unknown_tag_take_effect() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["a", "b", "c", "d"]);
            channel.consume(&ConsumerSpec::of(&queue));
            channel.expect_deliveries(4);
            channel.send_at_once(
                [(3, true), (9, false), (4, false)].map(|(tag, multiple)| basic_ack(tag, multiple)),
            );
            assert!(channel.expect_close().text.ends_with("tag 9"));
            let other = ctx.channel();
            other.expect_ready(&queue, 1);
            assert_eq!(other.take_all(&queue), ["d"]);
        }
    });
}
