//! Walks the trees of policy files, and collects their errors with positions.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use broker_core::VhostName;
use broker_core::definitions::ImportedObject;
use broker_core::desired_state::Violation;
use broker_core::metadata::{FileObject, SetName};
use broker_core::policy::PolicyScope;
use broker_core::policy_value::PolicyValue;
use broker_core::setting_table::{Setting, Unit, Values};
use broker_core::settings::QueueKind;
use serde_yaml::Value;
use sha2::{Digest, Sha256};

use super::{LinkCheck, PolicyFiles, objects, to_policy_value};
use crate::blank_file::{BlankFile, FileKind};
use crate::error::{Diagnostic, Problem};
use crate::key_path::KeyPath;
use crate::keys;
use crate::layer::LayerSource;
use crate::scalar::{ByteSize, TimeSpan};
use crate::yaml::{self, LocateTarget};

/// The key with the name of a file's set.
pub(super) const NAME: &str = "name";
pub(super) const TOP_KEYS: [&str; 4] = ["version", NAME, "adopt_from", "vhosts"];
pub(super) const VHOST_KEYS: [&str; 3] = ["policies", "operator_policies", "defaults"];

/// A file that has been read.
struct Source {
    path: PathBuf,
    text: LayerSource,
    has_version_2: bool,
    /// The errors found in it, including those beyond the limit that are not reported.
    error_count: usize,
}

