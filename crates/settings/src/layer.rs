//! Builds and validates layers. A *layer* is the tree of values that one file, environment variable
//! or option sets.
//!
//! Each layer is validated alone, while its text is still available, so that every error gets a
//! line number. The values that remain have the right types, so merging layers cannot fail on a
//! value. The entry points are [`from_file`], [`from_text`] and [`from_value`].

use std::path::{Path, PathBuf};

use broker_core::secrets::{HIDDEN, is_secret_setting, without_secrets};
use serde_yaml::Value;

use crate::blank_file::{BlankFile, FileKind};
use crate::error::{ConfigOrigin, Diagnostic, Problem, TextPosition};
use crate::key_path::{KeyPath, Step};
use crate::keys::{KeyLookup, Keys};
use crate::scalar::HINT_MARK;
use crate::sections::Settings;
use crate::yaml::{self, LocateTarget};

/// Keys that take a list, which their default of null does not show.
const OPTIONAL_LISTS: [&str; 1] = ["auth.loopback_users"];

/// A validated layer.
#[derive(Debug)]
pub(crate) struct Layer {
    pub(crate) source: LayerSource,
    /// Holds only known sections and keys, with values of the right types.
    pub(crate) tree: Value,
}

/// The source of a layer, with the data needed to locate a key in it.
#[derive(Debug)]
pub(crate) enum LayerSource {
    Default,
    /// The defaults that `compatibility.rabbitmq` selects.
    Compatibility,
    File {
        path: PathBuf,
        text: String,
    },
    /// A setting of RabbitMQ's configuration, with its key as it was written there.
    RabbitMq {
        origin: ConfigOrigin,
        name: String,
    },
    Variable(String),
    Option(String),
}

impl LayerSource {
    pub(crate) fn origin(&self, position: Option<TextPosition>) -> ConfigOrigin {
        match self {
            Self::Default => ConfigOrigin::Default,
            Self::Compatibility => ConfigOrigin::Compatibility,
            Self::File { path, .. } => ConfigOrigin::File {
                path: path.clone(),
                position,
            },
            Self::RabbitMq { origin, .. } => origin.clone(),
            Self::Variable(name) => ConfigOrigin::Variable(name.clone()),
            Self::Option(option) => ConfigOrigin::Option(option.clone()),
        }
    }

    /// Returns the name under which the operator wrote a key.
    pub(crate) fn name_of(&self, path: &KeyPath) -> String {
        match self {
            Self::RabbitMq { name, .. } => name.clone(),
            _ => path.to_string(),
        }
    }

    /// Returns where this source sets the key.
    pub(crate) fn origin_of(&self, path: &KeyPath, target: LocateTarget) -> ConfigOrigin {
        match self {
            Self::File { text, .. } => self.origin(yaml::locate(text, path, target)),
            _ => self.origin(None),
        }
    }
}

/// Returns the source of the last layer that sets the key.
pub(crate) fn winning_source<'a>(layers: &'a [Layer], key: &KeyPath) -> &'a LayerSource {
    let sets_key = |layer: &&Layer| key.value(&layer.tree).is_some();
    layers
        .iter()
        .rev()
        .find(sets_key)
        .map_or(&LayerSource::Default, |layer| &layer.source)
}

/// Parses a file's text into a layer. Returns `None` if the text is not valid YAML.
pub(crate) fn from_file(
    keys: &Keys,
    path: &Path,
    text: String,
    blank_files: &mut Vec<BlankFile>,
    errors: &mut Vec<Diagnostic>,
) -> Option<Layer> {
    let read = yaml::read(&text);
    if read.as_ref().is_ok_and(|tree| tree.is_null()) {
        blank_files.push(BlankFile::new(path, FileKind::Configuration));
    }
    let source = LayerSource::File {
        path: path.to_owned(),
        text,
    };
    match read {
        Ok(tree) => Some(validate_layer(keys, source, tree, errors)),
        Err(error) => {
            let origin = source.origin(error.position);
            errors.push(Diagnostic {
                origin,
                key: error.key,
                problem: error.problem,
            });
            None
        }
    }
}

