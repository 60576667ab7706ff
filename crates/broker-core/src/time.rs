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
        match self.is_running {
            true => Millis(self.total.0.saturating_add(now.since(self.changed_at).0)),
            false => self.total,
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
