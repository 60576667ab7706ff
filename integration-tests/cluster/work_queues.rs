//! Work queues across crashes, failovers, journal flushes and snapshots, on one node and on three.

use std::time::{SystemTime, UNIX_EPOCH};

use integration_tests::request::queue_declare;
use integration_tests::{
    BrokerProcess, Channel, ConsumerSpec, ExchangeSpec, Method, Properties, Publication, QueueSpec,
    expect_soon,
};
use serde_json::json;

use crate::backup::Archive;
use crate::local_cluster::{NODES, SMALL, TestCluster, others};

const HOUR_MS: i64 = 3_600_000;
const KEY: &str = "x-deduplication-header";
const TIME: &str = "x-opt-delivery-time";

fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.expect("the clock is set").as_millis() as i64
}

fn confirming(channel: Channel) -> Channel {
    channel.confirm_select();
    channel
}

fn keyed(queue: &str, key: &str, text: &str) -> Publication {
    Publication::to_queue(queue, text).with(Properties::persistent().header(KEY, key))
}

/// The first letter of the text is the group.
fn grouped(queue: &str, text: &str) -> Publication {
    Publication::to_queue(queue, text).with(Properties::persistent().header("group", &text[..1]))
}

fn scheduled(queue: &str, text: &str, due_ms: i64) -> Publication {
    Publication::to_queue(queue, text).with(
        Properties::persistent()
            .header(TIME, due_ms)
            .header(KEY, text),
    )
}

/// Publishes until the message is confirmed, as a publisher does during a failover.
fn send(channel: &Channel, publication: &Publication) {
    expect_soon("the publish is confirmed", &true, || {
        channel.publish_confirmed(publication)
    });
}

/// Declares one queue of this type for each feature, and gives it state that a start has to restore.
fn prepare(channel: &Channel, spec: fn(&str) -> QueueSpec) {
    channel.declare(&spec("times"));
    channel.declare(
        &spec("keys")
            .argument("x-message-deduplication", true)
            .argument("x-deduplication-window", HOUR_MS),
    );
    channel.declare(&spec("groups").argument("x-group-header", "group"));
    send(channel, &scheduled("times", "never", now_ms() + HOUR_MS));
    send(
        channel,
        &Publication::to_queue("times", "now").with(Properties::persistent()),
    );
    send(channel, &keyed("keys", "gone", "consumed"));
    assert_eq!(channel.take_all("keys"), ["consumed"]);
    send(channel, &keyed("keys", "live", "original"));
    send(channel, &keyed("keys", "live", "duplicate"));
    for text in ["a1", "a2", "b1"] {
        send(channel, &grouped("groups", text));
    }
}

fn expect_restored(channel: &Channel) {
    send(channel, &keyed("keys", "gone", "remembered"));
    send(channel, &keyed("keys", "live", "held"));
    send(channel, &keyed("keys", "new", "new"));
    channel.expect_ready("keys", 2);
    assert_eq!(channel.take_soon("keys", 2), ["new", "original"]);
    assert_eq!(channel.get_soon("times").text(), "now");
    assert!(channel.get("times").is_none());
    let mut offers = [(); 2].map(|()| channel.get_soon("groups").text());
    offers.sort();
    assert_eq!(offers, ["a1", "b1"]);
    assert!(channel.get("groups").is_none());
}

/// Passes more through the journal than it holds, so that all earlier records are flushed.
fn flush_journal(channel: &Channel, spec: fn(&str) -> QueueSpec) {
    channel.declare(&spec("filler").argument("x-max-length", 1));
    let filler =
        Publication::to_queue("filler", "f".repeat(100_000)).with(Properties::persistent());
    (0..80).for_each(|_| send(channel, &filler));
}

