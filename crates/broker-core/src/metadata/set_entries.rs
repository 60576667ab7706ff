//! The entries of all sets of policy files, by object and by the name of their set.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::FileObject;
use super::file_objects::as_pairs;
use super::file_sets::{SetEntry, SetName};

/// It is stored as a list of objects with their entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SetEntries {
    by_object: BTreeMap<FileObject, SetEntry>,
    /// A name without objects has no entry.
    by_name: BTreeMap<SetName, BTreeSet<FileObject>>,
}

impl SetEntries {
    pub(super) fn all(&self) -> &BTreeMap<FileObject, SetEntry> {
        &self.by_object
    }

    /// Returns the entries of the sets with this name, whichever their owner is.
    pub(super) fn of_name(&self, name: &SetName) -> impl Iterator<Item = (&FileObject, &SetEntry)> {
        let objects = self.by_name.get(name).into_iter().flatten();
        objects.filter_map(|object| self.by_object.get_key_value(object))
    }

    pub(super) fn insert(&mut self, object: FileObject, entry: SetEntry) {
        self.remove(&object);
        if let Some(name) = &entry.set.name {
            let objects = self.by_name.entry(name.clone()).or_default();
            objects.insert(object.clone());
        }
        self.by_object.insert(object, entry);
    }

    pub(super) fn remove(&mut self, object: &FileObject) {
        if let Some(entry) = self.by_object.remove(object)
            && let Some(name) = &entry.set.name
            && let Some(objects) = self.by_name.get_mut(name)
        {
            objects.remove(object);
            if objects.is_empty() {
                self.by_name.remove(name);
            }
        }
    }
}

impl Serialize for SetEntries {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        as_pairs::serialize(&self.by_object, serializer)
    }
}

impl<'de> Deserialize<'de> for SetEntries {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let mut entries = Self::default();
        for (object, entry) in Vec::<(FileObject, SetEntry)>::deserialize(source)? {
            entries.insert(object, entry);
        }
        Ok(entries)
    }
}
