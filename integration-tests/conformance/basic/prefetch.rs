//! basic.qos: how many messages a consumer may hold.

use integration_tests::request::{basic_qos, basic_qos_global};
use integration_tests::{Close, ConsumerSpec, Method, conformance};

use super::{BOTH, filled};

// amqp 1.8.3.1: prefetch-count
#[test]
fn a_consumer_holds_no_more_than_its_prefetch() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["a", "b", "c", "d"]);
            channel.prefetch(2);
            channel.consume(&ConsumerSpec::of(&queue));
            let held = channel.expect_deliveries(2);
            channel.expect_no_delivery();
            channel.ack(&held[0]);
            assert_eq!(channel.expect_texts(1), ["c"], "{kind}");
            channel.expect_no_delivery();
        }
    });
}

// rabbitmq: rejects and nacks return prefetch credit, like acks.
#[test]
fn every_settlement_returns_prefetch_credit() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["a", "b", "c"]);
            channel.prefetch(1);
            channel.consume(&ConsumerSpec::of(&queue));
            let a = channel.expect_delivery();
            channel.discard(&a);
            let b = channel.expect_delivery();
            channel.send(&integration_tests::request::basic_nack(b.tag, false, false));
            assert_eq!(channel.expect_texts(1), ["c"], "{kind}");
        }
    });
}

// rabbitmq: the limit is per consumer.
#[test]
fn each_consumer_of_a_channel_has_its_own_limit() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &["a", "b", "c", "d", "e"]);
        channel.prefetch(2);
        channel.consume(&ConsumerSpec::of(&queue).tag("one"));
        channel.consume(&ConsumerSpec::of(&queue).tag("two"));
        let held = channel.expect_deliveries(4);
        let of = |tag: &str| {
            held.iter()
                .filter(|delivery| delivery.consumer_tag == tag)
                .count()
        };
        assert_eq!((of("one"), of("two")), (2, 2));
        channel.expect_no_delivery();
    });
}

// rabbitmq: a new limit applies only to consumers that start later.
#[test]
fn a_new_limit_applies_only_to_later_consumers() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &[]);
        channel.prefetch(1);
        channel.consume(&ConsumerSpec::of(&queue).tag("tight"));
        channel.prefetch(3);
        channel.put_all(&queue, ["a", "b", "c"]);
        channel.expect_delivery();
        channel.expect_no_delivery();
        channel.consume(&ConsumerSpec::of(&queue).tag("wide"));
        let more = channel.expect_deliveries(2);
        assert!(
            more.iter().all(|delivery| delivery.consumer_tag == "wide"),
            "{more:?}"
        );
    });
}

// rabbitmq: a global limit is treated as a per-consumer limit.
#[test]
fn a_global_limit_applies_per_consumer() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &["a", "b", "c"]);
        channel.call(&basic_qos_global(1));
        channel.consume(&ConsumerSpec::of(&queue));
        channel.consume(&ConsumerSpec::of(&queue));
        channel.expect_deliveries(2);
        channel.expect_no_delivery();
    });
}

// RabbitMQ 4.3 leaves existing consumers as they are.
#[test]
fn a_global_limit_raises_and_lowers_that_of_existing_consumers() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["a", "b", "c", "d", "e", "f"]);
            channel.call(&basic_qos_global(1));
            channel.consume(&ConsumerSpec::of(&queue));
            let first = channel.expect_delivery();
            channel.call(&basic_qos_global(3));
            let more = channel.expect_deliveries(2);
            channel.call(&basic_qos_global(1));
            channel.ack(&first);
            more.iter().for_each(|delivery| channel.ack(delivery));
            assert_eq!(channel.expect_texts(1), ["d"], "{kind}");
            channel.expect_ready(&queue, 2);
            channel.call(&basic_qos_global(0));
            assert_eq!(channel.expect_texts(2), ["e", "f"], "{kind}");
        }
    });
}

// rabbitmq: a limit in bytes is not implemented.
#[test]
fn a_prefetch_size_closes_with_540() {
    conformance(|ctx| {
        let qos = Method::new("basic.qos", vec![1u32.into(), 0u16.into(), false.into()]);
        let close = ctx.channel().refused(&qos);
        let text = "NOT_IMPLEMENTED - prefetch_size!=0 (1)";
        assert_eq!(close, Close::connection(540, text, "basic.qos"));
    });
}

// amqp 1.8.3.1: no-ack consumers have no limit.
#[test]
fn a_no_ack_consumer_has_no_limit() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["a", "b", "c"]);
            channel.prefetch(1);
            channel.consume(&ConsumerSpec::of(&queue).no_ack());
            assert_eq!(channel.expect_texts(3), ["a", "b", "c"], "{kind}");
        }
    });
}

// amqp 1.8.3.1: prefetch applies only to consumers.
#[test]
fn get_is_not_limited_by_prefetch() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &["a", "b"]);
        channel.call(&basic_qos(1));
        channel.get_soon(&queue);
        channel.get_soon(&queue);
    });
}

// rabbitmq: messages stay in the queue until a consumer has prefetch credit.
#[test]
fn a_slow_consumer_leaves_messages_to_others() {
    conformance(|ctx| {
        for kind in BOTH {
            let (slow, queue) = filled(ctx, kind, &[]);
            slow.prefetch(1);
            slow.consume(&ConsumerSpec::of(&queue));
            let quick = ctx.channel();
            quick.prefetch(1);
            quick.consume(&ConsumerSpec::of(&queue));
            ctx.channel().put_all(&queue, (0..6).map(|n| n.to_string()));
            slow.expect_delivery();
            for _ in 0..5 {
                let delivery = quick.expect_delivery();
                quick.ack(&delivery);
            }
            slow.expect_no_delivery();
        }
    });
}

// rabbitmq: quorum queues identify a consumer by its channel and tag.
#[test]
fn unacked_messages_of_a_reused_consumer_tag_count_towards_prefetch() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "quorum", &["a", "b", "c", "d", "e"]);
        channel.prefetch(3);
        let tag = channel.consume(&ConsumerSpec::of(&queue).tag("tag"));
        let held = channel.expect_deliveries(3);
        channel.cancel(&tag);
        channel.prefetch(1);
        channel.consume(&ConsumerSpec::of(&queue).tag("tag"));
        channel.expect_no_delivery();
        held.iter().for_each(|delivery| channel.ack(delivery));
        assert_eq!(channel.expect_texts(1), ["d"]);
    });
}
