//! `cluster forget` of nodes that replica groups need for their majority.

use std::collections::BTreeSet;

use integration_tests::{Publication, QueueSpec, expect_soon};
use serde_json::json;

use crate::classic_queues::sluicectl;
use crate::local_cluster::{TestCluster, name_of};
use crate::membership::expect_voters;
use crate::readiness::expect_readiness;

/// Declares two queues for each ordinary group, if all groups have a majority.
fn declare(cluster: &TestCluster, prefix: &str) -> Vec<String> {
    let queues = Vec::from_iter((0..12).map(|number| format!("{prefix}.{number}")));
    let channel = cluster.channel(1);
    for queue in &queues {
        channel.declare(&QueueSpec::quorum(queue));
    }
    queues
}

#[track_caller]
fn expect_confirms(cluster: &TestCluster, node: u64, queues: &[String], body: &str) {
    let channel = cluster.channel(node);
    for queue in queues {
        expect_soon(&format!("a confirm from {queue}"), &true, || {
            channel.publish_confirmed(&Publication::to_queue(queue, body.as_bytes()))
        });
    }
}

fn members(cluster: &TestCluster, queue: &str) -> BTreeSet<String> {
    let path = format!("/api/queues/quorum/%2F/{queue}/status");
    let status = cluster.http(1).get(&path);
    let rows = status.as_array().expect("A list.").iter();
    rows.filter_map(|row| row["Node Name"].as_str().map(str::to_owned))
        .collect()
}

/// Waits until node 1 sees exactly these nodes running.
#[track_caller]
pub(crate) fn expect_running(cluster: &TestCluster, wanted: &[u64]) {
    expect_soon("the running nodes", &wanted.to_vec(), || {
        let nodes = cluster.http(1).get("/api/cluster/nodes");
        let nodes = nodes.as_array().expect("A list.").iter();
        let running = nodes.filter(|node| node["running"] == true);
        Vec::from_iter(running.filter_map(|node| node["number"].as_u64()))
    });
}

/// Starts five nodes, gives each replica of twelve queues a message, and kills nodes 4 and 5.
/// Returns all queues, and those that had both nodes as members.
fn lose_two_of_five() -> (TestCluster, Vec<String>, Vec<String>) {
    let mut cluster = TestCluster::of_nodes(5, &[]);
    (1..=5).for_each(|node| expect_readiness(&cluster, node, 200, "ok"));
    let queues = declare(&cluster, "old");
    expect_confirms(&cluster, 1, &queues, "before");
    cluster.expect_equal_members(queues.iter().cloned());
    let both = BTreeSet::from([name_of(4), name_of(5)]);
    let mut affected = queues.clone();
    affected.retain(|queue| members(&cluster, queue).is_superset(&both));
    assert_eq!(affected.len(), 4, "{affected:?}");
    cluster.kill(4);
    cluster.kill(5);
    expect_running(&cluster, &[1, 2, 3]);
    (cluster, queues, affected)
}

#[track_caller]
fn expect_success(cluster: &TestCluster, command: &str) {
    let (exit, text) = sluicectl(cluster, command);
    assert_eq!(exit, Some(0), "{command}: {text}");
}

/// Expects three replicas of each queue, with the message from before the loss.
#[track_caller]
fn expect_recovered(cluster: &TestCluster, queues: &[String]) {
    expect_confirms(cluster, 2, queues, "after");
    for queue in queues {
        expect_voters(cluster, 1, queue, &[1, 2, 3]);
    }
    let channel = cluster.channel(3);
    for queue in queues {
        assert_eq!(channel.get_soon(queue).text(), "before", "{queue}");
    }
}

