//! A disk limit of one node, and the work that other nodes do on its queues.

use integration_tests::{Method, Properties, Publication, QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::TestCluster;

fn message(queue: &str) -> Publication {
    Publication::to_queue(queue, vec![7; 10_000]).with(Properties::persistent())
}

#[test]
fn a_node_at_its_limit_holds_remote_dead_letter_sources_but_no_neutral_commit() {
    let cluster = TestCluster::start();
    let (home, worker) = (cluster.channel(1), cluster.channel(2));
    home.declare(&QueueSpec::durable("in"));
    home.declare(&QueueSpec::durable("out"));
    worker.declare(&QueueSpec::durable("source").argument("x-dead-letter-exchange", "amq.fanout"));
    for _ in 0..5 {
        assert!(home.publish_confirmed(&message("in")));
    }
    let (http, limit) = (cluster.http(2), json!({"value": 20_000}));
    http.put("/api/vhost-limits/%2F/max-disk", &limit);
    expect_soon("the source is held", &true, || {
        let why = http.get("/api/queues/%2F/source/why");
        why["text"].to_string().contains("max-disk is reached")
    });

    worker.call(&Method::new("tx.select", vec![]));
    for _ in 0..5 {
        worker.ack(&worker.get_soon("in"));
        worker.publish(&message("out"));
        worker.call(&Method::new("tx.commit", vec![]));
    }
    home.expect_ready("out", 5);
}
