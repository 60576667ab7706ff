//! queue.delete and queue.purge.

use std::sync::atomic::{AtomicBool, Ordering};

use integration_tests::connection::TIMEOUT;
use integration_tests::request::{
    queue_declare, queue_delete, queue_delete_if_empty, queue_delete_if_unused, queue_purge,
};
use integration_tests::{Close, Connection, ConsumerSpec, Publication, QueueSpec, conformance};

use super::{BOTH, queue_of};

// amqp 1.7.2.10: delete-ok counts the messages.
#[test]
fn delete_ok_counts_the_messages() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            channel.put_all(&queue, ["a", "b", "c"]);
            assert_eq!(channel.delete(&queue), 3, "{kind}");
            let close = channel.refused(&queue_declare(&QueueSpec::passive(&queue)));
            assert_eq!(close.code, 404, "{kind}");
        }
    });
}

// rabbitmq: deleting what is not there succeeds.
#[test]
fn deleting_a_missing_queue_succeeds() {
    conformance(|ctx| assert_eq!(ctx.channel().delete(&ctx.name("missing")), 0));
}

// amqp 1.7.2.9: if-unused
#[test]
fn if_unused_refuses_to_delete_a_queue_with_consumers() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| spec);
        channel.consume(&ConsumerSpec::of(&queue));
        let close = channel.refused(&queue_delete_if_unused(&queue));
        let text = format!("PRECONDITION_FAILED - queue '{queue}' in vhost '/' in use");
        assert_eq!(close, Close::channel(406, text, "queue.delete"));
    });
}

// amqp 1.7.2.9: if-empty
#[test]
fn if_empty_refuses_to_delete_a_queue_with_messages() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| spec);
        channel.put_all(&queue, ["a"]);
        let close = channel.refused(&queue_delete_if_empty(&queue));
        let text = format!("PRECONDITION_FAILED - queue '{queue}' in vhost '/' not empty");
        assert_eq!(close, Close::channel(406, text, "queue.delete"));
    });
}

// A confirmed message is in its queue, so a delete with if-empty must fail.
#[test]
fn a_conditional_deletion_loses_no_confirmed_message() {
    const ROUNDS: usize = 200;
    conformance(|ctx| {
        let queue = ctx.queue("fought.over");
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let stop = StopAtEnd(&is_over);
            let address = ctx.address();
            let (named, over) = (&queue, &is_over);
            scope.spawn(move || delete_when_empty(&Connection::open(address), named, over));
            let (owner, reader) = (ctx.channel(), ctx.channel());
            let publisher = ctx.channel();
            publisher.confirm_select();
            for round in 0..ROUNDS {
                owner.declare(&QueueSpec::durable(&queue));
                publisher.publish(&Publication::to_queue(&queue, "kept").mandatory());
                let answers = ["basic.return", "basic.ack", "basic.nack"];
                let answer = publisher.wait_for(&answers).0.name;
                match answer {
                    "basic.return" => drop(publisher.wait_for(&["basic.ack"])),
                    "basic.ack" => {
                        let taken = reader.take(&queue);
                        assert!(taken.is_some(), "the message of round {round} is lost");
                    }
                    _ => {}
                }
            }
            drop(stop);
        });
    });
}

/// Ends the other thread, also when the test fails.
struct StopAtEnd<'a>(&'a AtomicBool);

impl Drop for StopAtEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn delete_when_empty(connection: &Connection, queue: &str, is_over: &AtomicBool) {
    let mut channel = connection.channel(1);
    while !is_over.load(Ordering::Relaxed) {
        channel.send(&queue_delete_if_empty(queue));
        let number = channel.number();
        if connection
            .wait_within(number, &["queue.delete-ok"], TIMEOUT)
            .is_err()
        {
            // It was not empty, and the channel is closed.
            channel = connection.channel(number + 1);
        }
    }
}

// amqp 1.7.2.9: both conditions met
#[test]
fn an_unused_empty_queue_is_deleted_with_conditions() {
    conformance(|ctx| {
        let (channel, one) = queue_of(ctx, "classic", |spec| spec);
        channel.call(&queue_delete_if_unused(&one));
        let (channel, two) = queue_of(ctx, "classic", |spec| spec);
        channel.call(&queue_delete_if_empty(&two));
    });
}

