//! Message removals that a leader has applied in memory but that its group has not committed.
//!
//! Removals are tracked in numbered *removal batches*, one for each log batch that carries any. An
//! uncommitted removal must not be visible on this node's disk or in a reply to a client, because
//! if the node dies, the other members still have the message.
//!
//! A journal flush cannot wait for the commit, because the commit may need the journal space that
//! the flush frees. The flush therefore reads the pending removals and keeps their messages as if
//! they were live.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;

use crate::format::message_ref::Content;

/// Longer than the normal time between two commits, even with a leader change in between.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);

/// Identifies the removals that are in one log batch. Later batches have greater ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lot(u64);

/// The commit status of removals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Commitment {
    Committed,
    Pending,
    /// The removals are not committed, and the group has made no progress for [`OVERDUE_AFTER`].
    Overdue,
}

/// Messages that were removed from one queue, in the order of their removal.
#[derive(Debug, Default)]
pub(crate) struct Ended {
    /// The first and last id of each run of consecutive ids.
    pub(crate) ranges: Vec<(u64, u64)>,
    /// The removed messages that are not in any segment.
    pub(crate) residents: Vec<(EntryId, Content)>,
}

impl Ended {
    pub(crate) fn add(&mut self, id: EntryId, content: &Content) {
        match self.ranges.last_mut() {
            Some((_, last)) if *last + 1 == id.0 => *last = id.0,
            _ => self.ranges.push((id.0, id.0)),
        }
        if content.place().is_none() {
            self.residents.push((id, content.clone()));
        }
    }
}

struct Open {
    since: Instant,
    ended: Vec<(QueueId, Ended)>,
}

#[derive(Default)]
pub(super) struct OpenEnds {
    /// The uncommitted removal batches. Bounded by the log batches that are staged or in flight.
    lots: BTreeMap<Lot, Open>,
    /// The removal batch that is still being collected and is not in a log batch yet.
    gathering: Option<Lot>,
    last: Lot,
    last_commit: Option<Instant>,
}

impl OpenEnds {
    /// Adds removals to the current removal batch.
    pub(super) fn gather(&mut self, queue: QueueId, ended: Ended) {
        let lot = self.gathering.get_or_insert_with(|| {
            self.last.0 += 1;
            self.last
        });
        let open = self.lots.entry(*lot).or_insert_with(|| Open {
            since: Instant::now(),
            ended: Vec::new(),
        });
        open.ended.push((queue, ended));
    }

    /// Returns the pending removals of one queue. Scans the pending removals of all queues.
    pub(super) fn of(&self, queue: QueueId) -> impl Iterator<Item = &Ended> {
        let all = self.lots.values().flat_map(|open| &open.ended);
        all.filter(move |(own, _)| *own == queue)
            .map(|(_, ended)| ended)
    }

    /// Closes the current removal batch, which is about to be staged, and returns its id.
    pub(super) fn depart(&mut self) -> Option<Lot> {
        self.gathering.take()
    }

    /// Reopens a removal batch whose log batch was abandoned. It is merged with the current removal
    /// batch, and the older of the two ids then stands for both.
    pub(super) fn come_back(&mut self, lot: Lot) {
        if let Some(other) = self.gathering.replace(lot) {
            self.gathering = Some(lot.min(other));
            if let Some(newer) = self.lots.remove(&lot.max(other))
                && let Some(older) = self.lots.get_mut(&lot.min(other))
            {
                older.ended.extend(newer.ended);
            }
        }
    }

    pub(super) fn committed(&mut self, lot: Lot) {
        self.lots.remove(&lot);
        self.last_commit = Some(Instant::now());
    }

    /// Returns the id to wait for to cover all removals so far, or `None` if they are all
    /// committed.
    pub(super) fn last(&self) -> Option<Lot> {
        (!self.lots.is_empty()).then_some(self.last)
    }

    pub(super) fn commitment(&self, up_to: Lot, now: Instant) -> Commitment {
        let is_recent = |moment: Instant| now < moment + OVERDUE_AFTER;
        match self.lots.range(..=up_to).next() {
            None => Commitment::Committed,
            Some((_, open)) if is_recent(open.since) || self.last_commit.is_some_and(is_recent) => {
                Commitment::Pending
            }
            Some(_) => Commitment::Overdue,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(ends: &mut OpenEnds) -> Lot {
        ends.gather(QueueId(1), Ended::default());
        ends.depart().unwrap()
    }

    #[test]
    fn earlier_lots_are_waited_for_and_later_ones_are_not() {
        let (mut ends, now) = (OpenEnds::default(), Instant::now());
        let [first, second, _] = [(); 3].map(|()| send(&mut ends));
        ends.committed(second);
        assert_eq!(ends.commitment(second, now), Commitment::Pending);
        assert_eq!(
            ends.commitment(second, Instant::now() + OVERDUE_AFTER),
            Commitment::Overdue
        );
        ends.committed(first);
        assert_eq!(ends.commitment(second, now), Commitment::Committed);
    }

    #[test]
    fn lots_that_come_back_stay_open_until_their_next_batch_is_committed() {
        let (mut ends, now) = (OpenEnds::default(), Instant::now());
        let lots = [(); 2].map(|()| send(&mut ends));
        ends.gather(QueueId(2), Ended::default());
        lots.iter().for_each(|lot| ends.come_back(*lot));
        let again = send(&mut ends);
        assert_eq!(
            lots.map(|lot| ends.commitment(lot, now)),
            [Commitment::Pending; 2]
        );
        assert_eq!(ends.of(QueueId(1)).count(), 3);
        ends.committed(again);
        assert_eq!(ends.last(), None);
    }
}
