//! Decides which set of files an object belongs to.
//!
//! One set *defines* an object. Any number may *refer* to a vhost or a user, with an entry that has only
//! its name. An object moves to another set once its own no longer defines it, or if the other one asks
//! for it. It then takes along whether files have created it.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::DesiredState;
use crate::consequences::Warning;
use crate::definitions::{ImportedObject, VhostDefinition, VhostMetadata};
use crate::metadata::{
    EntryState, FileObject, FileOwner, Metadata, PolicyPlan, SetChanges, SetEntry, SetId, SetName,
    is_standard_exchange,
};
use crate::names::{QueueName, UserName, VhostName};
use crate::policy::PolicyScope;

/// What is known about a set besides the contents of its files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Surroundings {
    /// The names of its files, without their directories.
    pub file_names: BTreeSet<Box<str>>,
    /// The vhosts that the valid sets beside it name, and the objects that they define.
    pub wanted: Arc<BTreeSet<FileObject>>,
    /// The [`words_of`] the sets beside it that have errors. What those define is unknown.
    pub faulty_words: Arc<BTreeSet<Box<str>>>,
    /// The valid sets beside it that define none of its objects.
    pub yielding: BTreeSet<Option<SetName>>,
    /// Who applies it, unless that is an administrator.
    #[serde(skip)]
    pub policymaker: Option<Policymaker>,
}

/// A user who manages the policies, topology and links of some vhosts.
#[derive(Clone, Debug, PartialEq)]
pub struct Policymaker {
    /// The user, whose limit on queues applies.
    pub user: UserName,
    /// The vhosts.
    pub vhosts: BTreeSet<VhostName>,
}

/// Splits the text of a file, or a name in it, where YAML may have put something between the words.
pub fn words_of(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|at: char| at.is_whitespace() || ",:[]{}'\"".contains(at));
    words.filter(|word| !word.is_empty())
}

impl Surroundings {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether files with errors have all the names that an entry for this object would have.
    pub(super) fn may_be_in_faulty_file(&self, object: &FileObject) -> bool {
        use FileObject as O;
        let names: [&str; 2] = match object {
            _ if self.faulty_words.is_empty() => return false,
            O::Vhost(_) => ["", ""],
            O::Defaults(_) => ["defaults", ""],
            O::User(user) | O::Permission(_, user) => [user.as_str(), ""],
            O::UserLimit(user, name) => [user.as_str(), &**name],
            O::TopicPermission(_, user, exchange) => [user.as_str(), exchange.as_str()],
            O::VhostLimit(_, name) | O::Policy(_, _, name) | O::Link(_, _, name) => [&**name, ""],
            O::Exchange(_, name) => [name.as_str(), ""],
            O::Queue(_, name) => [name.as_str(), ""],
            O::Binding(_, id) => [id.source.as_str(), id.destination.name()],
        };
        let names = names
            .into_iter()
            .chain(object.vhost().map(VhostName::as_str));
        names
            .flat_map(words_of)
            .all(|word| self.faulty_words.contains(word))
    }

    /// Returns whether a plan may name this object, and change its record.
    pub(super) fn shows(&self, object: &FileObject) -> bool {
        use FileObject as O;
        self.policymaker
            .as_ref()
            .is_none_or(|policymaker| match object {
                O::Policy(vhost, PolicyScope::User, _)
                | O::Exchange(vhost, _)
                | O::Queue(vhost, _)
                | O::Binding(vhost, _)
                | O::Link(vhost, ..) => policymaker.vhosts.contains(vhost),
                _ => false,
            })
    }
}

/// Returns whether the entry of a vhost sets any of its fields.
pub(super) fn has_fields(vhost: &VhostDefinition) -> bool {
    vhost.metadata != VhostMetadata::default()
}

/// What happens if a set defines an object that belongs to another one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Claim {
    Moves,
    /// Both sets have no name. The object stays with the broker's.
    Stays,
    Conflicts,
}

impl DesiredState {
    /// Identifies the set that these files are for an owner.
    pub fn set_id(&self, owner: FileOwner) -> SetId {
        SetId {
            owner,
            name: self.objects.name.clone(),
        }
    }

