//! One heap with the deadlines of all queues. `engine::deadlines` runs the queues that are due.
//!
//! A queue may be in the heap more than once. Running it too early is cheap and changes nothing, so
//! outdated entries are never searched for and removed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use broker_core::Timestamp;
use broker_core::metadata::QueueId;
use parking_lot::Mutex;
use tokio::sync::Notify;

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

    pub(crate) fn next_deadline(&self) -> Option<Timestamp> {
        self.heap.lock().peek().map(|Reverse((at, _))| *at)
    }
}
