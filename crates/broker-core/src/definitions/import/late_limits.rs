//! Orders an import, so that queues that hold messages get their new limits last.
//!
//! An import is applied change by change, and a queue enforces a limit at once. It would otherwise drop
//! messages before its dead-letter queue is bound, or before a policy of higher priority exempts it.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::ImportPlanner;
use crate::metadata::MetadataChange;
use crate::names::VhostName;
use crate::policy::{Policy, PolicyForm, PolicyOrigin, PolicyScope};
use crate::policy_value::PolicyValue;

/// The keys with which a queue removes messages that nobody has consumed.
const LIMITS: [&str; 5] = [
    "expires",
    "max-age",
    "max-length",
    "max-length-bytes",
    "message-ttl",
];
/// The keys that count only when a queue is declared.
const PLACEMENT: [&str; 2] = ["initial-cluster-size", "queue-leader-locator"];

fn has_any(definition: &PolicyValue, keys: &[&str]) -> bool {
    keys.iter().any(|key| definition.get(key).is_some())
}

impl ImportPlanner<'_> {
    /// Moves the changes that may limit existing queues to the end: policies, operator policies, and
    /// then defaults. Policies follow each other in the order in which a queue tries them.
    pub(super) fn postpone_limits(&mut self) {
        // The objects of policy files are one change.
        if !self.is_of_administrator() {
            return;
        }
        let mut changes = std::mem::take(&mut self.changes);
        // The last definition of a name decides, so that all of them keep their order.
        let mut last = BTreeMap::new();
        for change in &changes {
            if let MetadataChange::SetPolicy {
                vhost,
                scope,
                policy,
            } = change
            {
                let id = (vhost.clone(), *scope, policy.name.clone());
                last.insert(id, self.late_policy(vhost, *scope, policy));
            }
        }
        let late = last
            .into_iter()
            .filter_map(|(id, policy)| Some((id, policy?.priority)));
        let mut late = Vec::from_iter(late);
        late.sort_by(|(one, first), (other, second)| {
            let by_priority = second.partial_cmp(first).unwrap_or(Ordering::Equal);
            one.1.cmp(&other.1).then(by_priority)
        });
        let ranks: BTreeMap<_, usize> = late.into_iter().map(|(id, _)| id).zip(0..).collect();
        changes.sort_by_cached_key(|change| match change {
            MetadataChange::SetPolicy {
                vhost,
                scope,
                policy,
            } => ranks
                .get(&(vhost.clone(), *scope, policy.name.clone()))
                .copied(),
            MetadataChange::SetVhostDefaults { vhost, definition } => {
                self.may_limit(vhost, definition).then_some(usize::MAX)
            }
            _ => None,
        });
        self.changes = changes;
    }

    fn may_limit(&self, vhost: &VhostName, definition: &PolicyValue) -> bool {
        has_any(definition, &LIMITS)
            && self.existing_vhost(vhost).is_some_and(|found| {
                found
                    .queues()
                    .any(|queue| !queue.is_default_dead_letter_queue)
            })
    }

    /// Returns the policy if it has to wait. One that places queues waits only if it matches one that exists.
    fn late_policy(
        &self,
        vhost: &VhostName,
        scope: PolicyScope,
        form: &PolicyForm,
    ) -> Option<Policy> {
        let definition = form.definition.as_ref()?;
        if !self.may_limit(vhost, definition) {
            return None;
        }
        let policy = Policy::parse(form, scope, PolicyOrigin::Api, vhost).ok()?;
        let mut queues = self.existing_vhost(vhost)?.queues();
        let waits = !has_any(definition, &PLACEMENT)
            || queues.any(|queue| policy.applies_to_queue(queue.name.as_str(), queue.kind));
        waits.then_some(policy)
    }
}
