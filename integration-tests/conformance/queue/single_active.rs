//! Single active consumer: the first gets all, the others wait.

use integration_tests::request::{basic_consume, basic_get};
use integration_tests::{Close, ConsumerSpec, QueueSpec, conformance};

use super::{BOTH, queue_of};

fn single(spec: QueueSpec) -> QueueSpec {
    spec.argument("x-single-active-consumer", true)
}

// rabbitmq: single active consumer
#[test]
fn only_the_first_consumer_gets_messages() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, single);
            let (first, second) = (ctx.channel(), ctx.channel());
            first.consume(&ConsumerSpec::of(&queue));
            second.consume(&ConsumerSpec::of(&queue));
            channel.put_all(&queue, ["a", "b", "c"]);
            assert_eq!(first.expect_texts(3), ["a", "b", "c"], "{kind}");
            second.expect_no_delivery();
        }
    });
}

// rabbitmq: the oldest waiting consumer takes over.
#[test]
fn the_next_consumer_takes_over_when_the_first_cancels() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, single);
            let (first, second, third) = (ctx.channel(), ctx.channel(), ctx.channel());
            let tag = first.consume(&ConsumerSpec::of(&queue));
            second.consume(&ConsumerSpec::of(&queue));
            third.consume(&ConsumerSpec::of(&queue));
            first.cancel(&tag);
            channel.put_all(&queue, ["a"]);
            assert_eq!(second.expect_texts(1), ["a"], "{kind}");
            third.expect_no_delivery();
        }
    });
}

// rabbitmq: closing its channel removes the active consumer.
#[test]
fn the_next_consumer_takes_over_when_the_first_loses_its_connection() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, single);
            let (first, second) = (ctx.channel(), ctx.channel());
            first.consume(&ConsumerSpec::of(&queue));
            second.consume(&ConsumerSpec::of(&queue));
            channel.put_all(&queue, ["a", "b"]);
            assert_eq!(first.expect_texts(2), ["a", "b"], "{kind}");
            first.connection().drop_socket();
            let back = second.expect_deliveries(2);
            let seen: Vec<_> = back
                .iter()
                .map(|delivery| (delivery.text(), delivery.redelivered))
                .collect();
            let wanted = [("a".to_owned(), true), ("b".to_owned(), true)];
            assert_eq!(seen, wanted, "{kind}");
        }
    });
}

// rabbitmq: exclusive and single active do not go together.
#[test]
fn an_exclusive_consumer_is_refused() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", single);
        let close = channel.refused(&basic_consume(&ConsumerSpec::of(&queue).exclusive()));
        let text = format!("ACCESS_REFUSED - queue '{queue}' in vhost '/' in exclusive use");
        assert_eq!(close, Close::channel(403, text, "basic.consume"));
    });
}

// rabbitmq: basic.get works beside a single active consumer of a classic queue.
#[test]
fn get_from_a_classic_queue_works() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", single);
        channel.put_all(&queue, ["a"]);
        assert_eq!(channel.get_soon(&queue).text(), "a");
    });
}

// rabbitmq: a quorum queue with single active consumer refuses basic.get.
#[test]
fn get_from_a_quorum_queue_is_refused() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "quorum", single);
        let close = channel.refused(&basic_get(&queue, false));
        let text = format!(
            "RESOURCE_LOCKED - cannot obtain access to locked queue '{queue}' in vhost '/'. \
             basic.get operations are not supported by <<\"quorum\">> queues with single active \
             consumer"
        );
        assert_eq!(close, Close::channel(405, text, "basic.get"));
    });
}

// rabbitmq: in quorum queues a consumer of higher priority takes over from an idle one.
#[test]
fn a_consumer_of_higher_priority_takes_over_in_quorum_queues_only() {
    conformance(|ctx| {
        for (kind, active) in [("classic", "early"), ("quorum", "high")] {
            let (channel, queue) = queue_of(ctx, kind, single);
            let consumers = ctx.channel();
            for (tag, priority) in [("early", 1), ("high", 9)] {
                let spec = ConsumerSpec::of(&queue).tag(tag);
                consumers.consume(&spec.argument("x-priority", priority));
            }
            channel.put_all(&queue, ["a", "b"]);
            let tags = consumers.expect_deliveries(2);
            let tags: Vec<&str> = tags.iter().map(|got| got.consumer_tag.as_str()).collect();
            assert_eq!(tags, [active, active], "{kind}");
        }
    });
}

// rabbitmq: declare-ok of a quorum queue counts the active consumer, not the waiting ones.
#[test]
fn consumers_that_wait_are_counted_in_classic_queues_only() {
    conformance(|ctx| {
        for (kind, counted) in [("classic", 2), ("quorum", 1)] {
            let (channel, queue) = queue_of(ctx, kind, single);
            let consumers = ctx.channel();
            consumers.consume(&ConsumerSpec::of(&queue).tag("one"));
            consumers.consume(&ConsumerSpec::of(&queue).tag("two"));
            let declared = channel.declare(&QueueSpec::passive(&queue));
            assert_eq!(declared.consumers, counted, "{kind}");
        }
    });
}
