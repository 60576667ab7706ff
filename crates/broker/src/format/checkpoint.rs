//! The checkpoint of a durable queue: its format, and the state that is kept to write the next one.
//!
//! # Why checkpoints exist
//!
//! Publishes, removals and requeues are first logged in the shared journal. Before a journal file
//! is reused, its live messages move to their queues' segments. The other commands in the file are
//! not copied, and a segment does not record which of its messages were removed later. So the flush
//! (`lifecycle::flush`) also writes a checkpoint for each queue that has commands in the file. It
//! holds everything that the segments lack:
//!
//! - The *floor*, which is the id of the first live entry. Every lower id is removed.
//! - The ranges of ids above the floor that are removed but still in a segment.
//! - The delivery state of live entries that were requeued or are being dead-lettered.
//! - The last committed delivery intent, which says what may have been delivered.
//!
//! For a queue that is consumed in order, that is two numbers, whatever its depth.
//! [`CheckpointState`] is updated as the queue runs and writes the checkpoint.
//! [`QueueCheckpoint::read`] parses it.
//!
//! # Recovery
//!
//! Storage keeps each checkpoint with the last log index that it covers, which is the end of the
//! flushed file. Recovery loads the segments, skips the entries that the checkpoint lists as
//! removed, and replays the journal after that index. Entry ids are derived from log positions, so
//! a message that is both in a segment and in the journal has the same id in each and is restored
//! once.
//!
//! # Why it is safe
//!
//! A checkpoint must never list a live message as removed. Ranges are merged only across gaps that
//! contain no live entry. The leader of a replicated queue removes a message from memory before the
//! removal is committed, and the other members keep the message if the leader fails.
//! [`CheckpointState::write_with_pending`] therefore records such messages as live.
//!
//! Individual deliveries are not logged. `queue::delivery_log` explains how a message still gets the
//! `redelivered` flag and its counts after a crash.
//!
//! # Format
//!
//! ```text
//! checkpoint = version u8 · floor u64 · watermark u64
//!            · removed u32 · (first u64 · last u64) * removed
//!            · states u32 · (id u64 · delivery state (see `delivery_state`)) * states
//!            · delivery intent (see `delivery_intent`)
//! ```
//!
//! A work queue's checkpoint also has an appendix (`work_records`).
//!
//! Version 5 has no intent, and is still written for a queue that has none. Releases up to 0.4.0 have a
//! *delivery watermark* instead: the messages up to about this log index may have been delivered.
//! `migrate::checkpoint` converts the versions before 5.

mod ranges;

use std::collections::BTreeMap;

use broker_core::queue::{EntryId, WorkRecord};

use self::ranges::IdRanges;
use super::delivery_intent::DeliveryIntent;
use super::delivery_state::{DELIVERY_STATE_BYTES, DeliveryState};
use crate::migrate;

const VERSION: u8 = 6;
const VERSION_WITHOUT_INTENT: u8 = 5;

/// The data that a queue keeps for its next checkpoint.
#[derive(Debug, Default)]
pub(crate) struct CheckpointState {
    /// Removed entries whose bytes are still in a segment. The number of ranges is bounded by the
    /// live entries: ranges are merged across gaps without a live entry, and pruned below the floor
    /// at every checkpoint.
    removed: IdRanges,
    /// The delivery state of live entries that were requeued or are being dead-lettered.
    delivery_states: BTreeMap<u64, DeliveryState>,
    /// The delivery watermark of an earlier release, or 0.
    watermark: u64,
    /// The last committed delivery intent, unless it is empty.
    intent: Option<Box<DeliveryIntent>>,
}

/// A parsed checkpoint.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueCheckpoint {
    /// All entries with a lower id are removed.
    pub(crate) floor: u64,
    pub(crate) removed: IdRanges,
    pub(crate) delivery_states: BTreeMap<u64, DeliveryState>,
    /// The delivery watermark of an earlier release, or 0.
    pub(crate) watermark: u64,
    pub(crate) intent: Option<Box<DeliveryIntent>>,
    /// The records of the appendix, in the order in which they were written.
    pub(crate) work_records: Vec<WorkRecord>,
}

impl CheckpointState {
    #[inline]
    pub(crate) fn record_removal(&mut self, id: EntryId, stored: bool) {
        if !self.delivery_states.is_empty() {
            self.delivery_states.remove(&id.0);
        }
        if stored {
            self.removed.insert(id.0);
        }
    }

    pub(crate) fn record_return(&mut self, id: EntryId, counted: DeliveryState) {
        self.delivery_states.insert(id.0, counted);
    }

