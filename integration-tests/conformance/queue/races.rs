//! Concurrent operations on one queue.

use std::thread;

use integration_tests::request::{basic_consume, queue_delete};
use integration_tests::{Connection, ConsumerSpec, Publication, QueueSpec, conformance};

/// Enough rounds to cover most interleavings of the two sides.
const ROUNDS: usize = 60;

// rabbitmq: a declare never fails with NOT_FOUND.
#[test]
fn a_declare_succeeds_during_concurrent_deletes() {
    conformance(|ctx| {
        let (queue, address) = (ctx.queue("contested"), ctx.address());
        let contested = queue.clone();
        let deleting = thread::spawn(move || {
            let channel = Connection::open(address).channel(1);
            for _ in 0..ROUNDS {
                channel.delete(&contested);
            }
        });
        let channel = ctx.channel();
        for _ in 0..ROUNDS {
            channel.declare(&QueueSpec::durable(&queue));
        }
        deleting.join().expect("Deleting always succeeds.");
    });
}

// rabbitmq: the consumer is refused, or notified that its queue was deleted.
#[test]
fn a_consumer_racing_with_a_queue_deletion_is_refused_or_cancelled() {
    conformance(|ctx| {
        let deleter = ctx.channel();
        for round in 0..ROUNDS {
            let queue = ctx.queue(&format!("going-{round}"));
            deleter.declare(&QueueSpec::durable(&queue));
            let consumer = ctx.channel();
            deleter.send(&queue_delete(&queue));
            consumer.send(&basic_consume(&ConsumerSpec::of(&queue)));
            let (answer, _) = consumer.wait_for(&["basic.consume-ok", "channel.close"]);
            if answer.name == "basic.consume-ok" {
                consumer.expect_cancel();
            }
            deleter.wait_for(&["queue.delete-ok"]);
        }
    });
}

// rabbitmq: true for quorum queues; its classic queues lose some of the messages.
#[test]
fn messages_requeued_on_disconnect_skip_other_channels_of_that_connection() {
    conformance(|ctx| {
        let queue = ctx.queue("siblings");
        let watcher = ctx.channel();
        watcher.declare(&QueueSpec::quorum(&queue));
        watcher.put_all(&queue, (0..20).map(|number| number.to_string()));
        let connection = Connection::open(ctx.address());
        let (auto_ack, manual_ack) = (connection.channel(1), connection.channel(2));
        manual_ack.consume(&ConsumerSpec::of(&queue));
        assert_eq!(manual_ack.expect_texts(20).len(), 20);
        auto_ack.consume(&ConsumerSpec::of(&queue).no_ack());
        connection.drop_socket();
        watcher.expect_ready(&queue, 20);
    });
}

#[test]
fn a_publisher_racing_with_a_declare_reaches_the_queue_afterwards() {
    conformance(|ctx| {
        let publisher = ctx.channel();
        // The race window lasts only microseconds.
        for round in 0..5 * ROUNDS {
            let (queue, address) = (ctx.queue(&format!("coming-{round}")), ctx.address());
            let (spec, message) = (
                QueueSpec::durable(&queue),
                Publication::to_queue(&queue, "!"),
            );
            let declaring =
                thread::spawn(move || Connection::open(address).channel(1).declare(&spec));
            while !declaring.is_finished() {
                publisher.publish(&message);
            }
            publisher.purge(&queue);
            publisher.put(&queue, "afterwards");
            while publisher.get_soon(&queue).text() != "afterwards" {}
        }
    });
}
