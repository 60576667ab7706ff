//! Property tests of merging against an independent implementation of the documented rules. Each
//! key's resolution rule is applied to an argument, a policy value and an operator policy value,
//! any of which may be missing.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use amqp::Value;
use proptest::prelude::*;

use super::*;
use crate::names::{ExchangeName, VhostName};
use crate::policy::{ApplyTo, PolicyForm, PolicyList, PolicyOrigin, PolicyScope};
use crate::setting_table::Values;
use crate::settings::Overflow;

/// How a conflict between a policy and an operator policy, or an argument, is resolved.
#[derive(Clone, Copy, Debug)]
enum Resolution {
    Smaller,
    Larger,
    /// The larger if one is negative, else the smaller.
    DeliveryLimit,
}

fn resolve(one: Option<i64>, other: Option<i64>, how: Resolution) -> Option<i64> {
    let (Some(one), Some(other)) = (one, other) else {
        return one.or(other);
    };
    Some(match how {
        Resolution::Smaller => one.min(other),
        Resolution::Larger => one.max(other),
        Resolution::DeliveryLimit if one < 0 || other < 0 => one.max(other),
        Resolution::DeliveryLimit => one.min(other),
    })
}

// rabbitmq docs: policies, operator policy conflict resolution
const NUMBERS: [(&str, Resolution); 10] = [
    ("message-ttl", Resolution::Smaller),
    ("expires", Resolution::Smaller),
    ("max-length", Resolution::Smaller),
    ("max-length-bytes", Resolution::Smaller),
    ("max-in-memory-length", Resolution::Smaller),
    ("max-in-memory-bytes", Resolution::Smaller),
    ("delivery-limit", Resolution::DeliveryLimit),
    ("target-group-size", Resolution::Larger),
    ("delayed-retry-min", Resolution::Larger),
    ("delayed-retry-max", Resolution::Smaller),
];

// From the same source.
const CHOICES: [(&str, &[&str]); 3] = [
    (
        "overflow",
        &["drop-head", "reject-publish", "reject-publish-dlx"],
    ),
    ("queue-version", &["1", "2"]),
    (
        "delayed-retry-type",
        &["disabled", "all", "failed", "returned"],
    ),
];

const QUEUES: [&str; 4] = ["q1", "q2", "xq1", "y"];

/// An implementation of a pattern in `PATTERNS` that uses no regular expression.
type Matches = fn(&str) -> bool;
const PATTERNS: [(&str, Matches); 4] = [
    ("", |_| true),
    ("^q", |name| name.starts_with('q')),
    ("q1$", |name| name.ends_with("q1")),
    ("[x-y]", |name| name.contains(['x', 'y'])),
];

/// The generated fields of a policy.
#[derive(Clone, Debug)]
struct PolicyInput {
    name: &'static str,
    priority: i64,
    pattern: usize,
    apply_to: ApplyTo,
    key: &'static str,
}

fn policy_input() -> impl Strategy<Value = PolicyInput> {
    let applies = [
        ApplyTo::All,
        ApplyTo::Exchanges,
        ApplyTo::Queues,
        ApplyTo::ClassicQueues,
        ApplyTo::QuorumQueues,
        ApplyTo::Streams,
    ];
    let strategy = (
        prop::sample::select(vec!["a", "b", "c", "d"]),
        0i64..3,
        0..PATTERNS.len(),
        prop::sample::select(applies.to_vec()),
        prop::sample::select(vec!["max-length", "delivery-limit", "queue-mode"]),
    );
    strategy.prop_map(|(name, priority, pattern, apply_to, key)| PolicyInput {
        name,
        priority,
        pattern,
        apply_to,
        key,
    })
}

impl PolicyInput {
    fn parsed(&self) -> Policy {
        let value = match self.key {
            "queue-mode" => PolicyValue::text("lazy"),
            _ => PolicyValue::Integer(5),
        };
        let form = PolicyForm::new(
            self.name,
            PATTERNS[self.pattern].0,
            self.apply_to,
            self.priority,
            PolicyValue::Map(vec![(self.key.into(), value)]),
        );
        let vhost = VhostName::new("/");
        Policy::parse(&form, PolicyScope::User, PolicyOrigin::Api, &vhost).expect("a policy")
    }

