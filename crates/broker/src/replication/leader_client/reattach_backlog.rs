//! The consumers that wait to be attached again, in one line for each driver: a replica group, or the
//! classic queues of one node.
//!
//! A line has one task, which takes batches from it. A node that does not answer therefore delays no
//! other line.

use std::collections::VecDeque;

use broker_core::queue::ConsumerId;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use crate::queue::QueueDriver;

/// The most consumers in one batch. A leader serves its link in order, so this also limits how long a
/// heartbeat waits there.
pub(super) const BATCH_CONSUMERS_MAX: usize = 128;

/// A line exists as long as its task takes batches. The size is bounded by this node's consumers.
#[derive(Default)]
pub(super) struct ReattachBacklog(Mutex<FxHashMap<QueueDriver, VecDeque<ConsumerId>>>);

impl ReattachBacklog {
    /// Adds a consumer. Returns whether the caller must start the task of its line.
    pub(super) fn push(&self, driver: QueueDriver, consumer: ConsumerId) -> bool {
        let mut lines = self.0.lock();
        let is_new = !lines.contains_key(&driver);
        lines.entry(driver).or_default().push_back(consumer);
        is_new
    }

    /// Takes the next batch. After `None`, the task must take no more.
    pub(super) fn next_batch(&self, driver: QueueDriver) -> Option<Vec<ConsumerId>> {
        let mut lines = self.0.lock();
        let line = lines.get_mut(&driver)?;
        if line.is_empty() {
            lines.remove(&driver);
            return None;
        }
        let count = line.len().min(BATCH_CONSUMERS_MAX);
        Some(line.drain(..count).collect())
    }
}

#[cfg(test)]
mod tests {
    use broker_core::metadata::GroupId;

    use super::*;
    use crate::queue::QueueDriver::{Remote, Replicated, Transient};

    #[test]
    fn a_line_has_one_task_that_gets_each_consumer_once_in_bounded_batches() {
        let (backlog, group) = (ReattachBacklog::default(), Replicated(GroupId(1)));
        for count in [1, 127, 128, 129, 10_000] {
            let consumers = Vec::from_iter((0..count).map(ConsumerId));
            let tasks = consumers.iter().filter(|id| backlog.push(group, **id));
            assert_eq!(tasks.count(), 1);
            assert_eq!(backlog.next_batch(Replicated(GroupId(2))), None);
            let batches = Vec::from_iter(std::iter::from_fn(|| backlog.next_batch(group)));
            assert!(batches.iter().all(|own| own.len() <= BATCH_CONSUMERS_MAX));
            assert_eq!(batches.concat(), consumers);
        }
    }

    #[test]
    fn a_task_that_has_taken_the_last_batch_also_gets_a_later_consumer() {
        let backlog = ReattachBacklog::default();
        assert!(backlog.push(Transient, ConsumerId(1)));
        assert_eq!(backlog.next_batch(Transient), Some(vec![ConsumerId(1)]));
        assert!(!backlog.push(Transient, ConsumerId(2)));
        assert_eq!(backlog.next_batch(Transient), Some(vec![ConsumerId(2)]));
    }

    #[test]
    fn the_classic_queues_of_each_node_have_their_own_line() {
        let backlog = ReattachBacklog::default();
        let (silent, healthy) = (Remote(GroupId(1)), Remote(GroupId(2)));
        for id in 0..1_000 {
            backlog.push(silent, ConsumerId(id));
        }
        assert!(backlog.push(healthy, ConsumerId(1_000)));
        assert_eq!(backlog.next_batch(healthy), Some(vec![ConsumerId(1_000)]));
    }
}
