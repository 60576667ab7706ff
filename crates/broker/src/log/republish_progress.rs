//! Which targets have a message that the broker republishes and keeps until all of them do: an at-least-once dead
//! letter, a delayed message, a message that an operator moves. A retry leaves those targets out.
//!
//! Kept in memory by the node that leads the source queue. After a restart or a change of leader every target gets the
//! message again, which duplicates it and never loses it.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;

/// Where a message is republished to. Progress towards one destination does not count for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The dead-letter exchange of its queue, or the delayed exchange of its store.
    Configured,
    /// The hash of the exchange and routing key that an operator chose.
    Chosen(u64),
}

impl Destination {
    pub(crate) fn chosen(exchange: &str, routing_key: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        (exchange, routing_key).hash(&mut hasher);
        Self::Chosen(hasher.finish())
    }
}

/// What earlier attempts to republish one message have achieved.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    destination: Destination,
    /// For the router, so that a random exchange does not pick a second queue for a retry.
    pub(crate) seed: u64,
    /// Whether the recent-history exchanges on its way have it.
    pub(crate) in_histories: bool,
    /// Whether the direct replies on its way were sent.
    pub(crate) replied: bool,
    /// Sorted. Bounded by the queues that exist.
    taken: Arc<[QueueId]>,
}

impl Progress {
    fn new(destination: Destination) -> Self {
        Self {
            destination,
            seed: rand::random(),
            in_histories: false,
            replied: false,
            taken: Arc::default(),
        }
    }

    /// Whether this queue, or this store of a delayed exchange, has the message.
    pub(crate) fn has(&self, target: QueueId) -> bool {
        self.taken.binary_search(&target).is_ok()
    }

    /// Adds targets that have taken the message, and forgets those that were deleted.
    pub(crate) fn add(&mut self, targets: &[QueueId], exists: impl Fn(QueueId) -> bool) {
        let all = self.taken.iter().chain(targets).copied();
        let mut taken: Vec<QueueId> = all.filter(|target| exists(*target)).collect();
        taken.sort_unstable();
        taken.dedup();
        self.taken = taken.into();
    }
}

/// The progress of the messages of one queue. A message has at most one row, from a partly successful attempt until it
/// leaves the queue.
#[derive(Debug, Default)]
pub(crate) struct ProgressTable(BTreeMap<EntryId, Progress>);

impl ProgressTable {
    /// What the next attempt begins with.
    pub(crate) fn of(&self, entry: EntryId, destination: Destination) -> Progress {
        match self.0.get(&entry) {
            Some(known) if known.destination == destination => known.clone(),
            _ => Progress::new(destination),
        }
    }

    /// Keeps the outcome of an attempt, unless nothing was achieved.
    pub(crate) fn note(&mut self, entry: EntryId, mut progress: Progress) {
        if progress.taken.is_empty() && !progress.in_histories && !progress.replied {
            return;
        }
        // Neighbours mostly have the same targets, and share one list.
        if let Some((_, before)) = self.0.range(..entry).next_back()
            && before.taken == progress.taken
        {
            progress.taken = before.taken.clone();
        }
        self.0.insert(entry, progress);
    }

    /// The message has left its queue.
    pub(crate) fn forget(&mut self, entry: EntryId) {
        self.0.remove(&entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken_by(targets: &[QueueId]) -> Progress {
        let mut progress = Progress::new(Destination::Configured);
        progress.add(targets, |_| true);
        progress
    }

    #[test]
    fn targets_accumulate_and_deleted_ones_are_forgotten() {
        let mut progress = taken_by(&[QueueId(9), QueueId(3)]);
        progress.add(&[QueueId(5), QueueId(9)], |target| target != QueueId(3));
        assert_eq!(progress.taken.to_vec(), [QueueId(5), QueueId(9)]);
    }

    #[test]
    fn a_row_counts_for_its_destination_until_the_message_leaves() {
        let (entry, target) = (EntryId(1), QueueId(7));
        let mut table = ProgressTable::default();
        table.note(entry, taken_by(&[target]));
        assert!(table.of(entry, Destination::Configured).has(target));
        assert!(!table.of(entry, Destination::chosen("x", b"k")).has(target));
        table.forget(entry);
        assert!(table.0.is_empty());
    }

    #[test]
    fn a_failed_attempt_takes_no_row_and_equal_neighbours_share_their_list() {
        let mut table = ProgressTable::default();
        table.note(EntryId(1), taken_by(&[]));
        table.note(EntryId(2), taken_by(&[QueueId(7)]));
        table.note(EntryId(3), taken_by(&[QueueId(7)]));
        let rows: Vec<&Progress> = table.0.values().collect();
        assert_eq!(rows.len(), 2);
        assert!(Arc::ptr_eq(&rows[0].taken, &rows[1].taken));
    }
}
