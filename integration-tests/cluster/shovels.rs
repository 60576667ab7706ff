//! A shovel runs on one node, and on another when that node dies or is paused.

use std::cell::Cell;
use std::ops::Range;

use integration_tests::stream::stream;
use integration_tests::{BrokerProcess, ConsumerSpec, QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::{TestCluster, name_of, others};

/// Returns the node that runs the shovel, as the node `asked` reports it.
fn runner(cluster: &TestCluster, asked: u64) -> Option<u64> {
    let status = cluster.http(asked).shovel_status();
    let is_running = status["state"] == "running";
    (1..=3).find(|node| is_running && status["node"] == name_of(*node))
}

/// Waits until all nodes report the same node as running the shovel, and returns it.
fn expect_one_runner(cluster: &TestCluster) -> u64 {
    let agreed = Cell::new(None);
    expect_soon("one running shovel on all nodes", &true, || {
        let seen = [1, 2, 3].map(|asked| runner(cluster, asked));
        agreed.set(seen[0]);
        seen[0].is_some() && seen.iter().all(|node| *node == seen[0])
    });
    agreed.get().expect("it is running")
}

#[test]
fn a_shovel_runs_once_and_moves_when_its_node_dies() {
    let (mut cluster, far) = (TestCluster::start(), BrokerProcess::start());
    let remote = far.channel();
    remote.declare(&QueueSpec::durable("in"));
    cluster.channel(1).declare(&QueueSpec::quorum("out"));
    cluster.expect_voters(["out".to_owned()].into_iter());
    cluster
        .http(1)
        .add_shovel("s", &json!({"src-uri": far.uri(), "reconnect-delay": 0.1}));

    let first = expect_one_runner(&cluster);
    remote.expect_consumers("in", 1);
    let [survivor, _] = others(first);

    cluster.kill(first);
    remote.put_all("in", ["after"]);
    expect_soon("the shovel on another node", &true, || {
        runner(&cluster, survivor).is_some_and(|node| node != first)
    });
    let consumer = cluster.channel(survivor);
    consumer.consume(&ConsumerSpec::of("out").no_ack());
    assert_eq!(consumer.expect_delivery().text(), "after");
    remote.expect_consumers("in", 1);
}

#[test]
fn a_resumed_node_does_not_repeat_what_another_has_shovelled_from_a_stream() {
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&stream("in"));
    cluster.channel(1).declare(&QueueSpec::quorum("out"));
    cluster.expect_voters(["in", "out"].map(String::from).into_iter());
    cluster.http(1).add_shovel("s", &json!({}));
    let paused = expect_one_runner(&cluster);
    let [survivor, _] = others(paused);
    let channel = cluster.channel(survivor);
    let shovel = |numbers: Range<u64>| {
        channel.put_all("in", numbers.clone().map(|number| number.to_string()));
        expect_soon("the shovel's position", &json!(numbers.end), || {
            let offsets = cluster.http(survivor).get("/api/queues/%2F/in/offsets");
            offsets[0]["next_offset"].clone()
        });
    };
    shovel(0..1);

    cluster.node(paused).pause();
    cluster.expect_missed(survivor);
    shovel(1..100);
    cluster.node(paused).resume();
    expect_soon("the shovel's node", &paused, || expect_one_runner(&cluster));
    shovel(100..101);

    // The last message may be sent by both nodes.
    let mut arrived = channel.take_all("out");
    arrived.retain(|text| text != "100");
    let once = Vec::from_iter((0..100).map(|number| number.to_string()));
    assert_eq!(arrived, once);
}
