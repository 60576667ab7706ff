//! Applies the policies and vhost defaults from policy files, and previews the effect of doing so.
//!
//! The caller parses the files and passes their whole content, which replaces everything that came
//! from files before. A policy that came from a file can be changed only through the file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::{FileDefaults, FilePolicy, MetadataChange};
use super::event::MetadataEvent;
use super::reconfigure::ChangedPolicies;
use super::record::QueueRecord;
use super::{Metadata, check_capacity, check_name_length};
use crate::names::VhostName;
use crate::policy::{
    Definition, POLICIES_PER_VHOST_MAX, Policy, PolicyOrigin, PolicyScope, parse_vhost_defaults,
};
use crate::policy_value::PolicyValue;
use crate::refusal::Result;
use crate::settings::SettingOrigin;

const SCOPES: [PolicyScope; 2] = [PolicyScope::User, PolicyScope::Operator];

type ParsedPolicies = Vec<(VhostName, PolicyScope, Policy)>;

impl Metadata {
    pub(super) fn check_file_policies(
        &self,
        policies: &[FilePolicy],
        defaults: &[FileDefaults],
    ) -> Result<()> {
        self.parse_file_policies(policies)?;
        self.parse_file_defaults(defaults)?;
        Ok(())
    }

    fn parse_file_policies(&self, policies: &[FilePolicy]) -> Result<ParsedPolicies> {
        self.check_file_policy_counts(policies)?;
        let parse = |file: &FilePolicy| {
            let FilePolicy {
                vhost,
                scope,
                policy: form,
            } = file;
            let stored = self.vhost(vhost)?.policies(*scope).find(&form.name);
            check_name_length("policy", &form.name)?;
            let policy = Policy::parse_replacing(stored, form, *scope, PolicyOrigin::File, vhost)?;
            self.check_keys_are_enabled(&policy.definition)?;
            Ok((vhost.clone(), *scope, policy))
        };
        policies.iter().map(parse).collect()
    }

    /// Refuses file policies with which a vhost would have too many policies of one scope.
    fn check_file_policy_counts(&self, policies: &[FilePolicy]) -> Result<()> {
        let check = |count: usize| {
            check_capacity("policy", count.saturating_sub(1), POLICIES_PER_VHOST_MAX)
        };
        if let Some(count) = self.earlier_policy_count(policies) {
            return check(count);
        }
        let mut lists: BTreeMap<(&VhostName, PolicyScope), BTreeSet<&str>> = BTreeMap::new();
        for file in policies {
            let names = lists.entry((&file.vhost, file.scope)).or_default();
            names.insert(&file.policy.name);
        }
        for ((vhost, scope), mut names) in lists {
            let current = self.vhost(vhost)?.policies(scope);
            // Far from the limit, a set is spared the pass over the policies of the others.
            if names.len() + current.len() <= POLICIES_PER_VHOST_MAX {
                continue;
            }
            let kept = current
                .iter()
                .filter(|policy| policy.origin != PolicyOrigin::File);
            names.extend(kept.map(|policy| &*policy.name));
            check(names.len())?;
        }
        Ok(())
    }

    fn parse_file_defaults(
        &self,
        defaults: &[FileDefaults],
    ) -> Result<BTreeMap<VhostName, Definition>> {
        let parse = |file: &FileDefaults| {
            self.vhost(&file.vhost)?;
            let definition = parse_vhost_defaults(&file.definition, &file.vhost)?;
            self.check_keys_are_enabled(&definition)?;
            Ok((file.vhost.clone(), definition))
        };
        defaults.iter().map(parse).collect()
    }

    /// Deletes the file policies that are no longer listed and sets the listed ones. A file policy
    /// replaces an API policy of the same name.
    pub(super) fn replace_file_policies(
        &mut self,
        policies: &[FilePolicy],
        defaults: &[FileDefaults],
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let wanted = self.parse_file_policies(policies)?;
        let defaults = self.parse_file_defaults(defaults)?;
        self.drop_file_policies_except(&wanted, events);
        for (vhost, scope, policy) in wanted {
            let list = self.vhost_mut(&vhost)?.policies_mut(scope);
            if list.find(&policy.name) == Some(&policy) {
                continue;
            }
            let name = policy.name.clone();
            let created = list.set(policy).is_none();
            events.push(MetadataEvent::PolicySet {
                vhost,
                scope,
                policy: name,
                created,
            });
        }
        self.replace_file_defaults(defaults, events);
        for (vhost, changed) in ChangedPolicies::by_vhost(events) {
            self.reconfigure(&vhost, &changed, events);
        }
        Ok(())
    }

