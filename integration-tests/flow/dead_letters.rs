//! A dead letter is never dropped for want of a place, and only those who cause it are blocked.

use integration_tests::http::Http;
use integration_tests::request::exchange_bind;
use integration_tests::{
    BrokerProcess, Channel, ExchangeSpec, Properties, Publication, QueueSpec, SettingsFile,
    expect_soon,
};

use crate::accounting::{DEFAULT_QUEUE, balance, exhaust, expect_removed, without_retries};
use crate::declare;
use crate::unconfirmed::DISK_ALARM;

/// The default queue is full with three messages of [`exhaust`].
const SMALL: &str = "quorum.default_dead_letter_queue_max_size=25kB";

fn texts(count: u32) -> impl Iterator<Item = String> {
    (0..count).map(|number| number.to_string())
}

/// Makes a queue send its dead letters to the queue `target`.
fn with_target(spec: QueueSpec) -> QueueSpec {
    spec.argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "target")
}

fn at_least_once() -> QueueSpec {
    with_target(QueueSpec::quorum("source")).argument("x-dead-letter-strategy", "at-least-once")
}

/// Declares the queue `target`, which refuses messages until it is purged.
fn declare_full_target(channel: &Channel) {
    let target = QueueSpec::durable("target")
        .argument("x-max-length", 1)
        .argument("x-overflow", "reject-publish");
    channel.declare(&target);
    channel.put_all("target", ["first"]);
}

#[track_caller]
fn expect_in_default_queue(http: &Http, count: u64) {
    let path = format!("/api/queues/%2F/{DEFAULT_QUEUE}");
    expect_soon("the default queue", &200, || http.status(&path));
    expect_soon("its messages", &count, || {
        balance(http, DEFAULT_QUEUE).present
    });
}

/// Waits until the diagnosis of a queue has these words, and returns its next step.
#[track_caller]
fn expect_why(http: &Http, queue: &str, words: &str) -> String {
    let why = || http.get(&format!("/api/queues/%2F/{queue}/why"));
    expect_soon(words, &true, || why().to_string().contains(words));
    why()["next"].as_str().unwrap_or_default().to_owned()
}

fn fill_default_queue(broker: &BrokerProcess) -> Channel {
    let channel = broker.channel();
    exhaust(&channel, 3);
    expect_in_default_queue(&broker.http(), 3);
    expect_why(&broker.http(), DEFAULT_QUEUE, "it blocks its publishers");
    channel
}

#[test]
fn by_default_a_hundred_large_failures_are_all_kept() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    channel.declare(&without_retries("work"));
    for _ in 0..100 {
        assert!(channel.publish_confirmed(&Publication::to_queue("work", vec![0; 1 << 20])));
        channel.requeue(&channel.get_soon("work"));
    }
    expect_in_default_queue(&broker.http(), 100);
}

#[test]
fn a_lowered_size_limit_removes_nothing() {
    let mut broker = BrokerProcess::start();
    exhaust(&broker.channel(), 5);
    expect_removed(&broker.http(), "work", "default_dead_letter_queue", 5);
    broker.terminate();
    broker.add_settings([SMALL.to_owned()]);
    broker.restart();
    expect_why(&broker.http(), DEFAULT_QUEUE, "it blocks its publishers");
    expect_in_default_queue(&broker.http(), 5);
}

#[test]
fn dead_letters_that_give_way_block_nobody_after_the_limit_is_lowered() {
    let mut broker = BrokerProcess::start();
    let channel = broker.channel();
    channel.declare(&with_target(QueueSpec::durable("source")).argument("x-message-ttl", 1));
    channel.put_all("source", vec!["x".repeat(1_000); 100]);
    expect_in_default_queue(&broker.http(), 100);
    broker.terminate();
    broker.add_settings([SMALL.to_owned()]);
    broker.restart();
    expect_why(&broker.http(), DEFAULT_QUEUE, "it blocks its publishers");
    exhaust(&broker.channel(), 3);
    expect_removed(&broker.http(), "work", "default_dead_letter_queue", 3);
}

