//! A node with a slow disk or slow links hands over its leaderships and is reported.

use std::time::Duration;

use integration_tests::{Publication, QueueSpec, expect_after, say};

use crate::host::Machines;
use crate::local_cluster::{Trio, others};

const QUEUE: &str = "q";
/// A node is slow after 10 seconds, and retries a failed transfer every 10 seconds.
const HANDED_OVER_AFTER: Duration = Duration::from_secs(30);
const RECOVERED_AFTER: Duration = Duration::from_secs(40);

/// Declares the queue and returns its leader.
fn declare(trio: &Trio) -> u64 {
    trio.channel(1).declare(&QueueSpec::quorum(QUEUE));
    trio.expect_led([QUEUE.to_owned()].into_iter());
    trio.leader(QUEUE, 1)
}

/// Publishes until `holds`, because a disk is measured only while it is written to.
#[track_caller]
fn publish_until(trio: &Trio, node: u64, delay: Duration, what: &str, holds: impl Fn() -> bool) {
    let channel = trio.channel(node);
    expect_after(delay, what, &true, || {
        channel.publish_confirmed(&Publication::to_queue(QUEUE, "message")) && holds()
    });
}

/// Returns the node and the cause of each `node-slow` problem.
fn slow_nodes(trio: &Trio, asked: u64) -> Vec<String> {
    let list = trio.http(asked).ok("GET", "/api/problems", None);
    let items = list["items"].as_array().into_iter().flatten();
    items
        .filter(|item| item["kind"] == "node-slow")
        .map(|item| format!("{} {}", item["object"]["name"], item["cause"]))
        .collect()
}

/// Waits until another node leads the queue, and only `slow` is reported, with this cause.
#[track_caller]
fn expect_handover(trio: &Trio, slow: u64, cause: &str) {
    let ([healthy, _], name) = (others(slow), format!("rabbit-{slow}@"));
    let (http, path) = (trio.http(healthy), format!("/api/queues/%2F/{QUEUE}"));
    publish_until(trio, healthy, HANDED_OVER_AFTER, "another leader", || {
        let queue = http.ok("GET", &path, None);
        let leader = queue["leader"].as_str();
        leader.is_some_and(|leader| !leader.starts_with(&name))
    });
    publish_until(trio, healthy, HANDED_OVER_AFTER, "the problem", || {
        let found = slow_nodes(trio, healthy);
        found.len() == 1 && found[0].contains(&name) && found[0].contains(cause)
    });
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_and_is_a_problem_until_it_recovers() {
    let machines = match Machines::with_slow_disks() {
        Ok(machines) => machines,
        Err(why) => return say(&format!("SKIPPED: {why}")),
    };
    let Some(trio) = Trio::in_own_network_with(machines, &[]) else {
        return;
    };
    let slow = declare(&trio);
    let slowed = trio.machines.slow_disk(trio.node(slow), 300);
    expect_handover(&trio, slow, "disk syncs");
    drop(slowed);
    publish_until(&trio, slow, RECOVERED_AFTER, "no problem", || {
        slow_nodes(&trio, slow).is_empty()
    });
}

#[test]
fn a_leader_with_slow_links_hands_over_and_is_a_problem() {
    let (trio, proxies) = Trio::behind_proxies();
    let slow = declare(&trio);
    proxies[slow as usize - 1].set_delay_ms(250);
    expect_handover(&trio, slow, "round trips");
}
