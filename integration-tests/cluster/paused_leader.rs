//! A leader that stands still and goes on: before anybody else wants to lead, or when somebody does already.

use std::thread::sleep;
use std::time::Duration;

use integration_tests::{Channel, ConsumerSpec, Publication, QueueSpec};

use crate::local_cluster::{NODES, TestCluster, others};

/// Longer than a leader decides without an answer of the others, shorter than they wait for it.
const STANDSTILL: Duration = Duration::from_millis(900);
const TURNS: usize = 3;

#[test]
fn consumers_of_every_node_go_on_when_their_leader_has_faltered() {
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
        sleep(STANDSTILL);
        leader.resume();
        for _ in &consumers {
            // A nack is the honest answer of a leader that may be none any more.
            while !publisher.publish_confirmed(&Publication::to_queue("q", b"m")) {}
        }
        // Each has room for one: nobody's share can go to another.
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
    // It is read at once when the leader goes on, and makes room for the next.
    own.ack(&first);
    other.consume(&ConsumerSpec::of("q"));
    let taken = other.expect_deliveries(2);
    taken.iter().for_each(|delivery| other.ack(delivery));
    other.close();
    cluster.node(leader).resume();
    cluster.channel(others(leader)[0]).put("q", "third");
    assert_eq!(own.expect_texts(1), ["third"]);
}
