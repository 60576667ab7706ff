//! A number of bytes with an optional unit: `64MiB`, `100MB`, `1.5GiB`, `4096`.
//!
//! `bytesize` computes the value. The unit is checked here, because it would read `100Mb` as bytes.

use std::fmt;
use std::str::FromStr;

use super::{ScalarError, serde_as_text};

/// A number of bytes.
///
/// Parsed from digits with an optional fraction, followed by `B`, `kB`, `MB`, `GB`, `TB` (powers of
/// 1000) or `KiB`, `MiB`, `GiB`, `TiB` (powers of 1024). A number without a unit means bytes. `K`,
/// `M` and `G` alone are rejected, because they could mean powers of either 1000 or 1024.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(u64);

/// Units from the largest down, binary before decimal where both would fit.
const UNITS: [(&str, u64); 8] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1_000),
];

impl ByteSize {
    pub(crate) const EXPECTED: &'static str =
        "a size: a whole number of bytes, or a number with a unit such as 64MiB or 100MB";

    /// Creates a size from a number of bytes.
    pub const fn bytes(bytes: u64) -> Self {
        Self(bytes)
    }

    /// Creates a size from a number of mebibytes.
    pub const fn mib(mib: u64) -> Self {
        Self(mib << 20)
    }

    /// Returns the number of bytes.
    pub const fn as_bytes(self) -> u64 {
        self.0
    }
}

impl FromStr for ByteSize {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        let invalid = || ScalarError::new(text, Self::EXPECTED);
        let split = text
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(text.len());
        let (number, unit) = text.split_at(split);
        let bytes: Option<u64> = match unit.trim_start() {
            "" | "B" => number.parse().ok(),
            _ if number.starts_with('.') || number.ends_with('.') => None,
            unit if unit == "KB" || UNITS.iter().any(|(name, _)| *name == unit) => {
                let size = format!("{number}{unit}").parse::<bytesize::ByteSize>().ok();
                // A size that is too large becomes the largest.
                size.map(|size| size.as_u64())
                    .filter(|bytes| *bytes < u64::MAX)
            }
            _ => None,
        };
        bytes
            .map(Self)
            .ok_or_else(|| match unit_hint(unit.trim_start()) {
                Some(hint) => invalid().hint(hint),
                None => invalid(),
            })
    }
}

fn unit_hint(unit: &str) -> Option<String> {
    match unit {
        "K" | "k" => Some("use kB (1000) or KiB (1024)".to_owned()),
        "M" | "G" | "T" => Some(format!(
            "use {unit}B (powers of 1000) or {unit}iB (powers of 1024)"
        )),
        _ => UNITS
            .iter()
            .find(|(name, _)| *name != unit && name.eq_ignore_ascii_case(unit))
            .map(|(name, _)| format!("write the unit as {name}")),
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let exact = |scale: u64| self.0 >= scale && self.0.is_multiple_of(scale);
        match UNITS.iter().find(|(_, scale)| exact(*scale)) {
            Some((unit, scale)) => write!(f, "{}{unit}", self.0 / scale),
            None => write!(f, "{}", self.0),
        }
    }
}

serde_as_text!(ByteSize);