#[test]
fn a_standalone_node_restores_work_queues_from_its_journal_and_checkpoints() {
    for (spec, flushes) in [
        (QueueSpec::quorum as fn(&str) -> QueueSpec, 0),
        (QueueSpec::quorum, 2),
        (QueueSpec::durable, 1),
    ] {
        let mut broker = BrokerProcess::start_with(&SMALL);
        prepare(&confirming(broker.channel()), spec);
        for round in 0..flushes.max(1) {
            if round < flushes {
                let channel = confirming(broker.channel());
                // Its checkpoint is then written again.
                send(&channel, &keyed("keys", "live", "duplicate"));
                flush_journal(&channel, spec);
            }
            broker.kill9();
            broker.restart();
        }
        expect_restored(&confirming(broker.channel()));
    }
}

#[test]
fn a_member_rebuilt_from_a_snapshot_keeps_work_queue_state_after_a_crash() {
    let mut cluster = TestCluster::of_nodes(NODES, &SMALL);
    let names = || ["times", "keys", "groups"].into_iter().map(str::to_owned);
    let channel = confirming(cluster.channel(1));
    prepare(&channel, QueueSpec::quorum);
    cluster.expect_voters(names());
    cluster.lose_disk(3);
    flush_journal(&channel, QueueSpec::quorum);
    cluster.restart(&[3]);
    cluster.expect_voters(names());
    cluster.kill(3);
    cluster.restart(&[3]);
    cluster.expect_voters(names());
    names().for_each(|name| cluster.move_leader(&name, 3, 1));
    expect_restored(&confirming(cluster.channel(3)));
}

#[test]
fn a_key_outlives_its_segment_file_unless_its_message_was_discarded() {
    let mut broker = BrokerProcess::start_with(&SMALL);
    let channel = confirming(broker.channel());
    channel.declare(
        &QueueSpec::quorum("q")
            .argument("x-message-deduplication", true)
            .argument("x-deduplication-window", HOUR_MS),
    );
    for key in ["consumed", "discarded"] {
        send(&channel, &keyed("q", key, key));
    }
    flush_journal(&channel, QueueSpec::quorum);
    let is_stored = || {
        let files = std::fs::read_dir(broker.data_dir().join("segments")).expect("It exists.");
        let mut contents = files.filter_map(|file| std::fs::read(file.ok()?.path()).ok());
        contents.any(|bytes| bytes.windows(8).any(|text| text == b"consumed"))
    };
    expect_soon("a segment file has the messages", &true, is_stored);
    broker.http().post(
        "/api/queues/%2F/q/discard",
        &json!({"filter": {"deduplication_key": "discarded"}}),
    );
    assert_eq!(channel.take_all("q"), ["consumed"]);
    expect_soon("a segment file has the messages", &false, is_stored);
    broker.kill9();
    broker.restart();

    let channel = confirming(broker.channel());
    for key in ["consumed", "discarded"] {
        send(&channel, &keyed("q", key, key));
    }
    assert_eq!(channel.take_all("q"), ["discarded"]);
}

#[test]
fn an_update_keeps_its_place_and_a_replaced_delivery_stays_removed_after_a_crash() {
    let mut broker = BrokerProcess::start_with(&SMALL);
    let channel = confirming(broker.channel());
    channel.declare(
        &QueueSpec::quorum("q")
            .argument("x-message-deduplication", true)
            .argument("x-deduplication-keep", "update"),
    );
    send(&channel, &keyed("q", "a", "a1"));
    assert_eq!(channel.get_soon("q").text(), "a1");
    for text in ["b1", "a2", "b2", "c1"] {
        send(&channel, &keyed("q", &text[..1], text));
    }
    flush_journal(&channel, QueueSpec::quorum);
    broker.kill9();
    broker.restart();
    assert_eq!(broker.channel().take_all("q"), ["b2", "a2", "c1"]);
}

#[test]
fn a_scheduled_message_fails_if_empty_and_is_ready_as_a_dead_letter() {
    let broker = BrokerProcess::start();
    let channel = confirming(broker.channel());
    channel.declare(&QueueSpec::durable("failed"));
    channel.declare(
        &QueueSpec::durable("q")
            .argument("x-max-length", 1)
            .argument("x-dead-letter-exchange", "")
            .argument("x-dead-letter-routing-key", "failed"),
    );
    for text in ["dropped", "kept"] {
        send(&channel, &scheduled("q", text, now_ms() + HOUR_MS));
    }
    assert_eq!(channel.get_soon("failed").text(), "dropped");
    let path = "/api/queues/%2F/q?if-empty=true";
    assert_eq!(broker.http().send("DELETE", path, None).status, 400);
}

