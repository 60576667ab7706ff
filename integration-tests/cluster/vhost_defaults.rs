//! All nodes switch to the rule that a queue's own argument overrides a vhost default.

use std::fs;

use integration_tests::{QueueSpec, expect_soon};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::local_cluster::{NODES, TestCluster};

/// Returns a setting of the queue `q` and its origin, as a node computes them.
fn setting(cluster: &TestCluster, node: u64, key: &str) -> Value {
    let answer = cluster.http(node).get("/api/queues/%2F/q/settings");
    let mut settings = answer["settings"].as_array().into_iter().flatten();
    let found = settings.find(|setting| setting["key"] == key);
    found.map_or(Value::Null, |found| {
        json!([found["value"], found["origin"]])
    })
}

/// Starts a cluster with the quorum queue `q`, and waits until every node has switched to the rules
/// of this release, which can happen after the nodes are ready. The directory has the policy file.
pub(crate) fn start_with_current_rules() -> (TempDir, TestCluster) {
    let dir = tempfile::tempdir().expect("There is a temporary directory.");
    let file = dir.path().join("policies.yaml");
    let defaults = "vhosts:\n  /:\n    defaults: {max-length: 1, max-consumers: 4}\n";
    fs::write(&file, defaults).expect("It is writable.");
    let cluster = TestCluster::of_nodes(NODES, &[&format!("policies.path={}", file.display())]);
    cluster
        .channel(1)
        .declare(&QueueSpec::quorum("q").argument("x-max-length", 10));
    for node in 1..=NODES {
        expect_soon("the queue's own limit", &json!([10, "argument"]), || {
            setting(&cluster, node, "max-length")
        });
    }
    (dir, cluster)
}

#[test]
fn an_argument_overrides_a_vhost_default_on_every_node_and_after_a_kill() {
    let (_dir, mut cluster) = start_with_current_rules();
    for node in 1..=NODES {
        assert_eq!(
            setting(&cluster, node, "max-consumers")[0],
            4,
            "the file applies at once"
        );
    }
    cluster.expect_voters(["q".to_owned()].into_iter());
    cluster.channel(1).put_all("q", ["a", "b", "c"]);
    cluster.kill(3);
    cluster.kill(2);
    cluster.restart(&[2]);
    assert_eq!(setting(&cluster, 2, "max-length"), json!([10, "argument"]));
    cluster.channel(2).expect_ready("q", 3);
    // Node 2 has not seen node 3 since its start. The log tells it that node 3 is upgraded.
    cluster.http(2).ok("PUT", "/api/queues/%2F/q/pause", None);
}
