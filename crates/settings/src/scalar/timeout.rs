//! A timeout that can be disabled: `60s`, `off`.

use std::fmt;
use std::str::FromStr;

use super::{ScalarError, TimeSpan, is_off, serde_as_text};

/// An optional timeout.
///
/// Parsed from any form that `TimeSpan` accepts, or `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Timeout {
    /// No timeout.
    Off,
    /// Expires after this duration.
    After(TimeSpan),
}

impl Timeout {
    pub(crate) const EXPECTED: &'static str =
        "a duration such as 30s, 30m or 1h30m (a plain number means milliseconds), or off";

    /// Returns the timeout in milliseconds, or `None` if it is off.
    pub const fn as_ms(self) -> Option<u64> {
        match self {
            Self::Off => None,
            Self::After(span) => Some(span.as_ms()),
        }
    }
}

impl FromStr for Timeout {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        if is_off(text) {
            return Ok(Self::Off);
        }
        let span = text.parse().map_err(|error: ScalarError| ScalarError {
            expected: Self::EXPECTED,
            ..error
        })?;
        Ok(Self::After(span))
    }
}

impl fmt::Display for Timeout {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::After(span) => write!(f, "{span}"),
        }
    }
}

serde_as_text!(Timeout);