#[test]
fn a_classic_delay_queue_keeps_what_its_full_target_refuses() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    let target = QueueSpec::durable("target")
        .argument("x-max-length", 5)
        .argument("x-overflow", "reject-publish");
    channel.declare(&target);
    channel.declare(&with_target(QueueSpec::durable("delay")).argument("x-message-ttl", 1));
    channel.put_all("delay", texts(20));
    expect_in_default_queue(&broker.http(), 15);
    channel.expect_ready("target", 5);
}

#[test]
fn a_flood_from_a_length_limit_is_kept_when_no_target_takes_it() {
    for has_target in [false, true] {
        let broker = BrokerProcess::start();
        let channel = broker.channel();
        if has_target {
            let target = QueueSpec::durable("target").argument("x-max-length", 0);
            channel.declare(&target.argument("x-overflow", "reject-publish"));
        }
        channel.declare(&with_target(QueueSpec::durable("source")));
        channel.put_all("source", vec!["x".repeat(1 << 20); 80]);
        // All die at once, which is more than a queue keeps as pending dead letters.
        let policy = serde_json::json!({"pattern": "^source$", "definition": {"max-length": 0}});
        broker.http().put("/api/policies/%2F/short", &policy);
        expect_removed(&broker.http(), "source", "default_dead_letter_queue", 80);
        expect_in_default_queue(&broker.http(), 80);
    }
}

#[test]
fn a_queue_that_ends_with_its_clients_drops_a_dead_letter_without_a_route() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    let spec = with_target(QueueSpec::durable("replies").auto_delete());
    channel.declare(&spec.argument("x-message-ttl", 1));
    channel.put_all("replies", texts(3));
    expect_removed(&broker.http(), "replies", "dead_letter_unroutable", 3);
}

#[test]
fn at_least_once_keeps_what_exceeds_its_length_limit_until_the_target_exists() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    channel.declare(&at_least_once().argument("x-max-length", 100));
    channel.put_all("source", texts(1_000));
    channel.declare(&QueueSpec::quorum("target"));
    channel.expect_ready("target", 900);
    channel.expect_ready("source", 100);
}

/// Changes a setting of the queue `source`, which retries its dead letters.
fn reconfigure_source(broker: &BrokerProcess) {
    let definition = serde_json::json!({"poison-loop-returns": 11});
    let policy = serde_json::json!({"pattern": "^source$", "definition": definition});
    broker.http().put("/api/policies/%2F/retry", &policy);
}

#[test]
fn refused_dead_letters_move_on_as_their_target_is_emptied() {
    for kind in [QueueSpec::durable, QueueSpec::quorum] {
        let broker = BrokerProcess::start();
        let (channel, http) = (broker.channel(), broker.http());
        let target = kind("target").argument("x-max-length", 500);
        channel.declare(&target.argument("x-overflow", "reject-publish"));
        channel.declare(&at_least_once().argument("x-message-ttl", 1));
        channel.put_all("source", texts(2_000));
        expect_why(&http, "source", "did not accept them");
        let mut arrived = Vec::new();
        for _ in 0..4 {
            channel.expect_ready("target", 500);
            let taken = (0..500).map(|_| channel.take("target").expect("It is ready."));
            arrived.extend(taken.map(|letter| letter.text()));
        }
        arrived.sort_by_key(|text| text.parse::<u32>().ok());
        assert_eq!(arrived, Vec::from_iter(texts(2_000)));
        expect_removed(&http, "source", "dead_lettered", 2_000);
    }
}

#[test]
fn a_target_dead_letters_a_message_that_it_keeps_refusing_only_once() {
    let broker = BrokerProcess::start();
    let (channel, http) = (broker.channel(), broker.http());
    let target = QueueSpec::durable("target")
        .argument("x-max-length", 0)
        .argument("x-overflow", "reject-publish-dlx")
        .argument("x-dead-letter-exchange", "")
        .argument("x-dead-letter-routing-key", "overflow");
    for queue in [QueueSpec::durable("overflow"), target, at_least_once()] {
        channel.declare(&queue);
    }
    channel.put_all("source", ["held"]);
    channel.discard(&channel.get_soon("source"));
    expect_soon("three attempts", &true, || {
        balance(&http, "target").entered >= 3
    });
    assert_eq!(channel.take_all("overflow"), ["held"]);
}

