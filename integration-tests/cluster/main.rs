//! Tests of clusters of real broker processes. This file covers clients on any node, node failures,
//! the loss of a majority and full restarts. `faults` injects failures under load.

mod access;
mod accounting;
mod audit;
mod backlogs;
mod backup;
mod borrowed_access;
mod catch_up;
mod classic_queues;
mod clients;
mod clocks;
mod cluster_name;
mod conversion;
mod cross_node;
mod delay_proxy;
mod deleted_vhost;
mod deletions;
mod delivery_counts;
mod dev_cluster;
mod diagnosis;
mod differences;
mod disk_limits;
mod evidence;
mod external_users;
mod failover;
mod failure_reports;
mod fairness;
mod faults;
mod federation;
mod file_revisions;
mod first_time;
mod flow_control;
mod forget;
mod group_count;
mod history;
mod host;
mod identity;
mod incidents;
mod invariants;
mod leader_transfer;
mod link_passwords;
mod link_restore;
mod link_security;
mod link_start;
mod link_targets;
mod local_cluster;
mod lost_files;
mod maintenance;
mod many_consumers;
mod membership;
mod metadata;
mod minorities;
mod net;
mod object_memory;
mod only_copies;
mod overdue_jobs;
mod overview;
mod partitions;
mod paused_leader;
mod poison_messages;
mod pools;
mod problems;
mod queue_changes;
mod queue_controls;
mod queue_conversion;
mod readiness;
mod redelivered;
mod repair;
mod replaced_queues;
mod replicas;
mod resize;
mod retries;
mod retry_controls;
mod same_answer;
mod scenario;
mod scrub;
mod search;
mod shared_settings;
mod shovels;
mod silent_node;
mod slow_node;
mod small_journal;
mod snapshots;
mod soak;
mod streams;
mod teams;
mod tenant_limits;
mod tenants;
mod ttl_changes;
mod unacked;
mod upgrade;
mod versions;
mod vhost_defaults;
mod via_follower;
mod volume_snapshots;
mod work_queues;
mod zones;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use integration_tests::request::queue_declare;
use integration_tests::{Channel, ConsumerSpec, Publication, QueueSpec, expect_soon};

use crate::local_cluster::{NODES, TestCluster};

/// Queues enough that each node leads some.
const QUEUES: usize = 8;

fn queues() -> Vec<String> {
    (0..QUEUES)
        .map(|number| format!("cluster.{number}"))
        .collect()
}

fn declare_all(channel: &Channel) {
    for queue in queues() {
        channel.declare(&QueueSpec::quorum(&queue));
    }
}

/// Publishes `count` messages across the queues, and returns the confirmed bodies.
fn publish_all(channel: &Channel, prefix: &str, count: usize) -> Vec<String> {
    let queues = queues();
    let texts = (0..count).map(|number| format!("{prefix}{number}"));
    texts
        .zip(queues.iter().cycle())
        .filter(|(text, queue)| {
            channel.publish_confirmed(&Publication::to_queue(queue, text.as_bytes()))
        })
        .map(|(text, _)| text)
        .collect()
}

/// Acks deliveries until all of `wanted` have arrived, and returns every delivered body.
#[track_caller]
fn expect_all(
    cluster: &TestCluster,
    channel: &Channel,
    mut wanted: BTreeSet<String>,
) -> Vec<String> {
    let end = Instant::now() + Duration::from_secs(30);
    let mut taken = Vec::new();
    while !wanted.is_empty() {
        assert!(
            Instant::now() < end,
            "{} confirmed messages were not delivered: {:?}\n{}",
            wanted.len(),
            wanted.iter().take(5).collect::<Vec<_>>(),
            cluster.logs()
        );
        if let Some(delivery) = channel.delivery_within(Duration::from_millis(200)) {
            channel.ack(&delivery);
            wanted.remove(&delivery.text());
            taken.push(delivery.text());
        }
    }
    taken
}

fn consume_all(channel: &Channel) {
    channel.prefetch(50);
    for queue in queues() {
        channel.consume(&ConsumerSpec::of(&queue));
    }
}

/// Waits until every node reports `wanted` ready messages in total.
fn expect_equal_counts(cluster: &TestCluster, wanted: u64) {
    for node in 1..=NODES {
        let channel = cluster.channel(node);
        let total = || {
            queues()
                .iter()
                .map(|queue| channel.ready(queue))
                .sum::<u64>()
        };
        expect_soon(
            &format!("messages as seen from node {node}"),
            &wanted,
            total,
        );
    }
}

#[test]
fn clients_of_every_node_use_the_same_queues() {
    let cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let mut wanted = BTreeSet::new();
    for node in 1..=NODES {
        let channel = cluster.channel(node);
        channel.confirm_select();
        let confirmed = publish_all(&channel, &format!("from {node}: "), 40);
        assert_eq!(confirmed.len(), 40, "all are confirmed through node {node}");
        wanted.extend(confirmed);
    }
    expect_equal_counts(&cluster, 120);
    let consumer = cluster.channel(3);
    consume_all(&consumer);
    let taken = expect_all(&cluster, &consumer, wanted);
    assert_eq!(taken.len(), 120, "no duplicates");
    // Messages from one publisher to one queue are delivered in order.
    for queue in 0..QUEUES {
        for node in 1..=NODES {
            let prefix = format!("from {node}: ");
            let numbers = taken.iter().filter_map(|text| text.strip_prefix(&prefix));
            let numbers: Vec<usize> = numbers
                .map(|number| number.parse().expect("A number."))
                .filter(|number| number % QUEUES == queue)
                .collect();
            assert!(numbers.is_sorted(), "queue {queue}: {numbers:?}");
        }
    }
    expect_equal_counts(&cluster, 0);
}

