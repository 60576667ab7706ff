//! A disk limit of one node, and the work that other nodes do on its queues.

use integration_tests::{Method, Properties, Publication, QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::TestCluster;

fn message(queue: &str) -> Publication {
    Publication::to_queue(queue, vec![7; 10_000]).with(Properties::persistent())
}

#[test]
fn a_disk_limit_blocks_remote_dead_letter_sources_but_no_size_neutral_commit() {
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

#[test]
fn a_worker_on_another_node_drains_its_queue_and_is_stopped_if_it_never_acks() {
    for spec in [QueueSpec::durable, QueueSpec::quorum] {
        let cluster = TestCluster::start();
        let home = cluster.channel(1);
        home.declare(&spec("in"));
        home.declare(&spec("out").argument("x-hold-timeout", 3_000));
        for _ in 0..7 {
            assert!(home.publish_confirmed(&message("in")));
        }
        let limit = json!({"value": 50_000});
        cluster
            .http(1)
            .put("/api/vhost-limits/%2F/max-disk", &limit);
        // At least one of these nodes does not lead the queues.
        for node in [2, 3] {
            expect_soon("the target is held", &true, || {
                let why = cluster.http(node).get("/api/queues/%2F/out/why");
                why["text"].to_string().contains("max-disk is reached")
            });
            let worker = cluster.channel(node);
            for _ in 0..3 {
                let delivery = worker.get_soon("in");
                assert!(worker.publish_confirmed(&message("out")));
                worker.ack(&delivery);
            }
            worker.close();
        }
        let worker = cluster.channel(2);
        worker.get_soon("in");
        expect_soon("the allowance is used up", &false, || {
            worker.publish_confirmed(&message("out"))
        });
    }
}
