//! Work queues that the previous release declares, and that keep their rules throughout the upgrade.

use integration_tests::{Channel, Properties, Publication, QueueSpec, Value, expect_after};
use serde_json::json;

use super::{Node, RECOVERY, expect_in_order, publish_with};

const DAY_MS: i64 = 86_400_000;
const YEAR_2200_MS: i64 = 7_258_118_400_000;
const YEAR_2200: Value = Value::Timestamp(7_258_118_400);

/// All queues deduplicate, so that each rule is checked together with the keys.
fn keyed(key: &str) -> Properties {
    Properties::persistent().header("x-deduplication-header", key)
}

pub(super) fn declare(channel: Channel) {
    for queue in [
        QueueSpec::quorum("keys").argument("x-deduplication-window", DAY_MS),
        QueueSpec::quorum("times"),
        QueueSpec::quorum("timestamps"),
        QueueSpec::quorum("updates").argument("x-deduplication-keep", "update"),
        QueueSpec::quorum("full")
            .argument("x-group-header", "group")
            .argument("x-group-max-length", 1),
        QueueSpec::quorum("groups")
            .argument("x-group-header", "group")
            .argument("x-delivery-limit", -1),
        QueueSpec::quorum("rate")
            .argument("x-delivery-rate", 1)
            .argument("x-delivery-rate-period", DAY_MS),
    ] {
        channel.declare(&queue.argument("x-message-deduplication", true));
    }
    // This uses up the day's delivery, unless a change of leader has. The message is requeued.
    publish_with(&channel, "rate", "first", keyed("first"));
    channel.get("rate");
    for key in ["head", "tail"] {
        publish_with(&channel, "updates", key, keyed(key));
    }
    let in_group = keyed("first").header("group", "a");
    publish_with(&channel, "full", "first", in_group);
    channel.close();
}

/// Adds `text` to each queue, and checks the queue's rule for it and for the earlier texts.
pub(super) fn check(channel: Channel, text: &str, earlier: &[String]) {
    for key in earlier {
        publish_with(&channel, "keys", "duplicate", keyed(key));
    }
    publish_with(&channel, "keys", text, keyed(text));
    expect_after(RECOVERY, "the message with a new key", &true, || {
        let taken = channel.take_all("keys");
        assert!(!taken.iter().any(|found| found == "duplicate"), "{text}");
        taken.iter().any(|found| found == text)
    });

    let scheduled = keyed(text).header("x-opt-delivery-time", YEAR_2200_MS);
    let stamped = keyed(text).header("x-opt-delivery-time", YEAR_2200);
    for (queue, properties) in [
        ("times", scheduled),
        ("timestamps", stamped),
        ("rate", keyed(text)),
    ] {
        publish_with(&channel, queue, text, properties);
        assert!(channel.get(queue).is_none(), "{queue} delivered: {text}");
    }

    publish_with(&channel, "updates", text, keyed("head"));
    let beyond_length = Publication::to_queue("full", text).with(keyed(text).header("group", "a"));
    assert!(!channel.publish_confirmed(&beyond_length), "{text}");

    publish_with(&channel, "groups", text, keyed(text).header("group", "a"));
    let oldest = earlier.first().map_or(text, String::as_str);
    assert_eq!(channel.get_soon("groups").text(), oldest);
    // The group offers nothing else. A new leader may offer the same message again.
    if let Some(again) = channel.get("groups") {
        assert_eq!(again.text(), oldest);
    }
    channel.close();
}

/// Checks that the queues still have every message that they withheld.
pub(super) fn expect_all_kept(node: Node<'_>, texts: &[String]) {
    for (queue, figure, count) in [
        ("times", "messages_delayed", texts.len()),
        ("timestamps", "messages_delayed", texts.len()),
        ("rate", "messages_ready", texts.len() + 1),
        ("full", "messages_ready", 1),
    ] {
        expect_after(RECOVERY, queue, &json!(count), || {
            node.http().get(&format!("/api/queues/%2F/{queue}"))[figure].clone()
        });
    }
    let channel = node.channel();
    let last = texts.last().expect("There was a check.");
    assert_eq!(channel.take_all("updates"), [last.as_str(), "tail"]);
    expect_in_order(texts, || {
        let delivery = channel.get_soon("groups");
        channel.ack(&delivery);
        delivery.text()
    });
}
