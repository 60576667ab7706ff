//! Reports to the operator how RabbitMQ's configuration was used.

use std::fmt;

use super::protection::{IgnoredSetting, Protected};
use crate::blank_file::BlankFile;
use crate::error::ConfigOrigin;

/// One setting of a `rabbitmq.conf`. It prints as a sentence that says how the setting is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfLine {
    /// The file and line, or the environment variable, that has the setting.
    pub origin: ConfigOrigin,
    /// The line, from 1; 0 for a setting from the environment.
    pub line: usize,
    /// The key as it was written.
    pub name: String,
    /// How the setting is used.
    pub outcome: ConfOutcome,
}

/// How a setting of a `rabbitmq.conf` is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfOutcome {
    /// It is applied as this key.
    Applied(&'static str),
    /// It is irrelevant, for this reason.
    Irrelevant(&'static str),
    /// The key is unknown and is ignored.
    Unknown,
    /// It is not supported and is ignored, with this consequence.
    Unsupported(&'static str),
    /// It is not supported, and is for logins, TLS, listeners or definitions, so the broker does not
    /// start.
    Unprotected {
        /// The consequence.
        why: &'static str,
        /// What the setting protects.
        protects: Protected,
    },
}

/// Something in RabbitMQ's configuration that the broker does not follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Whether the broker must not start.
    pub is_error: bool,
    /// The position, the cause and the consequence.
    pub text: String,
}

impl ConfLine {
    /// Returns the finding for an unsupported setting; `None` if it is applied or irrelevant.
    pub fn finding(&self) -> Option<Finding> {
        let is_error = match self.outcome {
            ConfOutcome::Applied(_) | ConfOutcome::Irrelevant(_) => return None,
            ConfOutcome::Unknown | ConfOutcome::Unsupported(_) => false,
            ConfOutcome::Unprotected { .. } => true,
        };
        let text = self.to_string();
        Some(Finding { is_error, text })
    }
}

impl fmt::Display for ConfLine {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match &self.origin {
            ConfigOrigin::File { path, .. } => write!(f, "{}:{}", path.display(), self.line)?,
            other => write!(f, "{other}")?,
        }
        write!(f, ": {} ", self.name)?;
        match self.outcome {
            ConfOutcome::Applied(key) => write!(f, "maps to {key}"),
            ConfOutcome::Irrelevant(why) => write!(f, "is ignored: {why}"),
            ConfOutcome::Unknown => f.write_str("is NOT SUPPORTED and is ignored: unknown key"),
            ConfOutcome::Unsupported(why) => write!(f, "is NOT SUPPORTED and is ignored: {why}"),
            ConfOutcome::Unprotected { why, .. } => write!(
                f,
                "is NOT SUPPORTED and cannot be ignored: {why}; remove the setting to accept this"
            ),
        }
    }
}

/// What was found outside the lines of `rabbitmq.conf`.
#[derive(Default)]
pub(super) struct ConfReport {
    pub(super) findings: Vec<Finding>,
    pub(super) blank_files: Vec<BlankFile>,
    pub(super) ignored: Vec<IgnoredSetting>,
}

impl ConfReport {
    pub(super) fn warn(&mut self, origin: &ConfigOrigin, text: &str) {
        self.findings.push(Finding {
            is_error: false,
            text: format!("{origin}: {text}"),
        });
    }
}
