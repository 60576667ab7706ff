//! An optional limit on a count: `20`, `unlimited`.

use std::fmt;
use std::str::FromStr;

use super::{ScalarError, serde_as_text};

/// An upper limit on a count.
///
/// Parsed from a whole number from 0 to 4294967295, or `unlimited`. A negative number also means
/// `unlimited`, as in RabbitMQ's limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CountLimit {
    /// No limit.
    Unlimited,
    /// At most this many.
    AtMost(u32),
}

impl CountLimit {
    pub(crate) const EXPECTED: &'static str = "a whole number from 0 to 4294967295, or unlimited";

    /// Returns the limit, or `None` if there is none.
    pub const fn limit(self) -> Option<u32> {
        match self {
            Self::Unlimited => None,
            Self::AtMost(limit) => Some(limit),
        }
    }
}

impl FromStr for CountLimit {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        if text == "unlimited" {
            return Ok(Self::Unlimited);
        }
        let invalid = || ScalarError::new(text, Self::EXPECTED);
        let number: i64 = text.parse().map_err(|_| match text {
            "infinity" | "none" | "off" => invalid().hint("use unlimited"),
            _ => invalid(),
        })?;
        if number < 0 {
            return Ok(Self::Unlimited);
        }
        u32::try_from(number)
            .map(Self::AtMost)
            .map_err(|_| invalid())
    }
}

impl fmt::Display for CountLimit {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Unlimited => f.write_str("unlimited"),
            Self::AtMost(limit) => write!(f, "{limit}"),
        }
    }
}

serde_as_text!(CountLimit);
