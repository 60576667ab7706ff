//! Back-pressure uses up no delivery limit, and no default drops a message.

use std::collections::BTreeMap;

use integration_tests::http::Http;
use integration_tests::{
    BrokerProcess, Channel, Connection, ConsumerSpec, Login, Method, Properties, Publication,
    QueueSpec, expect_soon, request,
};
use serde_json::json;

use crate::declare;

pub(crate) const DEFAULT_QUEUE: &str = "sluicemq.dead-letters";

#[derive(Debug)]
pub(crate) struct Balance {
    pub(crate) entered: u64,
    pub(crate) present: u64,
    pub(crate) removed: BTreeMap<String, u64>,
}

/// Returns the balance of a queue, after checking that it adds up.
#[track_caller]
pub(crate) fn balance(http: &Http, queue: &str) -> Balance {
    let shown = http.get(&format!("/api/queues/%2F/{queue}"));
    let shown = &shown["message_balance"];
    let balance = Balance {
        entered: shown["entered"].as_u64().expect("A count."),
        present: shown["present"].as_u64().expect("A count."),
        removed: serde_json::from_value(shown["removed"].clone()).expect("Counts by reason."),
    };
    let removed: u64 = balance.removed.values().sum();
    assert_eq!(balance.entered, balance.present + removed, "{balance:?}");
    balance
}

#[track_caller]
pub(crate) fn expect_removed(http: &Http, queue: &str, reason: &str, count: u64) {
    let wanted = BTreeMap::from([(reason.to_owned(), count)]);
    expect_soon("the removals", &wanted, || balance(http, queue).removed);
}

#[track_caller]
pub(crate) fn expect_problems(http: &Http, wanted: &[&str]) {
    expect_soon("the problems", &json!(wanted), || {
        let problems = http.get("/api/problems");
        let items = problems["items"].as_array().into_iter().flatten();
        items.map(|item| item["kind"].clone()).collect()
    });
}

/// A queue that gives a message up at its first counted requeue.
pub(crate) fn without_retries(name: &str) -> QueueSpec {
    QueueSpec::quorum(name).argument("x-delivery-limit", 0)
}

/// Publishes messages of 10,000 bytes to a new queue `work`, and takes each to its delivery limit.
pub(crate) fn exhaust(channel: &Channel, count: u8) {
    channel.declare(&without_retries("work"));
    for number in 0..count {
        let message = Publication::to_queue("work", vec![number; 10_000]);
        assert!(channel.publish_confirmed(&message.with(Properties::persistent())));
        channel.requeue(&channel.get_soon("work"));
    }
}

/// Publishes messages of 10,000 bytes to a new queue whose dead-letter exchange is missing, and rejects
/// each.
fn reject_to_nowhere(channel: &Channel, queue: &str, count: u8) {
    channel.declare(&QueueSpec::quorum(queue).argument("x-dead-letter-exchange", "nowhere"));
    for number in 0..count {
        let message = Publication::to_queue(queue, vec![number; 10_000]);
        assert!(channel.publish_confirmed(&message.with(Properties::persistent())));
        channel.discard(&channel.get_soon(queue));
    }
}

/// Declares the queue `source` with three messages, and the overfull queue `full`.
fn source_and_full_destination(broker: &BrokerProcess) -> Channel {
    let control = broker.channel();
    control.declare(&without_retries("source"));
    control.put_all("source", ["a", "b", "c"]);
    declare(&control, "full", 1, 0);
    control.put_all("full", ["x", "y"]);
    control
}

#[test]
fn commits_that_time_out_at_a_full_queue_use_up_no_delivery_limit() {
    let broker = BrokerProcess::start_with(&["flow.hold_timeout=100ms"]);
    let control = source_and_full_destination(&broker);
    for _ in 0..3 {
        let worker = broker.channel();
        worker.call(&Method::new("tx.select", vec![]));
        worker.consume(&ConsumerSpec::of("source"));
        worker.ack(&worker.expect_deliveries(3)[0]);
        worker.put("full", "result");
        let close = worker.refused(&Method::new("tx.commit", vec![]));
        assert_eq!(close.code, 406);
        control.expect_ready("source", 3);
    }
    assert_eq!(control.take_all("source"), ["a", "b", "c"]);
}

#[test]
fn only_the_requeues_of_a_worker_that_is_not_blocked_count() {
    let broker = BrokerProcess::start();
    let control = source_and_full_destination(&broker);
    let blocked = broker.channel();
    blocked.confirm_select();
    blocked.put("full", "result");
    blocked.sync();
    for _ in 0..3 {
        blocked.requeue(&blocked.get_soon("source"));
    }
    control.expect_ready("source", 3);
    let free = broker.channel();
    free.requeue(&free.get_soon("source"));
    expect_removed(&broker.http(), "source", "default_dead_letter_queue", 1);
}