    /// Returns the live entries that were requeued or are being dead-lettered, with their state.
    pub(crate) fn delivery_states(&self) -> impl Iterator<Item = (EntryId, DeliveryState)> {
        let counted = self.delivery_states.iter();
        counted.map(|(id, counted)| (EntryId(*id), *counted))
    }

    /// Returns a copy that has only the removed ranges.
    pub(crate) fn removed_only(&self) -> Self {
        Self {
            removed: self.removed.clone(),
            ..Self::default()
        }
    }

    /// Restores the state from a checkpoint.
    pub(crate) fn from_checkpoint(checkpoint: QueueCheckpoint) -> Self {
        Self {
            removed: checkpoint.removed,
            delivery_states: checkpoint.delivery_states,
            watermark: checkpoint.watermark,
            intent: checkpoint.intent,
        }
    }

    /// Applies a committed intent. It replaces the earlier ones, and the watermark.
    pub(crate) fn set_intent(&mut self, intent: DeliveryIntent) {
        self.watermark = 0;
        self.intent = (!intent.is_empty()).then(|| Box::new(intent));
    }

    pub(crate) fn intent(&self) -> Option<&DeliveryIntent> {
        self.intent.as_deref()
    }

    /// Applies a committed watermark. Zero clears it.
    pub(crate) fn restore_watermark(&mut self, up_to_index: u64) {
        self.watermark = match up_to_index {
            0 => 0,
            index => self.watermark.max(index),
        };
    }

    /// Returns the last log index whose messages may have been delivered.
    pub(crate) fn watermark(&self) -> u64 {
        self.watermark
    }

    /// Records that an entry was copied to a segment but is no longer live.
    pub(crate) fn mark_removed(&mut self, id: EntryId) {
        self.removed.insert(id.0);
    }

    /// Records that no entry with a lower id is live.
    pub(crate) fn mark_removed_below(&mut self, id: u64) {
        let below = id.checked_sub(1).map(|last| (0, last));
        self.removed = self.removed.iter().chain(below).collect();
    }

    /// Marks an entry as live again. This node may have removed it as a leader that was deposed
    /// before the removal was logged.
    pub(crate) fn mark_live(&mut self, id: EntryId) {
        self.removed.remove(id.0);
    }

    /// Returns whether an entry whose bytes are in a segment is removed.
    pub(crate) fn is_removed(&self, id: u64) -> bool {
        self.removed.contains(id)
    }

    /// Returns the delivery state of a live entry that is loaded from a segment, or `None` if none
    /// is recorded.
    pub(crate) fn delivery_state_of(&self, id: u64) -> Option<DeliveryState> {
        self.delivery_states.get(&id).copied()
    }

    /// Returns the first live entry at or after `from` that has a delivery state.
    pub(crate) fn next_with_state(&self, from: u64) -> Option<u64> {
        self.delivery_states.range(from..).next().map(|(id, _)| *id)
    }

    /// Returns whether there are enough removed ranges to make merging worthwhile.
    pub(crate) fn needs_merge(&self) -> bool {
        self.removed.needs_merge()
    }

    /// Merges the removed ranges. `next_live` returns the first live entry at or after an id.
    pub(crate) fn merge_ranges(&mut self, next_live: impl FnMut(u64) -> Option<u64>) {
        self.removed.merge(next_live);
    }

    /// Writes the checkpoint of a queue whose first live entry is `floor`.
    pub(crate) fn write(&mut self, floor: u64, out: &mut Vec<u8>) {
        self.write_with_pending(floor, Vec::new(), &[], out);
    }

    /// Like `write`, but records the entries in `open` as live. These are inclusive ranges of ids
    /// whose removal is not yet committed, and `open_states` has their delivery states.
    pub(crate) fn write_with_pending(
        &mut self,
        floor: u64,
        mut open: Vec<(u64, u64)>,
        open_states: &[(EntryId, DeliveryState)],
        out: &mut Vec<u8>,
    ) {
        self.removed.remove_below(floor);
        open.sort_unstable();
        let lowest = open.first().map_or(floor, |(first, _)| floor.min(*first));
        let below = (lowest < floor).then(|| (lowest, floor - 1));
        let dead = ranges::subtract(below.into_iter().chain(self.removed.iter()), &open);
        out.push(
            self.intent
                .as_ref()
                .map_or(VERSION_WITHOUT_INTENT, |_| VERSION),
        );
        out.extend_from_slice(&lowest.to_le_bytes());
        out.extend_from_slice(&self.watermark.to_le_bytes());
        out.extend_from_slice(&(dead.len() as u32).to_le_bytes());
        for (first, last) in dead {
            out.extend_from_slice(&first.to_le_bytes());
            out.extend_from_slice(&last.to_le_bytes());
        }
        let states = open_states.len() + self.delivery_states.len();
        out.extend_from_slice(&(states as u32).to_le_bytes());
        for (id, counted) in open_states.iter().copied().chain(self.delivery_states()) {
            out.extend_from_slice(&id.0.to_le_bytes());
            counted.put(out);
        }
        if let Some(intent) = &self.intent {
            intent.put(out);
        }
    }
}

