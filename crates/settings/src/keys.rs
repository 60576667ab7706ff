//! The set of valid keys, and suggestions for misspelled ones.
//!
//! The keys are derived from the serialized defaults. Some keys, such as `flow.users`, hold
//! *entries*: a list or a map whose items are sections with keys of their own.

pub(crate) use broker_core::spelling::nearest_word;
use broker_core::spelling::{KEY_LETTERS_MAX, LETTERS_PER_EDIT, is_near};
use serde::Serialize;
use serde_yaml::Value;
use strsim::osa_distance;

use crate::key_path::{KeyPath, Step};
use crate::sections::{
    AuthLdapGroup, FlowClient, FlowUser, FlowVhost, OAuth2Client, OAuth2Provider,
    OAuth2ResourceServer, Settings, VhostLimits,
};

/// The known keys, as a tree of their default values.
pub(crate) struct Keys {
    defaults: Value,
    entries: Vec<EntrySchema>,
}

/// A key that holds entries, either in a list or in a map under names that the operator chooses.
struct EntrySchema {
    key: KeyPath,
    by_name: bool,
    /// The keys of each entry with their defaults.
    entry_defaults: Value,
}

impl EntrySchema {
    fn new(key: &str, by_name: bool, each: &impl Serialize) -> Self {
        Self {
            key: KeyPath::dotted(key),
            by_name,
            entry_defaults: tree_of(each),
        }
    }

    /// If the path leads into an entry, returns the part of it that is inside the entry.
    fn within(&self, path: &KeyPath) -> Option<KeyPath> {
        let (entry, within) = path.split_after(&self.key)?;
        (matches!(entry, Step::Key(_)) == self.by_name).then_some(within)
    }
}

/// What a path refers to. A key comes with its default.
pub(crate) enum KeyLookup<'a> {
    Section,
    Key(&'a Value),
    Unknown,
}

impl Keys {
    pub(crate) fn new() -> Self {
        Self {
            defaults: tree_of(&Settings::default()),
            entries: vec![
                EntrySchema::new("auth_oauth2.providers", true, &OAuth2Provider::default()),
                EntrySchema::new(
                    "auth_oauth2.resource_servers",
                    true,
                    &OAuth2ResourceServer::default(),
                ),
                EntrySchema::new(
                    "management_oauth2.resource_servers",
                    true,
                    &OAuth2Client::default(),
                ),
                EntrySchema::new("flow.clients", false, &FlowClient::default()),
                EntrySchema::new("flow.users", true, &FlowUser::default()),
                EntrySchema::new("flow.vhosts", true, &FlowVhost::default()),
                EntrySchema::new("auth_ldap.groups", false, &AuthLdapGroup::default()),
                EntrySchema::new("limits.vhost_defaults", false, &VhostLimits::default()),
            ],
        }
    }

    pub(crate) fn defaults(&self) -> &Value {
        &self.defaults
    }

    pub(crate) fn look_up(&self, path: &KeyPath) -> KeyLookup<'_> {
        match self.default(path) {
            None => KeyLookup::Unknown,
            // Every section has keys, so an empty mapping is a key that holds named entries.
            Some(Value::Mapping(keys)) if !keys.is_empty() => KeyLookup::Section,
            Some(default) => KeyLookup::Key(default),
        }
    }

    /// Returns the default at a path. For a section, that is the mapping of its keys' defaults.
    pub(crate) fn default(&self, path: &KeyPath) -> Option<&Value> {
        let mut entries = self.entries.iter();
        match entries.find_map(|entries| Some((&entries.entry_defaults, entries.within(path)?))) {
            Some((each, within)) => within.value(each),
            None => path.value(&self.defaults),
        }
    }

    /// Returns whether this key holds entries.
    pub(crate) fn has_entries(&self, path: &KeyPath) -> bool {
        self.entries.iter().any(|entries| entries.key == *path)
    }

    /// Returns the full paths of the keys in a section.
    pub(crate) fn keys_in(&self, section: &KeyPath) -> Vec<String> {
        let entries = self.default(section).and_then(Value::as_mapping);
        entries
            .into_iter()
            .flat_map(|entries| entries.keys().filter_map(Value::as_str))
            .map(|key| section.child(key).to_string())
            .collect()
    }

    /// Returns the full paths of all keys, section by section.
    pub(crate) fn all(&self) -> Vec<String> {
        let root = KeyPath::default();
        let sections = self.keys_in(&root);
        sections
            .iter()
            .flat_map(|section| self.keys_in(&KeyPath::dotted(section)))
            .collect()
    }

    /// Returns the key or section that an unknown path was probably meant to be.
    ///
    /// Looks first for a typing error in the whole path, then for a similar last segment in another
    /// section. `section` is where the unknown key was written.
    pub(crate) fn nearest(&self, wrong: &str, section: &KeyPath) -> Option<String> {
        if wrong.len() > KEY_LETTERS_MAX {
            return None;
        }
        let mut candidates = self.all();
        candidates.extend(self.keys_in(&KeyPath::default()));
        // `all` does not include the keys inside entries.
        candidates.extend(self.keys_in(section));
        let wrong_word = last_segment(wrong);
        let by_path = candidates
            .iter()
            .filter(|right| {
                right.matches('.').count() == wrong.matches('.').count()
                    && is_near(wrong_word, last_segment(right))
            })
            .map(|right| (osa_distance(wrong, right), right))
            .filter(|(edits, right)| *edits <= right.len() / LETTERS_PER_EDIT)
            .min();
        if let Some((_, right)) = by_path {
            return Some(right.clone());
        }
        candidates
            .iter()
            .filter(|right| is_near(wrong_word, last_segment(right)))
            .min_by_key(|right| osa_distance(wrong_word, last_segment(right)))
            .cloned()
    }
}

fn tree_of(defaults: &impl Serialize) -> Value {
    serde_yaml::to_value(defaults).expect("settings are plain structs of texts, numbers and lists")
}

fn last_segment(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}
