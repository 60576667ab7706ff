//! A node whose clock is off is reported, does not lead, and makes no message expire or come early.

use std::time::UNIX_EPOCH;

use integration_tests::{
    Channel, ExchangeSpec, Properties, Publication, QueueSpec, expect_soon, print_note,
};

use crate::host::Machines;
use crate::local_cluster::{TestCluster, others};

/// The length of all TTLs, delays and windows. No test takes as long.
const PERIOD_MS: i64 = 120_000;
/// How far a wrong clock is off. The remainder keeps measuring errors out of the reported minutes.
const WRONG_BY_S: i64 = 330;

fn start() -> Option<TestCluster> {
    let machines =
        Machines::with_clocks().inspect_err(|why| print_note(&format!("SKIPPED: {why}")));
    machines.ok().and_then(TestCluster::in_own_network)
}

fn send(channel: &Channel, queue: &str, text: &str, properties: Properties) {
    assert!(channel.publish_confirmed(&Publication::to_queue(queue, text).with(properties)));
}

/// Waits until another node reports this one, and no other, with these words in the cause.
#[track_caller]
fn expect_reported(cluster: &TestCluster, wrong: u64, words: [&str; 2]) {
    let (http, name) = (cluster.http(others(wrong)[0]), format!("rabbit-{wrong}@"));
    expect_soon("the clock is a problem", &true, || {
        let found = http.problems("clock-differs");
        let [problem] = &found[..] else {
            return false;
        };
        let cause = problem["cause"].to_string();
        problem["object"]["name"].to_string().contains(&name)
            && words.iter().all(|word| cause.contains(word))
    });
}

#[track_caller]
fn expect_other_leader(cluster: &TestCluster, queue: &str, wrong: u64) {
    expect_soon("another node leads", &true, || {
        cluster.leader(queue, others(wrong)[0]) != wrong
    });
}

#[test]
fn messages_from_a_node_whose_clock_is_behind_keep_their_ttls_and_delays() {
    let Some(cluster) = start() else { return };
    let (wrong, channel) = (3, cluster.channel(1));
    channel.declare(&QueueSpec::quorum("expiration"));
    channel.declare(&QueueSpec::quorum("ttl").argument("x-message-ttl", PERIOD_MS));
    channel.declare(&QueueSpec::quorum("delayed"));
    let exchange = ExchangeSpec::durable("x", "x-delayed-message");
    channel.declare_exchange(&exchange.argument("x-delayed-type", "fanout"));
    channel.bind("delayed", "x", "");
    cluster.machines.set_clock(wrong, -WRONG_BY_S);
    expect_reported(&cluster, wrong, ["5 min", "behind"]);
    for queue in ["expiration", "ttl", "delayed"] {
        expect_other_leader(&cluster, queue, wrong);
    }

    let publisher = cluster.channel(wrong);
    let expiring = Properties::persistent().expires(&PERIOD_MS.to_string());
    send(&publisher, "expiration", "kept", expiring);
    assert_eq!(channel.get_soon("expiration").text(), "kept");

    for (text, delay_ms) in [("late", PERIOD_MS), ("soon", 100)] {
        let delayed = Properties::persistent().header("x-delay", delay_ms);
        assert!(publisher.publish_confirmed(&Publication::new("x", "", text).with(delayed)));
    }
    assert_eq!(channel.get_soon("delayed").text(), "soon");
    assert!(channel.get("delayed").is_none());

    send(&publisher, "ttl", "kept", Properties::persistent());
    let follower = if cluster.leader("ttl", 1) == 1 { 2 } else { 1 };
    cluster.move_leader("ttl", follower, 1);
    assert_eq!(channel.get_soon("ttl").text(), "kept");
}

#[test]
fn a_node_whose_clock_is_ahead_hands_over_before_it_uses_that_clock() {
    let Some(cluster) = start() else { return };
    let spec = QueueSpec::quorum("q")
        .argument("x-message-ttl", PERIOD_MS)
        .argument("x-message-deduplication", true)
        .argument("x-deduplication-window", PERIOD_MS);
    cluster.channel(1).declare(&spec);
    let wrong = cluster.leader("q", 1);
    let [healthy, _] = others(wrong);
    let channel = cluster.channel(healthy);
    let keyed = |key: &str| Properties::persistent().header("x-deduplication-header", key);
    send(&channel, "q", "original", keyed("a"));
    assert_eq!(channel.take_all("q"), ["original"]);
    send(&channel, "q", "kept", keyed("b"));
    let now = UNIX_EPOCH.elapsed().expect("The clock is after 1970.");
    let due_ms = now.as_millis() as i64 + PERIOD_MS;
    let scheduled = keyed("c").header("x-opt-delivery-time", due_ms);
    send(&channel, "q", "scheduled", scheduled);
    let expect_unchanged = || {
        expect_other_leader(&cluster, "q", wrong);
        send(&channel, "q", "duplicate", keyed("a"));
        let delivery = channel.get_soon("q");
        assert_eq!(delivery.text(), "kept");
        assert_eq!(channel.get("q").map(|other| other.text()), None);
        channel.requeue(&delivery);
        channel.expect_ready("q", 1);
    };

    // The clock jumps while the node leads.
    cluster.machines.set_clock(wrong, WRONG_BY_S);
    expect_reported(&cluster, wrong, ["5 min", "ahead"]);
    expect_unchanged();

    // The node begins to lead with that clock.
    cluster.move_leader("q", wrong, healthy);
    expect_unchanged();

    cluster.machines.set_clock(wrong, 0);
    let http = cluster.http(healthy);
    expect_soon("problems", &0, || http.problems("clock-differs").len());
    cluster.move_leader("q", wrong, healthy);
    assert_eq!(channel.get_soon("q").text(), "kept");
    assert_eq!(cluster.leader("q", healthy), wrong);
}
