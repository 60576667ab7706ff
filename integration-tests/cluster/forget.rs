//! `cluster forget` of nodes that replica groups need for their majority.

use std::collections::BTreeSet;

use integration_tests::{Publication, QueueSpec, expect_soon};
use serde_json::json;

use crate::classic_queues::sluicectl;
use crate::local_cluster::{Trio, name_of};
use crate::membership::expect_voters;
use crate::readiness::expect_readiness;

/// Declares two queues for each ordinary group, if all groups have a majority.
fn declare(trio: &Trio, prefix: &str) -> Vec<String> {
    let queues = Vec::from_iter((0..12).map(|number| format!("{prefix}.{number}")));
    let channel = trio.channel(1);
    for queue in &queues {
        channel.declare(&QueueSpec::quorum(queue));
    }
    queues
}

#[track_caller]
fn expect_confirms(trio: &Trio, node: u64, queues: &[String], body: &str) {
    let channel = trio.channel(node);
    for queue in queues {
        expect_soon(&format!("a confirm from {queue}"), &true, || {
            channel.publish_confirmed(&Publication::to_queue(queue, body.as_bytes()))
        });
    }
}

fn members(trio: &Trio, queue: &str) -> BTreeSet<String> {
    let path = format!("/api/queues/quorum/%2F/{queue}/status");
    let status = trio.http(1).ok("GET", &path, None);
    let rows = status.as_array().expect("A list.").iter();
    rows.filter_map(|row| row["Node Name"].as_str().map(str::to_owned))
        .collect()
}

/// Waits until node 1 sees exactly these nodes running.
#[track_caller]
fn expect_running(trio: &Trio, wanted: &[u64]) {
    expect_soon("the running nodes", &wanted.to_vec(), || {
        let nodes = trio.http(1).ok("GET", "/api/cluster/nodes", None);
        let nodes = nodes.as_array().expect("A list.").iter();
        let running = nodes.filter(|node| node["running"] == true);
        Vec::from_iter(running.filter_map(|node| node["number"].as_u64()))
    });
}

/// Starts five nodes, gives each replica of twelve queues a message, and kills nodes 4 and 5.
/// Returns all queues, and those that had both nodes as members.
fn lose_two_of_five() -> (Trio, Vec<String>, Vec<String>) {
    let mut trio = Trio::of_nodes(5, &[]);
    (1..=5).for_each(|node| expect_readiness(&trio, node, 200, "ok"));
    let queues = declare(&trio, "old");
    expect_confirms(&trio, 1, &queues, "before");
    trio.expect_equal_members(queues.iter().cloned());
    let both = BTreeSet::from([name_of(4), name_of(5)]);
    let mut affected = queues.clone();
    affected.retain(|queue| members(&trio, queue).is_superset(&both));
    assert_eq!(affected.len(), 4, "{affected:?}");
    trio.kill(4);
    trio.kill(5);
    expect_running(&trio, &[1, 2, 3]);
    (trio, queues, affected)
}

#[track_caller]
fn expect_success(trio: &Trio, command: &str) {
    let (exit, text) = sluicectl(trio, command);
    assert_eq!(exit, Some(0), "{command}: {text}");
}

/// Expects three replicas of each queue, with the message from before the loss.
#[track_caller]
fn expect_recovered(trio: &Trio, queues: &[String]) {
    expect_confirms(trio, 2, queues, "after");
    for queue in queues {
        expect_voters(trio, 1, queue, &[1, 2, 3]);
    }
    let channel = trio.channel(3);
    for queue in queues {
        assert_eq!(channel.get_soon(queue).text(), "before", "{queue}");
    }
}

#[test]
fn queues_that_lose_their_majority_are_named_and_continue_after_consent() {
    let (trio, queues, affected) = lose_two_of_five();
    expect_success(&trio, "cluster forget 4");
    for command in ["cluster forget 5", "forget_cluster_node 5"] {
        let (exit, text) = sluicectl(&trio, command);
        assert_ne!(exit, Some(0), "{text}");
        assert!(text.contains("newest remaining replica"), "{text}");
        assert!(text.contains("--accept-loss"), "{text}");
        let mut named = queues.clone();
        named.retain(|queue| text.contains(&format!("'{queue}'")));
        assert_eq!(named, affected, "{text}");
    }
    expect_success(&trio, "cluster forget 5 --accept-loss");
    expect_recovered(&trio, &queues);
    expect_confirms(&trio, 3, &declare(&trio, "new"), "first");
    for node in [4, 5] {
        let address = json!({"address": trio.address(node).to_string()});
        let path = format!("/api/cluster/nodes/{node}");
        let refused = trio.http(1).send("PUT", &path, Some(&address));
        assert_eq!(refused.status, 400, "{}", refused.text);
        assert!(refused.text.contains("never rejoin"), "{}", refused.text);
    }
}

#[test]
fn a_recovery_continues_after_a_crash_of_all_nodes_and_its_result_survives_another() {
    let (mut trio, queues, _) = lose_two_of_five();
    expect_success(&trio, "cluster forget 5");
    expect_success(&trio, "forget_cluster_node 4 --accept-loss");
    for _ in 0..2 {
        (1..=3).for_each(|node| trio.kill(node));
        trio.restart(&[1, 2, 3]);
        expect_confirms(&trio, 1, &queues, "between");
    }
    expect_recovered(&trio, &queues);
}

#[test]
fn new_queues_avoid_the_groups_without_a_majority() {
    let (trio, _, _) = lose_two_of_five();
    expect_confirms(&trio, 2, &declare(&trio, "new"), "first");
}

#[test]
fn a_queue_whose_only_replica_is_lost_keeps_no_node_unready_and_continues_empty() {
    let mut trio = Trio::start();
    let only = QueueSpec::quorum("only").argument("x-quorum-initial-group-size", 1);
    // Just after the start, the queue gets an ordinary group if no reserved one has a leader.
    expect_soon("the members", &BTreeSet::from([name_of(3)]), || {
        let channel = trio.channel(3);
        channel.delete("only");
        channel.declare(&only);
        members(&trio, "only")
    });
    let queues = ["only".to_owned()];
    expect_confirms(&trio, 3, &queues, "lost");
    let holder = trio.channel(2);
    holder.get_soon("only");
    trio.kill(3);
    expect_running(&trio, &[1, 2]);
    assert_eq!(trio.start_one_more(&[1, 2], &[]), 4);
    expect_readiness(&trio, 4, 200, "ok");
    let refused = trio.http(1).send("DELETE", "/api/cluster/nodes/3", None);
    assert_eq!(refused.status, 400, "{}", refused.text);
    let loss = "may lose all messages: 'only' in vhost '/'.";
    assert!(refused.text.contains(loss), "{}", refused.text);
    let path = "/api/cluster/nodes/3?accept_loss=true";
    assert_eq!(trio.http(1).send("DELETE", path, None).status, 204);
    // Its ack could otherwise remove the new message that gets the lost one's id.
    assert_eq!(holder.expect_close().code, 320);
    expect_confirms(&trio, 4, &queues, "after");
    assert_eq!(trio.channel(1).get_soon("only").text(), "after");
    expect_readiness(&trio, 4, 200, "ok");
}
