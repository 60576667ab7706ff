//! The size limit of a default dead-letter queue, which drops the oldest message of its largest
//! [`Source`].
//!
//! The state is outside the machine, so that other queues pay nothing for it. It sees arrivals and
//! its own drops. Of deliveries, requeues and other removals it sees only how they change the
//! queue's size, the *drift*, and counts all messages again when that matters.

use std::collections::{BTreeMap, BTreeSet};

use super::WORK_PER_CALL_MAX;
use super::effect::Effects;
use super::entry::{EntryId, EntryState};
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use crate::dead_letter::{DeathReason, Source, SourceIndex};

/// Messages are dropped only while the drift is at most the limit divided by this.
const DRIFT_DIVISOR: u64 = 64;

/// The index may cover twice the queue's messages, and this many more.
const REMOVED_KEPT_MIN: u64 = 1_024;

/// The waiting messages of one source.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    bytes: u64,
    first: EntryId,
    last: EntryId,
}

/// What each source has in one queue.
#[derive(Debug)]
pub struct SourceLimit<C> {
    read: fn(&C) -> Source,
    index: SourceIndex,
    indexed_messages: u64,
    waiting: BTreeMap<Source, Waiting>,
    /// The sources of `waiting` with their bytes, except [`Source::UNREAD`].
    by_size: BTreeSet<(u64, Source)>,
    /// The queue's size, if nothing else has changed it.
    expected_bytes: u64,
    drift_bytes: u64,
}

impl<C: ContentHandle> SourceLimit<C> {
    /// `read` returns the source of a message, or [`Source::UNREAD`] if it is not in memory.
    pub fn new(read: fn(&C) -> Source) -> Self {
        Self {
            read,
            index: SourceIndex::default(),
            indexed_messages: 0,
            waiting: BTreeMap::new(),
            by_size: BTreeSet::new(),
            expected_bytes: 0,
            drift_bytes: 0,
        }
    }

    /// Returns the sources of the messages that have been counted.
    pub fn index(&self) -> &SourceIndex {
        &self.index
    }

    /// Returns the size of the waiting messages whose sources the driver must read.
    pub fn unread_bytes(&self) -> u64 {
        self.waiting.get(&Source::UNREAD).map_or(0, |own| own.bytes)
    }

    /// Counts the messages that have arrived since the last call.
    pub fn update(&mut self, queue: &QueueMachine<C>) {
        self.count_new(queue, &[]);
        let bytes = queue.limited_size().1;
        self.drift_bytes += self.expected_bytes.abs_diff(bytes);
        self.expected_bytes = bytes;
        if self.indexed_messages > 2 * queue.counts().messages() + REMOVED_KEPT_MIN {
            self.recount(queue, &SourceIndex::default());
        }
    }

    /// Counts all messages again. `from_disk` has the sources that the driver has read.
    pub fn recount(&mut self, queue: &QueueMachine<C>, from_disk: &SourceIndex) {
        let empty = Self::new(self.read);
        let previous = std::mem::replace(self, empty);
        self.count_new(queue, &[from_disk, &previous.index]);
    }

    /// Drops messages until the queue is within its limit and within `share_bytes`. Returns whether
    /// work remains for another call.
    ///
    /// While sources are unread, the largest is not known. The queue then loses only the
    /// `arrived_bytes` by which it has just grown, even if its limit has been lowered.
    pub fn enforce(
        &mut self,
        queue: &mut QueueMachine<C>,
        share_bytes: u64,
        arrived_bytes: u64,
        out: &mut Effects<C>,
    ) -> bool {
        self.update(queue);
        let mut bytes_max = queue.rules.max_bytes.min(share_bytes);
        if self.expected_bytes <= bytes_max || queue.is_suspended {
            return false;
        }
        if self.drift_bytes > bytes_max / DRIFT_DIVISOR {
            self.recount(queue, &SourceIndex::default());
        }
        if self.unread_bytes() > 0 {
            // Some of the arrivals may have been delivered.
            bytes_max = bytes_max.max(self.expected_bytes.saturating_sub(arrived_bytes));
        }
        for _ in 0..WORK_PER_CALL_MAX {
            if self.expected_bytes <= bytes_max || queue.is_excess_held_back() {
                return false;
            }
            let Some((_, largest)) = self.by_size.pop_last() else {
                return false;
            };
            self.drop_oldest(queue, largest, out);
        }
        queue.trimming = true;
        true
    }