    /// Returns the objects that the files name, without those that they only refer to.
    pub fn defined_objects(&self) -> BTreeSet<FileObject> {
        let mut defined = self.named_objects();
        defined.retain(|object| match object {
            FileObject::Vhost(_) | FileObject::User(_) => false,
            FileObject::Exchange(_, name) => !is_standard_exchange(name.as_str()),
            _ => true,
        });
        for object in &self.objects.external {
            defined.remove(object);
        }
        let definitions = &self.objects.definitions;
        let vhosts = definitions
            .vhosts
            .iter()
            .flatten()
            .filter(|vhost| has_fields(vhost));
        defined.extend(vhosts.map(|vhost| FileObject::Vhost(VhostName::new(&vhost.name))));
        let users = definitions
            .users
            .iter()
            .flatten()
            .filter(|user| user.tags.is_some());
        defined.extend(users.map(|user| FileObject::User(UserName::new(&user.name))));
        defined
    }

    /// Returns whose files these probably are: the broker's, if it has a set of their name, or if they
    /// have no name and its own without one define anything in their vhosts.
    pub fn likely_owner(&self, metadata: &Metadata) -> FileOwner {
        let is_of_broker = if self.objects.name.is_some() {
            metadata.broker_sets().contains_key(&self.objects.name)
        } else {
            let named = self.named_objects();
            let mut recorded = metadata
                .objects_of_set(&self.set_id(FileOwner::Broker))
                .into_keys();
            recorded.any(|object| {
                named.contains(&object.vhost().cloned().map_or(object, FileObject::Vhost))
            })
        };
        if is_of_broker {
            FileOwner::Broker
        } else {
            FileOwner::Client
        }
    }

    /// Describes the first object that these files may not define, because another set does.
    pub fn conflict(&self, metadata: &Metadata, owner: FileOwner) -> Option<String> {
        let set = self.set_id(owner);
        self.defined_objects().iter().find_map(|object| {
            let entry = metadata
                .set_entry(object)
                .filter(|entry| entry.set != set)?;
            if self.claim(metadata, (object, &entry), &set) != Claim::Conflicts {
                return None;
            }
            let next = match (&entry.set.name, entry.set.owner) {
                (_, FileOwner::Broker) => "remove it from one of them".to_owned(),
                (Some(name), _) => {
                    format!("remove it here, or move it here with `adopt_from: [{name}]`")
                }
                (None, _) => "remove it here, or move it here with `adopt: true`".to_owned(),
            };
            let object = ImportedObject::of_file_object(object);
            Some(format!(
                "{object} is already defined by {}; {next}",
                entry.set
            ))
        })
    }

    /// The broker's own files always win against a client's, so that no client can hold them up.
    fn claim(
        &self,
        metadata: &Metadata,
        (object, entry): (&FileObject, &SetEntry),
        set: &SetId,
    ) -> Claim {
        let (objects, other) = (&self.objects, &entry.set);
        let is_free = entry.state != EntryState::Defined;
        let moves = match (other.owner, set.owner) {
            (FileOwner::Client, FileOwner::Broker) => true,
            (FileOwner::Broker, FileOwner::Client) => is_free && !metadata.is_read_only(object),
            _ => {
                is_free
                    || objects.surroundings.yielding.contains(&other.name)
                    || other
                        .name
                        .as_ref()
                        .is_some_and(|name| objects.adopt_from.contains(name))
                    || (other.is_shared() && (objects.adopt || self.may_have_written(entry)))
            }
        };
        match (moves, &other.name, &set.name) {
            (true, ..) => Claim::Moves,
            (false, None, None) => Claim::Stays,
            (false, ..) => Claim::Conflicts,
        }
    }

    /// Returns whether an entry is not known to come from files with other names.
    pub(super) fn may_have_written(&self, entry: &SetEntry) -> bool {
        let names = &self.objects.surroundings.file_names;
        entry
            .file
            .as_deref()
            .is_none_or(|file| names.contains(file))
    }

    /// Returns whether an entry of this set is known to come from these files.
    pub(super) fn has_written(&self, entry: &SetEntry) -> bool {
        let is_unknown = entry.set.is_shared()
            && entry.file.is_none()
            && !self.objects.surroundings.file_names.is_empty();
        self.may_have_written(entry) && !is_unknown
    }