// rabbitmq: quorum queues do not support if-unused and if-empty.
#[test]
fn a_quorum_queue_is_not_deleted_with_conditions() {
    conformance(|ctx| {
        let conditions = [
            ("if-unused", queue_delete_if_unused as fn(&str) -> _),
            ("if-empty", queue_delete_if_empty as fn(&str) -> _),
        ];
        for (name, condition) in conditions {
            let (channel, queue) = queue_of(ctx, "quorum", |spec| spec);
            let text = format!(
                "NOT_IMPLEMENTED - cannot delete queue '{queue}' in vhost '/'. queue.delete \
                 operations with {name} flag set are not supported by quorum queues"
            );
            let close = channel.refused(&condition(&queue));
            assert_eq!(close, Close::connection(540, text, "queue.delete"));
        }
    });
}

// rabbitmq: consumers with consumer_cancel_notify are notified when their queue is deleted.
#[test]
fn deleting_a_queue_cancels_its_consumers() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            let consumer = ctx.channel();
            let tag = consumer.consume(&ConsumerSpec::of(&queue).tag("told"));
            channel.delete(&queue);
            assert_eq!(consumer.expect_cancel(), tag, "{kind}");
            consumer.sync();
        }
    });
}

// rabbitmq: capability consumer_cancel_notify
#[test]
fn a_client_without_the_capability_gets_no_cancel_on_queue_deletion() {
    conformance(|ctx| {
        let (channel, queue) = queue_of(ctx, "classic", |spec| spec);
        let login = integration_tests::Login::without_capabilities();
        let consumer = ctx.connect_as(&login).channel(1);
        consumer.consume(&ConsumerSpec::of(&queue));
        channel.delete(&queue);
        consumer.sync();
        consumer.connection().expect_quiet();
    });
}

// rabbitmq: acks for messages of a deleted queue are accepted.
#[test]
fn an_ack_for_a_message_of_a_deleted_queue_succeeds() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            channel.put_all(&queue, ["a"]);
            let delivery = channel.get_soon(&queue);
            channel.delete(&queue);
            channel.ack(&delivery);
            channel.sync();
        }
    });
}

// rabbitmq: the name is free at once.
#[test]
fn a_deleted_queue_can_be_declared_afresh() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            channel.put_all(&queue, ["old"]);
            channel.delete(&queue);
            let spec = QueueSpec::durable(&queue).argument("x-queue-type", kind);
            assert_eq!(channel.declare(&spec).ready, 0, "{kind}");
            channel.put_all(&queue, ["new"]);
            assert_eq!(channel.take_all(&queue), ["new"], "{kind}");
        }
    });
}

// amqp 1.7.2.7: purge removes what is ready.
#[test]
fn purge_counts_and_removes_what_is_ready() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            channel.put_all(&queue, ["a", "b", "c"]);
            assert_eq!(channel.purge(&queue), 3, "{kind}");
            assert_eq!(channel.get(&queue), None, "{kind}");
        }
    });
}

// amqp 1.7.2.7: purge leaves what is not acknowledged yet.
#[test]
fn purge_leaves_unacked_messages_alone() {
    conformance(|ctx| {
        for kind in BOTH {
            let (channel, queue) = queue_of(ctx, kind, |spec| spec);
            channel.put_all(&queue, ["held", "gone"]);
            let held = channel.get_soon(&queue);
            assert_eq!(channel.purge(&queue), 1, "{kind}");
            channel.requeue(&held);
            channel.expect_ready(&queue, 1);
            assert_eq!(channel.take_all(&queue), ["held"], "{kind}");
        }
    });
}

// amqp 1.7.2.7: a missing queue
#[test]
fn purging_a_missing_queue_closes_the_channel_with_404() {
    conformance(|ctx| {
        let missing = ctx.name("missing");
        let close = ctx.channel().refused(&queue_purge(&missing));
        let text = format!("NOT_FOUND - no queue '{missing}' in vhost '/'");
        assert_eq!(close, Close::channel(404, text, "queue.purge"));
    });
}

// amqp 1.7.2.9: an empty name means the last declared queue, and fails if there is none.
#[test]
fn deleting_an_empty_name_before_any_declare_closes_the_channel_with_404() {
    conformance(|ctx| {
        let close = ctx.channel().refused(&queue_delete(""));
        let text = "NOT_FOUND - no previously declared queue";
        assert_eq!(close, Close::channel(404, text, "queue.delete"));
    });
}
