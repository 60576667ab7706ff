//! The errors in the keys of a shovel or a federation upstream.
//!
//! `bridge` finds them. `Display` gives RabbitMQ's texts, on which clients of the HTTP API match,
//! and `settings` words them for the authors of YAML files.

use std::fmt;

use crate::policy_value::PolicyValue;

/// The longest line of an error.
pub const ERROR_BYTES_MAX: usize = 1_024;

/// What the value of a key must be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// Any text.
    Text,
    /// Any number.
    Number,
    /// True or false.
    Boolean,
    /// A description that completes "KEY should be".
    Other(String),
}

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Text => "binary",
            Self::Number => "a number",
            Self::Boolean => "boolean",
            Self::Other(description) => description,
        })
    }
}

/// One error of a parameter. It must not contain a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParameterError {
    /// A value has the wrong type or is out of range.
    #[error("{key} should be {expected}, actually was {found}")]
    WrongValue {
        /// The key.
        key: String,
        /// What its value must be.
        expected: Expected,
        /// The value in Erlang's notation.
        found: String,
    },
    /// The unknown entries in Erlang's notation, and where they are.
    #[error("Unrecognised terms {0}")]
    UnknownKeys(String),
    /// Any other error.
    #[error("{0}")]
    Other(String),
}

impl ParameterError {
    /// Creates a [`Self::WrongValue`].
    pub fn wrong_value(key: &str, expected: Expected, found: &PolicyValue) -> Self {
        Self::WrongValue {
            key: key.to_owned(),
            expected,
            found: found.to_string(),
        }
    }

    /// Cuts the end, which quotes the input, so that the text fits [`ERROR_BYTES_MAX`].
    #[must_use]
    pub fn truncated(mut self) -> Self {
        let text = self.to_string();
        let excess = text.len().saturating_sub(ERROR_BYTES_MAX);
        let (Self::WrongValue { found: end, .. } | Self::UnknownKeys(end) | Self::Other(end)) =
            &mut self;
        end.truncate(end.floor_char_boundary(end.len().saturating_sub(excess)));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_errors_are_cut_at_a_character_boundary() {
        let long = "€".repeat(ERROR_BYTES_MAX);
        for error in [
            ParameterError::wrong_value("count", Expected::Number, &PolicyValue::text(&long)),
            ParameterError::UnknownKeys(long.clone()),
            ParameterError::Other(long),
        ] {
            let mut text = error.to_string();
            text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
            assert_eq!(error.truncated().to_string(), text);
        }
    }
}
