//! Tracks whether the broker itself keeps a connection from finishing its deliveries. Requeues from
//! such a connection do not count towards the delivery limit.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use broker_core::{Millis, Timestamp};
use parking_lot::Mutex;

use crate::base::clock;

/// How long a client has to react to a refused publish, by requeuing or by closing.
const REACTION_TIME: Millis = Millis(2_000);
/// A connection with a publish that stays in flight for this many checks waits for a disk or a leader.
const STALLED_CHECKS: u32 = 4;

/// Finds out whether one of a numbered sequence of requests has been open for [`STALLED_CHECKS`] checks.
#[derive(Default)]
pub(super) struct StallDetector {
    /// The number of the latest request at each of the previous checks, oldest first.
    latest: [u64; STALLED_CHECKS as usize - 1],
}

impl StallDetector {
    /// Counts a check. Checks at which no request is open may be left out.
    pub(super) fn check(&mut self, oldest_open: Option<u64>, latest: u64) -> bool {
        let awaited = std::mem::replace(&mut self.latest[0], latest);
        self.latest.rotate_left(1);
        oldest_open.is_some_and(|oldest| oldest <= awaited)
    }
}

#[derive(Default)]
pub(crate) struct BackPressure {
    /// The number of holds that queues have on the connection's channels.
    holds: AtomicU32,
    /// When a held publish last failed, in milliseconds since the epoch.
    refused_at: AtomicU64,
    /// Whether no requeue of the connection counts any more.
    is_exempt: AtomicBool,
    /// The number of outcomes so far. A publish to several queues can have several.
    outcomes: AtomicU64,
    publishes: Mutex<StallDetector>,
    /// The number of [`WriteWait`]s that exist.
    write_waits: AtomicU32,
    /// The checks that have found a [`WriteWait`] since the last one began.
    write_wait_checks: AtomicU32,
}

/// Exists while the connection waits for a commit or for the write backlog. Both can last long after
/// all of its own publishes are stored.
pub(crate) struct WriteWait<'a>(&'a BackPressure);

impl Drop for WriteWait<'_> {
    fn drop(&mut self) {
        self.0.write_waits.fetch_sub(1, Ordering::Relaxed);
    }
}

impl BackPressure {
    pub(super) fn add_hold(&self) {
        self.holds.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn remove_holds(&self, count: usize) {
        self.holds.fetch_sub(count as u32, Ordering::Relaxed);
    }

    /// Records that flow control has refused a publish, or that the client gave up waiting.
    pub(crate) fn record_refusal(&self) {
        self.refused_at.store(clock::now().0, Ordering::Relaxed);
    }

    /// Exempts all later requeues: the connection is that of a link of this broker, or the broker
    /// is about to close it for a reason of its own.
    pub(crate) fn exempt(&self) {
        self.is_exempt.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_exempt(&self) -> bool {
        self.is_exempt.load(Ordering::Relaxed)
    }

    pub(super) fn record_outcomes(&self, count: u64) {
        self.outcomes.fetch_add(count, Ordering::Relaxed);
    }

    pub(crate) fn begin_write_wait(&self) -> WriteWait<'_> {
        self.write_wait_checks.store(0, Ordering::Relaxed);
        self.write_waits.fetch_add(1, Ordering::Relaxed);
        WriteWait(self)
    }

    /// Counts a periodic check, and returns whether the publishes in flight or a [`WriteWait`] are stalled.
    ///
    /// Outcomes are taken to arrive in the order of the publishes, so later ones can hide a stalled one.
    /// Only a channel in confirm mode knows which publish an outcome is for.
    pub(super) fn check_stalled(&self, in_flight: u64) -> bool {
        let outcomes = self.outcomes.load(Ordering::Relaxed);
        let oldest = (in_flight > 0).then_some(outcomes + 1);
        let is_publish_stalled = self.publishes.lock().check(oldest, outcomes + in_flight);
        let is_wait_stalled = self.write_waits.load(Ordering::Relaxed) > 0
            && self.write_wait_checks.fetch_add(1, Ordering::Relaxed) >= STALLED_CHECKS - 1;
        is_publish_stalled || is_wait_stalled
    }

    pub(super) fn applies(&self) -> bool {
        let refused_at = Timestamp(self.refused_at.load(Ordering::Relaxed));
        self.is_exempt()
            || self.holds.load(Ordering::Relaxed) > 0
            || refused_at.0 > 0 && clock::now().0.abs_diff(refused_at.0) < REACTION_TIME.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_stalled_even_if_its_publishes_are_stored_meanwhile() {
        let pressure = BackPressure::default();
        let commit = pressure.begin_write_wait();
        for _ in 1..STALLED_CHECKS {
            assert!(!pressure.check_stalled(1));
        }
        pressure.record_outcomes(1);
        assert!(pressure.check_stalled(0));
        drop(commit);
        assert!(!pressure.check_stalled(0));
    }

    #[test]
    fn a_publish_is_stalled_even_if_one_of_its_queues_answers_meanwhile() {
        let pressure = BackPressure::default();
        for _ in 1..STALLED_CHECKS {
            assert!(!pressure.check_stalled(2));
        }
        pressure.record_outcomes(1);
        assert!(pressure.check_stalled(1));
        pressure.record_outcomes(1);
        assert!(!pressure.check_stalled(2), "these are of the next publish");
    }

    #[test]
    fn a_request_is_stalled_in_time_although_earlier_ones_were_slow_too() {
        let mut detector = StallDetector::default();
        assert!(!detector.check(Some(1), 1));
        // Request 2 begins. Request 1 ends just before it would be stalled.
        for _ in 2..STALLED_CHECKS {
            assert!(!detector.check(Some(1), 2));
        }
        assert!(!detector.check(Some(2), 2));
        assert!(detector.check(Some(2), 2));
        assert!(!detector.check(Some(3), 3));
    }

    #[test]
    fn a_steady_publisher_is_not_stalled() {
        let pressure = BackPressure::default();
        for _ in 0..4 * STALLED_CHECKS {
            assert!(!pressure.check_stalled(100));
            pressure.record_outcomes(50);
        }
    }

    #[test]
    fn short_waits_do_not_add_up_to_a_stall() {
        let pressure = BackPressure::default();
        for _ in 0..2 * STALLED_CHECKS {
            let _wait = pressure.begin_write_wait();
            assert!(!pressure.check_stalled(0));
        }
    }
}
