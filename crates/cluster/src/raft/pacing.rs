//! Decides how many small batches a node forwards to a distant leader before it has an outcome.
//!
//! With one batch in flight, a command waits up to two round trips for the previous outcome before
//! it even leaves. So batches leave at short intervals instead, and gather at the leader. With a
//! near leader that would only make them smaller.
//!
//! The distance is the link's round trip. The time until an outcome is no measure of it,
//! because that is also long if the leader is busy or has a slow disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A leader is distant from this round trip on.
const DISTANT_FROM: Duration = Duration::from_millis(2);
const BATCHES_PER_ROUND_TRIP: u32 = 8;
/// An outcome takes two round trips. This leaves room for twice as long.
const IN_FLIGHT_MAX: usize = 4 * BATCHES_PER_ROUND_TRIP as usize;

/// The round trip to the leader in microseconds, or 0 if it is unknown.
#[derive(Debug, Default)]
pub(super) struct ForwardPacing(AtomicU64);

impl ForwardPacing {
    pub(super) fn set_round_trip(&self, round_trip: Option<Duration>) {
        let time_us = round_trip.unwrap_or_default().as_micros();
        self.0.store(
            u64::try_from(time_us).unwrap_or(u64::MAX),
            Ordering::Relaxed,
        );
    }

    /// Returns how many batches may be in flight now, if that is more than usual. `last_age` returns
    /// how long ago the newest of them was forwarded.
    pub(super) fn in_flight_max(
        &self,
        last_age: impl FnOnce() -> Option<Duration>,
    ) -> Option<usize> {
        let round_trip = Duration::from_micros(self.0.load(Ordering::Relaxed));
        let is_due =
            round_trip >= DISTANT_FROM && last_age()? >= round_trip / BATCHES_PER_ROUND_TRIP;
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
        pacing.set_round_trip(Some(Duration::from_millis(8)));
        assert_eq!([999, 1_000].map(may_overlap), [false, true]);
        pacing.set_round_trip(Some(Duration::from_millis(1)));
        assert!(!may_overlap(5_000));
    }
}
