//! Changes to a replica group's members and leader, and clusters that are larger than a group.

use std::collections::BTreeSet;

use integration_tests::connection::TIMEOUT;
use integration_tests::http::Http;
use integration_tests::{Publication, QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::{NODES, TestCluster, name_of};
use crate::{consume_all, declare_all, expect_all, publish_all, queues};

fn status_path(queue: &str) -> String {
    format!("/api/queues/quorum/%2F/{queue}/status")
}

pub(crate) fn members(http: &Http, queue: &str) -> BTreeSet<String> {
    let response = http.get(&status_path(queue));
    let members = response.as_array().cloned().unwrap_or_default();
    let names = members
        .iter()
        .filter_map(|member| member["Node Name"].as_str());
    names.map(str::to_owned).collect()
}

#[test]
fn a_member_that_is_removed_and_added_again_catches_up() {
    let cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let publisher = cluster.channel(2);
    publisher.confirm_select();
    assert_eq!(publish_all(&publisher, "before ", 80).len(), 80);
    let http = cluster.http(1);
    let group = "/api/queues/quorum/%2F/cluster.0/replicas";
    let third = json!({"node": name_of(3)});
    http.ok("DELETE", &format!("{group}/delete"), Some(&third));
    let two: BTreeSet<String> = [1, 2].map(name_of).into();
    expect_soon("the members", &two, || members(&http, "cluster.0"));
    assert_eq!(publish_all(&publisher, "between ", 80).len(), 80);
    // The former member still serves clients of the queue.
    let outside = cluster.channel(3);
    outside.confirm_select();
    assert!(outside.publish_confirmed(&Publication::to_queue("cluster.0", "from outside")));
    outside.expect_ready("cluster.0", 21);
    http.post(&format!("{group}/add"), &third);
    let three: BTreeSet<String> = (1..=NODES).map(name_of).collect();
    expect_soon("the members", &three, || members(&http, "cluster.0"));
    cluster.expect_equal_members(queues().into_iter());
    let refused = http.send(
        "POST",
        &format!("{group}/add"),
        Some(&json!({"node": "nobody"})),
    );
    assert_eq!(refused.status, 400);
}

#[test]
fn a_member_that_the_majority_needs_is_removed_only_when_the_stopped_one_is_back() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    cluster.expect_voters(queues().into_iter());
    cluster.move_leader("cluster.0", 1, 1);
    cluster.kill(3);
    // The removal fails after as long as a request may usually take.
    let http = cluster.http(1).with_timeout(2 * TIMEOUT);
    let publisher = cluster.channel(2);
    let path = "/api/queues/quorum/%2F/cluster.0/replicas/delete";
    let second = json!({"node": name_of(2)});
    let refused = http.send("DELETE", path, Some(&second));
    let reason = refused.body["reason"].as_str().unwrap_or_default();
    assert!(reason.contains("majority of the remaining"), "{reason}");
    publisher.confirm_select();
    assert!(publisher.publish_confirmed(&Publication::to_queue("cluster.0", "meanwhile")));
    assert_eq!(members(&http, "cluster.0").len(), 3);

    cluster.restart(&[3]);
    // The leader's last attempt may still succeed, and then this is refused.
    http.send("DELETE", path, Some(&second));
    let two: BTreeSet<String> = [1, 3].map(name_of).into();
    expect_soon("the members", &two, || members(&http, "cluster.0"));
    publisher.expect_ready("cluster.0", 1);
}

#[test]
fn leadership_moves_to_the_requested_node_without_a_nack() {
    let cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let (publisher, consumer) = (cluster.channel(2), cluster.channel(3));
    publisher.confirm_select();
    consume_all(&consumer);
    let mut wanted = BTreeSet::new();
    for node in 1..=NODES {
        cluster.move_leader("cluster.0", node, 1);
        let confirmed = publish_all(&publisher, &format!("led by {node}: "), 80);
        assert_eq!(confirmed.len(), 80, "all are confirmed under node {node}");
        wanted.extend(confirmed);
        expect_soon("the leader", &node, || cluster.leader("cluster.0", 1));
    }
    let taken = expect_all(&cluster, &consumer, wanted);
    assert_eq!(taken.len(), 80 * NODES as usize, "no duplicates");
}

