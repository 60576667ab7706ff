//! Settings that all nodes should share: a difference is a problem, and harms no message.

use std::time::Duration;

use integration_tests::{Publication, QueueSpec, expect_after};
use serde_json::{Value, json};

use crate::local_cluster::{TestCluster, name_of};

/// The last check of a node may be a second old.
const FOUND_AFTER: Duration = Duration::from_secs(1);

/// Returns the node and the cause of each problem about settings.
fn differences(cluster: &TestCluster) -> Value {
    let problems = cluster.http(1).problems("settings-differ");
    problems
        .iter()
        .map(|item| json!([item["object"]["name"], item["cause"]]))
        .collect()
}

#[test]
fn a_shared_setting_that_differs_is_a_problem_of_the_node_that_deviates() {
    let mut cluster = TestCluster::start();
    cluster.terminate_nodes(&[3]);
    let (shared, local) = ("quorum.delivery_limit=5", "limits.heartbeat=30s");
    cluster.restart_with(3, &["--set", shared, "--set", local]);
    let cause = "quorum.delivery_limit is 5, but 20 on node 1, node 2";
    let wanted = json!([[name_of(3), cause]]);
    expect_after(FOUND_AFTER, "the problems", &wanted, || {
        differences(&cluster)
    });
    cluster.stop_and_start(3);
    expect_after(FOUND_AFTER, "the problems", &json!([]), || {
        differences(&cluster)
    });
}

#[test]
fn a_message_above_the_size_limit_of_the_other_nodes_is_replicated() {
    let mut cluster = TestCluster::start();
    cluster.terminate_nodes(&[3]);
    cluster.restart_with(3, &["--set", "limits.max_message_size=64MiB"]);
    let channel = cluster.channel(3);
    channel.declare(&QueueSpec::quorum("q"));
    cluster.expect_led(["q".to_owned()].into_iter());
    channel.confirm_select();
    let body = vec![0_u8; 33 << 20];
    assert!(channel.publish_confirmed(&Publication::to_queue("q", &body[..])));
    cluster.expect_equal_members(["q".to_owned()].into_iter());
    cluster.channel(1).expect_ready("q", 1);
}
