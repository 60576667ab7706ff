//! Decides how many small batches a node forwards to a distant leader before it has an outcome.
//!
//! With one batch in flight, a command waits up to two round trips for the previous outcome before
//! it even leaves. So batches leave at short intervals instead, and gather at the leader. With a
//! near leader that would only make them smaller.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A leader is distant if none of its outcomes has come sooner than this.
const DISTANT_FROM: Duration = Duration::from_millis(4);
/// The number of batches that leave in the time that the fastest outcome took.
const BATCHES_PER_OUTCOME: u32 = 16;
/// Leaves room for outcomes that take twice as long.
const IN_FLIGHT_MAX: usize = 2 * BATCHES_PER_OUTCOME as usize;

/// The time of the current leader's fastest outcome, in microseconds, or 0 before the first. The
/// fastest one says how far away the leader is, and not how busy.
#[derive(Debug, Default)]
pub(super) struct ForwardPacing(AtomicU64);

impl ForwardPacing {
    pub(super) fn on_leader_change(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Records the time from forwarding a batch until its outcome.
    pub(super) fn on_outcome(&self, time: Duration) {
        let time_us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1);
        let fastest_us = self.0.load(Ordering::Relaxed);
        if fastest_us == 0 || time_us < fastest_us {
            self.0.store(time_us, Ordering::Relaxed);
        }
    }

    /// Returns how many batches may be in flight now, if that is more than usual. `last_age` returns
    /// how long ago the newest of them was forwarded.
    pub(super) fn in_flight_max(
        &self,
        last_age: impl FnOnce() -> Option<Duration>,
    ) -> Option<usize> {
        let fastest = Duration::from_micros(self.0.load(Ordering::Relaxed));
        let is_due = fastest >= DISTANT_FROM && last_age()? >= fastest / BATCHES_PER_OUTCOME;
        is_due.then_some(IN_FLIGHT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_overlap_at_intervals_and_only_for_a_distant_leader() {
        let pacing = ForwardPacing::default();
        let may_overlap = |age_us| {
            let age = Duration::from_micros(age_us);
            pacing.in_flight_max(|| Some(age)).is_some()
        };
        assert!(!may_overlap(5_000), "the distance is unknown");
        pacing.on_outcome(Duration::from_millis(16));
        pacing.on_outcome(Duration::from_millis(900));
        assert_eq!([999, 1_000].map(may_overlap), [false, true]);
        pacing.on_outcome(Duration::from_millis(1));
        assert!(!may_overlap(5_000), "it was only busy");
        pacing.on_leader_change();
        pacing.on_outcome(Duration::from_millis(16));
        assert!(may_overlap(5_000));
    }
}
