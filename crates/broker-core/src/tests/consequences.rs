//! Tests of losses and warnings, on brokers that are described as JSON.

use std::assert_matches;

use serde_json::{Value, json};

use crate::consequences::{
    Consequence, Contents, Effect, Loss, Warning, between, new_warnings, warnings,
};
use crate::desired_state::DesiredState;
use crate::metadata::{FileOwner, Metadata};
use crate::queue::QueueCounts;

/// Returns a broker after it has applied a description of its vhost `v`:
///
/// - each queue of `queues` has a policy of its own name with these keys, except for `type`;
/// - `bindings` has a source, a queue and a key for each binding, whose source is named after its type;
/// - `policies`, `users` and `vhost` are as in definitions.
fn applied(before: &Metadata, description: &Value) -> Metadata {
    let list = |key: &str| description[key].as_array().cloned().unwrap_or_default();
    let (mut queues, mut policies) = (Vec::new(), list("policies"));
    for (name, keys) in description["queues"].as_object().into_iter().flatten() {
        let mut keys = keys.as_object().unwrap().clone();
        let arguments = json!({"x-queue-type": keys.remove("type").unwrap_or(json!("classic"))});
        queues.push(json!({"vhost": "v", "name": name, "arguments": arguments}));
        if !keys.is_empty() {
            policies
                .push(json!({"name": name, "pattern": format!("^{name}$"), "definition": keys}));
        }
    }
    let bindings = list("bindings").into_iter().map(|own| {
        let arguments = json!({"kind": own[2]});
        json!({"vhost": "v", "source": own[0], "destination": own[1], "destination_type": "queue",
               "routing_key": own[2], "arguments": arguments})
    });
    let exchanges = ["direct", "fanout", "topic", "headers"]
        .map(|kind| json!({"vhost": "v", "name": kind, "type": kind}));
    let delayed = json!({"vhost": "v", "name": "delayed", "type": "x-delayed-message", "arguments": {"x-delayed-type": "direct"}});
    let mut vhost = description.get("vhost").cloned().unwrap_or(json!({}));
    vhost["name"] = json!("v");
    let policies = policies
        .into_iter()
        .map(|own| json!({"vhost": "v", "scope": "user", "policy": own}));
    let state = json!({"policies": Vec::from_iter(policies), "objects": {"prune": true, "definitions": {
        "vhosts": [vhost], "users": list("users"), "queues": queues, "bindings": Vec::from_iter(bindings),
        "exchanges": ([&exchanges[..], &[delayed]].concat()),
    }}});
    let state: DesiredState = serde_json::from_value(state).unwrap();
    let plan = state.plan(before, FileOwner::Broker, |_, _| unreachable!());
    let mut after = before.clone();
    if let Some(change) = plan.unwrap().change {
        after.apply(&change).unwrap();
    }
    after
}

fn broker(description: &Value) -> Metadata {
    applied(&Metadata::with_all_features(), description)
}

/// Returns so many ready messages of 100 bytes, which do not expire.
fn ready(count: u64) -> Contents {
    let counts = QueueCounts {
        ready: count,
        ready_bytes: 100 * count,
        ..QueueCounts::default()
    };
    Contents {
        counts,
        expires: Some(false),
    }
}

fn expiring(count: u64) -> Contents {
    Contents {
        expires: Some(true),
        ..ready(count)
    }
}

fn consumed(mut contents: Contents) -> Contents {
    contents.counts.consumers = 1;
    contents
}

/// Returns the consequences of a change. The queues that `contents` does not name are empty.
fn change(from: &Value, to: &Value, contents: &[(&str, Contents)]) -> Vec<Consequence> {
    let before = broker(from);
    let after = applied(&before, to);
    let mut asked = Vec::new();
    let possible = between(&before, &after, |id| {
        asked.push(id);
        None
    });
    let found = between(&before, &after, |id| {
        assert!(
            asked.contains(&id),
            "a run without counts asks for all of them"
        );
        let name = before
            .queue_by_id(id)
            .map_or("delayed", |own| own.name.as_str());
        let found = contents.iter().find(|(own, _)| *own == name);
        Some(found.map_or_else(Contents::default, |(_, own)| *own))
    });
    let is_possible = |own: Loss| {
        possible
            .iter()
            .any(|other| other.loss().is_some_and(|other| other.name == own.name))
    };
    assert!(
        found.iter().filter_map(Consequence::loss).all(is_possible),
        "{found:?}"
    );
    found
}

