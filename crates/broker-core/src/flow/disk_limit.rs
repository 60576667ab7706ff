//! Decides whose publishers are held at a limit on disk usage.
//!
//! At the limit, the publishers of the queues that use at least their fair share are held. The
//! usage may grow by a tenth of the limit, in whichever queue, and then all publishers are held.
//! Everyone resumes when the usage is down to nine tenths of the limit.
//!
//! A worker that publishes before it acknowledges could then never drain its queue, so workers get a
//! [`WorkerAllowance`].

use std::fmt;

use serde::{Deserialize, Serialize};

use super::fair_share;
use crate::time::{Millis, Timestamp};

/// The margin above and below a limit is the limit divided by this.
const MARGIN_DIVISOR: u64 = 10;

/// The time in which the messages arrive that were admitted, on any node, before a hold began.
const ARRIVAL_TIME: Millis = Millis(1_000);

/// A limit on the disk space that messages use. Part of the link protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskLimit {
    /// The persistent messages of a node.
    Store,
    /// The paged and parked messages of a node.
    Temp,
    /// The persistent and paged messages of one vhost on a node.
    Vhost,
}

impl DiskLimit {
    /// Returns the name under which an operator sets the limit.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Store => "storage.store_limit",
            Self::Temp => "storage.temp_limit",
            Self::Vhost => "max-disk",
        }
    }
}

impl fmt::Display for DiskLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The result of comparing the usage with one limit. Sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskDecision {
    /// The usage that was compared.
    pub used_bytes: u64,
    /// The publishers of queues that use at least this much are held. `None` if the limit is not
    /// reached.
    pub held_from_bytes: Option<u64>,
    /// The usage from which no queue may grow until the next decision.
    pub stop_at_bytes: u64,
}

impl DiskDecision {
    /// Decides from the usage of each queue, and `parked_bytes` that belong to no queue.
    ///
    /// Parked bytes never hold the publishers of a queue that uses nothing. They leave the disk
    /// only by entering their queue, so that hold would not end.
    pub fn new(limit: u64, was_reached: bool, queue_bytes: &[u64], parked_bytes: u64) -> Self {
        let queued_bytes: u64 = queue_bytes.iter().sum();
        let used_bytes = queued_bytes + parked_bytes;
        let margin = limit / MARGIN_DIVISOR;
        let (resume_at, hold_all_at) = (limit - margin, limit.saturating_add(margin));
        let is_reached = used_bytes >= limit || (was_reached && used_bytes > resume_at);
        let (held_from_bytes, stop_at_bytes) = if !is_reached {
            (None, limit)
        } else if queued_bytes >= hold_all_at {
            (Some(0), 0)
        } else {
            let users = queue_bytes.iter().filter(|bytes| **bytes > 0).count();
            let share = fair_share(queued_bytes.min(resume_at), users as u64);
            (Some(share.max(1)), hold_all_at)
        };
        Self {
            used_bytes,
            held_from_bytes,
            stop_at_bytes,
        }
    }

    /// Returns whether the publishers of a queue that uses this much are held.
    pub fn holds(&self, queue_bytes: u64) -> bool {
        self.held_from_bytes.is_some_and(|from| queue_bytes >= from)
    }

    /// Returns whether even the publishers of empty queues are held.
    pub fn holds_all(&self) -> bool {
        self.holds(0)
    }
}

/// The space that workers may use once a limit has held all publishers: a tenth of the limit, beyond
/// the usage at that time. It is a fixed level of the usage, so only removals renew it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkerAllowance {
    opens_at: Timestamp,
    is_open: bool,
    ceiling_bytes: u64,
}

impl WorkerAllowance {
    /// Creates the allowance of a limit that has just begun to hold all publishers.
    pub fn new(now: Timestamp) -> Self {
        Self {
            opens_at: now + ARRIVAL_TIME,
            is_open: false,
            ceiling_bytes: 0,
        }
    }

    /// Returns the usage below which workers pass. It is `None` while earlier messages may still
    /// arrive, which must not use up the allowance.
    pub fn update(&mut self, limit: u64, queued_bytes: u64, now: Timestamp) -> Option<u64> {
        if !self.is_open {
            let ceiling_bytes = queued_bytes.saturating_add(limit / MARGIN_DIVISOR);
            self.ceiling_bytes = self.ceiling_bytes.max(ceiling_bytes);
            // A clock that was set back must not prolong the wait.
            self.opens_at = self.opens_at.min(now + ARRIVAL_TIME);
            self.is_open = now >= self.opens_at;
        }
        self.is_open.then_some(self.ceiling_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the usage of the queues that are held at a limit of 1,000 bytes.
    fn held(was_reached: bool, queues: &[u64], parked_bytes: u64) -> Vec<u64> {
        let decision = DiskDecision::new(1_000, was_reached, queues, parked_bytes);
        let held = queues.iter().filter(|bytes| decision.holds(**bytes));
        held.copied().collect()
    }

    #[test]
    fn the_largest_queues_are_held_first_and_all_a_tenth_later() {
        assert!(held(false, &[0, 9, 990], 0).is_empty());
        assert_eq!(held(false, &[0, 10, 990], 0), [990]);
        assert_eq!(held(false, &[500, 500], 0), [500, 500]);
        assert_eq!(held(true, &[0, 109, 990], 0), [990]);
        assert_eq!(held(true, &[0, 110, 990], 0), [0, 110, 990]);
    }

    #[test]
    fn publishers_resume_at_nine_tenths_of_the_limit() {
        assert_eq!(held(true, &[901], 0), [901]);
        assert!(held(true, &[900], 0).is_empty());
    }

    #[test]
    fn one_queue_can_use_up_the_margin_of_all() {
        assert_eq!(held(true, &[0, 1_099], 0), [1_099]);
        assert_eq!(held(true, &[0, 1_100], 0), [0, 1_100]);
        let decision = DiskDecision::new(1_000, false, &[1_050], 0);
        assert_eq!(decision.stop_at_bytes, 1_100);
    }

    #[test]
    fn the_allowance_of_workers_follows_the_usage_only_until_it_opens() {
        let mut allowance = WorkerAllowance::new(Timestamp(0));
        let mut ceiling = |bytes, at| allowance.update(1_000, bytes, Timestamp(at));
        assert_eq!(ceiling(1_100, 0), None);
        assert_eq!(ceiling(3_000, 1_000), Some(3_100));
        assert_eq!(ceiling(3_100, 2_000), Some(3_100));
        assert_eq!(ceiling(3_100, 0), Some(3_100));
    }

    #[test]
    fn parked_bytes_count_but_never_hold_an_empty_queue() {
        assert_eq!(held(false, &[0, 10], 990), [10]);
        assert!(held(true, &[0], 5_000).is_empty());
    }

    #[test]
    fn a_limit_of_zero_allows_nothing_and_the_largest_does_not_overflow() {
        assert!(DiskDecision::new(0, false, &[0], 0).holds(0));
        assert!(!DiskDecision::new(u64::MAX, true, &[1 << 60], 0).holds(1 << 60));
    }
}
