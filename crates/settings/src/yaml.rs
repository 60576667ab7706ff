//! Parses YAML into a value tree ([`read`]) and finds the line and column of a path ([`locate`]).
//! All YAML input goes through this module.
//!
//! The tree has no positions, and serde reports a position only with an error. `locate` therefore
//! parses the text again, fails deliberately at the path, and takes the position from that error.
//! It runs only when a position has to be reported. `serde_path_to_error` cannot replace it: most
//! values are refused after parsing, when the layers of the configuration have been combined.

mod expansion;
mod merge;
mod nesting;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, IgnoredAny, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_yaml::Value;

use crate::error::{ConfigOrigin, Diagnostic, Problem, TextPosition};
use crate::key_path::{KeyPath, Step};
use crate::parse_error::{is_too_deep, parse_error_text};

/// The most errors that are reported for one file. Locating each one parses the file again.
pub(crate) const ERRORS_MAX: usize = 20;

/// Returns the problem that follows the reported errors of a file that has more.
pub(crate) fn too_many_errors() -> Problem {
    Problem::Malformed {
        why: format!(
            "only the first {ERRORS_MAX} errors are shown; fix them and check the file again"
        ),
    }
}

/// An error from parsing a text into a tree.
#[derive(Debug)]
pub(crate) struct YamlError {
    pub(crate) position: Option<TextPosition>,
    /// The key that appears twice, if that is the problem.
    pub(crate) key: Option<String>,
    pub(crate) problem: Problem,
}

/// Reads one document, with its aliases and merge keys resolved. An empty text is a null.
pub(crate) fn read(text: &str) -> Result<Value, YamlError> {
    check_limits(text)?;
    let mut tree: Value = serde_yaml::from_str(text).map_err(|error| yaml_error(text, &error))?;
    if merge::is_used(text) {
        merge::apply(&mut tree).map_err(|path| YamlError {
            position: locate(text, &path, LocateTarget::Key),
            key: Some(path.to_string()),
            problem: Problem::Refused {
                why: "a merge key takes a mapping or a list of mappings, as in `<<: *defaults`"
                    .to_owned(),
            },
        })?;
    }
    Ok(tree)
}

/// Parses a YAML document in the same way as configuration files: with merge keys, and within
/// the limits on nesting and aliases.
///
/// # Errors
/// A message with the line and column, if the text is invalid or is not a `T`.
pub fn parse_yaml<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    let describe = |error: YamlError| {
        let error = Diagnostic {
            origin: ConfigOrigin::File {
                path: "input".into(),
                position: error.position,
            },
            key: error.key,
            problem: error.problem,
        };
        error.to_string()
    };
    if merge::is_used(text) {
        let tree = read(text).map_err(describe)?;
        return serde_yaml::from_value(tree).map_err(parse_error_text);
    }
    // Without a tree in between, `T` can read a key such as `1` as a string.
    check_limits(text).map_err(describe)?;
    serde_yaml::from_str(text).map_err(parse_error_text)
}

fn check_limits(text: &str) -> Result<(), YamlError> {
    check_nesting(text)?;
    expansion::check(text)
}

/// The parser scans a whole document before it applies its depth limit, and its time per token
/// grows with the depth. A text that is too deep is therefore parsed only up to that point.
fn check_nesting(text: &str) -> Result<(), YamlError> {
    let Some(prefix) = nesting::too_deep_prefix(text) else {
        return Ok(());
    };
    expansion::check(prefix)?;
    match serde_yaml::from_str::<Value>(prefix) {
        Err(error) if is_too_deep(&error) => Err(yaml_error(prefix, &error)),
        // Any other error may come from the cut, so the whole text decides.
        _ => Ok(()),
    }
}

fn position_of(error: &serde_yaml::Error) -> Option<TextPosition> {
    error.location().map(|at| TextPosition {
        line: at.line(),
        column: at.column(),
    })
}

const DUPLICATE: &str = "duplicate entry with key ";

