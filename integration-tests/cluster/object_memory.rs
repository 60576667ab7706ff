//! A tenant's large arguments stay within the memory budget of each node, also in a snapshot.

use integration_tests::request::queue_declare;
use integration_tests::{Connection, Login, QueueSpec, expect_after};
use serde_json::json;

use crate::local_cluster::{NODES, SMALL, TestCluster, others};

const WATERMARK: usize = 128 << 20;
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);

/// Declares queues with one large argument until one is refused, and returns how many have passed.
fn fill(tenant: &Connection) -> usize {
    let padding = "x".repeat(100_000);
    let queues = (0..400).map(|number| {
        let queue = QueueSpec::durable(&format!("t.{number}"));
        queue_declare(&queue.argument("padding", padding.as_str()))
    });
    tenant.channel(1).declare_until_refused(queues, TIMEOUT)
}

#[test]
fn a_snapshot_of_a_tenants_largest_arguments_stays_within_the_budget() {
    let settings = [
        SMALL[0],
        SMALL[1],
        "memory.high_watermark=128MiB",
        "log.level=info",
    ];
    let cluster = TestCluster::of_nodes(NODES, &settings);
    let leader = cluster.metadata_leader(1);
    let [behind, _] = others(leader);
    cluster
        .http(leader)
        .add_user("team", "team", "^t\\.", "", "");
    let has_installed = cluster.node(behind).watch_log("installing a snapshot");

    cluster.node(behind).pause();
    cluster.expect_missed(leader);
    let address = cluster.node(leader).address();
    let declared = fill(&Connection::open_as(address, &Login::of("team", "team")));
    assert!(declared > 100, "{declared}");
    cluster.node(behind).resume();
    expect_after(TIMEOUT, "the snapshot", &true, has_installed);
    expect_after(TIMEOUT, "the queues", &json!(declared), || {
        let page = "/api/queues/%2F?page=1&page_size=1&columns=name";
        cluster.http(behind).get(page)["total_count"].take()
    });
    for node in 1..=NODES {
        let peak = cluster.node(node).peak_bytes().unwrap_or(0);
        assert!(peak < WATERMARK * 7 / 4, "node {node}: {} MiB", peak >> 20);
    }
}
