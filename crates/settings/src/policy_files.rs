//! Reads YAML policy files into validated policies, or reports every error with its position.
//!
//! Files are validated as a whole and without a broker, so this module does not check whether a
//! virtual host exists. Sizes and durations may have units. The entry point is [`load_policies`].

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use broker_core::VhostName;
use broker_core::metadata::{FileDefaults, FilePolicy};
use broker_core::policy::{Policy, PolicyForm, PolicyOrigin, PolicyScope};
use broker_core::policy_value::PolicyValue;
use broker_core::refusal::{PolicyError, Refusal};
use broker_core::setting_table::{self, Unit};
use broker_core::value_checks;
use serde_yaml::Value;

use crate::blank_file::{BlankFile, FileKind};
use crate::error::{Diagnostic, Problem, SettingsError};
use crate::key_path::KeyPath;
use crate::keys;
use crate::layer::LayerSource;
use crate::load::{files_in, read_text, unreadable};
use crate::plain_terms::{is_number_or_boolean, without_erlang};
use crate::scalar::{ByteSize, ScalarError, TimeSpan};
use crate::yaml::{self, LocateTarget};

/// The validated contents of a set of policy files.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PolicyFiles {
    /// The files, in the order in which they were read.
    pub files: Vec<PathBuf>,
    /// Those of the files that state nothing.
    pub blank_files: Vec<BlankFile>,
    /// Policies and operator policies.
    pub policies: Vec<FilePolicy>,
    /// Defaults of virtual hosts.
    pub defaults: Vec<FileDefaults>,
}

/// Reads a policy file and the directory `NAME.d` beside it, or a directory of `*.yaml` and `*.yml` files.
///
/// # Errors
/// Returns the errors of every file, up to a limit per file. None of the files may then be applied.
pub fn load_policies(path: &Path) -> Result<PolicyFiles, SettingsError> {
    let mut errors = Vec::new();
    let files = files_of(path, &mut errors);
    let mut read = PolicyFiles::default();
    let mut seen = SeenDefinitions::default();
    for file in &files {
        let Some(text) = read_text(file, &mut errors) else {
            continue;
        };
        read_file(file, text, &mut read, &mut seen, &mut errors);
    }
    read.files = files;
    if errors.is_empty() {
        Ok(read)
    } else {
        Err(SettingsError { errors })
    }
}

/// Returns the policy files that a path refers to.
pub(crate) fn files_of(path: &Path, errors: &mut Vec<Diagnostic>) -> Vec<PathBuf> {
    let (mut files, dir) = if path.is_dir() {
        (Vec::new(), path.to_owned())
    } else {
        (vec![path.to_owned()], path.with_extension("d"))
    };
    if dir.is_dir() {
        match files_in(&dir, &["yaml", "yml"]) {
            Ok(found) => files.extend(found),
            Err(why) => errors.push(unreadable(&dir, why)),
        }
    }
    files
}

/// What the files have defined so far, to detect duplicates.
#[derive(Default)]
struct SeenDefinitions {
    /// The file of each policy, by vhost, scope and name.
    policies: HashMap<(String, PolicyScope, String), PathBuf>,
    defaults: HashSet<VhostName>,
}

fn read_file(
    path: &Path,
    text: String,
    read: &mut PolicyFiles,
    seen: &mut SeenDefinitions,
    errors: &mut Vec<Diagnostic>,
) {
    let tree = yaml::read(&text);
    let source = LayerSource::File {
        path: path.to_owned(),
        text,
    };
    match tree {
        Ok(Value::Null) => read
            .blank_files
            .push(BlankFile::new(path, FileKind::Policies)),
        Ok(tree) => PolicyFileReader {
            path,
            source: &source,
            read,
            seen,
            errors,
            error_count: 0,
        }
        .document(&tree),
        Err(error) => errors.push(Diagnostic {
            origin: source.origin(error.position),
            key: error.key,
            problem: error.problem,
        }),
    }
}

struct PolicyFileReader<'a> {
    path: &'a Path,
    source: &'a LayerSource,
    read: &'a mut PolicyFiles,
    seen: &'a mut SeenDefinitions,
    errors: &'a mut Vec<Diagnostic>,
    /// The errors found in this file, including those beyond the limit that are not reported.
    error_count: usize,
}