impl QueueCheckpoint {
    /// Parses a checkpoint. Returns `None` if it is damaged or has an unknown version.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let (&version, rest) = bytes.split_first()?;
        if !matches!(version, VERSION | VERSION_WITHOUT_INTENT) {
            return Self::read(&migrate::checkpoint::to_version_5(version, rest)?);
        }
        let (dead_bytes, counted_bytes) = (16, 8 + DELIVERY_STATE_BYTES);
        let (floor, rest) = rest.split_first_chunk::<8>()?;
        let (handed_out, rest) = rest.split_first_chunk::<8>()?;
        let (count, rest) = rest.split_first_chunk::<4>()?;
        let dead_len = (u32::from_le_bytes(*count) as usize).checked_mul(dead_bytes)?;
        let (dead, rest) = rest.split_at_checked(dead_len)?;
        let (count, rest) = rest.split_first_chunk::<4>()?;
        let counted_len = (u32::from_le_bytes(*count) as usize).checked_mul(counted_bytes)?;
        let (counted, rest) = rest.split_at_checked(counted_len)?;
        let intent = match version {
            VERSION => Some(Box::new(DeliveryIntent::read(rest)?)),
            _ if rest.is_empty() => None,
            _ => return None,
        };
        let id = |chunk: &[u8]| u64::from_le_bytes(chunk.try_into().expect("eight octets"));
        let counted = counted.chunks_exact(counted_bytes).map(|chunk| {
            let (at, counts) = chunk.split_at(8);
            Some((id(at), DeliveryState::read(counts)?))
        });
        // Each chunk holds the first and last id of a range.
        let dead_ranges = dead
            .chunks_exact(dead_bytes)
            .map(|chunk| (id(&chunk[..8]), id(&chunk[8..])))
            .collect();
        Some(Self {
            floor: u64::from_le_bytes(*floor),
            watermark: u64::from_le_bytes(*handed_out),
            intent,
            removed: dead_ranges,
            delivery_states: counted.collect::<Option<_>>()?,
            work_records: Vec::new(),
        })
    }

    /// Like `read`, with the appendix.
    pub(crate) fn read_stored(stored: &storage::Checkpoint) -> Option<Self> {
        Some(Self {
            work_records: super::work_records::read(&stored.appendix)?,
            ..Self::read(&stored.blob)?
        })
    }

    /// Returns whether the entry was removed when the checkpoint was written.
    pub(crate) fn is_removed(&self, id: u64) -> bool {
        id < self.floor || self.removed.contains(id)
    }
}

#[cfg(test)]
mod tests {
    use broker_core::Timestamp;

    use super::*;
    use crate::format::delivery_state::RequeueState;

    const COUNTED: DeliveryState = DeliveryState {
        delivery_count: 1,
        acquired_count: 2,
        requeue_state: RequeueState::Delayed(Timestamp(99)),
    };

    #[test]
    fn checkpoints_of_earlier_versions_still_read() {
        let mut first = vec![1];
        for number in [4u64, 0] {
            first.extend_from_slice(&number.to_le_bytes());
        }
        first.extend_from_slice(&2u32.to_le_bytes());
        for dead in [5u64, 9] {
            first.extend_from_slice(&dead.to_le_bytes());
        }
        first.extend_from_slice(&1u32.to_le_bytes());
        first.extend_from_slice(&7u64.to_le_bytes());
        let mut second = [&[2], &first[1..]].concat();
        for count in [1u32, 2] {
            first.extend_from_slice(&count.to_le_bytes());
        }
        COUNTED.put(&mut second);
        let in_line = DeliveryState {
            requeue_state: RequeueState::Ready,
            ..COUNTED
        };
        for (bytes, counted) in [(first, in_line), (second, COUNTED)] {
            let read = QueueCheckpoint::read(&bytes).unwrap();
            assert_eq!(read.removed.iter().collect::<Vec<_>>(), [(5, 5), (9, 9)]);
            assert_eq!(read.delivery_states[&7], counted);
        }
    }

