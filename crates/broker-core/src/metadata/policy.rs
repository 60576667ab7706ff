//! Sets and deletes policies and vhost defaults, and computes the resulting settings of a queue.

use std::sync::Arc;

use amqp::Table;

use super::event::MetadataEvent;
use super::reconfigure::ChangedPolicies;
use super::record::QueueRecord;
use super::vhost::Vhost;
use super::{Metadata, MetadataChange, check_capacity, check_name_length};
use crate::arguments::QUEUE_TYPE;
use crate::dead_letter::DEFAULT_DEAD_LETTER_QUEUE;
use crate::ids::QueueId;
use crate::names::VhostName;
use crate::policy::{
    AppliedPolicies, Definition, EffectiveDefinition, EffectiveSettings, IgnoredValue,
    POLICIES_PER_VHOST_MAX, PassedOver, Policy, PolicyForm, PolicyOrigin, PolicyScope,
    SettingsInputs, VHOST_DEFAULTS, effective_settings, merge_definitions, parse_vhost_defaults,
};
use crate::policy_value::PolicyValue;
use crate::refusal::{Refusal, Result};
use crate::setting_table::rows::GROUP_MAX_UNACKED;
use crate::settings::{QueueKind, QueueSettings};

impl Metadata {
    /// Returns a queue's settings with the origin of each value.
    pub fn explain_settings(&self, record: &QueueRecord) -> Option<EffectiveSettings> {
        let vhost = self.vhosts.get(&record.vhost)?;
        Some(self.effective_settings_of(vhost, record))
    }

    /// Returns the merged policy and operator policy of a queue, as the HTTP API shows them.
    pub fn queue_policy_definition(&self, record: &QueueRecord) -> EffectiveDefinition {
        let Some(vhost) = self.vhosts.get(&record.vhost) else {
            return Default::default();
        };
        let mut merged = merge_definitions(
            &vhost.queue_policies(record),
            operator_policy(vhost, record),
        );
        // An operator's value is only a cap, which a queue with the default of 1 does not reach.
        if merged.contains_key(GROUP_MAX_UNACKED.key)
            && self
                .effective_settings_of(vhost, record)
                .source(GROUP_MAX_UNACKED)
                .is_none()
        {
            merged.remove(GROUP_MAX_UNACKED.key);
        }
        merged
    }

    /// Returns the values that are set for a queue, but are not in effect.
    pub fn ignored_values(&self, record: &QueueRecord) -> Vec<IgnoredValue> {
        let vhost = self.vhosts.get(&record.vhost);
        let Some(vhost) = vhost.filter(|_| !record.is_default_dead_letter_queue) else {
            return Vec::new();
        };
        let policies = vhost.queue_policies(record);
        let inputs = self.settings_inputs(vhost, record, &policies);
        effective_settings(inputs).ignored(&inputs)
    }

    /// Returns the settings and the ignored values of a new queue that has no arguments and this policy.
    pub(crate) fn try_policy(
        &self,
        vhost: &Vhost,
        policy: &Policy,
        kind: QueueKind,
    ) -> (EffectiveSettings, Vec<IgnoredValue>) {
        let arguments = Table::new();
        let policies = AppliedPolicies::only(Some(policy), Some(kind));
        let id = QueueId(self.next_queue_id);
        let inputs = self.inputs_without_operator(vhost, id, kind, &arguments, &policies);
        let effective = effective_settings(inputs);
        let ignored = effective.ignored(&inputs);
        (effective, ignored)
    }

    /// Returns the policies and operator policies whose pattern matches a queue, but which do not apply.
    pub fn passed_over_policies(&self, record: &QueueRecord) -> Vec<PassedOver> {
        let vhost = self.vhosts.get(&record.vhost);
        let Some(vhost) = vhost.filter(|_| !record.is_default_dead_letter_queue) else {
            return Vec::new();
        };
        let of_scope = |scope| {
            vhost
                .policies(scope)
                .passed_over(scope, record.name.as_str(), record.kind)
        };
        [PolicyScope::User, PolicyScope::Operator]
            .into_iter()
            .flat_map(of_scope)
            .collect()
    }

