//! Maps a channel's delivery tags to their queues and messages until they are settled.
//!
//! A tag is *outstanding* from its delivery until the client settles it. It is *withdrawn* if the
//! queue has requeued the message in the meantime, as it does after a consumer timeout.

use std::collections::VecDeque;

use crate::queue::{ConsumerId, EntryId};
use crate::refusal::Refusal;

/// Identifies a delivery within its channel. Tags start at 1, and `basic.deliver` and `basic.get`
/// share the sequence.
// amqp 1.8.3.13
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeliveryTag(pub u64);

/// A delivery that still has to be settled with its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsettled<K> {
    /// The delivery's tag on the channel.
    pub tag: DeliveryTag,
    /// The queue that it came from.
    pub queue: K,
    /// The message's id in that queue.
    pub entry: EntryId,
    /// The consumer that received it. `None` for `basic.get`.
    pub consumer: Option<ConsumerId>,
}

/// Capacity, in slots, that an emptied table keeps.
const KEPT_SLOTS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TagState {
    Outstanding,
    /// The queue has requeued the message. Settling the tag is allowed and has no effect.
    Withdrawn,
    Settled,
}

/// The unsettled delivery tags of a channel. `K` identifies a queue.
///
/// Settling in or near delivery order takes amortised O(1) time, and any other single tag O(log n).
/// Memory use is proportional to the outstanding tags, even if the oldest is never settled.
#[derive(Debug)]
pub struct Unacked<K> {
    /// Sorted by tag. Settled slots may remain in between, but never at the front.
    slots: VecDeque<(Unsettled<K>, TagState)>,
    settled: usize,
    withdrawn: usize,
    last_tag: u64,
}

impl<K> Default for Unacked<K> {
    fn default() -> Self {
        Self {
            slots: VecDeque::new(),
            settled: 0,
            withdrawn: 0,
            last_tag: 0,
        }
    }
}

impl<K: Copy + Ord> Unacked<K> {
    /// Creates an empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of outstanding tags, including withdrawn ones.
    pub fn len(&self) -> usize {
        self.slots.len() - self.settled
    }

    /// Returns the number of outstanding tags that are not withdrawn: the deliveries that the
    /// client still holds.
    pub fn active_len(&self) -> usize {
        self.len() - self.withdrawn
    }

    /// Returns whether no tag is outstanding.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Registers a delivery that must be settled, and returns its tag.
    pub fn push(&mut self, queue: K, entry: EntryId, consumer: Option<ConsumerId>) -> DeliveryTag {
        let tag = self.next_tag();
        self.slots.push_back((
            Unsettled {
                tag,
                queue,
                entry,
                consumer,
            },
            TagState::Outstanding,
        ));
        tag
    }

    /// Returns the latest tag.
    pub fn last_tag(&self) -> DeliveryTag {
        DeliveryTag(self.last_tag)
    }

    /// Allocates a tag without tracking it, for a no-ack delivery. Settling that tag is an error.
    pub fn next_tag(&mut self) -> DeliveryTag {
        self.last_tag += 1;
        DeliveryTag(self.last_tag)
    }

    /// Settles one tag or, with `multiple`, all tags up to and including it, where 0 means all. The
    /// deliveries to settle with their queues are appended to `resolved`.
    ///
    /// # Errors
    /// `UnknownDeliveryTag` if the tag is not outstanding: it was never issued, is already settled,
    /// or is 0 without `multiple`. Nothing changes in that case.
    // amqp 1.8.3.13; rabbitmq: ack, nack, reject
    pub fn settle(
        &mut self,
        tag: u64,
        multiple: bool,
        resolved: &mut SettledTags<K>,
    ) -> Result<(), Refusal> {
        let is_oldest = |(first, slot): &mut (Unsettled<K>, TagState)| {
            first.tag.0 == tag && *slot == TagState::Outstanding
        };
        if let Some((oldest, _)) = self.slots.pop_front_if(is_oldest) {
            resolved.items.push(oldest);
            self.compact();
            return Ok(());
        }
        if multiple && tag == 0 {
            self.settle_front(self.slots.len(), resolved);
            return Ok(());
        }
        let Some(at) = self.position(tag) else {
            return Err(Refusal::UnknownDeliveryTag { tag });
        };
        if multiple {
            self.settle_front(at + 1, resolved);
        } else {
            self.settle_at(at, resolved);
        }
        Ok(())
    }

