//! Resolves a queue's arguments, policy, operator policy and defaults into its effective settings.
//!
//! Each setting is decided in the same four steps, by its row of the table:
//!
//! 1. The policies give a value (`AppliedPolicies`), or else the vhost's default does, unless there is an argument.
//! 2. The operator policy replaces it if its value is stricter.
//! 3. The argument is compared with the result.
//! 4. An argument that has won yields to a stricter value of the operator policy.
//!
//! `fields` puts the values into [`QueueSettings`], and has the rules that involve several keys. Each
//! value keeps its origin, so that an operator can see why a queue has a given limit.

mod fields;

use std::collections::BTreeMap;

use amqp::Table;

use super::{AppliedPolicies, Definition, Policy};
use crate::policy_value::PolicyValue;
use crate::setting_table::rows::{DELIVERY_RATE, DELIVERY_RATE_PERIOD, OVERFLOW};
use crate::setting_table::{self, Conflict, Order, Section, Setting};
use crate::settings::{QueueKind, QueueSettings, QuorumDefaults, SettingOrigin};
use crate::work_queue::DeliveryRate;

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

/// How a vhost default ranks against the queue's own argument for the same key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DefaultsPrecedence {
    /// The argument wins.
    #[default]
    BelowArguments,
    /// The argument wins, except for `overflow`.
    BelowArgumentsExceptOverflow,
    /// The default is compared with the argument like a policy's value, as in release 0.1.0.
    LikePolicy,
}

/// The ways in which a resolution departs from the current rules. The default has none, and only
/// `metadata::migrate` sets any.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Deviations {
    pub(crate) precedence: DefaultsPrecedence,
    /// No work queue setting has an effect.
    pub(crate) ignores_work_keys: bool,
    /// The keys of a work queue feature are merged one by one, and groups have no length limit.
    pub(crate) merges_work_keys: bool,
    /// A policy does not tighten the deduplication or the groups of a queue's arguments.
    pub(crate) ignores_tightening: bool,
    /// A quorum queue uses `drop-head` in place of `reject-publish-dlx`, as a member of 0.5.0 does.
    pub(crate) quorum_lacks_reject_publish_dlx: bool,
}

/// All inputs that determine a queue's settings.
#[derive(Clone, Copy)]
pub(crate) struct SettingsInputs<'a> {
    pub(crate) kind: QueueKind,
    pub(crate) arguments: &'a Table,
    pub(crate) policies: &'a AppliedPolicies<'a>,
    pub(crate) operator: Option<&'a Policy>,
    pub(crate) vhost_defaults: &'a Definition,
    pub(crate) defaults: &'a QuorumDefaults,
    pub(crate) deviations: Deviations,
}

/// Where a value can come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layer {
    Argument,
    Policy,
    VhostDefault,
    Operator,
}

impl Layer {
    /// In the order in which they win a tie.
    pub(super) const ALL: [Self; 4] = [
        Self::Argument,
        Self::Policy,
        Self::VhostDefault,
        Self::Operator,
    ];
}

/// The value that one layer has for a setting.
type Candidate = (PolicyValue, Layer);

