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
fn a_full_default_queue_blocks_publishers_on_every_node_and_loses_nothing_in_a_failover() {
    let (mut cluster, leader) =
        start_without_retries(&["quorum.default_dead_letter_queue_max_size=25kB"]);
    let [survivor, _] = others(leader);
    let worker = cluster.channel(survivor);
    worker.declare(&QueueSpec::quorum(DEFAULT_QUEUE));
    worker.purge("work");
    let large = "x".repeat(10_000);
    worker.put_all(DEFAULT_QUEUE, [&large; 2]);
    worker.put_all(DEFAULT_QUEUE, [&large]);
    worker.put_all("work", [&large; 3]);
    expect_soon("the full queue", &true, || {
        let why = cluster
            .http(leader)
            .get(&format!("/api/queues/%2F/{DEFAULT_QUEUE}/why"));
        why.to_string().contains("it blocks its publishers")
    });
    for _ in 0..3 {
        worker.requeue(&worker.get_soon("work"));
    }
    expect_soon("the block", &true, || {
        let why = cluster.http(survivor).get("/api/queues/%2F/work/why");
        why.to_string().contains("it blocks its publishers")
    });
    cluster.kill(leader);
    expect_soon("a new leader", &true, || {
        cluster.leader("work", survivor) != leader
    });
    let publisher = cluster.channel(survivor);
    publisher.confirm_select();
    publisher.put("work", "held");
    publisher.sync();
    let control = cluster.channel(survivor);
    control.declare(&QueueSpec::quorum("healthy"));
    control.put_all("healthy", ["passes"]);
    assert_eq!(control.ready("work"), 0);
    assert_eq!(control.purge(DEFAULT_QUEUE), 3);
    control.expect_ready(DEFAULT_QUEUE, 3);
    assert_eq!(control.get_soon("work").text(), "held");
}

#[test]
fn a_deletion_through_a_follower_saves_each_pending_dead_letter_once() {
    let cluster = TestCluster::of_nodes(3, &[]);
    let source = QueueSpec::quorum("source")
        .argument("x-dead-letter-exchange", "missing")
        .argument("x-dead-letter-strategy", "at-least-once")
        .argument("x-max-length", 1);
    cluster.channel(1).declare(&source);
    let [follower, _] = others(cluster.leader("source", 1));
    let channel = cluster.channel(follower);
    channel.declare(&QueueSpec::quorum(DEFAULT_QUEUE));
    channel.put_all("source", ["a", "b", "c"]);
    channel.delete("source");
    channel.expect_ready(DEFAULT_QUEUE, 2);
    assert_eq!(channel.take_all(DEFAULT_QUEUE), ["a", "b"]);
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
    let (cluster, leader) = start_without_retries(&[]);
    let control = cluster.channel(leader);
    control.declare(&QueueSpec::quorum("full").argument("x-capacity-messages", 1));
    control.put_all("full", ["x", "y"]);
    for node in others(leader) {
        let worker = cluster.channel(node);
        worker.get_soon("work");
        // A node that has not heard of the queue's size yet accepts two messages.
        (0..3).for_each(|_| worker.put("full", "result"));
        worker.sync();
        worker.connection().drop_socket();
        control.expect_ready("work", 2);
    }
    let unblocked = cluster.channel(leader);
    unblocked.requeue(&unblocked.get_soon("work"));
    let path = format!("/api/queues/%2F/{DEFAULT_QUEUE}");
    expect_soon("the queue", &200, || cluster.http(leader).status(&path));
    let letter = control.get_soon(DEFAULT_QUEUE);
    assert_eq!(letter.lost_attempts().len(), 2, "{letter:?}");
}

#[test]
fn a_result_that_times_out_on_a_follower_is_kept_once_and_ends_its_job() {
    let (cluster, leader) = start_without_retries(&["flow.hold_timeout=200ms"]);
    let worker = cluster.channel(others(leader)[0]);
    let control = cluster.channel(leader);
    control.declare(&QueueSpec::quorum("full").argument("x-capacity-messages", 1));
    // The worker's node knows that the queue is full if it has filled the queue itself.
    let filler = cluster.channel(others(leader)[0]);
    filler.put("full", "x");
    filler.put("full", "y");
    control.expect_ready("full", 2);
    for _ in 0..2 {
        let job = worker.get_soon("work");
        worker.put("full", &job.text());
        worker.ack(&job);
    }
    worker.close();
    let path = format!("/api/queues/%2F/{DEFAULT_QUEUE}");
    expect_soon("the queue", &200, || cluster.http(leader).status(&path));
    control.expect_ready(DEFAULT_QUEUE, 2);
    assert_eq!((control.ready("work"), control.ready("full")), (0, 2));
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
