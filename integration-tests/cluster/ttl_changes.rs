//! A message keeps the TTL under which it was enqueued, on every member and across restarts.

use integration_tests::QueueSpec;
use serde_json::json;

use crate::local_cluster::TestCluster;

const NODES: [u64; 3] = [1, 2, 3];
const POLICY: &str = "/api/policies/%2F/ttl";
const QUEUES: [&str; 3] = ["by-policy", "by-argument", "by-policy-classic"];

/// Starts a cluster with [`QUEUES`].
fn start() -> TestCluster {
    let cluster = TestCluster::start();
    let channel = cluster.channel(1);
    channel.declare(&QueueSpec::quorum(QUEUES[0]));
    channel.declare(&QueueSpec::quorum(QUEUES[1]));
    channel.declare(&QueueSpec::durable(QUEUES[2]));
    cluster.expect_voters(replicated());
    cluster
}

fn replicated() -> impl Iterator<Item = String> {
    QUEUES.into_iter().take(2).map(str::to_owned)
}

fn set_ttl(cluster: &TestCluster, ttl_ms: u64) {
    let http = cluster.http(1);
    let policy = json!({"pattern": "^by-policy", "definition": {"message-ttl": ttl_ms}});
    http.put(POLICY, &policy);
    let arguments = json!({"arguments": {"x-message-ttl": ttl_ms}});
    http.put("/api/queues/%2F/by-argument/arguments", &arguments);
}

/// Publishes 100 messages to each queue through each node, and returns those of one queue.
fn fill(cluster: &TestCluster) -> Vec<String> {
    let texts = Vec::from_iter((0..300).map(|number| number.to_string()));
    for (node, part) in NODES.into_iter().zip(texts.chunks(100)) {
        for queue in QUEUES {
            cluster.channel(node).put_all(queue, part);
        }
    }
    texts
}

#[test]
fn a_shorter_ttl_spares_the_backlog_when_the_nodes_restart_one_by_one() {
    let mut cluster = start();
    let texts = fill(&cluster);
    set_ttl(&cluster, 1);
    for node in NODES {
        cluster.stop_and_start(node);
        cluster.expect_voters(replicated());
    }
    cluster.expect_led(replicated());
    let channel = cluster.channel(1);
    for queue in QUEUES {
        channel.expect_ready(queue, 300);
        assert_eq!(channel.take_all(queue), texts, "{queue}");
        channel.put_all(queue, ["brief"]);
        channel.expect_ready(queue, 0);
    }
}

#[test]
fn a_longer_ttl_does_not_keep_the_backlog_after_a_crash_of_all_nodes() {
    let mut cluster = start();
    set_ttl(&cluster, 4_000);
    fill(&cluster);
    set_ttl(&cluster, 3_600_000);
    for queue in QUEUES {
        cluster.channel(1).put_all(queue, ["lasting"]);
    }
    for node in NODES {
        cluster.kill(node);
    }
    cluster.restart(&NODES);
    cluster.expect_led(replicated());
    let channel = cluster.channel(1);
    for queue in QUEUES {
        channel.expect_ready(queue, 1);
        assert_eq!(channel.take_all(queue), ["lasting"], "{queue}");
    }
}
