//! Divides policy files into sets by their `name`, and reads each set by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use broker_core::desired_state::words_of;
use broker_core::metadata::{FileObject, SetFiles, SetName};
use broker_core::settings::QueueKind;
use serde_yaml::Value;

use super::reader::{self, Reader};
use super::{LinkCheck, POLICY_FILE_BYTES_MAX, PolicyFiles, files_of, objects};
use crate::error::{Diagnostic, SettingsError};
use crate::load::read_bounded_text;
use crate::yaml;

/// The policy files that have one name, or none.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicySet {
    /// What has been read. It must not be applied if there are errors.
    pub files: PolicyFiles,
    /// The errors of its files, up to a limit per file.
    pub errors: Vec<Diagnostic>,
}

impl PolicySet {
    /// Returns a set that has no files.
    pub fn empty(name: Option<SetName>) -> Self {
        let mut files = PolicyFiles::default();
        files.state.objects.name = name;
        Self {
            files,
            errors: Vec::new(),
        }
    }

    /// Returns its name.
    pub fn name(&self) -> &Option<SetName> {
        &self.files.state.objects.name
    }

    /// Returns its files.
    ///
    /// # Errors
    /// They have errors.
    pub fn into_files(self) -> Result<PolicyFiles, SettingsError> {
        if self.errors.is_empty() {
            Ok(self.files)
        } else {
            Err(SettingsError {
                errors: self.errors,
            })
        }
    }
}

/// Returns at least one set, and all `known` ones, by name. With a default queue type, it also tries each
/// on an empty broker, and refuses an object that two of them define.
pub(super) fn read(
    path: &Path,
    check_link: LinkCheck<'_>,
    known: &SetFiles,
    default_type: Option<QueueKind>,
) -> Result<Vec<PolicySet>, SettingsError> {
    let mut errors = Vec::new();
    let paths = files_of(path, &mut errors);
    if !path.exists() {
        read_bounded_text(path, POLICY_FILE_BYTES_MAX, &mut errors);
    }
    if !errors.is_empty() {
        return Err(SettingsError { errors });
    }
    let new_reader = |name: &Option<SetName>| Reader::new(check_link, name.clone());
    let mut readers =
        BTreeMap::from_iter(known.keys().map(|name| (name.clone(), new_reader(name))));
    for file in paths {
        let file_name = file.file_name().unwrap_or_default().to_string_lossy();
        let text = read_bounded_text(&file, POLICY_FILE_BYTES_MAX, &mut errors);
        let tree = text.as_deref().map(yaml::read);
        let stated = tree
            .as_ref()
            .and_then(|tree| stated_set(tree.as_ref().ok()?));
        let name = stated.unwrap_or_else(|| likely_set(&file_name, text.as_deref(), known));
        let reader = readers.entry(name).or_insert_with_key(new_reader);
        let surroundings = &mut reader.read.state.objects.surroundings;
        surroundings.file_names.insert(Box::from(&*file_name));
        reader.errors.append(&mut errors);
        if let Some((text, tree)) = text.zip(tree) {
            reader.file(&file, text, tree);
        }
    }
    let mut readers = Vec::from_iter(readers.into_values());
    if readers.is_empty() {
        readers.push(new_reader(&None));
    }
    for reader in &mut readers {
        reader.check(default_type);
    }
    if readers.len() > 1 {
        compare(&mut readers, default_type.is_some());
    }
    let sets = readers.into_iter().map(|reader| PolicySet {
        files: reader.read,
        errors: reader.errors,
    });
    Ok(sets.collect())
}

/// Returns the set that a file says it belongs to, unless it is blank or its `name` may be mistyped.
fn stated_set(tree: &Value) -> Option<Option<SetName>> {
    if let Some(name) = tree.get(reader::NAME) {
        return SetName::try_from(name.as_str()?.to_owned()).ok().map(Some);
    }
    let is_known = |key: &str| reader::TOP_KEYS.contains(&key) || objects::TOP_KEYS.contains(&key);
    let mut keys = tree.as_mapping()?.keys();
    keys.all(|key| key.as_str().is_some_and(is_known))
        .then_some(None)
}

/// Returns the set of a file that does not state one. Without the file, that set would prune its objects.
fn likely_set(file_name: &str, text: Option<&str>, known: &SetFiles) -> Option<SetName> {
    if let Some((name, _)) = known.iter().find(|(_, files)| files.contains(file_name)) {
        return name.clone();
    }
    let line = text?.lines().find(|line| line.starts_with("name:"))?;
    stated_set(&yaml::read(line).ok()?)?
}

/// Tells each set what the others want, so that an object which moves between them is not pruned.
fn compare(readers: &mut [Reader<'_>], refuses_overlaps: bool) {
    let mut definers: BTreeMap<FileObject, Vec<usize>> = BTreeMap::new();
    let (mut wanted, mut faulty_words, mut valid) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for (position, reader) in readers.iter().enumerate() {
        let state = &reader.read.state;
        if reader.errors.is_empty() {
            valid.push((position, state.objects.name.clone()));
            for object in state.defined_objects() {
                definers.entry(object).or_default().push(position);
            }
            let named = state.named_objects().into_iter();
            wanted.extend(named.filter(|object| matches!(object, FileObject::Vhost(_))));
        } else {
            faulty_words.extend(reader.texts().flat_map(words_of).map(Box::<str>::from));
        }
    }
    let mut overlapping = BTreeSet::new();
    for (object, positions) in &definers {
        for (nth, &later) in positions.iter().enumerate().skip(1) {
            for &earlier in &positions[..nth] {
                overlapping.extend([(earlier, later), (later, earlier)]);
            }
            if refuses_overlaps {
                let first = readers[positions[0]].file_of(object);
                readers[later].refuse_overlap(object, &first);
            }
        }
    }
    wanted.extend(definers.into_keys());
    let (wanted, faulty_words) = (Arc::new(wanted), Arc::new(faulty_words));
    for (position, reader) in readers.iter_mut().enumerate() {
        let surroundings = &mut reader.read.state.objects.surroundings;
        surroundings.wanted = wanted.clone();
        surroundings.faulty_words = faulty_words.clone();
        let others = valid
            .iter()
            .filter(|(other, _)| *other != position && !overlapping.contains(&(position, *other)));
        surroundings.yielding = others.map(|(_, name)| name.clone()).collect();
    }
}