fn yaml_error(text: &str, error: &serde_yaml::Error) -> YamlError {
    let position = position_of(error);
    let whole = parse_error_text(error);
    // The parser repeats the position, and names the section of a duplicate, in its message.
    let why = whole.split(" at line ").next().unwrap_or(&whole);
    if let Some(at) = why.find(DUPLICATE) {
        let key = why[at + DUPLICATE.len()..].trim_matches('"');
        let section = why[..at].trim_end_matches([' ', ':', '.']);
        let path = if section.is_empty() {
            key.to_owned()
        } else {
            format!("{section}.{key}")
        };
        // The parser points at the section's start.
        let position =
            locate_written(text, &KeyPath::dotted(&path), LocateTarget::DuplicateKey).or(position);
        return YamlError {
            position,
            key: Some(path),
            problem: Problem::DuplicateKey,
        };
    }
    let hint = syntax_hint(text, position, why);
    YamlError {
        position,
        key: None,
        problem: Problem::Syntax {
            why: why.to_owned(),
            hint,
        },
    }
}

fn syntax_hint(text: &str, position: Option<TextPosition>, why: &str) -> Option<String> {
    if why.contains("more than one document") {
        return Some("remove the `---` separator from the middle of the file".to_owned());
    }
    let line = text.lines().nth(position?.line.checked_sub(1)?)?;
    let indent: String = line.chars().take_while(|c| c.is_whitespace()).collect();
    indent
        .contains('\t')
        .then(|| "indent with spaces, not tabs".to_owned())
}

/// Which part of the path's last entry to locate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LocateTarget {
    Key,
    /// The key where it appears for the second time.
    DuplicateKey,
    Value,
}

/// Returns the position of the path's key or value in `text`; `None` if the path is not there. A
/// merged key is located in the mapping that it was merged from.
pub(crate) fn locate(text: &str, path: &KeyPath, target: LocateTarget) -> Option<TextPosition> {
    let position = locate_written(text, path, target);
    if position.is_some() || !merge::is_used(text) {
        return position;
    }
    let unmerged: Value = serde_yaml::from_str(text).ok()?;
    locate_written(text, &merge::written_path(&unmerged, path)?, target)
}

/// Locates a path in which merge keys are ordinary steps.
fn locate_written(text: &str, path: &KeyPath, target: LocateTarget) -> Option<TextPosition> {
    let seek = Seek {
        steps: path.steps(),
        target,
    };
    let error = seek
        .deserialize(serde_yaml::Deserializer::from_str(text))
        .err()?;
    position_of(&error).filter(|_| error.to_string().contains(FOUND_MARKER))
}

/// The message of the deliberate error. No YAML text produces it.
const FOUND_MARKER: &str = "\u{1}the sought place";

struct Seek<'a> {
    steps: &'a [Step],
    target: LocateTarget,
}

impl<'de> DeserializeSeed<'de> for Seek<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<(), D::Error> {
        source.deserialize_any(self)
    }
}

/// Serde refuses every scalar with the text of `expecting`, which is the deliberate error if the
/// path ends there. Any other error only ends the search.
impl<'de> Visitor<'de> for Seek<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str(match self.steps {
            [] => FOUND_MARKER,
            _ => "a mapping or a list",
        })
    }

    /// An empty document has no position.
    fn visit_none<E: serde::de::Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Some((first, rest)) = self.steps.split_first() else {
            return Err(A::Error::custom(FOUND_MARKER));
        };
        let Step::Index(wanted) = first else {
            return drain_seq(items);
        };
        for _ in 0..*wanted {
            if items.next_element::<IgnoredAny>()?.is_none() {
                return Ok(());
            }
        }
        items.next_element_seed(Seek {
            steps: rest,
            target: self.target,
        })?;
        drain_seq(items)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let Some((first, rest)) = self.steps.split_first() else {
            return Err(A::Error::custom(FOUND_MARKER));
        };
        let mut fail = rest.is_empty() && self.target == LocateTarget::Key;
        while let Some(found) = entries.next_key_seed(SeekKey {
            wanted: first,
            fail,
        })? {
            if found && rest.is_empty() && self.target == LocateTarget::DuplicateKey {
                fail = true;
                entries.next_value::<IgnoredAny>()?;
            } else if found {
                entries.next_value_seed(Seek {
                    steps: rest,
                    target: self.target,
                })?;
            } else {
                entries.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }

    /// Visits a tagged value, `!tag value`. The tag is not a segment of the path.
    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<(), A::Error> {
        let (_, tagged) = data.variant::<IgnoredAny>()?;
        tagged.newtype_variant_seed(self)
    }
}

