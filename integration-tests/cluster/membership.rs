//! Nodes join a cluster, are removed from it, or are forced to continue without the others.

use std::collections::BTreeSet;

use integration_tests::request::queue_declare;
use integration_tests::{Publication, QueueSpec, expect_soon};
use serde_json::{Value, json};

use crate::local_cluster::{NODES, TestCluster, name_of, others};
use crate::{consume_all, declare_all, expect_all, publish_all, queues};

/// Which nodes the cluster has, as this node knows it.
fn nodes(cluster: &TestCluster, seen_from: u64) -> BTreeSet<u64> {
    let listed = cluster.http(seen_from).get("/api/cluster/nodes");
    let listed = listed.as_array().cloned().unwrap_or_default();
    let numbers = listed.iter().filter_map(|node| node["number"].as_u64());
    numbers.collect()
}

/// The members of a queue that have a vote.
fn voters(cluster: &TestCluster, seen_from: u64, queue: &str) -> BTreeSet<u64> {
    let path = format!("/api/queues/quorum/%2F/{queue}/status");
    let response = cluster.http(seen_from).get(&path);
    let members = response.as_array().cloned().unwrap_or_default();
    let voting = members
        .iter()
        .filter(|member| member["Membership"] == "voter" && member["Term"].is_u64());
    voting.filter_map(number).collect()
}

fn number(member: &Value) -> Option<u64> {
    let name = member["Node Name"].as_str()?;
    name.strip_prefix("rabbit-")?
        .split('@')
        .next()?
        .parse()
        .ok()
}

#[track_caller]
pub(crate) fn expect_voters(cluster: &TestCluster, seen_from: u64, queue: &str, wanted: &[u64]) {
    expect_soon(
        &format!("members of {queue}"),
        &wanted.iter().copied().collect(),
        || voters(cluster, seen_from, queue),
    );
}

#[track_caller]
fn expect_voters_everywhere(cluster: &TestCluster, seen_from: u64, wanted: &[u64]) {
    for queue in queues() {
        expect_voters(cluster, seen_from, &queue, wanted);
    }
}

#[test]
fn a_cluster_of_one_grows_to_three_that_outlive_the_first() {
    let mut cluster = TestCluster::of_nodes(1, &[]);
    declare_all(&cluster.channel(1));
    let publisher = cluster.channel(1);
    publisher.confirm_select();
    let mut wanted: BTreeSet<String> = publish_all(&publisher, "alone ", 80).into_iter().collect();
    assert_eq!(cluster.start_one_more(&[1], &[]), 2);
    // A new node needs the address of only one member.
    assert_eq!(cluster.start_one_more(&[2], &[]), 3);
    let three = BTreeSet::from([1, 2, 3]);
    for node in 1..=3 {
        expect_soon("the nodes", &three, || nodes(&cluster, node));
    }
    expect_voters_everywhere(&cluster, 3, &[1, 2, 3]);
    let publisher = cluster.channel(3);
    publisher.confirm_select();
    wanted.extend(publish_all(&publisher, "together ", 80));
    assert_eq!(wanted.len(), 160, "all are confirmed");
    cluster.kill(1);
    let consumer = cluster.channel(2);
    consume_all(&consumer);
    let taken = expect_all(&cluster, &consumer, wanted);
    assert_eq!(taken.len(), 160, "no duplicates");
}

/// The first node's configuration lists no other node, nor does the start of its log, which is
/// replayed after each restart.
#[test]
fn a_cluster_that_grew_from_one_starts_again_when_all_have_stopped() {
    let mut cluster = TestCluster::of_nodes(1, &[]);
    declare_all(&cluster.channel(1));
    let publisher = cluster.channel(1);
    publisher.confirm_select();
    let wanted: BTreeSet<String> = publish_all(&publisher, "m", 80).into_iter().collect();
    cluster.start_one_more(&[1], &[]);
    cluster.start_one_more(&[1], &[]);
    expect_voters_everywhere(&cluster, 3, &[1, 2, 3]);
    for _ in 0..2 {
        cluster.terminate();
        cluster.restart(&[1, 2, 3]);
    }
    let consumer = cluster.channel(1);
    consume_all(&consumer);
    let taken = expect_all(&cluster, &consumer, wanted);
    assert_eq!(taken.len(), 80, "no duplicates");
}

