//! Finds the policies of files in whose place another policy applies.
//!
//! Only one policy of each scope applies to an object. A client can therefore switch off a policy of
//! the files without changing anything that they name.

use std::collections::{BTreeMap, BTreeSet};

use crate::definitions::{ImportNote, ImportedObject};
use crate::metadata::{FilePolicy, Metadata, Vhost};
use crate::names::VhostName;
use crate::policy::{Policy, PolicyScope};
use crate::settings::QueueKind;

/// A queue or an exchange whose policy the files do not name.
pub(super) struct Candidate<'a> {
    pub(super) name: &'a str,
    /// `None` for an exchange.
    kind: Option<QueueKind>,
    pub(super) policy: &'a str,
}

/// The policies that the files have in one scope of a vhost, and the objects that have others.
pub(super) struct Comparison<'a> {
    vhost: &'a VhostName,
    scope: PolicyScope,
    named: Vec<&'a Policy>,
    pub(super) candidates: Vec<Candidate<'a>>,
}

/// Returns what [`notes`] has to compare. It matches no pattern.
pub(super) fn comparisons<'a>(
    policies: &[FilePolicy],
    metadata: &'a Metadata,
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
            let named = Vec::from_iter(all.iter().filter(|own| names.contains(&*own.name)));
            if named.len() < all.len() {
                let mut candidates = objects_with_policy(vhost, scope);
                candidates.retain(|own| !names.contains(own.policy));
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

fn objects_with_policy(vhost: &Vhost, scope: PolicyScope) -> Vec<Candidate<'_>> {
    let queues = vhost.queues().filter_map(|own| {
        let policy = match scope {
            PolicyScope::User => own.policy.as_deref()?,
            PolicyScope::Operator => own.operator_policy.as_deref()?,
        };
        Some(Candidate {
            name: own.name.as_str(),
            kind: Some(own.kind),
            policy,
        })
    });
    let exchanges = vhost.exchanges().filter_map(|own| {
        let record = own.record();
        let policy = record
            .policy
            .as_deref()
            .filter(|_| scope == PolicyScope::User)?;
        Some(Candidate {
            name: record.name.as_str(),
            kind: None,
            policy,
        })
    });
    queues.chain(exchanges).collect()
}

/// Returns a note for each policy that displaces one of these, with the first object as an example.
pub(super) fn notes(policies: &[FilePolicy], metadata: &Metadata) -> Vec<ImportNote> {
    let mut notes = Vec::new();
    for mut comparison in comparisons(policies, metadata) {
        comparison
            .candidates
            .sort_by_key(|own| (own.policy, own.name));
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
    fn note(&self, object: &Candidate<'_>) -> Option<ImportNote> {
        let displaced = self.named.iter().find(|policy| match object.kind {
            Some(kind) => policy.applies_to_queue(object.name, kind),
            None => policy.applies_to_exchange(object.name),
        })?;
        let kind = object.kind.map_or("exchange", |_| "queue");
        Some(ImportNote {
            object: ImportedObject::policy(self.vhost, self.scope, object.policy),
            reason: format!(
                "it applies to {kind} '{}' instead of the files' policy '{}'; delete it, lower its \
                 priority, or add it to the files",
                object.name, displaced.name
            ),
        })
    }
}
