//! A duration with a unit: `30m`, `500ms`, `1h30m`.
//!
//! `humantime` reads the typo `30M` as 30 months, and can panic on a huge number. Guarding against
//! both takes as much code as parsing.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use broker_core::Millis;

use super::{ScalarError, serde_as_text};

/// A duration in whole milliseconds.
///
/// Parsed from whole numbers with `ms`, `s`, `m`, `h` or `d`, larger units first (`1h30m`). A
/// number without a unit means **milliseconds**, as for timeouts in RabbitMQ's configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimeSpan {
    ms: u64,
}

const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// The longest duration. It is far below the clock's range, so computing a deadline cannot
/// overflow.
const SPAN_MS_MAX: u64 = 3650 * 86_400_000;

impl TimeSpan {
    pub(crate) const EXPECTED: &'static str = "a duration of at most 3650d: a whole number of milliseconds, or whole numbers with units \
         such as 500ms, 30m or 1h30m";

    /// Creates a duration from milliseconds.
    pub const fn ms(ms: u64) -> Self {
        Self { ms }
    }

    /// Creates a duration from seconds.
    pub const fn seconds(seconds: u64) -> Self {
        Self { ms: seconds * 1000 }
    }

    /// Returns the duration in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.ms
    }

    /// Converts to a [`Duration`].
    pub const fn as_duration(self) -> Duration {
        Duration::from_millis(self.ms)
    }
}

impl FromStr for TimeSpan {
    type Err = ScalarError;

    fn from_str(text: &str) -> Result<Self, ScalarError> {
        let invalid = || ScalarError::new(text, Self::EXPECTED);
        let ms = match text.parse::<u64>() {
            Ok(ms) => Some(ms),
            // RabbitMQ writes the days of a stream's age in upper case.
            Err(_) => sum_of_parts(&text.replace('D', "d")),
        };
        ms.filter(|ms| *ms <= SPAN_MS_MAX)
            .map(Self::ms)
            .ok_or_else(|| match unit_hint(text) {
                Some(hint) => invalid().hint(hint),
                None => invalid(),
            })
    }
}

/// Converts a duration such as `7d` or `1h30m` to the notation of a stream's age, which has one unit and
/// writes days as `D`. Returns `None` if the text is an age already, or no whole number of seconds.
pub fn as_age(text: &str) -> Option<String> {
    if Millis::parse_age(text).is_some() || text.parse::<u64>().is_ok() {
        return None;
    }
    let age = text.parse::<TimeSpan>().ok()?.to_string().replace('d', "D");
    Millis::parse_age(&age).map(|_| age)
}

/// Adds up `1h30m`; `None` unless each part has a unit smaller than the one before.
fn sum_of_parts(text: &str) -> Option<u64> {
    let mut rest = text;
    let mut units = UNITS.as_slice();
    let mut total: u64 = 0;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let (number, after) = rest.split_at(digits);
        let letters = after
            .find(|c: char| c.is_ascii_digit())
            .unwrap_or(after.len());
        let (unit, after) = after.split_at(letters);
        let index = units.iter().position(|(name, _)| *name == unit.trim())?;
        let part = number.parse::<u64>().ok()?.checked_mul(units[index].1)?;
        total = total.checked_add(part)?;
        units = &units[index + 1..];
        rest = after;
    }
    (!text.is_empty()).then_some(total)
}

fn unit_hint(text: &str) -> Option<String> {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit()).trim();
    let right = match unit.to_ascii_lowercase().as_str() {
        "sec" | "secs" | "second" | "seconds" => "s",
        "min" | "mins" | "minute" | "minutes" => "m",
        "hour" | "hours" => "h",
        "day" | "days" => "d",
        "s" | "m" | "h" | "d" | "ms" if unit.chars().any(|c| c.is_ascii_uppercase()) => {
            return Some("units must be lower case".to_owned());
        }
        _ => return None,
    };
    Some(format!("write the unit as {right}"))
}

impl fmt::Display for TimeSpan {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let exact = |scale: u64| self.ms >= scale && self.ms.is_multiple_of(scale);
        match UNITS.iter().find(|(_, scale)| exact(*scale)) {
            Some((unit, scale)) => write!(f, "{}{unit}", self.ms / scale),
            None => f.write_str("0s"),
        }
    }
}

serde_as_text!(TimeSpan);