#[test]
fn a_classic_queue_is_served_through_every_node_until_its_own_node_dies() {
    let mut cluster = TestCluster::start();
    cluster.channel(1).declare(&QueueSpec::durable("classic"));
    cluster
        .channel(1)
        .declare(&QueueSpec::transient("fleeting"));
    let publisher = cluster.channel(2);
    publisher.confirm_select();
    for text in ["a", "b"] {
        assert!(publisher.publish_confirmed(&Publication::to_queue("classic", text)));
    }
    let consumer = cluster.channel(3);
    let tag = consumer.consume(&ConsumerSpec::of("classic"));
    assert_eq!(consumer.expect_texts(2), ["a", "b"]);
    cluster.kill(1);
    let confirmed = publisher.publish_confirmed(&Publication::to_queue("classic", "c"));
    assert!(!confirmed, "nobody has stored it");
    let close = cluster
        .channel(2)
        .refused(&queue_declare(&QueueSpec::passive("classic")));
    assert_eq!(close.code, 404, "{close:?}");
    assert!(close.text.contains("is down or inaccessible"), "{close:?}");
    cluster
        .channel(2)
        .declare(&QueueSpec::transient("fleeting"));
    assert_eq!(consumer.expect_cancel(), tag);
    assert!(!publisher.publish_confirmed(&Publication::to_queue("classic", "d")));
    let log = cluster.node(2).stderr_tail();
    assert!(!log.contains("failed to write a batch"), "{log}");
}

#[test]
fn confirmed_messages_and_consumers_survive_the_death_of_the_leader() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let victim = cluster.leader("cluster.0", 1);
    let (one, other) = (victim % NODES + 1, (victim + 1) % NODES + 1);
    let publisher = cluster.channel(one);
    publisher.confirm_select();
    let mut wanted: BTreeSet<String> = publish_all(&publisher, "before ", 80).into_iter().collect();
    let consumer = cluster.channel(other);
    consume_all(&consumer);
    cluster.kill(victim);
    // The connections stay open. Publishes in flight to the dead leader are acked or nacked.
    wanted.extend(publish_all(&publisher, "after ", 80));
    let after = wanted.iter().filter(|text| text.starts_with("after"));
    assert!(after.count() > 40, "the others take over");
    expect_all(&cluster, &consumer, wanted);
    cluster.restart(&[victim]);
    expect_equal_counts(&cluster, 0);
}

#[test]
fn a_minority_confirms_nothing_reports_why_and_resumes_with_a_majority() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    cluster.channel(1).declare(&QueueSpec::durable("on one"));
    cluster.kill(1);
    cluster.kill(3);
    let http = cluster.http(2);
    let why = |queue| {
        let why = http.get(&format!("/api/queues/%2F/{queue}/why"));
        why["verdict"].as_str().unwrap_or_default().to_owned()
    };
    expect_soon("the verdict", &"no_majority".to_owned(), || {
        why("cluster.0")
    });
    expect_soon("the verdict", &"node_down".to_owned(), || why("on%20one"));
    let response = http.get("/api/queues/%2F/cluster.0/why");
    let text = response["text"].as_str().unwrap_or_default();
    assert!(text.contains("1 of 3 members"), "{text}");
    let publisher = cluster.channel(2);
    publisher.confirm_select();
    publisher.publish(&Publication::to_queue("cluster.0", "held"));
    cluster.restart(&[1, 3]);
    let outcomes = publisher.outcomes();
    assert_eq!(
        outcomes.len(),
        1,
        "the publish has its outcome: {outcomes:?}"
    );
    // A nack is valid too, but a confirmed message must be stored.
    let confirmed = outcomes.iter().filter(|(_, confirmed)| *confirmed).count();
    expect_soon("the message", &true, || {
        cluster.channel(1).ready("cluster.0") >= confirmed as u64
    });
}

#[test]
fn a_new_cluster_tolerates_a_node_failure_as_soon_as_it_is_ready() {
    let mut cluster = TestCluster::start();
    cluster.kill(1);
    declare_all(&cluster.channel(2));
}

#[test]
fn a_restart_of_all_nodes_keeps_all_messages() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let publisher = cluster.channel(2);
    publisher.confirm_select();
    assert_eq!(publish_all(&publisher, "kept ", 80).len(), 80);
    cluster.terminate();
    cluster.restart(&[1, 2, 3]);
    expect_equal_counts(&cluster, 80);
}

#[test]
fn all_nodes_come_back_at_other_addresses_and_find_each_other() {
    let mut cluster = TestCluster::start();
    declare_all(&cluster.channel(1));
    let publisher = cluster.channel(2);
    publisher.confirm_select();
    assert_eq!(publish_all(&publisher, "kept ", 80).len(), 80);
    cluster.terminate();
    cluster.restart_at_new_addresses();
    expect_equal_counts(&cluster, 80);
    // The nodes' new addresses are stored, so that a single node can move too.
    let http = cluster.http(2);
    let listed = || {
        let nodes = http.get("/api/cluster/nodes");
        let nodes = nodes.as_array().cloned().unwrap_or_default();
        let addresses = nodes.iter().filter_map(|node| node["address"].as_str());
        addresses.map(str::to_owned).collect::<Vec<_>>()
    };
    let wanted: Vec<String> = (1..=NODES)
        .map(|node| cluster.address(node).to_string())
        .collect();
    expect_soon("where the nodes are", &wanted, listed);
}
