//! The size limit of a default dead-letter queue, which drops the oldest message of the largest
//! [`Source`] that gives way. It drops only in exchange for what has arrived, so a lowered limit removes
//! nothing.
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
use crate::dead_letter::{DeathReason, DefaultQueueSpace, Source, SourceIndex};

/// Messages are dropped only while the drift is at most the limit divided by this.
const DRIFT_DIVISOR: u64 = 64;

/// A recount passes over the whole queue. A queue far beyond the limit, which is 0 near the disk alarm,
/// therefore allows a drift of its size divided by this.
const QUEUE_DRIFT_DIVISOR: u64 = 256;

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
    /// The sources of `waiting` that give way, with their bytes.
    by_size: BTreeSet<(u64, Source)>,
    /// The sum of `by_size`.
    giving_way_bytes: u64,
    /// What has arrived since the queue was last within its space, less what has given way for it.
    arrived_bytes: u64,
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
            giving_way_bytes: 0,
            arrived_bytes: 0,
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
        self.arrived_bytes = previous.arrived_bytes;
        self.count_new(queue, &[from_disk, &previous.index]);
    }

    /// Notes that this queue has grown, or another one with which it shares its space.
    pub fn add_arrivals(&mut self, bytes: u64) {
        self.arrived_bytes = self.arrived_bytes.saturating_add(bytes);
    }

    /// Returns whether dead letters may still have to give way for what has arrived.
    pub fn has_arrivals(&self) -> bool {
        self.arrived_bytes > 0
    }

    /// Drops dead letters that give way, until the queue is within its space or has lost as much as has
    /// arrived. Returns whether work remains for another call.
    pub fn enforce(
        &mut self,
        queue: &mut QueueMachine<C>,
        space: DefaultQueueSpace,
        out: &mut Effects<C>,
    ) -> bool {
        self.update(queue);
        if self.arrived_bytes == 0 || queue.is_suspended {
            return false;
        }
        // The drift may consist of requeued messages that give way, and that are not counted.
        let may_exceed = self.exceeds(space)
            || self.giving_way_bytes + self.drift_bytes > space.giving_way_bytes_max;
        let drift_bytes_max = (space.giving_way_bytes_max / DRIFT_DIVISOR)
            .max(self.expected_bytes / QUEUE_DRIFT_DIVISOR);
        if may_exceed && self.drift_bytes > drift_bytes_max {
            self.recount(queue, &SourceIndex::default());
        }
        for _ in 0..WORK_PER_CALL_MAX {
            if !self.exceeds(space) {
                // The unread ones may still have to give way.
                if self.unread_bytes() == 0 {
                    self.arrived_bytes = 0;
                }
                return false;
            }
            if self.arrived_bytes == 0 {
                return false;
            }
            let Some((bytes, largest)) = self.by_size.pop_last() else {
                return false;
            };
            self.giving_way_bytes -= bytes;
            self.drop_oldest(queue, largest, out);
        }
        queue.trimming = true;
        true
    }

    /// Returns whether a dead letter must give way. While sources are unread, older ones may do so first.
    fn exceeds(&self, space: DefaultQueueSpace) -> bool {
        let lacks_room = self.expected_bytes > space.ample_bytes() && self.unread_bytes() == 0;
        self.giving_way_bytes > space.giving_way_bytes_max
            || (lacks_room && self.giving_way_bytes > 0)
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
            self.arrived_bytes = self.arrived_bytes.saturating_sub(bytes);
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
            if self.by_size.remove(&(older.bytes, source)) {
                self.giving_way_bytes -= older.bytes;
            }
            own.bytes += older.bytes;
            own.first = older.first;
        }
        self.waiting.insert(source, own);
        if source.gives_way() {
            self.giving_way_bytes += own.bytes;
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
    fn empty_queue() -> (QueueMachine<u64>, SourceLimit<u64>) {
        let settings = DefaultQueueLimits::default().queue_settings(&QuorumDefaults::default());
        let queue = QueueMachine::new(QueueKind::Quorum, &settings, NOW);
        (queue, SourceLimit::new(|number: &u64| Source(*number)))
    }

    fn space(giving_way_bytes_max: u64) -> DefaultQueueSpace {
        DefaultQueueSpace {
            bytes_max: 2 * giving_way_bytes_max,
            giving_way_bytes_max,
        }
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
            let (mut queue, mut limit) = empty_queue();
            let (mut held, mut out) = (Vec::<EntryId>::new(), Vec::new());
            for (id, (step, source, bytes)) in (1_u64..).zip(steps) {
                match step {
                    0 | 1 => {
                        let fetched = queue.get(NOW, CHANNEL, false, &mut out).ok().flatten();
                        held.extend(fetched.map(|own| own.delivery.entry));
                    }
                    2 | 3 => {
                        let requeue = Settlement::requeue(ReturnCause::Nack);
                        let how = if step == 2 { Settlement::Ack } else { requeue };
                        queue.settle(NOW, CHANNEL, held.pop().as_slice(), how, &mut out);
                    }
                    _ => queue.enqueue(NOW, Entry::new(EntryId(id), source, bytes), &mut out),
                }
                let mut model = ready(&queue);
                limit.add_arrivals(u64::MAX);
                limit.enforce(&mut queue, space(max_bytes), &mut out);
                let kept = ready(&queue);
                prop_assert!(queue.counts().ready_bytes <= max_bytes + max_bytes / DRIFT_DIVISOR);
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

    /// Enqueues messages of 10 bytes from these sources, enforcing the limit after each.
    fn arrive(
        (queue, limit): &mut (QueueMachine<u64>, SourceLimit<u64>),
        space: DefaultQueueSpace,
        sources: &[u64],
    ) -> Vec<u64> {
        for source in sources {
            let id = EntryId(queue.entered() + 1);
            queue.enqueue(NOW, Entry::new(id, *source, 10), &mut Vec::new());
            limit.add_arrivals(10);
            limit.enforce(queue, space, &mut Vec::new());
        }
        limit.enforce(queue, space, &mut Vec::new());
        ready(queue).iter().map(|own| own.0).collect()
    }

    #[test]
    fn only_dead_letters_that_give_way_are_dropped_and_they_never_fill_the_queue() {
        let (mut both, kept) = (empty_queue(), Source::KEPT.0);
        assert_eq!(arrive(&mut both, space(20), &[7, 7, 7]), [2, 3]);
        assert_eq!(arrive(&mut both, space(20), &[kept, kept]), [3, 4, 5]);
        let others = [kept, Source::PUBLISHERS.0, kept, 7];
        assert_eq!(arrive(&mut both, space(20), &others), [4, 5, 6, 7, 8]);
    }

    #[test]
    fn a_lowered_limit_removes_nothing_and_an_arrival_displaces_only_its_size() {
        let mut both = empty_queue();
        arrive(&mut both, space(100), &[7, 7, 7]);
        assert_eq!(arrive(&mut both, space(10), &[]), [1, 2, 3]);
        assert_eq!(arrive(&mut both, space(10), &[7]), [2, 3, 4]);
    }

    #[test]
    fn unread_messages_give_way_for_earlier_arrivals_once_they_are_read() {
        let (mut both, unread) = (empty_queue(), Source::UNREAD.0);
        assert_eq!(
            arrive(&mut both, space(20), &[unread, unread, 7]),
            [1, 2, 3]
        );
        let mut from_disk = SourceIndex::default();
        from_disk.push(2, Source(7));
        both.1.recount(&both.0, &from_disk);
        assert_eq!(arrive(&mut both, space(20), &[]), [2, 3]);
    }

    #[test]
    fn the_sources_of_removed_messages_are_forgotten() {
        let mut both = empty_queue();
        arrive(
            &mut both,
            space(100),
            &Vec::from_iter(3..4 * REMOVED_KEPT_MIN),
        );
        assert!((both.1.waiting.len() as u64) < 2 * REMOVED_KEPT_MIN);
    }

    #[test]
    fn without_any_space_a_consumer_causes_few_recounts() {
        let mut both = empty_queue();
        for id in 1..=10_000 {
            let entry = Entry::new(EntryId(id), Source::KEPT.0, 10);
            both.0.enqueue(NOW, entry, &mut Vec::new());
        }
        let (queue, limit) = &mut both;
        let (mut recounts, mut out) = (0, Vec::new());
        for _ in 0..1_000 {
            let fetched = queue.get(NOW, CHANNEL, false, &mut out).ok().flatten();
            assert!(fetched.is_some());
            limit.add_arrivals(u64::MAX);
            limit.enforce(queue, space(0), &mut out);
            recounts += u32::from(limit.drift_bytes == 0);
        }
        assert!((2..50).contains(&recounts), "{recounts}");
    }
}
