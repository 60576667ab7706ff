//! Time values for the rules. The caller reads the clock and passes the result in; this crate never
//! reads one.

use std::ops::Add;

use serde::{Deserialize, Serialize};

/// Milliseconds since the Unix epoch.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Timestamp(pub u64);

/// A duration in milliseconds.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Millis(pub u64);

impl Timestamp {
    /// Returns the whole seconds since the epoch, the unit of AMQP timestamps.
    pub fn seconds(self) -> u64 {
        self.0 / 1000
    }

    /// Returns the time elapsed since `earlier`, or zero if the clock went backwards.
    pub fn since(self, earlier: Timestamp) -> Millis {
        Millis(self.0.saturating_sub(earlier.0))
    }
}

impl Millis {
    /// Parses an age of a stream's messages, such as `7D`: a positive integer and one of the units
    /// `Y` (365 days), `M` (30 days), `D`, `h`, `m` and `s`. A huge age saturates.
    // rabbitmq docs: streams, x-max-age
    pub fn parse_age(text: &str) -> Option<Millis> {
        const DAY: u64 = 86_400_000;
        let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
        let unit_ms = match unit {
            "Y" => 365 * DAY,
            "M" => 30 * DAY,
            "D" => DAY,
            "h" => 3_600_000,
            "m" => 60_000,
            "s" => 1000,
            _ => return None,
        };
        let count = digits.chars().try_fold(0u64, |count, digit| {
            let digit = u64::from(digit.to_digit(10)?);
            Some(count.saturating_mul(10).saturating_add(digit))
        })?;
        (count > 0).then_some(Millis(count.saturating_mul(unit_ms)))
    }
}

impl Add<Millis> for Timestamp {
    type Output = Timestamp;

    fn add(self, span: Millis) -> Timestamp {
        Timestamp(self.0.saturating_add(span.0))
    }
}

/// Adds up the time for which a condition holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stopwatch {
    /// The time that had been added up at `changed_at`.
    total: Millis,
    changed_at: Timestamp,
    is_running: bool,
}

impl Stopwatch {
    /// Creates a stopwatch that shows `total` at `now`.
    pub fn showing(now: Timestamp, total: Millis, is_running: bool) -> Self {
        Self {
            total,
            changed_at: now,
            is_running,
        }
    }

    /// Returns whether the condition holds.
    #[inline]
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    /// Starts or stops the stopwatch. No time is counted twice if `now` is before the last change.
    pub fn set_running(&mut self, now: Timestamp, is_running: bool) {
        if is_running != self.is_running {
            *self = Self::showing(now.max(self.changed_at), self.total(now), is_running);
        }
    }

    /// Returns the time that has been added up until `now`.
    pub fn total(&self, now: Timestamp) -> Millis {
        if self.is_running {
            Millis(self.total.0.saturating_add(now.since(self.changed_at).0))
        } else {
            self.total
        }
    }

    /// Handles a jump of the clock. The time since the last start is unknown, and is not counted.
    pub fn on_clock_jump(&mut self, now: Timestamp) {
        self.changed_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_a_positive_integer_and_one_unit() {
        assert_eq!(Millis::parse_age("90s"), Some(Millis(90_000)));
        assert_eq!(Millis::parse_age("1h"), Millis::parse_age("60m"));
        assert_eq!(Millis::parse_age("1M"), Millis::parse_age("30D"));
        let huge = "99999999999999999999999Y";
        assert_eq!(Millis::parse_age(huge), Some(Millis(u64::MAX)));
        for text in ["", "s", "7", "7d", "0s", "1h30m", "+1s", "-1s", " 1s", "1é"] {
            assert_eq!(Millis::parse_age(text), None, "{text}");
        }
    }

    #[test]
    fn a_stopwatch_counts_each_moment_at_most_once() {
        let mut watch = Stopwatch::default();
        watch.set_running(Timestamp(100), true);
        watch.set_running(Timestamp(120), true);
        assert_eq!(watch.total(Timestamp(130)), Millis(30));
        watch.set_running(Timestamp(150), false);
        assert_eq!(watch.total(Timestamp(900)), Millis(50));
        watch.set_running(Timestamp(140), true);
        assert_eq!(watch.total(Timestamp(160)), Millis(60));
        watch.on_clock_jump(Timestamp(1_000_000));
        assert_eq!(watch.total(Timestamp(1_000_005)), Millis(55));
    }
}
