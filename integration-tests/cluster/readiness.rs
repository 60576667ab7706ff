//! `/healthz/ready` and the check before a stop, on which a rolling update relies.

use integration_tests::expect_soon;
use integration_tests::http::{Answer, Http};
use serde_json::json;

use crate::local_cluster::{TestCluster, name_of};
use crate::{declare_all, queues};

fn probe(cluster: &TestCluster, node: u64, path: &str) -> Answer {
    let metrics = cluster.node(node).metrics().expect("a metrics listener");
    Http::new(metrics).send("GET", path, None)
}

#[track_caller]
pub(crate) fn expect_readiness(cluster: &TestCluster, node: u64, status: u16, words: &str) {
    expect_soon("the readiness probe", &(status, true), || {
        let answer = probe(cluster, node, "/healthz/ready");
        (answer.status, answer.text.contains(words))
    });
    assert_eq!(probe(cluster, node, "/healthz/live").status, 200);
}

#[test]
fn a_node_is_not_ready_while_it_is_drained_or_has_no_majority() {
    let mut cluster = TestCluster::start();
    let actions = format!("/api/nodes/{}/actions", name_of(1));
    for (action, status, words) in [("drain", 503, "maintenance mode"), ("revive", 200, "ok")] {
        let action = json!({"action": action});
        cluster.http(1).post(&actions, &action);
        expect_readiness(&cluster, 1, status, words);
    }
    cluster.kill(2);
    cluster.expect_missed(1);
    expect_readiness(&cluster, 1, 200, "ok");
    // There is no quorum queue, but the metadata store needs this node now.
    let critical = "/api/health/checks/node-is-quorum-critical";
    assert_eq!(cluster.http(1).status(critical), 503);
    cluster.kill(3);
    expect_readiness(&cluster, 1, 503, "majority");
    cluster.restart(&[2]);
    expect_readiness(&cluster, 1, 200, "ok");
}

#[test]
fn a_node_that_lost_its_disk_is_not_ready_before_it_votes() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    cluster.expect_voters(queues().into_iter());
    cluster.lose_disk(3);
    cluster.restart(&[3]);
    expect_readiness(&cluster, 3, 200, "ok");
    for queue in queues() {
        let path = format!("/api/queues/quorum/%2F/{queue}/status");
        let members = cluster.http(3).get(&path);
        let mut members = members.as_array().expect("a list").iter();
        let own = members.find(|member| member["Node Name"] == name_of(3));
        assert_eq!(own.expect("a member")["Membership"], "voter", "{queue}");
    }
}

#[test]
fn a_node_that_is_not_a_member_of_every_group_is_ready() {
    let cluster = TestCluster::of_nodes(4, &[]);
    declare_all(&cluster.channel(1));
    for node in 1..=4 {
        expect_readiness(&cluster, node, 200, "ok");
    }
}

#[test]
fn the_metrics_count_the_nodes_that_are_down() {
    let mut cluster = TestCluster::start();
    let expect_unreachable = |cluster: &TestCluster, count: u64| {
        let wanted = format!("rabbitmq_unreachable_cluster_peers_count {count}");
        expect_soon(&wanted, &true, || {
            let metrics = probe(cluster, 1, "/metrics").text;
            metrics.lines().any(|line| line == wanted)
        });
    };
    expect_unreachable(&cluster, 0);
    cluster.kill(3);
    expect_unreachable(&cluster, 1);
}