/// Returns each loss as its queue, its number of messages and its cause.
fn losses(from: &Value, to: &Value, contents: &[(&str, Contents)]) -> Vec<String> {
    let found = change(from, to, contents).into_iter();
    let describe = |own: Consequence| match own.effect {
        Effect::OverLimit {
            dropped: Some(dropped),
            ..
        }
        | Effect::WaitingDropped(dropped) => {
            let cause = format!("{:?}", dropped.cause);
            let cause = cause.split('(').next().unwrap().to_owned();
            format!("{} {} {cause}", own.name, dropped.messages)
        }
        other => format!("{} {other:?}", own.name),
    };
    found
        .filter(|own| own.loss().is_some())
        .map(describe)
        .collect()
}

/// Returns `description` with these keys of one queue.
fn with(description: &Value, queue: &str, keys: Value) -> Value {
    let mut changed = description.clone();
    for (key, value) in keys.as_object().unwrap() {
        changed["queues"][queue][key] = value.clone();
    }
    changed
}

fn to_queue(name: &str) -> Value {
    json!({"dead-letter-exchange": "", "dead-letter-routing-key": name})
}

const NONE: [&str; 0] = [];

#[test]
fn a_lower_limit_removes_what_exceeds_it_including_unacknowledged_messages() {
    let removed = |from: Value, to: Value, contents| {
        let [from, to] = [from, to].map(|own| json!({"queues": {"q": own}}));
        losses(&from, &to, &[("q", contents)])
    };
    let of = |to| removed(json!({"max-length": 50}), to, ready(10));
    assert_eq!(of(json!({"max-length": 4})), ["q 6 NoExchange"]);
    assert_eq!(of(json!({"max-length-bytes": 250})), ["q 8 NoExchange"]);
    assert_eq!(of(json!({"max-length": 10})), NONE);
    let rejecting = json!({"max-length": 4, "overflow": "reject-publish"});
    assert_eq!(of(rejecting.clone()), NONE);
    assert_eq!(
        removed(rejecting, json!({"max-length": 4}), ready(10)),
        ["q 6 NoExchange"]
    );
    let mut held = consumed(ready(0));
    (held.counts.unacked, held.counts.unacked_bytes) = (100, 100);
    for key in ["max-length", "max-length-bytes"] {
        assert_eq!(
            removed(json!({}), json!({key: 10}), held),
            ["q 90 NoExchange"]
        );
    }
}

#[test]
fn a_lower_limit_is_a_loss_if_the_queue_cannot_be_counted() {
    let before = broker(&json!({"queues": {"q": {}}}));
    let after = applied(&before, &json!({"queues": {"q": {"max-length": 99}}}));
    let found = between(&before, &after, |_| None);
    assert_matches!(found[0].effect, Effect::OverLimit { removed: None, .. });
    assert!(found[0].loss().is_some());
}

#[test]
fn an_expiry_is_a_loss_only_without_consumers() {
    let [from, to] = [
        json!({"dead-letter-exchange": "fanout"}),
        json!({"expires": 7}),
    ]
    .map(|own| json!({"queues": {"q": own}}));
    for (contents, is_loss) in [(ready(10), true), (consumed(ready(10)), false)] {
        let found = change(&from, &to, &[("q", contents)]);
        assert_matches!(found[0].effect, Effect::Expires { .. });
        assert_eq!(found[1].effect, Effect::LosesDeadLetterExchange);
        assert_eq!(
            [0, 1].map(|own| found[own].loss().is_some()),
            [is_loss, false]
        );
    }
}

