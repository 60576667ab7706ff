//! Describes the values that policy keys and queue arguments accept, for forms and documentation.
//!
//! `policy::policy_key_shapes` and `arguments::queue_argument_shapes` derive the descriptions from
//! the tables that validate those settings.

use crate::settings::{QueueKind, RETRY_MULTIPLIER_MAX};

/// The words that any setting takes, without the retired synonyms that some still accept.
const KEYWORDS: &[&str] = &[
    "drop-head",
    "reject-publish",
    "reject-publish-dlx",
    "flow-control",
    "flow-to-disk",
    "at-most-once",
    "at-least-once",
    "returns",
    "failures",
    "close",
    "cancel",
    "return",
    "disabled",
    "all",
    "failed",
    "returned",
    "client-local",
    "balanced",
    "default",
    "lazy",
    "first",
    "last",
    "message_id",
    "routing_key",
    "correlation_id",
    "user_id",
    "app_id",
];

/// A policy key or a queue argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingShape {
    /// The key, or the argument with its prefix.
    pub name: &'static str,
    /// The values that it accepts.
    pub values: ValueShape,
    /// The queue types that support it.
    pub queue_kinds: Vec<QueueKind>,
}

/// The values that a setting accepts. Ranges are inclusive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueShape {
    /// An integer between a minimum and a maximum, either of which may be absent.
    Integer(Option<i64>, Option<i64>),
    /// A number between a minimum and a maximum, with or without a fraction.
    Number(i64, i64),
    /// A boolean.
    Bool,
    /// A string.
    Text,
    /// One of these strings.
    Choice(Vec<&'static str>),
}

impl ValueShape {
    /// Returns the shape of a retry multiplier.
    pub(crate) fn multiplier() -> Self {
        Self::Number(1, RETRY_MULTIPLIER_MAX.into())
    }

    /// Returns the shape of a string that `accepts` validates.
    pub(crate) fn keyword(accepts: impl Fn(&str) -> bool) -> Self {
        let words = KEYWORDS.iter().copied().filter(|word| accepts(word));
        match words.collect::<Vec<_>>() {
            words if words.is_empty() => Self::Text,
            words => Self::Choice(words),
        }
    }
}
