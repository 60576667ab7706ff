//! Message removals that a leader has applied in memory but that its group has not committed.
//!
//! Removals are tracked in numbered *removal batches*, one for each log batch that carries any. An
//! uncommitted removal must not be visible on this node's disk or in a reply to a client, because
//! if the node dies, the other members still have the message.
//!
//! A journal flush cannot wait for the commit, because the commit may need the journal space that
//! the flush frees. The flush therefore reads the pending removals and keeps their messages as if
//! they were live, with their TTL and their delivery state. So does a snapshot, whose receiver may be
//! the member that the commit needs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use broker_core::metadata::QueueId;
use broker_core::queue::{EntryId, Expiry, WorkRecord};
use smallvec::SmallVec;
use storage::Location;

use crate::format::delivery_state::DeliveryState;
use crate::format::message_ref::MessageRef;

/// Longer than the normal time between two commits, even with a leader change in between.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);

/// Identifies the removals that are in one log batch. Later batches have greater ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RemovalBatchId(u64);

/// The commit status of removals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitStatus {
    Committed,
    Pending,
    /// The removals are not committed, and the group has made no progress for [`OVERDUE_AFTER`].
    Overdue,
}

/// A message whose removal is not committed, as the other members still have it.
pub(crate) struct RemovedMessage {
    pub(crate) content: MessageRef,
    pub(crate) expiry: Expiry,
    pub(crate) delivery_state: DeliveryState,
}

/// Messages that were removed from one queue, in the order of their removal.
#[derive(Debug, Default)]
pub(crate) struct RemovedMessages {
    /// The first and last id of each run of consecutive ids.
    pub(crate) ranges: SmallVec<(u64, u64), 1>,
    /// The removed messages that are not in any segment.
    pub(crate) residents: SmallVec<(EntryId, MessageRef, Expiry), 1>,
    /// The others. Their segments are not deleted before the commit.
    stored: Vec<(EntryId, Location, Expiry)>,
    /// The delivery states of those that had one.
    pub(crate) delivery_states: Vec<(EntryId, DeliveryState)>,
    /// Their delivery times, groups and keys.
    pub(crate) records: Vec<WorkRecord>,
    /// The lowest and the highest id.
    span: Option<(EntryId, EntryId)>,
}

impl RemovedMessages {
    pub(crate) fn add(
        &mut self,
        id: EntryId,
        content: &MessageRef,
        expiry: Expiry,
        delivery_state: Option<DeliveryState>,
    ) {
        match self.ranges.last_mut() {
            Some((_, last)) if *last + 1 == id.0 => *last = id.0,
            _ => self.ranges.push((id.0, id.0)),
        }
        match content.segment_location() {
            Some((_, location)) => self.stored.push((id, *location, expiry)),
            None => self.residents.push((id, content.clone(), expiry)),
        }
        self.delivery_states
            .extend(delivery_state.map(|state| (id, state)));
        let (lowest, highest) = self.span.unwrap_or((id, id));
        self.span = Some((lowest.min(id), highest.max(id)));
    }

    /// Adds the messages with these ids to `found`, which keeps only its `count_max` lowest ids.
    pub(crate) fn collect_lowest(
        &self,
        ids: &RangeInclusive<EntryId>,
        count_max: usize,
        found: &mut BTreeMap<EntryId, RemovedMessage>,
    ) {
        let end = match found.last_key_value() {
            Some((last, _)) if found.len() >= count_max => *last,
            _ => *ids.end(),
        };
        // A purge leaves millions of removals, most of which are skipped here.
        if self
            .span
            .is_none_or(|(lowest, highest)| highest < *ids.start() || lowest > end)
        {
            return;
        }
        let stored = self.stored.iter();
        let stored =
            stored.map(|(id, location, expiry)| (*id, MessageRef::Stored(*location), *expiry));
        let all = stored.chain(self.residents.iter().cloned());
        found.extend(
            all.filter(|(id, ..)| ids.contains(id))
                .map(|(id, content, expiry)| {
                    let delivery_state = DeliveryState::default();
                    (
                        id,
                        RemovedMessage {
                            content,
                            expiry,
                            delivery_state,
                        },
                    )
                }),
        );
        for (id, delivery_state) in &self.delivery_states {
            if let Some(message) = found.get_mut(id) {
                message.delivery_state = *delivery_state;
            }
        }
        while found.len() > count_max {
            found.pop_last();
        }
    }
}

struct RemovalBatch {
    since: Instant,
    removed: Vec<(QueueId, RemovedMessages)>,
}

#[derive(Default)]
pub(super) struct PendingRemovals {
    /// The uncommitted removal batches. Bounded by the log batches that are staged or in flight.
    batches: BTreeMap<RemovalBatchId, RemovalBatch>,
    /// The removal batch that is still being collected and is not in a log batch yet.
    current: Option<RemovalBatchId>,
    last_id: RemovalBatchId,
    last_commit: Option<Instant>,
}