#[test]
fn held_dead_letters_follow_a_new_route_through_other_exchanges() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    let first = ExchangeSpec::durable("first", "direct").argument("alternate-exchange", "second");
    channel.declare_exchange(&first);
    let source = QueueSpec::quorum("source")
        .argument("x-dead-letter-exchange", "first")
        .argument("x-dead-letter-strategy", "at-least-once");
    channel.declare(&source);
    channel.put_all("source", ["held"]);
    channel.discard(&channel.get_soon("source"));
    expect_soon("the held dead letter", &true, || {
        broker.http().get("/api/queues/%2F/source")["dead_letters_held"].is_object()
    });
    channel.declare_exchange(&ExchangeSpec::durable("second", "fanout"));
    channel.call(&exchange_bind("amq.fanout", "second", ""));
    channel.declare(&QueueSpec::durable("target"));
    channel.bind("target", "amq.fanout", "");
    assert_eq!(channel.get_soon("target").text(), "held");
}

#[test]
fn a_deletion_moves_the_pending_dead_letters_even_to_a_full_default_queue() {
    let broker = BrokerProcess::start_with(&[SMALL]);
    let channel = fill_default_queue(&broker);
    channel.declare(&at_least_once().argument("x-max-length", 1));
    channel.put_all("source", texts(51));
    channel.delete("source");
    expect_in_default_queue(&broker.http(), 53);
}

/// Gives `source` 50 pending dead letters, and makes the write of every file of dead letters fail.
fn hold_without_files(broker: &BrokerProcess, source: QueueSpec) -> Channel {
    std::fs::create_dir(broker.data_dir().join("dead-letters.tmp")).expect("The broker answers.");
    let channel = broker.channel();
    channel.declare(&source.argument("x-max-length", 1));
    channel.put_all("source", texts(51));
    channel
}

#[test]
fn pending_dead_letters_are_stored_before_a_deletion_is_confirmed() {
    let mut broker = BrokerProcess::start();
    hold_without_files(&broker, at_least_once()).delete("source");
    broker.kill9();
    broker.restart();
    let kept = broker.channel().take_all(DEFAULT_QUEUE);
    assert_eq!(kept, Vec::from_iter(texts(50)));
}

#[test]
fn a_deletion_during_a_disk_alarm_moves_the_pending_dead_letters() {
    let settings = SettingsFile::new("");
    let mut broker = settings.start_broker(&[]);
    drop(hold_without_files(&broker, at_least_once()));
    broker.terminate();
    settings.write(DISK_ALARM);
    broker.restart();
    broker.channel().delete("source");
    expect_in_default_queue(&broker.http(), 50);
}

#[test]
fn a_deletion_keeps_the_first_dead_letters_of_a_virtual_host() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    channel.declare(&without_retries("work"));
    channel.put_all("work", texts(20));
    for delivery in Vec::from_iter((0..20).map(|_| channel.get_soon("work"))) {
        channel.requeue(&delivery);
    }
    channel.delete("work");
    expect_soon("the default queue", &200, || {
        broker
            .http()
            .status(&format!("/api/queues/%2F/{DEFAULT_QUEUE}"))
    });
    let seen = std::cell::RefCell::new(std::collections::BTreeSet::new());
    expect_soon("the distinct dead letters", &20, || {
        seen.borrow_mut().extend(channel.take_all(DEFAULT_QUEUE));
        seen.borrow().len()
    });
}

#[test]
fn a_delayed_message_without_a_route_is_kept() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    let exchange = ExchangeSpec::durable("later", "x-delayed-message");
    channel.declare_exchange(&exchange.argument("x-delayed-type", "direct"));
    for text in texts(10) {
        let delayed = Properties::persistent().header("x-delay", 10);
        assert!(channel.publish_confirmed(&Publication::new("later", "key", text).with(delayed)));
    }
    expect_in_default_queue(&broker.http(), 10);
}

