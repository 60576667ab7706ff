//! Estimates the age of a queue's oldest message without storing a timestamp in every message.
//!
//! Each sampling pass records a *point*: the queue's newest entry number and the time. A message
//! was already in the queue at the first point whose number is at least its own. It is therefore at
//! least that old, and at most one pass older. When a queue has too many points, the older ones are
//! thinned out. That widens the error for old messages and keeps recent ages precise.
//!
//! The queue's notes on arrivals date a message before any pass has seen it, but a restart loses them.
//! Both give a lower bound of the age, so the earlier time counts.

use std::collections::BTreeSet;

use broker::admin::QueueIdRange;
use broker_core::metadata::QueueId;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

/// The maximum number of points per queue. Each takes 16 bytes.
const POINTS_MAX: usize = 64;

/// The points of some queues.
pub(super) type SavedPoints = Vec<(QueueId, Vec<(u64, u64)>)>;

/// The timelines of all queues that have messages.
#[derive(Debug, Default)]
pub(crate) struct MessageAges {
    queues: FxHashMap<QueueId, AgeTimeline>,
    pass: u64,
    /// What `age_file` has last read or written. `None` before it has read.
    pub(super) saved: Option<SavedPoints>,
}

#[derive(Debug, Default)]
struct AgeTimeline {
    /// Pairs of the newest entry number and the time at which it was seen, oldest first. A queue that
    /// nothing enters has one.
    points: SmallVec<(u64, u64), 1>,
    pass: u64,
}

impl MessageAges {
    pub(super) fn begin_pass(&mut self) {
        self.pass += 1;
    }

    pub(super) fn record(&mut self, queue: QueueId, at_ms: u64, ends: QueueIdRange) {
        let pass = self.pass;
        let notes = self.queues.entry(queue).or_default();
        notes.pass = pass;
        notes.record(at_ms, ends);
    }

    /// Keeps the points of a queue whose messages this pass cannot see, as during an election.
    pub(super) fn keep(&mut self, queue: QueueId) {
        if let Some(timeline) = self.queues.get_mut(&queue) {
            timeline.pass = self.pass;
        }
    }

    /// Continues with the points of an earlier run of the node.
    pub(super) fn restore(&mut self, saved: SavedPoints) {
        for (queue, points) in &saved {
            self.queues.entry(*queue).or_default().points = points.iter().copied().collect();
        }
        self.saved = Some(saved);
    }

    /// Returns the queues that the latest pass has seen, and those that are saved.
    pub(super) fn queues_to_save(&self) -> BTreeSet<QueueId> {
        let seen = self
            .queues
            .iter()
            .filter(|(_, line)| line.pass == self.pass);
        let saved = self.saved.iter().flatten().map(|(queue, _)| *queue);
        seen.map(|(queue, _)| *queue).chain(saved).collect()
    }

    /// Returns the points of a queue, unless it has none.
    pub(super) fn points(&self, queue: QueueId) -> Option<Vec<(u64, u64)>> {
        let points = &self.queues.get(&queue)?.points;
        (!points.is_empty()).then(|| points.to_vec())
    }

    /// Returns since when the oldest of a queue's messages has been due, at least.
    pub(crate) fn due_since_ms(&self, queue: QueueId, ends: QueueIdRange) -> Option<u64> {
        let unscheduled = ends.oldest.first_unscheduled;
        let arrived_ms = unscheduled.and_then(|id| self.since_ms(queue, id.0));
        let due_ms = ends.oldest.scheduled_since.map(|at| at.0);
        let noted_ms = ends.arrived_by.map(|at| at.0);
        [arrived_ms, noted_ms, due_ms].into_iter().flatten().min()
    }

    /// Forgets the queues that are empty. Call it after a pass over all queues.
    pub(super) fn remove_unrecorded(&mut self) {
        let pass = self.pass;
        self.queues.retain(|_, notes| notes.pass == pass);
    }

    /// Returns a time at which the message with this entry number was already in the queue; `None`
    /// if it arrived after the last pass.
    pub(crate) fn since_ms(&self, queue: QueueId, entry: u64) -> Option<u64> {
        let notes = &self.queues.get(&queue)?.points;
        let at = notes.partition_point(|(newest, _)| *newest < entry);
        notes.get(at).map(|(_, at_ms)| *at_ms)
    }
}

