//! Operator policies: how they merge with a policy, and where they are listed.

use integration_tests::{QueueSpec, Vhost, conformance_in_vhost};
use serde_json::{Value as Json, json};

use super::{all, expect_missing};

/// Sets a policy and an operator policy, and asserts the effective definition of queue `q`.
#[track_caller]
fn expect_merged(vhost: &Vhost<'_>, policy: &Json, operators: &Json, merged: &Json) {
    vhost.policy("user", "^q$", 0, policy);
    vhost.operator_policy("operator", "^q$", operators);
    let wanted = json!({"policy": "user", "operator_policy": "operator",
        "effective_policy_definition": merged});
    vhost.expect_fields("queues", "q", &wanted);
}

#[test]
fn the_smaller_limit_wins_and_other_keys_are_merged() {
    conformance_in_vhost(|vhost| {
        vhost.channel().declare(&QueueSpec::durable("q"));
        expect_merged(
            vhost,
            &json!({"max-length": 9, "message-ttl": 5000, "expires": 100_000}),
            &json!({"max-length": 2, "message-ttl": 50_000, "max-length-bytes": 7}),
            &json!({"max-length": 2, "message-ttl": 5000, "expires": 100_000,
                "max-length-bytes": 7}),
        );
    });
}

#[test]
fn the_operator_policys_overflow_wins() {
    conformance_in_vhost(|vhost| {
        vhost.channel().declare(&QueueSpec::durable("q"));
        expect_merged(
            vhost,
            &json!({"overflow": "reject-publish"}),
            &json!({"overflow": "drop-head"}),
            &json!({"overflow": "drop-head"}),
        );
    });
}

#[test]
fn a_finite_delivery_limit_wins_over_an_unlimited_one() {
    conformance_in_vhost(|vhost| {
        vhost.channel().declare(&QueueSpec::quorum("q"));
        for (policy, operators, merged) in [(-1, 4, 4), (9, 4, 4), (9, -4, 9)] {
            let limit = |limit: i32| json!({"delivery-limit": limit});
            expect_merged(vhost, &limit(policy), &limit(operators), &limit(merged));
        }
    });
}

#[test]
fn the_larger_group_size_wins() {
    conformance_in_vhost(|vhost| {
        vhost.channel().declare(&QueueSpec::quorum("q"));
        for (policy, operators) in [(3, 5), (5, 3)] {
            let size = |size: i32| json!({"target-group-size": size});
            expect_merged(vhost, &size(policy), &size(operators), &size(5));
        }
    });
}

#[test]
fn an_operator_policy_applies_without_a_policy() {
    conformance_in_vhost(|vhost| {
        vhost.channel().declare(&QueueSpec::durable("q"));
        vhost.operator_policy("operator", "^q$", &json!({"max-length": 4}));
        let wanted = json!({"policy": null, "operator_policy": "operator",
            "effective_policy_definition": {"max-length": 4}});
        vhost.expect_fields("queues", "q", &wanted);
    });
}

#[test]
fn an_operator_policy_with_a_key_of_another_queue_type_is_skipped() {
    conformance_in_vhost(|vhost| {
        vhost.channel().declare(&QueueSpec::durable("q"));
        vhost.operator_policy("operator", "^q$", &json!({"delivery-limit": 4}));
        vhost.policy("user", "^q$", 0, &json!({"max-length": 9}));
        let wanted = json!({"policy": "user", "operator_policy": null,
            "effective_policy_definition": {"max-length": 9}});
        vhost.expect_fields("queues", "q", &wanted);
    });
}

#[test]
fn operator_policies_are_listed_separately() {
    conformance_in_vhost(|vhost| {
        vhost.policy("user", "", 0, &json!({"max-length": 9}));
        vhost.operator_policy("operator", "", &json!({"max-length": 9}));
        assert_eq!(all(&vhost.get("policies", ""), "name"), ["user"]);
        assert_eq!(
            all(&vhost.get("operator-policies", ""), "name"),
            ["operator"]
        );
        assert_eq!(vhost.delete("operator-policies", "operator").status, 204);
        expect_missing(&vhost.delete("operator-policies", "operator"));
    });
}

#[test]
fn keys_not_allowed_in_operator_policies_are_refused() {
    conformance_in_vhost(|vhost| {
        for key in ["dead-letter-exchange", "alternate-exchange", "bogus"] {
            let body = json!({"pattern": "", "definition": {key: "x"}});
            let answer = vhost.put("operator-policies", "operator", &body);
            assert_eq!(
                (answer.refusal().0, answer.refusal().1),
                (400, "bad_request"),
                "{key}"
            );
        }
        assert_eq!(vhost.get("operator-policies", ""), json!([]));
    });
}