#[test]
fn a_backup_restores_work_queue_state() {
    let mut broker = BrokerProcess::start_with(&SMALL);
    let channel = confirming(broker.channel());
    prepare(&channel, QueueSpec::quorum);
    flush_journal(&channel, QueueSpec::quorum);
    let archive = Archive::new();
    archive.save(&broker);
    broker.kill9();
    broker.empty_disk();
    archive.restore(&broker, &[]);
    broker.restart();
    expect_restored(&confirming(broker.channel()));
}

#[test]
fn work_queue_state_survives_a_failover() {
    let mut cluster = TestCluster::start();
    prepare(&confirming(cluster.channel(1)), QueueSpec::quorum);
    let names = || ["times", "keys", "groups"].into_iter().map(str::to_owned);
    cluster.expect_voters(names());
    cluster.expect_equal_members(names());
    let leader = cluster.leader("keys", 1);
    let [near, _] = others(leader);
    expect_soon(
        "a follower shows the counts",
        &json!({"keys": 2, "dropped": 1, "replaced": 0}),
        || cluster.http(near).get("/api/queues/%2F/keys")["deduplication"].clone(),
    );
    cluster.kill(leader);
    expect_restored(&confirming(cluster.channel(near)));
}

#[test]
fn serving_a_late_group_does_not_flag_the_backlog_after_a_failover() {
    const BACKLOG: usize = 4_000;
    let mut cluster = TestCluster::start();
    let channel = confirming(cluster.channel(1));
    channel.declare(&QueueSpec::quorum("q").argument("x-group-header", "group"));
    cluster.expect_voters(["q".to_owned()].into_iter());
    for _ in 0..BACKLOG / 10 {
        channel.publish_at_once(&vec![grouped("q", "a"); 10]);
        assert!(channel.outcomes().iter().all(|(_, is_acked)| *is_acked));
    }
    send(&channel, &grouped("q", "b"));
    let leader = cluster.leader("q", 1);
    let consumer = cluster.channel(leader);
    consumer.consume(&ConsumerSpec::of("q"));
    assert_eq!(consumer.expect_texts(2), ["a", "b"]);
    let [near, _] = others(leader);
    let why = cluster.http(near).get("/api/queues/%2F/q/why");
    assert_eq!(why["verdict"], "groups_blocked", "{why}");
    let groups = cluster.http(near).get("/api/queues/%2F/q/groups");
    assert_eq!(
        (&groups[0]["key"], &groups[0]["messages_ready"]),
        (&json!("a"), &json!(BACKLOG - 1))
    );

    cluster.kill(leader);
    let channel = cluster.channel(near);
    let mut offers = [(); 2].map(|()| channel.get_soon("q"));
    offers.sort_by_key(|delivery| delivery.text());
    assert!(offers[0].redelivered && offers[1].redelivered);
    let last = cluster.http(near).get(&format!(
        "/api/queues/%2F/q/peek?offset={}&count=1",
        BACKLOG / 2
    ));
    assert_eq!(last[0]["acquired_count"], 0, "{last}");
}

/// Discards from `q` by key. A new leader answers 503 until it knows what consumers hold.
fn expect_one_discarded(cluster: &TestCluster, node: u64, key: &str) {
    let (http, request) = (
        cluster.http(node),
        json!({"filter": {"deduplication_key": key}}),
    );
    expect_soon("whether the leader takes the discard", &true, || {
        let answer = http.send("POST", "/api/queues/%2F/q/discard", Some(&request));
        if answer.status == 503 {
            return false;
        }
        let report = answer.expect_status(200).json();
        assert_eq!(
            (&report["examined"], &report["discarded"]),
            (&json!(1), &json!(1))
        );
        true
    });
}

