//! Behaviour specific to quorum queues: unsupported properties and delivery counts.

use integration_tests::request::{basic_nack, basic_recover, basic_reject, queue_declare};
use integration_tests::{
    Channel, Close, ConsumerSpec, Delivery, QueueSpec, TestContext, Value, conformance,
};

use super::queue_of;

/// Sends a declare that must fail, and returns the close.
fn refused(ctx: &TestContext, spec: &QueueSpec) -> Close {
    ctx.channel().refused(&queue_declare(spec))
}

/// The close expected for a property that quorum queues do not support.
fn invalid_property(queue: &str, property: &str) -> Close {
    let text = format!(
        "PRECONDITION_FAILED - invalid property '{property}' for queue '{queue}' in vhost '/'"
    );
    Close::channel(406, text, "queue.declare")
}

/// Returns `x-delivery-count` (failed deliveries) and `x-acquired-count` (all earlier ones).
fn counts(delivery: &Delivery) -> (Option<i64>, Option<i64>) {
    let count = |key| delivery.properties.get(key).and_then(Value::as_integer);
    (count("x-delivery-count"), count("x-acquired-count"))
}

/// A quorum queue with a delivery limit and one message.
fn with_limit(ctx: &TestContext, limit: i32) -> (Channel, String) {
    let (channel, queue) = queue_of(ctx, "quorum", |spec| {
        spec.argument("x-delivery-limit", limit)
    });
    channel.put_all(&queue, ["a"]);
    (channel, queue)
}

// rabbitmq: quorum queues are durable.
#[test]
fn a_transient_quorum_queue_is_refused() {
    conformance(|ctx| {
        let queue = ctx.queue("never");
        let spec = QueueSpec::transient(&queue).argument("x-queue-type", "quorum");
        assert_eq!(refused(ctx, &spec), invalid_property(&queue, "non-durable"));
    });
}

// rabbitmq: quorum queues cannot be exclusive.
#[test]
fn an_exclusive_quorum_queue_is_refused() {
    conformance(|ctx| {
        let queue = ctx.queue("never");
        let close = refused(ctx, &QueueSpec::quorum(&queue).exclusive());
        assert_eq!(close, invalid_property(&queue, "exclusive-owner"));
    });
}

// rabbitmq: quorum queues cannot be auto-delete.
#[test]
fn an_auto_delete_quorum_queue_is_refused() {
    conformance(|ctx| {
        let queue = ctx.queue("never");
        let close = refused(ctx, &QueueSpec::quorum(&queue).auto_delete());
        assert_eq!(close, invalid_property(&queue, "auto-delete"));
    });
}

// rabbitmq: quorum queues cannot be server-named.
#[test]
fn a_quorum_queue_without_a_name_is_refused() {
    conformance(|ctx| {
        let close = refused(ctx, &QueueSpec::quorum(""));
        let text = "PRECONDITION_FAILED - Cannot declare a server-named queue for type \
                    rabbit_quorum_queue";
        assert_eq!(close, Close::channel(406, text, "queue.declare"));
    });
}

// rabbitmq: the first delivery carries no counts.
#[test]
fn a_first_delivery_carries_no_counts() {
    conformance(|ctx| {
        let (channel, queue) = with_limit(ctx, 5);
        let delivery = channel.get_soon(&queue);
        assert_eq!(
            (delivery.redelivered, counts(&delivery)),
            (false, (None, None))
        );
    });
}

// rabbitmq: a reject counts as a failure.
#[test]
fn a_reject_raises_both_counts() {
    conformance(|ctx| {
        let (channel, queue) = with_limit(ctx, 5);
        let delivery = channel.get_soon(&queue);
        channel.send(&basic_reject(delivery.tag, true));
        let again = channel.get_soon(&queue);
        assert_eq!(
            (again.redelivered, counts(&again)),
            (true, (Some(1), Some(1)))
        );
        channel.send(&basic_nack(again.tag, false, true));
        // A nack raises only x-acquired-count. Get the message again to check and remove it.
        let last = channel.get_soon(&queue);
        assert_eq!(counts(&last), (Some(1), Some(2)));
        channel.ack(&last);
    });
}

// rabbitmq: a message may be nacked any number of times.
#[test]
fn nacks_do_not_count_towards_the_limit() {
    conformance(|ctx| {
        let (channel, queue) = with_limit(ctx, 1);
        for n in 0..5 {
            let delivery = channel.get_soon(&queue);
            let wanted = if n == 0 {
                (None, None)
            } else {
                (None, Some(n))
            };
            assert_eq!(counts(&delivery), wanted);
            channel.send(&basic_nack(delivery.tag, false, true));
        }
    });
}

// rabbitmq: recover counts like a nack, not as a failure.
#[test]
fn recover_does_not_count_towards_the_limit() {
    conformance(|ctx| {
        let (channel, queue) = with_limit(ctx, 0);
        for _ in 0..3 {
            channel.get_soon(&queue);
            channel.call(&basic_recover(true));
        }
        assert_eq!(counts(&channel.get_soon(&queue)), (None, Some(3)));
    });
}

