//! Which policy applies to a queue: one is chosen by pattern, type and priority, as a whole.

use integration_tests::{QueueSpec, Vhost, conformance_in_vhost};
use serde_json::{Value as Json, json};

/// Makes queues `classic` and `quorum`.
fn declare_both(vhost: &Vhost<'_>) {
    let channel = vhost.channel();
    channel.declare(&QueueSpec::durable("classic"));
    channel.declare(&QueueSpec::quorum("quorum"));
}

/// Waits until a queue has this policy and definition. An empty name means no policy.
#[track_caller]
fn expect_policy(vhost: &Vhost<'_>, queue: &str, name: &str, definition: &Json) {
    let name = if name.is_empty() {
        Json::Null
    } else {
        name.into()
    };
    let wanted = json!({"policy": name, "effective_policy_definition": definition});
    vhost.expect_fields("queues", queue, &wanted);
}

#[test]
fn the_next_policy_applies_when_one_is_deleted() {
    conformance_in_vhost(|vhost| {
        declare_both(vhost);
        vhost.policy(
            "low",
            "",
            1,
            &json!({"max-length": 7, "message-ttl": 60000}),
        );
        vhost.policy("high", "^c", 9, &json!({"max-length": 3}));
        vhost.policy("elsewhere", "^C", 99, &json!({"max-length": 0}));
        expect_policy(vhost, "classic", "high", &json!({"max-length": 3}));
        vhost.delete("policies", "high");
        let low = json!({"max-length": 7, "message-ttl": 60000});
        expect_policy(vhost, "classic", "low", &low);
        vhost.delete("policies", "low");
        expect_policy(vhost, "classic", "", &json!({}));
    });
}

#[test]
fn a_policy_with_a_key_unsupported_by_the_queue_type_is_skipped() {
    conformance_in_vhost(|vhost| {
        declare_both(vhost);
        vhost.policy("low", "", 1, &json!({"max-length": 7}));
        for (key, value, supported_by) in [
            ("delivery-limit", json!(3), "quorum"),
            ("max-in-memory-length", json!(3), "quorum"),
            ("target-group-size", json!(3), "quorum"),
            ("dead-letter-strategy", json!("at-most-once"), "quorum"),
            ("queue-mode", json!("lazy"), "classic"),
            ("max-age", json!("1D"), "none"),
        ] {
            let definition = json!({key: value, "max-length": 2});
            vhost.policy("high", "", 9, &definition);
            for queue in ["classic", "quorum"] {
                if queue == supported_by {
                    expect_policy(vhost, queue, "high", &definition);
                } else {
                    expect_policy(vhost, queue, "low", &json!({"max-length": 7}));
                }
            }
            vhost.delete("policies", "high");
        }
    });
}

#[test]
fn a_policy_applies_despite_keys_that_the_queue_ignores() {
    conformance_in_vhost(|vhost| {
        declare_both(vhost);
        let definition = json!({"alternate-exchange": "x", "queue-leader-locator": "balanced",
            "consumer-timeout": 5000, "queue-version": 2});
        vhost.policy("high", "", 9, &definition);
        for queue in ["classic", "quorum"] {
            expect_policy(vhost, queue, "high", &definition);
        }
    });
}

#[test]
fn a_policy_may_be_for_queues_of_one_type() {
    conformance_in_vhost(|vhost| {
        declare_both(vhost);
        vhost.policy("low", "", 1, &json!({"max-length": 7}));
        for queue in ["classic", "quorum"] {
            let body = json!({"pattern": "", "priority": 5, "definition": {"max-length": 3},
                "apply-to": format!("{queue}_queues")});
            assert_eq!(vhost.put("policies", queue, &body).status, 201);
        }
        for queue in ["classic", "quorum"] {
            expect_policy(vhost, queue, queue, &json!({"max-length": 3}));
        }
    });
}

#[test]
fn a_policy_for_exchanges_does_not_apply_to_queues() {
    conformance_in_vhost(|vhost| {
        declare_both(vhost);
        vhost.policy("low", "", 1, &json!({"max-length": 7}));
        let body = json!({"pattern": "", "priority": 5, "apply-to": "exchanges",
            "definition": {"alternate-exchange": "x"}});
        vhost.put("policies", "high", &body);
        expect_policy(vhost, "classic", "low", &json!({"max-length": 7}));
        vhost.expect_fields("exchanges", "amq.direct", &json!({"policy": "high"}));
    });
}

#[test]
fn priorities_may_be_negative_and_fractional() {
    conformance_in_vhost(|vhost| {
        declare_both(vhost);
        vhost.policy("low", "", -2, &json!({"max-length": 7}));
        vhost.policy("high", "", -1, &json!({"max-length": 3}));
        expect_policy(vhost, "classic", "high", &json!({"max-length": 3}));
        let body = json!({"pattern": "", "priority": -0.5, "definition": {"max-length": 1}});
        vhost.put("policies", "higher", &body);
        expect_policy(vhost, "classic", "higher", &json!({"max-length": 1}));
    });
}

#[test]
fn patterns_are_perl_compatible_and_unanchored() {
    conformance_in_vhost(|vhost| {
        for (pattern, queue) in [
            ("ez", "freezer"),
            ("^(?!no)n", "never"),
            ("^w[[:alpha:]]w$", "wow"),
            ("^(a)\\1$", "aa"),
            ("(?i)^UPPER", "upper"),
            ("\\bword\\b", "a-word-b"),
            ("\\d{2}$", "d22"),
        ] {
            vhost.channel().declare(&QueueSpec::durable(queue));
            vhost.policy(queue, pattern, 0, &json!({"max-length": 5}));
            expect_policy(vhost, queue, queue, &json!({"max-length": 5}));
            vhost.delete("policies", queue);
        }
    });
}

// Java's Pattern.quote and similar functions produce \Q...\E.
#[test]
fn a_pattern_may_quote_literal_text() {
    conformance_in_vhost(|vhost| {
        let channel = vhost.channel();
        for queue in ["q.v+w", "qqv+w"] {
            channel.declare(&QueueSpec::durable(queue));
        }
        vhost.policy("p", "^\\Qq.v+\\E", 0, &json!({"max-length": 5}));
        expect_policy(vhost, "q.v+w", "p", &json!({"max-length": 5}));
        expect_policy(vhost, "qqv+w", "", &json!({}));
    });
}

#[test]
fn server_named_queues_match_too() {
    conformance_in_vhost(|vhost| {
        vhost.policy("generated", "^amq\\.gen", 0, &json!({"max-length": 5}));
        let channel = vhost.channel();
        let queue = channel.declare(&QueueSpec::transient("").exclusive()).name;
        expect_policy(vhost, &queue, "generated", &json!({"max-length": 5}));
    });
}

#[test]
fn a_policy_of_another_vhost_does_not_apply() {
    conformance_in_vhost(|vhost| {
        let other = vhost.ctx.vhost(vhost.http);
        other.policy("theirs", "", 9, &json!({"max-length": 1}));
        declare_both(vhost);
        declare_both(&other);
        expect_policy(&other, "classic", "theirs", &json!({"max-length": 1}));
        expect_policy(vhost, "classic", "", &json!({}));
    });
}
