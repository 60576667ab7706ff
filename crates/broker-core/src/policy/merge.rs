//! Merges a queue's policy, operator policy and arguments, the vhost defaults and the broker's
//! defaults into its effective settings.
//!
//! A vhost default is left out if the queue has its own argument for the key. The definitions are
//! merged next: the policy overrides the remaining defaults, and the operator policy limits the
//! result. That is then merged with the queue's arguments, by a rule that depends on the key. Each
//! value keeps its origin, so that an operator can see why a queue has a given limit.

use std::collections::BTreeMap;
use std::sync::Arc;

use amqp::{Table, Value};

use super::stream_settings::stream_settings;
use super::vhost_defaults::{DefaultsPrecedence, applicable_defaults};
use super::work_settings::{rate_of, work_settings};
use super::{Definition, Policy};
use crate::internal_purpose::is_buffer;
use crate::names::ExchangeName;
use crate::policy_value::PolicyValue;
use crate::settings::{
    ConsumerTimeoutAction, DeadLetterStrategy, DelayedRetry, DelayedRetryKind, DeliveryLimitCounts,
    LeaderLocator, Overflow, QueueKind, QueueSettings, QuorumDefaults, RETRY_MULTIPLIER_MAX,
    SettingOrigin,
};

/// The merged policy and operator policy of an object, with the origin of each value.
pub type EffectiveDefinition = BTreeMap<Box<str>, (PolicyValue, SettingOrigin)>;

/// A queue's settings, with the origin of each value that is not a built-in default.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveSettings {
    /// The queue type, which determines the settings that exist.
    pub kind: QueueKind,
    /// The effective settings.
    pub settings: QueueSettings,
    /// One entry for each key that is set, in a fixed order.
    pub sources: Vec<SettingSource>,
}

/// One effective value and its origin.
#[derive(Clone, Debug, PartialEq)]
pub struct SettingSource {
    /// The policy key (without `x-`).
    pub key: &'static str,
    /// The effective value.
    pub value: PolicyValue,
    /// Where the value comes from.
    pub origin: SettingOrigin,
}

/// Merges the definitions of a policy and an operator policy.
// rabbitmq docs: policies, operator policy conflict resolution
pub(crate) fn merge_definitions(
    policy: Option<&Policy>,
    operator: Option<&Policy>,
) -> EffectiveDefinition {
    let mut merged = EffectiveDefinition::new();
    if let Some(policy) = policy {
        overlay(
            &mut merged,
            &policy.definition,
            &SettingOrigin::Policy(policy.name.clone()),
        );
    }
    apply_operator_policy(&mut merged, operator);
    merged
}

fn overlay(merged: &mut EffectiveDefinition, definition: &Definition, origin: &SettingOrigin) {
    for (key, value) in definition {
        merged.insert(key.clone(), (value.clone(), origin.clone()));
    }
}

/// Applies an operator policy on top of the merged definitions.
fn apply_operator_policy(merged: &mut EffectiveDefinition, operator: Option<&Policy>) {
    let Some(operator) = operator else { return };
    let origin = SettingOrigin::OperatorPolicy(operator.name.clone());
    let user_rate = rate_of(|key| merged.get(key).map(|(value, _)| value));
    let rate_wins = rate_of(|key| operator.definition.get(key))
        .is_some_and(|rate| user_rate.is_none_or(|user| rate.is_slower_than(&user)));
    if rate_wins {
        merged.remove("delivery-rate-period");
    }
    for (key, value) in &operator.definition {
        let wins = match &**key {
            "delivery-rate" | "delivery-rate-period" => rate_wins,
            _ => merged
                .get(key)
                .is_none_or(|(user, _)| operator_wins(key, user, value)),
        };
        if wins {
            merged.insert(key.clone(), (value.clone(), origin.clone()));
        }
    }
}

fn operator_wins(key: &str, user: &PolicyValue, operator: &PolicyValue) -> bool {
    let (Some(user), Some(operator)) = (user.as_integer(), operator.as_integer()) else {
        // For values that are not integers, the operator policy wins.
        return true;
    };
    match key {
        "queue-version" => true,
        "delivery-limit" => stricter_delivery_limit(user, operator) != user,
        "target-group-size" | "delayed-retry-min" => operator > user,
        // 0 means unlimited, so any other value wins over it.
        "capacity" | "capacity-messages" | "memory-limit" | "group-max-unacked" => {
            user == 0 || (operator != 0 && operator < user)
        }
        _ => operator < user,
    }
}

