//! A leader is paused, and resumes either before or after another is elected.

use std::thread::sleep;
use std::time::Duration;

use integration_tests::{Channel, ConsumerSpec, Publication, QueueSpec};

use crate::local_cluster::{NODES, TestCluster, others};

/// Longer than the leader's lease, and shorter than the election timeout.
const PAUSE: Duration = Duration::from_millis(900);
const TURNS: usize = 3;

#[test]
fn consumers_on_every_node_continue_after_a_short_pause_of_the_leader() {
    let cluster = TestCluster::start();
    let publisher = cluster.channel(1);
    publisher.declare(&QueueSpec::quorum("q"));
    publisher.confirm_select();
    let consumers: Vec<Channel> = (1..=NODES).map(|node| cluster.channel(node)).collect();
    for consumer in &consumers {
        consumer.prefetch(1);
        consumer.consume(&ConsumerSpec::of("q"));
    }
    let leader = cluster.node(cluster.leader("q", 1));
    for _ in 0..TURNS {
        leader.pause();
        sleep(PAUSE);
        leader.resume();
        for _ in &consumers {
            // A leader whose lease has expired may nack.
            while !publisher.publish_confirmed(&Publication::to_queue("q", b"m")) {}
        }
        // With a prefetch of 1, each consumer must get exactly one message.
        let deliveries: Vec<_> = consumers.iter().map(Channel::expect_delivery).collect();
        for (consumer, delivery) in consumers.iter().zip(&deliveries) {
            consumer.ack(delivery);
        }
    }
}

#[test]
fn a_deposed_leader_delivers_nothing_that_was_acked_meanwhile() {
    let cluster = TestCluster::start();
    let spec = QueueSpec::quorum("q").argument("x-consumer-disconnected-timeout", 1_000);
    cluster.channel(1).declare(&spec);
    let leader = cluster.leader("q", 1);
    let (own, other) = (cluster.channel(leader), cluster.channel(others(leader)[0]));
    own.put_all("q", ["first", "second"]);
    own.prefetch(1);
    own.consume(&ConsumerSpec::of("q"));
    let first = own.expect_delivery();
    cluster.node(leader).pause();
    // The leader reads this ack as soon as it resumes, which frees the prefetch slot.
    own.ack(&first);
    other.consume(&ConsumerSpec::of("q"));
    let taken = other.expect_deliveries(2);
    taken.iter().for_each(|delivery| other.ack(delivery));
    other.close();
    cluster.node(leader).resume();
    cluster.channel(others(leader)[0]).put("q", "third");
    assert_eq!(own.expect_texts(1), ["third"]);
}