#[test]
fn a_cluster_may_be_larger_than_its_groups() {
    let mut five = TestCluster::of_nodes(5, &["cluster.group_size=3"]);
    declare_all(&five.channel(1));
    let http = five.http(1);
    for queue in queues() {
        assert_eq!(members(&http, &queue).len(), 3, "{queue}");
    }
    let mut wanted = BTreeSet::new();
    for node in 1..=5 {
        let channel = five.channel(node);
        channel.confirm_select();
        let confirmed = publish_all(&channel, &format!("from {node}: "), 40);
        assert_eq!(confirmed.len(), 40, "all are confirmed through node {node}");
        wanted.extend(confirmed);
        channel.expect_ready("cluster.0", 5 * node);
    }
    five.kill(2);
    // Find a running node without a replica of this queue.
    let outside =
        (1..=5).find(|node| *node != 2 && !members(&http, "cluster.0").contains(&name_of(*node)));
    let outside = outside.expect("Two of five are no members.");
    let consumer = five.channel(outside);
    consume_all(&consumer);
    let taken = expect_all(&five, &consumer, wanted);
    assert_eq!(taken.len(), 200, "no duplicates");
    five.channel(outside)
        .declare(&QueueSpec::quorum("declared.later"));
}

#[test]
fn health_checks_report_missing_nodes_critical_nodes_and_leaderless_queues() {
    const WHOLE: &str = "reached-target-cluster-size";
    const CRITICAL: &str = "node-is-quorum-critical";
    const LED: &str = "quorum-queues-without-elected-leaders/all-vhosts";
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let http = cluster.http(2);
    let statuses = || {
        [WHOLE, CRITICAL, LED].map(|check| {
            let path = format!("/api/health/checks/{check}");
            http.status(&path)
        })
    };
    expect_soon("all is well", &[200, 200, 200], statuses);
    cluster.kill(1);
    expect_soon("the node is quorum-critical", &[503, 503, 200], statuses);
    cluster.kill(3);
    expect_soon("no queue has a leader", &[503, 503, 503], statuses);
    let leaderless = http.send("GET", &format!("/api/health/checks/{LED}"), None);
    let names = leaderless.body["queues"].as_array().cloned();
    let names: BTreeSet<String> = names
        .iter()
        .flatten()
        .filter_map(|queue| queue["name"].as_str().map(str::to_owned))
        .collect();
    assert_eq!(names, queues().into_iter().collect::<BTreeSet<String>>());
    cluster.restart(&[1, 3]);
    expect_soon("all is well again", &[200, 200, 200], statuses);
}

#[test]
fn a_queue_has_as_many_members_as_it_asks_for_and_others_keep_theirs() {
    let mut five = TestCluster::of_nodes(5, &[]);
    let (channel, http) = (five.channel(3), five.http(3));
    declare_all(&channel);
    for (queue, asked, wanted) in [
        ("one", 1, 1),
        ("all", 7, 5),
        ("five", 5, 5),
        ("usual", 3, 3),
    ] {
        channel.declare(&QueueSpec::quorum(queue).argument("x-quorum-initial-group-size", asked));
        channel.put_all(queue, ["m"]);
        expect_soon(queue, &wanted, || members(&http, queue).len());
    }
    assert_eq!(members(&http, "one"), [name_of(3)].into());
    queues()
        .iter()
        .for_each(|queue| assert_eq!(members(&http, queue).len(), 3));
    crate::membership::expect_voters(&five, 3, "five", &[1, 2, 3, 4, 5]);
    five.kill(1);
    five.kill(2);
    assert_eq!(
        ["one", "five"].map(|queue| channel.get_soon(queue).text()),
        ["m"; 2]
    );
}

#[test]
fn a_group_returns_to_its_members_when_the_queue_that_asked_for_more_is_deleted() {
    let cluster = TestCluster::of_nodes(NODES, &["quorum.groups=1", "cluster.group_size=2"]);
    let (channel, http) = (cluster.channel(1), cluster.http(1));
    channel.declare(&QueueSpec::quorum("usual"));
    channel.put_all("usual", ["m"]);
    expect_soon("members", &2, || members(&http, "usual").len());
    let original = members(&http, "usual");
    channel.declare(&QueueSpec::quorum("large").argument("x-quorum-initial-group-size", 3));
    expect_soon("members", &3, || members(&http, "usual").len());
    channel.delete("large");
    expect_soon("members", &original, || members(&http, "usual"));
    assert_eq!(channel.get_soon("usual").text(), "m");
}

#[test]
fn a_node_that_was_just_added_removes_another_and_not_itself() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    let ask = |http: Http, method, what: &str, node| {
        let path = format!("/api/queues/quorum/%2F/q/{what}");
        http.ok(method, &path, Some(&json!({"node": name_of(node)})));
    };
    ask(cluster.http(1), "POST", "leader", 1);
    // Node 3 misses its removal, so it learns the members from the leader's announcements to
    // non-members.
    cluster.kill(3);
    ask(cluster.http(1), "DELETE", "replicas/delete", 3);
    cluster.restart(&[3]);
    expect_soon("members", &2, || members(&cluster.http(3), "q").len());
    ask(cluster.http(1), "POST", "replicas/add", 3);
    ask(cluster.http(3), "DELETE", "replicas/delete", 2);
    expect_soon("members", &[1, 3].map(name_of).into(), || {
        members(&cluster.http(1), "q")
    });
}