#[test]
fn queues_that_lose_their_majority_are_named_and_continue_after_consent() {
    let (cluster, queues, affected) = lose_two_of_five();
    expect_success(&cluster, "cluster forget 4");
    for command in ["cluster forget 5", "forget_cluster_node 5"] {
        let (exit, text) = sluicectl(&cluster, command);
        assert_ne!(exit, Some(0), "{text}");
        assert!(text.contains("newest remaining replica"), "{text}");
        assert!(text.contains("--accept-loss"), "{text}");
        let mut named = queues.clone();
        named.retain(|queue| text.contains(&format!("'{queue}'")));
        assert_eq!(named, affected, "{text}");
    }
    expect_success(&cluster, "cluster forget 5 --accept-loss");
    expect_recovered(&cluster, &queues);
    expect_confirms(&cluster, 3, &declare(&cluster, "new"), "first");
    for node in [4, 5] {
        let address = json!({"address": cluster.address(node).to_string()});
        let path = format!("/api/cluster/nodes/{node}");
        let refused = cluster.http(1).send("PUT", &path, Some(&address));
        assert_eq!(refused.status, 400, "{}", refused.text);
        assert!(refused.text.contains("never rejoin"), "{}", refused.text);
    }
}

#[test]
fn a_recovery_continues_after_a_crash_of_all_nodes_and_its_result_survives_another() {
    let (mut cluster, queues, _) = lose_two_of_five();
    expect_success(&cluster, "cluster forget 5");
    expect_success(&cluster, "forget_cluster_node 4 --accept-loss");
    for _ in 0..2 {
        (1..=3).for_each(|node| cluster.kill(node));
        cluster.restart(&[1, 2, 3]);
        expect_confirms(&cluster, 1, &queues, "between");
    }
    expect_recovered(&cluster, &queues);
}

#[test]
fn new_queues_avoid_the_groups_without_a_majority() {
    let (cluster, _, _) = lose_two_of_five();
    expect_confirms(&cluster, 2, &declare(&cluster, "new"), "first");
}

#[test]
fn a_queue_whose_only_replica_is_lost_keeps_no_node_unready_and_continues_empty() {
    let mut cluster = TestCluster::start();
    let only = QueueSpec::quorum("only").argument("x-quorum-initial-group-size", 1);
    // Just after the start, the queue gets an ordinary group if no reserved one has a leader.
    expect_soon("the members", &BTreeSet::from([name_of(3)]), || {
        let channel = cluster.channel(3);
        channel.delete("only");
        channel.declare(&only);
        members(&cluster, "only")
    });
    let queues = ["only".to_owned()];
    expect_confirms(&cluster, 3, &queues, "lost");
    let holder = cluster.channel(2);
    holder.get_soon("only");
    cluster.kill(3);
    expect_running(&cluster, &[1, 2]);
    assert_eq!(cluster.start_one_more(&[1, 2], &[]), 4);
    expect_readiness(&cluster, 4, 200, "ok");
    let refused = cluster.http(1).send("DELETE", "/api/cluster/nodes/3", None);
    assert_eq!(refused.status, 412, "{}", refused.text);
    let loss = "queue 'only' in vhost '/' has no current replica on a running node";
    assert!(refused.text.contains(loss), "{}", refused.text);
    let path = "/api/cluster/nodes/3?accept_loss=true";
    assert_eq!(cluster.http(1).send("DELETE", path, None).status, 204);
    // Its ack could otherwise remove the new message that gets the lost one's id.
    assert_eq!(holder.expect_close().code, 320);
    expect_confirms(&cluster, 4, &queues, "after");
    assert_eq!(cluster.channel(1).get_soon("only").text(), "after");
    expect_readiness(&cluster, 4, 200, "ok");
}

#[test]
fn the_classic_queues_of_a_node_need_consent_except_with_the_command_of_rabbitmq() {
    let mut cluster = TestCluster::start();
    let channel = cluster.channel(3);
    channel.declare(&QueueSpec::durable("on-three"));
    channel.put_all("on-three", ["m"]);
    cluster.kill(3);
    expect_running(&cluster, &[1, 2]);
    let loss = "LOSS: queue 'on-three' in vhost '/' is deleted with its messages";
    for (command, code) in [("cluster forget 3 --dry-run", 0), ("cluster forget 3", 65)] {
        let (exit, text) = sluicectl(&cluster, command);
        assert!(
            exit == Some(code) && text.contains(loss),
            "{command}: {text}"
        );
    }
    let queue = "/api/queues/%2F/on-three?disable_stats=true";
    assert_eq!(cluster.http(1).status(queue), 200);
    expect_success(&cluster, "forget_cluster_node 3");
    assert_eq!(cluster.http(1).status(queue), 404);
}