impl AgeTimeline {
    fn record(&mut self, at_ms: u64, ends: QueueIdRange) {
        let Some(oldest) = ends.oldest.first else {
            return self.points.clear();
        };
        // Drop the points whose messages have all left the queue.
        let gone = self
            .points
            .partition_point(|(newest, _)| *newest < oldest.0);
        self.points.drain(..gone);
        if self
            .points
            .last()
            .is_none_or(|(newest, _)| *newest < ends.newest)
        {
            self.points.push((ends.newest, at_ms));
        }
        if self.points.len() > POINTS_MAX {
            self.thin();
        }
    }

    /// Drops every second point in the older half. The first point is kept, because it dates the
    /// oldest message.
    fn thin(&mut self) {
        let half = self.points.len() / 2;
        let mut at = 0;
        self.points.retain(|_| {
            at += 1;
            at > half || at % 2 == 1
        });
    }
}

#[cfg(test)]
mod tests {
    use broker_core::Timestamp;
    use broker_core::queue::{EntryId, OldestDue};

    use super::*;

    const QUEUE: QueueId = QueueId(1);

    fn range(oldest: u64, newest: u64) -> QueueIdRange {
        let oldest = OldestDue {
            first: Some(EntryId(oldest)),
            first_unscheduled: Some(EntryId(oldest)),
            scheduled_since: None,
        };
        QueueIdRange {
            oldest,
            newest,
            arrived_by: None,
        }
    }

    fn noted(passes: &[(u64, u64, u64)]) -> MessageAges {
        let mut ages = MessageAges::default();
        for (at_ms, oldest, newest) in passes {
            ages.begin_pass();
            ages.record(QUEUE, *at_ms, range(*oldest, *newest));
            ages.remove_unrecorded();
        }
        ages
    }

    #[test]
    fn a_message_is_as_old_as_the_first_pass_that_saw_it() {
        let ages = noted(&[(5, 1, 10), (10, 1, 20), (15, 11, 30)]);
        assert_eq!(ages.since_ms(QUEUE, 11), Some(10));
        assert_eq!(ages.since_ms(QUEUE, 30), Some(15));
        assert_eq!(ages.since_ms(QUEUE, 31), None);
    }

    #[test]
    fn message_ages_reset_after_the_queue_was_empty() {
        let mut ages = noted(&[(5, 1, 10)]);
        ages.begin_pass();
        ages.remove_unrecorded();
        assert_eq!(ages.since_ms(QUEUE, 10), None);
    }

    #[test]
    fn ages_outlast_a_pass_in_which_the_queue_is_unknown_and_a_restart() {
        let before = noted(&[(5, 1, 10), (10, 1, 20)]);
        let mut ages = MessageAges::default();
        ages.restore(vec![(QUEUE, before.points(QUEUE).unwrap())]);
        ages.begin_pass();
        ages.keep(QUEUE);
        ages.remove_unrecorded();
        ages.record(QUEUE, 99, range(11, 20));
        assert_eq!(ages.due_since_ms(QUEUE, range(11, 20)), Some(10));
    }

    #[test]
    fn the_earlier_of_an_arrival_and_a_delivery_time_counts() {
        let (ages, mut ends) = (noted(&[(5, 1, 10)]), range(1, 10));
        for (due_ms, wanted) in [(3, 3), (8, 5)] {
            ends.oldest.scheduled_since = Some(Timestamp(due_ms));
            assert_eq!(ages.due_since_ms(QUEUE, ends), Some(wanted));
        }
    }

    #[test]
    fn age_entries_are_bounded_and_the_oldest_is_kept() {
        let passes: Vec<_> = (1..=1_000).map(|at| (at * 5, 1, at)).collect();
        let ages = noted(&passes);
        assert!(ages.queues[&QUEUE].points.len() <= POINTS_MAX);
        assert_eq!(ages.since_ms(QUEUE, 1), Some(5));
        assert_eq!(ages.since_ms(QUEUE, 1_000), Some(5_000));
    }
}