#[test]
fn the_excess_of_a_limit_is_followed_to_where_it_ends() {
    let limited = |source: Value, target: Value, contents| {
        let from = json!({"queues": {"q": source, "dead": target, "parked": {}}, "bindings": [["fanout", "q", ""]]});
        let to = with(&from, "q", json!({"max-length": 100}));
        losses(&from, &to, &[("q", ready(500)), ("dead", contents)])
    };
    let of = |target| limited(to_queue("dead"), target, ready(0));
    assert_eq!(of(json!({})), NONE);
    assert_eq!(of(json!({"type": "stream"})), NONE);
    assert_eq!(of(json!({"capacity-messages": 1})), NONE);
    assert_eq!(of(json!({"max-length": 400})), NONE);
    assert_eq!(of(json!({"max-length": 300})), ["q 100 NoExchange"]);
    assert_eq!(of(json!({"max-length-bytes": 1_000})), ["q 390 NoExchange"]);
    assert_eq!(
        of(json!({"max-length": 1, "overflow": "reject-publish"})),
        ["q 399 Refused"]
    );
    assert_eq!(of(json!({"message-ttl": 1_000})), ["q 400 NoExchange"]);
    assert_eq!(of(json!({"expires": 1_000})), ["q 400 QueueExpires"]);
    let expiring_to = |name| {
        with(
            &json!({"queues": {"dead": to_queue(name)}}),
            "dead",
            json!({"message-ttl": 1}),
        )["queues"]["dead"]
            .clone()
    };
    assert_eq!(of(expiring_to("parked")), NONE);
    assert_eq!(of(expiring_to("q")), ["q 400 Cycle"]);
    assert_eq!(
        limited(
            to_queue("dead"),
            json!({"message-ttl": 1}),
            consumed(ready(0))
        ),
        NONE
    );
    assert_eq!(
        limited(to_queue("dead"), json!({"max-length": 400}), ready(7)),
        ["q 7 NoExchange"]
    );

    let from = |source| limited(source, json!({}), ready(0));
    assert_eq!(from(to_queue("typo")), ["q 400 Unroutable"]);
    assert_eq!(
        from(json!({"dead-letter-exchange": "fanout"})),
        ["q 400 Cycle"]
    );
    let mut quorum = to_queue("typo");
    quorum["type"] = json!("quorum");
    assert_eq!(from(quorum.clone()), ["q 400 Unroutable"]);
    quorum["dead-letter-strategy"] = json!("at-least-once");
    assert_eq!(from(quorum), NONE);
}

#[test]
fn one_copy_keeps_a_message_and_two_queues_share_the_room_of_a_third() {
    let source = json!({"dead-letter-exchange": "fanout"});
    let mut from = json!({"queues": {"a": source, "b": source, "dead": {"max-length": 10}, "log": {}},
                          "bindings": [["fanout", "dead", ""]]});
    let of = |from: &Value| {
        let to = with(
            &with(from, "a", json!({"max-length": 0})),
            "b",
            json!({"max-length": 0}),
        );
        losses(from, &to, &[("a", ready(8)), ("b", ready(8))])
    };
    assert_eq!(of(&from), ["b 6 NoExchange"]);
    from["queues"]["dead"] = json!({"message-ttl": 1});
    assert_eq!(of(&from), ["a 8 NoExchange", "b 8 NoExchange"]);
    from["bindings"] = json!([["fanout", "dead", ""], ["fanout", "log", ""]]);
    assert_eq!(of(&from), NONE);
}

