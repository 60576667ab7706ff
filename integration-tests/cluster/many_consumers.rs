//! A failover with many consumers ends soon, and delivers nothing twice.

use std::time::{Duration, Instant};

use integration_tests::{Channel, ConsumerSpec, Delivery, QueueSpec, expect_soon, print_note};

use crate::local_cluster::{TestCluster, others};

const LEADER: u64 = 3;
const QUEUES: usize = 10;
const CONSUMERS_PER_CONNECTION: usize = 25;
/// Long enough to measure a failover whose elections repeat.
const DELIVERY_TIME_MAX: Duration = Duration::from_secs(120);

fn queue_of(connection: usize) -> String {
    format!("jobs-{}", connection % QUEUES)
}

/// Publishes one message for each consumer, and returns their deliveries, which must all have this text.
fn deliver_to_all<'a>(
    publisher: &Channel,
    consumers: &'a [Channel],
    text: &str,
) -> Vec<(&'a Channel, Delivery)> {
    let mut held = Vec::new();
    let count = consumers.len() / QUEUES * CONSUMERS_PER_CONNECTION;
    for queue in (0..QUEUES).map(queue_of) {
        publisher.put_all(&queue, vec![text; count]);
    }
    for channel in consumers {
        for _ in 0..CONSUMERS_PER_CONNECTION {
            let delivery = channel.delivery_within(DELIVERY_TIME_MAX);
            let delivery = delivery.expect("Each consumer must get a message.");
            assert_eq!(delivery.text(), text);
            held.push((channel, delivery));
        }
    }
    held
}

/// Kills the leader of all queues while each consumer holds a message. Returns the time until each has
/// got another one.
fn fail_over(connections: usize) -> Duration {
    let mut cluster = TestCluster::of_nodes(3, &["quorum.groups=1"]);
    let (publisher, first) = (cluster.channel(1), queue_of(0));
    for queue in (0..QUEUES).map(queue_of) {
        publisher.declare(&QueueSpec::quorum(&queue));
    }
    cluster.expect_voters((0..QUEUES).map(queue_of));
    cluster.move_leader(&first, LEADER, LEADER);
    expect_soon("the leader", &LEADER, || cluster.leader(&first, 1));
    let consumers = Vec::from_iter((0..connections).map(|number| {
        let channel = cluster.channel(others(LEADER)[number / QUEUES % 2]);
        channel.prefetch(1);
        for _ in 0..CONSUMERS_PER_CONNECTION {
            channel.consume(&ConsumerSpec::of(&queue_of(number)));
        }
        channel
    }));
    let held = deliver_to_all(&publisher, &consumers, "before");

    cluster.kill(LEADER);
    let killed_at = Instant::now();
    for (channel, delivery) in &held {
        channel.ack(delivery);
    }
    deliver_to_all(&publisher, &consumers, "after");
    killed_at.elapsed()
}

#[test]
fn consumers_of_several_batches_keep_their_deliveries_in_a_failover() {
    fail_over(40);
}

/// `SLUICEMQ_TEST_BINARY` selects another release to compare with.
#[test]
#[ignore = "a benchmark; run it alone, with an optimised broker"]
fn failover_with_ten_thousand_consumers() {
    let time = fail_over(400);
    print_note(&format!(
        "all 10,000 consumers had their next delivery {time:.1?} after the kill"
    ));
    assert!(time < Duration::from_secs(10), "{time:?}");
}
