//! Remembers the queues that were recently deleted with `if-empty`, or while this node was cut off.
//!
//! A message that was in flight to such a queue is rejected. It arrived too late to prevent the
//! deletion, so it must not be confirmed as stored.

use std::collections::VecDeque;

use broker_core::metadata::QueueId;
use parking_lot::Mutex;

/// The number of queues that are remembered. A message is in flight for only milliseconds.
const QUEUES_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Tombstones(Mutex<VecDeque<QueueId>>);

impl Tombstones {
    pub(crate) fn add(&self, queue: QueueId) {
        let mut queues = self.0.lock();
        if queues.len() == QUEUES_MAX {
            queues.pop_front();
        }
        queues.push_back(queue);
    }

    pub(crate) fn contains(&self, queue: QueueId) -> bool {
        self.0.lock().contains(&queue)
    }
}
