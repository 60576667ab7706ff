//! What a set of policy files asks for, and the one change that makes the metadata so.
//!
//! Besides policies and vhost defaults, files have the objects of [`Definitions`]. So
//! [`DesiredState::plan`] is an import whose changes are simulated, filtered and put into one unit.
//! Unlike an import it can remove objects (`prune`). [`DesiredState::check`] needs no broker.

mod check;
mod consent;
mod displaced;
mod plan;
mod planning_cache;
mod prune;
mod references;
mod sets;
mod type_changes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Deserialize, Deserializer, Serialize};

pub use self::check::Violation;
pub use self::consent::spent_consents;
pub use self::plan::{FilePlan, ObjectChange};
pub use self::planning_cache::PlanningCache;
pub use self::references::references_in;
pub use self::sets::{Policymaker, Surroundings, words_of};
use crate::consequences::Loss;
use crate::definitions::{Definitions, VhostDefinition};
use crate::metadata::{
    BindingId, FileDefaults, FileObject, FileOwner, FilePolicy, Metadata, SetName,
};
use crate::names::{UserName, VhostName};
use crate::policy_value::PolicyValue;

/// The contents of a set of policy files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DesiredState {
    /// Policies and operator policies.
    pub policies: Vec<FilePolicy>,
    /// Defaults of virtual hosts.
    pub defaults: Vec<FileDefaults>,
    /// Everything else.
    #[serde(deserialize_with = "default_if_null")]
    pub objects: DesiredObjects,
}

fn default_if_null<'de, D: Deserializer<'de>>(source: D) -> Result<DesiredObjects, D::Error> {
    Option::deserialize(source).map(Option::unwrap_or_default)
}

/// What files have besides policies. A cluster knows files by the hash of this JSON, so a new field must be
/// left out while it has its default.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct DesiredObjects {
    /// The objects, each with its vhost. A field that is `None` keeps its value, and so does the password
    /// of a user without a hash. Limits are added to those that exist.
    pub definitions: Definitions,
    /// The passwords that have been read from files and variables.
    pub passwords: BTreeMap<UserName, Password>,
    /// Whether objects that the files have created and no longer name are removed.
    pub prune: bool,
    /// The losses that need no further consent.
    pub accepted_losses: Vec<Loss>,
    /// Whether the existing objects that the files define count as created by them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// The exchanges, queues and upstreams that the files refer to, and that others declare.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub external: Vec<FileObject>,
    /// The queues that get the arguments of the files even if they exist with others.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changeable_queues: Vec<FileObject>,
    /// The queues that are converted to quorum queues if they exist as classic ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub convertible_queues: Vec<FileObject>,
    /// The name of the set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<SetName>,
    /// The sets whose objects move to this one if both define them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub adopt_from: BTreeSet<SetName>,
    /// What was found around the files. It is no part of their revision.
    #[serde(skip_serializing_if = "Surroundings::is_empty")]
    pub surroundings: Surroundings,
}

/// A password in plain text.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(crate::secrets::HIDDEN)
    }
}

impl DesiredState {
    /// Returns whether the files define nothing.
    pub fn is_empty(&self) -> bool {
        self.named_objects().is_empty()
    }

    /// Returns whether the files create this vhost if it is missing.
    pub fn creates_vhost(&self, vhost: &VhostName) -> bool {
        let mut vhosts = self.objects.definitions.vhosts.iter().flatten();
        vhosts.any(|entry| *entry.name == *vhost.as_str())
    }

    /// Returns whether the files have a user who can log in with a password.
    pub fn has_login(&self) -> bool {
        let mut users = self.objects.definitions.users.iter().flatten();
        !self.objects.passwords.is_empty() || users.any(|user| !user.password_hash.is_empty())
    }