    /// Returns how the records change, and the number of objects that move here from or to a named set.
    /// `gained` are the objects that the change creates or adopts, and `removed` those that lose their
    /// entry and stay.
    pub(super) fn set_changes(
        &self,
        (before, after): (&Metadata, &Metadata),
        set: &SetId,
        gained: &BTreeSet<&FileObject>,
        removed: Vec<FileObject>,
    ) -> (SetChanges, usize) {
        let surroundings = &self.objects.surroundings;
        let file = surroundings.file_names.first().filter(|_| set.is_shared());
        let mut changes = SetChanges {
            name: set.name.clone(),
            file: file.map(|name| Arc::from(&**name)),
            entries: Vec::from_iter(
                removed
                    .into_iter()
                    .map(|object| (object, EntryState::Removed)),
            ),
            ..SetChanges::default()
        };
        let recorded_files = before
            .broker_sets()
            .get(&set.name)
            .cloned()
            .unwrap_or_default();
        if set.owner == FileOwner::Broker && recorded_files != surroundings.file_names {
            changes.files = Some(surroundings.file_names.clone());
        }
        let (defined, mut moved) = (self.defined_objects(), 0);
        // A policymaker has no say over what the files of others have put into the shared set.
        let may_release = surroundings.policymaker.is_none() || !set.is_shared();
        for object in self.named_objects() {
            if !surroundings.shows(&object) || !after.has_object(&object) {
                continue;
            }
            let stored = before.set_entry(&object);
            let is_gained = gained.contains(&object);
            let was_created =
                (stored.as_ref()).is_some_and(|entry| before.is_created_by(&object, entry));
            let may_be_reference = matches!(object, FileObject::Vhost(_) | FileObject::User(_));
            let state = match &stored {
                Some(entry) if defined.contains(&object) && entry.set != *set => {
                    if self.claim(before, (&object, entry), set) != Claim::Moves {
                        continue;
                    }
                    let has_name = entry.set.name.is_some() || set.name.is_some();
                    moved += usize::from(has_name && !is_gained);
                    if was_created && (has_name || entry.state != EntryState::Defined) {
                        changes.taken.push(object.clone());
                    }
                    EntryState::Defined
                }
                _ if defined.contains(&object) => EntryState::Defined,
                None if is_gained => EntryState::Referenced,
                Some(entry) if entry.set == *set && self.may_have_written(entry) => {
                    if !(may_be_reference && (was_created || is_gained)) {
                        if may_release && !after.is_read_only(&object) {
                            changes.released.push(object);
                        }
                        continue;
                    }
                    EntryState::Referenced
                }
                // A vhost follows its contents, which are all that most files say about it.
                Some(entry) if was_created && self.inherits_vhost(&object, entry, set) => {
                    changes.taken.push(object.clone());
                    EntryState::Referenced
                }
                _ => continue,
            };
            let is_implied = is_gained || after.is_read_only(&object);
            let current = stored.or_else(|| is_implied.then(|| SetEntry::implied(set.owner)));
            let wanted = SetEntry {
                set: set.clone(),
                file: changes.file.clone(),
                state,
            };
            if current != Some(wanted) {
                changes.entries.push((object, state));
            }
        }
        (changes, moved)
    }

    fn inherits_vhost(&self, object: &FileObject, entry: &SetEntry, set: &SetId) -> bool {
        let has_got_name = entry.set.is_shared()
            && set.owner == FileOwner::Client
            && entry.file.is_some()
            && self.may_have_written(entry);
        matches!(object, FileObject::Vhost(_))
            && (entry.state == EntryState::Removed || has_got_name)
    }

    /// Returns a warning for each queue of another named set whose settings a plan changes.
    pub fn warnings_about_other_sets(
        &self,
        after: &Metadata,
        owner: FileOwner,
        plan: &PolicyPlan,
    ) -> Vec<Warning> {
        let (set, named) = (self.set_id(owner), self.named_objects());
        let changed = plan.queues.iter().filter(|queue| !queue.values.is_empty());
        let warnings = changed.filter_map(|queue| {
            let object = FileObject::Queue(queue.vhost.clone(), QueueName::new(&queue.name));
            let other = after.set_entry(&object)?.set;
            (other.name.is_some() && other != set && !named.contains(&object)).then(|| Warning {
                object: ImportedObject::of_file_object(&object),
                text: format!("gets other settings, but belongs to {other}"),
                next: "narrow the policy, or list the queue with `external: true`".to_owned(),
                example: None,
                affected: 0,
            })
        });
        warnings.collect()
    }
}