    fn drop_file_policies_except(
        &mut self,
        wanted: &ParsedPolicies,
        events: &mut Vec<MetadataEvent>,
    ) {
        let wanted: BTreeSet<(&str, PolicyScope, &str)> = wanted
            .iter()
            .map(|(vhost, scope, policy)| (vhost.as_str(), *scope, &*policy.name))
            .collect();
        for vhost in self.vhosts.values_mut() {
            for scope in SCOPES {
                let of_file = vhost
                    .policies(scope)
                    .iter()
                    .filter(|policy| policy.origin == PolicyOrigin::File);
                let gone: Vec<Arc<str>> = of_file
                    .filter(|policy| {
                        !wanted.contains(&(vhost.name().as_str(), scope, &*policy.name))
                    })
                    .map(|policy| policy.name.clone())
                    .collect();
                for policy in gone {
                    vhost.policies_mut(scope).remove(&policy);
                    let vhost = vhost.name().clone();
                    events.push(MetadataEvent::PolicyDeleted {
                        vhost,
                        scope,
                        policy,
                    });
                }
            }
        }
    }

    fn replace_file_defaults(
        &mut self,
        mut wanted: BTreeMap<VhostName, Definition>,
        events: &mut Vec<MetadataEvent>,
    ) {
        for vhost in self.vhosts.values_mut() {
            let (defaults, origin) = match wanted.remove(vhost.name()) {
                Some(defaults) => (defaults, PolicyOrigin::File),
                None if vhost.defaults_origin == PolicyOrigin::File => {
                    (Definition::new(), PolicyOrigin::Api)
                }
                None => continue,
            };
            vhost.defaults_origin = origin;
            if vhost.defaults != defaults {
                vhost.defaults = defaults;
                events.push(MetadataEvent::VhostPut {
                    vhost: vhost.name().clone(),
                    created: false,
                });
            }
        }
    }

    /// Returns whether these file policies and defaults are in force. There may be others.
    pub fn has_file_policies(&self, policies: &[FilePolicy], defaults: &[FileDefaults]) -> bool {
        let (Ok(wanted), Ok(defaults)) = (
            self.parse_file_policies(policies),
            self.parse_file_defaults(defaults),
        ) else {
            return false;
        };
        let in_force = |(vhost, scope, policy): &(VhostName, PolicyScope, Policy)| {
            self.vhost(vhost)
                .is_ok_and(|vhost| vhost.policies(*scope).find(&policy.name) == Some(policy))
        };
        wanted.iter().all(in_force)
            && defaults.iter().all(|(vhost, definition)| {
                self.vhost(vhost)
                    .is_ok_and(|vhost| vhost.defaults == *definition)
            })
    }

    /// Returns the metadata as it would be after a change of policies, and the policies, queues and
    /// exchanges that would be affected.
    ///
    /// # Errors
    /// Those of the change.
    pub fn preview(&self, change: &MetadataChange) -> Result<(Metadata, PolicyPlan)> {
        let mut after = self.clone();
        let outcome = after.apply(change)?;
        let plan = self.policy_plan(&after, &outcome.events);
        Ok((after, plan))
    }

    /// Describes the events that lead from this metadata to `after`.
    pub(crate) fn policy_plan(&self, after: &Metadata, events: &[MetadataEvent]) -> PolicyPlan {
        let mut plan = PolicyPlan::default();
        for event in events {
            match event {
                MetadataEvent::PolicySet {
                    vhost,
                    scope,
                    policy,
                    ..
                }
                | MetadataEvent::PolicyDeleted {
                    vhost,
                    scope,
                    policy,
                } => plan.policies.push(PolicyDifference {
                    vhost: vhost.clone(),
                    scope: *scope,
                    name: policy.as_ref().into(),
                    from: self.policy_value(vhost, *scope, policy),
                    to: after.policy_value(vhost, *scope, policy),
                }),
                MetadataEvent::QueueReconfigured { record } => {
                    plan.queues.extend(self.queue_plan(after, record));
                }
                MetadataEvent::ExchangeReconfigured { record } => {
                    let before = self.vhost(&record.vhost).ok();
                    let before = before.and_then(|vhost| vhost.exchange(record.name.as_str()));
                    let policy = before.and_then(|exchange| exchange.record().policy.clone());
                    plan.exchanges.push(ObjectPlan {
                        vhost: record.vhost.clone(),
                        name: record.name.as_str().into(),
                        policy: (text(policy), text(record.policy.clone())),
                        operator_policy: (None, None),
                        values: Vec::new(),
                    });
                }
                _ => {}
            }
        }
        plan
    }

