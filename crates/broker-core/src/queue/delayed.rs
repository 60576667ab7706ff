//! Messages ordered by the time at which they are due. Used for delayed returns and for dead
//! letters that are waiting for a retry.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::table::TablePosition;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(super) struct DelayQueue {
    /// Keyed by due time and then by order of insertion.
    by_due: BTreeMap<(Timestamp, u64), TablePosition>,
    keys: FxHashMap<TablePosition, (Timestamp, u64)>,
    arrivals: u64,
}

impl DelayQueue {
    pub(super) fn len(&self) -> usize {
        self.by_due.len()
    }

    pub(super) fn insert(&mut self, place: TablePosition, due: Timestamp) {
        let key = (due, self.arrivals);
        self.arrivals += 1;
        self.by_due.insert(key, place);
        self.keys.insert(place, key);
    }

    pub(super) fn remove(&mut self, place: TablePosition) -> bool {
        let Some(key) = self.keys.remove(&place) else {
            return false;
        };
        self.by_due.remove(&key);
        self.shrink();
        true
    }

    /// Returns when this message is due.
    pub(super) fn due_of(&self, place: TablePosition) -> Option<Timestamp> {
        self.keys.get(&place).map(|(due, _)| *due)
    }

    pub(super) fn last_due(&self) -> Option<Timestamp> {
        self.by_due.last_key_value().map(|((due, _), _)| *due)
    }

    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.by_due.first_key_value().map(|((due, _), _)| *due)
    }

    /// Returns the earliest message, whether or not it is due.
    pub(super) fn first(&self) -> Option<TablePosition> {
        self.by_due.first_key_value().map(|(_, place)| *place)
    }

    /// Returns the earliest message if it is due.
    pub(super) fn first_due(&self, now: Timestamp) -> Option<TablePosition> {
        self.by_due
            .first_key_value()
            .filter(|((due, _), _)| *due <= now)
            .map(|(_, place)| *place)
    }

    fn shrink(&mut self) {
        if self.keys.capacity() > 64 && self.keys.len() * 4 < self.keys.capacity() {
            self.keys.shrink_to(self.keys.len() * 2);
        }
    }
}