#[test]
fn a_full_target_does_not_block_the_publishers_of_a_delayed_exchange() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    let exchange = ExchangeSpec::durable("later", "x-delayed-message");
    channel.declare_exchange(&exchange.argument("x-delayed-type", "direct"));
    declare_full_target(&channel);
    channel.declare(&QueueSpec::durable("healthy"));
    for queue in ["target", "healthy"] {
        channel.bind(queue, "later", queue);
    }
    let publish_later = |key: &str, body: Vec<u8>| {
        let delayed = Properties::persistent().header("x-delay", 1);
        assert!(channel.publish_confirmed(&Publication::new("later", key, body).with(delayed)));
    };
    for _ in 0..7 {
        publish_later("target", vec![0; 10 << 20]);
    }
    // The block of a later backlog shows that the first one has been judged.
    channel.declare(&at_least_once().argument("x-message-ttl", 1));
    for _ in 0..7 {
        assert!(channel.publish_confirmed(&Publication::to_queue("source", vec![0; 10 << 20])));
    }
    expect_why(&broker.http(), "source", "it blocks its publishers");
    publish_later("healthy", b"on time".to_vec());
    assert_eq!(channel.get_soon("healthy").text(), "on time");
}

#[test]
fn a_delayed_message_that_waits_for_room_enters_a_history_once() {
    let broker = BrokerProcess::start_with(&[SMALL]);
    let channel = fill_default_queue(&broker);
    let exchange = ExchangeSpec::durable("later", "x-delayed-message");
    channel.declare_exchange(&exchange.argument("x-delayed-type", "direct"));
    channel.declare_exchange(&ExchangeSpec::durable("history", "x-recent-history"));
    channel.call(&exchange_bind("history", "later", "held"));
    channel.bind(DEFAULT_QUEUE, "later", "held");
    for queue in ["marker", "late"] {
        channel.declare(&QueueSpec::durable(queue));
    }
    channel.bind("marker", "later", "marker");
    for key in ["held", "marker"] {
        let delayed = Properties::persistent().header("x-delay", 1);
        assert!(channel.publish_confirmed(&Publication::new("later", key, key).with(delayed)));
    }
    // The earlier message has been tried by now.
    assert_eq!(channel.get_soon("marker").text(), "marker");
    assert_eq!(channel.purge(DEFAULT_QUEUE), 3);
    channel.expect_ready(DEFAULT_QUEUE, 1);
    channel.bind("late", "history", "");
    channel.expect_ready("late", 1);
    assert_eq!(channel.take_all("late"), ["held"]);
}

#[test]
fn reject_publish_dlx_refuses_and_dead_letters_the_new_message_of_a_quorum_queue() {
    let broker = BrokerProcess::start();
    let channel = broker.channel();
    channel.declare(&QueueSpec::quorum("target"));
    let source = with_target(QueueSpec::quorum("source"))
        .argument("x-max-length", 1)
        .argument("x-overflow", "reject-publish-dlx");
    channel.declare(&source);
    assert!(channel.publish_confirmed(&Publication::to_queue("source", "old")));
    assert!(!channel.publish_confirmed(&Publication::to_queue("source", "new")));
    assert_eq!(channel.get_soon("target").text(), "new");
    assert_eq!(channel.take_all("source"), ["old"]);
}

#[test]
fn a_ttl_with_an_unbound_exchange_is_never_blocked() {
    let broker = BrokerProcess::start_with(&[SMALL]);
    let (http, channel) = (broker.http(), fill_default_queue(&broker));
    for (name, spec) in [
        ("c", QueueSpec::durable("c")),
        ("q", QueueSpec::quorum("q")),
    ] {
        let spec = spec.argument("x-dead-letter-exchange", "amq.direct");
        channel.declare(&spec.argument("x-message-ttl", 1));
        for round in 1..=3 {
            channel.put_all(name, vec!["x".repeat(1_000); 100]);
            expect_removed(&http, name, "default_dead_letter_queue", round * 100);
        }
    }
    expect_removed(&http, DEFAULT_QUEUE, "maxlen", 600);
    expect_in_default_queue(&http, 3);
}