/// Builds a layer from one key and its value as text, as options and variables give it.
pub(crate) fn from_text(
    keys: &Keys,
    source: LayerSource,
    key: &str,
    text: &str,
    errors: &mut Vec<Diagnostic>,
) -> Layer {
    let path = KeyPath::dotted(key);
    let value = match keys.look_up(&path) {
        KeyLookup::Key(_) if OPTIONAL_LISTS.contains(&key) => {
            parse_like_default(&Value::Sequence(Vec::new()), text)
        }
        KeyLookup::Key(default) => parse_like_default(default, text),
        KeyLookup::Section => Value::String(text.to_owned()),
        KeyLookup::Unknown => {
            let problem = unknown_key(keys, &KeyPath::default(), &path);
            errors.push(
                UnlocatedError {
                    path,
                    target: LocateTarget::Key,
                    problem,
                }
                .locate_in(&source),
            );
            return Layer {
                source,
                tree: Value::Mapping(Default::default()),
            };
        }
    };
    from_value(keys, source, key, value, errors)
}

/// Builds a layer from one existing key and its value.
pub(crate) fn from_value(
    keys: &Keys,
    source: LayerSource,
    key: &str,
    value: Value,
    errors: &mut Vec<Diagnostic>,
) -> Layer {
    let tree = KeyPath::dotted(key)
        .steps()
        .iter()
        .rev()
        .fold(value, |inner, step| match step {
            Step::Key(key) => {
                Value::Mapping([(Value::from(key.as_str()), inner)].into_iter().collect())
            }
            Step::Index(_) => inner,
        });
    validate_layer(keys, source, tree, errors)
}

/// Parses the text as the same YAML type as the key's default. A text that does not parse stays a
/// string, and the type check then rejects it.
fn parse_like_default(default: &Value, text: &str) -> Value {
    let as_yaml = || yaml::read(text).ok();
    let fallback = || Value::String(text.to_owned());
    match default {
        Value::Bool(_) => as_yaml().filter(Value::is_bool).unwrap_or_else(fallback),
        Value::Number(_) => as_yaml().filter(Value::is_number).unwrap_or_else(fallback),
        Value::Sequence(_) if text.trim_start().starts_with('[') => as_yaml()
            .filter(Value::is_sequence)
            .unwrap_or_else(fallback),
        Value::Sequence(_) => {
            let items = text
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty());
            Value::Sequence(items.map(Value::from).collect())
        }
        Value::Mapping(_) => as_yaml().filter(Value::is_mapping).unwrap_or_else(fallback),
        _ => fallback(),
    }
}

fn validate_layer(
    keys: &Keys,
    source: LayerSource,
    mut tree: Value,
    errors: &mut Vec<Diagnostic>,
) -> Layer {
    let mut found = check_structure(keys, &mut tree);
    // serde stops at its first error. To report all of them, remove the invalid value and retry.
    while found.len() <= yaml::ERRORS_MAX
        && let Err(error) = check_types(&tree)
    {
        let removed = error
            .path
            .without_trailing_indexes()
            .remove(&mut tree)
            .is_some();
        found.push(error);
        if !removed {
            break;
        }
    }
    let has_more = found.len() > yaml::ERRORS_MAX;
    found.truncate(yaml::ERRORS_MAX);
    errors.extend(found.into_iter().map(|error| error.locate_in(&source)));
    if has_more {
        errors.push(Diagnostic {
            origin: source.origin(None),
            key: None,
            problem: yaml::too_many_errors(),
        });
        // The rest of the tree is unchecked, so none of it may be merged with other layers.
        tree = Value::Mapping(Default::default());
    }
    Layer { source, tree }
}

/// An error whose position in the source has not been looked up yet.
struct UnlocatedError {
    path: KeyPath,
    target: LocateTarget,
    problem: Problem,
}

impl UnlocatedError {
    fn locate_in(self, source: &LayerSource) -> Diagnostic {
        let key = (!self.path.steps().is_empty()).then(|| source.name_of(&self.path));
        Diagnostic {
            origin: source.origin_of(&self.path, self.target),
            key,
            problem: self.problem,
        }
    }
}

/// Removes unknown sections and keys from the tree and returns the errors for them. Also removes
/// empty sections.
fn check_structure(keys: &Keys, tree: &mut Value) -> Vec<UnlocatedError> {
    let mut found = Vec::new();
    prune(keys, &KeyPath::default(), tree, &mut found);
    if !tree.is_mapping() {
        *tree = Value::Mapping(Default::default());
    }
    found
}

