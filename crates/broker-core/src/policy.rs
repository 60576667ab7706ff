//! Policies: parsing them, selecting the one that applies to a queue or an exchange, and merging
//! them into settings.
//!
//! At most one ordinary policy and one operator policy apply to an object, and any number of additive
//! policies (`applied`). They are merged with each other and with the object's arguments into its
//! effective settings. [`Policy::parse`] validates a
//! [`PolicyForm`] and accepts or refuses it as a whole. [`PolicyList`] selects the policy of an
//! object. Values arrive as `PolicyValue`s, so this module does not depend on YAML or JSON.

mod applied;
mod explain;
mod keys;
mod overrides;
mod prefix_index;
mod reselection;
mod resolver;
mod work_keys;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

pub use applied::{AdditiveNames, AppliedPolicies};
pub use explain::{IgnoredValue, IgnoredValueReason, PassedOver, PassedOverReason};
pub use overrides::override_name;
pub(crate) use prefix_index::PrefixIndex;
pub(crate) use reselection::{PolicyNames, Reselection};
pub(crate) use resolver::{
    DefaultsPrecedence, Deviations, SettingsInputs, effective_settings, merge_definitions,
};
pub use resolver::{EffectiveDefinition, EffectiveSettings, SettingSource};
pub(crate) use work_keys::{
    QPID_GROUP_HEADER, first_work_argument, ineffective_work_arguments, invalid_own_argument,
    work_argument_names,
};

use crate::names::VhostName;
use crate::pattern::Pattern;
use crate::policy_value::PolicyValue;
use crate::refusal::{PolicyError, Refusal, Result};
use crate::setting_table::is_supported_by;
pub use crate::settings::PolicyScope;
use crate::settings::QueueKind;

/// The keys and values of a policy, sorted by key.
pub type Definition = BTreeMap<Box<str>, PolicyValue>;

/// The maximum number of policies of one scope in one vhost.
pub const POLICIES_PER_VHOST_MAX: usize = 10_000;

/// Where a policy was defined. A policy from a file can be changed only through that file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PolicyOrigin {
    /// The HTTP API, the command line or an import of definitions.
    #[default]
    Api,
    /// A policy file.
    File,
}

/// The kinds of object that a policy applies to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ApplyTo {
    /// Queues and exchanges.
    #[default]
    All,
    /// Exchanges.
    Exchanges,
    /// Queues of any type.
    Queues,
    /// Classic queues.
    ClassicQueues,
    /// Quorum queues.
    QuorumQueues,
    /// Streams.
    Streams,
}

impl ApplyTo {
    /// Returns the value of `apply-to`.
    pub fn name(self) -> &'static str {
        match self {
            ApplyTo::All => "all",
            ApplyTo::Exchanges => "exchanges",
            ApplyTo::Queues => "queues",
            ApplyTo::ClassicQueues => "classic_queues",
            ApplyTo::QuorumQueues => "quorum_queues",
            ApplyTo::Streams => "streams",
        }
    }

    fn parse(word: &str) -> Option<Self> {
        [
            ApplyTo::All,
            ApplyTo::Exchanges,
            ApplyTo::Queues,
            ApplyTo::ClassicQueues,
            ApplyTo::QuorumQueues,
            ApplyTo::Streams,
        ]
        .into_iter()
        .find(|apply_to| apply_to.name() == word)
    }

    pub(crate) fn covers_queue(self, kind: QueueKind) -> bool {
        match self {
            ApplyTo::All | ApplyTo::Queues => true,
            ApplyTo::ClassicQueues => kind == QueueKind::Classic,
            ApplyTo::QuorumQueues => kind == QueueKind::Quorum,
            ApplyTo::Streams => kind == QueueKind::Stream,
            ApplyTo::Exchanges => false,
        }
    }

    pub(crate) fn covers_exchange(self) -> bool {
        matches!(self, ApplyTo::All | ApplyTo::Exchanges)
    }
}

/// An unparsed policy, as it was submitted. Parsing refuses or defaults the missing fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PolicyForm {
    /// The policy name. The HTTP API takes it from the path.
    #[serde(default)]
    pub name: Box<str>,
    /// A regular expression that may match anywhere in an object's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<PolicyValue>,
    /// The kinds of object that the policy applies to. The default is `all`.
    #[serde(default, rename = "apply-to", skip_serializing_if = "Option::is_none")]
    pub apply_to: Option<PolicyValue>,
    /// The keys and values, as a non-empty map.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<PolicyValue>,
    /// The priority. The default is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<PolicyValue>,
    /// Whether the policy sets only its own keys, over the other policies. The default is `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub additive: Option<PolicyValue>,
    /// When an additive policy is deleted, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<PolicyValue>,
}