#[test]
fn a_node_that_is_gone_is_forgotten_and_another_takes_its_place() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    cluster.channel(3).declare(&QueueSpec::durable("on three"));
    let publisher = cluster.channel(1);
    publisher.confirm_select();
    let wanted: BTreeSet<String> = publish_all(&publisher, "before ", 80).into_iter().collect();
    let http = cluster.http(1);
    let third = "/api/cluster/nodes/rabbit-3@127.0.0.1";
    let refused = http.send("DELETE", third, None);
    assert_eq!(refused.status, 400, "{:?}", refused.body);
    assert!(
        refused.body["reason"]
            .as_str()
            .is_some_and(|why| why.contains("is running"))
    );
    cluster.kill(3);
    let forgotten = || http.send("DELETE", third, None).status;
    expect_soon("its classic queue needs consent", &412, forgotten);
    let plan = http.post(&format!("{third}/plan"), &json!({}));
    let consent = plan["consent"].as_str().expect("There is a loss.");
    let forgotten = || {
        http.send("DELETE", &format!("{third}?consent={consent}"), None)
            .status
    };
    expect_soon("the dead node can be removed", &204, forgotten);
    assert_eq!(http.send("DELETE", third, None).status, 404);
    expect_soon("the nodes", &BTreeSet::from([1, 2]), || nodes(&cluster, 2));
    expect_voters_everywhere(&cluster, 2, &[1, 2]);
    let close = cluster
        .channel(2)
        .refused(&queue_declare(&QueueSpec::passive("on three")));
    assert_eq!(close.code, 404, "its classic queue is deleted: {close:?}");
    assert!(close.text.starts_with("NOT_FOUND - no queue"), "{close:?}");
    assert_eq!(cluster.start_one_more(&[1], &[]), 4);
    expect_voters_everywhere(&cluster, 4, &[1, 2, 4]);
    cluster.kill(1);
    let consumer = cluster.channel(4);
    consume_all(&consumer);
    let taken = expect_all(&cluster, &consumer, wanted);
    assert_eq!(taken.len(), 80, "no duplicates");
}

#[test]
fn a_forgotten_node_rejoins_when_an_operator_admits_it() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    cluster.lose_disk(3);
    let http = cluster.http(1);
    let forgotten = || http.send("DELETE", "/api/cluster/nodes/3", None).status;
    expect_soon("the dead node can be removed", &204, forgotten);
    expect_voters_everywhere(&cluster, 1, &[1, 2]);
    let malformed = http.send(
        "PUT",
        "/api/cluster/nodes/3",
        Some(&json!({"address": "nowhere"})),
    );
    assert_eq!(malformed.status, 400);
    let address = json!({"address": cluster.address(3).to_string()});
    assert_eq!(
        http.send("PUT", "/api/cluster/nodes/3", Some(&address))
            .status,
        201
    );
    cluster.restart(&[3]);
    expect_voters_everywhere(&cluster, 3, &[1, 2, 3]);
}

fn metadata_group(cluster: &TestCluster, seen_from: u64) -> Value {
    cluster.http(seen_from).get("/api/cluster/groups")[0].take()
}

/// Drains the nodes 1 and 2, so that node 4 leads the metadata, and then starts node 3.
fn expect_third_to_follow_fourth(cluster: &mut TestCluster) {
    expect_soon("whether node 4 leads the metadata", &true, || {
        for node in [1, 2] {
            let path = format!("/api/nodes/{}/actions", name_of(node));
            cluster.http(node).post(&path, &json!({"action": "drain"}));
        }
        metadata_group(cluster, 4)["leader"] == name_of(4)
    });
    cluster.restart(&[3]);
    assert_eq!(nodes(cluster, 3), BTreeSet::from([1, 2, 3, 4]));
}

#[test]
fn a_node_follows_a_leader_that_joined_while_it_was_down() {
    let mut cluster = TestCluster::start();
    cluster.terminate_nodes(&[3]);
    cluster.start_one_more(&[1, 2], &[]);
    expect_third_to_follow_fourth(&mut cluster);
}