#[test]
fn a_flood_of_failures_blocks_only_its_own_publishers_and_why_names_the_way_out() {
    let broker = BrokerProcess::start_with(&[SMALL]);
    let (http, control) = (broker.http(), fill_default_queue(&broker));
    exhaust(&control, 3);
    let next = expect_why(&http, "work", "it blocks its publishers");
    assert!(
        next.contains("redrive or purge the messages in sluicemq.dead-letters"),
        "{next}"
    );
    let flooder = broker.channel();
    flooder.confirm_select();
    flooder.put("work", "held");
    flooder.sync();
    control.declare(&QueueSpec::quorum("healthy"));
    control.put_all("healthy", texts(10));
    assert_eq!(control.ready("work"), 0);

    assert_eq!(control.purge(DEFAULT_QUEUE), 3);
    assert_eq!(control.get_soon("work").text(), "held");
    expect_removed(&http, "work", "default_dead_letter_queue", 6);
}

#[test]
fn a_dead_letter_that_waits_for_the_default_queue_tries_its_own_target_again() {
    let broker = BrokerProcess::start_with(&[SMALL]);
    let channel = fill_default_queue(&broker);
    declare_full_target(&channel);
    channel.declare(&with_target(without_retries("source")));
    channel.put_all("source", ["failed"]);
    channel.requeue(&channel.get_soon("source"));
    expect_why(
        &broker.http(),
        "source",
        "the default dead-letter queue is full",
    );
    assert_eq!(channel.purge("target"), 1);
    reconfigure_source(&broker);
    assert_eq!(channel.get_soon("target").text(), "failed");
}

#[test]
fn a_publish_without_a_place_outlasts_its_timeout() {
    let broker = BrokerProcess::start_with(&[SMALL, "flow.hold_timeout=100ms"]);
    let control = fill_default_queue(&broker);
    declare(&control, "results", 1, 0);
    control.put_all("results", ["a", "b"]);
    let publisher = broker.channel();
    publisher.put("results", "result");
    publisher.sync();
    // The nack shows that the timeout has passed.
    let later = Publication::to_queue("results", "later");
    assert!(!broker.channel().publish_confirmed(&later));
    control.purge("results");
    assert_eq!(control.get_soon("results").text(), "result");
}

#[test]
fn an_ack_waits_for_a_result_that_has_no_place() {
    let broker = BrokerProcess::start_with(&[SMALL]);
    let (http, control) = (broker.http(), fill_default_queue(&broker));
    control.declare(&QueueSpec::quorum("jobs"));
    control.put_all("jobs", ["job"]);
    declare(&control, "results", 1, 0);
    control.put_all("results", ["a", "b"]);
    let worker = broker.channel();
    worker.put("results", "result");
    worker.ack(&worker.get_soon("jobs"));
    worker.sync();
    assert_eq!(balance(&http, "jobs").present, 1);
    control.purge("results");
    assert_eq!(control.get_soon("results").text(), "result");
    expect_removed(&http, "jobs", "acked", 1);
}

#[test]
fn dead_letters_that_multiply_wait_for_the_end_of_a_disk_alarm() {
    let settings = SettingsFile::new("");
    let mut broker = settings.start_broker(&[]);
    let channel = broker.channel();
    channel.declare(&QueueSpec::durable("source").argument("x-dead-letter-exchange", "amq.fanout"));
    for copy in ["one", "two"] {
        channel.declare(&QueueSpec::durable(copy));
        channel.bind(copy, "amq.fanout", "");
    }
    let message = Publication::to_queue("source", "x").with(Properties::persistent());
    assert!(channel.publish_confirmed(&message));
    broker.terminate();
    settings.write(DISK_ALARM);
    broker.restart();
    let channel = broker.channel();
    channel.discard(&channel.get_soon("source"));
    expect_why(&broker.http(), "source", "each goes to several queues");
    assert_eq!(channel.ready("one"), 0);
    settings.write("{}");
    for copy in ["one", "two"] {
        channel.expect_ready(copy, 1);
    }
}