impl PolicyForm {
    /// Creates a form with all fields set.
    pub fn new(
        name: &str,
        pattern: &str,
        apply_to: ApplyTo,
        priority: i64,
        definition: PolicyValue,
    ) -> Self {
        Self {
            name: name.into(),
            pattern: Some(PolicyValue::text(pattern)),
            apply_to: Some(PolicyValue::text(apply_to.name())),
            definition: Some(definition),
            priority: Some(PolicyValue::Integer(priority)),
            additive: None,
            until_ms: None,
        }
    }

    /// Takes the fields from a map, such as the value of a runtime parameter.
    pub fn of_map(name: &str, map: &PolicyValue) -> Self {
        let field = |key| map.get(key).cloned();
        Self {
            name: name.into(),
            pattern: field("pattern"),
            apply_to: field("apply-to"),
            definition: field("definition"),
            priority: field("priority"),
            additive: field("additive"),
            until_ms: field("until_ms"),
        }
    }

    /// Takes the fields that RabbitMQ's tools cannot send from the policy that this one replaces. A form
    /// with `additive` comes from a tool that knows them all.
    pub fn keep_stored_fields(&mut self, stored: Option<&Policy>) {
        if self.additive.is_none()
            && let Some(stored) = stored.filter(|stored| stored.is_additive)
        {
            self.additive = Some(true.into());
            let stored_end = stored.until_ms.map(PolicyValue::unsigned);
            self.until_ms = self.until_ms.take().or(stored_end);
        }
    }

    /// Returns whether it has a field of an additive policy.
    pub fn has_additive_fields(&self) -> bool {
        self.until_ms.is_some()
            || self
                .additive
                .as_ref()
                .is_some_and(|own| *own != false.into())
    }
}

/// A parsed and validated policy.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// The policy name.
    pub name: Arc<str>,
    /// The pattern of the names that the policy applies to.
    pub pattern: Pattern,
    /// The kinds of object that the policy applies to.
    pub apply_to: ApplyTo,
    /// Of the matching ordinary policies, the one with the highest priority applies. Of the additive
    /// ones, it decides a key that several have.
    pub priority: PolicyPriority,
    /// Whether the policy sets only its own keys, over the other policies. A value of `Null` then
    /// unsets a key.
    pub is_additive: bool,
    /// When the broker deletes the policy, in milliseconds since the epoch.
    pub until_ms: Option<u64>,
    /// The keys and values.
    pub definition: Definition,
    /// Where the policy was defined, which determines how it may be changed.
    pub origin: PolicyOrigin,
}

/// The priority of a policy. It is usually an integer, but may have a fraction.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub struct PolicyPriority(f64);

impl PolicyPriority {
    fn parse(term: &PolicyValue) -> Option<Self> {
        match term {
            PolicyValue::Integer(number) => Some(Self(*number as f64)),
            // Also matches -0.0, which is stored as 0 and must rank as 0 before a restart too.
            PolicyValue::Float(0.0) => Some(Self(0.0)),
            PolicyValue::Float(number) if number.is_finite() => Some(Self(*number)),
            _ => None,
        }
    }

    /// Returns the priority as an integer if it is a whole number, otherwise as a float.
    pub fn to_policy_value(self) -> PolicyValue {
        if self.0.fract() == 0.0 && self.0.abs() < 9e15 {
            return PolicyValue::Integer(self.0 as i64);
        }
        PolicyValue::Float(self.0)
    }
}

impl fmt::Display for PolicyPriority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Policy {
    /// Parses and validates a policy.
    ///
    /// # Errors
    /// `InvalidPolicy` with the first problem found.
    pub fn parse(
        form: &PolicyForm,
        scope: PolicyScope,
        origin: PolicyOrigin,
        vhost: &VhostName,
    ) -> Result<Self> {
        Self::parse_replacing(None, form, scope, origin, vhost)
    }

    /// Like [`Policy::parse`], but shares the compiled pattern of `stored` if its text is the same.
    pub(crate) fn parse_replacing(
        stored: Option<&Self>,
        form: &PolicyForm,
        scope: PolicyScope,
        origin: PolicyOrigin,
        vhost: &VhostName,
    ) -> Result<Self> {
        Self::parse_fields(stored, form, scope, origin).map_err(|why| Refusal::InvalidPolicy {
            policy: form.name.clone(),
            vhost: vhost.clone(),
            why,
        })
    }

