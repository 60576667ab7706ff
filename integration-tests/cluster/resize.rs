//! `sluicectl cluster resize` adds and removes nodes, and moves the replicas with them.

use std::collections::BTreeSet;

use integration_tests::{QueueSpec, expect_soon};
use serde_json::json;

use crate::classic_queues::sluicectl;
use crate::local_cluster::TestCluster;
use crate::{consume_all, declare_all, expect_all, publish_all};

/// Runs a step for the nodes 1 to `size`, and returns its exit code and output.
fn resize(cluster: &TestCluster, step: &str, size: u64) -> (Option<i32>, String) {
    let nodes = Vec::from_iter((1..=size).map(|node| format!("{node}@{}", cluster.address(node))));
    sluicectl(
        cluster,
        &format!("--timeout 120 cluster resize {step} {}", nodes.join(",")),
    )
}

#[track_caller]
fn expect_step(cluster: &TestCluster, step: &str, size: u64) {
    let (exit, text) = resize(cluster, step, size);
    assert_eq!(exit, Some(0), "{text}");
}

#[track_caller]
fn expect_replicas(cluster: &TestCluster, wanted: &[u64]) {
    expect_soon("the replicas of each node", &json!(wanted), || {
        let nodes = cluster.http(1).get("/api/cluster/nodes");
        nodes
            .as_array()
            .into_iter()
            .flatten()
            .map(|node| node["groups"].clone())
            .collect()
    });
}

fn publish(cluster: &TestCluster, prefix: &str, confirmed: &mut BTreeSet<String>) {
    let channel = cluster.channel(1);
    channel.confirm_select();
    confirmed.extend(publish_all(&channel, prefix, 40));
}

#[test]
fn two_of_five_nodes_leave_and_one_returns_with_its_old_directory() {
    let mut cluster = TestCluster::of_nodes(5, &[]);
    declare_all(&cluster.channel(1));
    let mut confirmed = BTreeSet::new();
    publish(&cluster, "five ", &mut confirmed);
    assert_eq!(confirmed.len(), 40);

    let (exit, text) = resize(&cluster, "prepare", 2);
    assert!(
        exit == Some(65) && text.contains("resize to 3 nodes first"),
        "{text}"
    );
    cluster.channel(5).declare(&QueueSpec::durable("local"));
    let (exit, text) = resize(&cluster, "prepare", 3);
    assert!(exit == Some(65) && text.contains("'local'"), "{text}");
    cluster.http(5).delete("/api/queues/%2F/local");

    expect_step(&cluster, "prepare", 3);
    expect_replicas(&cluster, &[8, 8, 8, 0, 0]);
    cluster.terminate_nodes(&[4, 5]);
    expect_step(&cluster, "finish", 3);
    expect_replicas(&cluster, &[8, 8, 8]);
    publish(&cluster, "three ", &mut confirmed);

    expect_step(&cluster, "prepare", 4);
    cluster.restart(&[4]);
    expect_step(&cluster, "finish", 4);
    expect_replicas(&cluster, &[6, 6, 6, 6]);
    publish(&cluster, "four ", &mut confirmed);

    // The nodes that gave up replicas take those of a lost one.
    cluster.kill(4);
    let forget = || {
        cluster
            .http(1)
            .send("DELETE", "/api/cluster/nodes/4", None)
            .status
    };
    expect_soon("the node is forgotten", &204, forget);
    expect_replicas(&cluster, &[8, 8, 8]);
    let consumer = cluster.channel(2);
    consume_all(&consumer);
    expect_all(&cluster, &consumer, confirmed);
}

#[test]
fn a_group_is_not_given_unknown_members_or_none() {
    let cluster = TestCluster::start();
    let put = |group: &str, nodes| {
        let path = format!("/api/cluster/groups/{group}/members");
        cluster
            .http(1)
            .send("PUT", &path, Some(&json!({"nodes": nodes})))
            .status
    };
    assert_eq!(
        [json!([]), json!(["nobody"]), json!(1)].map(|nodes| put("1", nodes)),
        [400; 3]
    );
    assert_eq!(
        ["0", "99", "x"].map(|group| put(group, json!([]))),
        [404; 3]
    );
    expect_replicas(&cluster, &[8, 8, 8]);
}
