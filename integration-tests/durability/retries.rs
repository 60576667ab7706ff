//! A message that one target refuses is retried for that target only.

use integration_tests::request::{exchange_bind, exchange_unbind};
use integration_tests::{
    BrokerProcess, Channel, ExchangeSpec, Properties, Publication, QueueSpec, expect_soon,
};
use serde_json::json;

const TEXTS: [&str; 4] = ["a", "b", "c", "d"];

/// Makes the declaration of a queue from its name.
type Kind = fn(&str) -> QueueSpec;

/// Kinds of the queue that takes everything and of the one that refuses. Queues of one kind share a log entry.
const KINDS: [(Kind, Kind); 4] = [
    (QueueSpec::quorum, QueueSpec::durable),
    (QueueSpec::quorum, QueueSpec::quorum),
    (QueueSpec::durable, QueueSpec::durable),
    (transient, transient),
];

fn transient(name: &str) -> QueueSpec {
    QueueSpec::transient(name).exclusive()
}

fn fanout() -> ExchangeSpec {
    ExchangeSpec::durable("fan", "fanout")
}

fn delayed_fanout() -> ExchangeSpec {
    ExchangeSpec::durable("fan", "x-delayed-message").argument("x-delayed-type", "fanout")
}

/// Declares the exchange `fan`, which leads to `audit` and to `full`. The latter has room for one message.
fn targets(broker: &BrokerProcess, fan: &ExchangeSpec, (audit, full): (Kind, Kind)) -> Channel {
    let channel = broker.channel();
    channel.declare_exchange(fan);
    channel.declare(&audit("audit"));
    let full = full("full").argument("x-max-length", 1);
    channel.declare(&full.argument("x-overflow", "reject-publish"));
    channel.bind("audit", "fan", "");
    channel.bind("full", "fan", "");
    channel
}

/// Dead-letters all texts to `fan`, at least once.
fn dead_letter_all(channel: &Channel) {
    let source = QueueSpec::quorum("source")
        .argument("x-overflow", "reject-publish")
        .argument("x-dead-letter-strategy", "at-least-once")
        .argument("x-dead-letter-exchange", "fan");
    channel.declare(&source);
    channel.put_all("source", TEXTS);
    for _ in TEXTS {
        channel.discard(&channel.get_soon("source"));
    }
}

fn delay_all(channel: &Channel) {
    for text in TEXTS {
        let properties = Properties::persistent().header("x-delay", 1);
        channel.publish(&Publication::new("fan", "", text).with(properties));
    }
}

#[track_caller]
fn expect_one_copy_in_each_target(channel: &Channel) {
    assert_eq!(channel.take_soon("full", TEXTS.len()), TEXTS);
    assert_eq!(channel.take_soon("audit", TEXTS.len()), TEXTS);
}

/// Moves the messages of `source`, and returns how many were moved and how many refused.
fn move_to(broker: &BrokerProcess, to: &serde_json::Value) -> (Option<u64>, Option<u64>) {
    let http = broker.http();
    let request = json!({ "to": to });
    let report = http.post("/api/queues/%2F/source/move", &request);
    (report["moved"].as_u64(), report["refused"].as_u64())
}

#[test]
fn a_dead_letter_is_retried_only_for_the_target_that_refused_it() {
    for kinds in KINDS {
        let broker = BrokerProcess::start();
        let channel = targets(&broker, &fanout(), kinds);
        dead_letter_all(&channel);
        expect_one_copy_in_each_target(&channel);
    }
}

#[test]
fn a_delayed_message_is_retried_only_for_the_target_that_refused_it() {
    for kinds in KINDS {
        let broker = BrokerProcess::start();
        let channel = targets(&broker, &delayed_fanout(), kinds);
        delay_all(&channel);
        expect_one_copy_in_each_target(&channel);
    }
}

#[test]
fn a_retried_message_enters_a_history_once() {
    let broker = BrokerProcess::start();
    let channel = targets(&broker, &delayed_fanout(), KINDS[0]);
    channel.declare_exchange(&ExchangeSpec::durable("history", "x-recent-history"));
    channel.call(&exchange_bind("history", "fan", ""));
    delay_all(&channel);
    assert_eq!(channel.take_soon("full", TEXTS.len()), TEXTS);
    // Unbind, so that the retry of a still unconfirmed message cannot reach the new queue.
    channel.call(&exchange_unbind("history", "fan", ""));
    channel.declare(&QueueSpec::durable("late"));
    channel.bind("late", "history", "");
    assert_eq!(channel.take_soon("late", TEXTS.len()), TEXTS);
}

#[test]
fn a_random_exchange_picks_no_further_queue_for_a_retry() {
    let broker = BrokerProcess::start();
    let channel = targets(&broker, &fanout(), KINDS[0]);
    channel.declare_exchange(&ExchangeSpec::durable("random", "x-random"));
    channel.call(&exchange_bind("random", "fan", ""));
    let workers = ["w1", "w2", "w3", "w4"];
    for worker in workers {
        channel.declare(&QueueSpec::durable(worker));
        channel.bind(worker, "random", "");
    }
    dead_letter_all(&channel);
    expect_one_copy_in_each_target(&channel);
    let copies = || workers.iter().map(|name| channel.ready(name)).sum::<u64>();
    expect_soon("copies in all workers", &4, copies);
}

#[test]
fn a_dead_letter_that_one_target_has_reaches_the_other_after_a_crash() {
    let mut broker = BrokerProcess::start();
    let channel = targets(&broker, &fanout(), (QueueSpec::quorum, QueueSpec::quorum));
    channel.put_all("full", ["filler"]);
    dead_letter_all(&channel);
    channel.expect_ready("audit", 4);
    broker.kill9();
    broker.restart();
    let channel = broker.channel();
    // A rejection that the crash has undone is made again.
    while let Some(delivery) = channel.get("source") {
        channel.discard(&delivery);
    }
    assert_eq!(channel.take_soon("full", 5), ["a", "b", "c", "d", "filler"]);
}

#[test]
fn a_repeated_move_goes_only_to_the_target_that_refused() {
    for kinds in KINDS {
        let broker = BrokerProcess::start();
        let channel = targets(&broker, &fanout(), kinds);
        channel.declare(&QueueSpec::quorum("source"));
        channel.put_all("source", TEXTS);
        for (left, text) in (0..4).rev().zip(TEXTS) {
            let report = move_to(&broker, &json!({"exchange": "fan"}));
            assert_eq!(report, (Some(1), Some(left)));
            assert_eq!(channel.take_all("full"), [text]);
        }
        assert_eq!(channel.take_all("audit"), TEXTS);
        channel.expect_ready("source", 0);
    }
}

#[test]
fn a_move_to_another_destination_is_no_retry() {
    let broker = BrokerProcess::start();
    let channel = targets(&broker, &fanout(), KINDS[0]);
    channel.put_all("full", ["filler"]);
    channel.declare(&QueueSpec::quorum("source"));
    channel.put_all("source", ["a"]);
    let report = move_to(&broker, &json!({"exchange": "fan"}));
    assert_eq!(report, (Some(0), Some(1)));
    assert_eq!(channel.take_all("audit"), ["a"]);
    let report = move_to(&broker, &json!({"queue": "audit"}));
    assert_eq!(report, (Some(1), Some(0)));
    assert_eq!(channel.take_all("audit"), ["a"]);
}