    /// Returns a value that changes with the objects that the files name or have created, and with those
    /// on which their policies may be displaced. Unlike a plan, it takes no copy of the metadata.
    pub fn fingerprint(&self, metadata: &Metadata, cache: &mut PlanningCache) -> u64 {
        cache.forget_outdated(metadata);
        let mut hasher = DefaultHasher::new();
        let recorded = metadata.objects_of_set(&self.set_id(FileOwner::Broker));
        for entry in recorded.values() {
            entry.state.hash(&mut hasher);
        }
        for object in self.named_objects().iter().chain(recorded.keys()) {
            let vhost = object.vhost().and_then(|name| metadata.vhost(name).ok());
            // Another object may have replaced one of these.
            match (object, vhost) {
                (FileObject::Queue(_, name), Some(vhost)) => vhost
                    .queue(name.as_str())
                    .map(|queue| {
                        let conversion = metadata.conversion_of(queue.id);
                        (
                            queue.id,
                            PolicyValue::from(&*queue.arguments).to_string(),
                            conversion.map(|found| found.failure.is_some()),
                        )
                    })
                    .hash(&mut hasher),
                (FileObject::Exchange(_, name), Some(vhost)) => {
                    let record = vhost.exchange(name.as_str()).map(|own| own.record());
                    record
                        .map(|own| {
                            (
                                own.kind.name(),
                                PolicyValue::from(&own.arguments).to_string(),
                            )
                        })
                        .hash(&mut hasher);
                }
                _ => metadata
                    .fields_of(object)
                    .map(|fields| fields.to_string())
                    .hash(&mut hasher),
            }
        }
        for comparison in displaced::comparisons(&self.policies, metadata, &mut cache.holders) {
            for object in comparison.candidates {
                (object.name(), &*object.policy).hash(&mut hasher);
            }
        }
        for (_, policy) in displaced::foreign_additive(self, metadata) {
            (policy.yaml_entry(), policy.until_ms).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Returns every object that the files name.
    pub fn named_objects(&self) -> BTreeSet<FileObject> {
        let mut named = BTreeSet::new();
        for own in &self.policies {
            named.insert(FileObject::Vhost(own.vhost.clone()));
            named.insert(FileObject::Policy(
                own.vhost.clone(),
                own.scope,
                own.policy.name.clone(),
            ));
        }
        for own in &self.defaults {
            named.insert(FileObject::Vhost(own.vhost.clone()));
            named.insert(FileObject::Defaults(own.vhost.clone()));
        }
        add_named(&self.objects.definitions, &mut named);
        named.extend(self.objects.external.iter().cloned());
        named
    }
}

/// Returns whether the entry of a vhost sets none of its fields and limits.
pub fn has_only_name(vhost: &VhostDefinition) -> bool {
    *vhost
        == VhostDefinition {
            name: vhost.name.clone(),
            ..VhostDefinition::default()
        }
}

fn add_named(definitions: &Definitions, named: &mut BTreeSet<FileObject>) {
    let vhost = |name: &Option<VhostName>| name.clone().unwrap_or_else(|| VhostName::new(""));
    for own in definitions.vhosts.iter().flatten() {
        let name = VhostName::new(&own.name);
        named.extend(
            entries(&own.limits)
                .map(|(limit, _)| FileObject::VhostLimit(name.clone(), limit.clone())),
        );
        named.insert(FileObject::Vhost(name));
    }
    for own in definitions.users.iter().flatten() {
        let name = UserName::new(&own.name);
        named.extend(
            entries(&own.limits)
                .map(|(limit, _)| FileObject::UserLimit(name.clone(), limit.clone())),
        );
        named.insert(FileObject::User(name));
    }
    for own in definitions.permissions.iter().flatten() {
        named.insert(FileObject::Permission(own.vhost.clone(), own.user.clone()));
    }
    for own in definitions.topic_permissions.iter().flatten() {
        named.insert(FileObject::TopicPermission(
            own.vhost.clone(),
            own.user.clone(),
            own.exchange.clone(),
        ));
    }
    for own in definitions.exchanges.iter().flatten() {
        named.insert(FileObject::Exchange(vhost(&own.vhost), own.name.clone()));
    }
    for own in definitions.queues.iter().flatten() {
        named.insert(FileObject::Queue(vhost(&own.vhost), own.name.clone()));
    }
    for own in definitions.bindings.iter().flatten() {
        let arguments = own.arguments.to_table();
        let id = BindingId::new(
            own.source.clone(),
            own.typed_destination(),
            &own.routing_key,
            &arguments,
        );
        named.insert(FileObject::Binding(vhost(&own.vhost), id));
    }
    for own in definitions.parameters.iter().flatten() {
        named.insert(FileObject::Link(
            vhost(&own.vhost),
            own.component.clone(),
            own.name.clone(),
        ));
    }
}

/// Returns the entries of a map, and none for any other value.
fn entries(map: &Option<PolicyValue>) -> impl Iterator<Item = &(Box<str>, PolicyValue)> {
    match map {
        Some(PolicyValue::Map(entries)) => entries.iter(),
        _ => [].iter(),
    }
}

#[cfg(test)]
mod tests;
