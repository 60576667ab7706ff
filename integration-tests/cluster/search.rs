//! Every node finds a message in each of its states, and says what it has not covered.

use integration_tests::{
    ConsumerSpec, ExchangeSpec, Properties, Publication, QueueSpec, expect_soon,
};
use serde_json::{Value, json};

use crate::classic_queues::sluicectl;
use crate::local_cluster::{NODES, TestCluster, name_of};

const HOUR_MS: i64 = 3_600_000;
const YEAR_2100_MS: i64 = 4_102_444_800_000;

/// Runs all steps of a search for the id `m`, and returns the sorted results as `name: state`.
fn search(cluster: &TestCluster, node: u64) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (mut results, mut cursor) = (Vec::new(), String::new());
    loop {
        let step = cluster
            .http(node)
            .get(&format!("/api/search/%2F?message_id=m{cursor}"));
        for (list, field) in [
            ("messages", "state"),
            ("removals", "reason"),
            ("not_covered", "kind"),
        ] {
            for result in step[list].as_array().expect("The field must be a list.") {
                results.push(format!(
                    "{}: {}",
                    text(&result["name"]),
                    text(&result[field])
                ));
            }
        }
        let Some(next) = step["cursor"].as_str() else {
            results.sort();
            return results;
        };
        cursor = format!("&cursor={next}");
    }
}

#[test]
fn every_node_finds_a_message_in_each_state_and_names_a_silent_node() {
    let cluster = TestCluster::of_nodes(NODES, &["quorum.groups=1"]);
    let channel = cluster.channel(3);
    for spec in [
        QueueSpec::durable("classic"),
        QueueSpec::durable("stream").argument("x-queue-type", "stream"),
        QueueSpec::transient("paused"),
        QueueSpec::quorum("held"),
        QueueSpec::quorum("later"),
        QueueSpec::quorum("rejected"),
        QueueSpec::quorum("group").argument("x-group-header", "group"),
        QueueSpec::quorum("retry")
            .argument("x-delayed-retry-type", "all")
            .argument("x-delayed-retry-min", HOUR_MS),
        QueueSpec::quorum("dying")
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", "missing")
            .argument("x-dead-letter-strategy", "at-least-once"),
    ] {
        channel.declare(&spec);
    }
    cluster
        .http(3)
        .put("/api/queues/%2F/paused/pause", &json!({}));
    channel.confirm_select();
    let send = |exchange: &str, key: &str, properties: Properties| {
        assert!(channel.publish_confirmed(&Publication::new(exchange, key, "x").with(properties)));
    };
    let other = || Properties::persistent().header("group", "a");
    let wanted = || Properties {
        message_id: Some("m".to_owned()),
        ..other()
    };
    send("", "group", other());
    for queue in "classic stream paused held rejected group retry dying".split(' ') {
        send("", queue, wanted());
    }
    send(
        "",
        "later",
        wanted().header("x-opt-delivery-time", YEAR_2100_MS),
    );
    send("amq.direct", "unbound", wanted());
    for (name, spec) in [
        (
            "x-durable",
            ExchangeSpec::durable("x-durable", "x-delayed-message"),
        ),
        (
            "x-transient",
            ExchangeSpec::transient("x-transient", "x-delayed-message"),
        ),
    ] {
        channel.declare_exchange(&spec.argument("x-delayed-type", "direct"));
        send(name, "key", wanted().header("x-delay", HOUR_MS));
    }
    let worker = cluster.channel(2);
    worker.get_soon("group");
    worker.requeue(&worker.get_soon("retry"));
    worker.discard(&worker.get_soon("rejected"));
    worker.discard(&worker.get_soon("dying"));
    worker.consume(&ConsumerSpec::of("held").tag("worker-1"));
    worker.expect_delivery();

    let expected = [
        "amq.direct: unroutable_dropped",
        "classic: ready",
        "dying: dead-lettering",
        "group: blocked",
        "held: unacked",
        "later: scheduled",
        "paused: blocked",
        "rejected: rejected",
        "retry: retrying",
        "stream: retained",
        "x-durable: scheduled",
        "x-transient: scheduled",
    ];
    let expected = Vec::from(expected.map(str::to_owned));
    for node in 1..=NODES {
        expect_soon("the results", &expected, || search(&cluster, node));
    }
    let expect_find = |arguments: &str, code: i32, part: &str| {
        let (exit, printed) = sluicectl(&cluster, &format!("find {arguments}"));
        assert!(
            exit == Some(code) && printed.contains(part),
            "{exit:?}: {printed}"
        );
    };
    expect_find(
        "held --header group=a",
        0,
        "held by consumer 'worker-1' of client '127.0.0.1:",
    );
    expect_find("classic --message-id other", 65, "1 message read");

    cluster.node(3).pause();
    cluster.expect_missed(1);
    let gap = format!(
        "node {} did not respond; check that it runs (its removals and blocked publishers, \
         queue 'classic'",
        name_of(3)
    );
    expect_find("classic --message-id m", 69, &gap);
    cluster.node(3).resume();
}

#[test]
fn every_node_finds_parked_messages_in_memory_and_on_disk() {
    let settings = [
        "quorum.groups=1",
        "flow.park_memory=1KiB",
        "flow.hold_timeout=600s",
    ];
    let cluster = TestCluster::of_nodes(NODES, &settings);
    cluster
        .channel(3)
        .declare(&QueueSpec::durable("full").argument("x-capacity-messages", 1));
    let publisher = cluster.channel(2);
    publisher.put_all("full", ["a", "b"]);
    // The second one exceeds the memory for parked messages.
    for body in ["x".to_owned(), "x".repeat(2_048)] {
        let wanted = Properties {
            message_id: Some("m".to_owned()),
            ..Properties::persistent()
        };
        publisher.publish(&Publication::to_queue("full", body.as_str()).with(wanted));
    }
    let expected = vec!["full: blocked".to_owned(); 2];
    for node in 1..=NODES {
        expect_soon("the results", &expected, || search(&cluster, node));
    }

    let step = cluster.http(1).get("/api/search/%2F?message_id=m&depth=1");
    assert_eq!(step["messages_examined"], 1);
    assert_eq!(step["not_covered"][0]["kind"], "depth");
    let text = step["messages"][0]["text"].as_str().unwrap_or_default();
    let node = format!("on node {};", name_of(2));
    for part in ["by client '127.0.0.1:", node.as_str(), "at its capacity"] {
        assert!(text.contains(part), "{text}");
    }

    // The searches have left both messages to be enqueued.
    let worker = cluster.channel(3);
    worker.purge("full");
    for bytes in [1, 2_048] {
        let delivery = worker.get_soon("full");
        assert_eq!(delivery.body.len(), bytes);
        worker.ack(&delivery);
    }
}
