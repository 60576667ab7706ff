//! Finds the policies of files in whose place another policy applies.
//!
//! Only one ordinary policy of each scope applies to an object, and an additive one replaces its keys. A
//! client can therefore switch off a policy of the files without changing anything that they name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::DesiredState;
use crate::definitions::{ImportNote, ImportedObject};
use crate::metadata::{FileObject, FilePolicy, Metadata, Vhost};
use crate::names::{ExchangeName, QueueName, VhostName};
use crate::policy::{Policy, PolicyScope};
use crate::settings::QueueKind;

/// A queue or an exchange that has a policy.
#[derive(Clone)]
pub(super) struct Candidate {
    object: Holder,
    pub(super) policy: Arc<str>,
}

#[derive(Clone)]
enum Holder {
    Queue(QueueName, QueueKind),
    Exchange(ExchangeName),
}

impl Candidate {
    pub(super) fn name(&self) -> &str {
        match &self.object {
            Holder::Queue(name, _) => name.as_str(),
            Holder::Exchange(name) => name.as_str(),
        }
    }
}

/// The objects of one vhost that have a policy of one scope. Each is listed under every prefix of such a
/// policy's pattern with which its name begins.
type ByPrefix = FxHashMap<Box<str>, Vec<Candidate>>;

/// Finds the objects that a policy may match. It passes over each vhost once, when first asked about it,
/// and is valid for one state of the metadata.
#[derive(Default)]
pub(super) struct PolicyHolders(BTreeMap<(VhostName, PolicyScope), ByPrefix>);

impl PolicyHolders {
    fn of(&mut self, vhost: &Vhost, scope: PolicyScope) -> &ByPrefix {
        self.0
            .entry((vhost.name().clone(), scope))
            .or_insert_with(|| by_prefix(vhost, scope))
    }
}

fn by_prefix(vhost: &Vhost, scope: PolicyScope) -> ByPrefix {
    #[cfg(test)]
    super::planning_cache::WHOLE_PASSES.with(|count| count.set(count.get() + 1));
    let (mut lists, mut lengths) = (ByPrefix::default(), BTreeSet::new());
    for policy in vhost.policies(scope).iter() {
        let prefix = policy.pattern.prefix();
        lists.insert(prefix.into(), Vec::new());
        lengths.insert(prefix.len());
    }
    for object in objects_with_policy(vhost, scope) {
        for &length in &lengths {
            if let Some(prefix) = object.name().get(..length)
                && let Some(list) = lists.get_mut(prefix)
            {
                list.push(object.clone());
            }
        }
    }
    lists
}

/// The policies that the files have in one scope of a vhost, and the objects that they may match, but
/// that have others.
pub(super) struct Comparison<'a> {
    vhost: &'a VhostName,
    scope: PolicyScope,
    named: Vec<&'a Policy>,
    pub(super) candidates: Vec<Candidate>,
}

/// Returns what [`notes`] has to compare. It matches no pattern.
pub(super) fn comparisons<'a>(
    policies: &[FilePolicy],
    metadata: &'a Metadata,
    holders: &mut PolicyHolders,
) -> Vec<Comparison<'a>> {
    let mut found = Vec::new();
    for scope in [PolicyScope::User, PolicyScope::Operator] {
        let mut by_vhost: BTreeMap<&VhostName, BTreeSet<&str>> = BTreeMap::new();
        for own in policies.iter().filter(|own| own.scope == scope) {
            by_vhost
                .entry(&own.vhost)
                .or_default()
                .insert(&own.policy.name);
        }
        for (vhost, names) in by_vhost {
            let Ok(vhost) = metadata.vhost(vhost) else {
                continue;
            };
            let all = vhost.policies(scope);
            let named = all.named(names.iter().copied());
            if named.len() < all.len() {
                let lists = holders.of(vhost, scope);
                let prefixes =
                    BTreeSet::from_iter(named.iter().map(|policy| policy.pattern.prefix()));
                let listed = prefixes.into_iter().filter_map(|prefix| lists.get(prefix));
                let foreign = listed
                    .flatten()
                    .filter(|object| !names.contains(&*object.policy));
                let candidates = Vec::from_iter(foreign.cloned());
                found.push(Comparison {
                    vhost: vhost.name(),
                    scope,
                    named,
                    candidates,
                });
            }
        }
    }
    found
}

