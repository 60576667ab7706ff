//! `quorum.groups`: nodes that differ in it, and raising it, lose no confirmed message.

use std::collections::BTreeSet;
use std::time::Duration;

use integration_tests::ports::free_addresses;
use integration_tests::{Publication, QueueSpec, expect_after};

use crate::local_cluster::{TestCluster, name_of};
use crate::readiness::expect_readiness;

/// The new groups get their members one at a time, once a second.
const RAISED_AFTER: Duration = Duration::from_secs(30);
const FOUR_GROUPS: [&str; 2] = ["--set", "quorum.groups=4"];

/// Declares four queues through a node.
fn declare(cluster: &TestCluster, node: u64, prefix: &str) -> Vec<String> {
    let queues = Vec::from_iter((0..4).map(|number| format!("{prefix}.{number}")));
    let channel = cluster.channel(node);
    for queue in &queues {
        channel.declare(&QueueSpec::quorum(queue));
    }
    queues
}

/// Publishes one message to each queue through each of these nodes.
#[track_caller]
fn publish(cluster: &TestCluster, nodes: [u64; 3], queues: &[String]) {
    cluster.expect_led(queues.iter().cloned());
    for node in nodes {
        let channel = cluster.channel(node);
        channel.confirm_select();
        for queue in queues {
            let is_confirmed = channel.publish_confirmed(&Publication::to_queue(queue, "body"));
            assert!(is_confirmed, "{queue} through node {node}");
        }
    }
}

fn groups_of(cluster: &TestCluster, queues: &[String]) -> Vec<u64> {
    let group_of = |queue: &String| {
        let path = format!("/api/queues/quorum/%2F/{queue}/status");
        let members = cluster.http(1).get(&path);
        members[0]["Group"].as_u64().expect("A group.")
    };
    queues.iter().map(group_of).collect()
}

/// Waits until each of these nodes sees this many groups in use, with node 1 as a member.
#[track_caller]
fn expect_groups_in_use(cluster: &TestCluster, nodes: [u64; 3], count: u64) {
    for node in nodes {
        expect_after(RAISED_AFTER, "the groups in use", &Some(count), || {
            cluster.http(node).get("/api/cluster/nodes")[0]["groups"].as_u64()
        });
        expect_readiness(cluster, node, 200, "ok");
    }
}

/// Restarts the cluster with four groups, and expects three messages in each queue.
#[track_caller]
fn expect_all_after_restart(cluster: &mut TestCluster, nodes: [u64; 3], queues: &[String]) {
    cluster.terminate_nodes(&nodes);
    cluster.restart_all_with(&nodes, &FOUR_GROUPS);
    for queue in queues {
        cluster.channel(1).expect_ready(queue, 3);
    }
}

#[test]
fn the_number_is_raised_node_by_node_and_every_queue_keeps_its_group() {
    let mut cluster = TestCluster::of_nodes(3, &["quorum.groups=2"]);
    let mut queues = declare(&cluster, 1, "before");
    let before = groups_of(&cluster, &queues);
    cluster.terminate_nodes(&[1]);
    cluster.restart_with(1, &FOUR_GROUPS);
    expect_groups_in_use(&cluster, [1, 2, 3], 2);
    queues.extend(declare(&cluster, 1, "during"));
    assert!(groups_of(&cluster, &queues).iter().all(|group| *group < 2));
    publish(&cluster, [1, 2, 3], &queues);
    for node in [2, 3] {
        cluster.terminate_nodes(&[node]);
        cluster.restart_with(node, &FOUR_GROUPS);
    }
    expect_groups_in_use(&cluster, [1, 2, 3], 4);
    let after = declare(&cluster, 2, "after");
    assert_eq!(BTreeSet::from_iter(groups_of(&cluster, &after)).len(), 4);
    publish(&cluster, [1, 2, 3], &after);
    queues.extend(after);
    expect_all_after_restart(&mut cluster, [1, 2, 3], &queues);
    assert_eq!(groups_of(&cluster, &queues[..4]), before);

    cluster.terminate_nodes(&[3]);
    cluster
        .node(3)
        .expect_unready_start(None, &[], "uses at least 4 replica groups");
}

#[test]
fn the_number_is_raised_after_a_node_was_replaced() {
    let mut cluster = TestCluster::of_nodes(3, &["quorum.groups=2"]);
    let old = declare(&cluster, 1, "before");
    cluster.terminate_nodes(&[3]);
    cluster.expect_missed(1);
    let path = format!("/api/cluster/nodes/{}", name_of(3));
    cluster.http(1).delete(&path);
    cluster.start_one_more(&[1, 2], &["quorum.groups=2"]);
    cluster.expect_voters(old.into_iter());
    let nodes = [1, 2, 4];
    expect_groups_in_use(&cluster, nodes, 2);
    cluster.terminate_nodes(&nodes);
    cluster.restart_all_with(&nodes, &FOUR_GROUPS);
    expect_groups_in_use(&cluster, nodes, 4);
    let queues = declare(&cluster, 4, "after");
    assert_eq!(BTreeSet::from_iter(groups_of(&cluster, &queues)).len(), 4);
    publish(&cluster, nodes, &queues);
    expect_all_after_restart(&mut cluster, nodes, &queues);
}

#[test]
fn a_node_with_fewer_groups_cannot_join() {
    let cluster = TestCluster::of_nodes(3, &["quorum.groups=4"]);
    let queues = declare(&cluster, 1, "q");
    let address = free_addresses(1)[0];
    let nodes = format!("cluster.nodes=1@{},4@{address}", cluster.address(1));
    let listener = format!("listeners.cluster={address}");
    let settings = ["cluster.node=4", "quorum.groups=2", &nodes, &listener];
    let options = Vec::from_iter(settings.into_iter().flat_map(|setting| ["--set", setting]));
    let empty = tempfile::tempdir().expect("A temporary directory.");
    let words = "it is 2 on this node, but the cluster uses at least 4 replica groups";
    cluster
        .node(1)
        .expect_unready_start(Some(empty.path()), &options, words);
    publish(&cluster, [1, 2, 3], &queues);
}

/// A first start and an upgrade take the same path: the metadata has no number yet.
#[test]
fn nodes_that_differ_before_the_number_is_recorded_stop_with_an_explanation() {
    let mut cluster = TestCluster::of_nodes(3, &["quorum.groups=2"]);
    cluster.terminate();
    (1..=3).for_each(|node| cluster.empty_disk(node));
    let words = "it is 2 on this node and 4 on node";
    std::thread::scope(|scope| {
        for node in [cluster.node(2), cluster.node(3)] {
            let stopped = "cluster link is down";
            scope.spawn(move || node.start_until_logged(None, &FOUR_GROUPS, stopped));
        }
        cluster.node(1).expect_unready_start(None, &[], words);
    });
    cluster.restart_all_with(&[1, 2, 3], &FOUR_GROUPS);
    expect_groups_in_use(&cluster, [1, 2, 3], 4);
    let queues = declare(&cluster, 1, "q");
    publish(&cluster, [1, 2, 3], &queues);
}
