//! Queue length limits and overflow behaviour.

use integration_tests::request::{basic_nack, basic_reject};
use integration_tests::wire::frame::{METHOD, frame};
use integration_tests::{ConsumerSpec, Properties, Publication, QueueSpec, conformance};

use super::{BOTH, queue_of};

/// A limit on messages.
fn at_most(count: i32) -> impl FnOnce(QueueSpec) -> QueueSpec {
    move |spec| spec.argument("x-max-length", count)
}

// rabbitmq: drop-head
#[test]
fn the_oldest_messages_are_dropped_above_max_length() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, at_most(2));
            channel.put_all(&queue, ["a", "b", "c", "d"]);
            channel.expect_ready(&queue, 2);
            assert_eq!(channel.take_all(&queue), ["c", "d"], "{kind}");
        }
    });
}

// rabbitmq: x-max-length-bytes counts bodies.
#[test]
fn the_oldest_messages_are_dropped_above_max_length_bytes() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| {
            spec.argument("x-max-length-bytes", 10)
        });
        channel.put_all(&queue, ["aaaa", "bbbb", "cccc"]);
        channel.expect_ready(&queue, 2);
        assert_eq!(channel.take_all(&queue), ["bbbb", "cccc"]);
    });
}

// rabbitmq: whichever limit is met first
#[test]
fn both_limits_apply() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| {
            spec.argument("x-max-length", 3)
                .argument("x-max-length-bytes", 5)
        });
        channel.put_all(&queue, ["a", "b", "c", "d"]);
        assert_eq!(channel.take_all(&queue), ["b", "c", "d"]);
        channel.put_all(&queue, ["eee", "fff"]);
        assert_eq!(channel.take_all(&queue), ["fff"]);
    });
}

// rabbitmq: only ready messages count.
#[test]
fn unacked_messages_do_not_count() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, at_most(2));
            channel.put_all(&queue, ["a", "b"]);
            channel.get_soon(&queue);
            channel.get_soon(&queue);
            channel.put_all(&queue, ["c", "d"]);
            channel.expect_ready(&queue, 2);
            assert_eq!(channel.take_all(&queue), ["c", "d"], "{kind}");
        }
    });
}

// rabbitmq: a limit of zero drops everything and confirms it.
#[test]
fn a_limit_of_zero_keeps_nothing_and_confirms() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, at_most(0));
            channel.put_all(&queue, ["a", "b"]);
            channel.expect_ready(&queue, 0);
        }
    });
}

// rabbitmq: a limit of zero still hands messages to a waiting consumer.
#[test]
fn a_limit_of_zero_passes_messages_to_a_waiting_consumer() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", at_most(0));
        channel.consume(&ConsumerSpec::of(&queue).no_ack());
        channel.put_all(&queue, ["a"]);
        assert_eq!(channel.expect_delivery().text(), "a");
    });
}

// rabbitmq: reject-publish is exact in classic queues.
#[test]
fn a_full_queue_refuses_publishes_with_nack() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| {
            spec.argument("x-max-length", 3)
                .argument("x-overflow", "reject-publish")
        });
        channel.confirm_select();
        (0..5).for_each(|n| channel.put(&queue, &n.to_string()));
        let acks: Vec<bool> = channel.outcomes().into_iter().map(|(_, ack)| ack).collect();
        assert_eq!(acks, [true, true, true, false, false]);
        assert_eq!(channel.take_all(&queue), ["0", "1", "2"]);
        assert!(channel.publish_confirmed(&Publication::to_queue(&queue, "room again")));
    });
}

// rabbitmq: a classic queue expires a message with a TTL of 0 before it takes the next one.
#[test]
fn messages_that_expire_on_arrival_do_not_fill_a_classic_queue() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| {
            spec.argument("x-max-length", 1)
                .argument("x-overflow", "reject-publish")
        });
        channel.confirm_select();
        let expiring = |text: &str| {
            Publication::to_queue(&queue, text).with(Properties::persistent().expires("0"))
        };
        channel.publish_at_once(&["a", "b", "c"].map(expiring));
        let acks: Vec<bool> = channel.outcomes().into_iter().map(|(_, ack)| ack).collect();
        assert_eq!(acks, [true; 3]);
        channel.expect_ready(&queue, 0);
    });
}

// rabbitmq: without confirms, a refused message is dropped silently.
#[test]
fn without_confirms_a_refused_message_is_dropped() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| {
            spec.argument("x-max-length", 1)
                .argument("x-overflow", "reject-publish")
        });
        channel.put(&queue, "in");
        channel.put(&queue, "out");
        channel.expect_ready(&queue, 1);
        assert_eq!(channel.take_all(&queue), ["in"]);
    });
}

