//! A federated exchange serves its other queues while the node of one of them is down.

use integration_tests::{
    BrokerProcess, ExchangeSpec, Properties, Publication, QueueSpec, expect_soon,
};
use serde_json::json;

use crate::local_cluster::TestCluster;

const COUNT: u64 = 200;

#[test]
fn a_queue_whose_node_is_down_neither_stops_nor_floods_the_others() {
    let (mut cluster, upstream) = (TestCluster::start(), BrokerProcess::start());
    let classic = QueueSpec::durable("classic").argument("x-queue-master-locator", "client-local");
    cluster.channel(3).declare(&classic);
    let (channel, api) = (cluster.channel(1), cluster.http(1));
    channel.declare(&QueueSpec::quorum("quorum"));
    channel.declare_exchange(&ExchangeSpec::durable("x", "fanout"));
    for queue in ["classic", "quorum"] {
        channel.bind(queue, "x", "");
    }
    cluster.expect_voters(["quorum".to_owned()].into_iter());
    cluster.kill(3);
    cluster.expect_missed(1);
    expect_soon("a running leader", &true, || {
        cluster.leader("quorum", 1) != 3
    });

    // The link starts only now, so that it does not move and publish a message twice.
    let uri = format!("amqp://guest:guest@{}", upstream.address());
    api.add_upstream("up", &json!({"uri": uri}));
    let policy = json!({"pattern": "^x$", "definition": {"federation-upstream": "up"}});
    api.put("/api/policies/%2F/p", &policy);
    let link = || api.get("/api/federation-links")[0].clone();
    expect_soon("the link", &json!("running"), || link()["status"].clone());
    let remote = upstream.channel();
    for number in 0..COUNT {
        let message = Publication::new("x", "", number.to_string());
        assert!(remote.publish_confirmed(&message.with(Properties::persistent())));
    }
    expect_soon("several refusals", &true, || {
        link()["error"].to_string().contains("refuses messages")
    });
    channel.expect_ready("quorum", COUNT);
    let wanted: Vec<String> = (0..COUNT).map(|number| number.to_string()).collect();
    assert_eq!(channel.take_all("quorum"), wanted);

    cluster.restart(&[3]);
    let returned = cluster.channel(3);
    expect_soon("the kept messages", &true, || {
        returned.ready("classic") >= COUNT
    });
}