#[test]
fn a_discard_by_key_finds_a_message_that_was_confirmed_during_a_failover() {
    let cluster = TestCluster::start();
    cluster
        .channel(1)
        .declare(&QueueSpec::quorum("q").argument("x-message-deduplication", true));
    cluster.expect_voters(["q".to_owned()].into_iter());
    let leader = cluster.leader("q", 1);
    let [near, _] = others(leader);
    let channel = confirming(cluster.channel(near));
    // The next leader's resync waits a second for the paused node.
    cluster.node(leader).pause();
    send(&channel, &scheduled("q", "cancelled", now_ms() + HOUR_MS));
    expect_one_discarded(&cluster, near, "cancelled");
}

#[test]
fn a_discard_through_a_follower_is_durable_when_it_replies() {
    let mut cluster = TestCluster::start();
    let channel = confirming(cluster.channel(1));
    channel.declare(
        &QueueSpec::quorum("q")
            .argument("x-message-deduplication", true)
            .argument("x-deduplication-window", HOUR_MS),
    );
    cluster.expect_voters(["q".to_owned()].into_iter());
    for text in ["cancelled", "kept"] {
        send(&channel, &scheduled("q", text, now_ms() + HOUR_MS));
    }
    let leader = cluster.leader("q", 1);
    let [near, _] = others(leader);
    expect_one_discarded(&cluster, near, "cancelled");
    cluster.kill(leader);

    let channel = confirming(cluster.channel(near));
    send(&channel, &keyed("q", "kept", "dropped"));
    send(&channel, &keyed("q", "cancelled", "its key is forgotten"));
    assert_eq!(channel.take_soon("q", 1), ["its key is forgotten"]);
    expect_soon("one message is scheduled", &json!(1), || {
        cluster.http(near).get("/api/queues/%2F/q")["messages"].clone()
    });
}

#[test]
fn messages_are_discarded_from_delayed_exchanges_on_every_node() {
    let cluster = TestCluster::start();
    for (name, spec) in [
        (
            "durable",
            ExchangeSpec::durable as fn(&str, &str) -> ExchangeSpec,
        ),
        ("transient", ExchangeSpec::transient),
    ] {
        for node in 1..=NODES {
            let channel = confirming(cluster.channel(node));
            channel.declare_exchange(
                &spec(name, "x-delayed-message").argument("x-delayed-type", "fanout"),
            );
            for shop in ["a", "b"] {
                let properties = Properties::persistent()
                    .header("x-delay", HOUR_MS)
                    .header("shop", shop);
                send(
                    &channel,
                    &Publication::new(name, "", "later").with(properties),
                );
            }
        }
        let path = format!("/api/exchanges/%2F/{name}/delayed");
        let report = cluster.http(2).post(
            &format!("{path}/discard"),
            &json!({"filter": {"headers": {"shop": "a"}}}),
        );
        assert_eq!(report["discarded"], 3, "{report}");
        assert_eq!(cluster.http(3).get(&path).as_array().map(Vec::len), Some(3));
    }
}

#[test]
fn a_retry_loop_and_a_transaction_keep_their_message_despite_its_key() {
    let cluster = TestCluster::start();
    let spec = QueueSpec::quorum("q")
        .argument("x-message-deduplication", true)
        .argument("x-dead-letter-exchange", "");
    cluster.channel(1).declare(&spec);
    cluster.expect_voters(["q".to_owned()].into_iter());
    let [near, _] = others(cluster.leader("q", 1));
    let channel = confirming(cluster.channel(near));
    send(&channel, &keyed("q", "k", "first"));
    channel.discard(&channel.get_soon("q"));

    let worker = cluster.channel(near);
    worker.call(&Method::new("tx.select", vec![]));
    let dead_letter = worker.get_soon("q");
    worker.publish(&keyed("q", "k", "second"));
    worker.ack(&dead_letter);
    worker.call(&Method::new("tx.commit", vec![]));
    assert_eq!(channel.take_soon("q", 1), ["second"]);
}