    // rabbitmq docs: policies, which policy applies
    fn applies_to(&self, name: &str, kind: QueueKind) -> bool {
        let is_quorum = kind == QueueKind::Quorum;
        let is_covered = match self.apply_to {
            ApplyTo::All | ApplyTo::Queues => true,
            ApplyTo::ClassicQueues => !is_quorum,
            ApplyTo::QuorumQueues => is_quorum,
            ApplyTo::Exchanges | ApplyTo::Streams => false,
        };
        let is_inapplicable = match self.key {
            "delivery-limit" => !is_quorum,
            "queue-mode" => is_quorum,
            _ => false,
        };
        is_covered && !is_inapplicable && PATTERNS[self.pattern].1(name)
    }
}

fn policy(key: &str, value: PolicyValue, scope: PolicyScope) -> Policy {
    let form = PolicyForm::new(
        "p",
        "",
        ApplyTo::All,
        0,
        // A retry type requires a minimum delay.
        PolicyValue::Map(match key {
            "delayed-retry-type" => vec![
                (key.into(), value),
                ("delayed-retry-min".into(), PolicyValue::Integer(5)),
            ],
            _ => vec![(key.into(), value)],
        }),
    );
    Policy::parse(&form, scope, PolicyOrigin::Api, &VhostName::new("/")).expect("a policy")
}

fn effective(
    kind: QueueKind,
    arguments: &Table,
    policy: Option<&Policy>,
    operator: Option<&Policy>,
) -> EffectiveSettings {
    effective_settings(SettingsInputs {
        kind,
        arguments,
        policies: &super::AppliedPolicies::only(policy, Some(kind)),
        operator,
        vhost_defaults: &Definition::new(),
        defaults: &QuorumDefaults::default(),
        deviations: Default::default(),
    })
}

/// Each key is set to a smaller and a larger value, or to two different words.
#[test]
fn a_queue_with_an_argument_has_the_same_settings_with_and_without_a_default_for_that_key() {
    let words = |key| match key {
        "overflow" => Some(["drop-head", "reject-publish"]),
        "delayed-retry-type" => Some(["all", "failed"]),
        "queue-leader-locator" => Some(["client-local", "balanced"]),
        "dead-letter-strategy" => Some(["at-most-once", "at-least-once"]),
        "delivery-limit-counts" => Some(["returns", "failures"]),
        "consumer-timeout-action" => Some(["close", "return"]),
        "dead-letter-exchange" | "dead-letter-routing-key" => Some(["a", "b"]),
        "deduplication-header" | "group-header" => Some(["a", "b"]),
        "deduplication-property" => Some(["message_id", "correlation_id"]),
        "deduplication-keep" => Some(["first", "last"]),
        "group-property" => Some(["routing_key", "app_id"]),
        _ => None,
    };
    for setting in
        setting_table::policy_keys(PolicyScope::User).filter(|own| own.argument.is_some())
    {
        let key = setting.key;
        let values = match words(key) {
            Some(words) => words.map(Value::from),
            None if matches!(key, "expire-anywhere" | "message-deduplication") => {
                [false, true].map(Value::Bool)
            }
            None => [2, 9].map(Value::I64),
        };
        for (own, other) in [(&values[0], &values[1]), (&values[1], &values[0])] {
            // The other retry keys count only if retries are enabled.
            let mut arguments = Table::new();
            arguments.insert("x-delayed-retry-type", "all");
            arguments.insert("x-delayed-retry-min", Value::I64(1));
            // Likewise the keys that refine a work queue setting.
            match key {
                "group-max-unacked" | "group-max-length" => {
                    arguments.insert("x-group-header", "a");
                }
                "delivery-rate-period" | "delivery-burst" => {
                    arguments.insert("x-delivery-rate", Value::I64(5));
                }
                _ => {
                    arguments.insert("x-message-deduplication", true);
                }
            }
            arguments.insert(format!("x-{key}").as_str(), own.clone());
            let vhost_defaults = Definition::from([(key.into(), PolicyValue::from(other))]);
            for kind in [QueueKind::Classic, QueueKind::Quorum] {
                let with_default = effective_settings(SettingsInputs {
                    kind,
                    arguments: &arguments,
                    policies: &Default::default(),
                    operator: None,
                    vhost_defaults: &vhost_defaults,
                    defaults: &QuorumDefaults::default(),
                    deviations: Default::default(),
                });
                let without = effective(kind, &arguments, None, None);
                assert_eq!(with_default, without, "{key}, {kind:?}");
            }
        }
    }
}

