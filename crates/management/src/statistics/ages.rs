//! Estimates the age of a queue's oldest message without storing a timestamp in every message.
//!
//! Each sampling pass records a *point*: the queue's newest entry number and the time. A message
//! was already in the queue at the first point whose number is at least its own. It is therefore at
//! least that old, and at most one pass older. When a queue has too many points, the older ones are
//! thinned out. That widens the error for old messages and keeps recent ages precise.

use broker::admin::QueueIdRange;
use broker_core::metadata::QueueId;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;

/// The maximum number of points per queue. Each takes 16 bytes.
const POINTS_MAX: usize = 64;

/// The timelines of all queues that have messages.
#[derive(Debug, Default)]
pub(crate) struct MessageAges {
    queues: FxHashMap<QueueId, AgeTimeline>,
    pass: u64,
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
        // Drop the points whose messages have all left the queue.
        let gone = self
            .points
            .partition_point(|(newest, _)| *newest < ends.oldest);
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
    use super::*;

    const QUEUE: QueueId = QueueId(1);

    fn noted(passes: &[(u64, u64, u64)]) -> MessageAges {
        let mut ages = MessageAges::default();
        for (at_ms, oldest, newest) in passes {
            ages.begin_pass();
            ages.record(
                QUEUE,
                *at_ms,
                QueueIdRange {
                    oldest: *oldest,
                    newest: *newest,
                },
            );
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
    fn age_entries_are_bounded_and_the_oldest_is_kept() {
        let passes: Vec<_> = (1..=1_000).map(|at| (at * 5, 1, at)).collect();
        let ages = noted(&passes);
        assert!(ages.queues[&QUEUE].points.len() <= POINTS_MAX);
        assert_eq!(ages.since_ms(QUEUE, 1), Some(5));
        assert_eq!(ages.since_ms(QUEUE, 1_000), Some(5_000));
    }
}
