//! Configuration errors, as structured data and as messages for operators.
//!
//! A message names the origin (file, line and column, environment variable or option), the key's
//! full path, what was found, what is expected, and what to do next.

use std::fmt;
use std::path::{Path, PathBuf};

/// All errors of one load, in the order in which the layers are read. Never empty.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub struct SettingsError {
    /// The individual errors.
    pub errors: Vec<Diagnostic>,
}

impl SettingsError {
    /// Returns the error for a file that cannot be read. `why` is the operating system's message.
    pub fn unreadable(path: &Path, why: String) -> Self {
        Self::in_file(path, None, Problem::Unreadable { why })
    }

    /// Returns the error for a file that is not at fault itself. `why` names the next step.
    pub fn not_loaded(path: &Path, why: String) -> Self {
        Self::in_file(path, None, Problem::NotLoaded { why })
    }

    /// Returns a single error at a position in a file.
    pub fn at(path: &Path, position: TextPosition, problem: Problem) -> Self {
        Self::in_file(path, Some(position), problem)
    }

    fn in_file(path: &Path, position: Option<TextPosition>, problem: Problem) -> Self {
        Self {
            errors: vec![Diagnostic {
                origin: ConfigOrigin::File {
                    path: path.to_owned(),
                    position,
                },
                key: None,
                problem,
            }],
        }
    }
}

impl fmt::Display for SettingsError {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        for (nth, error) in self.errors.iter().enumerate() {
            let separator = if nth == 0 { "" } else { "\n" };
            write!(f, "{separator}{error}")?;
        }
        Ok(())
    }
}

/// A single configuration error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnostic {
    /// Where the invalid input was written.
    pub origin: ConfigOrigin,
    /// The key's full path, such as `limits.heartbeat`; `None` if the error concerns the whole
    /// layer.
    pub key: Option<String>,
    /// What is wrong.
    pub problem: Problem,
}

/// Where a value was written.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ConfigOrigin {
    /// The built-in defaults.
    Default,
    /// The defaults that `compatibility.rabbitmq` selects.
    Compatibility,
    /// A file.
    File {
        /// The file's path, as the operator gave it.
        path: PathBuf,
        /// The position in the file; `None` if the error concerns the whole file.
        position: Option<TextPosition>,
    },
    /// An environment variable.
    Variable(String),
    /// A command-line option, with the key that it sets, such as `--set limits.heartbeat`.
    Option(String),
}

/// A position in a text. Lines and columns count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TextPosition {
    /// The line.
    pub line: usize,
    /// The column, in characters.
    pub column: usize,
}

/// The kinds of configuration error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The file or directory could not be read.
    Unreadable {
        /// The operating system's message.
        why: String,
    },
    /// The node could not load the file, for example for lack of memory.
    NotLoaded {
        /// What happened, and what to do.
        why: String,
    },
    /// The file, or one of its lines, is not in the expected format.
    Malformed {
        /// What is wrong, and what to do.
        why: String,
    },
    /// The file exceeds the size limit.
    TooLarge {
        /// The largest size that is read, in bytes.
        max_bytes: u64,
    },
    /// The text is not valid YAML, or has more than one document.
    Syntax {
        /// The parser's message.
        why: String,
        /// What to change, if that can be inferred from the text.
        hint: Option<String>,
    },
    /// There is no such key.
    UnknownKey {
        /// The full path of the most similar existing key.
        nearest: Option<String>,
        /// All valid keys of the section in which the unknown key was written.
        siblings: Vec<String>,
    },
    /// The key appears twice in one file.
    DuplicateKey,
    /// The key is written as a dotted path instead of as nested sections.
    FlatKey {
        /// The correct, nested form, on one line.
        nested: String,
    },
    /// A section was given a value.
    NotASection {
        /// The value, as written.
        found: String,
        /// The section's keys.
        keys: Vec<String>,
    },
    /// The value has the wrong type or format.
    BadValue {
        /// The value, as written. Secrets are hidden.
        found: String,
        /// A description of the valid values.
        expected: String,
        /// What to write instead, if that can be inferred from the value.
        hint: Option<String>,
    },
    /// The value has a YAML tag (`!tag value`).
    Tagged {
        /// The tag, with its exclamation mark.
        tag: String,
    },
    /// The value has the right type, but is out of range or conflicts with another key.
    OutOfRange {
        /// The effective value after all layers are merged. Secrets are hidden.
        found: String,
        /// The rule and what to do.
        rule: String,
    },
    /// The value breaks a rule of the broker.
    Refused {
        /// The rule, and what to do.
        why: String,
    },
    /// `--set` without `KEY=VALUE`.
    NoAssignment,
    /// Layers that are each valid could not be merged. This is a bug.
    MergeFailed {
        /// The message of the `config` crate.
        why: String,
    },
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}: ", self.origin)?;
        match &self.key {
            Some(key) => self.problem.describe(f, &format!("`{key}`")),
            None => self.problem.describe(f, "the top level"),
        }
    }
}

