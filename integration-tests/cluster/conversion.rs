//! A standalone node becomes the first node of a cluster, with its messages.

use integration_tests::{BrokerProcess, Channel, Properties, Publication, QueueSpec};

use crate::local_cluster::{SMALL, TestCluster};
use crate::readiness::expect_readiness;

const QUEUES: [&str; 2] = ["quorum", "classic"];

/// Large enough that a hundred of them fill several journal files.
fn body(number: u32) -> String {
    format!("{number} {}", "x".repeat(30_000))
}

fn publish(channel: &Channel, numbers: std::ops::Range<u32>) {
    for queue in QUEUES {
        for number in numbers.clone() {
            let message = Publication::to_queue(queue, body(number));
            assert!(channel.publish_confirmed(&message.with(Properties::persistent())));
        }
    }
}

/// A node that was killed with messages 10 to 99 in both queues, in segments and in the journal.
fn killed_standalone_node() -> BrokerProcess {
    let mut broker = BrokerProcess::start_with(&SMALL);
    let channel = broker.channel();
    channel.declare(&QueueSpec::quorum("quorum"));
    channel.declare(&QueueSpec::durable("classic"));
    channel.confirm_select();
    publish(&channel, 0..99);
    for queue in QUEUES.repeat(10) {
        channel.take(queue).expect("A message.");
    }
    // Nothing confirms a removal, so only a clean stop makes it certain.
    broker.terminate();
    broker.restart();
    let channel = broker.channel();
    channel.confirm_select();
    publish(&channel, 99..100);
    broker.kill9();
    broker
}

#[track_caller]
fn expect_bodies(channel: &Channel, queue: &str, numbers: std::ops::Range<u32>) {
    channel.expect_ready(queue, numbers.len() as u64);
    let taken = channel.take_all(queue);
    assert!(
        taken == Vec::from_iter(numbers.map(body)),
        "{queue}: {} messages",
        taken.len()
    );
}

#[test]
fn a_standalone_node_grows_into_a_cluster_with_its_messages() {
    let mut cluster = TestCluster::converted_from(killed_standalone_node());
    let channel = cluster.channel(3);
    channel.confirm_select();
    publish(&channel, 100..120);
    cluster.expect_voters(["quorum".to_owned()].into_iter());
    cluster.expect_equal_members(["quorum".to_owned()].into_iter());

    (2..=3).for_each(|node| expect_readiness(&cluster, node, 200, "ok"));
    cluster.kill(1);
    cluster.restart(&[1]);
    expect_bodies(&cluster.channel(2), "classic", 10..120);
    cluster.lose_disk(1);
    expect_bodies(&cluster.channel(2), "quorum", 10..120);
}
