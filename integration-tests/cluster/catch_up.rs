//! A member that was down catches up with the others before it becomes leader.

use std::time::Duration;

use integration_tests::{Properties, Publication, QueueSpec, expect_soon};

use crate::local_cluster::{NODES, TestCluster};

const BEFORE: usize = 100;
const MEANWHILE: usize = 200;

/// After a restart, the log of a cluster's first queue is replayed before its declaration.
#[test]
fn a_killed_member_comes_back_with_every_message_of_the_first_queue() {
    let mut cluster = TestCluster::start();
    let channel = cluster.channel(2);
    channel.declare(&QueueSpec::quorum("first"));
    channel.confirm_select();
    let publish = |count: usize| {
        let message = Publication::to_queue("first", b"m");
        (0..count)
            .filter(|_| channel.publish_confirmed(&message))
            .count() as u64
    };
    let mut confirmed = publish(BEFORE);
    cluster.kill(1);
    confirmed += publish(MEANWHILE);
    cluster.restart(&[1]);
    cluster.expect_equal_members(std::iter::once("first".to_owned()));
    for node in 1..=NODES {
        let http = cluster.http(node);
        let held = || http.get("/api/queues/%2F/first")["messages"].as_u64();
        // A message that was not confirmed in time may be stored too.
        expect_soon("every message is there", &true, || {
            held().is_some_and(|held| held >= confirmed)
        });
    }
}

/// These logs begin with Raft's own entries, which carry no batch.
#[test]
fn a_new_cluster_keeps_what_was_confirmed_through_clean_restarts_of_all_nodes() {
    let mut cluster = TestCluster::start();
    cluster.terminate();
    cluster.restart(&[1, 2, 3]);
    let queues: Vec<String> = (0..8)
        .map(|number| format!("replicated.{number}"))
        .collect();
    let channel = cluster.channel(1);
    for queue in &queues {
        channel.declare(&QueueSpec::quorum(queue));
    }
    channel.declare(&QueueSpec::durable("local"));
    channel.confirm_select();
    let all: Vec<&str> = queues.iter().map(String::as_str).chain(["local"]).collect();
    for queue in &all {
        for number in 0..20 {
            let message = Publication::to_queue(queue, format!("{number}"));
            let message = message.with(Properties::persistent());
            assert!(channel.publish_confirmed(&message), "{queue}");
        }
    }
    for _ in 0..2 {
        cluster.terminate();
        cluster.restart(&[1, 2, 3]);
        let channel = cluster.channel(1);
        all.iter().for_each(|queue| channel.expect_ready(queue, 20));
    }
}

#[test]
fn a_member_that_was_rebuilt_from_its_peers_can_restart() {
    let mut cluster = TestCluster::start();
    let channel = cluster.channel(1);
    channel.declare(&QueueSpec::quorum("q"));
    channel.confirm_select();
    assert!(channel.publish_confirmed(&Publication::to_queue("q", "m")));
    cluster.lose_disk(3);
    cluster.restart(&[3]);
    cluster.expect_voters(["q".to_owned()].into_iter());
    cluster.stop_and_start(3);
    cluster.terminate();
    cluster.restart(&[1, 2, 3]);
    cluster.channel(3).expect_ready("q", 1);
}

#[test]
fn a_deleted_policy_has_no_effect_under_the_next_leader_or_after_a_restart() {
    let mut cluster = TestCluster::start();
    let (http, path) = (cluster.http(1), "/api/policies/%2F/tight");
    let definition = serde_json::json!({"max-length": 2, "message-ttl": 1});
    let policy = serde_json::json!({"pattern": "", "definition": definition});
    http.put(path, &policy);
    let channel = cluster.channel(1);
    channel.declare(&QueueSpec::quorum("replicated"));
    channel.declare(&QueueSpec::durable("local"));
    cluster.expect_voters(std::iter::once("replicated".to_owned()));
    http.delete(path);
    let add_ten = |cluster: &TestCluster, total| {
        let channel = cluster.channel(1);
        for queue in ["replicated", "local"] {
            let message = Publication::to_queue(queue, "m").with(Properties::persistent());
            assert!((0..10).all(|_| channel.publish_confirmed(&message)));
            channel.expect_ready(queue, total);
        }
    };
    add_ten(&cluster, 10);
    cluster.stop_and_start(cluster.leader("replicated", 1));
    add_ten(&cluster, 20);
    cluster.terminate();
    cluster.restart(&[1, 2, 3]);
    cluster.expect_led(std::iter::once("replicated".to_owned()));
    add_ten(&cluster, 30);
}

/// At the start, the queue's declaration is replayed before that of its dead-letter queue.
#[test]
fn a_message_that_expires_while_its_node_is_down_is_dead_lettered() {
    const TTL: Duration = Duration::from_millis(500);
    let mut cluster = TestCluster::start();
    let channel = cluster.channel(1);
    let brief = QueueSpec::durable("brief")
        .argument("x-message-ttl", TTL.as_millis() as i32)
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "dead");
    channel.declare(&brief);
    channel.declare(&QueueSpec::durable("dead"));
    let message = Publication::to_queue("brief", "m").with(Properties::persistent());
    assert!(channel.publish_confirmed(&message));
    cluster.kill(1);
    std::thread::sleep(TTL);
    cluster.restart(&[1]);
    assert_eq!(cluster.channel(1).get_soon("dead").text(), "m");
}