/// Returns valid values of a setting, among them those with a special meaning.
fn samples(setting: &Setting) -> Vec<PolicyValue> {
    let all: Vec<PolicyValue> = match setting.values {
        Values::Integer { .. } | Values::Multiplier => {
            [-1, 0, 1, 2, 16, 90].map(PolicyValue::Integer).into()
        }
        Values::Bool => vec![false.into(), true.into()],
        Values::Text | Values::HeaderName | Values::Age => vec!["1h".into(), "2h".into()],
        Values::Choice { words, .. } => words.iter().map(PolicyValue::text).collect(),
    };
    Vec::from_iter(
        all.into_iter()
            .filter(|value| setting.values.accepts(value)),
    )
}

/// Returns an operator policy, without the validation that would ask for further keys.
fn operator_with(entries: &[(&str, PolicyValue)]) -> Policy {
    Policy {
        definition: entries
            .iter()
            .map(|(key, value)| (Box::from(*key), value.clone()))
            .collect(),
        ..policy("max-length", 1.into(), PolicyScope::Operator)
    }
}

/// Returns arguments with which every setting that refines another has an effect.
fn enabling_arguments() -> Table {
    let mut arguments = Table::new();
    arguments.insert("x-delayed-retry-type", "all");
    arguments.insert("x-delayed-retry-min", Value::I64(50));
    arguments.insert("x-message-deduplication", true);
    arguments.insert("x-group-header", "a");
    arguments.insert("x-delivery-rate", Value::I64(50));
    arguments
}

fn value_of(found: &EffectiveSettings, setting: &Setting) -> PolicyValue {
    setting.current.expect("a setting with an effect")(&found.settings)
}

#[test]
fn no_argument_loosens_an_operators_limit_except_as_in_rabbitmq() {
    let mut loosened = Vec::new();
    let limits = setting_table::policy_keys(PolicyScope::Operator);
    for setting in
        limits.filter(|own| own.argument.is_some() && own.section != Section::WithoutEffect)
    {
        for (limit, wish) in samples(setting)
            .iter()
            .flat_map(|one| samples(setting).into_iter().map(move |other| (one, other)))
        {
            let mut entries = vec![("delivery-rate", 50.into()), (setting.key, limit.clone())];
            entries.retain(|(key, _)| *key == setting.key || setting.refines.contains(key));
            let operator = operator_with(&entries);
            let mut arguments = enabling_arguments();
            arguments.insert(format!("x-{}", setting.key).as_str(), wish.to_value());
            for kind in [QueueKind::Classic, QueueKind::Quorum] {
                let found = effective(kind, &arguments, None, Some(&operator));
                let Some(source) = found.source(setting) else {
                    assert!(
                        value_of(&found, setting) == PolicyValue::Null || setting.key == "overflow"
                    );
                    continue;
                };
                let is_looser = match setting.order {
                    Order::None => source.value != *limit,
                    order => order.is_stricter(limit, &source.value),
                };
                if is_looser && !loosened.contains(&(setting.key, kind)) {
                    loosened.push((setting.key, kind));
                }
            }
        }
    }
    let as_in_rabbitmq = [
        ("overflow", QueueKind::Classic),
        ("delayed-retry-min", QueueKind::Classic),
        ("delayed-retry-min", QueueKind::Quorum),
    ];
    assert_eq!(loosened, as_in_rabbitmq);
}

