//! A memory threshold: a fraction of the available memory, or an absolute size.

use std::fmt;
use std::str::FromStr;

use super::{ByteSize, ScalarError, serde_as_text};

/// How much memory may be in use before publishers are blocked.
///
/// Parsed from a fraction from 0 to 1 (`0.6`; 0 blocks all publishers, as in RabbitMQ) or a size
/// with a unit (`2GiB`). A plain number above 1 is rejected as ambiguous.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Watermark {
    /// A fraction from 0.0 to 1.0 of the memory that the process may use: the cgroup limit if there
    /// is one, otherwise the machine's memory.
    Relative(f64),
    /// An absolute size.
    Absolute(ByteSize),
}

impl Watermark {
    pub(crate) const EXPECTED: &'static str =
        "a fraction of memory from 0 to 1 such as 0.6, or a size with a unit such as 2GiB";

    /// Returns the threshold in bytes for a process that may use `total_bytes`.
    pub fn bytes_of(self, total_bytes: u64) -> u64 {
        match self {
            Self::Relative(share) => (total_bytes as f64 * share) as u64,
            Self::Absolute(size) => size.as_bytes(),
        }
    }
}

impl FromStr for Watermark {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        let invalid = || ScalarError::new(text, Self::EXPECTED);
        if text.ends_with(|c: char| c.is_ascii_alphabetic()) {
            return text
                .parse()
                .map(Self::Absolute)
                .map_err(|e: ScalarError| match e.hint {
                    Some(hint) => invalid().hint(hint),
                    None => invalid(),
                });
        }
        if let Some(percent) = text.strip_suffix('%').and_then(|p| p.parse::<f64>().ok()) {
            return Err(invalid().hint(format!("write it as the fraction {}", percent / 100.0)));
        }
        match text.parse::<f64>() {
            Ok(share) if (0.0..=1.0).contains(&share) => Ok(Self::Relative(share)),
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for Watermark {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Relative(share) => write!(f, "{share}"),
            // Without a unit, the size would be parsed as a fraction.
            Self::Absolute(size) if size.to_string().ends_with(|c: char| c.is_ascii_digit()) => {
                write!(f, "{size}B")
            }
            Self::Absolute(size) => write!(f, "{size}"),
        }
    }
}

serde_as_text!(Watermark);