#[test]
fn a_node_follows_a_leader_that_was_admitted_again_while_it_was_down() {
    let mut cluster = TestCluster::start();
    cluster.start_one_more(&[1, 2], &[]);
    cluster.lose_disk(4);
    let (http, fourth) = (cluster.http(1), "/api/cluster/nodes/4");
    let forgotten = || http.send("DELETE", fourth, None).status;
    expect_soon("the dead node can be removed", &204, forgotten);
    expect_soon("the voters of the metadata", &Some(3), || {
        let group = metadata_group(&cluster, 3);
        group["members"].as_array().map(Vec::len)
    });
    cluster.terminate_nodes(&[3]);
    http.put(fourth, &json!({"address": cluster.address(4).to_string()}));
    cluster.restart(&[4]);
    expect_third_to_follow_fourth(&mut cluster);
}

#[test]
fn the_last_node_can_be_forced_to_form_a_new_cluster_that_others_join() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let publisher = cluster.channel(1);
    publisher.confirm_select();
    let mut wanted: BTreeSet<String> = publish_all(&publisher, "of three ", 80)
        .into_iter()
        .collect();
    cluster.expect_equal_members(queues().into_iter());
    cluster.lose_disk(2);
    cluster.lose_disk(3);
    cluster.kill(1);
    cluster.restart_with(1, &["--forget-others", "ACCEPT-LOSS"]);
    expect_soon("the nodes", &BTreeSet::from([1]), || nodes(&cluster, 1));
    let publisher = cluster.channel(1);
    publisher.confirm_select();
    wanted.extend(publish_all(&publisher, "alone ", 80));
    assert_eq!(wanted.len(), 160, "all are confirmed");
    // It remains a single-node cluster after a restart, and the option acts only once.
    expect_soon("the mark", &true, || {
        cluster.node(1).data_dir().join("forgot-others").exists()
    });
    cluster.kill(1);
    cluster.restart_with(1, &["--forget-others", "ACCEPT-LOSS"]);
    let http = cluster.http(1);
    for node in [2, 3] {
        let address = json!({"address": cluster.address(node).to_string()});
        let path = format!("/api/cluster/nodes/{node}");
        assert_eq!(http.send("PUT", &path, Some(&address)).status, 201);
    }
    cluster.restart(&[2, 3]);
    expect_voters_everywhere(&cluster, 2, &[1, 2, 3]);
    for options in [&["--forget-others", "ACCEPT-LOSS"][..], &[]] {
        cluster.kill(1);
        cluster.restart_with(1, options);
        assert_eq!(nodes(&cluster, 1), BTreeSet::from([1, 2, 3]));
    }
    cluster.expect_equal_members(queues().into_iter());
    cluster.kill(1);
    let consumer = cluster.channel(3);
    consume_all(&consumer);
    let taken = expect_all(&cluster, &consumer, wanted);
    assert_eq!(taken.len(), 160, "no duplicates");
}

#[test]
fn members_change_under_load_and_nothing_is_lost() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let publisher = cluster.channel(1);
    publisher.confirm_select();
    let mut wanted = BTreeSet::new();
    for round in 0..4 {
        wanted.extend(publish_all(&publisher, &format!("round {round}: "), 80));
        match round {
            0 => assert_eq!(cluster.start_one_more(&[1], &[]), 4),
            1 => {
                let grown = cluster.http(1).post(
                    "/api/queues/quorum/replicas/on/rabbit-4@127.0.0.1/grow",
                    &json!({"strategy": "all"}),
                );
                let grown = grown.as_array().cloned().unwrap_or_default();
                assert!(grown.iter().all(|one| one["result"] == "ok"), "{grown:?}");
            }
            2 => {
                cluster
                    .http(1)
                    .delete("/api/queues/quorum/replicas/on/rabbit-2@127.0.0.1/shrink");
                cluster.kill(2);
            }
            _ => {}
        }
    }
    assert_eq!(wanted.len(), 320, "all are confirmed");
    expect_voters_everywhere(&cluster, 4, &[1, 3, 4]);
    let consumer = cluster.channel(4);
    consume_all(&consumer);
    expect_all(&cluster, &consumer, wanted);
}