#[test]
fn every_valid_argument_reaches_the_settings() {
    for setting in setting_table::SETTINGS
        .iter()
        .filter(|own| own.current.is_some())
    {
        let Some(argument) = &setting.argument else {
            continue;
        };
        for value in samples(setting)
            .into_iter()
            .filter(|value| value.as_integer().is_none_or(|own| own > 0))
        {
            let mut arguments = enabling_arguments();
            if setting.key == "group-property" {
                arguments.remove("x-group-header");
            }
            arguments.insert(argument.name, value.to_value());
            let found = effective(argument.kinds[0], &arguments, None, None);
            let source = found.source(setting).map(|own| &own.value);
            assert_eq!(source, Some(&value), "{}", setting.key);
            if !matches!(setting.values, Values::Age | Values::Multiplier) {
                assert_eq!(value_of(&found, setting), value, "{}", setting.key);
            }
        }
    }
}

#[test]
fn a_policy_changes_no_key_of_a_feature_that_the_arguments_turn_on() {
    let mut arguments = enabling_arguments();
    arguments.insert("x-deduplication-window", Value::I64(9));
    let other = operator_with(&[
        ("group-header", "tenant".into()),
        ("group-max-unacked", 0.into()),
        ("message-deduplication", true.into()),
        ("deduplication-keep", "last".into()),
        ("deduplication-property", "message_id".into()),
    ]);
    assert_eq!(
        effective(QueueKind::Quorum, &arguments, Some(&other), None),
        effective(QueueKind::Quorum, &arguments, None, None)
    );
}

#[test]
fn a_policy_with_the_same_key_source_tightens_deduplication_and_groups() {
    let work = |arguments: &[(&str, Value)], policy: &[(&str, PolicyValue)]| {
        let arguments = Table::from_iter(arguments.iter().cloned());
        let found = effective(
            QueueKind::Quorum,
            &arguments,
            Some(&operator_with(policy)),
            None,
        );
        found.settings.work.expect("a work queue")
    };
    let window = |own: Option<i64>, policy: &[(&str, PolicyValue)]| {
        let mut arguments = vec![("x-message-deduplication", true.into())];
        arguments.extend(own.map(|ms| ("x-deduplication-window", Value::I64(ms))));
        let policy = [&[("message-deduplication", true.into())], policy].concat();
        let found = work(&arguments, &policy);
        found.deduplication.as_ref().map(|own| own.window_ms)
    };
    let hour = || ("deduplication-window", PolicyValue::Integer(3_600_000));
    assert_eq!(window(None, &[hour()]), Some(3_600_000));
    assert_eq!(window(Some(9), &[hour()]), Some(9));
    assert_eq!(
        window(None, &[hour(), ("deduplication-header", "other".into())]),
        Some(0)
    );
    assert_eq!(
        window(Some(9), &[("deduplication-keep", "last".into())]),
        Some(9)
    );

    let limit = |own: Option<i64>, header: &str, of_policy: i64| {
        let mut arguments = vec![("x-group-header", "account".into())];
        arguments.extend(own.map(|own| ("x-group-max-unacked", Value::I64(own))));
        let policy = [
            ("group-header", header.into()),
            ("group-max-unacked", of_policy.into()),
        ];
        work(&arguments, &policy).groups.as_ref()?.max_unacked
    };
    assert_eq!(limit(Some(5), "account", 1), Some(1));
    assert_eq!(limit(Some(5), "tenant", 1), Some(5));
    assert_eq!(limit(Some(5), "account", 0), Some(5));
    assert_eq!(limit(None, "account", 9), Some(1));
}

#[test]
fn a_burst_does_not_undo_an_operators_rate() {
    let operator = operator_with(&[("delivery-rate", 5.into())]);
    for rate in [1, 1_000] {
        let arguments = [
            ("x-delivery-rate", rate),
            ("x-delivery-burst", 1_000_000_i64),
        ];
        let found = effective(
            QueueKind::Quorum,
            &arguments.into_iter().collect(),
            None,
            Some(&operator),
        );
        let limit = found
            .settings
            .work
            .as_ref()
            .and_then(|work| work.rate)
            .expect("a rate");
        assert_eq!((limit.deliveries, limit.burst), (rate.min(5) as u64, 5));
    }
}