#[test]
fn a_shovel_that_waits_for_a_full_queue_uses_up_no_delivery_limit() {
    let broker = BrokerProcess::start_with(&["flow.hold_timeout=50ms"]);
    let (http, control) = (broker.http(), source_and_full_destination(&broker));
    let keys = json!({"src-queue": "source", "dest-queue": "full", "reconnect-delay": 1});
    http.add_shovel("s", &keys);
    expect_soon("several refusals", &true, || {
        balance(&http, "full").removed.get("hold_timeout") > Some(&3)
    });
    control.consume(&ConsumerSpec::of("full").no_ack());
    let mut moved = control.expect_texts(5);
    moved.sort();
    assert_eq!(moved, ["a", "b", "c", "x", "y"]);
    expect_removed(&http, "source", "acked", 3);
}

/// Starts a broker whose queue `work` has one message and this operator policy.
fn with_operator_policy(definition: &serde_json::Value) -> BrokerProcess {
    let broker = BrokerProcess::start();
    let (http, channel) = (broker.http(), broker.channel());
    let policy = json!({"pattern": "^work$", "apply-to": "queues", "definition": definition});
    http.put("/api/operator-policies/%2F/limit", &policy);
    http.put("/api/users/link", &json!({"password": "pw", "tags": ""}));
    let permissions = json!({"configure": ".*", "write": ".*", "read": ".*"});
    http.put("/api/permissions/%2F/link", &permissions);
    channel.declare(&QueueSpec::quorum("work"));
    channel.put_all("work", ["a"]);
    broker
}

/// Connects with the capability of links, as a user without tags.
fn claim_to_be_link(broker: &BrokerProcess) -> Channel {
    let mut login = Login::of("link", "pw");
    login.capabilities = login.capabilities.with("sluicemq_uncounted_requeues", true);
    Connection::open_as(broker.address(), &login).channel(1)
}

#[test]
fn the_capability_of_links_covers_only_the_requeues_that_links_make() {
    let broker = with_operator_policy(&json!({"delivery-limit": 2}));
    for _ in 0..4 {
        let link = claim_to_be_link(&broker);
        link.get_soon("work");
        link.send(&request::basic_nack(0, true, true));
        link.get_soon("work");
        link.close();
    }
    let client = claim_to_be_link(&broker);
    client.send(&request::basic_reject(client.get_soon("work").tag, true));
    client.requeue(&client.get_soon("work"));
    client.get_soon("work");
    client.call(&request::basic_recover(true));
    expect_removed(&broker.http(), "work", "default_dead_letter_queue", 1);
}

#[test]
fn the_capability_of_links_does_not_lift_the_consumer_timeout() {
    let broker = with_operator_policy(&json!({"delivery-limit": 0}));
    broker
        .http()
        .add_policy("work", &json!({"consumer-timeout": 500}));
    let link = claim_to_be_link(&broker);
    link.consume(&ConsumerSpec::of("work"));
    link.expect_delivery();
    assert_eq!(link.expect_close().code, 406);
    // The timeout has not counted.
    broker.channel().expect_ready("work", 1);
}

#[test]
fn the_default_queue_keeps_a_message_with_its_history_across_a_crash() {
    let mut broker = BrokerProcess::start();
    exhaust(&broker.channel(), 2);
    expect_removed(&broker.http(), "work", "default_dead_letter_queue", 2);
    expect_problems(&broker.http(), &["dead-letters-waiting"]);
    broker.kill9();
    broker.restart();
    let reader = broker.channel();
    let mut both = [(); 2].map(|()| reader.get_soon(DEFAULT_QUEUE));
    both.sort_by_key(|kept| kept.body[0]);
    for (number, kept) in (0..).zip(both) {
        assert_eq!(kept.body, vec![number; 10_000]);
        let header = |name: &str| kept.properties.get(name).cloned();
        assert_eq!(header("x-first-death-queue"), Some("work".into()));
        let reason = header("x-first-death-reason");
        assert_eq!(reason, Some("delivery_limit".into()));
        assert!(header("x-death").is_some());
    }
}

#[test]
fn a_setting_and_a_policy_key_turn_the_default_queue_off() {
    let by_setting = BrokerProcess::start_with(&["quorum.default_dead_letter_queue=false"]);
    let by_policy = BrokerProcess::start();
    by_policy
        .http()
        .add_policy("work", &json!({"default-dead-letter-queue": false}));
    for broker in [by_setting, by_policy] {
        let http = broker.http();
        exhaust(&broker.channel(), 1);
        expect_removed(&http, "work", "delivery_limit", 1);
        expect_problems(&http, &["messages-dropped"]);
        let path = format!("/api/queues/%2F/{DEFAULT_QUEUE}");
        assert_eq!(http.status(&path), 404);
    }
}

