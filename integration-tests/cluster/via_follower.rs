//! Cases where the link between a client's node and the queue's leader could change the result. The
//! conformance tests cover most others, because they also run through a follower.

use integration_tests::request::queue_delete_if_empty;
use integration_tests::stream::start_reading;
use integration_tests::wire::Method;
use integration_tests::{
    Channel, ConsumerSpec, Properties, Publication, QueueSpec, expect_soon, print_note,
};
use serde_json::json;

use crate::host::Machines;
use crate::local_cluster::{TestCluster, name_of, others};

/// A channel on the leader of a new queue, and one on a follower.
fn leader_and_follower(cluster: &TestCluster, queue: &str) -> (Channel, Channel) {
    cluster.channel(1).declare(&QueueSpec::quorum(queue));
    let leader = cluster.leader(queue, 1);
    (cluster.channel(leader), cluster.channel(others(leader)[0]))
}

#[test]
fn deliveries_in_flight_to_a_cancelled_consumer_are_not_lost() {
    const MESSAGES: u64 = 5_000;
    let cluster = TestCluster::start();
    let (leading, following) = leader_and_follower(&cluster, "q");
    leading.publish_at_once(&vec![
        Publication::to_queue("q", [0; 1_000]);
        MESSAGES as usize
    ]);
    leading.expect_ready("q", MESSAGES);
    let tag = following.consume(&ConsumerSpec::of("q").no_ack());
    following.cancel(&tag);
    following.expect_deliveries((MESSAGES - following.ready("q")) as usize);
}

/// Messages that overtook the consumer's delivery watermark would wait, and so be ordered by priority.
#[test]
fn a_new_consumer_of_a_busy_group_gets_messages_in_publish_order() {
    let machines = match Machines::with_slow_disks() {
        Ok(machines) => machines,
        Err(why) => return print_note(&format!("SKIPPED: {why}")),
    };
    let cluster = TestCluster::of_nodes(3, &["quorum.groups=1"]);
    let (leading, following) = leader_and_follower(&cluster, "q0");
    let queues = Vec::from_iter((0..24).map(|number| format!("q{number}")));
    for queue in &queues {
        leading.declare(&QueueSpec::quorum(queue));
    }
    // A new leader delivers nothing until it has its lease.
    leading.put_all("q0", ["first"]);
    assert_eq!(leading.get_soon("q0").text(), "first");
    let _slowed = machines.slow_disk(cluster.node(cluster.leader("q0", 1)), 100);
    for round in queues.chunks(6) {
        // The watermarks of the first queues are still in flight when the last one gets its consumer.
        for queue in round {
            following.consume(&ConsumerSpec::of(queue).no_ack());
        }
        following.publish_at_once(&[("low", 0), ("high", 9)].map(|(text, priority)| {
            Publication::to_queue(&round[5], text).with(Properties {
                priority: Some(priority),
                ..Properties::persistent()
            })
        }));
        assert_eq!(following.expect_texts(2), ["low", "high"]);
    }
}

#[test]
fn nothing_is_confirmed_into_a_queue_that_another_node_deletes_for_being_empty() {
    let cluster = TestCluster::start();
    for round in 0..30 {
        let queue = format!("q{round}");
        let (leading, following) = (cluster.channel(1), cluster.channel(2));
        // A classic queue confirms faster than the deletion is committed.
        leading.declare(&QueueSpec::durable(&queue));
        leading.confirm_select();
        following.send(&queue_delete_if_empty(&queue));
        // Vary the delay, so that some publishes arrive between the check for messages and the
        // deletion.
        (0..round % 6).for_each(|_| leading.sync());
        let is_confirmed =
            leading.publish_confirmed(&Publication::to_queue(&queue, "m").mandatory());
        let deleted = following.connection().wait_within(
            1,
            &["queue.delete-ok"],
            integration_tests::connection::TIMEOUT,
        );
        if is_confirmed && deleted.is_ok() {
            leading.expect_return();
        }
    }
}

#[test]
fn the_tag_of_a_consumer_whose_queue_was_deleted_is_free_on_any_node() {
    let cluster = TestCluster::start();
    let (leading, following) = leader_and_follower(&cluster, "q");
    for _ in 0..2 {
        leading.declare(&QueueSpec::quorum("q"));
        let tags =
            [&leading, &following].map(|channel| channel.consume(&ConsumerSpec::of("q").tag("t")));
        leading.delete("q");
        assert_eq!([&leading, &following].map(Channel::expect_cancel), tags);
    }
}

#[test]
fn an_ack_in_an_open_transaction_outlives_the_leader() {
    let cluster = TestCluster::start();
    let (leading, following) = leader_and_follower(&cluster, "q");
    leading.put("q", "m");
    following.call(&Method::new("tx.select", vec![]));
    following.ack(&following.get_soon("q"));
    following.sync();
    cluster.move_leader("q", others(cluster.leader("q", 1))[1], 1);
    assert!(leading.get("q").is_none());
    following.call(&Method::new("tx.commit", vec![]));
    following.close();
    assert!(leading.get("q").is_none());
}

