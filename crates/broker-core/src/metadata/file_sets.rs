//! Records which set of policy files has an entry for each object.
//!
//! Whether files have *created* an object is recorded in `file_objects`, by owner. Together, the two say
//! which set may prune it. Release 0.5.0 has only those records, so an object that is created or
//! read-only, and has no entry here, belongs to its owner's set without a name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::file_objects::as_pairs;
use super::set_entries::SetEntries;
use super::{FileObject, FileOwner, Metadata, ParameterAuthor};
use crate::policy::{PolicyOrigin, PolicyScope};

const SET_NAME_BYTES_MAX: usize = 64;

/// The name of a set of policy files. It is safe in a path, and in the name of a parameter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct SetName(Arc<str>);

impl TryFrom<String> for SetName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        if text.len() <= SET_NAME_BYTES_MAX
            && text.starts_with(|first: char| first.is_ascii_alphanumeric())
            && text.bytes().all(is_allowed)
        {
            return Ok(Self(text.into()));
        }
        Err(format!(
            "the name of a set has up to {SET_NAME_BYTES_MAX} ASCII letters, digits, `-` and `_`, and \
             begins with a letter or a digit"
        ))
    }
}

impl fmt::Display for SetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Identifies a set of policy files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetId {
    /// How its files reach the broker.
    pub owner: FileOwner,
    /// `None` for the files without a name.
    pub name: Option<SetName>,
}

impl SetId {
    /// Returns whether unrelated files may share it: those that clients send without a name.
    pub(crate) fn is_shared(&self) -> bool {
        self.owner == FileOwner::Client && self.name.is_none()
    }
}

impl fmt::Display for SetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.owner, &self.name) {
            (FileOwner::Broker, Some(name)) => write!(f, "the broker's set '{name}'"),
            (FileOwner::Client, Some(name)) => write!(f, "the applied set '{name}'"),
            (FileOwner::Broker, None) => f.write_str("the broker's set without a name"),
            (FileOwner::Client, None) => f.write_str("the applied set without a name"),
        }
    }
}

/// What a set says about an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryState {
    /// It defines the object, so no other set may.
    Defined,
    /// It has created a vhost or a user of which it has only the name.
    Referenced,
    /// It no longer has the entry, and the object has stayed.
    Removed,
}

/// The set to which an object belongs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEntry {
    /// The set.
    pub set: SetId,
    /// In a shared set, the name of the first of the files that had the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<Arc<str>>,
    /// What the set says about the object.
    pub state: EntryState,
}

impl SetEntry {
    /// Returns the entry of an object that is created or read-only, and has no record here.
    pub(crate) fn implied(owner: FileOwner) -> Self {
        Self {
            set: SetId { owner, name: None },
            file: None,
            state: EntryState::Defined,
        }
    }
}

/// The names of the files from which each of the broker's own sets was last applied.
pub type SetFiles = BTreeMap<Option<SetName>, BTreeSet<Box<str>>>;

/// How applying a set changes the records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SetChanges {
    pub(crate) name: Option<SetName>,
    /// See [`SetEntry::file`].
    pub(crate) file: Option<Arc<str>>,
    pub(crate) entries: Vec<(FileObject, EntryState)>,
    /// The objects that other files have created, and that count as created by these from now on.
    pub(crate) taken: Vec<FileObject>,
    /// The objects that belong to no set from now on.
    pub(crate) released: Vec<FileObject>,
    /// The new entry in [`SetFiles`].
    pub(crate) files: Option<BTreeSet<Box<str>>>,
}

impl SetChanges {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.released.is_empty() && self.files.is_none()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SetRecords {
    pub(super) entries: SetEntries,
    #[serde(with = "as_pairs")]
    files: SetFiles,
}

impl SetRecords {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.all().is_empty() && self.files.is_empty()
    }
}

impl Metadata {
    /// Returns the broker's own sets that have files, or still have objects.
    pub fn broker_sets(&self) -> &SetFiles {
        &self.files.sets.files
    }

    /// Returns whether policy files of the broker itself have been applied.
    pub fn has_broker_files(&self) -> bool {
        !self.broker_sets().is_empty()
            || self.file_objects(FileOwner::Broker).next().is_some()
            || self.read_only_objects().next().is_some()
    }

