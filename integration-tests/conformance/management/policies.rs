//! Policies over HTTP: validation, defaults and listing.

use integration_tests::{Vhost, conformance_in_vhost};
use serde_json::{Value as Json, json};

use super::{expect_bad, expect_missing};

/// Returns a valid policy with these fields replaced; null removes a field.
fn policy(changed: &Json) -> Json {
    let mut policy = json!({"pattern": ".*", "definition": {"max-length": 5}, "priority": 0,
        "apply-to": "queues"});
    let fields = policy.as_object_mut().expect("Fields.");
    for (key, value) in changed.as_object().expect("Fields.") {
        match value {
            Json::Null => fields.remove(key),
            value => fields.insert(key.clone(), value.clone()),
        };
    }
    policy
}

/// Checks that this definition is refused, and that nothing of it is kept.
#[track_caller]
fn expect_invalid(vhost: &Vhost<'_>, definition: &Json, text: &str) {
    let answer = vhost.put("policies", "p", &policy(&json!({"definition": definition})));
    expect_bad(&answer, &format!("Validation failed\n\n{text}"));
    assert_eq!(vhost.get("policies", ""), json!([]));
}

#[test]
fn numbers_out_of_their_range_are_refused() {
    conformance_in_vhost(|vhost| {
        for (definition, text) in [
            (
                json!({"max-length": "5"}),
                "<<\"5\">> is not a valid maximum length\n",
            ),
            (
                json!({"max-length": -1}),
                "-1 is not a valid maximum length\n",
            ),
            (
                json!({"message-ttl": -1}),
                "-1 is not a valid message TTL\n",
            ),
            (json!({"expires": 0}), "0 is not a valid queue expiry\n"),
        ] {
            expect_invalid(vhost, &definition, text);
        }
    });
}

#[test]
fn unsupported_values_are_refused_with_rabbitmqs_text() {
    conformance_in_vhost(|vhost| {
        for (definition, text) in [
            (
                json!({"queue-version": 3}),
                "3 is not a valid queue-version value\n",
            ),
            (
                json!({"target-group-size": 0}),
                "0 is not a valid qq target count value\n",
            ),
            (
                json!({"delayed-retry-type": "x"}),
                "<<\"x\">> is not a valid delayed retry type. Must be one of: all, failed, \
                 returned, disabled\n",
            ),
            (
                json!({"delayed-retry-type": "all", "delayed-retry-min": 5, "delayed-retry-max": 1}),
                "delayed-retry-max (1) must not be smaller than delayed-retry-min (5)\n",
            ),
        ] {
            expect_invalid(vhost, &definition, text);
        }
    });
}

#[test]
fn keys_that_are_unknown_are_named() {
    conformance_in_vhost(|vhost| {
        let text = "[{<<\"bogus\">>,1}] are not recognised policy settings\n";
        expect_invalid(vhost, &json!({"bogus": 1, "max-length": 5}), text);
    });
}

#[test]
fn argument_only_settings_are_refused_in_policies() {
    conformance_in_vhost(|vhost| {
        for key in ["max-priority", "single-active-consumer"] {
            let definition = json!({ key: 5 });
            let answer = vhost.put("policies", "p", &policy(&json!({"definition": definition})));
            assert_eq!(
                (answer.refusal().0, answer.refusal().1),
                (400, "bad_request"),
                "{key}"
            );
        }
    });
}

#[test]
fn values_of_a_wrong_type_are_refused() {
    conformance_in_vhost(|vhost| {
        for definition in [
            json!({"overflow": "bogus"}),
            json!({"overflow": 5}),
            json!({"dead-letter-exchange": 5}),
            json!({"dead-letter-routing-key": 7}),
            json!({"dead-letter-strategy": "x"}),
            json!({"delivery-limit": "x"}),
            json!({"alternate-exchange": 5}),
            json!({"max-length-bytes": "x"}),
            json!({"message-ttl": 1.5}),
            json!({"queue-leader-locator": "x"}),
            json!({"delayed-retry-type": "all"}),
            json!({"consumer-timeout": -1}),
        ] {
            let body = policy(&json!({"definition": definition}));
            let answer = vhost.put("policies", "p", &body);
            let (status, error, reason) = answer.refusal();
            assert_eq!((status, error), (400, "bad_request"), "{definition}");
            let reason = reason.as_str().unwrap_or_default();
            assert!(
                reason.starts_with("Validation failed\n\n"),
                "{definition}: {reason}"
            );
        }
        assert_eq!(vhost.get("policies", ""), json!([]));
    });
}

