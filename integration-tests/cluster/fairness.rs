//! A full queue shares its freed capacity among the publishers of all nodes.

use integration_tests::{ConsumerSpec, Publication, QueueSpec};

use crate::trio::{NODES, Trio};

const PUBLISHED: usize = 400;
/// Deliveries that are not judged: they entered before all publishers were blocked.
const WARM_UP: usize = 60;
const JUDGED: usize = 300;

#[test]
fn each_of_three_equal_publishers_gets_a_quarter_at_least() {
    let trio = Trio::start();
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
        let consumer = trio.channel(1);
        consumer.declare(&spec.argument(key, capacity));
        let publishers = Vec::from_iter((1..=NODES).map(|node| {
            let publisher = trio.channel(node);
            publisher.confirm_select();
            let message = Publication::to_queue(&name, node.to_string().repeat(100));
            publisher.publish_at_once(&vec![message; PUBLISHED]);
            publisher.sync();
            publisher
        }));
        consumer.prefetch(1);
        consumer.consume(&ConsumerSpec::of(&name));
        let mut counts = [0; NODES as usize];
        for number in 0..WARM_UP + JUDGED {
            let delivery = consumer.expect_delivery();
            let node: usize = delivery.text()[..1].parse().expect("A node's number.");
            counts[node - 1] += usize::from(number >= WARM_UP);
            consumer.ack(&delivery);
        }
        assert!(
            counts.iter().all(|count| *count >= JUDGED / 4),
            "{name}: {counts:?}"
        );
        drop(publishers);
    }
}