fn drain_seq<'de, A: SeqAccess<'de>>(mut items: A) -> Result<(), A::Error> {
    while items.next_element::<IgnoredAny>()?.is_some() {}
    Ok(())
}

/// Returns whether a mapping key is the wanted one. With `fail`, a match raises the deliberate
/// error instead.
struct SeekKey<'a> {
    wanted: &'a Step,
    fail: bool,
}

impl<'de> DeserializeSeed<'de> for SeekKey<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, source: D) -> Result<bool, D::Error> {
        source.deserialize_any(self)
    }
}

impl SeekKey<'_> {
    fn compare<E: serde::de::Error>(&self, key: &str) -> Result<bool, E> {
        let found = matches!(self.wanted, Step::Key(wanted) if wanted == key);
        if found && self.fail {
            Err(E::custom(FOUND_MARKER))
        } else {
            Ok(found)
        }
    }
}

impl<'de> Visitor<'de> for SeekKey<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_bool<E: serde::de::Error>(self, key: bool) -> Result<bool, E> {
        self.compare(&key.to_string())
    }

    fn visit_i64<E: serde::de::Error>(self, key: i64) -> Result<bool, E> {
        self.compare(&key.to_string())
    }

    fn visit_u64<E: serde::de::Error>(self, key: u64) -> Result<bool, E> {
        self.compare(&key.to_string())
    }

    fn visit_f64<E: serde::de::Error>(self, key: f64) -> Result<bool, E> {
        self.compare(&key.to_string())
    }

    fn visit_str<E: serde::de::Error>(self, key: &str) -> Result<bool, E> {
        self.compare(key)
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<bool, E> {
        self.compare("null")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<bool, A::Error> {
        drain_seq(items)?;
        Ok(false)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<bool, A::Error> {
        while entries.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(false)
    }
}

/// Formats a value on one line for an error message. Of a mapping, only the keys are shown.
pub(crate) fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "no value".to_owned(),
        Value::Bool(b) => b.to_string(),
        Value::Number(n) => n.to_string(),
        Value::String(s) => format!("{s:?}"),
        Value::Sequence(items) => {
            let items: Vec<String> = items.iter().map(format_value).collect();
            format!("[{}]", items.join(", "))
        }
        Value::Mapping(entries) => {
            let keys: Vec<String> = entries.keys().map(format_key).collect();
            format!("a section with the keys {}", keys.join(", "))
        }
        Value::Tagged(tagged) => format!("{} {}", tagged.tag, format_value(&tagged.value)),
    }
}

/// Formats a value and all of its contents on one line. Null entries are omitted.
pub(crate) fn on_one_line(value: &Value) -> String {
    match value {
        Value::Sequence(items) => {
            let items: Vec<String> = items.iter().map(on_one_line).collect();
            format!("[{}]", items.join(", "))
        }
        Value::Mapping(entries) => {
            let set = entries.iter().filter(|(_, value)| !value.is_null());
            let entry = |(key, value)| format!("{}: {}", format_key(key), on_one_line(value));
            let entries: Vec<String> = set.map(entry).collect();
            format!("{{{}}}", entries.join(", "))
        }
        other => format_value(other),
    }
}

/// Formats a key in the form that `locate` compares.
pub(crate) fn format_key(key: &Value) -> String {
    match key {
        Value::String(s) => s.clone(),
        Value::Null => "null".to_owned(),
        other => format_value(other),
    }
}
