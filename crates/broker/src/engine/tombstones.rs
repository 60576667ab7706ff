//! Remembers recently deleted queues, so that the messages in flight to them can be rejected.
//!
//! A queue gets its tombstone before it leaves the queue map, so that every message finds one of the two.

use std::collections::{BTreeSet, VecDeque};

use broker_core::metadata::QueueId;
use parking_lot::Mutex;

/// The number of queues that are remembered, in about 2 MiB. A message from a paused node can be in
/// flight until that node's epoch ends.
const QUEUES_MAX: usize = 1 << 16;

#[derive(Default)]
pub(crate) struct Tombstones(Mutex<DeletedQueues>);

#[derive(Default)]
struct DeletedQueues {
    ids: BTreeSet<QueueId>,
    oldest_first: VecDeque<QueueId>,
}

impl Tombstones {
    pub(crate) fn add(&self, queue: QueueId) {
        let mut queues = self.0.lock();
        if !queues.ids.insert(queue) {
            return;
        }
        if queues.oldest_first.len() == QUEUES_MAX
            && let Some(oldest) = queues.oldest_first.pop_front()
        {
            queues.ids.remove(&oldest);
        }
        queues.oldest_first.push_back(queue);
    }

    pub(crate) fn contains(&self, queue: QueueId) -> bool {
        self.0.lock().ids.contains(&queue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_earliest_deletion_is_forgotten_at_the_limit() {
        let tombstones = Tombstones::default();
        let ids = Vec::from_iter((0..=QUEUES_MAX as u64).rev().map(QueueId));
        for id in &ids {
            tombstones.add(*id);
            tombstones.add(*id);
        }
        assert!(!tombstones.contains(ids[0]));
        assert!(ids[1..].iter().all(|id| tombstones.contains(*id)));
    }
}
