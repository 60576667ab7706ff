//! Turns entries into values of this broker's keys, and records how each entry was used.
//!
//! [`Translation::new`] applies the rule of each key. Keys that only mean something together are
//! then combined by the modules `listeners`, `tls` and `access`.

use std::collections::BTreeMap;
use std::path::Path;

use broker_core::secrets::{HIDDEN, is_secret_setting, without_secrets};
use serde_yaml::Value;

use super::last_value;
use super::report::{ConfLine, ConfOutcome};
use super::rules::{self, Rule};
use super::syntax::{ConfEntry, key_matches};
use super::values;
use crate::error::{ConfigOrigin, Diagnostic, Problem};
use crate::key_path::KeyPath;
use crate::keys::Keys;
use crate::layer::{self, Layer, LayerSource};

const OVERRIDDEN: ConfOutcome = ConfOutcome::Irrelevant("another setting takes precedence");

/// Pairs of keys for the same setting, where the first wins regardless of their order.
const PRECEDENCE: [(&str, &str); 4] = [
    (
        "vm_memory_high_watermark.absolute",
        "vm_memory_high_watermark.relative",
    ),
    ("disk_free_limit.absolute", "disk_free_limit.relative"),
    ("connection_max", "ranch_connection_max"),
    ("log.console.level", "log.default.level"),
];

/// The state of the translation. Entries are referred to by their index.
pub(super) struct Translation<'a> {
    pub(super) entries: &'a [ConfEntry],
    /// The layers that override `rabbitmq.conf`.
    later: &'a [Layer],
    pub(super) outcomes: Vec<ConfOutcome>,
    /// Whether relative paths will be resolved against the directory of a `broker.yaml`.
    has_config_file: bool,
    values: BTreeMap<&'static str, (usize, Value)>,
    required: Vec<(&'static str, Diagnostic)>,
    errors: Vec<Diagnostic>,
}

impl<'a> Translation<'a> {
    pub(super) fn new(entries: &'a [ConfEntry], later: &'a [Layer], has_config_file: bool) -> Self {
        let mut translation = Self {
            entries,
            later,
            outcomes: vec![OVERRIDDEN; entries.len()],
            has_config_file,
            values: BTreeMap::new(),
            required: Vec::new(),
            errors: Vec::new(),
        };
        for (index, entry) in entries.iter().enumerate() {
            let is_superseded = PRECEDENCE
                .iter()
                .any(|(winner, loser)| *loser == entry.name && translation.find(winner).is_some());
            if !entry.is_overridden && !is_superseded {
                let outcome = translation.apply_rule(index);
                translation.outcomes[index] = outcome;
            }
        }
        translation
    }

    fn apply_rule(&mut self, index: usize) -> ConfOutcome {
        let entries = self.entries;
        let entry = &entries[index];
        match rules::rule_for(&entry.segments) {
            None => ConfOutcome::Unknown,
            Some(Rule::Value(key, convert)) => {
                if let Some(value) = self.checked(index, convert(&entry.value)) {
                    self.set(index, key, value);
                }
                ConfOutcome::Applied(key)
            }
            Some(Rule::Path(key)) => {
                self.set(index, key, self.path(index));
                ConfOutcome::Applied(key)
            }
            Some(Rule::Combined(key, _)) => ConfOutcome::Applied(key),
            Some(Rule::Irrelevant(why)) => ConfOutcome::Irrelevant(why),
            Some(Rule::Unsupported(harmless, _) | Rule::Unprotected(harmless, ..))
                if harmless
                    .split_whitespace()
                    .any(|value| value.eq_ignore_ascii_case(&entry.value)) =>
            {
                ConfOutcome::Irrelevant("the broker always behaves this way")
            }
            Some(Rule::Unsupported(_, why)) => ConfOutcome::Unsupported(why),
            Some(Rule::Unprotected(_, protects, why)) => ConfOutcome::Unprotected { why, protects },
        }
    }

    /// Returns the entries that match a pattern, ordered by the number that ends their key.
    pub(super) fn find_all(&self, pattern: &str) -> Vec<usize> {
        let applies =
            |entry: &ConfEntry| !entry.is_overridden && key_matches(pattern, &entry.segments);
        let mut found: Vec<usize> = (0..self.entries.len())
            .filter(|index| applies(&self.entries[*index]))
            .collect();
        found.sort_by_key(|index| self.last_segment(*index).parse::<u32>().ok());
        found
    }

    pub(super) fn find(&self, pattern: &str) -> Option<usize> {
        self.find_all(pattern).pop()
    }

