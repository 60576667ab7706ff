//! A full queue shares its freed capacity among the publishers of all nodes.

use std::ops::RangeInclusive;

use integration_tests::{ConsumerSpec, Publication, QueueSpec};

use crate::local_cluster::{NODES, TestCluster};

/// Messages that each publisher keeps unconsumed: many times the capacity.
const BACKLOG: usize = 200;
/// The shares are judged from this many deliveries on. A node that the machine pauses falls behind
/// through no fault of the leader, so the count goes on until the shares are fair, up to a limit.
const DELIVERIES: RangeInclusive<usize> = 360..=3_600;

#[test]
fn each_of_three_equal_publishers_gets_a_quarter_at_least() {
    let cluster = TestCluster::start();
    let capacities = [("x-capacity-messages", 20), ("x-capacity", 2_000)];
    for (is_quorum, (key, capacity)) in [true, false]
        .into_iter()
        .flat_map(|kind| capacities.map(|capacity| (kind, capacity)))
    {
        let name = format!("{is_quorum} {key}");
        let spec = if is_quorum {
            QueueSpec::quorum(&name)
        } else {
            QueueSpec::durable(&name)
        };
        let consumer = cluster.channel(1);
        consumer.declare(&spec.argument(key, capacity));
        let message = |node: usize| Publication::to_queue(&name, node.to_string().repeat(100));
        let publishers = Vec::from_iter((1..=NODES).map(|node| {
            let publisher = cluster.channel(node);
            publisher.confirm_select();
            publisher.publish_at_once(&vec![message(node as usize); BACKLOG]);
            publisher.sync();
            publisher
        }));
        consumer.prefetch(1);
        consumer.consume(&ConsumerSpec::of(&name));
        let mut counts = [0; NODES as usize];
        let becomes_fair = (1..=*DELIVERIES.end()).any(|delivered| {
            let delivery = consumer.expect_delivery();
            let node: usize = delivery.text()[..1].parse().expect("A node's number.");
            counts[node - 1] += 1;
            consumer.ack(&delivery);
            publishers[node - 1].publish(&message(node));
            DELIVERIES.contains(&delivered) && counts.iter().all(|count| count * 4 >= delivered)
        });
        println!("{name}: {counts:?}");
        assert!(becomes_fair, "{name}: {counts:?}");
    }
}
