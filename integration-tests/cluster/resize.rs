//! A cluster adds and removes nodes, and moves the replicas with them, for `sluicectl cluster resize`
//! or for `cluster.target_nodes_file`.

use std::collections::BTreeSet;
use std::time::Duration;

use integration_tests::{QueueSpec, expect_after, expect_soon};
use serde_json::json;

use crate::classic_queues::sluicectl;
use crate::local_cluster::TestCluster;
use crate::{consume_all, declare_all, expect_all, publish_all};

/// Allows for all moves of a resize.
const MOVES: Duration = Duration::from_secs(120);

fn node_list(cluster: &TestCluster, size: u64) -> String {
    let nodes = (1..=size).map(|node| format!("{node}@{}", cluster.address(node)));
    Vec::from_iter(nodes).join(",")
}

/// Runs a step for the nodes 1 to `size`, and returns its exit code and output.
fn resize(cluster: &TestCluster, step: &str, size: u64) -> (Option<i32>, String) {
    let nodes = node_list(cluster, size);
    sluicectl(
        cluster,
        &format!("--timeout 120 cluster resize {step} {nodes}"),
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

#[track_caller]
fn expect_resized(cluster: &TestCluster, size: u64) {
    let wanted = (json!(Vec::from_iter(1..=size)), json!(false));
    expect_after(MOVES, "the resize ends", &wanted, || {
        let status = cluster.http(1).get("/api/cluster/resize");
        (status["target"].clone(), status["active"].clone())
    });
}

#[track_caller]
fn expect_problem(cluster: &TestCluster, words: &str) {
    expect_soon(words, &true, || {
        let problems = cluster.http(1).get("/api/problems").to_string();
        problems.contains("resize-blocked") && problems.contains(words)
    });
}

#[test]
fn the_cluster_follows_its_file_from_five_nodes_to_three_and_back() {
    let directory = tempfile::tempdir().expect("A directory can be created.");
    let file = directory.path().join("nodes");
    let setting = format!("cluster.target_nodes_file={}", file.display());
    let mut cluster = TestCluster::of_nodes(5, &[setting.as_str()]);
    let state = |cluster: &TestCluster, size| {
        std::fs::write(&file, node_list(cluster, size)).expect("The file can be written.");
    };
    expect_problem(&cluster, "cluster.target_nodes_file is not used");
    state(&cluster, 5);
    expect_resized(&cluster, 5);
    declare_all(&cluster.channel(1));
    let mut confirmed = BTreeSet::new();
    publish(&cluster, "five ", &mut confirmed);
    assert_eq!(confirmed.len(), 40);
    cluster.channel(5).declare(&QueueSpec::durable("local"));
    let (exit, text) = resize(&cluster, "check", 3);
    assert!(exit == Some(65) && text.contains("'local'"), "{text}");
    let (exit, text) = sluicectl(&cluster, "cluster resize await-handover");
    assert_eq!(exit, Some(0), "a node that stays has waited: {text}");

    // Both nodes are killed before their handover, which continues when they are back.
    cluster.kill(4);
    cluster.kill(5);
    state(&cluster, 3);
    expect_problem(&cluster, "stopped before its handover");
    cluster.restart(&[4, 5]);
    let handed_over = |node| cluster.http(node).get("/api/cluster/resize")["handed_over"] == true;
    expect_after(MOVES, "node 4 hands over", &true, || handed_over(4));
    assert!(!handed_over(5), "node 5 has a classic queue");

    // Only the node that holds nothing is removed.
    cluster.terminate_nodes(&[4, 5]);
    expect_replicas(&cluster, &[8, 8, 8, 0]);
    expect_problem(&cluster, "node 5 is to leave");
    publish(&cluster, "three ", &mut confirmed);

    state(&cluster, 5);
    cluster.restart(&[4, 5]);
    expect_resized(&cluster, 5);
    expect_soon("the nodes have their shares", &true, || {
        let nodes = cluster.http(1).get("/api/cluster/nodes");
        (0..5_usize).all(|place| matches!(nodes[place]["groups"].as_u64(), Some(4 | 5)))
    });
    assert_eq!(cluster.http(5).status("/api/queues/%2F/local"), 200);
    let consumer = cluster.channel(4);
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
    for nodes in ["", "1@no-port", "9@127.0.0.1:1"] {
        let body = json!({"nodes": nodes});
        let put = || {
            cluster
                .http(1)
                .send("PUT", "/api/cluster/resize", Some(&body))
                .status
        };
        expect_soon("the list is refused", &400, put);
    }
    expect_replicas(&cluster, &[8, 8, 8]);
}
