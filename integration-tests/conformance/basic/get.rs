//! basic.get: one message at a time.

use integration_tests::request::{basic_ack, basic_get};
use integration_tests::{Close, Properties, Publication, QueueSpec, conformance};

use super::{BOTH, filled};

// amqp 1.8.3.10
#[test]
fn get_from_an_empty_queue_answers_get_empty() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &[]);
            channel.send(&basic_get(&queue, false));
            let (empty, _) = channel.wait_for(&["basic.get-empty"]);
            assert_eq!(empty.text(0), "", "{kind}");
        }
    });
}

// rabbitmq: basic.get of a missing queue
#[test]
fn get_from_a_missing_queue_closes_the_channel_with_404() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let queue = ctx.name("missing");
        let close = channel.refused(&basic_get(&queue, false));
        let text = format!("NOT_FOUND - no queue '{queue}' in vhost '/'");
        assert_eq!(close, Close::channel(404, text, "basic.get"));
    });
}

// amqp 1.8.3.10: message-count is the number of ready messages that remain.
#[test]
fn get_reports_how_many_ready_messages_remain() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["one", "two", "three"]);
            let remaining = |_| {
                channel
                    .get(&queue)
                    .and_then(|delivery| delivery.remaining_messages)
            };
            let remaining: Vec<_> = (0..3).map(remaining).collect();
            assert_eq!(remaining, [Some(2), Some(1), Some(0)], "{kind}");
        }
    });
}

// amqp 1.8.3.10: order of arrival
#[test]
fn messages_come_in_the_order_of_their_arrival() {
    conformance(|ctx| {
        for kind in BOTH {
            let texts: Vec<String> = (0..200).map(|n| n.to_string()).collect();
            let (channel, queue) = filled(ctx, kind, &[]);
            channel.put_all(&queue, &texts);
            assert_eq!(channel.take_all(&queue), texts, "{kind}");
        }
    });
}

// amqp 1.8.3.10: with no-ack the message is settled at once.
#[test]
fn a_no_ack_get_settles_at_once() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["a"]);
            let taken = channel.take(&queue).expect("A message is there.");
            let close = channel.refused(&basic_ack(taken.tag, false));
            let text = format!("PRECONDITION_FAILED - unknown delivery tag {}", taken.tag);
            assert_eq!(close, Close::channel(406, text, "basic.ack"), "{kind}");
            assert_eq!(ctx.channel().get(&queue), None, "{kind}");
        }
    });
}

// rabbitmq: delivery tags of get and deliver are one sequence.
#[test]
fn get_and_deliver_share_one_tag_sequence() {
    conformance(|ctx| {
        let (channel, queue) = filled(ctx, "classic", &["a", "b", "c"]);
        assert_eq!(channel.get_soon(&queue).tag, 1);
        channel.consume(&integration_tests::ConsumerSpec::of(&queue));
        assert_eq!(
            channel
                .expect_deliveries(2)
                .iter()
                .map(|delivery| delivery.tag)
                .max(),
            Some(3)
        );
    });
}

// amqp 1.8.3.10: a first delivery does not have the redelivered flag.
#[test]
fn a_first_delivery_is_not_marked_redelivered() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["a"]);
            assert!(!channel.get_soon(&queue).redelivered, "{kind}");
        }
    });
}

// amqp 1.8.3.10: a queue with only unacked messages replies with get-empty.
#[test]
fn get_does_not_return_unacked_messages() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = filled(ctx, kind, &["a"]);
            channel.get_soon(&queue);
            assert_eq!(channel.get(&queue), None, "{kind}");
            assert_eq!(
                channel.declare(&QueueSpec::passive(&queue)).ready,
                0,
                "{kind}"
            );
        }
    });
}

// rabbitmq: an expired message is removed as soon as it reaches the head of the queue.
#[test]
fn the_message_count_of_get_omits_an_expired_head() {
    conformance(|ctx| {
        let channel = ctx.channel();
        let (queue, clock) = (ctx.queue("counted"), ctx.queue("clock"));
        for name in [&queue, &clock] {
            channel.declare(&QueueSpec::durable(name));
        }
        channel.put(&queue, "first");
        for name in [&queue, &clock] {
            let brief = Properties::default().expires("1");
            assert!(channel.publish_confirmed(&Publication::to_queue(name, "brief").with(brief)));
        }
        channel.put(&queue, "last");
        channel.expect_ready(&clock, 0);
        assert_eq!(channel.get_soon(&queue).remaining_messages, Some(1));
    });
}