    /// Removes all outstanding tags, in order, for `basic.recover` or when the channel closes.
    pub fn take_all(&mut self, resolved: &mut SettledTags<K>) {
        self.settle_front(self.slots.len(), resolved);
    }

    fn position(&self, tag: u64) -> Option<usize> {
        let first = self.slots.front()?.0.tag.0;
        let latest = usize::try_from(tag.checked_sub(first)?).ok()?;
        // Tags are dense unless settled slots were compacted away or no-ack deliveries used some.
        let at = match self.slots.get(latest) {
            Some((slot, _)) if slot.tag.0 == tag => latest,
            _ => self
                .slots
                .binary_search_by_key(&tag, |(slot, _)| slot.tag.0)
                .ok()?,
        };
        (self.slots[at].1 != TagState::Settled).then_some(at)
    }

    fn settle_front(&mut self, count: usize, resolved: &mut SettledTags<K>) {
        for (unsettled, slot) in self.slots.drain(..count) {
            match slot {
                TagState::Outstanding => resolved.items.push(unsettled),
                TagState::Withdrawn => {
                    resolved.late.push(unsettled.queue);
                    self.withdrawn -= 1;
                }
                TagState::Settled => self.settled -= 1,
            }
        }
        self.compact();
    }

    fn settle_at(&mut self, at: usize, resolved: &mut SettledTags<K>) {
        let (unsettled, slot) = &mut self.slots[at];
        match slot {
            TagState::Outstanding => resolved.items.push(*unsettled),
            TagState::Withdrawn => {
                resolved.late.push(unsettled.queue);
                self.withdrawn -= 1;
            }
            TagState::Settled => {}
        }
        *slot = TagState::Settled;
        self.settled += 1;
        self.compact();
    }

    /// Drops settled slots and frees unused capacity.
    #[inline]
    fn compact(&mut self) {
        if self.settled > 0 {
            self.drop_settled();
        }
        let capacity = self.slots.capacity();
        if capacity > KEPT_SLOTS && self.slots.len() * 4 < capacity {
            self.slots.shrink_to(KEPT_SLOTS.max(self.slots.len() * 2));
        }
    }

    /// Drops the settled slots at the front, and all settled slots if they outnumber the others.
    #[inline(never)]
    fn drop_settled(&mut self) {
        while let Some((_, TagState::Settled)) = self.slots.front() {
            self.slots.pop_front();
            self.settled -= 1;
        }
        if self.settled > KEPT_SLOTS && self.settled * 2 > self.slots.len() {
            self.slots.retain(|(_, slot)| *slot != TagState::Settled);
            self.settled = 0;
        }
    }

    /// Marks the tags of messages that the queue has requeued as withdrawn, and returns how many
    /// there were. They stay outstanding until the client settles them, which then has no effect.
    /// Costs a pass over the outstanding tags up to the last match.
    // rabbitmq: consumer timeout, late acks
    pub fn withdraw(&mut self, queue: K, entries: &[EntryId]) -> usize {
        let mut wanted = entries.to_vec();
        wanted.sort_unstable();
        let mut withdrawn = 0;
        for (unsettled, slot) in &mut self.slots {
            if withdrawn == wanted.len() {
                break;
            }
            let is_out = *slot == TagState::Outstanding && unsettled.queue == queue;
            if is_out && wanted.binary_search(&unsettled.entry).is_ok() {
                *slot = TagState::Withdrawn;
                withdrawn += 1;
            }
        }
        self.withdrawn += withdrawn;
        withdrawn
    }

    /// Returns the delivery with this tag, if it is outstanding and not withdrawn.
    pub fn peek(&self, tag: u64) -> Option<&Unsettled<K>> {
        let (unsettled, slot) = &self.slots[self.position(tag)?];
        (*slot == TagState::Outstanding).then_some(unsettled)
    }

