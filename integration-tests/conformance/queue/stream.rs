//! Streams: where consumers start, credit, refusals, retention, filters and named offsets.

use integration_tests::request::{basic_consume, basic_get, queue_declare, queue_purge};
use integration_tests::stream::{expect_from, offset_of, reader, start_reading, stream};
use integration_tests::{
    ConsumerSpec, Properties, Publication, QueueSpec, Table, Value, conformance,
    conformance_in_vhost, expect_soon, own_broker,
};
use serde_json::json;

#[test]
fn every_consumer_reads_from_its_own_start() {
    conformance(|ctx| {
        let (publisher, name) = (ctx.channel(), ctx.queue("s"));
        publisher.declare(&stream(&name));
        let texts = ["a", "b", "c", "d", "e"];
        for text in &texts[..3] {
            publisher.put_all(&name, [text]);
        }
        let starts = [
            (Value::from("first"), 0),
            (Value::from("1h"), 0),
            (Value::Timestamp(1), 0),
            (Value::I8(1), 1),
            (Value::from("last"), 2),
            (Value::from("next"), 3),
            (Value::I64(4), 4),
        ];
        let readers = starts.map(|(start, first): (Value, u8)| {
            (
                start_reading(ctx.channel(), 9, &reader(&name, start)),
                first,
            )
        });
        publisher.put_all(&name, &texts[3..]);
        for (channel, first) in readers {
            expect_from(&channel, first.into(), &texts[usize::from(first)..]);
        }
    });
}

#[test]
fn each_settlement_returns_one_credit_and_nothing_is_redelivered() {
    conformance(|ctx| {
        let (channel, name) = (ctx.channel(), ctx.queue("s"));
        channel.declare(&stream(&name));
        channel.put_all(&name, ["a", "b", "c", "d", "e", "f"]);
        let channel = start_reading(channel, 2, &reader(&name, "first"));
        let first = expect_from(&channel, 0, &["a", "b"]);
        channel.requeue(&first[1]);
        let third = expect_from(&channel, 2, &["c"]);
        channel.discard(&third[0]);
        channel.ack(&first[0]);
        expect_from(&channel, 3, &["d", "e"]);
        channel.expect_no_delivery();
    });
}

#[test]
fn what_a_stream_cannot_do_is_refused() {
    conformance(|ctx| {
        let name = ctx.queue("s");
        ctx.channel()
            .declare(&stream(&name).argument("x-max-age", "1h"));
        ctx.channel()
            .declare(&stream(&name).argument("x-max-age", "60m"));
        let other = stream(&ctx.queue("t"));
        let consumer = || ConsumerSpec::of(&name);
        let declare = |spec: QueueSpec| queue_declare(&spec);
        for (prefetch, method, code, text) in [
            (
                1,
                declare(stream(&name).argument("x-max-age", "2h")),
                406,
                "inequivalent arg 'x-max-age'",
            ),
            (
                1,
                declare(other.argument("x-message-ttl", 5)),
                406,
                "invalid arg 'x-message-ttl'",
            ),
            (
                0,
                basic_consume(&consumer()),
                406,
                "prefetch count is not set",
            ),
            (
                1,
                basic_consume(&reader(&name, "3")),
                406,
                "invalid_stream_offset_arg",
            ),
            (
                1,
                basic_consume(&consumer().no_ack()),
                540,
                "automatic acknowledgement",
            ),
            (1, basic_get(&name, false), 540, "basic.get not supported"),
            (1, queue_purge(&name), 540, "queue.purge not supported"),
        ] {
            let channel = ctx.channel();
            channel.prefetch(prefetch);
            let close = channel.refused(&method);
            assert!(close.code == code && close.text.contains(text), "{close:?}");
        }
    });
}