#[test]
fn flow_to_disk_keeps_an_operators_length_limit_as_a_capacity() {
    let mut arguments = Table::new();
    arguments.insert("x-overflow", "flow-to-disk");
    arguments.insert("x-capacity", Value::I64(7));
    let operator = operator_with(&[("max-length", 10.into())]);
    for kind in [QueueKind::Classic, QueueKind::Quorum] {
        let found = effective(kind, &arguments, None, Some(&operator)).settings;
        assert_eq!(
            (
                found.overflow,
                found.max_length,
                found.capacity_messages,
                found.capacity_bytes
            ),
            (Overflow::FlowControl, None, Some(10), None)
        );
        assert_eq!(
            effective(kind, &arguments, None, None).settings.overflow,
            Overflow::FlowToDisk
        );
    }
}

fn kinds() -> impl Strategy<Value = QueueKind> {
    prop_oneof![Just(QueueKind::Classic), Just(QueueKind::Quorum)]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_number_of_policy_and_operator_policy_is_resolved_as_the_reference_says(
        key in 0..NUMBERS.len(),
        user in prop::option::of(1i64..9),
        operator in prop::option::of(1i64..9),
        negate in any::<(bool, bool)>(),
    ) {
        let (key, how) = NUMBERS[key];
        let sign = |number: Option<i64>, negate: bool| match how {
            Resolution::DeliveryLimit if negate => number.map(|number| -number),
            _ => number,
        };
        let (user, operator) = (sign(user, negate.0), sign(operator, negate.1));
        let by = |number: Option<i64>, scope| number.map(|n| policy(key, PolicyValue::Integer(n), scope));
        let merged = merge_definitions(
            &super::AppliedPolicies::only(by(user, PolicyScope::User).as_ref(), None),
            by(operator, PolicyScope::Operator).as_ref(),
        );
        let found = merged.get(key).and_then(|(value, _)| value.as_integer());
        prop_assert_eq!(found, resolve(user, operator, how), "{}", key);
    }

    #[test]
    fn the_operator_policy_wins_for_unordered_values(
        key in 0..CHOICES.len(),
        user in prop::option::of(0usize..6),
        operator in prop::option::of(0usize..6),
    ) {
        let (key, choices) = CHOICES[key];
        let choice = |number: usize| match choices[number % choices.len()] {
            "1" => PolicyValue::Integer(1),
            "2" => PolicyValue::Integer(2),
            word => PolicyValue::text(word),
        };
        let by = |number: Option<usize>, scope| {
            number.map(|number| policy(key, choice(number), scope))
        };
        let merged = merge_definitions(
            &super::AppliedPolicies::only(by(user, PolicyScope::User).as_ref(), None),
            by(operator, PolicyScope::Operator).as_ref(),
        );
        let found = merged.get(key).map(|(value, _)| value.clone());
        prop_assert_eq!(found, operator.or(user).map(choice));
    }

    #[test]
    fn a_delivery_limit_of_argument_and_policies_is_unlimited_if_one_says_so_else_the_smallest(
        argument in prop::option::of(-2i64..9),
        user in prop::option::of(-2i64..9),
        operator in prop::option::of(-2i64..9),
    ) {
        let mut arguments = Table::new();
        if let Some(argument) = argument {
            arguments.push("x-delivery-limit", Value::I64(argument));
        }
        let key = "delivery-limit";
        let by = |number: Option<i64>, scope| number.map(|n| policy(key, PolicyValue::Integer(n), scope));
        let found = effective(
            QueueKind::Quorum,
            &arguments,
            by(user, PolicyScope::User).as_ref(),
            by(operator, PolicyScope::Operator).as_ref(),
        );
        let how = Resolution::DeliveryLimit;
        // The default is 20.
        let wanted = resolve(argument, resolve(user, operator, how), how).or(Some(20));
        let source = found.sources.iter().find(|source| source.key == key);
        prop_assert_eq!(source.and_then(|source| source.value.as_integer()), wanted);
    }

    #[test]
    fn a_queue_gets_the_highest_matching_policy_whose_keys_apply_to_its_type(
        written in prop::collection::vec(policy_input(), 0..8),
        kind in kinds(),
        name in 0usize..QUEUES.len(),
    ) {
        let mut list = PolicyList::default();
        let mut latest = BTreeMap::new();
        for one in written {
            list.set(one.parsed());
            latest.insert(one.name, one);
        }
        let name = QUEUES[name];
        let fitting = latest.values().filter(|one| one.applies_to(name, kind));
        let wanted = fitting.max_by_key(|one| (one.priority, Reverse(one.name)));
        let found = list.for_queue(name, kind).map(|policy| &*policy.name);
        prop_assert_eq!(found, wanted.map(|one| one.name));
    }

    #[test]
    fn limits_of_argument_policy_and_operator_policy_are_the_smallest(
        kind in kinds(), key in 0usize..4,
        argument in prop::option::of(1i64..9),
        user in prop::option::of(1i64..9),
        operator in prop::option::of(1i64..9),
    ) {
        let key = ["message-ttl", "expires", "max-length", "max-length-bytes"][key];
        let mut arguments = Table::new();
        if let Some(argument) = argument {
            arguments.push(format!("x-{key}"), Value::I64(argument));
        }
        let by = |number: Option<i64>, scope| number.map(|n| policy(key, PolicyValue::Integer(n), scope));
        let (user_policy, operator_policy) =
            (by(user, PolicyScope::User), by(operator, PolicyScope::Operator));
        let found = effective(kind, &arguments, user_policy.as_ref(), operator_policy.as_ref());
        let settings = &found.settings;
        let value = match key {
            "message-ttl" => settings.message_ttl_ms,
            "expires" => settings.expires_ms,
            "max-length" => settings.max_length,
            _ => settings.max_length_bytes,
        };
        let smallest = [argument, user, operator].into_iter().flatten().min();
        prop_assert_eq!(value.map(|value| value as i64), smallest);
        let source = found.sources.iter().find(|source| source.key == key);
        prop_assert_eq!(source.and_then(|source| source.value.as_integer()), smallest);
        if let (Some(source), Some(argument)) = (source, argument)
            && smallest == Some(argument)
        {
            prop_assert_eq!(&source.origin, &SettingOrigin::Argument);
        }
    }

    #[test]
    fn overflow_is_the_arguments_on_classic_queues_and_the_policys_on_quorum_queues(
        kind in kinds(), argument in prop::option::of(0usize..2), user in prop::option::of(0usize..2),
    ) {
        const WORDS: [&str; 2] = ["drop-head", "reject-publish"];
        let mut arguments = Table::new();
        if let Some(word) = argument {
            arguments.push("x-overflow", Value::from(WORDS[word]));
        }
        let policy = user.map(|word| policy("overflow", PolicyValue::text(WORDS[word]), PolicyScope::User));
        let found = effective(kind, &arguments, policy.as_ref(), None).settings.overflow;
        let first = match kind {
            QueueKind::Classic => argument.or(user),
            QueueKind::Quorum | QueueKind::Stream => user.or(argument),
        };
        let wanted = Overflow::parse(WORDS[first.unwrap_or(0)]);
        prop_assert_eq!(Some(found), wanted);
    }

    #[test]
    fn dead_letter_exchanges_are_the_arguments_first(
        kind in kinds(), argument in any::<bool>(), user in any::<bool>(),
    ) {
        let mut arguments = Table::new();
        if argument {
            arguments.push("x-dead-letter-exchange", Value::from("argument"));
        }
        let by_policy = policy("dead-letter-exchange", PolicyValue::text("policy"), PolicyScope::User);
        let found = effective(kind, &arguments, user.then_some(&by_policy), None);
        let name = found.settings.dead_letter_exchange;
        let wanted = match (argument, user) {
            (true, _) => Some("argument"),
            (false, true) => Some("policy"),
            (false, false) => None,
        };
        prop_assert_eq!(name.as_ref().map(ExchangeName::as_str), wanted);
    }
}