#[test]
fn bad_settings_are_refused_by_name_and_bad_headers_are_reported() {
    let broker = BrokerProcess::start();
    let bad: [(&str, integration_tests::wire::Value); 3] = [
        ("x-delivery-rate", "fast".into()),
        ("x-group-property", "body".into()),
        ("x-max-unacked", 0.into()),
    ];
    for (name, value) in bad {
        let spec = QueueSpec::quorum("q").argument(name, value);
        let refused = broker.channel().refused(&queue_declare(&spec));
        assert!(
            refused.code == 406 && refused.text.contains(name),
            "{refused:?}"
        );
    }
    let without_effect = [
        ("x-delivery-burst", 5),
        ("x-deduplication-window", 1_000),
        ("x-message-deduplication", 1),
    ];
    for (name, value) in without_effect {
        broker
            .channel()
            .declare(&QueueSpec::quorum(name).argument(name, value));
        let shown = broker.http().get(&format!("/api/queues/%2F/{name}"));
        assert_eq!(shown["unknown_arguments"], json!([name]));
    }
    let redeclared = QueueSpec::quorum("x-delivery-burst").argument("x-group-header", "g");
    broker.channel().declare(&redeclared);
    assert!(broker.stderr_tail().contains("exists without this value"));
    for definition in [json!({"delivery-rate": 0}), json!({"delivery-burst": 1})] {
        let policy = json!({"pattern": "q", "definition": definition});
        let answer = broker
            .http()
            .send("PUT", "/api/policies/%2F/p", Some(&policy));
        let (status, _, reason) = answer.refusal();
        assert!(
            status == 400 && reason.to_string().contains("delivery-"),
            "{reason}"
        );
    }

    let channel = confirming(broker.channel());
    channel.declare(&QueueSpec::quorum("q"));
    send(
        &channel,
        &Publication::to_queue("q", "at once")
            .with(Properties::persistent().header(TIME, "tomorrow")),
    );
    assert_eq!(channel.take_all("q"), ["at once"]);
    assert_eq!(
        broker.metric("sluicemq_incidents_total{kind=\"invalid-header\""),
        1
    );
}

#[test]
fn the_slower_rate_wins_with_its_period_and_why_names_it() {
    let broker = BrokerProcess::start();
    let channel = confirming(broker.channel());
    channel.declare(&QueueSpec::quorum("q").argument("x-delivery-rate", 1));
    broker.http().add_policy(
        "q",
        &json!({"delivery-rate": 2, "delivery-rate-period": 2 * HOUR_MS}),
    );
    channel.put_all("q", ["a", "b", "c"]);
    channel.expect_ready("q", 3);
    channel.consume(&ConsumerSpec::of("q"));
    channel.ack(&channel.expect_delivery());
    let why = broker.http().get("/api/queues/%2F/q/why");
    assert_eq!(why["verdict"], "delivery_rate", "{why}");
    assert!(why["text"].to_string().contains("enough for 2 h"), "{why}");
    broker.http().remove_policy("q");
    assert_eq!(channel.expect_texts(2), ["b", "c"]);
}

#[test]
fn every_node_accepts_arguments_without_effect_over_http_and_in_imports() {
    let cluster = TestCluster::start();
    let name = "x-message-deduplication";
    let queue = json!({"name": "imported", "vhost": "/", "durable": true, "auto_delete": false,
        "arguments": {name: "true"}});
    expect_soon("the cluster accepts the queue", &201, || {
        cluster
            .http(1)
            .send("PUT", "/api/queues/%2F/put", Some(&queue))
            .status
    });
    let definitions = json!({"queues": [queue]});
    let answer = cluster
        .http(2)
        .send("POST", "/api/definitions", Some(&definitions));
    assert!(answer.status < 300, "{}", answer.status);
    for node in 1..=NODES {
        for queue in ["put", "imported"] {
            cluster.channel(node).declare(&QueueSpec::durable(queue));
            let shown = cluster.http(node).get(&format!("/api/queues/%2F/{queue}"));
            assert_eq!(shown["unknown_arguments"], json!([name]));
        }
    }
}
