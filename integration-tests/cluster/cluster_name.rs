//! All nodes show the same cluster name and permanent id.

use std::collections::BTreeSet;

use integration_tests::expect_soon;
use serde_json::json;

use crate::local_cluster::{NODES, TestCluster, name_of};

/// Returns the values that the nodes have in a label of `rabbitmq_identity_info`.
fn identity_labels(cluster: &TestCluster, label: &str) -> BTreeSet<String> {
    let value_on = |node| {
        let text = cluster.node(node).scrape();
        let mut lines = text.lines();
        let line = lines.find(|line| line.starts_with("rabbitmq_identity_info"));
        let rest = line.and_then(|line| line.split_once(&format!("{label}=\"")));
        let value = rest.and_then(|(_, rest)| rest.split('"').next());
        value.expect("The label is there.").to_owned()
    };
    (1..=NODES).map(value_on).collect()
}

#[track_caller]
fn expect_name(cluster: &TestCluster, name: &str) {
    expect_soon("the names", &BTreeSet::from([name.to_owned()]), || {
        identity_labels(cluster, "rabbitmq_cluster")
    });
    for node in 1..=NODES {
        let overview = cluster.http(node).get("/api/overview");
        assert_eq!(overview["cluster_name"], name);
    }
}

#[test]
fn all_nodes_have_one_name_and_an_id_that_outlasts_it() {
    let mut cluster = TestCluster::start();
    expect_name(&cluster, &name_of(1));
    let ids = |cluster: &TestCluster| identity_labels(cluster, "rabbitmq_cluster_permanent_id");
    expect_soon("the number of ids", &1, || ids(&cluster).len());
    let id = ids(&cluster);
    assert!(!id.contains(&name_of(1)), "{id:?}");

    cluster.terminate_nodes(&[3]);
    cluster.restart_with(3, &["--set", "node.cluster_name=production"]);
    expect_name(&cluster, "production");
    cluster.stop_and_start(2);
    expect_name(&cluster, "production");

    let renamed = json!({"name": "renamed"});
    cluster.http(2).put("/api/cluster-name", &renamed);
    expect_name(&cluster, "renamed");
    assert_eq!(ids(&cluster), id);
}
