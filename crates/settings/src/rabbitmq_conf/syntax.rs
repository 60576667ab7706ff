//! The grammar of `rabbitmq.conf`: settings, includes, comments and quoted values.
// rabbitmq: cuttlefish

use std::collections::HashSet;
use std::path::Path;

use crate::error::{ConfigOrigin, Diagnostic, Problem};

/// One parsed line, or several lines if a quoted value spans them.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Statement {
    Setting { name: String, value: String },
    Include(String),
    Invalid,
}

/// A setting with its origin. Not `Debug`, because the value may be a password.
pub(super) struct ConfEntry {
    /// The key as it was written.
    pub(super) name: String,
    /// The parts of the key, without escapes.
    pub(super) segments: Vec<String>,
    pub(super) value: String,
    pub(super) origin: ConfigOrigin,
    /// Whether a later entry has the same key.
    pub(super) is_overridden: bool,
}

impl ConfEntry {
    pub(super) fn new(name: String, value: String, origin: ConfigOrigin) -> Self {
        let escaped = name.replace("\\.", "\0");
        let segments = escaped.split('.').map(|segment| segment.replace('\0', "."));
        Self {
            segments: segments.collect(),
            name,
            value,
            origin,
            is_overridden: false,
        }
    }

    /// Returns the directory of the entry's file.
    pub(super) fn directory(&self) -> &Path {
        match &self.origin {
            ConfigOrigin::File { path, .. } => path.parent().unwrap_or(Path::new("")),
            _ => Path::new(""),
        }
    }

    /// Returns an error that names the entry's key and origin.
    pub(super) fn error(&self, problem: Problem) -> Diagnostic {
        Diagnostic {
            origin: self.origin.clone(),
            key: Some(self.name.clone()),
            problem,
        }
    }
}

/// Returns whether a key matches a pattern, in which `*` is one part or the rest of one, and a final
/// `**` one or more parts.
pub(super) fn key_matches(pattern: &str, segments: &[String]) -> bool {
    let mut segments = segments.iter();
    for wanted in pattern.split('.') {
        match (segments.next(), wanted.strip_suffix('*')) {
            (Some(_), _) if wanted == "**" => return true,
            (Some(segment), Some(start)) if segment.starts_with(start) => {}
            (Some(segment), None) if wanted == segment.as_str() => {}
            _ => return false,
        }
    }
    segments.next().is_none()
}

/// Marks all but the last of the entries that have the same key.
pub(super) fn mark_overridden(entries: &mut [ConfEntry]) {
    let mut seen = HashSet::new();
    for entry in entries.iter_mut().rev() {
        entry.is_overridden = !seen.insert(entry.name.clone());
    }
}

/// Returns the statements of a file, each with its line number.
pub(super) fn statements(text: &str) -> Vec<(usize, Statement)> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut found = Vec::new();
    let (mut rest, mut line) = (text.as_str(), 1);
    while !rest.is_empty() {
        let (statement, after) = first_statement(rest);
        found.extend(statement.map(|statement| (line, statement)));
        line += rest[..rest.len() - after.len()].matches('\n').count();
        rest = after;
    }
    found
}

/// Returns the statement on the first line, if it has one, and the text after it.
fn first_statement(text: &str) -> (Option<Statement>, &str) {
    let (line, after) = first_line(text);
    let code = without_comment(line);
    if code.is_empty() {
        return (None, after);
    }
    let Some((name, plain)) = code.split_once('=') else {
        let statement = match code.split_once([' ', '\t']) {
            Some(("include", pattern)) => Statement::Include(pattern.trim().to_owned()),
            _ => Statement::Invalid,
        };
        return (Some(statement), after);
    };
    let name = name.trim();
    if name.is_empty() || name.contains(char::is_whitespace) {
        return (Some(Statement::Invalid), after);
    }
    let setting = |value: &str| Statement::Setting {
        name: name.to_owned(),
        value: value.to_owned(),
    };
    // Single quotes protect `#` and line breaks. Double quotes are part of the value.
    let quoted = text
        .split_once('=')
        .and_then(|(_, value)| value.trim_start_matches([' ', '\t']).strip_prefix('\''))
        .and_then(|value| value.split_once('\''));
    if let Some((value, behind)) = quoted {
        let (tail, after_value) = first_line(behind);
        if without_comment(tail).is_empty() {
            return (Some(setting(value)), after_value);
        }
        if !value.contains('\n') {
            return (Some(Statement::Invalid), after);
        }
    }
    (Some(setting(plain.trim())), after)
}

fn first_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn without_comment(line: &str) -> &str {
    line.split_once('#').map_or(line, |(code, _)| code).trim()
}