    /// Returns the objects that belong to a set.
    pub fn objects_of_set(&self, set: &SetId) -> BTreeMap<FileObject, SetEntry> {
        if let Some(name) = &set.name {
            // Only a set without a name has objects without a record.
            let recorded = self.files.sets.entries.of_name(name);
            return recorded
                .filter(|(_, entry)| entry.set == *set)
                .map(|(object, entry)| (object.clone(), entry.clone()))
                .collect();
        }
        let entries = self.set_entries();
        entries.filter(|(_, entry)| entry.set == *set).collect()
    }

    /// Returns every object that belongs to a set, some of them more than once.
    pub(crate) fn set_entries(&self) -> impl Iterator<Item = (FileObject, SetEntry)> {
        let recorded = self
            .files
            .sets
            .entries
            .all()
            .keys()
            .chain(self.files.owners.keys());
        let all = recorded.cloned().chain(self.read_only_objects());
        all.filter_map(move |object| self.set_entry(&object).map(|entry| (object, entry)))
    }

    pub(crate) fn set_entry(&self, object: &FileObject) -> Option<SetEntry> {
        match self.files.sets.entries.all().get(object) {
            Some(entry) => Some(entry.clone()),
            None if self.is_read_only(object) => Some(SetEntry::implied(FileOwner::Broker)),
            None => self.owner_of(object).map(SetEntry::implied),
        }
    }

    /// Returns whether the set of this entry may prune its object.
    pub(crate) fn is_created_by(&self, object: &FileObject, entry: &SetEntry) -> bool {
        self.owner_of(object) == Some(entry.set.owner) || self.is_read_only(object)
    }

    /// Returns whether this is a policy, the defaults or a link of the broker's own files, which cannot
    /// be changed over HTTP.
    pub(crate) fn is_read_only(&self, object: &FileObject) -> bool {
        let Some(vhost) = object.vhost().and_then(|name| self.vhosts.get(name)) else {
            return false;
        };
        match object {
            FileObject::Policy(_, scope, name) => {
                let policy = vhost.policies(*scope).find(name);
                policy.is_some_and(|policy| policy.origin == PolicyOrigin::File)
            }
            FileObject::Defaults(_) => vhost.defaults_origin() == PolicyOrigin::File,
            FileObject::Link(vhost, component, name) => {
                let link = self.parameter(component, vhost, name);
                link.is_some_and(|link| link.author == ParameterAuthor::PolicyFiles)
            }
            _ => false,
        }
    }

    pub(crate) fn read_only_objects(&self) -> impl Iterator<Item = FileObject> {
        let all = self.vhosts().flat_map(|vhost| {
            let name = move || vhost.name().clone();
            let scopes = [PolicyScope::User, PolicyScope::Operator].into_iter();
            let policies = scopes.flat_map(move |scope| {
                let policies = vhost.policies(scope).iter();
                policies.map(move |policy| {
                    FileObject::Policy(name(), scope, policy.name.as_ref().into())
                })
            });
            let links = vhost.parameters().map(move |link| {
                FileObject::Link(name(), link.component.clone(), link.name.clone())
            });
            policies.chain([FileObject::Defaults(name())]).chain(links)
        });
        all.filter(move |object| self.is_read_only(object))
    }

    pub(super) fn apply_set_changes(&mut self, owner: FileOwner, changes: &SetChanges) {
        let set = SetId {
            owner,
            name: changes.name.clone(),
        };
        for (object, state) in &changes.entries {
            if self.has_object(object) {
                let entry = SetEntry {
                    set: set.clone(),
                    file: changes.file.clone(),
                    state: *state,
                };
                self.files.sets.entries.insert(object.clone(), entry);
            }
        }
        for object in &changes.taken {
            // The record has ended if a client has deleted the object since the plan.
            if let Some(creator) = self.files.owners.get_mut(object) {
                *creator = owner;
            }
        }
        let SetRecords { entries, files } = &mut self.files.sets;
        for object in &changes.released {
            entries.remove(object);
            self.files.owners.remove(object);
        }
        if let Some(names) = &changes.files {
            files.insert(set.name, names.clone());
        }
        files.retain(|name, names| {
            let is_of_set =
                |entry: &SetEntry| entry.set.owner == FileOwner::Broker && entry.set.name == *name;
            !names.is_empty() || entries.all().values().any(is_of_set)
        });
    }
}