// rabbitmq: if one of several queues refuses, the publish is nacked; the others keep their copy.
#[test]
fn one_full_queue_of_several_is_enough_for_a_nack() {
    conformance(|ctx| {
        let (channel, full) = queue_of(ctx, "classic", |spec| {
            spec.argument("x-max-length", 0)
                .argument("x-overflow", "reject-publish")
        });
        let unlimited = ctx.queue("roomy");
        channel.declare(&QueueSpec::durable(&unlimited));
        let exchange = ctx.exchange("both");
        channel.declare_exchange(&integration_tests::ExchangeSpec::durable(
            &exchange, "fanout",
        ));
        channel.bind(&full, &exchange, "");
        channel.bind(&unlimited, &exchange, "");
        assert!(!channel.publish_confirmed(&Publication::new(&exchange, "", "body")));
        assert_eq!(channel.take_all(&unlimited), ["body"]);
    });
}

// Length limits are exact in every queue type.
#[test]
fn a_full_quorum_queue_refuses_what_does_not_fit_and_nothing_else() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "quorum", |spec| {
            spec.argument("x-max-length", 10)
                .argument("x-overflow", "reject-publish")
        });
        channel.confirm_select();
        (0..30).for_each(|n| channel.put(&queue, &n.to_string()));
        let acks: Vec<bool> = channel.outcomes().into_iter().map(|(_, ack)| ack).collect();
        let wanted: Vec<bool> = (0..30).map(|n| n < 10).collect();
        assert_eq!(acks, wanted);
        channel.take(&queue);
        let publish = || channel.publish_confirmed(&Publication::to_queue(&queue, "body"));
        assert!(publish(), "one more message must fit");
        assert!(!publish(), "the queue must be full again");
    });
}

// rabbitmq: a message that is larger than the whole limit
#[test]
fn a_message_larger_than_the_limit_is_dropped_and_confirmed() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| {
            spec.argument("x-max-length-bytes", 3)
        });
        channel.put_all(&queue, ["a", "too long"]);
        assert_eq!(channel.take_all(&queue), [""; 0]);
    });
}

// rabbitmq: requeued messages return to their original position, so drop-head drops them first.
#[test]
fn messages_requeued_to_a_full_queue_are_dropped_first() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, at_most(2));
            channel.put_all(&queue, ["a", "b"]);
            let unacked = [channel.get_soon(&queue), channel.get_soon(&queue)];
            channel.put_all(&queue, ["c", "d"]);
            unacked.iter().for_each(|got| channel.requeue(got));
            channel.expect_ready(&queue, 2);
            assert_eq!(channel.take_all(&queue), ["c", "d"], "{kind}");
        }
    });
}

// rabbitmq: reject-publish refuses publishes, not requeues.
#[test]
fn requeued_messages_are_not_refused() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| {
                at_most(2)(spec).argument("x-overflow", "reject-publish")
            });
            channel.put_all(&queue, ["a", "b"]);
            let unacked = [channel.get_soon(&queue), channel.get_soon(&queue)];
            channel.put_all(&queue, ["c", "d"]);
            unacked.iter().for_each(|got| channel.requeue(got));
            channel.expect_ready(&queue, 4);
            assert_eq!(channel.take_all(&queue), ["a", "b", "c", "d"], "{kind}");
        }
    });
}

// rabbitmq: classic queues apply drop-head before they redeliver.
#[test]
fn a_full_classic_queue_drops_requeued_messages_although_a_consumer_waits() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", at_most(2));
        channel.prefetch(3);
        channel.consume(&ConsumerSpec::of(&queue));
        channel.put_all(&queue, ["a", "b", "c"]);
        assert_eq!(channel.expect_texts(3), ["a", "b", "c"]);
        channel.put_all(&queue, ["d", "e"]);
        channel.send(&basic_nack(0, true, true));
        assert_eq!(channel.expect_texts(2), ["d", "e"]);
        channel.expect_no_delivery();
    });
}

#[test]
fn rejects_that_arrive_together_overflow_a_classic_queue_one_by_one() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", at_most(2));
        channel.prefetch(3);
        channel.consume(&ConsumerSpec::of(&queue));
        channel.put_all(&queue, ["a", "b", "c"]);
        assert_eq!(channel.expect_texts(3), ["a", "b", "c"]);
        channel.put_all(&queue, ["d", "e"]);
        let reject = |tag| frame(METHOD, channel.number(), &basic_reject(tag, true).encode());
        channel
            .connection()
            .send_bytes(&[1, 2, 3].map(reject).concat());
        assert_eq!(channel.expect_texts(3), ["d", "b", "c"]);
        channel.expect_ready(&queue, 1);
    });
}

// rabbitmq: the broker's nack has the requeue bit set, although it has no meaning there.
#[test]
fn the_nack_of_a_refused_publish_has_its_requeue_bit_set() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| {
            at_most(0)(spec).argument("x-overflow", "reject-publish")
        });
        channel.confirm_select();
        channel.publish(&Publication::to_queue(&queue, "too much"));
        let (nack, _) = channel.wait_for(&["basic.nack"]);
        assert_eq!((nack.number(0), nack.bit(2)), (1, true));
    });
}