#[test]
fn an_empty_definition_is_refused() {
    conformance_in_vhost(|vhost| {
        expect_invalid(vhost, &json!({}), "no policy provided\n");
    });
}

#[test]
fn fields_that_are_missing_are_named() {
    conformance_in_vhost(|vhost| {
        for (changed, reason) in [
            (json!({"pattern": null}), "[{key_missing,pattern}]"),
            (json!({"definition": null}), "[{key_missing,definition}]"),
        ] {
            expect_bad(&vhost.put("policies", "p", &policy(&changed)), reason);
        }
    });
}

#[test]
fn invalid_fields_are_refused() {
    conformance_in_vhost(|vhost| {
        for (changed, text) in [
            (
                json!({"apply-to": "zebras"}),
                "apply-to 'zebras' unrecognised; should be one of: 'queues', 'classic_queues',  \
                 'quorum_queues', 'streams', 'exchanges', or 'all'\n",
            ),
            (
                json!({"priority": "high"}),
                "priority should be a number, actually was <<\"high\">>\n",
            ),
        ] {
            let answer = vhost.put("policies", "p", &policy(&changed));
            expect_bad(&answer, &format!("Validation failed\n\n{text}"));
        }
        let answer = vhost.put("policies", "p", &policy(&json!({"pattern": "("})));
        let reason = answer.refusal().2.as_str().unwrap_or_default();
        let start = "Validation failed\n\npattern should be regular expression but is invalid: {";
        assert!(reason.starts_with(start), "{reason}");
        assert_eq!(vhost.get("policies", ""), json!([]));
    });
}

#[test]
fn a_policy_can_be_created_updated_read_and_deleted() {
    conformance_in_vhost(|vhost| {
        assert_eq!(vhost.put("policies", "p", &policy(&json!({}))).status, 201);
        let changed = policy(&json!({"priority": 7, "definition": {"message-ttl": 0}}));
        assert_eq!(vhost.put("policies", "p", &changed).status, 204);
        let wanted = json!({"vhost": vhost.name, "name": "p", "pattern": ".*", "priority": 7,
            "apply-to": "queues", "definition": {"message-ttl": 0}});
        assert_eq!(vhost.get("policies", "p"), wanted);
        assert_eq!(vhost.get("policies", ""), json!([wanted]));
        assert_eq!(vhost.delete("policies", "p").status, 204);
        expect_missing(&vhost.delete("policies", "p"));
    });
}

#[test]
fn apply_to_defaults_to_all_and_priority_to_0() {
    conformance_in_vhost(|vhost| {
        let body = policy(&json!({"apply-to": null, "priority": null}));
        assert_eq!(vhost.put("policies", "p", &body).status, 201);
        let shown = vhost.get("policies", "p");
        assert_eq!(
            (&shown["apply-to"], &shown["priority"]),
            (&json!("all"), &json!(0))
        );
    });
}

#[test]
fn large_limits_are_accepted() {
    conformance_in_vhost(|vhost| {
        let definition = json!({"max-length": 1_u64 << 40, "max-length-bytes": 1_u64 << 50});
        let body = policy(&json!({"definition": definition}));
        assert_eq!(vhost.put("policies", "p", &body).status, 201);
        assert_eq!(vhost.get("policies", "p")["definition"], definition);
    });
}

#[test]
fn some_invalid_values_are_refused_with_an_explanation() {
    conformance_in_vhost(|vhost| {
        for (definition, why) in [
            (
                json!({"delayed-retry-type": "all", "delayed-retry-min": 0}),
                "0 is not a valid delayed retry minimum delay. Must be a positive integer",
            ),
            (
                json!({"queue-master-locator": "min-masters"}),
                "use of deprecated queue-master-locator argument is not permitted",
            ),
            (
                json!({"stream-filter-size-bytes": 5}),
                "5 is not a valid filter size. Valid range is 16-255",
            ),
        ] {
            let policy = json!({"pattern": "", "definition": definition});
            let reason = format!("Validation failed\n\n{why}\n");
            expect_bad(&vhost.put("policies", "p", &policy), &reason);
        }
    });
}