    pub(super) fn value(&self, index: usize) -> &'a str {
        let entries = self.entries;
        &entries[index].value
    }

    pub(super) fn last_segment(&self, index: usize) -> &'a str {
        let entries = self.entries;
        entries[index].segments.last().map_or("", String::as_str)
    }

    /// Returns the entry's value as a boolean. Any other value is reported.
    pub(super) fn is_true(&mut self, index: usize) -> bool {
        self.checked(index, values::is_true(self.value(index))) == Some(true)
    }

    /// Returns the entry with this key, whose only valid value is `none`.
    pub(super) fn find_none(&mut self, name: &str) -> Option<usize> {
        let index = self.find(name)?;
        let is_none = self.value(index) == "none";
        self.checked(index, is_none.then_some(index).ok_or("none"))
    }

    /// Returns the entry's value as a path. A relative one is looked for in the working directory,
    /// as RabbitMQ does, and then beside the entry's file.
    pub(super) fn path(&self, index: usize) -> Value {
        let written = Path::new(self.value(index));
        if written.is_absolute() || (written.exists() && !self.has_config_file) {
            return self.value(index).into();
        }
        let candidates = [
            written.to_owned(),
            self.entries[index].directory().join(written),
        ];
        let found = candidates.into_iter().find(|path| path.exists());
        match found.and_then(|path| std::path::absolute(path).ok()) {
            Some(path) => path.display().to_string().into(),
            None => self.value(index).into(),
        }
    }

    /// Returns the value of `result`, or reports that the entry is not what was expected.
    pub(super) fn checked<T>(&mut self, index: usize, result: Result<T, &str>) -> Option<T> {
        let expected = match result {
            Ok(value) => return Some(value),
            Err(expected) => expected.to_owned(),
        };
        let found = if is_secret_setting(self.last_segment(index)) {
            HIDDEN.to_owned()
        } else {
            format!("{:?}", without_secrets(self.value(index)))
        };
        self.errors
            .push(self.entries[index].error(Problem::BadValue {
                found,
                expected,
                hint: None,
            }));
        None
    }

    /// Sets a key on behalf of an entry.
    pub(super) fn set(&mut self, index: usize, key: &'static str, value: Value) {
        if let Some((earlier, _)) = self.values.insert(key, (index, value)) {
            self.outcomes[earlier] = OVERRIDDEN;
        }
    }

    /// Returns the entry that has set a key.
    pub(super) fn setter(&self, key: &str) -> Option<usize> {
        self.values.get(key).map(|(index, _)| *index)
    }

    /// Returns the value that a key has so far, unless that is its default.
    pub(super) fn effective(&self, key: &str) -> Option<&Value> {
        let later = last_value(self.later, key).map(|(value, _)| value);
        later.or_else(|| self.values.get(key).map(|(_, value)| value))
    }

    /// Returns the value of a key in each source. The entries of maps are merged from all of them.
    pub(super) fn in_all_sources(&self, key: &str) -> Vec<&Value> {
        let path = KeyPath::dotted(key);
        let own = self.values.get(key).map(|(_, value)| value);
        let later = self
            .later
            .iter()
            .filter_map(|layer| path.value(&layer.tree));
        own.into_iter().chain(later).collect()
    }

    /// Marks entries that have no effect because of another one.
    pub(super) fn supersede(&mut self, indexes: impl IntoIterator<Item = usize>) {
        for index in indexes {
            self.outcomes[index] = OVERRIDDEN;
        }
    }

    /// Records that the entry needs `key`, which `rabbitmq.conf` calls `name`.
    pub(super) fn require(&mut self, index: usize, key: &'static str, name: &str) {
        let why = format!("this needs {name}, which is not set; set it to a PEM file");
        let error = self.entries[index].error(Problem::Refused { why });
        self.required.push((key, error));
    }

    pub(super) fn is_set_later(&self, key: &str) -> bool {
        let is_set = |value: &Value| value.as_sequence().is_none_or(|items| !items.is_empty());
        last_value(self.later, key).is_some_and(|(value, _)| is_set(value))
    }

    /// Returns the layers, the outcome of each entry, and the keys that entries depend on.
    pub(super) fn finish(
        self,
        keys: &Keys,
        errors: &mut Vec<Diagnostic>,
    ) -> (Vec<Layer>, Vec<ConfLine>, Vec<(&'static str, Diagnostic)>) {
        errors.extend(self.errors);
        let mut layers = Vec::new();
        for (key, (index, value)) in self.values {
            let source = LayerSource::RabbitMq {
                origin: self.entries[index].origin.clone(),
                name: self.entries[index].name.clone(),
            };
            layers.push(match value {
                Value::String(text) => layer::from_text(keys, source, key, &text, errors),
                value => layer::from_value(keys, source, key, value, errors),
            });
        }
        let mut lines = Vec::new();
        for (entry, understood) in self.entries.iter().zip(self.outcomes) {
            let line = match &entry.origin {
                ConfigOrigin::File { position, .. } => position.map_or(0, |position| position.line),
                _ => 0,
            };
            lines.push(ConfLine {
                origin: entry.origin.clone(),
                line,
                name: entry.name.clone(),
                outcome: understood,
            });
        }
        (layers, lines, self.required)
    }
}