impl fmt::Display for ConfigOrigin {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Default => f.write_str("built-in default"),
            Self::Compatibility => f.write_str("compatibility.rabbitmq"),
            Self::File {
                path,
                position: None,
            } => write!(f, "{}", path.display()),
            Self::File {
                path,
                position: Some(TextPosition { line, column }),
            } => {
                write!(f, "{}:{line}:{column}", path.display())
            }
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::Option(option) => write!(f, "option {option}"),
        }
    }
}

impl Problem {
    fn describe(&self, f: &mut fmt::Formatter, key: &str) -> fmt::Result {
        match self {
            Self::Unreadable { why } => {
                write!(
                    f,
                    "cannot be read: {why}; check the path and its permissions"
                )
            }
            Self::NotLoaded { why } => write!(f, "was not loaded: {why}"),
            Self::Malformed { why } => f.write_str(why),
            Self::TooLarge { max_bytes } => {
                write!(
                    f,
                    "the file is larger than the limit of {max_bytes} bytes; check that it is a \
                     configuration file"
                )
            }
            Self::Syntax { why, hint } => write!(f, "not valid YAML: {why}{}", hint_suffix(hint)),
            Self::UnknownKey { nearest, siblings } => {
                describe_unknown_key(f, key, nearest, siblings)
            }
            Self::FlatKey { nested } => {
                write!(
                    f,
                    "{key} is written with dots; nest it in its section: `{nested}`"
                )
            }
            Self::DuplicateKey => write!(f, "{key} appears twice; keep one of them"),
            Self::NotASection { found, keys } => {
                let keys = keys.join(", ");
                write!(
                    f,
                    "{key} is a section, but found {found}; set its keys instead: {keys}"
                )
            }
            Self::BadValue {
                found,
                expected,
                hint,
            } => {
                write!(
                    f,
                    "{key}: found {found}, expected {expected}{}",
                    hint_suffix(hint)
                )
            }
            Self::Tagged { tag } => {
                write!(
                    f,
                    "{key} has the tag {tag}, but YAML tags are not supported; remove it"
                )
            }
            Self::OutOfRange { found, rule } => write!(f, "{key} is {found}; {rule}"),
            Self::MergeFailed { why } => {
                write!(
                    f,
                    "failed to merge the configuration sources: {why}; this is a bug, please \
                     report it"
                )
            }
            Self::Refused { why } => write!(f, "{key}: {why}"),
            Self::NoAssignment => write!(f, "expected KEY=VALUE, as in limits.heartbeat=30s"),
        }
    }
}

fn hint_suffix(hint: &Option<String>) -> String {
    hint.as_ref()
        .map(|hint| format!("; {hint}"))
        .unwrap_or_default()
}

fn describe_unknown_key(
    f: &mut fmt::Formatter,
    key: &str,
    nearest: &Option<String>,
    siblings: &[String],
) -> fmt::Result {
    write!(f, "unknown key {key}; ")?;
    match nearest {
        Some(nearest) => write!(f, "did you mean `{nearest}`?"),
        None => write!(f, "valid keys are {}", siblings.join(", ")),
    }
}