    fn parse_fields(
        stored: Option<&Self>,
        form: &PolicyForm,
        scope: PolicyScope,
        origin: PolicyOrigin,
    ) -> Result<Self, PolicyError> {
        let (Some(pattern), Some(definition)) = (&form.pattern, &form.definition) else {
            return Err(PolicyError::FieldsMissing(missing_fields(form)));
        };
        let is_additive = parse_additive(form.additive.as_ref(), scope)?;
        Ok(Self {
            name: form.name.as_ref().into(),
            pattern: parse_pattern(pattern, stored.map(|policy| &policy.pattern))?,
            apply_to: parse_apply_to(form.apply_to.as_ref())?,
            definition: if is_additive {
                keys::parse_additive_definition(definition)?
            } else {
                keys::parse_definition(definition, scope)?
            },
            priority: parse_priority(form.priority.as_ref())?,
            is_additive,
            until_ms: parse_until(form.until_ms.as_ref(), is_additive)?,
            origin,
        })
    }

    /// Returns a form that parses to this policy.
    pub fn form(&self) -> PolicyForm {
        PolicyForm {
            name: self.name.as_ref().into(),
            pattern: Some(PolicyValue::text(self.pattern.as_str())),
            apply_to: Some(PolicyValue::text(self.apply_to.name())),
            definition: Some(self.definition_value()),
            priority: Some(self.priority.to_policy_value()),
            additive: self.is_additive.then(|| true.into()),
            until_ms: self.until_ms.map(PolicyValue::unsigned),
        }
    }

    /// Returns the value of a key, unless the policy lacks or unsets it.
    pub fn value(&self, key: &str) -> Option<&PolicyValue> {
        self.definition
            .get(key)
            .filter(|own| **own != PolicyValue::Null)
    }

    /// Returns the definition as one map value.
    pub fn definition_value(&self) -> PolicyValue {
        PolicyValue::Map(
            self.definition
                .iter()
                .map(|(k, v)| (k.clone(), v.clone()))
                .collect(),
        )
    }

    /// Returns whether the policy applies to a queue. If the queue type does not support one of its
    /// keys, an ordinary policy is skipped as a whole.
    // rabbitmq docs: policies, "a policy with unsupported keys is skipped"
    pub fn applies_to_queue(&self, name: &str, kind: QueueKind) -> bool {
        self.apply_to.covers_queue(kind)
            && self.pattern.matches(name)
            && self.unsupported_key(kind).is_none()
    }

    /// Returns the first key because of which the policy is skipped for a queue of this type.
    pub(crate) fn unsupported_key(&self, kind: QueueKind) -> Option<&str> {
        let mut keys = self.definition.keys().map(|key| &**key);
        keys.find(|key| !self.is_additive && !is_supported_by(key, kind))
    }

    /// Returns whether the policy applies to an exchange.
    pub fn applies_to_exchange(&self, name: &str) -> bool {
        self.apply_to.covers_exchange() && self.pattern.matches(name)
    }
}

/// Replaces the policy name in refusals about vhost defaults.
pub(crate) const VHOST_DEFAULTS: &str = "vhost defaults";

/// Parses vhost defaults: a definition with the keys of a policy, but without a pattern. It may be
/// empty.
pub(crate) fn parse_vhost_defaults(
    definition: &PolicyValue,
    vhost: &VhostName,
) -> Result<Definition> {
    if matches!(definition, PolicyValue::Map(entries) if entries.is_empty()) {
        return Ok(Definition::new());
    }
    keys::parse_definition(definition, PolicyScope::User).map_err(|why| Refusal::InvalidPolicy {
        policy: VHOST_DEFAULTS.into(),
        vhost: vhost.clone(),
        why,
    })
}

/// The policies of one scope in one vhost, in the order in which they are tried.
#[derive(Clone, Debug, Default)]
pub struct PolicyList {
    /// Ordered by descending priority, then by name.
    ranked: Vec<Policy>,
    /// The priority of each policy by name, for a binary search in `ranked`.
    priorities: FxHashMap<Arc<str>, PolicyPriority>,
    /// Spares a list without additive policies the search for them.
    additive_count: usize,
}

impl PolicyList {
    /// Returns the policies, highest priority first.
    pub fn iter(&self) -> impl Iterator<Item = &Policy> {
        self.ranked.iter()
    }

    /// Returns the number of policies.
    pub fn len(&self) -> usize {
        self.ranked.len()
    }

    /// Returns whether there are no policies.
    pub fn is_empty(&self) -> bool {
        self.ranked.is_empty()
    }

