//! Ends of messages that a leader has carried out and its group has not committed. They travel in numbered lots.
//!
//! Until they are committed they must show neither on this node's disk nor in an answer: if the node dies, the others
//! keep those messages. Knows numbers and ages; not which messages.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use storage::Commitment;

/// Longer than it takes from one commit to the next, a change of the leader included.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);

/// Ends that are in one batch. Later ones are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lot(u64);

#[derive(Default)]
pub(super) struct OpenEnds {
    /// With their beginnings. Bounded by the batches that are staged or in flight.
    lots: BTreeMap<Lot, Instant>,
    /// The one that is in no batch yet.
    gathering: Option<Lot>,
    last: Lot,
    last_commit: Option<Instant>,
}

impl OpenEnds {
    /// Messages have ended.
    pub(super) fn gather(&mut self) {
        if self.gathering.is_none() {
            self.last.0 += 1;
            self.lots.insert(self.last, Instant::now());
            self.gathering = Some(self.last);
        }
    }

    /// What has gathered goes into a batch.
    pub(super) fn depart(&mut self) -> Option<Lot> {
        self.gathering.take()
    }

    /// Its batch came to nothing. It goes with the next one, and the older number stands for both.
    pub(super) fn come_back(&mut self, lot: Lot) {
        if let Some(other) = self.gathering.replace(lot) {
            self.gathering = Some(lot.min(other));
            self.lots.remove(&lot.max(other));
        }
    }

    pub(super) fn committed(&mut self, lot: Lot) {
        self.lots.remove(&lot);
        self.last_commit = Some(Instant::now());
    }

    /// The lot up to which one has to wait for all ends so far; none if they are committed.
    pub(super) fn last(&self) -> Option<Lot> {
        (!self.lots.is_empty()).then_some(self.last)
    }

    pub(super) fn commitment(&self, up_to: Lot, now: Instant) -> Commitment {
        let is_recent = |moment: Instant| now < moment + OVERDUE_AFTER;
        match self.lots.range(..=up_to).next() {
            None => Commitment::Committed,
            Some((_, since)) if is_recent(*since) || self.last_commit.is_some_and(is_recent) => {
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
        ends.gather();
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
        ends.gather();
        lots.iter().for_each(|lot| ends.come_back(*lot));
        let again = send(&mut ends);
        assert_eq!(
            lots.map(|lot| ends.commitment(lot, now)),
            [Commitment::Pending; 2]
        );
        ends.committed(again);
        assert_eq!(ends.last(), None);
    }
}
