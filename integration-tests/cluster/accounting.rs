//! The balance of a queue and the default dead-letter queue, seen from nodes that do not lead it.

use integration_tests::{QueueSpec, expect_soon};
use serde_json::json;

use crate::local_cluster::{Trio, name_of, others};

const DEFAULT_QUEUE: &str = "sluicemq.dead-letters";

/// Returns a cluster whose queue `work` gives its two messages up at their first counted requeue,
/// and the leader of that queue.
fn start_without_retries(settings: &[&str]) -> (Trio, u64) {
    let trio = Trio::of_nodes(3, settings);
    let channel = trio.channel(1);
    channel.declare(&QueueSpec::quorum("work").argument("x-delivery-limit", 0));
    channel.put_all("work", ["a", "b"]);
    let leader = trio.leader("work", 1);
    (trio, leader)
}

#[test]
fn every_node_shows_the_balance_and_the_dead_letter_outlives_the_leader() {
    let (mut trio, leader) = start_without_retries(&[]);
    let [follower, _] = others(leader);
    let worker = trio.channel(follower);
    worker.requeue(&worker.get_soon("work"));
    let wanted = json!({"entered": 2, "present": 1, "removed": {"default_dead_letter_queue": 1}});
    for node in 1..=3 {
        expect_soon("the balance", &wanted, || {
            trio.http(node).ok("GET", "/api/queues/%2F/work", None)["message_balance"].take()
        });
    }
    trio.kill(leader);
    assert_eq!(trio.channel(follower).get_soon(DEFAULT_QUEUE).text(), "a");
}

#[test]
fn a_stop_and_a_drain_of_the_consumers_node_use_up_no_delivery_limit() {
    let (mut trio, leader) = start_without_retries(&[]);
    let [stopped, drained] = others(leader);
    let hold_both = |trio: &Trio, node| {
        let worker = trio.channel(node);
        let texts = [(); 2].map(|()| worker.get_soon("work").text());
        assert_eq!(texts, ["a", "b"]);
        worker
    };
    let _worker = hold_both(&trio, stopped);
    trio.stop_and_start(stopped);
    trio.channel(leader).expect_ready("work", 2);

    let worker = hold_both(&trio, drained);
    let path = format!("/api/nodes/{}/actions", name_of(drained));
    let drain = json!({"action": "drain"});
    trio.http(drained).ok("POST", &path, Some(&drain));
    assert_eq!(worker.expect_close().code, 320);
    trio.channel(leader).expect_ready("work", 2);
}

#[test]
fn a_blocked_worker_on_a_follower_uses_up_no_delivery_limit() {
    let (trio, leader) = start_without_retries(&["flow.hold_timeout=200ms"]);
    let control = trio.channel(leader);
    control.declare(&QueueSpec::quorum("full").argument("x-capacity-messages", 1));
    control.put_all("full", ["x", "y"]);
    for node in others(leader) {
        let worker = trio.channel(node);
        worker.get_soon("work");
        worker.put("full", "result");
        assert_eq!(worker.expect_close().code, 406);
        control.expect_ready("work", 2);
    }
}