    /// Returns the policy with this name.
    pub fn find(&self, name: &str) -> Option<&Policy> {
        self.ranked.get(self.position(name)?)
    }

    /// Returns the policies with these names, highest priority first.
    pub(crate) fn named<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<&Policy> {
        let mut positions = Vec::from_iter(names.filter_map(|name| self.position(name)));
        positions.sort_unstable();
        positions.into_iter().map(|at| &self.ranked[at]).collect()
    }

    fn position(&self, name: &str) -> Option<usize> {
        Some(self.count_before(*self.priorities.get(name)?, name))
    }

    /// Returns how many policies are tried before one with this priority and name.
    fn count_before(&self, priority: PolicyPriority, name: &str) -> usize {
        self.ranked.partition_point(|other| {
            let by_priority = priority.0.total_cmp(&other.priority.0);
            by_priority.then_with(|| (*other.name).cmp(name)).is_lt()
        })
    }

    /// Returns the ordinary policy that applies to a queue.
    pub fn for_queue(&self, name: &str, kind: QueueKind) -> Option<&Policy> {
        self.ranked
            .iter()
            .find(|policy| !policy.is_additive && policy.applies_to_queue(name, kind))
    }

    /// Returns the ordinary policy that applies to an exchange.
    pub fn for_exchange(&self, name: &str) -> Option<&Policy> {
        self.ranked
            .iter()
            .find(|policy| !policy.is_additive && policy.applies_to_exchange(name))
    }

    /// Inserts a policy. Returns the policy of the same name that it replaces.
    pub(crate) fn set(&mut self, policy: Policy) -> Option<Policy> {
        let old = self.remove(&policy.name);
        let at = self.count_before(policy.priority, &policy.name);
        self.priorities.insert(policy.name.clone(), policy.priority);
        self.additive_count += usize::from(policy.is_additive);
        self.ranked.insert(at, policy);
        old
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Policy> {
        let at = self.position(name)?;
        self.priorities.remove(name);
        self.additive_count -= usize::from(self.ranked[at].is_additive);
        Some(self.ranked.remove(at))
    }
}

fn missing_fields(form: &PolicyForm) -> Vec<Box<str>> {
    [
        ("pattern", form.pattern.is_none()),
        ("definition", form.definition.is_none()),
    ]
    .into_iter()
    .filter(|(_, missing)| *missing)
    .map(|(key, _)| key.into())
    .collect()
}

fn parse_pattern(pattern: &PolicyValue, stored: Option<&Pattern>) -> Result<Pattern, PolicyError> {
    let Some(text) = pattern.as_text() else {
        return Err(PolicyError::PatternNotString(pattern.clone()));
    };
    if let Some(same) = stored.filter(|stored| stored.as_str() == text) {
        return Ok(same.clone());
    }
    Pattern::compile(text).map_err(|error| PolicyError::Pattern {
        problem: error.problem,
        position: error.position,
    })
}

fn parse_apply_to(apply_to: Option<&PolicyValue>) -> Result<ApplyTo, PolicyError> {
    let Some(term) = apply_to else {
        return Ok(ApplyTo::All);
    };
    let word = term
        .as_text()
        .map_or_else(|| term.to_string(), str::to_owned);
    ApplyTo::parse(&word).ok_or_else(|| PolicyError::ApplyTo(word.into()))
}

fn parse_priority(priority: Option<&PolicyValue>) -> Result<PolicyPriority, PolicyError> {
    match priority {
        None => Ok(PolicyPriority(0.0)),
        Some(term) => {
            PolicyPriority::parse(term).ok_or_else(|| PolicyError::Priority(term.clone()))
        }
    }
}

fn parse_additive(additive: Option<&PolicyValue>, scope: PolicyScope) -> Result<bool, PolicyError> {
    match additive.map_or(Some(false), PolicyValue::as_bool) {
        None => Err(PolicyError::Additive(
            "additive must be true or false".into(),
        )),
        Some(true) if scope == PolicyScope::Operator => Err(PolicyError::Additive(
            "an operator policy cannot be additive; remove the field".into(),
        )),
        Some(is_additive) => Ok(is_additive),
    }
}

fn parse_until(until: Option<&PolicyValue>, is_additive: bool) -> Result<Option<u64>, PolicyError> {
    let Some(until) = until else {
        return Ok(None);
    };
    let ms = until.as_integer().and_then(|own| u64::try_from(own).ok());
    let why = "until_ms must be a number of milliseconds since the epoch, and needs additive: true";
    let valid = ms.filter(|_| is_additive).map(Some);
    valid.ok_or_else(|| PolicyError::Additive(why.into()))
}