const VHOST_KEYS: [&str; 3] = ["policies", "operator_policies", "defaults"];

/// The keys of a policy, including the HTTP API's spelling where it differs.
const POLICY_KEYS: [&str; 6] = [
    "name",
    "pattern",
    "apply_to",
    "apply-to",
    "priority",
    "definition",
];

impl PolicyFileReader<'_> {
    fn report(&mut self, path: &KeyPath, target: LocateTarget, problem: Problem) {
        self.error_count += 1;
        if self.error_count == yaml::ERRORS_MAX + 1 {
            self.errors.push(Diagnostic {
                origin: self.source.origin(None),
                key: None,
                problem: yaml::too_many_errors(),
            });
        }
        if self.error_count > yaml::ERRORS_MAX {
            return;
        }
        let key = (!path.steps().is_empty()).then(|| path.to_string());
        self.errors.push(Diagnostic {
            origin: self.source.origin_of(path, target),
            key,
            problem,
        });
    }

    /// Returns the entries of a mapping that have string keys. Null counts as an empty mapping. Any
    /// other value, and any other key, is reported and skipped.
    fn section<'v>(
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

    fn report_unknown_key(&mut self, path: &KeyPath, key: &str, known: &[&str]) {
        let problem = Problem::UnknownKey {
            nearest: keys::nearest_word(key, known.iter().copied()),
            siblings: known.iter().map(ToString::to_string).collect(),
        };
        self.report(&path.child(key), LocateTarget::Key, problem);
    }

    fn document(&mut self, tree: &Value) {
        let root = KeyPath::default();
        for (key, value) in self.section(&root, tree, &["vhosts"]) {
            if key != "vhosts" {
                self.report_unknown_key(&root, key, &["vhosts"]);
                continue;
            }
            let path = root.child(key);
            for (name, vhost) in self.section(&path, value, &["virtual host names"]) {
                self.vhost(&path.child(name), &VhostName::new(name), vhost);
            }
        }
    }

    fn vhost(&mut self, path: &KeyPath, vhost: &VhostName, value: &Value) {
        for (key, value) in self.section(path, value, &VHOST_KEYS) {
            let below = path.child(key);
            match key {
                "policies" => self.policies(&below, vhost, PolicyScope::User, value),
                "operator_policies" | "operator-policies" => {
                    self.policies(&below, vhost, PolicyScope::Operator, value);
                }
                "defaults" => self.defaults(&below, vhost, value),
                _ => self.report_unknown_key(path, key, &VHOST_KEYS),
            }
        }
    }

    fn policies(&mut self, path: &KeyPath, vhost: &VhostName, scope: PolicyScope, value: &Value) {
        let items = match value {
            Value::Sequence(items) => items.as_slice(),
            Value::Null => return,
            other => {
                let problem = Problem::BadValue {
                    found: yaml::format_value(other),
                    expected: "a list of policies".to_owned(),
                    hint: Some("begin each policy with `- name: …`".to_owned()),
                };
                self.report(path, LocateTarget::Value, problem);
                return;
            }
        };
        for (nth, item) in items.iter().enumerate() {
            self.policy(&path.item(nth), vhost, scope, item);
        }
    }

    fn policy(&mut self, path: &KeyPath, vhost: &VhostName, scope: PolicyScope, value: &Value) {
        let errors_before = self.error_count;
        let mut form = PolicyForm::default();
        let mut name = None;
        for (key, value) in self.section(path, value, &POLICY_KEYS) {
            let below = path.child(key);
            match key {
                "name" => name = self.text(&below, value),
                "pattern" => form.pattern = self.text(&below, value).map(PolicyValue::text),
                "apply_to" | "apply-to" => {
                    form.apply_to = self.text(&below, value).map(PolicyValue::text);
                }
                "priority" => form.priority = Some(to_policy_value(value)),
                "definition" => form.definition = Some(self.definition(&below, scope, value)),
                _ => self.report_unknown_key(path, key, &POLICY_KEYS),
            }
        }
        let missing = [
            ("name", name.is_none()),
            ("pattern", form.pattern.is_none()),
            ("definition", form.definition.is_none()),
        ];
        if self.error_count > errors_before {
            return;
        }
        for (key, _) in missing.into_iter().filter(|(_, missing)| *missing) {
            let why = format!("a policy needs `{key}`; add it");
            self.report(path, LocateTarget::Value, Problem::Refused { why });
        }
        let Some(name) = name.filter(|_| self.error_count == errors_before) else {
            return;
        };
        form.name = name.as_str().into();
        self.accept(path, vhost, scope, form);
    }

    fn accept(&mut self, path: &KeyPath, vhost: &VhostName, scope: PolicyScope, form: PolicyForm) {
        let parsed = Policy::parse(&form, scope, PolicyOrigin::File, vhost);
        if let Err(refusal) = parsed.and_then(|_| value_checks::check_policy(&form)) {
            self.report_refusal(path, scope, &refusal);
            return;
        }
        let key = (vhost.to_string(), scope, form.name.to_string());
        if let Some(first) = self.seen.policies.insert(key, self.path.to_owned()) {
            let why = format!(
                "policy {:?} is defined twice, first in {}; keep one of them",
                form.name,
                first.display()
            );
            self.report(
                &path.child("name"),
                LocateTarget::Value,
                Problem::Refused { why },
            );
            return;
        }
        self.read.policies.push(FilePolicy {
            vhost: vhost.clone(),
            scope,
            policy: form,
        });
    }

    fn defaults(&mut self, path: &KeyPath, vhost: &VhostName, value: &Value) {
        let errors_before = self.error_count;
        let definition = self.definition(path, PolicyScope::User, value);
        let is_empty = matches!(&definition, PolicyValue::Map(entries) if entries.is_empty());
        if is_empty || self.error_count > errors_before {
            return;
        }
        // Validate the defaults as a policy with an empty pattern.
        let form = PolicyForm {
            pattern: Some(PolicyValue::text("")),
            definition: Some(definition.clone()),
            ..PolicyForm::default()
        };
        let parsed = Policy::parse(&form, PolicyScope::User, PolicyOrigin::File, vhost)
            .and_then(|_| value_checks::check_policy(&form));
        let is_duplicate = parsed.is_ok() && !self.seen.defaults.insert(vhost.clone());
        match parsed {
            Ok(_) if is_duplicate => {
                let why = format!(
                    "the defaults of virtual host {vhost:?} are also set in another file; keep \
                     only one definition"
                );
                self.report(path, LocateTarget::Value, Problem::Refused { why });
            }
            Ok(_) => self.read.defaults.push(FileDefaults {
                vhost: vhost.clone(),
                definition,
            }),
            Err(refusal) => self.report_definition_refusal(path, PolicyScope::User, &refusal),
        }
    }

    fn definition(&mut self, path: &KeyPath, scope: PolicyScope, value: &Value) -> PolicyValue {
        let names: Vec<&str> = policy_key_names(scope).collect();
        let entries = self.section(path, value, &names);
        let mut definition = Vec::new();
        for (key, value) in entries {
            match with_unit(key, value) {
                Ok(term) => definition.push((Box::from(key), term)),
                Err(error) => {
                    let problem = Problem::BadValue {
                        found: yaml::format_value(value),
                        expected: error.expected.to_owned(),
                        hint: error.hint,
                    };
                    self.report(&path.child(key), LocateTarget::Value, problem);
                }
            }
        }
        let definition = PolicyValue::Map(definition);
        if let Err(refusal) = value_checks::check_depth(definition.depth(), "the definition") {
            self.report_definition_refusal(path, scope, &refusal);
        }
        definition
    }

    fn text(&mut self, path: &KeyPath, value: &Value) -> Option<String> {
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

    fn report_refusal(&mut self, path: &KeyPath, scope: PolicyScope, refusal: &Refusal) {
        let Refusal::InvalidPolicy { why, .. } = refusal else {
            let why = refusal.to_string();
            return self.report(path, LocateTarget::Value, Problem::Refused { why });
        };
        let (key, problem) = match why {
            PolicyError::Pattern { problem, position } => {
                let why = format!(
                    "invalid regular expression: {problem} at character {}; put it in single \
                     quotes so that YAML does not interpret backslashes",
                    position + 1
                );
                ("pattern", Problem::Refused { why })
            }
            PolicyError::ApplyTo(word) => {
                let problem = Problem::BadValue {
                    found: format!("{word:?}"),
                    expected:
                        "one of all, queues, classic_queues, quorum_queues, exchanges, streams"
                            .to_owned(),
                    hint: None,
                };
                ("apply_to", problem)
            }
            PolicyError::Priority(value) => {
                let problem = Problem::BadValue {
                    found: formatted(value),
                    expected: "a number".to_owned(),
                    hint: quotes_hint(value),
                };
                ("priority", problem)
            }
            _ => return self.report_definition_refusal(&path.child("definition"), scope, refusal),
        };
        self.report(&path.child(key), LocateTarget::Value, problem);
    }

    fn report_definition_refusal(&mut self, path: &KeyPath, scope: PolicyScope, refusal: &Refusal) {
        let Refusal::InvalidPolicy { why, .. } = refusal else {
            let why = refusal.to_string();
            return self.report(path, LocateTarget::Value, Problem::Refused { why });
        };
        match why {
            PolicyError::UnknownKeys(entries) => {
                let names: Vec<&str> = policy_key_names(scope).collect();
                for (key, _) in entries {
                    let user_only = policy_key_names(PolicyScope::User).any(|name| name == &**key);
                    if user_only {
                        let why = "this key is not allowed in operator policies; set it in a regular policy"
                            .to_owned();
                        self.report(
                            &path.child(key),
                            LocateTarget::Key,
                            Problem::Refused { why },
                        );
                    } else {
                        self.report_unknown_key(path, key, &names);
                    }
                }
            }
            PolicyError::Value { key, value, noun } => {
                let problem = Problem::BadValue {
                    found: formatted(value),
                    expected: format!("a valid {noun}"),
                    hint: quotes_hint(value),
                };
                self.report(&path.child(key), LocateTarget::Value, problem);
            }
            PolicyError::Empty => {
                let why = "a policy needs at least one key in its definition".to_owned();
                self.report(path, LocateTarget::Value, Problem::Refused { why });
            }
            other => {
                let whole = without_erlang(&other.to_string());
                let why = whole
                    .trim_start_matches("Validation failed")
                    .trim()
                    .to_owned();
                self.report(path, LocateTarget::Value, Problem::Refused { why });
            }
        }
    }
}