fn objects_with_policy(vhost: &Vhost, scope: PolicyScope) -> impl Iterator<Item = Candidate> {
    let queues = vhost.queues().filter_map(move |queue| {
        let policy = match scope {
            PolicyScope::User => queue.policy.clone()?,
            PolicyScope::Operator => queue.operator_policy.clone()?,
        };
        let object = Holder::Queue(queue.name.clone(), queue.kind);
        Some(Candidate { object, policy })
    });
    let exchanges = vhost.exchanges().filter_map(move |exchange| {
        let record = exchange.record();
        let policy = record
            .policy
            .clone()
            .filter(|_| scope == PolicyScope::User)?;
        let object = Holder::Exchange(record.name.clone());
        Some(Candidate { object, policy })
    });
    queues.chain(exchanges)
}

/// Returns a note for each policy that displaces one of these, with the first object as an example.
pub(super) fn notes(
    policies: &[FilePolicy],
    metadata: &Metadata,
    holders: &mut PolicyHolders,
) -> Vec<ImportNote> {
    let mut notes = Vec::new();
    for mut comparison in comparisons(policies, metadata, holders) {
        comparison
            .candidates
            .sort_by(|one, next| (&*one.policy, one.name()).cmp(&(&*next.policy, next.name())));
        for objects in comparison
            .candidates
            .chunk_by(|one, next| one.policy == next.policy)
        {
            notes.extend(objects.iter().find_map(|own| comparison.note(own)));
        }
    }
    notes
}

impl Comparison<'_> {
    fn note(&self, candidate: &Candidate) -> Option<ImportNote> {
        let mut ordinary = self.named.iter().filter(|own| !own.is_additive);
        let name = candidate.name();
        let (kind, displaced) = match &candidate.object {
            Holder::Queue(_, kind) => (
                "queue",
                ordinary.find(|policy| policy.applies_to_queue(name, *kind))?,
            ),
            Holder::Exchange(_) => (
                "exchange",
                ordinary.find(|policy| policy.applies_to_exchange(name))?,
            ),
        };
        Some(ImportNote {
            object: ImportedObject::policy(self.vhost, self.scope, &candidate.policy),
            reason: format!(
                "it applies to {kind} '{name}' instead of the files' policy '{}'; delete it, lower its \
                 priority, or add it to the files",
                displaced.name
            ),
        })
    }
}

/// Returns the additive policies that the files do not name, in the vhosts that they name.
pub(super) fn foreign_additive<'a>(
    state: &DesiredState,
    metadata: &'a Metadata,
) -> Vec<(&'a Vhost, &'a Policy)> {
    let additive = |vhost: &'a Vhost| {
        let policies = vhost.policies(PolicyScope::User).additive();
        policies.map(move |policy| (vhost, policy))
    };
    let named = state.named_objects();
    let vhosts = named.iter().filter_map(|object| match object {
        FileObject::Vhost(name) => metadata.vhost(name).ok(),
        _ => None,
    });
    let mut found = Vec::from_iter(vhosts.flat_map(additive));
    found.retain(|(vhost, policy)| !named.contains(&policy_object(vhost, policy)));
    found
}

fn policy_object(vhost: &Vhost, policy: &Policy) -> FileObject {
    let name = policy.name.as_ref().into();
    FileObject::Policy(vhost.name().clone(), PolicyScope::User, name)
}

/// Returns a note for each override, and for each other additive policy that decides a key which a
/// policy of the files has.
pub(super) fn additive_notes(state: &DesiredState, metadata: &Metadata) -> Vec<ImportNote> {
    let mut found = foreign_additive(state, metadata);
    if found.is_empty() {
        return Vec::new();
    }
    let named = state.named_objects();
    found.retain(|(vhost, policy)| {
        let of_queues = vhost
            .queues()
            .filter(|own| own.additive_policies.contains(&policy.name));
        let of_exchanges = vhost
            .exchanges()
            .map(|own| vhost.exchange_policies(own.record()));
        let mut all = of_queues
            .map(|own| vhost.queue_policies(own))
            .chain(of_exchanges);
        policy.is_override()
            || all.any(|applied| {
                let of_files = applied
                    .iter()
                    .filter(|own| named.contains(&policy_object(vhost, own)));
                let mut keys = of_files.flat_map(|own| own.definition.keys());
                keys.any(|key| {
                    applied
                        .deciding(key)
                        .is_some_and(|own| own.name == policy.name)
                })
            })
    });
    let note = |(vhost, policy): (&Vhost, &Policy)| ImportNote {
        object: ImportedObject::policy(vhost.name(), PolicyScope::User, &policy.name),
        reason: format!(
            "it overrides the files; delete it, but to keep its values first add this entry to `policies`: {}",
            policy.yaml_entry()
        ),
    };
    found.into_iter().map(note).collect()
}
