//! How long messages wait for their first delivery, without a timestamp in every message.
//!
//! A queue notes the first entry id of each millisecond in which messages arrive. Older notes are
//! merged, so that the error of a long wait stays a fraction of that wait.

use std::ops::{AddAssign, Range};

use smallvec::SmallVec;

use crate::queue::EntryId;
use crate::time::{Millis, Timestamp};

/// The inclusive upper bounds of the buckets of [`WaitTimes`]. Nodes exchange buckets by position.
pub const WAIT_BUCKETS_MS: [u64; 8] = [1, 10, 100, 1_000, 10_000, 60_000, 600_000, 3_600_000];

/// The most notes of one queue, and the most that remain after a merge.
const NOTES_MAX: usize = 128;
const MERGED_NOTES_MAX: usize = 112;

/// An arrival that precedes the previous one by this much shows that the clock was set back.
const CLOCK_JUMP: Millis = Millis(10_000);

/// A histogram of waiting times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitTimes {
    /// The messages in each of [`WAIT_BUCKETS_MS`], and then those that waited longer.
    pub messages: [u64; WAIT_BUCKETS_MS.len() + 1],
    /// The sum of all waits.
    pub total_ms: u64,
}

impl WaitTimes {
    /// Counts messages that have each waited for this long.
    #[inline]
    pub fn record(&mut self, waited: Millis, messages: u64) {
        let mut bucket = 0;
        while bucket < WAIT_BUCKETS_MS.len() && WAIT_BUCKETS_MS[bucket] < waited.0 {
            bucket += 1;
        }
        self.messages[bucket] += messages;
        self.total_ms = self
            .total_ms
            .saturating_add(waited.0.saturating_mul(messages));
    }
}

impl AddAssign for WaitTimes {
    fn add_assign(&mut self, other: Self) {
        for (sum, messages) in self.messages.iter_mut().zip(other.messages) {
            *sum += messages;
        }
        self.total_ms = self.total_ms.saturating_add(other.total_ms);
    }
}

/// When the messages of a queue arrived.
#[derive(Debug, Default)]
pub struct ArrivalTimes {
    /// Ids and times both increase.
    notes: SmallVec<(u64, Timestamp), 2>,
    /// Messages with a lower id may have arrived later than their note says.
    inexact_below: u64,
}

impl ArrivalTimes {
    /// Notes that the messages from this id on arrive at this time.
    #[inline]
    pub fn record(&mut self, first: EntryId, at: Timestamp) {
        if let Some(&(last_id, last_at)) = self.notes.last()
            && (at.0 <= last_at.0 || first.0 <= last_id)
        {
            if last_at.since(at).0 < CLOCK_JUMP.0 {
                return;
            }
            self.clear();
        }
        if self.notes.len() == NOTES_MAX {
            self.merge_notes(at);
            self.mark_inexact_below(first);
        }
        self.notes.push((first.0, at));
    }

    /// Drops each note that follows the previous one within a quarter of its age.
    #[cold]
    fn merge_notes(&mut self, now: Timestamp) {
        self.notes
            .dedup_by(|later, earlier| later.1.since(earlier.1).0 < now.since(later.1).0 / 4);
        let excess = self.notes.len().saturating_sub(MERGED_NOTES_MAX);
        self.notes.drain(..excess);
    }

    /// Returns the ids that arrived together with this one, and when. The time is unknown for messages
    /// that precede the first note.
    #[inline]
    pub fn arrival_of(&self, id: EntryId) -> (Range<u64>, Option<Timestamp>) {
        let notes = self.notes.as_slice();
        if let Some(&(first, at)) = notes.last()
            && first <= id.0
        {
            return (first..u64::MAX, Some(at));
        }
        let (earlier, later) = notes.split_at(notes.partition_point(|note| note.0 <= id.0));
        let end = later.first().map_or(u64::MAX, |note| note.0);
        match earlier.last() {
            Some(&(first, at)) => (first..end, Some(at)),
            None => (0..end, None),
        }
    }

    /// Notes that messages with a lower id may lack a note of their own arrival.
    pub fn mark_inexact_below(&mut self, id: EntryId) {
        self.inexact_below = self.inexact_below.max(id.0);
    }

    /// Returns a time at which this message had arrived. Unlike that of [`Self::arrival_of`], it is
    /// never too early.
    pub fn arrived_by(&self, id: EntryId) -> Option<Timestamp> {
        let notes = self.notes.as_slice();
        let (earlier, later) = notes.split_at(notes.partition_point(|note| note.0 <= id.0));
        let exact = earlier
            .last()
            .filter(|note| note.0 == id.0 || id.0 >= self.inexact_below);
        exact.or(later.first()).map(|note| note.1)
    }

    /// Returns whether [`Self::clear`] would free memory.
    #[inline]
    pub fn is_allocated(&self) -> bool {
        self.notes.spilled()
    }

    /// Forgets all arrivals.
    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_bound() {
        let mut times = WaitTimes::default();
        for ms in [0, 1, 2, 3_600_001] {
            times.record(Millis(ms), 2);
        }
        assert_eq!(times.messages, [4, 2, 0, 0, 0, 0, 0, 0, 2]);
        assert_eq!(times.total_ms, 7_200_008);
    }

    #[test]
    fn notes_are_bounded_and_their_error_is_a_fraction_of_the_wait() {
        const LAST: u64 = 100_000;
        let mut times = ArrivalTimes::default();
        for id in 1..=LAST {
            times.record(EntryId(id), Timestamp(id));
            assert!(times.notes.len() <= NOTES_MAX);
        }
        assert_eq!(times.arrival_of(EntryId(0)), (0..1, None));
        for id in 1..=LAST {
            let (ids, at) = times.arrival_of(EntryId(id));
            assert!(ids.contains(&id));
            assert!(id - at.unwrap().0 <= (LAST - id) * 2 / 3, "{id} at {at:?}");
        }
    }

    #[test]
    fn the_time_by_which_a_message_had_arrived_is_exact_until_a_merge_and_never_early() {
        let mut times = ArrivalTimes::default();
        assert_eq!(times.arrived_by(EntryId(1)), None);
        for ms in 1..=1_000 {
            times.record(EntryId(ms * 10), Timestamp(ms));
            assert_eq!(times.arrived_by(EntryId(ms * 10 + 9)), Some(Timestamp(ms)));
        }
        assert_eq!(times.arrived_by(EntryId(10)), Some(Timestamp(1)));
        for id in 10..10_010 {
            let at = times.arrived_by(EntryId(id)).expect("a time");
            assert!(at.0 >= id / 10, "{id} at {at:?}");
        }
    }

    #[test]
    fn a_message_from_a_snapshot_does_not_take_the_time_of_an_earlier_one() {
        let mut times = ArrivalTimes::default();
        times.record(EntryId(1), Timestamp(5));
        times.mark_inexact_below(EntryId(10));
        assert_eq!(times.arrived_by(EntryId(9)), None);
        times.record(EntryId(10), Timestamp(90));
        let found = [1, 9, 11].map(|id| times.arrived_by(EntryId(id)).map(|at| at.0));
        assert_eq!(found, [Some(5), Some(90), Some(90)]);
    }

    #[test]
    fn a_clock_that_is_set_back_makes_earlier_arrivals_unknown() {
        let mut times = ArrivalTimes::default();
        times.record(EntryId(1), Timestamp(90_000));
        times.record(EntryId(2), Timestamp(5));
        let found = [1, 2].map(|id| times.arrival_of(EntryId(id)).1);
        assert_eq!(found, [None, Some(Timestamp(5))]);
    }
}
