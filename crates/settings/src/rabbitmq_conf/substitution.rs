//! Replaces `$(NAME)` in values by another key's value or an environment variable, and
//! `$(<FILE)` by the contents of a file.

use std::ffi::OsString;

use super::syntax::ConfEntry;
use crate::error::{Diagnostic, Problem};
use crate::load::read_text;

/// Substitutions in one value, nested ones included. This also ends circular references.
const SUBSTITUTIONS_MAX: usize = 64;

/// Size of a value after substitution.
const VALUE_BYTES_MAX: usize = 64 << 10;

/// Expands every entry that applies. One that cannot be expanded is reported and removed.
pub(super) fn expand(
    entries: &mut Vec<ConfEntry>,
    variables: &[(OsString, OsString)],
    errors: &mut Vec<Diagnostic>,
) {
    let mut values = Vec::new();
    for entry in entries.iter() {
        let mut expansion = Expansion {
            entries: entries.as_slice(),
            variables,
            remaining: SUBSTITUTIONS_MAX,
        };
        let value = if entry.is_overridden {
            Ok(String::new())
        } else {
            expansion.value_of(entry)
        };
        values.push(value);
    }
    for (entry, value) in std::mem::take(entries).into_iter().zip(values) {
        match value {
            Ok(value) => entries.push(ConfEntry { value, ..entry }),
            Err(why) => errors.push(entry.error(Problem::Refused { why })),
        }
    }
}

struct Expansion<'a> {
    entries: &'a [ConfEntry],
    variables: &'a [(OsString, OsString)],
    remaining: usize,
}

impl Expansion<'_> {
    fn value_of(&mut self, entry: &ConfEntry) -> Result<String, String> {
        let mut value = String::new();
        let mut rest = entry.value.as_str();
        while let Some((before, reference)) = rest.split_once("$(")
            && let Some((name, after)) = reference.split_once(')')
        {
            value.push_str(before);
            value.push_str(&self.resolve(entry, name.trim())?);
            rest = after;
        }
        value.push_str(rest);
        if value.len() > VALUE_BYTES_MAX {
            return Err(format!(
                "the value is longer than the limit of {VALUE_BYTES_MAX} bytes; shorten it"
            ));
        }
        Ok(value)
    }

    fn resolve(&mut self, entry: &ConfEntry, name: &str) -> Result<String, String> {
        self.remaining = self.remaining.checked_sub(1).ok_or_else(|| {
            format!(
                "the value needs more than {SUBSTITUTIONS_MAX} substitutions; check for keys that \
                 refer to each other"
            )
        })?;
        if let Some(file) = name.strip_prefix('<') {
            let mut errors = Vec::new();
            let text = read_text(&entry.directory().join(file.trim()), &mut errors);
            return text
                .map(|text| text.trim_end_matches(['\r', '\n']).to_owned())
                .ok_or_else(|| errors.iter().map(ToString::to_string).collect());
        }
        let entries = self.entries;
        if let Some(other) = entries.iter().rfind(|other| other.name == name) {
            return self.value_of(other);
        }
        let variable = self.variables.iter().find(|(found, _)| found == name);
        match variable.map(|(_, value)| value.to_str()) {
            Some(Some(value)) => Ok(value.to_owned()),
            Some(None) => Err(format!(
                "the environment variable {name} is not valid UTF-8; correct its value"
            )),
            None => Err(format!(
                "the environment variable {name} is not set; set it, or write the value itself"
            )),
        }
    }
}