#[test]
fn messages_are_browsed_and_moved_through_any_node() {
    let cluster = TestCluster::start();
    let (leading, following) = leader_and_follower(&cluster, "q");
    leading.declare(&QueueSpec::durable("target"));
    leading.put_all("q", ["held", "a", "b"]);
    following.prefetch(1);
    following.consume(&ConsumerSpec::of("q").tag("worker"));
    following.expect_delivery();
    let http = cluster.http(others(cluster.leader("q", 1))[1]);
    let report = http.post(
        "/api/queues/%2F/q/move",
        &json!({"to": {"queue": "target"}}),
    );
    assert_eq!((report["moved"].as_u64(), leading.ready("q")), (Some(2), 0));
    let shown = |path| http.get(&format!("/api/queues/%2F/{path}"));
    assert_eq!(shown("target/peek").as_array().map(Vec::len), Some(2));
    assert!(shown("q/unacked").to_string().contains("worker"));
}

#[test]
fn a_redrive_keeps_its_filter_and_its_priorities_across_a_change_of_leader() {
    let cluster = TestCluster::start();
    let (leading, _) = leader_and_follower(&cluster, "dead");
    leading.declare(&QueueSpec::durable("target"));
    for (text, priority, kind) in [
        ("a", 1, "bill"),
        ("b", 9, "news"),
        ("c", 5, "bill"),
        ("d", 7, "bill"),
    ] {
        let properties = Properties {
            kind: Some(kind.to_owned()),
            ..Properties::persistent().priority(priority)
        };
        assert!(leading.publish_confirmed(&Publication::to_queue("dead", text).with(properties)));
    }
    let followers = others(cluster.leader("dead", 1));
    let (http, path) = (cluster.http(followers[0]), "/api/queues/%2F/dead/redrive");
    let mut request = json!({"to": {"queue": "target"}, "filter": {"type": "bill"}, "limit": 1});
    // The filter is refused until the new cluster has enabled its features.
    let peek = "/api/queues/%2F/dead/peek?type=bill";
    expect_soon("its status", &200, || http.status(peek));
    let first = http.post(path, &request);
    cluster.move_leader("dead", followers[1], 1);
    expect_soon("the leader", &followers[1], || {
        cluster.leader("dead", followers[0])
    });
    expect_soon("its status", &200, || http.status(peek));
    request["cursor"] = first["cursor"].clone();
    request["limit"] = json!(10);
    assert_eq!(http.post(path, &request)["moved"], 2);
    assert_eq!(leading.take_all("target"), ["d", "c", "a"]);
}

#[test]
fn a_move_and_a_discard_wait_for_a_new_leader_to_learn_what_the_clients_hold() {
    let cluster = TestCluster::start();
    let (leading, _) = leader_and_follower(&cluster, "q");
    leading.declare(&QueueSpec::durable("target"));
    leading.put_all("q", ["a", "b", "c"]);
    let first = cluster.leader("q", 1);
    let [second, silent] = others(first);
    let requests = [
        (second, "discard", json!({"limit": 1}), "discarded", 1),
        (
            first,
            "move",
            json!({"to": {"queue": "target"}}),
            "moved",
            2,
        ),
    ];
    for (next, action, request, key, count) in requests {
        let (http, path) = (cluster.http(next), format!("/api/queues/%2F/q/{action}"));
        // Each new leader waits a second for this node.
        cluster.node(silent).pause();
        cluster.move_leader("q", next, next);
        expect_soon("the leader", &next, || cluster.leader("q", next));
        expect_soon("its status", &200, || http.status("/api/queues/%2F/q/peek"));
        assert_eq!(http.post(&path, &request)[key], count);
        cluster.node(silent).resume();
    }
}

#[test]
fn large_deliveries_wait_for_the_memory_of_their_consumers_node() {
    const CONSUMERS: u64 = 12;
    let cluster = TestCluster::of_nodes(3, &["memory.high_watermark=256MiB"]);
    let home = cluster.channel(1);
    home.confirm_select();
    for (queue, count, bytes) in [("large", CONSUMERS, 8_000_000), ("small", 100, 1_000)] {
        home.declare(&QueueSpec::durable(queue));
        let message = Publication::to_queue(queue, vec![7; bytes]);
        (0..count).for_each(|_| assert!(home.publish_confirmed(&message)));
    }
    // Under a disk alarm, unread deliveries stay in memory.
    let (http, limits) = (
        cluster.http(2),
        format!("/api/nodes/{}/alarm-limits", name_of(2)),
    );
    http.put(&limits, &json!({"disk_alarm": true}));
    let consume = |queue| start_reading(cluster.channel(2), 1, &ConsumerSpec::of(queue));
    let consumers = Vec::from_iter((0..CONSUMERS).map(|_| consume("large")));
    let small = consume("small");
    for _ in 0..100 {
        small.ack(&small.expect_deliveries(1)[0]);
    }
    assert!(home.ready("large") >= CONSUMERS / 2);

    http.put(&limits, &json!({"disk_alarm": false}));
    home.expect_ready("large", 0);
    for consumer in consumers {
        assert_eq!(consumer.expect_deliveries(1)[0].body.len(), 8_000_000);
    }
}

#[test]
#[ignore = "writes 130 MiB on three nodes; run by the step cluster of --full"]
fn a_message_above_128_mib_is_delivered_through_a_follower() {
    const BYTES: usize = 130 << 20;
    let cluster = TestCluster::of_nodes(3, &["limits.max_message_size=512MiB"]);
    let (_, follower) = leader_and_follower(&cluster, "large");
    follower.confirm_select();
    assert!(follower.publish_confirmed(&Publication::to_queue("large", vec![7; BYTES])));
    let got = follower.get_soon("large");
    assert_eq!(got.body.len(), BYTES);
    follower.requeue(&got);
    follower.consume(&ConsumerSpec::of("large"));
    assert_eq!(follower.expect_delivery().body.len(), BYTES);
    follower.sync();
}