    /// Drops a message of a source that has been taken from `by_size`, if it still has one.
    fn drop_oldest(&mut self, queue: &mut QueueMachine<C>, source: Source, out: &mut Effects<C>) {
        let Some(mut own) = self.waiting.remove(&source) else {
            return;
        };
        let oldest = queue
            .live_from(own.first)
            .take_while(|entry| entry.id <= own.last)
            .find(|entry| {
                is_waiting(entry.state) && self.index.source_of(entry.id.0) == Some(source)
            })
            .map(|entry| (entry.id, u64::from(entry.bytes)));
        if let Some((id, bytes)) = oldest
            && let Some(place) = queue.table.find(id)
        {
            queue.dead_letter_or_drop(place, DeathReason::MaxLength, out);
            self.expected_bytes = queue.limited_size().1;
            // A requeued message may not have been counted.
            own.bytes = own.bytes.saturating_sub(bytes);
            own.first = id;
            self.add(source, own);
        }
    }

    fn count_new(&mut self, queue: &QueueMachine<C>, known: &[&SourceIndex]) {
        let mut added: BTreeMap<Source, Waiting> = BTreeMap::new();
        for entry in queue.live_from(EntryId(self.index.next_id())) {
            let (id, bytes) = (entry.id, u64::from(entry.bytes));
            let source = known.iter().find_map(|index| index.source_of(id.0));
            let source = source.unwrap_or_else(|| (self.read)(&entry.content));
            self.index.push(id.0, source);
            self.indexed_messages += 1;
            if is_waiting(entry.state) {
                let own = added.entry(source).or_insert(Waiting {
                    bytes: 0,
                    first: id,
                    last: id,
                });
                own.bytes += bytes;
                own.last = id;
                self.expected_bytes += bytes;
            }
        }
        for (source, own) in added {
            self.add(source, own);
        }
    }

    /// Adds messages that are newer than those which the source has.
    fn add(&mut self, source: Source, mut own: Waiting) {
        if let Some(older) = self.waiting.get(&source) {
            self.by_size.remove(&(older.bytes, source));
            own.bytes += older.bytes;
            own.first = older.first;
        }
        self.waiting.insert(source, own);
        if source != Source::UNREAD {
            self.by_size.insert((own.bytes, source));
        }
    }
}