    #[test]
    fn a_checkpoint_of_the_third_version_still_reads() {
        let fields: [&[u8]; 9] = [
            &[3],
            &[4, 0, 0, 0, 0, 0, 0, 0],
            &[70, 0, 0, 0, 0, 0, 0, 0],
            &[1, 0, 0, 0],
            &[5, 0, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 0, 0, 0, 0],
            &[1, 0, 0, 0],
            &[7, 0, 0, 0, 0, 0, 0, 0],
            &[1, 0, 0, 0, 2, 0, 0, 0],
            &[1, 99, 0, 0, 0, 0, 0, 0, 0],
        ];
        let read = QueueCheckpoint::read(&fields.concat()).unwrap();
        assert_eq!((read.floor, read.watermark), (4, 70));
        assert_eq!(read.removed.iter().collect::<Vec<_>>(), [(5, 6)]);
        assert_eq!(read.delivery_states[&7], COUNTED);
    }

    #[test]
    fn a_checkpoint_keeps_exceptions_above_the_floor_only() {
        let mut checkpoint = CheckpointState::default();
        for id in [1, 2, 5, 9] {
            checkpoint.record_removal(EntryId(id), true);
        }
        checkpoint.record_removal(EntryId(6), false);
        checkpoint.record_return(EntryId(7), COUNTED);
        let mut bytes = Vec::new();
        checkpoint.write(4, &mut bytes);
        let read = QueueCheckpoint::read(&bytes).unwrap();
        assert_eq!(read.floor, 4);
        assert_eq!(read.removed.iter().collect::<Vec<_>>(), [(5, 5), (9, 9)]);
        assert_eq!(read.delivery_states[&7], COUNTED);
        assert!(
            read.is_removed(1) && read.is_removed(5) && !read.is_removed(6) && !read.is_removed(7)
        );
    }

    #[test]
    fn a_checkpoint_keeps_entries_live_until_their_removals_are_committed() {
        let mut checkpoint = CheckpointState::default();
        (1..=20)
            .filter(|id| *id != 10)
            .for_each(|id| checkpoint.record_removal(EntryId(id), true));
        let mut living = |open| {
            let mut bytes = Vec::new();
            checkpoint.write_with_pending(10, open, &[], &mut bytes);
            let read = QueueCheckpoint::read(&bytes).unwrap();
            Vec::from_iter((1..=20).filter(|id| !read.is_removed(*id)))
        };
        assert_eq!(
            living(vec![(14, 15), (3, 4), (9, 9), (20, 20)]),
            [3, 4, 9, 10, 14, 15, 20]
        );
        assert_eq!(living(vec![]), [10]);
    }

    #[test]
    fn a_checkpoint_keeps_the_counts_of_an_entry_until_its_removal_is_committed() {
        let mut checkpoint = CheckpointState::default();
        checkpoint.record_return(EntryId(9), COUNTED);
        let mut bytes = Vec::new();
        checkpoint.write_with_pending(9, vec![(7, 7)], &[(EntryId(7), COUNTED)], &mut bytes);
        let read = QueueCheckpoint::read(&bytes).unwrap();
        assert_eq!(read.delivery_states, [(7, COUNTED), (9, COUNTED)].into());
    }

    #[test]
    fn the_counts_of_an_entry_end_with_it() {
        let mut checkpoint = CheckpointState::default();
        checkpoint.record_return(EntryId(7), COUNTED);
        checkpoint.record_removal(EntryId(7), true);
        let mut bytes = Vec::new();
        checkpoint.write(8, &mut bytes);
        assert_eq!(
            QueueCheckpoint::read(&bytes).unwrap(),
            QueueCheckpoint {
                floor: 8,
                ..Default::default()
            }
        );
    }

    #[test]
    fn only_a_checkpoint_with_an_intent_needs_the_sixth_version() {
        let mut checkpoint = CheckpointState::default();
        let written = |checkpoint: &mut CheckpointState| {
            let mut bytes = Vec::new();
            checkpoint.write(1, &mut bytes);
            let read = QueueCheckpoint::read(&bytes).unwrap();
            (bytes[0], read.watermark, read.intent)
        };
        checkpoint.restore_watermark(70);
        assert_eq!(written(&mut checkpoint), (5, 70, None));
        let intent = DeliveryIntent {
            ranges: vec![(EntryId(2), EntryId(5))],
            newest: EntryId(9),
            arrivals: 1,
        };
        checkpoint.set_intent(intent.clone());
        assert_eq!(written(&mut checkpoint), (6, 0, Some(Box::new(intent))));
    }

    #[test]
    fn a_truncated_checkpoint_is_rejected() {
        let mut bytes = Vec::new();
        let mut checkpoint = CheckpointState::default();
        checkpoint.record_return(EntryId(7), COUNTED);
        checkpoint.write(3, &mut bytes);
        for len in 0..bytes.len() {
            assert_eq!(QueueCheckpoint::read(&bytes[..len]), None, "cut at {len}");
        }
    }
}