impl PendingRemovals {
    /// Adds removals to the current removal batch.
    pub(super) fn add(&mut self, queue: QueueId, ended: RemovedMessages) {
        let removal_batch = self.current.get_or_insert_with(|| {
            self.last_id.0 += 1;
            self.last_id
        });
        let open = self
            .batches
            .entry(*removal_batch)
            .or_insert_with(|| RemovalBatch {
                since: Instant::now(),
                removed: Vec::new(),
            });
        open.removed.push((queue, ended));
    }

    /// Returns the pending removals of one queue. Scans the pending removals of all queues.
    pub(super) fn of_queue(&self, queue: QueueId) -> impl Iterator<Item = &RemovedMessages> {
        let all = self.batches.values().flat_map(|open| &open.removed);
        all.filter(move |(own, _)| *own == queue)
            .map(|(_, ended)| ended)
    }

    /// Closes the current removal batch, which is about to be staged, and returns its id.
    pub(super) fn submit(&mut self) -> Option<RemovalBatchId> {
        self.current.take()
    }

    /// Reopens a removal batch whose log batch was abandoned. It is merged with the current removal
    /// batch, and the older of the two ids then stands for both.
    pub(super) fn reopen(&mut self, removal_batch: RemovalBatchId) {
        if let Some(other) = self.current.replace(removal_batch) {
            self.current = Some(removal_batch.min(other));
            if let Some(newer) = self.batches.remove(&removal_batch.max(other))
                && let Some(older) = self.batches.get_mut(&removal_batch.min(other))
            {
                older.removed.extend(newer.removed);
            }
        }
    }

    pub(super) fn on_committed(&mut self, removal_batch: RemovalBatchId) {
        self.batches.remove(&removal_batch);
        self.last_commit = Some(Instant::now());
    }

    /// Returns the id to wait for to cover all removals so far, or `None` if they are all
    /// committed.
    pub(super) fn last_pending(&self) -> Option<RemovalBatchId> {
        (!self.batches.is_empty()).then_some(self.last_id)
    }

    pub(super) fn commit_status(&self, up_to: RemovalBatchId, now: Instant) -> CommitStatus {
        let is_recent = |moment: Instant| now < moment + OVERDUE_AFTER;
        match self.batches.range(..=up_to).next() {
            None => CommitStatus::Committed,
            Some((_, open)) if is_recent(open.since) || self.last_commit.is_some_and(is_recent) => {
                CommitStatus::Pending
            }
            Some(_) => CommitStatus::Overdue,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn send(removals: &mut PendingRemovals) -> RemovalBatchId {
        removals.add(QueueId(1), RemovedMessages::default());
        removals.submit().unwrap()
    }

    #[test]
    fn the_lowest_removed_messages_of_a_range_are_found_in_any_order_of_removal() {
        let removals = [[9_u32, 2, 7], [20, 21, 22], [8, 1, 4]].map(|ids| {
            let mut removed = RemovedMessages::default();
            for id in ids {
                let location = Location {
                    segment: 1,
                    offset: id,
                    len: 1,
                };
                removed.add(
                    EntryId(id.into()),
                    &MessageRef::Stored(location),
                    Expiry::NEVER,
                    None,
                );
            }
            removed
        });
        let offsets = |first: u64, last: u64, count_max: usize| {
            let mut found = BTreeMap::new();
            for removed in &removals {
                removed.collect_lowest(&(EntryId(first)..=EntryId(last)), count_max, &mut found);
            }
            let locations = found
                .values()
                .filter_map(|own| own.content.segment_location());
            Vec::from_iter(locations.map(|(_, location)| location.offset))
        };
        assert_eq!(offsets(2, u64::MAX, 3), [2, 4, 7]);
        assert_eq!(offsets(8, 20, 10), [8, 9, 20]);
        assert!(offsets(10, 19, 10).is_empty());
    }

    #[test]
    fn commit_status_waits_for_earlier_removal_batches_only() {
        let (mut removals, now) = (PendingRemovals::default(), Instant::now());
        let [first, second, _] = [(); 3].map(|()| send(&mut removals));
        removals.on_committed(second);
        assert_eq!(removals.commit_status(second, now), CommitStatus::Pending);
        assert_eq!(
            removals.commit_status(second, Instant::now() + OVERDUE_AFTER),
            CommitStatus::Overdue
        );
        removals.on_committed(first);
        assert_eq!(removals.commit_status(second, now), CommitStatus::Committed);
    }

    #[test]
    fn requeued_removals_stay_pending_until_their_next_batch_is_committed() {
        let (mut removals, now) = (PendingRemovals::default(), Instant::now());
        let batches = [(); 2].map(|()| send(&mut removals));
        removals.add(QueueId(2), RemovedMessages::default());
        batches
            .iter()
            .for_each(|removal_batch| removals.reopen(*removal_batch));
        let again = send(&mut removals);
        assert_eq!(
            batches.map(|removal_batch| removals.commit_status(removal_batch, now)),
            [CommitStatus::Pending; 2]
        );
        assert_eq!(removals.of_queue(QueueId(1)).count(), 3);
        removals.on_committed(again);
        assert_eq!(removals.last_pending(), None);
    }
}