#[test]
fn dead_letters_arrive_in_a_stream_with_their_history() {
    conformance(|ctx| {
        let (channel, name, work) = (ctx.channel(), ctx.queue("s"), ctx.queue("work"));
        channel.declare(&stream(&name));
        let source = QueueSpec::quorum(&work)
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", &name);
        channel.declare(&source);
        channel.put_all(&work, ["dead"]);
        channel.discard(&channel.get_soon(&work));
        let channel = start_reading(channel, 1, &reader(&name, "first"));
        let dead = expect_from(&channel, 0, &["dead"]);
        assert!(dead[0].properties.get("x-death").is_some());
    });
}

/// RabbitMQ filters by chunk, and drops headers that are tables.
#[test]
fn a_filter_is_exact_and_properties_are_unchanged() {
    own_broker(|| {
        conformance(|ctx| {
            let (channel, name) = (ctx.channel(), ctx.queue("s"));
            channel.declare(&stream(&name));
            let properties = |region: &str| {
                Properties::default()
                    .header("x-stream-filter-value", region)
                    .header("nested", Table::default().with("key", 1))
            };
            let regions = ["north", "south", "east", "north"];
            let publications =
                regions.map(|region| Publication::to_queue(&name, region).with(properties(region)));
            channel.confirm_select();
            channel.publish_at_once(&publications);
            channel.put_all(&name, ["nowhere"]);
            let filter = reader(&name, "first")
                .argument(
                    "x-stream-filter",
                    vec![Value::from("north"), Value::from("west")],
                )
                .argument("x-stream-match-unfiltered", true);
            let got = start_reading(channel, 3, &filter).expect_deliveries(3);
            assert_eq!(got.iter().map(offset_of).collect::<Vec<_>>(), [0, 3, 4]);
            let wanted = properties("north").header("x-stream-offset", 0_i64);
            assert_eq!(got[0].properties, wanted);
        });
    });
}

#[test]
fn a_named_offset_advances_only_over_acknowledged_messages() {
    own_broker(|| {
        conformance_in_vhost(|vhost| {
            let publisher = vhost.channel();
            publisher.declare(&stream("s"));
            publisher.put_all("s", ["a", "b", "c", "d"]);
            let named = reader("s", "first").argument("x-stream-offset-name", "billing");
            let channel = start_reading(vhost.channel(), 4, &named);
            let got = expect_from(&channel, 0, &["a", "b", "c", "d"]);
            for at in [3, 0, 1] {
                channel.ack(&got[at]);
            }
            channel.close();
            let listed = json!([{"name": "billing", "next_offset": 2, "lag": 2}]);
            expect_soon("the offsets", &listed, || vhost.get("queues", "s/offsets"));

            let channel = start_reading(vhost.channel(), 4, &named);
            expect_from(&channel, 2, &["c", "d"]);
            channel.close();
            assert_eq!(vhost.delete("queues", "s/offsets/billing").status, 204);
            assert_eq!(vhost.delete("queues", "s/offsets/billing").status, 404);
            expect_from(&start_reading(vhost.channel(), 1, &named), 0, &["a"]);
        });
    });
}

/// RabbitMQ evaluates retention only when a segment is closed, and does not report the loss.
#[test]
fn retention_empties_an_idle_stream_and_reports_the_consumer_that_it_overtakes() {
    own_broker(|| {
        conformance_in_vhost(|vhost| {
            let publisher = vhost.channel();
            publisher.declare(&stream("s"));
            let slow = start_reading(vhost.channel(), 1, &reader("s", "first"));
            publisher.put_all("s", ["a"]);
            let first = expect_from(&slow, 0, &["a"]);
            publisher.put_all("s", ["b", "c"]);
            vhost.policy("short", "^s$", 0, &json!({"max-age": "1s"}));
            let emptied = json!({"messages": 0, "first_offset": 3, "next_offset": 3});
            vhost.expect_fields("queues", "s", &emptied);
            assert_eq!(vhost.delete("policies", "short").status, 204);

            publisher.put_all("s", ["d"]);
            slow.ack(&first[0]);
            expect_from(&slow, 3, &["d"]);
            expect_soon("the incident", &json!("consumer-overtaken"), || {
                vhost.get("incidents", "s?all_nodes=true")[0]["kind"].clone()
            });
        });
    });
}
