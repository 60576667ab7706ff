//! The link of a federated queue runs where the queue's leader is, and moves with it.

use integration_tests::{BrokerProcess, ConsumerSpec, QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::{TestCluster, name_of, others};

#[test]
fn a_federated_queue_serves_a_consumer_of_another_node_before_and_after_its_leader_dies() {
    let (mut cluster, upstream) = (TestCluster::start(), BrokerProcess::start());
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    cluster.expect_voters(["q".to_owned()].into_iter());
    let leader = cluster.leader("q", 1);
    let [near, far] = others(leader);
    let remote = upstream.channel();
    remote.declare(&QueueSpec::durable("q"));
    remote.put("q", "before");

    let http = cluster.http(far);
    let uri = format!("amqp://guest:guest@{}", upstream.address());
    http.add_upstream("up", &json!({"uri": uri}));
    http.add_policy("q", &json!({"federation-upstream": "up"}));
    let consumer = cluster.channel(near);
    consumer.consume(&ConsumerSpec::of("q").no_ack());
    assert_eq!(consumer.expect_texts(1), ["before"]);
    expect_soon("one link, on the leader", &true, || {
        let links = http.get("/api/federation-links");
        links.as_array().map(Vec::len) == Some(1)
            && links[0]["node"] == name_of(cluster.leader("q", far))
    });

    cluster.kill(leader);
    remote.expect_consumers("q", 1);
    remote.put("q", "after");
    // The first message is repeated if the dead node had not acknowledged it.
    while consumer.expect_delivery().text() != "after" {}
}