fn is_waiting(state: EntryState) -> bool {
    !matches!(
        state,
        EntryState::Unacked { .. } | EntryState::DeadLettering { .. }
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::dead_letter::DefaultQueueLimits;
    use crate::queue::{ChannelId, Entry, ReturnCause, Settlement};
    use crate::settings::{QueueKind, QuorumDefaults};
    use crate::time::Timestamp;

    const NOW: Timestamp = Timestamp(1);
    const CHANNEL: ChannelId = ChannelId(1);

    /// The content of a message is the number of its source.
    fn queue_of(max_bytes: u64) -> (QueueMachine<u64>, SourceLimit<u64>) {
        let limits = DefaultQueueLimits {
            max_bytes,
            ..DefaultQueueLimits::default()
        };
        let settings = limits.queue_settings(&QuorumDefaults::default());
        let queue = QueueMachine::new(QueueKind::Quorum, &settings, NOW);
        (queue, SourceLimit::new(|number: &u64| Source(*number)))
    }

    /// Returns the id, the source and the size of each ready message.
    fn ready(queue: &QueueMachine<u64>) -> Vec<(u64, u64, u64)> {
        let entries = queue
            .live_from(EntryId(0))
            .filter(|own| own.state == EntryState::Ready);
        entries
            .map(|own| (own.id.0, *own.content, u64::from(own.bytes)))
            .collect()
    }

    fn bytes_of(messages: &[(u64, u64, u64)], source: u64) -> u64 {
        messages
            .iter()
            .filter(|own| own.1 == source)
            .map(|own| own.2)
            .sum()
    }

    proptest! {
        /// The smaller limit allows no drift, so the result must equal the model's.
        #[test]
        fn the_limit_holds_after_every_step_and_only_the_largest_sources_lose(
            max_bytes in prop::sample::select(vec![60_u64, 640]),
            steps in prop::collection::vec((0..12_u8, 3..7_u64, 1..30_u32), 1..300),
        ) {
            let (mut queue, mut limit) = queue_of(max_bytes);
            let (mut held, mut out) = (Vec::<EntryId>::new(), Vec::new());
            for (id, (step, source, bytes)) in (1_u64..).zip(steps) {
                match step {
                    0 | 1 => {
                        let fetched = queue.get(NOW, CHANNEL, false, &mut out).ok().flatten();
                        held.extend(fetched.map(|own| own.delivery.entry));
                    }
                    2 | 3 => {
                        let requeue = Settlement::Requeue(ReturnCause::Nack);
                        let how = if step == 2 { Settlement::Ack } else { requeue };
                        queue.settle(NOW, CHANNEL, held.pop().as_slice(), how, &mut out);
                    }
                    _ => queue.enqueue(NOW, Entry::new(EntryId(id), source, bytes), &mut out),
                }
                let mut model = ready(&queue);
                limit.enforce(&mut queue, u64::MAX, 0, &mut out);
                let kept = ready(&queue);
                prop_assert!(queue.counts().ready_bytes <= max_bytes);
                for source in 3..7 {
                    let before = bytes_of(&model, source);
                    let is_large = before + 2 * (max_bytes / DRIFT_DIVISOR) > max_bytes / 4;
                    prop_assert!(is_large || bytes_of(&kept, source) == before);
                }
                while model.iter().map(|own| own.2).sum::<u64>() > max_bytes {
                    let largest = (3..7_u64).max_by_key(|source| bytes_of(&model, *source));
                    let oldest = model.iter().position(|own| Some(own.1) == largest);
                    model.remove(oldest.expect("the largest source has a message"));
                }
                prop_assert!(max_bytes >= DRIFT_DIVISOR || kept == model);
            }
        }
    }

    #[test]
    fn a_queue_with_unread_sources_does_not_grow_and_is_cut_once_they_are_read() {
        let (mut queue, mut limit) = queue_of(25);
        let (unread, mut out) = (Source::UNREAD.0, Vec::new());
        for (id, source, bytes) in [(1, unread, 1), (2, unread, 30), (3, 7, 1), (4, 8, 10)] {
            queue.enqueue(NOW, Entry::new(EntryId(id), source, bytes), &mut out);
        }
        limit.enforce(&mut queue, u64::MAX, 10, &mut out);
        assert_eq!(ready(&queue), [(1, unread, 1), (2, unread, 30), (3, 7, 1)]);
        let mut from_disk = SourceIndex::default();
        from_disk.push(1, Source(7));
        from_disk.push(2, Source(8));
        limit.recount(&queue, &from_disk);
        limit.enforce(&mut queue, u64::MAX, 0, &mut out);
        assert_eq!(ready(&queue), [(1, unread, 1), (3, 7, 1)]);
    }

    #[test]
    fn the_sources_of_removed_messages_are_forgotten() {
        let (mut queue, mut limit) = queue_of(10);
        for id in 3..4 * REMOVED_KEPT_MIN {
            queue.enqueue(NOW, Entry::new(EntryId(id), id, 1), &mut Vec::new());
            limit.enforce(&mut queue, u64::MAX, 1, &mut Vec::new());
        }
        assert!((limit.waiting.len() as u64) < 2 * REMOVED_KEPT_MIN);
    }
}