    /// Returns the record with its policies selected and its settings computed.
    pub fn with_queue_settings(&self, mut record: QueueRecord) -> QueueRecord {
        let Some(vhost) = self.vhosts.get(&record.vhost) else {
            return record;
        };
        let (name, kind) = (record.name.as_str(), record.kind);
        let takes_policies = !record.is_default_dead_letter_queue;
        let policy_name = |scope| {
            vhost
                .policies(scope)
                .for_queue(name, kind)
                .filter(|_| takes_policies)
                .map(|policy: &Policy| policy.name.clone())
        };
        record.policy = policy_name(PolicyScope::User);
        record.operator_policy = policy_name(PolicyScope::Operator);
        let applies = |policy: &Policy| takes_policies && policy.applies_to_queue(name, kind);
        record.additive_policies = vhost.policies.additive_names(applies);
        record.settings = self.settings_of(vhost, &record);
        record.vhost = vhost.name().clone();
        if let Some((user, _)) = record
            .declared_by
            .as_ref()
            .and_then(|own| self.users.get_key_value(own))
        {
            record.declared_by = Some(user.clone());
        }
        self.share_with_similar_queue(&mut record);
        record
    }

    /// Makes a record share its arguments and settings with another queue, if they are equal. Where
    /// there are many queues, most are like the one that was declared before.
    fn share_with_similar_queue(&self, record: &mut QueueRecord) {
        let previous = self.queues.get(&QueueId(record.id.0.wrapping_sub(1)));
        // A snapshot is restored in the order of the names, so that queue may be missing.
        if let Some(other) = previous.or_else(|| self.queues.values().next()) {
            if other.arguments == record.arguments {
                record.arguments = other.arguments.clone();
            }
            if other.settings == record.settings {
                record.settings = other.settings.clone();
            }
        }
    }

    /// Computes a queue's settings. Most queues have no argument but their type, and share one
    /// allocation.
    pub(super) fn settings_of(&self, vhost: &Vhost, record: &QueueRecord) -> Arc<QueueSettings> {
        let is_plain = !record.has_policy()
            && vhost.defaults.is_empty()
            && !record.paused
            && record.name.as_str() != DEFAULT_DEAD_LETTER_QUEUE
            && record.arguments.len() == usize::from(record.arguments.contains_key(QUEUE_TYPE));
        let settings = match (is_plain, record.kind) {
            (true, QueueKind::Classic) => self.default_settings.classic.clone(),
            (true, QueueKind::Quorum) => self.default_settings.quorum.clone(),
            (true, QueueKind::Stream) | (false, _) => Arc::new(QueueSettings {
                paused: record.paused,
                ..self.effective_settings_of(vhost, record).settings
            }),
        };
        self.with_conversion_phase(record.id, settings)
    }

    fn effective_settings_of(&self, vhost: &Vhost, record: &QueueRecord) -> EffectiveSettings {
        if record.is_default_dead_letter_queue {
            let limits = &self.defaults.default_dead_letter_queues;
            return EffectiveSettings {
                kind: record.kind,
                settings: limits.queue_settings(&self.default_settings.defaults),
                sources: Vec::new(),
            };
        }
        let policies = vhost.queue_policies(record);
        let mut effective = effective_settings(self.settings_inputs(vhost, record, &policies));
        // An ordinary queue of that name must not pass its dead letters to itself.
        effective.settings.default_dead_letter_queue &=
            record.name.as_str() != DEFAULT_DEAD_LETTER_QUEUE;
        effective.settings.is_ephemeral = effective.settings.dead_letter_exchange.is_some()
            && (!record.durable || record.auto_delete || record.exclusive_owner.is_some());
        effective
    }