fn prune(keys: &Keys, section: &KeyPath, tree: &mut Value, found: &mut Vec<UnlocatedError>) {
    let entries = match tree {
        Value::Mapping(entries) => entries,
        // A section whose keys are all commented out.
        Value::Null => return,
        other => {
            let problem = Problem::NotASection {
                found: yaml::format_value(other),
                keys: keys.keys_in(section),
            };
            found.push(UnlocatedError {
                path: section.clone(),
                target: LocateTarget::Value,
                problem,
            });
            return;
        }
    };
    entries.retain(|key, value| {
        let path = section.child(&yaml::format_key(key));
        if let Value::Tagged(tagged) = value {
            let problem = Problem::Tagged {
                tag: tagged.tag.to_string(),
            };
            found.push(UnlocatedError {
                path,
                target: LocateTarget::Value,
                problem,
            });
            return false;
        }
        let known = if key.is_string() {
            keys.look_up(&path)
        } else {
            KeyLookup::Unknown
        };
        match known {
            KeyLookup::Key(_) => {
                if keys.has_entries(&path) {
                    prune_entries(keys, &path, value, found);
                }
                true
            }
            KeyLookup::Section => {
                prune(keys, &path, value, found);
                value.is_mapping()
            }
            // Further errors are not shown, and finding a suggestion is slow.
            KeyLookup::Unknown if found.len() > yaml::ERRORS_MAX => false,
            KeyLookup::Unknown => {
                let problem = unknown_key(keys, section, &path);
                found.push(UnlocatedError {
                    path,
                    target: LocateTarget::Key,
                    problem,
                });
                false
            }
        }
    });
}

/// Like `prune`, for the entries of a key. A list in place of a map, or a map in place of a list,
/// is left for the type check to report.
fn prune_entries(keys: &Keys, key: &KeyPath, value: &mut Value, found: &mut Vec<UnlocatedError>) {
    match value {
        Value::Sequence(items) => {
            for (index, entry) in items.iter_mut().enumerate() {
                prune_entry(keys, &key.item(index), entry, found);
            }
        }
        Value::Mapping(names) => names.retain(|name, entry| {
            let path = key.child(&yaml::format_key(name));
            if name.is_string() {
                prune_entry(keys, &path, entry, found);
            } else {
                let problem = not_a_name(name);
                found.push(UnlocatedError {
                    path,
                    target: LocateTarget::Key,
                    problem,
                });
            }
            name.is_string()
        }),
        _ => {}
    }
}

fn prune_entry(keys: &Keys, path: &KeyPath, entry: &mut Value, found: &mut Vec<UnlocatedError>) {
    if !matches!(keys.look_up(path), KeyLookup::Section) {
        return;
    }
    prune(keys, path, entry, found);
    if !entry.is_mapping() {
        *entry = Value::Mapping(Default::default());
    }
}

fn not_a_name(name: &Value) -> Problem {
    let found = yaml::format_value(name);
    Problem::BadValue {
        hint: yaml_type_hint(name, &found, "a string"),
        found,
        expected: "a string".to_owned(),
    }
}

fn unknown_key(keys: &Keys, section: &KeyPath, path: &KeyPath) -> Problem {
    let written = path.to_string();
    if path.steps().len() == 1
        && matches!(keys.look_up(&KeyPath::dotted(&written)), KeyLookup::Key(_))
    {
        let nested = written.split('.').collect::<Vec<_>>().join(": {");
        let closing = "}".repeat(written.matches('.').count());
        return Problem::FlatKey {
            nested: format!("{nested}: …{closing}"),
        };
    }
    Problem::UnknownKey {
        nearest: keys.nearest(&written, section),
        siblings: keys.keys_in(section),
    }
}

fn check_types(tree: &Value) -> Result<Settings, UnlocatedError> {
    serde_path_to_error::deserialize(tree).map_err(|error| {
        let path = KeyPath::from(error.path());
        let problem = bad_value(&path, tree, &error.inner().to_string());
        UnlocatedError {
            path,
            target: LocateTarget::Value,
            problem,
        }
    })
}

/// Converts a serde message, which has the form "invalid KIND: FOUND, expected EXPECTED", into a
/// `Problem`.
fn bad_value(path: &KeyPath, tree: &Value, message: &str) -> Problem {
    let (_, expected) = message.split_once(", expected ").unwrap_or(("", message));
    let (expected, hint) = match expected.split_once(HINT_MARK) {
        Some((expected, hint)) => (expected, Some(hint.to_owned())),
        None => (expected, None),
    };
    let expected = reword_expected(expected);
    let value = path.value(tree).unwrap_or(&Value::Null);
    let found = format_for_error(path, value);
    Problem::BadValue {
        hint: hint.or_else(|| yaml_type_hint(value, &found, expected)),
        found,
        expected: expected.to_owned(),
    }
}