fn policy_key_names(scope: PolicyScope) -> impl Iterator<Item = &'static str> {
    setting_table::policy_keys(scope).map(|setting| setting.key)
}

/// Converts a value of a definition. Sizes and durations become integers in the key's unit.
fn with_unit(key: &str, value: &Value) -> Result<PolicyValue, ScalarError> {
    let Value::String(text) = value else {
        return Ok(to_policy_value(value));
    };
    let number = match setting_table::find(key).and_then(|setting| setting.unit) {
        Some(Unit::Bytes) => text.parse::<ByteSize>()?.as_bytes(),
        Some(Unit::Milliseconds) => text.parse::<TimeSpan>()?.as_ms(),
        None => return Ok(PolicyValue::text(text)),
    };
    Ok(i64::try_from(number).map_or(PolicyValue::text(text), PolicyValue::Integer))
}

pub(crate) fn to_policy_value(value: &Value) -> PolicyValue {
    match value {
        Value::Null => PolicyValue::Null,
        Value::Bool(truth) => PolicyValue::Bool(*truth),
        Value::Number(number) => match number.as_i64() {
            Some(number) => PolicyValue::Integer(number),
            None => PolicyValue::Float(number.as_f64().unwrap_or(f64::NAN)),
        },
        Value::String(text) => PolicyValue::text(text),
        Value::Sequence(items) => PolicyValue::List(items.iter().map(to_policy_value).collect()),
        Value::Mapping(entries) => PolicyValue::Map(
            entries
                .iter()
                .map(|(key, value)| (yaml::format_key(key).into(), to_policy_value(value)))
                .collect(),
        ),
        Value::Tagged(tagged) => to_policy_value(&tagged.value),
    }
}

fn formatted(term: &PolicyValue) -> String {
    match term.as_text() {
        Some(text) => format!("{text:?}"),
        None => without_erlang(&term.to_string()),
    }
}

/// Returns a hint for a refused value that is a quoted number or boolean.
fn quotes_hint(term: &PolicyValue) -> Option<String> {
    let is_quoted = term.as_text().is_some_and(is_number_or_boolean);
    is_quoted.then(|| "remove the quotes".to_owned())
}

#[cfg(test)]
mod tests;
