//! The balance of a queue and the default dead-letter queue, seen from nodes that do not lead it.

use std::time::Duration;

use integration_tests::{ConsumerSpec, QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::{TestCluster, name_of, others};

const DEFAULT_QUEUE: &str = "sluicemq.dead-letters";

/// Returns a cluster whose queue `work` dead-letters each of its two messages at the first counted
/// requeue, and the leader of that queue.
fn start_without_retries(settings: &[&str]) -> (TestCluster, u64) {
    let cluster = TestCluster::of_nodes(3, settings);
    let channel = cluster.channel(1);
    channel.declare(&QueueSpec::quorum("work").argument("x-delivery-limit", 0));
    channel.put_all("work", ["a", "b"]);
    let leader = cluster.leader("work", 1);
    (cluster, leader)
}

#[test]
fn every_node_shows_the_balance_and_the_dead_letter_outlives_the_leader() {
    let (mut cluster, leader) = start_without_retries(&[]);
    let [follower, _] = others(leader);
    let worker = cluster.channel(follower);
    worker.requeue(&worker.get_soon("work"));
    let wanted = json!({"entered": 2, "present": 1, "removed": {"default_dead_letter_queue": 1}});
    for node in 1..=3 {
        expect_soon("the balance", &wanted, || {
            cluster.http(node).get("/api/queues/%2F/work")["message_balance"].take()
        });
    }
    cluster.kill(leader);
    assert_eq!(
        cluster.channel(follower).get_soon(DEFAULT_QUEUE).text(),
        "a"
    );
}

#[test]
fn a_new_leader_of_the_default_queue_drops_from_its_largest_source() {
    let (mut cluster, _) =
        start_without_retries(&["quorum.default_dead_letter_queue_max_size=25kB"]);
    let worker = cluster.channel(1);
    worker.declare(&QueueSpec::quorum(DEFAULT_QUEUE));
    worker.requeue(&worker.get_soon("work"));
    worker.expect_ready(DEFAULT_QUEUE, 1);
    worker.delete("work");
    let large = "x".repeat(10_000);
    worker.put_all(DEFAULT_QUEUE, [&large; 2]);
    let leader = cluster.leader(DEFAULT_QUEUE, 1);
    let [survivor, _] = others(leader);
    cluster.kill(leader);
    expect_soon("a new leader", &true, || {
        cluster.leader(DEFAULT_QUEUE, survivor) != leader
    });
    let channel = cluster.channel(survivor);
    channel.put_all(DEFAULT_QUEUE, [&large; 3]);
    channel.expect_ready(DEFAULT_QUEUE, 3);
    assert_eq!(channel.get_soon(DEFAULT_QUEUE).text(), "a");
}

#[test]
fn a_stop_and_a_drain_of_the_consumers_node_use_up_no_delivery_limit() {
    let (mut cluster, leader) = start_without_retries(&[]);
    let [stopped, drained] = others(leader);
    let hold_both = |cluster: &TestCluster, node| {
        let worker = cluster.channel(node);
        let texts = [(); 2].map(|()| worker.get_soon("work").text());
        assert_eq!(texts, ["a", "b"]);
        worker
    };
    let _worker = hold_both(&cluster, stopped);
    cluster.stop_and_start(stopped);
    cluster.channel(leader).expect_ready("work", 2);

    let worker = hold_both(&cluster, drained);
    let path = format!("/api/nodes/{}/actions", name_of(drained));
    let drain = json!({"action": "drain"});
    cluster.http(drained).post(&path, &drain);
    assert_eq!(worker.expect_close().code, 320);
    cluster.channel(leader).expect_ready("work", 2);
}

#[test]
fn a_blocked_worker_on_a_follower_uses_up_no_delivery_limit() {
    let (cluster, leader) = start_without_retries(&["flow.hold_timeout=200ms"]);
    let control = cluster.channel(leader);
    control.declare(&QueueSpec::quorum("full").argument("x-capacity-messages", 1));
    control.put_all("full", ["x", "y"]);
    for node in others(leader) {
        let worker = cluster.channel(node);
        worker.get_soon("work");
        // A node that has not heard of the queue's size yet accepts two messages.
        (0..3).for_each(|_| worker.put("full", "result"));
        assert_eq!(worker.expect_close().code, 406);
        control.expect_ready("work", 2);
    }
}

#[test]
fn a_worker_that_waits_for_one_of_many_confirms_uses_up_no_delivery_limit() {
    let (cluster, leader) = start_without_retries(&[]);
    // The worker's node keeps its lease, so that only the one publish waits.
    let metadata_leader = cluster.metadata_leader(leader);
    let mut followers = others(leader).into_iter();
    let paused = followers.find(|node| *node != metadata_leader).unwrap();
    cluster.channel(paused).declare(&QueueSpec::durable("slow"));
    let worker = cluster.channel(leader);
    worker.declare(&QueueSpec::durable("fast"));
    let timeout = json!({"consumer-timeout": 3_000, "consumer-timeout-action": "return"});
    cluster.http(leader).add_policy("work", &timeout);
    worker.put_all("slow", ["first"]);

    worker.prefetch(1);
    worker.consume(&ConsumerSpec::of("work"));
    assert_eq!(worker.expect_delivery().text(), "a");
    cluster.node(paused).pause();
    worker.put("slow", "result");
    expect_soon("the redelivery", &Some("a".to_owned()), || {
        worker.put("fast", "result");
        let next = worker.delivery_within(Duration::from_millis(10));
        next.map(|delivery| delivery.text())
    });
}