// rabbitmq: a message is dropped when its failures exceed the limit.
#[test]
fn a_message_is_dropped_when_its_failures_exceed_the_limit() {
    conformance(|ctx| {
        let (channel, queue) = with_limit(ctx, 2);
        for _ in 0..3 {
            let delivery = channel.get_soon(&queue);
            channel.send(&basic_reject(delivery.tag, true));
        }
        channel.sync();
        channel.expect_ready(&queue, 0);
        assert_eq!(channel.get(&queue), None);
    });
}

// rabbitmq: the default limit is 20.
#[test]
fn by_default_the_21st_failure_is_the_last() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "quorum", |spec| spec);
        channel.put_all(&queue, ["a"]);
        for n in 0..21 {
            let delivery = channel.get_soon(&queue);
            assert_eq!(counts(&delivery).0.unwrap_or(0), n);
            channel.send(&basic_reject(delivery.tag, true));
        }
        channel.expect_ready(&queue, 0);
    });
}

// rabbitmq: a negative limit means unlimited.
#[test]
fn a_negative_limit_is_no_limit() {
    conformance(|ctx| {
        let (channel, queue) = with_limit(ctx, -1);
        for _ in 0..25 {
            let delivery = channel.get_soon(&queue);
            channel.send(&basic_reject(delivery.tag, true));
        }
        assert_eq!(counts(&channel.get_soon(&queue)).0, Some(25));
    });
}

// rabbitmq: losing the connection counts as a failure.
#[test]
fn a_lost_connection_counts_as_a_failure() {
    conformance(|ctx| {
        let (channel, queue) = with_limit(ctx, 5);
        let lost = ctx.channel();
        lost.get_soon(&queue);
        lost.connection().drop_socket();
        let again = channel.get_soon(&queue);
        assert_eq!(
            (again.redelivered, counts(&again)),
            (true, (Some(1), Some(1)))
        );
    });
}

// rabbitmq: requeued messages come before all others, in the order in which they were requeued.
#[test]
fn requeued_messages_come_first_in_requeue_order() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "quorum", |spec| spec);
        channel.put_all(&queue, ["a", "b", "c", "d"]);
        let held: Vec<_> = (0..3).map(|_| channel.get_soon(&queue)).collect();
        for index in [1, 0, 2] {
            channel.requeue(&held[index]);
        }
        channel.expect_ready(&queue, 4);
        assert_eq!(channel.take_all(&queue), ["b", "a", "c", "d"]);
    });
}

// rabbitmq: quorum queues ignore a consumer's exclusive flag.
#[test]
fn the_exclusive_flag_of_a_consumer_is_ignored() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "quorum", |spec| spec);
        channel.consume(&ConsumerSpec::of(&queue).exclusive());
        ctx.channel().consume(&ConsumerSpec::of(&queue));
    });
}

// rabbitmq: a quorum queue confirms and keeps transient messages too.
#[test]
fn a_quorum_queue_accepts_transient_messages() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "quorum", |spec| spec);
        let publication = integration_tests::Publication::to_queue(&queue, "transient");
        assert!(channel.publish_confirmed(&publication));
        assert_eq!(channel.take_all(&queue), ["transient"]);
    });
}

// rabbitmq: an ack timeout cancels the consumer if its client has consumer_cancel_notify.
#[test]
fn a_consumer_that_does_not_ack_in_time_is_cancelled() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "quorum", |spec| {
            spec.argument("x-consumer-timeout", 500)
        });
        let slow = ctx.channel();
        let tag = slow.consume(&ConsumerSpec::of(&queue).tag("slow"));
        channel.put_all(&queue, ["a"]);
        let late = slow.expect_delivery();
        assert_eq!(slow.expect_cancel(), tag);
        let again = channel.get_soon(&queue);
        assert_eq!((again.text().as_str(), again.redelivered), ("a", true));
        slow.ack(&late);
        slow.sync();
    });
}

// rabbitmq: an ack timeout after basic.get closes the channel.
#[test]
fn a_late_ack_after_get_closes_the_channel_with_406() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "quorum", |spec| {
            spec.argument("x-consumer-timeout", 500)
        });
        channel.put_all(&queue, ["a"]);
        channel.get_soon(&queue);
        let close = channel.expect_close();
        assert_eq!((close.code, close.fault), (406, (0, 0)), "{close:?}");
        let wanted = "PRECONDITION_FAILED - delivery acknowledgement on channel 1 timed out.";
        assert!(close.text.starts_with(wanted), "{close:?}");
    });
}

// rabbitmq: of several invalid properties, auto-delete is reported.
#[test]
fn auto_delete_is_reported_before_exclusive() {
    conformance(|ctx| {
        let queue = ctx.queue("never");
        let spec = QueueSpec::quorum(&queue).exclusive().auto_delete();
        assert_eq!(refused(ctx, &spec), invalid_property(&queue, "auto-delete"));
    });
}