pub(super) struct Reader<'a> {
    pub(super) read: PolicyFiles,
    pub(super) errors: Vec<Diagnostic>,
    pub(super) check_link: LinkCheck<'a>,
    /// The position of each vhost in the definitions.
    pub(super) vhost_positions: HashMap<VhostName, usize>,
    /// The members of [`PolicyFiles::versioned_vhosts`].
    versioned: HashSet<VhostName>,
    sources: Vec<Source>,
    /// The position in `sources` of the file that paths refer to.
    current: usize,
    /// The file and the path of each object.
    places: HashMap<ImportedObject, (usize, KeyPath)>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(check_link: LinkCheck<'a>, name: Option<SetName>) -> Self {
        let mut read = PolicyFiles::default();
        read.state.objects.name = name;
        Self {
            read,
            errors: Vec::new(),
            check_link,
            vhost_positions: HashMap::new(),
            versioned: HashSet::new(),
            sources: Vec::new(),
            current: 0,
            places: HashMap::new(),
        }
    }

    pub(super) fn file(&mut self, path: &Path, text: String, tree: Result<Value, yaml::YamlError>) {
        let path = path.to_owned();
        let name = path.file_name().unwrap_or_default().as_encoded_bytes();
        let digest = Sha256::new_with_prefix(name).chain_update(&text).finalize();
        self.read.digests.push(digest.into());
        self.read.files.push(path.clone());
        self.current = self.sources.len();
        self.sources.push(Source {
            text: LayerSource::File {
                path: path.clone(),
                text,
            },
            path,
            has_version_2: false,
            error_count: 0,
        });
        match tree {
            Ok(Value::Null) => self
                .read
                .blank_files
                .push(BlankFile::new(self.path(), FileKind::Policies)),
            Ok(tree) => self.document(&tree),
            Err(error) => self.errors.push(Diagnostic {
                origin: self.source().text.origin(error.position),
                key: error.key,
                problem: error.problem,
            }),
        }
    }

    /// Checks the files against each other, unless an error may have left an object out. With a
    /// default queue type, it also tries them on an empty broker.
    pub(super) fn check(&mut self, default_type: Option<QueueKind>) {
        if self.errors.is_empty() {
            self.check_references();
        }
        if let Some(default_type) = default_type.filter(|_| self.errors.is_empty()) {
            self.check_outcome(default_type);
        }
    }

    /// Returns the text of each file.
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        self.sources.iter().filter_map(|source| match &source.text {
            LayerSource::File { text, .. } => Some(text.as_str()),
            _ => None,
        })
    }

    /// Returns the file that defines an object, or another one of the set if only its parent has an entry.
    pub(super) fn file_of(&mut self, object: &FileObject) -> PathBuf {
        self.go_to([&ImportedObject::of_file_object(object)].into_iter());
        self.path().to_owned()
    }

    /// Reports an object that another set defines in the file `first`.
    pub(super) fn refuse_overlap(&mut self, object: &FileObject, first: &Path) {
        let object = ImportedObject::of_file_object(object);
        let path = self.go_to([&object].into_iter());
        let first = first.display();
        self.refuse(
            &path,
            format!(
                "{object} is also defined by another set, in {first}; remove it from one of them"
            ),
        );
    }

    fn set_name(&mut self, path: &KeyPath, value: &Value) -> Option<SetName> {
        let name = SetName::try_from(self.text(path, value)?);
        name.map_err(|why| self.refuse(path, why)).ok()
    }

    fn adopt_from(&mut self, path: &KeyPath, value: &Value) {
        let Some(items) = value.as_sequence() else {
            let hint = "put them in brackets".to_owned();
            return self.bad_value(path, value, "a list of names of sets", Some(hint));
        };
        for (nth, item) in items.iter().enumerate() {
            let name = self.set_name(&path.item(nth), item);
            self.objects().adopt_from.extend(name);
        }
    }

    fn check_references(&mut self) {
        let needs_definitions = |object: &ImportedObject| {
            let place = self.places.get(object);
            place.is_none_or(|(file, _)| self.sources[*file].has_version_2)
        };
        for violation in self.read.state.check(needs_definitions) {
            self.report_violation(violation);
        }
    }

    fn check_outcome(&mut self, default_type: QueueKind) {
        match self.read.state.warnings(default_type) {
            Ok(warnings) => {
                for warning in warnings {
                    let path = self.go_to([&warning.object].into_iter().chain(&warning.example));
                    self.warn(&path, warning.to_string());
                }
            }
            Err(violation) => self.report_violation(violation),
        }
    }

    /// Selects the file that defines the first of these objects, and returns the path of its entry.
    fn go_to<'o>(&mut self, mut objects: impl Iterator<Item = &'o ImportedObject>) -> KeyPath {
        let place = objects.find_map(|own| self.places.get(own).cloned());
        let (file, entry) = place.unwrap_or((self.current, KeyPath::default()));
        self.current = file;
        entry
    }

    fn report_violation(&mut self, violation: Violation) {
        let entry = self.go_to(violation.object.iter());
        let path = (violation.keys.iter()).fold(entry, |path, key| path.child(key));
        if violation.is_warning {
            self.warn(&path, violation.reason);
        } else {
            self.refuse(&path, violation.reason);
        }
    }

    fn source(&self) -> &Source {
        &self.sources[self.current]
    }

    pub(super) fn path(&self) -> &Path {
        &self.source().path
    }

    pub(super) fn error_count(&self) -> usize {
        self.source().error_count
    }

    fn document(&mut self, tree: &Value) {
        let root = KeyPath::default();
        match tree.get("version").map(|value| (value, value.as_u64())) {
            None | Some((_, Some(1))) => {}
            Some((_, Some(2))) => {
                self.sources[self.current].has_version_2 = true;
                self.read.versioned_vhosts.get_or_insert_default();
            }
            Some((other, _)) => {
                return self.bad_value(&root.child("version"), other, "1 or 2", None);
            }
        }
        let known = [&TOP_KEYS[..], &objects::TOP_KEYS[..]].concat();
        for (key, value) in self.section(&root, tree, &known) {
            let path = root.child(key);
            match key {
                "version" => {}
                // The file has come to this reader by its name, so that is only checked.
                NAME => {
                    self.set_name(&path, value);
                }
                "adopt_from" => self.adopt_from(&path, value),
                "vhosts" => {
                    for (name, vhost) in self.section(&path, value, &["virtual host names"]) {
                        self.vhost(&path.child(name), &VhostName::new(name), vhost);
                    }
                }
                _ if known.contains(&key) => self.top_level_objects(&path, key, value),
                _ => self.report_unknown_key(&root, key, &known),
            }
        }
    }

    fn vhost(&mut self, path: &KeyPath, vhost: &VhostName, value: &Value) {
        self.declare_vhost(path, vhost);
        if self.source().has_version_2 && self.versioned.insert(vhost.clone()) {
            let versioned = self.read.versioned_vhosts.get_or_insert_default();
            versioned.push(vhost.clone());
        }
        let known = [&VHOST_KEYS[..], &objects::VHOST_KEYS[..]].concat();
        for (key, value) in self.section(path, value, &known) {
            let below = path.child(key);
            match key {
                "policies" => self.policies(&below, vhost, PolicyScope::User, value),
                "operator_policies" | "operator-policies" => {
                    self.policies(&below, vhost, PolicyScope::Operator, value);
                }
                "defaults" => self.defaults(&below, vhost, value),
                _ if known.contains(&key) => self.vhost_objects(&below, vhost, key, value),
                _ => self.report_unknown_key(path, key, &known),
            }
        }
    }

    fn diagnostic(&self, path: &KeyPath, target: LocateTarget, problem: Problem) -> Diagnostic {
        Diagnostic {
            origin: self.source().text.origin_of(path, target),
            key: (!path.steps().is_empty()).then(|| path.to_string()),
            problem,
        }
    }

    pub(super) fn report(&mut self, path: &KeyPath, target: LocateTarget, problem: Problem) {
        self.sources[self.current].error_count += 1;
        if self.error_count() == yaml::ERRORS_MAX + 1 {
            self.errors.push(Diagnostic {
                origin: self.source().text.origin(None),
                key: None,
                problem: yaml::too_many_errors(),
            });
        }
        if self.error_count() <= yaml::ERRORS_MAX {
            self.errors.push(self.diagnostic(path, target, problem));
        }
    }

    pub(super) fn refuse(&mut self, path: &KeyPath, why: impl Into<String>) {
        self.report(
            path,
            LocateTarget::Value,
            Problem::Refused { why: why.into() },
        );
    }

    pub(super) fn bad_value(
        &mut self,
        path: &KeyPath,
        found: &Value,
        expected: &str,
        hint: Option<String>,
    ) {
        let (found, expected) = (yaml::format_value(found), expected.to_owned());
        self.report(
            path,
            LocateTarget::Value,
            Problem::BadValue {
                found,
                expected,
                hint,
            },
        );
    }

    pub(super) fn warn(&mut self, path: &KeyPath, why: String) {
        if self.read.warnings.len() < yaml::ERRORS_MAX {
            let warning = self.diagnostic(path, LocateTarget::Value, Problem::Refused { why });
            self.read.warnings.push(warning);
        }
    }

    /// Records where an object is defined. Returns the file of an earlier definition instead, if any.
    pub(super) fn place(&mut self, object: ImportedObject, path: &KeyPath) -> Option<PathBuf> {
        if let Some((first, _)) = self.places.get(&object) {
            return Some(self.sources[*first].path.clone());
        }
        self.places.insert(object, (self.current, path.clone()));
        None
    }

    /// Like `place`, and reports a second definition. Returns whether this is the first.
    pub(super) fn define(&mut self, object: ImportedObject, path: &KeyPath) -> bool {
        let Some(first) = self.place(object.clone(), path) else {
            return true;
        };
        self.refuse(
            path,
            format!(
                "{object} is defined twice, first in {}; keep one of them",
                first.display()
            ),
        );
        false
    }

    /// Returns the entries of a mapping that have string keys. Null counts as an empty mapping. Any
    /// other value, and any other key, is reported and skipped.
    pub(super) fn section<'v>(
        &mut self,
        path: &KeyPath,
        value: &'v Value,
        keys: &[&str],
    ) -> Vec<(&'v str, &'v Value)> {
        let entries = match value {
            Value::Mapping(entries) => entries,
            Value::Null => return Vec::new(),
            other => {
                let problem = Problem::NotASection {
                    found: yaml::format_value(other),
                    keys: keys.iter().map(ToString::to_string).collect(),
                };
                self.report(path, LocateTarget::Value, problem);
                return Vec::new();
            }
        };
        let mut texts = Vec::new();
        for (key, value) in entries {
            match key.as_str() {
                Some(text) => texts.push((text, value)),
                None => {
                    let formatted = yaml::format_key(key);
                    let problem = Problem::BadValue {
                        hint: Some(format!("put it in quotes: \"{formatted}\"")),
                        found: formatted.clone(),
                        expected: "a string".to_owned(),
                    };
                    self.report(&path.child(&formatted), LocateTarget::Key, problem);
                }
            }
        }
        texts
    }

    pub(super) fn report_unknown_key(&mut self, path: &KeyPath, key: &str, known: &[&str]) {
        let problem = Problem::UnknownKey {
            nearest: keys::nearest_word(key, known.iter().copied()),
            siblings: known.iter().map(ToString::to_string).collect(),
        };
        self.report(&path.child(key), LocateTarget::Key, problem);
    }

    /// Returns the items of a list with their paths. Null counts as an empty list. `first_key` is the key
    /// with which an item usually begins.
    pub(super) fn list<'v>(
        &mut self,
        path: &KeyPath,
        value: &'v Value,
        (one, many): (&str, &str),
        first_key: &str,
    ) -> Vec<(KeyPath, &'v Value)> {
        let items = match value {
            Value::Sequence(items) => items.as_slice(),
            Value::Null => &[],
            other => {
                let hint = format!("begin each {one} with `- {first_key}: …`");
                self.bad_value(path, other, &format!("a list of {many}"), Some(hint));
                &[]
            }
        };
        Vec::from_iter(
            items
                .iter()
                .enumerate()
                .map(|(nth, item)| (path.item(nth), item)),
        )
    }

    pub(super) fn text(&mut self, path: &KeyPath, value: &Value) -> Option<String> {
        if let Value::String(text) = value {
            return Some(text.clone());
        }
        let found = yaml::format_value(value);
        let hint = match value {
            Value::Bool(_) | Value::Number(_) => Some(format!("put it in quotes: \"{found}\"")),
            _ => None,
        };
        let problem = Problem::BadValue {
            found,
            expected: "a string".to_owned(),
            hint,
        };
        self.report(path, LocateTarget::Value, problem);
        None
    }

    /// Converts a value. A size or a duration becomes an integer in this unit.
    pub(super) fn with_unit(
        &mut self,
        path: &KeyPath,
        unit: Option<Unit>,
        value: &Value,
    ) -> Option<PolicyValue> {
        if self.source().has_version_2
            && unit == Some(Unit::Milliseconds)
            && let Some(number) = bare_number(value).filter(|number| *number > 0)
        {
            let hint = format!("write {number}ms, {number}s, {number}m, {number}h or {number}d");
            self.bad_value(path, value, "a duration with a unit", Some(hint));
            return None;
        }
        let (Value::String(text), Some(unit)) = (value, unit) else {
            return Some(to_policy_value(value));
        };
        let number = match unit {
            Unit::Bytes => text.parse().map(ByteSize::as_bytes),
            Unit::Milliseconds => text.parse().map(TimeSpan::as_ms),
        };
        match number {
            Ok(number) => {
                Some(i64::try_from(number).map_or(PolicyValue::text(text), PolicyValue::Integer))
            }
            Err(error) => {
                self.bad_value(path, value, error.expected, error.hint);
                None
            }
        }
    }
}

/// Lets an age have the units of any other duration.
pub(super) fn with_age_units(setting: Option<&Setting>, value: PolicyValue) -> PolicyValue {
    let text = value
        .as_text()
        .filter(|_| setting.is_some_and(|own| own.values == Values::Age));
    text.and_then(crate::scalar::as_age)
        .map_or(value, PolicyValue::text)
}

/// Returns a whole number without a unit, whether or not it is in quotes.
pub(super) fn bare_number(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}
