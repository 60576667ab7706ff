//! Decides how many small batches a node has in flight if the leader is distant, or if it leads and
//! its majority is.
//!
//! With one batch in flight, a command waits up to two round trips for the previous outcome before
//! it even leaves. So batches leave at short intervals instead. Between near nodes that would only
//! make them smaller.
//!
//! The distance is the link's round trip. The time until an outcome is no measure of it,
//! because that is also long if the leader is busy or has a slow disk.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A node is distant from this round trip on.
pub(super) const DISTANT_FROM: Duration = Duration::from_millis(2);
const BATCHES_PER_ROUND_TRIP: u32 = 8;
/// An outcome takes two round trips. This leaves room for twice as long.
const IN_FLIGHT_MAX: usize = 4 * BATCHES_PER_ROUND_TRIP as usize;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// 0 if it is unknown.
    round_trip_us: AtomicU64,
    submitted_at: Mutex<Option<Instant>>,
}

impl Pacing {
    pub(super) fn set_round_trip(&self, round_trip: Option<Duration>) {
        let time_us = round_trip.unwrap_or_default().as_micros();
        self.round_trip_us.store(
            u64::try_from(time_us).unwrap_or(u64::MAX),
            Ordering::Relaxed,
        );
    }

    /// Returns the interval between batches, if they overlap.
    fn interval(&self) -> Option<Duration> {
        let round_trip = Duration::from_micros(self.round_trip_us.load(Ordering::Relaxed));
        (round_trip >= DISTANT_FROM).then(|| round_trip / BATCHES_PER_ROUND_TRIP)
    }

    pub(super) fn is_near(&self) -> bool {
        self.interval().is_none()
    }

    pub(super) fn on_submitted(&self) {
        if self.interval().is_some() {
            *self.submitted_at.lock() = Some(Instant::now());
        }
    }

    /// Returns how many batches may be in flight now, if that is more than usual.
    pub(super) fn in_flight_max(&self) -> Option<usize> {
        let is_due = self.interval()? <= (*self.submitted_at.lock())?.elapsed();
        is_due.then_some(IN_FLIGHT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn batches_overlap_at_intervals_and_only_between_distant_nodes() {
        let pacing = Pacing::default();
        let may_overlap = async |age_us| {
            pacing.on_submitted();
            tokio::time::advance(Duration::from_micros(age_us)).await;
            pacing.in_flight_max().is_some()
        };
        assert!(!may_overlap(5_000).await, "the distance is unknown");
        pacing.set_round_trip(Some(Duration::from_millis(8)));
        assert!(!may_overlap(999).await && may_overlap(1_000).await);
        pacing.set_round_trip(Some(Duration::from_millis(1)));
        assert!(!may_overlap(5_000).await);
    }
}
