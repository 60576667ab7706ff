//! What happens to a queue while others do something else with it.

use std::thread;

use integration_tests::request::{basic_consume, queue_delete};
use integration_tests::{Connection, ConsumerSpec, Publication, QueueSpec, conformance};

/// Turns in which the two sides meet in most of all ways.
const TURNS: usize = 60;

// rabbitmq: a declare is never told that there is no such queue
#[test]
fn a_queue_that_others_delete_can_be_declared_all_the_time() {
    conformance(|ctx| {
        let (queue, address) = (ctx.queue("contested"), ctx.address());
        let contested = queue.clone();
        let deleting = thread::spawn(move || {
            let channel = Connection::open(address).channel(1);
            for _ in 0..TURNS {
                channel.delete(&contested);
            }
        });
        let channel = ctx.channel();
        for _ in 0..TURNS {
            channel.declare(&QueueSpec::durable(&queue));
        }
        deleting.join().expect("Deleting always succeeds.");
    });
}

// rabbitmq: it is refused, or told that its queue has gone
#[test]
fn a_consumer_that_comes_to_a_queue_as_it_is_deleted_is_not_left_alone() {
    conformance(|ctx| {
        let deleter = ctx.channel();
        for turn in 0..TURNS {
            let queue = ctx.queue(&format!("going-{turn}"));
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

// rabbitmq: quorum queues; classic ones lose some
#[test]
fn what_one_channel_gives_back_as_its_connection_ends_does_not_go_to_another_of_it() {
    conformance(|ctx| {
        let queue = ctx.queue("siblings");
        let watcher = ctx.channel();
        watcher.declare(&QueueSpec::quorum(&queue));
        watcher.put_all(&queue, (0..20).map(|number| number.to_string()));
        let connection = Connection::open(ctx.address());
        let (careless, careful) = (connection.channel(1), connection.channel(2));
        careful.consume(&ConsumerSpec::of(&queue));
        assert_eq!(careful.expect_texts(20).len(), 20);
        careless.consume(&ConsumerSpec::of(&queue).no_ack());
        connection.drop_socket();
        watcher.expect_ready(&queue, 20);
    });
}

#[test]
fn who_published_to_a_queue_while_it_was_declared_reaches_it_afterwards() {
    conformance(|ctx| {
        let publisher = ctx.channel();
        // The moment lasts for microseconds.
        for turn in 0..5 * TURNS {
            let (queue, address) = (ctx.queue(&format!("coming-{turn}")), ctx.address());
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
