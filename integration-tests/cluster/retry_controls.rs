//! Retry times, retrying now and the end of a pause, through nodes that do not lead the queue.

use integration_tests::{ConsumerSpec, QueueSpec};
use serde_json::{Value, json};

use crate::local_cluster::{TestCluster, others};

fn retry(cluster: &TestCluster, node: u64, queue: &str) -> Value {
    let path = format!("/api/queues/%2F/{queue}/retry");
    cluster.http(node).post(&path, &json!({}))["retried"].clone()
}

/// Starts a cluster with the quorum queue `q`. Returns it with that queue's leader.
fn with_quorum_queue() -> (TestCluster, u64) {
    let cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    cluster.expect_voters(["q".to_owned()].into_iter());
    let leader = cluster.leader("q", 1);
    (cluster, leader)
}

#[test]
fn one_follower_sets_a_retry_time_and_another_retries_now() {
    let (cluster, leader) = with_quorum_queue();
    let [near, far] = others(leader);
    cluster
        .channel(leader)
        .declare(&QueueSpec::durable("classic"));
    for queue in ["q", "classic"] {
        let worker = cluster.channel(near);
        worker.put_all(queue, ["late", "prompt"]);
        worker.prefetch(1);
        worker.consume(&ConsumerSpec::of(queue));
        worker.retry_after(&worker.expect_delivery(), "3600");
        // If the requeue had overtaken the command, the same message would come again.
        let next = worker.expect_delivery();
        assert_eq!(next.text(), "prompt", "{queue}");
        worker.ack(&next);
        assert_eq!(retry(&cluster, far, queue), 1, "{queue}");
        assert_eq!(worker.expect_texts(1), ["late"]);
        assert_eq!(retry(&cluster, leader, queue), 0, "{queue}");
    }
}

#[test]
fn a_reported_retry_and_the_end_of_a_pause_outlive_the_leader() {
    let (mut cluster, leader) = with_quorum_queue();
    let [near, far] = others(leader);
    let worker = cluster.channel(near);
    worker.put_all("q", ["job"]);
    worker.retry_after(&worker.get_soon("q"), "3600");
    assert!(worker.get("q").is_none());
    assert_eq!(retry(&cluster, far, "q"), 1);

    let body = json!({"duration_ms": 3_000});
    cluster.http(far).put("/api/queues/%2F/q/pause", &body);
    let shown = cluster
        .http(near)
        .get("/api/queues/%2F/q?disable_stats=true");
    assert!(shown["paused_until_ms"].is_u64(), "{shown}");
    cluster.kill(leader);
    assert_eq!(worker.get_soon("q").text(), "job");
}