/// Returns the smaller limit. If one is negative, which means unlimited, returns the larger.
// rabbitmq: quorum delivery limit, resolution of argument and policy
fn stricter_delivery_limit(one: i64, other: i64) -> i64 {
    if one < 0 || other < 0 {
        one.max(other)
    } else {
        one.min(other)
    }
}

/// All inputs that determine a queue's settings.
#[derive(Clone, Copy)]
pub(crate) struct SettingsInputs<'a> {
    pub(crate) kind: QueueKind,
    pub(crate) arguments: &'a Table,
    pub(crate) policy: Option<&'a Policy>,
    pub(crate) operator: Option<&'a Policy>,
    pub(crate) vhost_defaults: &'a Definition,
    pub(crate) precedence: DefaultsPrecedence,
    pub(crate) defaults: &'a QuorumDefaults,
    /// Whether all nodes of the cluster know the work queue settings.
    pub(crate) has_work_queues: bool,
}

/// Computes the settings of a queue.
pub(crate) fn effective_settings(inputs: SettingsInputs<'_>) -> EffectiveSettings {
    let mut definition = EffectiveDefinition::new();
    overlay(
        &mut definition,
        &applicable_defaults(inputs.vhost_defaults, inputs.arguments, inputs.precedence),
        &SettingOrigin::VhostDefault,
    );
    if let Some(policy) = inputs.policy {
        overlay(
            &mut definition,
            &policy.definition,
            &SettingOrigin::Policy(policy.name.clone()),
        );
    }
    apply_operator_policy(&mut definition, inputs.operator);
    if inputs.kind == QueueKind::Stream {
        return stream_settings(inputs.arguments, &definition);
    }
    // rabbitmq: classic queues never evaluate the consumer timeout
    if inputs.kind == QueueKind::Classic && inputs.defaults.classic_queues_ignore_timeout {
        definition.remove("consumer-timeout");
    }
    let mut merge = SettingsMerger {
        kind: inputs.kind,
        arguments: inputs.arguments,
        definition: &definition,
        sources: Vec::new(),
    };
    let mut settings = merge.settings(QueueSettings::of_kind(inputs.kind, inputs.defaults));
    if inputs.has_work_queues {
        let policies = [inputs.policy, inputs.operator];
        let (work, chosen) = work_settings(inputs.arguments, policies, inputs.vhost_defaults);
        settings.work = work.map(Arc::new);
        for (key, value, origin) in chosen {
            merge.record_source(key, value, origin);
        }
    }
    EffectiveSettings {
        kind: inputs.kind,
        settings,
        sources: merge.sources,
    }
}

struct SettingsMerger<'a> {
    kind: QueueKind,
    arguments: &'a Table,
    definition: &'a EffectiveDefinition,
    sources: Vec<SettingSource>,
}