#[test]
fn messages_that_wait_to_expire_are_lost_with_their_route() {
    let retries = [("wait", expiring(300)), ("mail", consumed(ready(0)))];
    for exchange in ["direct", "fanout", "topic", "headers"] {
        let from = json!({
            "queues": {"wait": {"dead-letter-exchange": exchange}, "mail": {"max-length": 999}, "other": {}},
            "bindings": [["topic", "wait", "#"], [exchange, "mail", "send"], ["direct", "other", "else"]],
        });
        let mut displaced = from.clone();
        displaced["policies"] =
            json!([{"name": "cap", "pattern": "", "priority": 5, "definition": {"capacity": 9}}]);
        assert_eq!(
            losses(&from, &displaced, &retries),
            ["wait 300 NoExchange"],
            "{exchange}"
        );
        for contents in [ready(300), consumed(expiring(300))] {
            assert_eq!(
                losses(&from, &displaced, &[("wait", contents)]),
                [r#"wait DisplacedDeadLetterExchange("wait")"#]
            );
        }

        let mut unbound = from.clone();
        unbound["bindings"].as_array_mut().unwrap().remove(1);
        assert_eq!(losses(&from, &unbound, &retries).len(), 1, "{exchange}");
        assert_eq!(
            losses(
                &unbound,
                &with(&unbound, "wait", json!({"capacity": 9})),
                &retries
            ),
            NONE
        );

        let short_lived = with(&from, "mail", json!({"message-ttl": 1, "max-length": 1}));
        assert_eq!(
            losses(&from, &short_lived, &retries),
            NONE,
            "its consumer takes them"
        );
        assert_eq!(
            losses(&from, &short_lived, &retries[..1]),
            ["wait 300 NoExchange"]
        );
    }
}

#[test]
fn a_dead_letter_exchange_is_a_loss_if_it_goes_while_its_policy_still_sets_it() {
    let policy = |name: &str, pattern: &str, priority: i64, definition: Value| json!({"name": name, "pattern": pattern, "priority": priority, "definition": definition});
    let exchange = json!({"dead-letter-exchange": "fanout"});
    let giver = policy("failures", "^q$", 0, exchange.clone());
    let with_policies = |policies: Value| json!({"queues": {"q": {}}, "policies": policies});
    let from = with_policies(json!([giver]));
    let of = |policies: Value| losses(&from, &with_policies(policies), &[]);
    let limit = json!({"max-length": 9});
    let lost = [r#"q DisplacedDeadLetterExchange("failures")"#];

    let mut displacing = policy("limit", "q", 5, limit.clone());
    assert_eq!(of(json!([giver, displacing])), lost);
    let skipped = json!({"dead-letter-exchange": "fanout", "delivery-limit": 3});
    assert_eq!(of(json!([policy("failures", "^q$", 0, skipped)])), lost);

    displacing["additive"] = json!(true);
    assert_eq!(of(json!([giver, displacing])), NONE);
    let another = policy("other", "q", 5, json!({"dead-letter-exchange": "topic"}));
    assert_eq!(of(json!([giver, another])), NONE);
    assert_eq!(of(json!([])), NONE);
    assert_eq!(of(json!([policy("failures", "^q$", 0, limit)])), NONE);
    assert_eq!(of(json!([policy("failures", "^r$", 0, exchange)])), NONE);
}

#[test]
fn a_binding_for_keys_that_the_queue_cannot_have_is_no_loss() {
    let from = json!({
        "queues": {"wait": {"dead-letter-exchange": "direct"}, "mail": {}, "other": {}},
        "bindings": [["topic", "wait", "send.*"], ["direct", "mail", "send.now"], ["direct", "other", "else"]],
    });
    let mut to = from.clone();
    to["bindings"].as_array_mut().unwrap().pop();
    assert_eq!(losses(&from, &to, &[("wait", expiring(300))]), NONE);
}

#[test]
fn the_messages_of_a_delayed_exchange_are_lost_with_its_binding() {
    let from = json!({"queues": {"q": {}}, "bindings": [["delayed", "q", "k"]]});
    let to = json!({"queues": {"q": {}}});
    assert_eq!(
        losses(&from, &to, &[("delayed", ready(5))]),
        ["delayed 5 Unroutable"]
    );
    assert_eq!(losses(&from, &to, &[]), NONE);
}

#[test]
fn a_dense_cycle_of_queues_is_followed_within_a_bound() {
    let names = Vec::from_iter((0..40).map(|number| format!("q{number}")));
    let keys = json!({"message-ttl": 1, "max-length": 9, "dead-letter-exchange": "fanout"});
    let queues = Value::from_iter(names.iter().map(|own| (own.clone(), keys.clone())));
    let bindings = Vec::from_iter(names.iter().map(|own| json!(["fanout", own, ""])));
    let from = json!({"queues": queues, "bindings": bindings});
    let to = with(&from, "q0", json!({"max-length": 1}));
    let before = broker(&from);
    let found = between(&before, &applied(&before, &to), |_| Some(ready(5)));
    assert!(found[0].loss().is_some());
}

/// Checks that there is one warning for each text, and no other.
#[track_caller]
fn expect_warnings(found: Vec<Warning>, texts: &[&str]) {
    let found = Vec::from_iter(found.iter().map(Warning::sentence));
    let matches = found
        .iter()
        .zip(texts)
        .all(|(own, text)| own.contains(text));
    assert!(matches && found.len() == texts.len(), "{found:#?}");
}

#[test]
fn a_key_without_effect_is_a_warning_with_and_without_a_queue() {
    let retry = |key: &str, value: i64| json!({"delayed-retry-type": "all", "delayed-retry-min": 5, key: value});
    for (keys, text) in [
        (
            retry("delayed-retry-multiplier", 2),
            "delayed-retry-multiplier, which has no effect without a delayed-retry-max",
        ),
        (
            json!({"delayed-retry-min": 5}),
            "delayed-retry-min, which has no effect without delayed-retry-type",
        ),
        (
            json!({"dead-letter-routing-key": "k"}),
            "no effect without dead-letter-exchange",
        ),
        (
            json!({"flow-resume-messages": 5}),
            "no effect without capacity-messages",
        ),
        (
            json!({"dead-letter-exchange": "direct"}),
            "is a dead-letter exchange without bindings",
        ),
        (json!({"queue-mode": "lazy"}), "no effect in this broker"),
    ] {
        expect_warnings(warnings(&broker(&json!({"queues": {"q": keys}}))), &[text]);
        let unused = json!({"policies": [{"name": "p", "pattern": "^none$", "definition": keys}]});
        expect_warnings(warnings(&broker(&unused)), &[text]);
    }
}

#[test]
fn a_policy_that_is_skipped_tied_or_never_applied_is_a_warning() {
    let of = |priority: i64, definition: Value| {
        let policy =
            json!({"name": "z", "pattern": "^q", "priority": priority, "definition": definition});
        warnings(&broker(
            &json!({"queues": {"q": {"max-length": 1}}, "policies": [policy]}),
        ))
    };
    let skipped = "policy 'z' in vhost 'v' is skipped as a whole for the type classic, which lacks its key delivery-limit (queue 'q')";
    expect_warnings(of(1, json!({"delivery-limit": 1})), &[skipped]);
    expect_warnings(
        of(0, json!({"expires": 1})),
        &["'z' in vhost 'v' has the same priority as 'q'"],
    );
    expect_warnings(
        of(1, json!({"expires": 1})),
        &["'q' in vhost 'v' applies nowhere, because 'z'"],
    );
}

#[test]
fn a_usual_configuration_has_no_warning() {
    let mut jobs = json!({"type": "quorum", "dead-letter-exchange": "direct", "delivery-limit": 3, "capacity": 0});
    jobs["delayed-retry-type"] = json!("failed");
    for (key, value) in [("min", 5), ("max", 50), ("multiplier", 2)] {
        jobs[format!("delayed-retry-{key}")] = json!(value);
    }
    let description = json!({
        "queues": {"jobs": jobs, "dead": {}, "wait": to_queue("jobs"), "log": {"type": "stream", "max-age": "1D"}},
        "bindings": [["topic", "jobs", "job.*"], ["direct", "dead", "job.mail"]],
        "policies": [
            {"name": "all", "pattern": "", "priority": -1, "definition": {"max-length": 1_000}},
            {"name": "unroutable", "pattern": "^topic$", "definition": {"alternate-exchange": "fanout"}},
        ],
    });
    let metadata = broker(&description);
    expect_warnings(warnings(&metadata), &[]);
    expect_warnings(new_warnings(&broker(&json!({})), &metadata, |_| true), &[]);
}

#[test]
fn a_change_warns_of_what_it_breaks() {
    let from = json!({
        "queues": {"q": {"expires": 9}, "r": {}},
        "policies": [{"name": "wide", "pattern": "^[qr]", "priority": -1, "definition": {"message-ttl": 1}}],
        "bindings": [["topic", "q", "#"]],
        "users": [{"name": "admin", "tags": ["administrator"]}],
    });
    let before = broker(&from);
    for (key, value, texts) in [
        (
            "bindings",
            json!([]),
            &["exchange 'topic' in vhost 'v' will route nothing"][..],
        ),
        (
            "users",
            json!([]),
            &["user 'admin' stops being an administrator"],
        ),
        (
            "vhost",
            json!({"default_queue_type": "quorum"}),
            &["gets error 406 (queue 'q' and 1 more)"],
        ),
        (
            "vhost",
            json!({"limits": {"max-queues": 2}}),
            &["at its max-queues"],
        ),
        (
            "queues",
            json!({"q": to_queue("typo"), "r": {}}),
            &["routes dead letters to no other queue"],
        ),
        (
            "queues",
            json!({"q": {}, "r": {"expires": 9}}),
            &["displaces 'wide', and lacks its keys message-ttl"],
        ),
    ] {
        let mut to = from.clone();
        to[key] = value;
        expect_warnings(
            new_warnings(&before, &applied(&before, &to), |_| false),
            texts,
        );
    }
}