impl SettingsInputs<'_> {
    /// Returns the value that a layer has for a setting, unless it is an invalid argument.
    pub(super) fn value(&self, setting: &Setting, layer: Layer) -> Option<PolicyValue> {
        let definition = match layer {
            Layer::Argument => return setting.valid_argument(self.arguments),
            Layer::Policy => return Some(self.policies.get(setting.key)?.0.clone()),
            Layer::VhostDefault => self.vhost_defaults,
            Layer::Operator => &self.operator?.definition,
        };
        definition.get(setting.key).cloned()
    }

    pub(super) fn origin(&self, setting: &Setting, layer: Layer) -> SettingOrigin {
        let name = |policy: Option<&Policy>| policy.map(|own| own.name.clone()).unwrap_or_default();
        match layer {
            Layer::Argument => SettingOrigin::Argument,
            Layer::Policy => SettingOrigin::Policy(name(self.policies.deciding(setting.key))),
            Layer::VhostDefault => SettingOrigin::VhostDefault,
            Layer::Operator => SettingOrigin::OperatorPolicy(name(self.operator)),
        }
    }

    /// Returns the value that wins, among those that are usable.
    fn winner(
        &self,
        setting: &Setting,
        is_usable: impl Fn(&PolicyValue) -> bool,
    ) -> Option<Candidate> {
        let of = |layer| Some((self.value(setting, layer).filter(&is_usable)?, layer));
        let (argument, operator) = (of(Layer::Argument), of(Layer::Operator));
        let has_default = self.value(setting, Layer::Policy).is_none()
            && (argument.is_none() || self.default_competes_with_argument(setting));
        let policy = of(Layer::Policy).or_else(|| of(Layer::VhostDefault).filter(|_| has_default));
        let limited = match (policy, operator.clone()) {
            (Some(policy), Some(own)) if !overrides_policy(setting, &own.0, &policy.0) => {
                Some(policy)
            }
            (policy, own) => own.or(policy),
        };
        let Some(argument) = argument else {
            return limited;
        };
        if let Some(limited) =
            limited.filter(|own| self.beats_argument(setting, &own.0, &argument.0))
        {
            return Some(limited);
        }
        let caps = |own: &Candidate| {
            !setting.argument_overrides_operator && setting.order.is_stricter(&own.0, &argument.0)
        };
        operator.filter(caps).or(Some(argument))
    }

    fn default_competes_with_argument(&self, setting: &Setting) -> bool {
        match self.deviations.precedence {
            _ if self.kind == QueueKind::Stream => false,
            DefaultsPrecedence::BelowArguments => false,
            DefaultsPrecedence::BelowArgumentsExceptOverflow => setting.key == OVERFLOW.key,
            DefaultsPrecedence::LikePolicy => true,
        }
    }

    fn beats_argument(
        &self,
        setting: &Setting,
        policy: &PolicyValue,
        argument: &PolicyValue,
    ) -> bool {
        match setting.conflict {
            // rabbitmq: rabbit_stream_queue, policy_precedence
            _ if self.kind == QueueKind::Stream => true,
            Conflict::Argument
                if setting.section == Section::Work && self.deviations.merges_work_keys =>
            {
                setting.order.is_stricter(policy, argument)
            }
            Conflict::Argument => false,
            Conflict::Policy => true,
            // rabbitmq: quorum queues, overflow
            Conflict::ArgumentIfClassic => self.kind != QueueKind::Classic,
            Conflict::Smaller => Order::Smaller.is_stricter(policy, argument),
            Conflict::Stricter | Conflict::SlowerRate => {
                setting.order.is_stricter(policy, argument)
            }
        }
    }

    /// Returns the rate that a layer sets, with the default burst.
    fn rate(&self, layer: Layer) -> Option<DeliveryRate> {
        rate_of(|setting| self.value(setting, layer))
    }
}

// rabbitmq docs: policies, operator policy conflict resolution
fn overrides_policy(setting: &Setting, operator: &PolicyValue, policy: &PolicyValue) -> bool {
    matches!(setting.order, Order::None | Order::True)
        || setting.order.is_stricter(operator, policy)
}

fn unsigned(value: &PolicyValue) -> Option<u64> {
    u64::try_from(value.as_integer()?).ok()
}

fn rate_of(get: impl Fn(&Setting) -> Option<PolicyValue>) -> Option<DeliveryRate> {
    let number = |setting| unsigned(&get(setting)?);
    Some(DeliveryRate::new(
        number(DELIVERY_RATE)?,
        number(DELIVERY_RATE_PERIOD),
    ))
}

/// Computes the settings of a queue.
pub(crate) fn effective_settings(inputs: SettingsInputs<'_>) -> EffectiveSettings {
    fields::resolve(inputs)
}

/// Merges the definitions of an object's policies and an operator policy, without regard to any queue.
pub(crate) fn merge_definitions(
    policies: &AppliedPolicies<'_>,
    operator: Option<&Policy>,
) -> EffectiveDefinition {
    let mut merged =
        EffectiveDefinition::from_iter(policies.entries().map(|(key, value, policy)| {
            (
                key.into(),
                (value.clone(), SettingOrigin::Policy(policy.name.clone())),
            )
        }));
    let Some(operator) = operator else {
        return merged;
    };
    let is_slower = rate_of(|setting| operator.value(setting.key).cloned()).is_some_and(|own| {
        rate_of(|setting| Some(policies.get(setting.key)?.0.clone()))
            .is_none_or(|other| own.is_slower_than(&other))
    });
    if is_slower {
        merged.remove(DELIVERY_RATE_PERIOD.key);
    }
    for (key, value) in &operator.definition {
        let wins = match (setting_table::find(key), merged.get(key)) {
            (Some(setting), _) if setting.conflict == Conflict::SlowerRate => is_slower,
            (Some(setting), Some((other, _))) => overrides_policy(setting, value, other),
            _ => true,
        };
        if wins {
            let origin = SettingOrigin::OperatorPolicy(operator.name.clone());
            merged.insert(key.clone(), (value.clone(), origin));
        }
    }
    merged
}

#[cfg(test)]
#[path = "resolver_tests.rs"]
mod tests;
