//! Updates the queues and exchanges that a change of policies or defaults affects.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Metadata;
use super::event::MetadataEvent;
use super::exchange::with_selected_policies;
use super::record::{ExchangeRecord, QueueRecord};
use super::vhost::Vhost;
use crate::names::VhostName;
use crate::policy::{Policy, PolicyNames, PolicyScope, Reselection};

/// The policies and defaults that changed in one vhost.
#[derive(Default)]
pub(super) struct ChangedPolicies {
    policies: PolicyNames,
    operator_policies: PolicyNames,
    /// Whether the defaults of the vhost or the cluster changed. They affect every queue.
    defaults: bool,
}

impl ChangedPolicies {
    pub(super) fn policy(scope: PolicyScope, name: &Arc<str>) -> Self {
        let mut changed = Self::default();
        changed.add(scope, name);
        changed
    }

    pub(super) fn defaults() -> Self {
        Self {
            defaults: true,
            ..Self::default()
        }
    }

    /// Collects, per vhost, the changes of policies and vhost defaults that these events report.
    pub(super) fn by_vhost(events: &[MetadataEvent]) -> BTreeMap<VhostName, Self> {
        let mut changed: BTreeMap<VhostName, Self> = BTreeMap::new();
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
                } => {
                    changed
                        .entry(vhost.clone())
                        .or_default()
                        .add(*scope, policy);
                }
                MetadataEvent::VhostPut { vhost, .. } => {
                    changed.entry(vhost.clone()).or_default().defaults = true;
                }
                _ => {}
            }
        }
        changed
    }

    fn add(&mut self, scope: PolicyScope, name: &Arc<str>) {
        match scope {
            PolicyScope::User => self.policies.insert(name.clone()),
            PolicyScope::Operator => self.operator_policies.insert(name.clone()),
        };
    }
}

impl Metadata {
    /// Reconfigures every vhost. `changed` returns what changed in each.
    pub(super) fn reconfigure_all(
        &mut self,
        changed: impl Fn(&Vhost) -> ChangedPolicies,
        events: &mut Vec<MetadataEvent>,
    ) {
        let vhosts: Vec<(VhostName, ChangedPolicies)> = self
            .vhosts
            .iter()
            .map(|(name, vhost)| (name.clone(), changed(vhost)))
            .collect();
        for (vhost, changed) in vhosts {
            self.reconfigure(&vhost, &changed, events);
        }
    }

    /// Recomputes the settings of a vhost's affected queues and exchanges. Emits an event for each
    /// one that changes: queues ordered by id, then exchanges ordered by name.
    pub(super) fn reconfigure(
        &mut self,
        vhost: &VhostName,
        changed: &ChangedPolicies,
        events: &mut Vec<MetadataEvent>,
    ) {
        let Some(found) = self.vhosts.get(vhost) else {
            return;
        };
        let queues = self.reconfigured_queues(found, changed);
        let exchanges = reconfigured_exchanges(found, changed);
        let Some(found) = self.vhosts.get_mut(vhost) else {
            return;
        };
        for record in queues {
            let earlier = self.queues.insert(record.id, record.clone());
            self.queues_by_group.put(&record, earlier.as_deref());
            found.update_queue(record.clone());
            events.push(MetadataEvent::QueueReconfigured { record });
        }
        for record in exchanges {
            found.update_exchange(record.clone());
            events.push(MetadataEvent::ExchangeReconfigured { record });
        }
        self.update_topology_bytes(vhost);
    }

    fn reconfigured_queues(
        &self,
        vhost: &Vhost,
        changed: &ChangedPolicies,
    ) -> Vec<Arc<QueueRecord>> {
        let user = Reselection::new(&vhost.policies, &changed.policies);
        let operator = Reselection::new(&vhost.operator_policies, &changed.operator_policies);
        let mut records = Vec::new();
        for current in vhost.queues() {
            let applies = |policy: &Policy| {
                !current.is_default_dead_letter_queue
                    && policy.applies_to_queue(current.name.as_str(), current.kind)
            };
            let policy = user.select(current.policy.as_deref(), applies);
            let operator_policy = operator.select(current.operator_policy.as_deref(), applies);
            let additive = user.select_additive(&current.additive_policies, applies);
            let is_affected = changed.defaults
                || additive.is_some()
                || user.differs(current.policy.as_deref(), policy)
                || operator.differs(current.operator_policy.as_deref(), operator_policy);
            if !is_affected {
                continue;
            }
            let mut wanted = QueueRecord::clone(current);
            wanted.policy = policy.map(|policy| policy.name.clone());
            wanted.operator_policy = operator_policy.map(|policy| policy.name.clone());
            if let Some(names) = additive {
                wanted.additive_policies = names;
            }
            wanted.settings = self.settings_of(vhost, &wanted);
            if wanted != **current {
                records.push(Arc::new(wanted));
            }
        }
        records.sort_unstable_by_key(|record| record.id);
        records
    }
}

fn reconfigured_exchanges(vhost: &Vhost, changed: &ChangedPolicies) -> Vec<Arc<ExchangeRecord>> {
    let user = Reselection::new(&vhost.policies, &changed.policies);
    let mut records = Vec::new();
    for exchange in vhost.exchanges() {
        let current = exchange.record();
        let name = current.name.as_str();
        // No policy applies to the default exchange.
        let applies = |policy: &Policy| !name.is_empty() && policy.applies_to_exchange(name);
        let policy = user.select(current.policy.as_deref(), applies);
        let additive = user.select_additive(&current.additive_policies, applies);
        if !user.differs(current.policy.as_deref(), policy) && additive.is_none() {
            continue;
        }
        let additive = additive.unwrap_or_else(|| current.additive_policies.clone());
        let wanted =
            with_selected_policies(ExchangeRecord::clone(current), vhost, policy, additive);
        if wanted != **current {
            records.push(Arc::new(wanted));
        }
    }
    records.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    records
}
