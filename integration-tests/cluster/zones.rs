//! A cluster spreads its groups over the zones, and goes on without any one of them.

use std::collections::BTreeSet;
use std::time::Duration;

use integration_tests::{QueueSpec, expect_after};
use serde_json::{Value, json};

use crate::classic_queues::sluicectl;
use crate::local_cluster::{TestCluster, name_of};
use crate::{QUEUES, consume_all, declare_all, expect_all, publish_all};

const ZONES: [&str; 3] = ["east", "west", "north"];
/// A leader starts one move a second.
const MOVED_AFTER: Duration = Duration::from_secs(10);

/// Neighbours share a zone, so most groups are founded with their majority in one.
fn zone_of(node: u64) -> &'static str {
    ZONES[(node as usize - 1) / 2]
}

fn as_zone(node: u64) -> String {
    format!("node.zone={}", zone_of(node))
}

fn as_tag(node: u64) -> String {
    format!("node.tags={{az: {}}}", zone_of(node))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Waits until each of the eight queue groups has one member in each zone.
#[track_caller]
fn expect_spread(cluster: &TestCluster) {
    let zones_of = |group: &Value| {
        let has = |node: &u64| items(&group["members"]).any(|own| own["node"] == name_of(*node));
        Vec::from_iter((1..=6).filter(has).map(zone_of))
    };
    let wanted = vec![ZONES.to_vec(); 8];
    expect_after(MOVED_AFTER, "the zones of each group", &wanted, || {
        let groups = cluster.http(1).get("/api/cluster/groups");
        Vec::from_iter(items(&groups).filter(|own| own["group"] != 0).map(zones_of))
    });
    expect_after(MOVED_AFTER, "the problems", &Vec::new(), || {
        cluster.http(1).problems("zone-majority")
    });
}

#[track_caller]
fn expect_doctor(cluster: &TestCluster, words: &str) {
    expect_after(MOVED_AFTER, words, &true, || {
        let (_, printed) = sluicectl(cluster, "doctor");
        Vec::from_iter(printed.split_whitespace())
            .join(" ")
            .contains(words)
    });
}

/// Publishes to every queue, and expects a confirm for each message.
fn publish(cluster: &TestCluster, node: u64, prefix: &str) -> BTreeSet<String> {
    let channel = cluster.channel(node);
    channel.confirm_select();
    let confirmed = publish_all(&channel, prefix, 2 * QUEUES);
    assert_eq!(confirmed.len(), 2 * QUEUES, "{}", cluster.logs());
    BTreeSet::from_iter(confirmed)
}

/// Returns the messages that were confirmed while a zone was down.
fn lose_each_zone(
    cluster: &mut TestCluster,
    nodes: u64,
    setting: fn(u64) -> String,
) -> BTreeSet<String> {
    let mut confirmed = BTreeSet::new();
    for zone in ZONES {
        let (lost, left): (Vec<u64>, Vec<u64>) =
            (1..=nodes).partition(|node| zone_of(*node) == zone);
        for node in &lost {
            cluster.kill(*node);
        }
        cluster.channel(left[0]).declare(&QueueSpec::quorum(zone));
        confirmed.extend(publish(cluster, left[0], zone));
        for node in lost {
            cluster.restart_with(node, &["--set", &setting(node)]);
        }
    }
    confirmed
}

fn expect_delivered(cluster: &TestCluster, confirmed: BTreeSet<String>) {
    let consumer = cluster.channel(1);
    consume_all(&consumer);
    expect_all(cluster, &consumer, confirmed);
}

#[test]
fn six_nodes_that_are_founded_in_three_zones_survive_the_loss_of_each() {
    let mut cluster = TestCluster::with_own_setting(6, as_zone);
    declare_all(&cluster.channel(1));
    let mut confirmed = publish(&cluster, 1, "before");
    expect_spread(&cluster);
    let (_, listing) = sluicectl(&cluster, "cluster nodes");
    assert!(
        ZONES.into_iter().all(|zone| listing.contains(zone)),
        "{listing}"
    );
    confirmed.extend(lose_each_zone(&mut cluster, 6, as_zone));

    cluster.kill(6);
    expect_after(MOVED_AFTER, "the node is forgotten", &204, || {
        let http = cluster.http(1);
        http.send("DELETE", "/api/cluster/nodes/6", None).status
    });
    expect_spread(&cluster);
    expect_delivered(&cluster, confirmed);
}

#[test]
fn a_zone_with_half_of_the_nodes_gives_up_a_vote_until_a_voter_is_forgotten() {
    fn setting(node: u64) -> String {
        format!("node.zone={}", ZONES[(node as usize).saturating_sub(2)])
    }
    let voters = |cluster: &TestCluster| {
        let groups = cluster.http(3).get("/api/cluster/groups");
        let metadata = items(&groups).filter(|own| own["group"] == 0);
        let members = Vec::from_iter(metadata.flat_map(|own| items(&own["members"])));
        let votes = |node: &u64| members.iter().any(|own| own["node"] == name_of(*node));
        Vec::from_iter((1..=4).filter(votes))
    };
    let mut cluster = TestCluster::with_own_setting(4, setting);
    declare_all(&cluster.channel(1));
    expect_after(MOVED_AFTER, "the voters", &3, || voters(&cluster).len());
    expect_after(
        MOVED_AFTER,
        "one replica in each zone",
        &vec![8, 8, 8],
        || {
            let nodes = cluster.http(3).get("/api/cluster/nodes");
            let replicas_in = |zone: &str| {
                let inside = items(&nodes).filter(|own| own["zone"] == zone);
                inside.filter_map(|own| own["groups"].as_u64()).sum::<u64>()
            };
            ZONES.map(replicas_in).to_vec()
        },
    );
    expect_after(MOVED_AFTER, "the problems", &Vec::new(), || {
        cluster.http(3).problems("zone-majority")
    });
    let nodes = cluster.http(3).get("/api/cluster/nodes");
    assert_eq!(items(&nodes).filter(|own| own["member"] == true).count(), 4);
    let voter = voters(&cluster)[0];
    let non_voter = 3 - voter;

    cluster.kill(voter);
    cluster.lose_disk(non_voter);
    cluster.channel(3).declare(&QueueSpec::quorum("during"));
    let mut confirmed = publish(&cluster, 3, "during");
    for node in [voter, non_voter] {
        cluster.restart_with(node, &["--set", &setting(node)]);
    }
    confirmed.extend(publish(&cluster, non_voter, "after"));
    expect_delivered(&cluster, confirmed);

    cluster.kill(voter);
    expect_after(MOVED_AFTER, "the node is forgotten", &204, || {
        let path = format!("/api/cluster/nodes/{voter}");
        cluster.http(3).send("DELETE", &path, None).status
    });
    expect_after(MOVED_AFTER, "the voters", &vec![non_voter, 3, 4], || {
        voters(&cluster)
    });
}

#[test]
fn five_nodes_that_get_tags_by_a_rolling_restart_survive_the_loss_of_each_zone() {
    let mut cluster = TestCluster::of_nodes(5, &[]);
    declare_all(&cluster.channel(1));
    let mut confirmed = publish(&cluster, 1, "before");
    let policy = json!({"member-placement-tag": "az"});
    cluster.http(1).add_policy("cluster.0", &policy);
    expect_doctor(&cluster, "not spread by the tag 'az'");
    for node in 1..=5 {
        cluster.terminate_nodes(&[node]);
        cluster.restart_with(node, &["--set", &as_tag(node)]);
        if node == 2 {
            expect_doctor(&cluster, "moving replicas avoids; node 3 has no zone");
        }
    }
    expect_spread(&cluster);
    let overview = cluster.http(1).get("/api/overview");
    assert_eq!(overview["node_tags"], json!({"az": "east"}));
    confirmed.extend(lose_each_zone(&mut cluster, 5, as_tag));
    expect_delivered(&cluster, confirmed);

    cluster.terminate_nodes(&[5]);
    cluster.restart_with(5, &["--set", "node.zone=east"]);
    expect_doctor(&cluster, "'east' has half or more of the metadata group");
    expect_doctor(&cluster, "unavoidable with these nodes");
}