    fn settings_inputs<'a>(
        &'a self,
        vhost: &'a Vhost,
        record: &'a QueueRecord,
        policies: &'a AppliedPolicies<'a>,
    ) -> SettingsInputs<'a> {
        SettingsInputs {
            operator: operator_policy(vhost, record),
            ..self.inputs_without_operator(
                vhost,
                record.id,
                record.kind,
                &record.arguments,
                policies,
            )
        }
    }

    fn inputs_without_operator<'a>(
        &'a self,
        vhost: &'a Vhost,
        id: QueueId,
        kind: QueueKind,
        arguments: &'a Table,
        policies: &'a AppliedPolicies<'a>,
    ) -> SettingsInputs<'a> {
        SettingsInputs {
            kind,
            arguments,
            policies,
            operator: None,
            vhost_defaults: &vhost.defaults,
            defaults: &self.default_settings.defaults,
            deviations: self.deviations_of(id),
        }
    }

    pub(super) fn parse_policy(
        &self,
        vhost: &VhostName,
        scope: PolicyScope,
        form: &PolicyForm,
    ) -> Result<Policy> {
        let list = self.vhost(vhost)?.policies(scope);
        check_name_length("policy", &form.name)?;
        let policy = Policy::parse(form, scope, PolicyOrigin::Api, vhost)?;
        self.check_keys_are_enabled(&policy.definition)?;
        match list.find(&form.name) {
            Some(current) => check_writable(current, vhost)?,
            None => check_capacity("policy", list.len(), POLICIES_PER_VHOST_MAX)?,
        }
        Ok(policy)
    }

    pub(super) fn set_policy(
        &mut self,
        vhost: &VhostName,
        scope: PolicyScope,
        policy: Policy,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let name = policy.name.clone();
        let changed = ChangedPolicies::policy(scope, &name);
        let old = self.vhost_mut(vhost)?.policies_mut(scope).set(policy);
        events.push(MetadataEvent::PolicySet {
            vhost: vhost.clone(),
            scope,
            policy: name,
            created: old.is_none(),
        });
        self.reconfigure(vhost, &changed, events);
        Ok(())
    }

    pub(super) fn check_delete_policy(
        &self,
        vhost: &VhostName,
        scope: PolicyScope,
        name: &str,
    ) -> Result<()> {
        match self.vhost(vhost)?.policies(scope).find(name) {
            Some(policy) => check_writable(policy, vhost),
            None => Ok(()),
        }
    }

    pub(super) fn delete_policy(
        &mut self,
        vhost: &VhostName,
        scope: PolicyScope,
        name: &str,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        self.check_delete_policy(vhost, scope, name)?;
        let Some(gone) = self.vhost_mut(vhost)?.policies_mut(scope).remove(name) else {
            return Ok(());
        };
        let policy = gone.name;
        let changed = ChangedPolicies::policy(scope, &policy);
        events.push(MetadataEvent::PolicyDeleted {
            vhost: vhost.clone(),
            scope,
            policy,
        });
        self.reconfigure(vhost, &changed, events);
        Ok(())
    }

    /// Returns a change for each policy whose end time is not after `now_ms`.
    pub fn due_policy_ends(&self, now_ms: u64) -> Vec<MetadataChange> {
        let of_vhost = |vhost: &Vhost| {
            Vec::from_iter(vhost.policies.additive().filter_map(|policy| {
                Some(MetadataChange::EndPolicy {
                    until_ms: policy.until_ms.filter(|at| *at <= now_ms)?,
                    vhost: vhost.name().clone(),
                    name: policy.name.as_ref().into(),
                })
            }))
        };
        self.vhosts.values().flat_map(of_vhost).collect()
    }

    pub(super) fn end_policy(
        &mut self,
        vhost: &VhostName,
        name: &str,
        until_ms: u64,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let policy = self
            .vhosts
            .get(vhost)
            .and_then(|own| own.policies.find(name));
        if policy.is_none_or(|own| own.until_ms != Some(until_ms)) {
            return Ok(());
        }
        self.delete_policy(vhost, PolicyScope::User, name, events)
    }

    pub(super) fn parse_vhost_defaults(
        &self,
        vhost: &VhostName,
        definition: &PolicyValue,
    ) -> Result<Definition> {
        if self.vhost(vhost)?.defaults_origin == PolicyOrigin::File {
            return Err(Refusal::PolicyReadOnly {
                policy: VHOST_DEFAULTS.into(),
                vhost: vhost.clone(),
            });
        }
        let defaults = parse_vhost_defaults(definition, vhost)?;
        self.check_keys_are_enabled(&defaults)?;
        Ok(defaults)
    }

    pub(super) fn set_vhost_defaults(
        &mut self,
        vhost: &VhostName,
        definition: &PolicyValue,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let defaults = self.parse_vhost_defaults(vhost, definition)?;
        let current = &mut self.vhost_mut(vhost)?.defaults;
        if *current == defaults {
            return Ok(());
        }
        *current = defaults;
        events.push(MetadataEvent::VhostPut {
            vhost: vhost.clone(),
            created: false,
        });
        self.reconfigure(vhost, &ChangedPolicies::defaults(), events);
        Ok(())
    }
}

/// Refuses to change a policy that came from a policy file.
fn check_writable(policy: &Policy, vhost: &VhostName) -> Result<()> {
    match policy.origin {
        PolicyOrigin::Api => Ok(()),
        PolicyOrigin::File => Err(Refusal::PolicyReadOnly {
            policy: policy.name.as_ref().into(),
            vhost: vhost.clone(),
        }),
    }
}

fn operator_policy<'a>(vhost: &'a Vhost, record: &QueueRecord) -> Option<&'a Policy> {
    vhost
        .operator_policies
        .find(record.operator_policy.as_deref()?)
}
