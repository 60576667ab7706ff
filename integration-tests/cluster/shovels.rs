//! A shovel runs on one node, and on another when that node dies.

use integration_tests::{BrokerProcess, ConsumerSpec, QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::{TestCluster, name_of, others};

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

    // Returns the node that runs the shovel, as the node `asked` reports it.
    let runner = |cluster: &TestCluster, asked: u64| {
        let listed = cluster.http(asked).get("/api/shovels");
        let is_running = listed[0]["state"] == "running";
        (1..=3).find(|node| is_running && listed[0]["node"] == name_of(*node))
    };
    expect_soon("one running shovel on all nodes", &true, || {
        let seen = [1, 2, 3].map(|asked| runner(&cluster, asked));
        seen[0].is_some() && seen.iter().all(|node| *node == seen[0])
    });
    remote.expect_consumers("in", 1);
    let first = runner(&cluster, 1).expect("It is running.");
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
