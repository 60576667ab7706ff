//! Tracks which targets already have a message that the broker republishes, so that a retry can
//! skip them.
//!
//! This applies to messages that stay in their source queue until every target has them:
//! at-least-once dead letters, delayed messages, and messages that an operator moves.
//!
//! The progress is kept in memory by the leader of the source queue. After a restart or a leader
//! change, every target gets the message again. That can duplicate the message but never loses it.
//! A shovel or a federation link keeps the progress of its messages itself.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;

/// Where a message is republished to. Progress towards one destination does not count for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepublishDestination {
    /// The dead-letter exchange of the message's queue, or the delayed exchange that owns its
    /// store.
    Configured,
    /// The hash of the exchange and routing key that an operator or a link chose.
    Chosen(u64),
}

impl RepublishDestination {
    pub(crate) fn chosen(exchange: &str, routing_key: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        (exchange, routing_key).hash(&mut hasher);
        Self::Chosen(hasher.finish())
    }
}

/// What earlier attempts to republish one message have achieved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RepublishProgress {
    destination: RepublishDestination,
    /// The router's random seed. It is reused so that a random exchange does not pick a second
    /// queue on a retry.
    pub(crate) seed: u64,
    /// Whether the recent-history exchanges on the route have recorded the message.
    pub(crate) in_histories: bool,
    /// Whether the direct replies on the route have been sent.
    pub(crate) replied: bool,
    /// Whether the only attempt of an at-most-once dead letter has failed.
    pub(crate) is_refused: bool,
    /// Whether that was because a target could not be reached, and not by a rule of the target.
    pub(crate) is_unreached: bool,
    /// The targets that have accepted the message, sorted. Bounded by the number of existing
    /// queues.
    accepted: Arc<[QueueId]>,
}

impl RepublishProgress {
    pub(crate) fn new(destination: RepublishDestination) -> Self {
        Self {
            destination,
            seed: rand::random(),
            in_histories: false,
            replied: false,
            is_refused: false,
            is_unreached: false,
            accepted: Arc::default(),
        }
    }

    /// Returns whether this queue, or this store of a delayed exchange, has accepted the message.
    pub(crate) fn is_accepted_by(&self, target: QueueId) -> bool {
        self.accepted.binary_search(&target).is_ok()
    }

    /// Returns whether any target has accepted the message.
    pub(crate) fn is_accepted(&self) -> bool {
        !self.accepted.is_empty()
    }

    /// Adds targets that have accepted the message, and drops those that no longer exist.
    pub(crate) fn add(&mut self, targets: &[QueueId], exists: impl Fn(QueueId) -> bool) {
        let all = self.accepted.iter().chain(targets).copied();
        let mut taken: Vec<QueueId> = all.filter(|target| exists(*target)).collect();
        taken.sort_unstable();
        taken.dedup();
        self.accepted = taken.into();
    }
}

/// The progress of the messages of one queue. A message has at most one row, which exists from a
/// partly successful attempt until the message leaves the queue.
#[derive(Debug, Default)]
pub(crate) struct ProgressTable(BTreeMap<EntryId, RepublishProgress>);

impl ProgressTable {
    /// Returns the progress that the next attempt starts from.
    pub(crate) fn get_or_new(
        &self,
        entry: EntryId,
        destination: RepublishDestination,
    ) -> RepublishProgress {
        match self.0.get(&entry) {
            Some(known) if known.destination == destination => known.clone(),
            _ => RepublishProgress::new(destination),
        }
    }

    /// Stores the result of an attempt, unless it made no progress.
    pub(crate) fn record(&mut self, entry: EntryId, mut progress: RepublishProgress) {
        if progress.accepted.is_empty()
            && !progress.in_histories
            && !progress.replied
            && !progress.is_refused
        {
            return;
        }
        // Adjacent messages usually have the same targets, so they share one list.
        if let Some((_, before)) = self.0.range(..entry).next_back()
            && before.accepted == progress.accepted
        {
            progress.accepted = before.accepted.clone();
        }
        self.0.insert(entry, progress);
    }

    /// Lets the next attempt of a refused dead letter try its targets again.
    pub(crate) fn forget_refusal(&mut self, entry: EntryId) {
        if let Some(progress) = self.0.get_mut(&entry) {
            (progress.is_refused, progress.is_unreached) = (false, false);
        }
    }

    /// Removes the row of a message that has left its queue.
    pub(crate) fn remove(&mut self, entry: EntryId) {
        self.0.remove(&entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken_by(targets: &[QueueId]) -> RepublishProgress {
        let mut progress = RepublishProgress::new(RepublishDestination::Configured);
        progress.add(targets, |_| true);
        progress
    }

    #[test]
    fn targets_accumulate_and_deleted_ones_are_forgotten() {
        let mut progress = taken_by(&[QueueId(9), QueueId(3)]);
        progress.add(&[QueueId(5), QueueId(9)], |target| target != QueueId(3));
        assert_eq!(progress.accepted.to_vec(), [QueueId(5), QueueId(9)]);
    }

    #[test]
    fn republish_progress_is_kept_until_the_message_leaves() {
        let (entry, target) = (EntryId(1), QueueId(7));
        let mut table = ProgressTable::default();
        table.record(entry, taken_by(&[target]));
        assert!(
            table
                .get_or_new(entry, RepublishDestination::Configured)
                .is_accepted_by(target)
        );
        assert!(
            !table
                .get_or_new(entry, RepublishDestination::chosen("x", b"k"))
                .is_accepted_by(target)
        );
        table.remove(entry);
        assert!(table.0.is_empty());
    }

    #[test]
    fn a_failed_attempt_records_nothing_and_adjacent_messages_share_a_target_list() {
        let mut table = ProgressTable::default();
        table.record(EntryId(1), taken_by(&[]));
        table.record(EntryId(2), taken_by(&[QueueId(7)]));
        table.record(EntryId(3), taken_by(&[QueueId(7)]));
        let rows: Vec<&RepublishProgress> = table.0.values().collect();
        assert_eq!(rows.len(), 2);
        assert!(Arc::ptr_eq(&rows[0].accepted, &rows[1].accepted));
    }
}