    pub(super) fn policy_value(
        &self,
        vhost: &VhostName,
        scope: PolicyScope,
        name: &str,
    ) -> Option<PolicyValue> {
        let policy = self.vhosts.get(vhost)?.policies(scope).find(name)?;
        let form = policy.form();
        let fields = [
            ("pattern", form.pattern),
            ("apply-to", form.apply_to),
            ("priority", form.priority),
            ("definition", form.definition),
            ("additive", form.additive),
            ("until_ms", form.until_ms),
        ];
        let fields = fields.into_iter().filter_map(|(key, value)| {
            let value = value?;
            Some((Box::from(key), value))
        });
        Some(PolicyValue::Map(fields.collect()))
    }

    fn queue_plan(&self, after: &Metadata, record: &QueueRecord) -> Option<ObjectPlan> {
        let before = self.queue_by_id(record.id)?;
        Some(ObjectPlan {
            vhost: record.vhost.clone(),
            name: record.name.as_str().into(),
            policy: (text(before.policy.clone()), text(record.policy.clone())),
            operator_policy: (
                text(before.operator_policy.clone()),
                text(record.operator_policy.clone()),
            ),
            values: diff_values(self.values_of(before), after.values_of(record)),
        })
    }

    fn values_of(&self, record: &QueueRecord) -> EffectiveValues {
        let explained = self.explain_settings(record);
        let sources = explained.into_iter().flat_map(|found| found.sources);
        sources
            .map(|source| (source.key, (source.value, source.origin)))
            .collect()
    }
}

type EffectiveValues = BTreeMap<&'static str, (PolicyValue, SettingOrigin)>;

fn text(name: Option<Arc<str>>) -> Option<Box<str>> {
    name.map(|name| name.as_ref().into())
}

fn diff_values(before: EffectiveValues, after: EffectiveValues) -> Vec<ValuePlan> {
    let keys: BTreeSet<_> = before.keys().chain(after.keys()).copied().collect();
    let value = |values: &EffectiveValues, key| values.get(key).map(|(value, _)| value.clone());
    let plans = keys.into_iter().map(|key| ValuePlan {
        key: key.into(),
        from: value(&before, key),
        to: value(&after, key),
        origin: after.get(key).map(|(_, origin)| origin.clone()),
    });
    plans.filter(|plan| plan.from != plan.to).collect()
}

/// A preview of the effect of a policy change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PolicyPlan {
    /// The policies that would be created, changed or deleted.
    pub policies: Vec<PolicyDifference>,
    /// The queues whose policy or effective values would change.
    pub queues: Vec<ObjectPlan>,
    /// The exchanges whose policy would change.
    pub exchanges: Vec<ObjectPlan>,
}

impl PolicyPlan {
    /// Returns whether nothing would change.
    pub fn is_empty(&self) -> bool {
        self.policies.is_empty() && self.queues.is_empty() && self.exchanges.is_empty()
    }
}

/// One policy before and after a planned change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PolicyDifference {
    /// The vhost.
    pub vhost: VhostName,
    /// Whether it is a policy or an operator policy.
    pub scope: PolicyScope,
    /// The policy name.
    pub name: Box<str>,
    /// The current policy, or `None` if it does not exist.
    pub from: Option<PolicyValue>,
    /// The new policy, or `None` if it would be deleted.
    pub to: Option<PolicyValue>,
}

/// A queue or exchange that a planned change affects. Each pair holds the current value, then the
/// new one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ObjectPlan {
    /// The vhost.
    pub vhost: VhostName,
    /// The name of the queue or exchange.
    pub name: Box<str>,
    /// The name of its policy.
    pub policy: (Option<Box<str>>, Option<Box<str>>),
    /// The name of its operator policy.
    pub operator_policy: (Option<Box<str>>, Option<Box<str>>),
    /// The effective values that would change.
    pub values: Vec<ValuePlan>,
}

/// One effective value that would change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ValuePlan {
    /// The policy key.
    pub key: Box<str>,
    /// The current value, or `None` for the built-in default.
    pub from: Option<PolicyValue>,
    /// The new value, or `None` for the built-in default.
    pub to: Option<PolicyValue>,
    /// Where the new value would come from.
    pub origin: Option<SettingOrigin>,
}
