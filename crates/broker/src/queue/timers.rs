//! One heap with the deadlines of all queues. `engine::deadlines` runs the queues that are due.
//!
//! A queue may be in the heap more than once. Running it too early is cheap and changes nothing, so
//! outdated entries are removed only when they are many.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use broker_core::Timestamp;
use broker_core::metadata::QueueId;
use parking_lot::Mutex;
use tokio::sync::Notify;

const PRUNED_LEN_MIN: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct Timers {
    heap: Mutex<BinaryHeap<Reverse<(Timestamp, QueueId)>>>,
    pub(crate) earliest_changed: Notify,
}

impl Timers {
    pub(crate) fn schedule(&self, at: Timestamp, queue: QueueId) {
        let mut heap = self.heap.lock();
        let first = heap.peek().is_none_or(|Reverse((first, _))| at < *first);
        heap.push(Reverse((at, queue)));
        drop(heap);
        if first {
            self.earliest_changed.notify_one();
        }
    }

    pub(crate) fn take_due(&self, now: Timestamp) -> Vec<QueueId> {
        let mut heap = self.heap.lock();
        let mut due = Vec::new();
        while let Some(Reverse((at, queue))) = heap.peek() {
            if *at > now {
                break;
            }
            due.push(*queue);
            heap.pop();
        }
        due
    }

    /// Keeps only the first deadline of each existing queue, which then schedules its next one. Does
    /// nothing unless the heap has twice as many entries as there are queues.
    pub(crate) fn prune(&self, queues: usize, exists: impl Fn(QueueId) -> bool) {
        let mut heap = self.heap.lock();
        if heap.len() >= PRUNED_LEN_MIN.max(2 * queues) {
            let mut entries = std::mem::take(&mut *heap).into_vec();
            drop(heap);
            entries.sort_unstable_by_key(|Reverse((at, queue))| (*queue, *at));
            entries.dedup_by_key(|Reverse((_, queue))| *queue);
            entries.retain(|Reverse((_, queue))| exists(*queue));
            self.heap.lock().extend(entries);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.heap.lock().peek().map(|Reverse((at, _))| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruning_keeps_the_first_deadline_of_each_existing_queue() {
        let timers = Timers::default();
        (0..3_000).for_each(|at| timers.schedule(Timestamp(at), QueueId(at % 3)));
        timers.prune(2, |queue| queue != QueueId(0));
        assert_eq!(timers.take_due(Timestamp(2)), [QueueId(1), QueueId(2)]);
        assert_eq!(timers.next_deadline(), None);
    }
}
