//! All nodes switch to the rule that a queue's own argument overrides a vhost default.

use std::fs;

use integration_tests::{QueueSpec, expect_soon};
use serde_json::{Value, json};

use crate::local_cluster::{NODES, Trio};

/// Returns a setting of the queue `q` and its origin, as a node computes them.
fn setting(trio: &Trio, node: u64, key: &str) -> Value {
    let answer = trio
        .http(node)
        .ok("GET", "/api/queues/%2F/q/settings", None);
    let mut settings = answer["settings"].as_array().into_iter().flatten();
    let found = settings.find(|setting| setting["key"] == key);
    found.map_or(Value::Null, |found| {
        json!([found["value"], found["origin"]])
    })
}

#[test]
fn an_argument_overrides_a_vhost_default_on_every_node_and_after_a_kill() {
    let folder = tempfile::tempdir().expect("There is a temporary directory.");
    let file = folder.path().join("policies.yaml");
    let defaults = "vhosts:\n  /:\n    defaults: {max-length: 1, max-consumers: 4}\n";
    fs::write(&file, defaults).expect("It is writable.");
    let mut trio = Trio::of_nodes(NODES, &[&format!("policies.path={}", file.display())]);
    let channel = trio.channel(1);
    channel.declare(&QueueSpec::quorum("q").argument("x-max-length", 10));
    let own = json!([10, "argument"]);
    for node in 1..=NODES {
        expect_soon("the queue's own limit", &own, || {
            setting(&trio, node, "max-length")
        });
        assert_eq!(
            setting(&trio, node, "max-consumers")[0],
            4,
            "the file applies at once"
        );
    }
    trio.expect_voters(["q".to_owned()].into_iter());
    channel.put_all("q", ["a", "b", "c"]);
    trio.kill(3);
    trio.kill(2);
    trio.restart(&[2]);
    assert_eq!(setting(&trio, 2, "max-length"), own);
    trio.channel(2).expect_ready("q", 3);
    // Node 2 has not seen node 3 since its start. The log tells it that node 3 is upgraded.
    trio.http(2).ok("PUT", "/api/queues/%2F/q/pause", None);
}
