//! Remembers the sequence numbers of stores that have become empty.
//!
//! A reader may hold a location while its segment is deleted. If a later segment had the same number,
//! it would get the bytes of another item, with a valid checksum. So no number is used twice in a process.

use std::collections::HashMap;

use crate::location::StoreId;

/// Beyond this many stores, only the highest of their numbers is kept.
const STORES_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct UsedSequences {
    by_store: HashMap<StoreId, u32>,
    /// No other empty store has used a higher number.
    floor: u32,
}

impl UsedSequences {
    pub(super) fn record(&mut self, store: StoreId, newest: u32) {
        if self.by_store.len() == STORES_MAX {
            let forgotten = self.by_store.drain().map(|(_, newest)| newest);
            self.floor = forgotten.fold(self.floor, u32::max);
        }
        self.by_store.insert(store, newest);
    }

    /// Returns the number after which a store that gets a segment again must continue.
    pub(super) fn take(&mut self, store: StoreId) -> u32 {
        self.by_store.remove(&store).unwrap_or(self.floor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_continues_after_its_numbers_although_it_was_forgotten() {
        let mut used = UsedSequences::default();
        used.record(StoreId(0), 7);
        assert_eq!([1, 0].map(|store| used.take(StoreId(store))), [0, 7]);
        used.record(StoreId(0), 9);
        (1..=2 * STORES_MAX as u64).for_each(|store| used.record(StoreId(store), 1));
        assert!(used.by_store.len() <= STORES_MAX);
        assert_eq!(used.take(StoreId(0)), 9);
    }
}
