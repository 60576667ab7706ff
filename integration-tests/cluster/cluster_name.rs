//! All nodes show the same cluster name and permanent id.

use std::collections::BTreeSet;

use integration_tests::expect_soon;
use integration_tests::http::Http;
use serde_json::json;

use crate::local_cluster::{NODES, Trio, name_of};

/// Returns the values that the nodes have in a label of `rabbitmq_identity_info`.
fn identity_labels(trio: &Trio, label: &str) -> BTreeSet<String> {
    let value_on = |node| {
        let metrics = trio.node(node).metrics().expect("A metrics listener.");
        let text = Http::new(metrics).send("GET", "/metrics", None).text;
        let mut lines = text.lines();
        let line = lines.find(|line| line.starts_with("rabbitmq_identity_info"));
        let rest = line.and_then(|line| line.split_once(&format!("{label}=\"")));
        let value = rest.and_then(|(_, rest)| rest.split('"').next());
        value.expect("The label is there.").to_owned()
    };
    (1..=NODES).map(value_on).collect()
}

#[track_caller]
fn expect_name(trio: &Trio, name: &str) {
    expect_soon("the names", &BTreeSet::from([name.to_owned()]), || {
        identity_labels(trio, "rabbitmq_cluster")
    });
    for node in 1..=NODES {
        let overview = trio.http(node).ok("GET", "/api/overview", None);
        assert_eq!(overview["cluster_name"], name);
    }
}

#[test]
fn all_nodes_have_one_name_and_an_id_that_outlasts_it() {
    let mut trio = Trio::start();
    expect_name(&trio, &name_of(1));
    let ids = |trio: &Trio| identity_labels(trio, "rabbitmq_cluster_permanent_id");
    expect_soon("the number of ids", &1, || ids(&trio).len());
    let id = ids(&trio);
    assert!(!id.contains(&name_of(1)), "{id:?}");

    trio.terminate_nodes(&[3]);
    trio.restart_with(3, &["--set", "node.cluster_name=production"]);
    expect_name(&trio, "production");
    trio.stop_and_start(2);
    expect_name(&trio, "production");

    let renamed = json!({"name": "renamed"});
    trio.http(2).ok("PUT", "/api/cluster-name", Some(&renamed));
    expect_name(&trio, "renamed");
    assert_eq!(ids(&trio), id);
}