impl SettingsMerger<'_> {
    fn settings(&mut self, base: QueueSettings) -> QueueSettings {
        let settings = QueueSettings {
            message_ttl_ms: self.smaller("message-ttl"),
            expires_ms: self.smaller("expires"),
            max_length: self.smaller("max-length"),
            max_length_bytes: self.smaller("max-length-bytes"),
            max_age_ms: None,
            segment_bytes: None,
            overflow: self.overflow(),
            dead_letter_exchange: self
                .text("dead-letter-exchange")
                .map(|name| ExchangeName::new(&*name)),
            dead_letter_routing_key: self.dead_letter_routing_key(),
            dead_letter_strategy: self
                .keyword("dead-letter-strategy", DeadLetterStrategy::parse)
                .filter(|_| self.kind == QueueKind::Quorum)
                .unwrap_or(base.dead_letter_strategy),
            default_dead_letter_queue: self.kind == QueueKind::Quorum
                && self
                    .policy_flag("default-dead-letter-queue")
                    .unwrap_or(base.default_dead_letter_queue),
            max_priority: self.max_priority(),
            single_active_consumer: self.single_active_consumer(),
            max_consumers: self.smaller_limit("max-consumers", ""),
            // `Metadata::settings_of` takes this from the queue's record.
            paused: false,
            delivery_limit: self.delivery_limit(base.delivery_limit),
            delivery_limit_counts: self
                .keyword("delivery-limit-counts", DeliveryLimitCounts::parse)
                .unwrap_or(base.delivery_limit_counts),
            consumer_timeout_ms: self
                .smaller("consumer-timeout")
                .or_else(|| self.default_value("consumer-timeout", base.consumer_timeout_ms)),
            consumer_timeout_action: self
                .keyword("consumer-timeout-action", ConsumerTimeoutAction::parse)
                .unwrap_or(base.consumer_timeout_action),
            consumer_disconnected_timeout_ms: self
                .smaller("consumer-disconnected-timeout")
                .unwrap_or(base.consumer_disconnected_timeout_ms),
            delayed_retry: self.delayed_retry(base.delayed_retry),
            expire_anywhere: self.flag("expire-anywhere").unwrap_or(base.expire_anywhere),
            poison_loop_returns: self.poison_loop_returns(base.poison_loop_returns),
            leader_locator: self.leader_locator(),
            initial_group_size: self
                .argument_only("quorum-initial-group-size")
                .and_then(to_u32),
            target_group_size: self
                .smaller("target-group-size")
                .and_then(|n| u32::try_from(n).ok()),
            capacity_bytes: self.smaller_limit("capacity", "x-qpid-capacity"),
            flow_resume_capacity_bytes: self.smaller_of(
                "flow-resume-capacity",
                "x-qpid-flow-resume-capacity",
                |_| true,
            ),
            capacity_messages: self.smaller_limit("capacity-messages", ""),
            flow_resume_messages: self.smaller("flow-resume-messages"),
            hold_timeout_ms: self.smaller("hold-timeout"),
            memory_limit_bytes: self.smaller_limit("memory-limit", ""),
            memory_high_water_percent: self.smaller("memory-high-water"),
            work: None,
        };
        if settings.overflow == Overflow::FlowControl {
            return lengths_as_capacity(settings);
        }
        settings
    }

    fn argument(&self, key: &str) -> Option<&Value> {
        self.arguments.get(format!("x-{key}"))
    }

    fn policy(&self, key: &str) -> Option<(PolicyValue, SettingOrigin)> {
        self.definition.get(key).cloned()
    }

    fn record_source(&mut self, key: &'static str, value: PolicyValue, origin: SettingOrigin) {
        self.sources.push(SettingSource { key, value, origin });
    }

    /// Returns the smaller of the argument and the policy value.
    fn smaller(&mut self, key: &'static str) -> Option<u64> {
        self.smaller_of(key, "", |_| true)
    }

    /// Like `smaller`, for limits where 0 means unlimited. `alias` is another name of the argument.
    fn smaller_limit(&mut self, key: &'static str, alias: &str) -> Option<u64> {
        self.smaller_of(key, alias, |number| number > 0)
    }

    fn smaller_of(
        &mut self,
        key: &'static str,
        alias: &str,
        counts: impl Fn(i64) -> bool,
    ) -> Option<u64> {
        let argument = self
            .argument(key)
            .or_else(|| self.arguments.get(alias))
            .and_then(Value::as_i64)
            .map(|number| (number, SettingOrigin::Argument));
        let policy = self
            .policy(key)
            .and_then(|(term, origin)| Some((term.as_integer()?, origin)));
        let (number, origin) = [argument, policy]
            .into_iter()
            .flatten()
            .filter(|(number, _)| *number >= 0 && counts(*number))
            .min_by_key(|(number, _)| *number)?;
        self.record_source(key, PolicyValue::Integer(number), origin);
        u64::try_from(number).ok()
    }

    fn argument_only(&mut self, key: &'static str) -> Option<i64> {
        let number = self.argument(key)?.as_i64()?;
        self.record_source(key, PolicyValue::Integer(number), SettingOrigin::Argument);
        Some(number)
    }

    /// Returns the string argument, or else the policy value.
    fn text(&mut self, key: &'static str) -> Option<Arc<str>> {
        let argument = self
            .argument(key)
            .and_then(Value::as_str)
            .map(|text| (Arc::from(text), SettingOrigin::Argument));
        let (text, origin): (Arc<str>, SettingOrigin) =
            argument.or_else(|| self.policy_text(key))?;
        self.record_source(key, PolicyValue::text(&text), origin);
        Some(text)
    }

    fn policy_text(&self, key: &str) -> Option<(Arc<str>, SettingOrigin)> {
        let (term, origin) = self.policy(key)?;
        Some((Arc::from(term.as_text()?), origin))
    }

    /// Parses the argument, or else the policy value, as a keyword.
    fn keyword<T>(&mut self, key: &'static str, parse: fn(&str) -> Option<T>) -> Option<T> {
        parse(&self.text(key)?)
    }

    /// Parses the policy value, or else the argument, as a keyword.
    fn keyword_policy_first<T>(
        &mut self,
        key: &'static str,
        parse: fn(&str) -> Option<T>,
    ) -> Option<T> {
        let Some((word, origin)) = self.policy_text(key) else {
            return self.keyword(key, parse);
        };
        self.record_source(key, PolicyValue::text(&word), origin);
        parse(&word)
    }

    /// Returns the overflow behaviour. Classic queues prefer the argument. Quorum queues prefer the
    /// policy, and use `drop-head` in place of `reject-publish-dlx`.
    // rabbitmq: quorum queues, overflow
    fn overflow(&mut self) -> Overflow {
        match self.kind {
            QueueKind::Classic => self
                .keyword("overflow", Overflow::parse)
                .unwrap_or_default(),
            QueueKind::Quorum | QueueKind::Stream => {
                match self.keyword_policy_first("overflow", Overflow::parse) {
                    None | Some(Overflow::RejectPublishDlx) => Overflow::DropHead,
                    Some(overflow) => overflow,
                }
            }
        }
    }

    /// Returns the boolean argument, or else the policy value.
    fn flag(&mut self, key: &'static str) -> Option<bool> {
        let Some(truth) = self.argument(key).and_then(Value::as_bool) else {
            return self.policy_flag(key);
        };
        self.record_source(key, PolicyValue::Bool(truth), SettingOrigin::Argument);
        Some(truth)
    }

    fn policy_flag(&mut self, key: &'static str) -> Option<bool> {
        let (value, origin) = self.policy(key)?;
        let truth = value.as_bool()?;
        self.record_source(key, value, origin);
        Some(truth)
    }

    /// Returns the multiplier from the argument, or else from the policy, in thousandths.
    fn multiplier_permille(&mut self, key: &'static str) -> Option<u32> {
        let argument = self
            .argument(key)
            .map(|value| (PolicyValue::from(value), SettingOrigin::Argument));
        let (term, origin) = argument.or_else(|| self.policy(key))?;
        let number = retry_multiplier(&term)?;
        self.record_source(key, term, origin);
        Some(number)
    }

    fn max_priority(&mut self) -> Option<u8> {
        u8::try_from(self.argument_only("max-priority")?).ok()
    }

    fn single_active_consumer(&mut self) -> bool {
        let wanted = self
            .argument("single-active-consumer")
            .and_then(Value::as_bool);
        if let Some(wanted) = wanted {
            self.record_source(
                "single-active-consumer",
                PolicyValue::Bool(wanted),
                SettingOrigin::Argument,
            );
        }
        wanted.unwrap_or_default()
    }

    /// Records the broker's default as the source of a key, and returns it.
    fn default_value<T: Copy + Into<u64>>(
        &mut self,
        key: &'static str,
        value: Option<T>,
    ) -> Option<T> {
        let number = i64::try_from(value?.into()).unwrap_or(i64::MAX);
        self.record_source(key, PolicyValue::Integer(number), SettingOrigin::Default);
        value
    }

    /// Returns the delivery limit. A negative value means unlimited, and an argument that is not an
    /// integer is ignored.
    fn delivery_limit(&mut self, default: Option<u32>) -> Option<u32> {
        // rabbitmq: its link requeues at once what the downstream refuses, and declares no limit
        let default = default.filter(|_| !is_buffer(self.arguments));
        let argument = self.argument("delivery-limit").and_then(Value::as_i64);
        let policy = self
            .policy("delivery-limit")
            .and_then(|(term, origin)| Some((term.as_integer()?, origin)));
        let (limit, origin) = match (argument, policy) {
            (None, None) => return self.default_value("delivery-limit", default),
            (Some(argument), None) => (argument, SettingOrigin::Argument),
            (None, Some((policy, origin))) => (policy, origin),
            (Some(argument), Some((policy, origin))) => {
                let limit = stricter_delivery_limit(argument, policy);
                (
                    limit,
                    if limit == argument {
                        SettingOrigin::Argument
                    } else {
                        origin
                    },
                )
            }
        };
        self.record_source("delivery-limit", PolicyValue::Integer(limit), origin);
        (limit >= 0).then(|| u32::try_from(limit).unwrap_or(u32::MAX))
    }

    /// Returns the delayed retry settings. Invalid argument values disable delayed retry.
    fn delayed_retry(&mut self, default: Option<DelayedRetry>) -> Option<DelayedRetry> {
        const TYPE: &str = "delayed-retry-type";
        let is_set = self.policy(TYPE).is_some() || self.argument(TYPE).is_some();
        let kind = match (is_set, default) {
            (false, None) => return None,
            (false, Some(default)) => default.kind,
            (true, _) => self.keyword_policy_first(TYPE, DelayedRetryKind::parse)?,
        };
        let min_ms = self
            .smaller_limit("delayed-retry-min", "")
            .or(default.map(|default| default.min_ms))?;
        let max_ms = self
            .smaller_limit("delayed-retry-max", "")
            .or(default.map(|default| default.max_ms))
            .unwrap_or(min_ms);
        let jitter_percent = self
            .smaller("delayed-retry-jitter")
            .map(|percent| u8::try_from(percent.min(100)).unwrap_or(100))
            .or(default.map(|default| default.jitter_percent))
            .unwrap_or(0);
        Some(DelayedRetry {
            kind,
            min_ms,
            max_ms,
            multiplier_permille: self
                .multiplier_permille("delayed-retry-multiplier")
                .or(default.and_then(|default| default.multiplier_permille)),
            jitter_percent,
        })
    }

    /// Returns the smaller of the argument and the policy value. 0 disables poison loop detection.
    fn poison_loop_returns(&mut self, default: Option<u32>) -> Option<u32> {
        match self.smaller("poison-loop-returns") {
            None => default,
            Some(0) => None,
            Some(returns) => Some(u32::try_from(returns).unwrap_or(u32::MAX)),
        }
    }

    /// An argument that is not UTF-8 also wins over the policy, and is converted lossily here.
    fn dead_letter_routing_key(&mut self) -> Option<Arc<str>> {
        const KEY: &str = "dead-letter-routing-key";
        let Some(bytes) = self.argument(KEY).and_then(Value::as_bytes) else {
            return self.text(KEY);
        };
        let text: Arc<str> = String::from_utf8_lossy(bytes).into();
        self.record_source(KEY, PolicyValue::text(&text), SettingOrigin::Argument);
        Some(text)
    }

    fn leader_locator(&mut self) -> LeaderLocator {
        const KEY: &str = "queue-leader-locator";
        self.keyword_policy_first(KEY, LeaderLocator::parse)
            .or_else(|| {
                let word = self.argument("queue-master-locator")?.as_str()?;
                let (locator, shown) = (LeaderLocator::parse(word)?, PolicyValue::text(word));
                self.record_source(KEY, shown, SettingOrigin::Argument);
                Some(locator)
            })
            .unwrap_or_default()
    }
}

/// Converts a multiplier from 1 to `RETRY_MULTIPLIER_MAX` to thousandths. Returns `None` for any
/// other value.
pub(crate) fn retry_multiplier(term: &PolicyValue) -> Option<u32> {
    let number = match term {
        PolicyValue::Integer(number) => *number as f64,
        PolicyValue::Float(number) => *number,
        _ => return None,
    };
    let in_range = (1.0..=f64::from(RETRY_MULTIPLIER_MAX)).contains(&number);
    in_range.then_some((number * 1000.0).round() as u32)
}

fn to_u32(number: i64) -> Option<u32> {
    u32::try_from(number).ok()
}

/// Turns the length limits into capacities. With `flow-control` overflow, a queue at its limit
/// blocks publishers instead of dropping messages.
fn lengths_as_capacity(settings: QueueSettings) -> QueueSettings {
    let smaller = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
    QueueSettings {
        capacity_bytes: smaller(settings.capacity_bytes, settings.max_length_bytes),
        capacity_messages: smaller(settings.capacity_messages, settings.max_length),
        max_length: None,
        max_length_bytes: None,
        ..settings
    }
}

#[cfg(test)]
#[path = "merge_tests.rs"]
mod tests;