/// Copies a value without the user info and the query of its URLs, and without secret entries.
fn masked(value: &Value) -> Value {
    match value {
        Value::String(text) => Value::String(without_secrets(text).into_owned()),
        Value::Sequence(items) => Value::Sequence(items.iter().map(masked).collect()),
        Value::Mapping(entries) => {
            let entries = entries.iter().map(|(key, inner)| {
                let shown = if key.as_str().is_some_and(is_secret_setting) {
                    Value::from(HIDDEN)
                } else {
                    masked(inner)
                };
                (key.clone(), shown)
            });
            Value::Mapping(entries.collect())
        }
        other => other.clone(),
    }
}

/// Formats a value for an error message. Passwords and secrets are hidden.
pub(crate) fn format_for_error(path: &KeyPath, value: &Value) -> String {
    if is_secret_setting(&path.to_string()) {
        HIDDEN.to_owned()
    } else {
        yaml::format_value(&masked(value))
    }
}

/// Formats a value for the log: strings without quotes, entries with their contents. Secrets are
/// hidden.
pub(crate) fn format_for_log(path: &KeyPath, value: &Value) -> String {
    match masked(value) {
        _ if is_secret_setting(&path.to_string()) => HIDDEN.to_owned(),
        Value::String(text) => text,
        whole => yaml::on_one_line(&whole),
    }
}

fn reword_expected(expected: &str) -> &str {
    match expected {
        "a string" | "path string" | "string" => "a string",
        "a boolean" => "true or false",
        "a sequence" => "a list, as in [a, b]",
        "a map" => "a map of names to settings, as in {name: {key: value}}",
        "u16" => "a whole number from 0 to 65535",
        "u32" => "a whole number from 0 to 4294967295",
        other => other,
    }
}

/// Returns a hint for a value that looks right but that YAML reads as another type.
fn yaml_type_hint(value: &Value, shown: &str, expected: &str) -> Option<String> {
    match value {
        Value::Null => Some("set a value, or remove the key to use its default".to_owned()),
        Value::Bool(_) | Value::Number(_) if expected == "a string" => Some(if shown == HIDDEN {
            "put it in quotes".to_owned()
        } else {
            format!("put it in quotes: \"{shown}\"")
        }),
        Value::String(text) => string_hint(text, expected),
        _ => None,
    }
}

fn string_hint(text: &str, expected: &str) -> Option<String> {
    if expected == "true or false" && ["yes", "no", "on", "off", "y", "n"].contains(&text) {
        return Some("yes, no, on and off are not accepted".to_owned());
    }
    if expected.ends_with("or off") && ["no", "none", "never", "disabled"].contains(&text) {
        return Some("use off".to_owned());
    }
    if !expected.starts_with("a whole number") || text.is_empty() {
        return None;
    }
    if text.bytes().all(|b| b.is_ascii_digit()) {
        let leads_with_zero = text.len() > 1 && text.starts_with('0');
        let hint = if leads_with_zero {
            "remove the leading zero"
        } else {
            "remove the quotes"
        };
        return Some(hint.to_owned());
    }
    let digits_only = text
        .bytes()
        .all(|b| b.is_ascii_digit() || b == b'_' || b == b',');
    digits_only.then(|| "remove the digit separators".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_info_and_the_query_of_a_url_are_not_shown() {
        let url = "https://ann:s3cret@example.com/user?key=s3cret";
        let path = KeyPath::dotted("auth_http.user_url");
        assert_eq!(
            format_for_log(&path, &Value::from(url)),
            "https://[redacted]@example.com/user?[redacted]"
        );
        let entries = format!("{{a: {{issuer: '{url}', params: {{client_secret: s3cret}}}}}}");
        for yaml in [entries, format!("['{url}']")] {
            let value: Value = serde_yaml::from_str(&yaml).expect("valid YAML");
            let shown = format_for_log(&path, &value) + &format_for_error(&path, &value);
            assert!(
                shown.contains("example.com") && !shown.contains("s3cret"),
                "{shown}"
            );
        }
    }
}
