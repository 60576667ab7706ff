//! Finds the ready message that expires first, for queues in which messages expire at any position
//! and not only at the head.
//!
//! This is a min-heap of expiry times and table positions, with lazy deletion. The entry of a
//! removed or unacked message stays until its time comes or stale entries outnumber the valid ones.
//! The caller passes a predicate that says which entries are still valid.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::table::TablePosition;
use crate::time::Timestamp;

/// A heap with at most this many entries is never cleaned up.
const CLEANUP_THRESHOLD: usize = 64;

#[derive(Debug, Default)]
pub(super) struct ExpiryHeap {
    heap: BinaryHeap<Reverse<(Timestamp, TablePosition)>>,
}

impl ExpiryHeap {
    pub(super) fn add(&mut self, at: Timestamp, place: TablePosition) {
        self.heap.push(Reverse((at, place)));
    }

    /// Returns the earliest expiry time, which may belong to a stale entry.
    pub(super) fn next(&self) -> Option<Timestamp> {
        self.heap.peek().map(|Reverse((at, _))| *at)
    }

    /// Removes and returns the first entry that is due and still valid.
    pub(super) fn take_due(
        &mut self,
        now: Timestamp,
        counts: impl Fn(TablePosition, Timestamp) -> bool,
    ) -> Option<TablePosition> {
        while let Some(Reverse((at, place))) = self.heap.peek().copied() {
            if at > now {
                return None;
            }
            self.heap.pop();
            if counts(place, at) {
                return Some(place);
            }
        }
        None
    }

    /// Returns whether the heap is so much larger than the `ready` message count that a clean-up is
    /// worthwhile.
    pub(super) fn is_stale(&self, ready: u64) -> bool {
        self.heap.len() > CLEANUP_THRESHOLD && self.heap.len() as u64 > ready.saturating_mul(4)
    }

    /// Drops stale entries. The cost is amortised over the removals that made them stale.
    pub(super) fn clean_up(&mut self, counts: impl Fn(TablePosition, Timestamp) -> bool) {
        self.heap.retain(|Reverse((at, place))| counts(*place, *at));
        self.heap.shrink_to(self.heap.len() * 2);
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.heap.capacity() * size_of::<Reverse<(Timestamp, TablePosition)>>()
    }
}
