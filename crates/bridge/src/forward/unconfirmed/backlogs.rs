//! The messages that wait for particular queues behind an exchange.
//!
//! Each set of refusing queues has its own backlog, so that a queue that stays full does not delay
//! the messages for one that has recovered. Only the oldest message of a backlog is tried after a
//! delay, because every refusal is counted and may produce a dead letter.

use std::collections::{BTreeMap, VecDeque};

use broker_core::metadata::QueueId;

use super::Entry;

/// How many messages follow one that its queues no longer refuse. With two, the number in flight
/// doubles with each round trip.
const FOLLOWERS: usize = 2;

#[derive(Default)]
pub(super) struct Backlogs {
    /// Each backlog is in the order of the source, and none is empty.
    by_targets: BTreeMap<Vec<QueueId>, VecDeque<Entry>>,
    count: usize,
}

impl Backlogs {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn add(&mut self, targets: Vec<QueueId>, mut entry: Entry) {
        entry.refused_by = Some(targets.clone());
        let backlog = self.by_targets.entry(targets).or_default();
        let at = backlog.partition_point(|other| other.delivery.tag < entry.delivery.tag);
        backlog.insert(at, entry);
        self.count += 1;
    }

    /// Moves up to `most` messages of each backlog to `due`.
    pub(super) fn release_each(&mut self, most: usize, due: &mut VecDeque<Entry>) {
        for backlog in self.by_targets.values_mut() {
            let count = most.min(backlog.len());
            due.extend(backlog.drain(..count));
            self.count -= count;
        }
        self.by_targets.retain(|_, backlog| !backlog.is_empty());
    }

    /// Moves the next messages for these queues to `due`, after one has left their backlog.
    pub(super) fn release_next(&mut self, targets: &[QueueId], due: &mut VecDeque<Entry>) {
        let Some(backlog) = self.by_targets.get_mut(targets) else {
            return;
        };
        let count = FOLLOWERS.min(backlog.len());
        due.extend(backlog.drain(..count));
        self.count -= count;
        if backlog.is_empty() {
            self.by_targets.remove(targets);
        }
    }
}
