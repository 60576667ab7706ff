//! Decides when the commit index is logged.
//!
//! On a tick its record costs a sync of its own, and with an entry none. So while entries come
//! steadily they carry it. Other groups keep to the tick, on which they all share one sync.

use std::time::Duration;

use tokio::time::Instant;

/// The least time between two records that entries carry.
const CARRY_EVERY: Duration = Duration::from_millis(50);
/// How long a commit may stay unlogged. It equals the interval of a group's ticks.
const UNLOGGED_MAX: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct CommitSchedule {
    carried_at: Option<Instant>,
    /// Whether the last two records were carried within [`UNLOGGED_MAX`].
    is_steady: bool,
}

impl CommitSchedule {
    /// Returns whether the entries that are being appended must carry the commit index.
    pub(super) fn on_append(&mut self, now: Instant) -> bool {
        if self.carried_at.is_some_and(|at| now < at + CARRY_EVERY) {
            return false;
        }
        let previous = self.carried_at.replace(now);
        self.is_steady = previous.is_some_and(|at| now < at + UNLOGGED_MAX);
        true
    }

    /// Returns until when the commit index may wait for entries, if at all.
    pub(super) fn waits_until(&self, now: Instant) -> Option<Instant> {
        let end = self.carried_at? + UNLOGGED_MAX;
        (self.is_steady && now < end).then_some(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commit_index_waits_only_for_steady_entries_and_within_its_bound() {
        let (mut schedule, start) = (CommitSchedule::default(), Instant::now());
        let at = |ms: u64| start + Duration::from_millis(ms);
        assert!(schedule.on_append(at(0)) && !schedule.on_append(at(10)));
        assert_eq!(schedule.waits_until(at(20)), None);
        assert!(schedule.on_append(at(100)) && !schedule.on_append(at(110)));
        assert_eq!(schedule.waits_until(at(299)), Some(at(300)));
        assert_eq!(schedule.waits_until(at(300)), None);
        assert!(schedule.on_append(at(400)));
        assert_eq!(schedule.waits_until(at(401)), None);
    }
}