/// A new member follows another leader only after all members have reported their state to it.
#[test]
fn a_new_member_becomes_a_voter_although_it_missed_the_removal_of_a_dead_member() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    let http = cluster.http(1);
    let ask = |method, what: &str, node| {
        let path = format!("/api/queues/quorum/%2F/q/{what}");
        http.ok(method, &path, Some(&json!({"node": name_of(node)})));
    };
    ask("POST", "leader", 2);
    cluster.start_one_more(&[1], &[]);
    ask("POST", "replicas/add", 4);
    cluster.node(4).pause();
    ask("DELETE", "replicas/delete", 2);
    cluster.kill(2);
    cluster.node(4).resume();
    expect_soon("members", &BTreeSet::from([1, 3, 4]), || {
        voters(&cluster, 1, "q")
    });
}

fn fill_all(cluster: &TestCluster) -> BTreeSet<String> {
    let publisher = cluster.channel(1);
    declare_all(&publisher);
    publisher.confirm_select();
    publish_all(&publisher, "m", 80).into_iter().collect()
}

#[test]
fn nodes_that_start_with_the_first_one_join_it() {
    let cluster = TestCluster::in_a_chain();
    fill_all(&cluster);
    expect_voters_everywhere(&cluster, 3, &[1, 2, 3]);
}

#[test]
fn nodes_that_join_together_form_no_group_of_their_own() {
    let mut cluster = TestCluster::start();
    fill_all(&cluster);
    cluster.start_more_at_once(3, |_| 1..=6);
    for node in 1..=6 {
        expect_voters_everywhere(&cluster, node, &[1, 2, 3]);
    }
    let publisher = cluster.channel(4);
    publisher.confirm_select();
    // If the new nodes had formed their own group, it would still have a leader after this.
    (1..=3).for_each(|node| cluster.kill(node));
    let leaderless = || {
        let response = cluster.http(4).send(
            "GET",
            "/api/health/checks/quorum-queues-without-elected-leaders/all-vhosts",
            None,
        );
        response.body["queues"].as_array().map_or(0, Vec::len)
    };
    expect_soon("a confirm without a majority", &false, || {
        publisher.publish_confirmed(&Publication::to_queue("none", "m"))
    });
    assert_eq!(leaderless(), queues().len());
}

#[test]
fn the_initial_node_rejoins_its_cluster_with_an_empty_disk() {
    let mut cluster = TestCluster::of_nodes(1, &[]);
    let wanted = fill_all(&cluster);
    cluster.start_more_at_once(2, |_| 1..=3);
    expect_voters_everywhere(&cluster, 3, &[1, 2, 3]);
    cluster.lose_disk(1);
    cluster.restart(&[1]);
    let consumer = cluster.channel(1);
    consume_all(&consumer);
    expect_all(&cluster, &consumer, wanted);
    expect_voters_everywhere(&cluster, 1, &[1, 2, 3]);
}

#[test]
fn groups_stay_shrunk_through_a_restart_and_for_queues_that_come_later() {
    let mut cluster = TestCluster::start();
    cluster
        .http(1)
        .delete("/api/queues/quorum/replicas/on/rabbit-3@127.0.0.1/shrink");
    cluster.terminate();
    cluster.restart(&[1, 2, 3]);
    fill_all(&cluster);
    expect_voters_everywhere(&cluster, 1, &[1, 2]);
    cluster.start_one_more(&[1], &[]);
    expect_voters_everywhere(&cluster, 1, &[1, 2, 4]);
}

#[test]
fn a_new_member_that_does_not_catch_up_blocks_no_publish() {
    let mut cluster = TestCluster::of_nodes(NODES, &["cluster.group_size=1"]);
    cluster.channel(1).declare(&QueueSpec::quorum("q"));
    let leader = cluster.leader("q", 1);
    let [new, _] = others(leader);
    let (http, publisher) = (cluster.http(leader), cluster.channel(leader));
    cluster.node(new).pause();
    let member = json!({"node": name_of(new)});
    std::thread::spawn(move || {
        http.send(
            "POST",
            "/api/queues/quorum/%2F/q/replicas/add",
            Some(&member),
        )
    });
    cluster.expect_missed(leader);
    cluster.kill(new);
    publisher.confirm_select();
    assert!(publisher.publish_confirmed(&Publication::to_queue("q", "m")));
}