    /// Returns the tag with which a queue's message was delivered. Costs a pass over the
    /// outstanding tags before it.
    pub fn tag_of(&self, queue: K, entry: EntryId) -> Option<DeliveryTag> {
        let mut out = self.iter();
        let found = out.find(|unsettled| unsettled.queue == queue && unsettled.entry == entry)?;
        Some(found.tag)
    }

    /// Makes the deliveries that a rolled-back transaction had settled outstanding again. Its
    /// amortised cost depends on their number, and not on that of the other tags.
    // amqp tx.rollback
    pub fn restore(&mut self, unsettled: impl IntoIterator<Item = Unsettled<K>>) {
        let tag_of = |(slot, _): &(Unsettled<K>, TagState)| slot.tag;
        let mut dropped = Vec::new();
        for delivery in unsettled {
            let slot = (delivery, TagState::Outstanding);
            match self.slots.binary_search_by_key(&delivery.tag, tag_of) {
                Ok(at) => {
                    self.settled -= usize::from(self.slots[at].1 == TagState::Settled);
                    self.slots[at] = slot;
                }
                Err(_) => dropped.push(slot),
            }
        }
        // A dropped slot belongs before all others, unless `drop_settled` has made a whole pass.
        let Some(latest) = dropped.iter().map(tag_of).max() else {
            return;
        };
        let earlier = self.slots.partition_point(|slot| tag_of(slot) < latest);
        dropped.extend(self.slots.drain(..earlier));
        dropped.sort_by_key(tag_of);
        for slot in dropped.into_iter().rev() {
            self.slots.push_front(slot);
        }
    }

    /// Returns the outstanding deliveries that are not withdrawn, in tag order.
    pub fn iter(&self) -> impl Iterator<Item = &Unsettled<K>> {
        self.slots
            .iter()
            .filter(|(_, slot)| *slot == TagState::Outstanding)
            .map(|(unsettled, _)| unsettled)
    }

    /// Returns the number of allocated slots.
    #[cfg(test)]
    pub(super) fn capacity(&self) -> usize {
        self.slots.capacity()
    }
}

/// The deliveries that a settlement covers, to be passed on to their queues. Reuse one value to
/// avoid allocations.
#[derive(Clone, Debug)]
pub struct SettledTags<K> {
    items: Vec<Unsettled<K>>,
    late: Vec<K>,
    ids: Vec<EntryId>,
}

impl<K> Default for SettledTags<K> {
    fn default() -> Self {
        Self {
            items: Vec::new(),
            late: Vec::new(),
            ids: Vec::new(),
        }
    }
}

impl<K: Copy + Ord> SettledTags<K> {
    /// Creates an empty value.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the settled deliveries. They are in tag order until `by_queue` groups them.
    pub fn items(&self) -> &[Unsettled<K>] {
        &self.items
    }

    /// Returns the queue of each settled tag that had been withdrawn, one entry per tag.
    pub fn late(&self) -> &[K] {
        &self.late
    }

    /// Removes and returns the settled deliveries, and clears the late ones.
    pub fn take(&mut self) -> Vec<Unsettled<K>> {
        self.late.clear();
        std::mem::take(&mut self.items)
    }

    /// Clears the contents, keeping enough capacity for a typical settlement.
    pub fn clear(&mut self) {
        self.items.clear();
        self.ids.clear();
        self.items.shrink_to(1024);
        self.ids.shrink_to(1024);
        self.late.clear();
        self.late.shrink_to(1024);
    }

    /// Returns each queue once, with its message ids in tag order, as `QueueMachine::settle` takes
    /// them.
    pub fn by_queue(&mut self) -> impl Iterator<Item = (K, &[EntryId])> {
        if !self.items.is_sorted_by_key(|item| item.queue) {
            // The sort is stable, so each queue's messages stay in tag order.
            self.items.sort_by_key(|item| item.queue);
        }
        self.ids.clear();
        self.ids.extend(self.items.iter().map(|item| item.entry));
        let (items, mut rest) = (&self.items, &self.ids[..]);
        items.chunk_by(|a, b| a.queue == b.queue).map(move |group| {
            let ids = &rest[..group.len()];
            rest = &rest[group.len()..];
            (group[0].queue, ids)
        })
    }
}
