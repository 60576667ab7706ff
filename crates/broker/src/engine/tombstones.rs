//! Queues that were deleted on condition that they were empty. What was on its way to one of them is refused: it came
//! too late to prevent the deletion, and must not count as taken.
//!
//! Knows numbers of queues; not why a client deletes them.

use std::collections::VecDeque;

use broker_core::metadata::QueueId;
use parking_lot::Mutex;

/// So many are remembered. A message is on its way for milliseconds.
const QUEUES_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct EndedEmpty(Mutex<VecDeque<QueueId>>);

impl EndedEmpty {
    pub(crate) fn add(&self, queue: QueueId) {
        let mut queues = self.0.lock();
        if queues.len() == QUEUES_MAX {
            queues.pop_front();
        }
        queues.push_back(queue);
    }

    pub(crate) fn has(&self, queue: QueueId) -> bool {
        self.0.lock().contains(&queue)
    }
}
