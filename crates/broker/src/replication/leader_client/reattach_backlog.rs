//! The consumers that wait to be attached again, in one line for each group.
//!
//! A line has one task, which takes batches from it. A group whose leader does not answer therefore
//! delays no other group.

use std::collections::{BTreeMap, VecDeque};

use broker_core::metadata::GroupId;
use broker_core::queue::ConsumerId;
use parking_lot::Mutex;

/// The most consumers in one batch. A leader serves its link in order, so this also limits how long a
/// heartbeat waits there.
pub(super) const BATCH_CONSUMERS_MAX: usize = 128;

/// A line exists as long as its task takes batches. Transient queues have no group. The size is
/// bounded by this node's consumers.
#[derive(Default)]
pub(super) struct ReattachBacklog(Mutex<BTreeMap<Option<GroupId>, VecDeque<ConsumerId>>>);

impl ReattachBacklog {
    /// Adds a consumer. Returns whether the caller must start the task of its line.
    pub(super) fn push(&self, group: Option<GroupId>, consumer: ConsumerId) -> bool {
        let mut lines = self.0.lock();
        let is_new = !lines.contains_key(&group);
        lines.entry(group).or_default().push_back(consumer);
        is_new
    }

    /// Takes the next batch. After `None`, the task must take no more.
    pub(super) fn next_batch(&self, group: Option<GroupId>) -> Option<Vec<ConsumerId>> {
        let mut lines = self.0.lock();
        let line = lines.get_mut(&group)?;
        if line.is_empty() {
            lines.remove(&group);
            return None;
        }
        let count = line.len().min(BATCH_CONSUMERS_MAX);
        Some(line.drain(..count).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_one_task_that_gets_each_consumer_once_in_bounded_batches() {
        let (backlog, group) = (ReattachBacklog::default(), Some(GroupId(1)));
        for count in [1, 127, 128, 129, 10_000] {
            let consumers = Vec::from_iter((0..count).map(ConsumerId));
            let tasks = consumers.iter().filter(|id| backlog.push(group, **id));
            assert_eq!(tasks.count(), 1);
            assert_eq!(backlog.next_batch(Some(GroupId(2))), None);
            let batches = Vec::from_iter(std::iter::from_fn(|| backlog.next_batch(group)));
            assert!(batches.iter().all(|own| own.len() <= BATCH_CONSUMERS_MAX));
            assert_eq!(batches.concat(), consumers);
        }
    }

    #[test]
    fn a_task_that_has_taken_the_last_batch_also_gets_a_later_consumer() {
        let backlog = ReattachBacklog::default();
        assert!(backlog.push(None, ConsumerId(1)));
        assert_eq!(backlog.next_batch(None), Some(vec![ConsumerId(1)]));
        assert!(!backlog.push(None, ConsumerId(2)));
        assert_eq!(backlog.next_batch(None), Some(vec![ConsumerId(2)]));
    }
}
