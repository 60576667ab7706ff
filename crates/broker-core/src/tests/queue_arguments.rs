//! The queue arguments that a declaration accepts and refuses, for each queue type.

use amqp::{ByteString, Table, Value};

use crate::arguments::QUEUE_TYPE;
use crate::ids::NodeId;
use crate::metadata::{Metadata, MetadataChange, QueueDeclaration, VhostRecord};
use crate::names::{QueueName, VhostName};

pub(super) fn with_vhost() -> Metadata {
    let mut metadata = Metadata::default();
    metadata
        .apply(&MetadataChange::PutVhost {
            vhost: VhostName::new("/"),
            record: VhostRecord::default(),
        })
        .unwrap();
    metadata
}

pub(super) fn declaration(kind: &str, mut arguments: Table) -> MetadataChange {
    arguments.insert(QUEUE_TYPE, kind);
    MetadataChange::DeclareQueue(QueueDeclaration {
        vhost: VhostName::new("/"),
        queue: QueueName::new("q"),
        server_named: false,
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments,
        connection: None,
        user: None,
        node: NodeId(0),
        groups: 1,
        group: None,
    })
}

fn declare(kind: &str, entries: Vec<(&'static str, Value)>) -> Result<(), String> {
    match with_vhost().apply(&declaration(kind, entries.into_iter().collect())) {
        Ok(_) => Ok(()),
        Err(refusal) => Err(refusal.to_string()),
    }
}

fn accepts(kind: &str, key: &'static str, value: impl Into<Value>) {
    let value = value.into();
    assert_eq!(
        declare(kind, vec![(key, value.clone())]),
        Ok(()),
        "{kind} {key} {value:?}"
    );
}

fn refuses(kind: &str, key: &'static str, value: impl Into<Value>, why: &str) {
    let expected = format!("invalid arg '{key}' for queue 'q' in vhost '/': {why}");
    assert_eq!(
        declare(kind, vec![(key, value.into())]),
        Err(expected),
        "{kind} {key}"
    );
}

fn does_not_support(kind: &str, key: &'static str, value: impl Into<Value>) {
    let expected =
        format!("invalid arg '{key}' for queue 'q' in vhost '/' of queue type rabbit_{kind}_queue");
    assert_eq!(
        declare(kind, vec![(key, value.into())]),
        Err(expected),
        "{kind} {key}"
    );
}

const BOTH_KINDS: [&str; 2] = ["classic", "quorum"];

#[test]
fn times_are_whole_and_end_after_ten_years() {
    for kind in BOTH_KINDS {
        accepts(kind, "x-message-ttl", 0);
        accepts(kind, "x-message-ttl", 315_360_000_000i64);
        accepts(kind, "x-message-ttl", 5i8);
        refuses(kind, "x-message-ttl", -1, "{value_negative,-1}");
        refuses(
            kind,
            "x-message-ttl",
            315_360_000_001i64,
            "{value_too_large,315360000001}",
        );
        refuses(
            kind,
            "x-message-ttl",
            "5",
            "\"expected integer, got longstr\"",
        );
        refuses(
            kind,
            "x-message-ttl",
            1.5,
            "\"expected integer, got double\"",
        );
        refuses(
            kind,
            "x-message-ttl",
            true,
            "\"expected integer, got bool\"",
        );
        accepts(kind, "x-expires", 1);
        refuses(kind, "x-expires", 0, "{value_zero,0}");
        refuses(kind, "x-expires", -1, "{value_negative,-1}");
        refuses(
            kind,
            "x-expires",
            315_360_000_001i64,
            "{value_too_large,315360000001}",
        );
    }
}

#[test]
fn lengths_are_whole_and_not_negative() {
    for kind in BOTH_KINDS {
        for key in ["x-max-length", "x-max-length-bytes"] {
            accepts(kind, key, 0);
            accepts(kind, key, i64::MAX);
            refuses(kind, key, -1, "{value_negative,-1}");
            refuses(kind, key, "1", "\"expected integer, got longstr\"");
        }
    }
    accepts("quorum", "x-max-in-memory-length", 5);
    accepts("quorum", "x-max-in-memory-bytes", 5);
    does_not_support("classic", "x-max-in-memory-length", 5);
    does_not_support("classic", "x-max-in-memory-bytes", 5);
}

#[test]
fn x_overflow_accepts_only_known_values() {
    for kind in BOTH_KINDS {
        for word in [
            "drop-head",
            "reject-publish",
            "reject-publish-dlx",
            "flow-control",
        ] {
            accepts(kind, "x-overflow", word);
        }
        refuses(kind, "x-overflow", "reject_publish", "invalid_overflow");
        refuses(kind, "x-overflow", 1, "{unacceptable_type,signedint}");
    }
}

#[test]
fn dead_letters_need_an_exchange_that_is_a_string() {
    for kind in BOTH_KINDS {
        accepts(kind, "x-dead-letter-exchange", "");
        accepts(kind, "x-dead-letter-exchange", "dlx");
        assert_eq!(
            declare(kind, vec![("x-dead-letter-exchange", Value::I32(5))]),
            Err(
                "invalid type 'signedint' for arg 'x-dead-letter-exchange' in queue 'q' in vhost \
                 '/'"
                .into()
            )
        );
        refuses(
            kind,
            "x-dead-letter-routing-key",
            "k",
            "routing_key_but_no_dlx_defined",
        );
        refuses(
            kind,
            "x-dead-letter-routing-key",
            1,
            "{unacceptable_type,signedint}",
        );
        let both: Vec<(&str, Value)> = vec![
            ("x-dead-letter-routing-key", "k".into()),
            ("x-dead-letter-exchange", "dlx".into()),
        ];
        assert_eq!(declare(kind, both), Ok(()));
    }
    accepts("quorum", "x-dead-letter-strategy", "at-least-once");
    refuses(
        "quorum",
        "x-dead-letter-strategy",
        "perhaps",
        "invalid_dlx_strategy",
    );
    does_not_support("classic", "x-dead-letter-strategy", "at-least-once");
}

#[test]
fn arguments_that_rabbitmq_does_not_have_are_not_taken_with_any_value() {
    accepts("quorum", "x-delivery-limit-counts", "failures");
    let unknown = "\"unknown word 'nacks'\"";
    refuses("quorum", "x-delivery-limit-counts", "nacks", unknown);
    accepts("quorum", "x-consumer-timeout-action", "return");
    let unknown = "\"unknown word 'wait'\"";
    refuses("quorum", "x-consumer-timeout-action", "wait", unknown);
    for kind in ["classic", "quorum"] {
        accepts(kind, "x-delayed-retry-multiplier", 2);
        let range = "\"expected a number from 1 to 1000\"";
        refuses(kind, "x-delayed-retry-multiplier", 0, range);
        refuses(kind, "x-delayed-retry-multiplier", "x", range);
        accepts(kind, "x-delayed-retry-jitter", 100);
        refuses(kind, "x-delayed-retry-jitter", 101, "{value_too_large,101}");
    }
}

#[test]
fn classic_queues_have_priorities_and_a_storage_version() {
    accepts("classic", "x-max-priority", 0);
    accepts("classic", "x-max-priority", 255);
    refuses("classic", "x-max-priority", 256, "{max_value_exceeded,256}");
    refuses("classic", "x-max-priority", -1, "{value_negative,-1}");
    does_not_support("quorum", "x-max-priority", 5);
    accepts("classic", "x-queue-version", 2);
    refuses("classic", "x-queue-version", -1, "{value_negative,-1}");
    refuses(
        "classic",
        "x-queue-version",
        1,
        "\"unsupported queue version '1'\"",
    );
    does_not_support("quorum", "x-queue-version", 2);
    accepts("classic", "x-queue-mode", "lazy");
    accepts("classic", "x-queue-mode", 7);
    does_not_support("quorum", "x-queue-mode", "lazy");
}

#[test]
fn quorum_queues_have_limits_of_their_own() {
    accepts("quorum", "x-delivery-limit", 5);
    accepts("quorum", "x-delivery-limit", -1);
    accepts("quorum", "x-delivery-limit", "abc");
    accepts("quorum", "x-delivery-limit", 1.5);
    does_not_support("classic", "x-delivery-limit", 5);
    accepts("quorum", "x-consumer-timeout", 0);
    accepts("quorum", "x-consumer-timeout", 315_360_000_001i64);
    refuses("quorum", "x-consumer-timeout", -1, "{value_negative,-1}");
    refuses(
        "quorum",
        "x-consumer-timeout",
        "60000",
        "\"expected integer, got longstr\"",
    );
    does_not_support("classic", "x-consumer-timeout", 60_000);
    accepts("quorum", "x-consumer-disconnected-timeout", 0);
    does_not_support("classic", "x-consumer-disconnected-timeout", 0);
    accepts("quorum", "x-quorum-initial-group-size", 3);
    refuses("quorum", "x-quorum-initial-group-size", 0, "{value_zero,0}");
    does_not_support("classic", "x-quorum-initial-group-size", 3);
    for key in [
        "x-delayed-retry-type",
        "x-delayed-retry-min",
        "x-delayed-retry-max",
    ] {
        for kind in BOTH_KINDS {
            accepts(kind, key, "anything");
        }
    }
}

#[test]
fn both_kinds_have_one_active_consumer_and_a_locator() {
    for kind in BOTH_KINDS {
        accepts(kind, "x-single-active-consumer", true);
        refuses(
            kind,
            "x-single-active-consumer",
            "true",
            "{unacceptable_type,longstr}",
        );
        for word in [
            "client-local",
            "balanced",
            "random",
            "least-leaders",
            "min-masters",
        ] {
            accepts(kind, "x-queue-leader-locator", word);
        }
        refuses(
            kind,
            "x-queue-leader-locator",
            "north",
            "invalid_queue_locator_arg",
        );
    }
}

#[test]
fn arguments_of_streams_are_refused_for_other_types() {
    for kind in BOTH_KINDS {
        does_not_support(kind, "x-initial-cluster-size", 3);
        does_not_support(kind, "x-max-age", "1h");
        does_not_support(kind, "x-stream-max-segment-size-bytes", 5);
        does_not_support(kind, "x-stream-filter-size-bytes", 16);
    }
}

#[test]
fn the_older_name_of_the_locator_is_for_classic_queues() {
    for word in ["client-local", "min-masters", "random"] {
        accepts("classic", "x-queue-master-locator", word);
    }
    refuses(
        "classic",
        "x-queue-master-locator",
        "north",
        "invalid_queue_locator_arg",
    );
    does_not_support("quorum", "x-queue-master-locator", "min-masters");
}

#[test]
fn unknown_arguments_are_kept_silently() {
    for kind in BOTH_KINDS {
        accepts(kind, "x-foo", Value::Void);
        accepts(kind, "x-cancel-on-ha-failover", true);
        accepts(kind, "x-ha-policy", "all");
        accepts(
            kind,
            "anything",
            Value::ByteArray(ByteString::new(*b"\xff")),
        );
    }
}

#[test]
fn values_are_checked_before_arguments_of_other_types() {
    let entries: Vec<(&str, Value)> = vec![
        ("x-delivery-limit", Value::I32(1)),
        ("x-expires", Value::I32(0)),
    ];
    assert_eq!(
        declare("classic", entries),
        Err("invalid arg 'x-expires' for queue 'q' in vhost '/': {value_zero,0}".into())
    );
}