#[test]
fn an_age_limit_of_the_default_queue_applies_to_all_its_messages() {
    let broker = BrokerProcess::start_with(&["quorum.default_dead_letter_queue_max_age=1s"]);
    let (http, channel) = (broker.http(), broker.channel());
    exhaust(&channel, 5);
    expect_removed(&http, "work", "default_dead_letter_queue", 5);
    expect_removed(&http, DEFAULT_QUEUE, "expired", 5);
    expect_problems(&http, &["messages-dropped"]);
}

#[test]
fn only_unrouted_dead_letters_of_the_largest_source_give_way_also_after_a_restart() {
    let mut broker = BrokerProcess::start_with(&["quorum.default_dead_letter_queue_max_size=70kB"]);
    let channel = broker.channel();
    exhaust(&channel, 2);
    expect_removed(&broker.http(), "work", "default_dead_letter_queue", 2);
    reject_to_nowhere(&channel, "payments", 1);
    expect_removed(&broker.http(), "payments", "default_dead_letter_queue", 1);
    broker.terminate();
    broker.restart();
    let (http, channel) = (broker.http(), broker.channel());
    reject_to_nowhere(&channel, "flood", 5);
    expect_removed(&http, DEFAULT_QUEUE, "maxlen", 3);
    let kept = std::iter::from_fn(|| channel.take(DEFAULT_QUEUE));
    let mut kept = Vec::from_iter(kept.map(|message| message.body[0]));
    kept[..2].sort_unstable();
    assert_eq!(kept, [0, 1, 0, 3, 4]);
    expect_problems(&http, &["messages-dropped"]);
}

#[test]
fn only_direct_publishes_to_the_default_queue_count_towards_max_disk() {
    let broker = BrokerProcess::start();
    let (http, channel) = (broker.http(), broker.channel());
    http.put("/api/vhost-limits/%2F/max-disk", &json!({"value": 100_000}));
    exhaust(&channel, 15);
    channel.expect_ready(DEFAULT_QUEUE, 15);
    channel.put_all("work", ["late"]);
    assert!(channel.publish_confirmed(&Publication::to_queue(DEFAULT_QUEUE, vec![0; 200_000])));
    expect_soon("max-disk is reached", &json!(true), || {
        http.get("/api/nodes")[0]["usage"]["vhosts"]["/"]["disk"]["reached"].clone()
    });
    let publisher = broker.channel();
    publisher.confirm_select();
    publisher.put(DEFAULT_QUEUE, "held");
    publisher.connection().wait_for(0, &["connection.blocked"]);
    // Dead letters still pass.
    channel.requeue(&channel.get_soon("work"));
    expect_removed(&http, "work", "default_dead_letter_queue", 16);
    channel.purge(DEFAULT_QUEUE);
    assert_eq!(channel.get_soon(DEFAULT_QUEUE).text(), "held");
}

#[test]
fn half_the_total_size_of_the_default_queues_cuts_the_largest_one() {
    let setting = "quorum.default_dead_letter_queue_max_total_size=110kB";
    let broker = BrokerProcess::start_with(&[setting]);
    let http = broker.http();
    http.ok("PUT", "/api/vhosts/small", None);
    let small = Connection::open_as(broker.address(), &Login::in_vhost("small")).channel(1);
    reject_to_nowhere(&small, "work", 1);
    expect_soon("the default queue", &200, || {
        http.status(&format!("/api/queues/small/{DEFAULT_QUEUE}"))
    });
    let large = broker.channel();
    reject_to_nowhere(&large, "work", 10);
    expect_removed(&http, "work", "default_dead_letter_queue", 10);
    large.expect_ready(DEFAULT_QUEUE, 4);
    small.expect_ready(DEFAULT_QUEUE, 1);
}

#[test]
fn no_policy_and_no_limit_of_its_virtual_host_applies_to_the_default_queue() {
    let broker = BrokerProcess::start();
    let (http, channel) = (broker.http(), broker.channel());
    let one = json!({"value": 1});
    http.put("/api/vhost-limits/%2F/max-queues", &one);
    let definition = json!({"max-length": 1, "capacity-messages": 1, "delivery-limit": 0});
    http.add_policy(DEFAULT_QUEUE, &definition);
    exhaust(&channel, 3);
    expect_removed(&http, "work", "default_dead_letter_queue", 3);
    for _ in 0..25 {
        channel.requeue(&channel.get_soon(DEFAULT_QUEUE));
    }
    channel.put_all(DEFAULT_QUEUE, ["not blocked"]);
    channel.expect_ready(DEFAULT_QUEUE, 4);
    channel.delete("work");
    channel.declare(&QueueSpec::quorum("another"));
}
