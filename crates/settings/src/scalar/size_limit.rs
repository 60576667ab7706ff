//! A limit on a size that can be disabled: `10GiB`, `off`.

use std::fmt;
use std::str::FromStr;

use super::{ByteSize, ScalarError, is_off, serde_as_text};

/// An optional limit on a number of bytes.
///
/// Parsed from any form that `ByteSize` accepts, or `off`. 0 is rejected, because it could mean
/// either no limit or no messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SizeLimit {
    /// No limit.
    Off,
    /// At most this size.
    AtMost(ByteSize),
}

impl SizeLimit {
    pub(crate) const EXPECTED: &'static str = "a size above 0, such as 500MB or 10GiB, or off";

    /// Returns the limit in bytes, or `None` if it is off.
    pub const fn as_bytes(self) -> Option<u64> {
        match self {
            Self::Off => None,
            Self::AtMost(size) => Some(size.as_bytes()),
        }
    }
}

impl FromStr for SizeLimit {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        if is_off(text) {
            return Ok(Self::Off);
        }
        let size: ByteSize = text.parse().map_err(|error: ScalarError| ScalarError {
            expected: Self::EXPECTED,
            ..error
        })?;
        match size.as_bytes() {
            0 => Err(ScalarError::new(text, Self::EXPECTED).hint("use off for no limit")),
            _ => Ok(Self::AtMost(size)),
        }
    }
}

impl fmt::Display for SizeLimit {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::AtMost(size) => write!(f, "{size}"),
        }
    }
}

serde_as_text!(SizeLimit);
