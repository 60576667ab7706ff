//! A node with a slow disk or slow links hands over its leaderships and is reported.

use std::time::Duration;

use integration_tests::{Properties, Publication, QueueSpec, expect_after, print_note};

use crate::host::Machines;
use crate::local_cluster::{TestCluster, others};

const QUEUE: &str = "q";
/// A node is slow after 10 seconds, and retries a failed transfer every 10 seconds.
const HANDED_OVER_AFTER: Duration = Duration::from_secs(30);
const RECOVERED_AFTER: Duration = Duration::from_secs(40);

/// Declares the queue and returns its leader.
fn declare(cluster: &TestCluster) -> u64 {
    cluster.channel(1).declare(&QueueSpec::quorum(QUEUE));
    cluster.expect_led([QUEUE.to_owned()].into_iter());
    cluster.leader(QUEUE, 1)
}

/// Publishes until `holds`, because a disk is measured only while it is written to.
#[track_caller]
fn publish_until(
    cluster: &TestCluster,
    node: u64,
    delay: Duration,
    what: &str,
    holds: impl Fn() -> bool,
) {
    let channel = cluster.channel(node);
    expect_after(delay, what, &true, || {
        channel.publish_confirmed(
            &Publication::to_queue(QUEUE, "message").with(Properties::persistent()),
        ) && holds()
    });
}

/// Returns the node and the cause of each `node-slow` problem.
fn slow_nodes(cluster: &TestCluster, asked: u64) -> Vec<String> {
    let problems = cluster.http(asked).problems("node-slow");
    problems
        .iter()
        .map(|item| format!("{} {}", item["object"]["name"], item["cause"]))
        .collect()
}

/// Waits until another node leads the queue, and only `slow` is reported, with this cause.
#[track_caller]
fn expect_handover(cluster: &TestCluster, slow: u64, cause: &str) {
    let ([healthy, _], name) = (others(slow), format!("rabbit-{slow}@"));
    let (http, path) = (cluster.http(healthy), format!("/api/queues/%2F/{QUEUE}"));
    publish_until(
        cluster,
        healthy,
        HANDED_OVER_AFTER,
        "another leader",
        || {
            let queue = http.get(&path);
            let leader = queue["leader"].as_str();
            leader.is_some_and(|leader| !leader.starts_with(&name))
        },
    );
    publish_until(cluster, healthy, HANDED_OVER_AFTER, "the problem", || {
        let found = slow_nodes(cluster, healthy);
        found.len() == 1 && found[0].contains(&name) && found[0].contains(cause)
    });
}

#[test]
fn a_leader_with_a_slow_disk_transfers_leadership_and_is_a_problem_until_it_recovers() {
    let machines = match Machines::with_slow_disks() {
        Ok(machines) => machines,
        Err(why) => return print_note(&format!("SKIPPED: {why}")),
    };
    let Some(cluster) = TestCluster::in_own_network_with(machines, &[]) else {
        return;
    };
    let slow = declare(&cluster);
    let slowed = cluster.machines.slow_disk(cluster.node(slow), 300);
    expect_handover(&cluster, slow, "disk syncs");
    drop(slowed);
    publish_until(&cluster, slow, RECOVERED_AFTER, "no problem", || {
        slow_nodes(&cluster, slow).is_empty()
    });
}

#[test]
fn a_saturated_disk_is_a_problem_and_explains_its_queues() {
    let machines = match Machines::with_slow_disks() {
        Ok(machines) => machines,
        Err(why) => return print_note(&format!("SKIPPED: {why}")),
    };
    let Some(cluster) = TestCluster::in_own_network_with(machines, &[]) else {
        return;
    };
    cluster.channel(1).declare(&QueueSpec::durable(QUEUE));
    let _slowed = cluster.machines.slow_disk(cluster.node(1), 1_500);
    let http = cluster.http(2);
    publish_until(&cluster, 1, HANDED_OVER_AFTER, "the diagnosis", || {
        let why = http.get(&format!("/api/queues/%2F/{QUEUE}/why"));
        why["text"].to_string().contains("is saturated")
            && !http.problems("disk-saturated").is_empty()
    });
}

#[test]
fn a_leader_with_slow_links_transfers_leadership_and_is_a_problem() {
    let (cluster, proxies) = TestCluster::behind_proxies();
    let slow = declare(&cluster);
    proxies[slow as usize - 1].set_delay_ms(250);
    expect_handover(&cluster, slow, "round trips");
}
