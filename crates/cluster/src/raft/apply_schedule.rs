//! Decides when a follower passes the leader's commit index to openraft, and so applies entries.
//!
//! Applying wakes two tasks and usually a second thread, for one small entry as for ten. While small
//! requests come steadily, a follower therefore leaves out the index of most. That needs no timer: it
//! does so only if the request has an uncommitted entry, whose commit the leader will report as well.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The least time between two commit indexes that small requests pass on. A spare member gets its
/// requests less often, and so leaves out none.
const APPLY_EVERY: Duration = Duration::from_millis(4);

/// When an index was last passed on.
#[derive(Default)]
pub(super) struct ApplySchedule(Mutex<Option<Instant>>);

impl ApplySchedule {
    /// Returns whether a request's commit index is passed on.
    pub(super) fn is_due(&self, now: Instant, may_wait: impl FnOnce() -> bool) -> bool {
        let passed_at = *self.0.lock();
        if passed_at.is_some_and(|at| now < at + APPLY_EVERY) && may_wait() {
            return false;
        }
        *self.0.lock() = Some(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_left_out_only_if_it_may_wait_and_soon_after_another() {
        let (schedule, start) = (ApplySchedule::default(), Instant::now());
        let is_due = |ms: u64, may_wait: bool| {
            schedule.is_due(start + Duration::from_millis(ms), || may_wait)
        };
        let steady = [0, 1, 3, 4, 5].map(|ms| is_due(ms, true));
        assert_eq!(steady, [true, false, false, true, false]);
        assert!(is_due(6, false));
        assert!(!is_due(9, true) && is_due(10, true));
    }
}
