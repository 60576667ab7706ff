//! Consumer slots: the per-receiver state of a queue.
//!
//! A `ConsumerSlot` exists for everything that has or may get unacked deliveries: each consumer,
//! each cancelled consumer with deliveries outstanding, and each channel that has unacked messages
//! from `basic.get`. `ConsumerSlots` looks slots up by number, by consumer or by channel.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::ack_latency::AckLatency;
use super::round_robin::RingLinks;
use super::{Consumer, Pause};
use crate::names::ConsumerTag;
use crate::queue::entry::{ChannelId, ConsumerId};
use crate::queue::table::TablePosition;
use crate::queue::unacked::UnackedList;
use crate::time::Timestamp;

/// Stands for unlimited credit or no timeout.
pub(in crate::queue) const NO_LIMIT: u64 = u64::MAX;

/// What a slot is used for.
#[derive(Debug)]
pub(in crate::queue) enum SlotRole {
    /// A consumer that has not been cancelled.
    Consumer(Box<Consumer>),
    /// A cancelled consumer with deliveries that its channel may still settle.
    Cancelled { by_timeout: bool },
    /// The messages that a channel fetched with `basic.get`.
    Fetch,
}

#[derive(Debug)]
pub(in crate::queue) struct ConsumerSlot {
    pub(in crate::queue) channel: ChannelId,
    pub(in crate::queue) unacked: UnackedList,
    pub(in crate::queue) role: SlotRole,
    /// Maximum number of unacked deliveries.
    pub(in crate::queue) credit: u64,
    /// The slot gets no more deliveries while its unacked ones total at least this many bytes.
    pub(in crate::queue) byte_credit: u64,
    pub(in crate::queue) timeout_ms: u64,
    /// Whether it holds messages that an operator is moving. They have no timeout.
    pub(in crate::queue) is_reservation: bool,
    /// Sequence number of the slot's latest consumer, or of the slot itself if it never had one.
    pub(in crate::queue) consumer_seq: u64,
    /// Sequence number of the slot, which is that of its first consumer.
    pub(in crate::queue) slot_seq: u64,
    pub(in crate::queue) priority: i64,
    /// Pause reasons, both those set by callers and those set by the machine.
    pub(in crate::queue) paused: Pause,
    pub(in crate::queue) consumer: Option<ConsumerId>,
    /// The current or former consumer. `None` for a `basic.get` slot.
    pub(in crate::queue) identity: Option<(ConsumerId, ConsumerTag)>,
    pub(in crate::queue) no_ack: bool,
    /// Set while the slot is in a round-robin ring.
    pub(in crate::queue) ring_links: Option<RingLinks>,
    /// Whether the slot is counted in `SlotIndex::held_back`.
    pub(in crate::queue) is_held_back: bool,
    pub(in crate::queue) ack_latency: AckLatency,
    /// Equal for the consumers of one connection. Without `set_connection`, it is the channel's id.
    pub(in crate::queue) connection: u64,
    /// A timeout does not count against deliveries up to this time. They have waited for the broker,
    /// or behind an older delivery that timed out.
    pub(in crate::queue) exempt_until: Timestamp,
    /// The returned messages that were about to be sent to the consumer when it ended. See `unsent`.
    pub(in crate::queue) unsent: Vec<TablePosition>,
}

impl ConsumerSlot {
    pub(in crate::queue) fn consumer(&self) -> Option<&Consumer> {
        match &self.role {
            SlotRole::Consumer(consumer) => Some(consumer),
            SlotRole::Cancelled { .. } | SlotRole::Fetch => None,
        }
    }

    #[inline]
    pub(in crate::queue) fn is_in_ring(&self) -> bool {
        self.ring_links.is_some()
    }

    fn key(&self) -> SlotKey {
        (self.channel, self.consumer.is_some(), self.slot_seq)
    }

    /// Returns whether a delivery timed out, after which the slot gets nothing more.
    pub(in crate::queue) fn is_timed_out(&self) -> bool {
        self.paused.contains(Pause::TIMED_OUT)
    }

    /// Returns whether this single active consumer is to be replaced once it has no unacked
    /// deliveries.
    pub(in crate::queue) fn is_stepping_down(&self) -> bool {
        self.is_timed_out() || self.paused.contains(Pause::INACTIVE)
    }

    /// Returns whether the slot has as many unacked deliveries as its prefetch allows.
    #[inline]
    pub(in crate::queue) fn is_at_prefetch(&self) -> bool {
        u64::from(self.unacked.len()) >= self.credit
    }

    /// Returns whether the slot is below both its prefetch and its byte limit.
    #[inline]
    pub(in crate::queue) fn has_credit(&self) -> bool {
        u64::from(self.unacked.len()) < self.credit && self.unacked.bytes() < self.byte_credit
    }

    /// Returns whether the slot has credit and is not paused.
    #[inline]
    pub(in crate::queue) fn can_receive(&self) -> bool {
        self.has_credit() && self.paused.is_none()
    }
}

#[derive(Debug, Default)]
pub(in crate::queue) struct ConsumerSlots {
    slots: Vec<Option<ConsumerSlot>>,
    /// Allocated with the first slot, so that a queue without consumers uses little memory.
    index: Option<Box<SlotIndex>>,
    last_seq: u64,
}

/// A slot's channel, whether it has a consumer, and its sequence number. The flag lets a search for
/// the few slots without a consumer skip a channel's consumers, of which there may be thousands.
type SlotKey = (ChannelId, bool, u64);

/// The free list, and the slot numbers by consumer and by channel.
#[derive(Debug, Default)]
struct SlotIndex {
    free: Vec<u32>,
    by_consumer: FxHashMap<ConsumerId, u32>,
    by_channel: BTreeMap<SlotKey, u32>,
    /// The number of consumers that are below their prefetch but in no ring, because they are
    /// paused or at their byte limit.
    held_back: u32,
}

impl SlotIndex {
    fn insert(&mut self, at: u32, lease: &ConsumerSlot) {
        self.by_consumer.extend(lease.consumer.map(|id| (id, at)));
        self.by_channel.insert(lease.key(), at);
    }

    fn remove(&mut self, lease: &ConsumerSlot) {
        if let Some(id) = lease.consumer {
            self.by_consumer.remove(&id);
        }
        self.by_channel.remove(&lease.key());
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.by_consumer.capacity() * size_of::<(ConsumerId, u32)>()
            + self.by_channel.len() * size_of::<(SlotKey, u32)>()
            + self.by_consumer.len() * size_of::<Consumer>()
    }
}

impl ConsumerSlots {
    /// Returns the number of slots of all roles.
    pub(in crate::queue) fn len(&self) -> usize {
        let free = self.index.as_ref().map_or(0, |to| to.free.len());
        self.slots.len() - free
    }

    pub(in crate::queue) fn consumer_count(&self) -> usize {
        self.index.as_ref().map_or(0, |to| to.by_consumer.len())
    }

    /// Allocates the sequence number for the next slot or consumer.
    pub(in crate::queue) fn next_seq(&mut self) -> u64 {
        self.last_seq += 1;
        self.last_seq
    }

    pub(in crate::queue) fn add(&mut self, lease: ConsumerSlot) -> u32 {
        let register = self.index.get_or_insert_default();
        let at = register.free.pop().unwrap_or(self.slots.len() as u32);
        register.insert(at, &lease);
        match self.slots.get_mut(at as usize) {
            Some(slot) => *slot = Some(lease),
            None => self.slots.push(Some(lease)),
        }
        at
    }

    /// Puts a new consumer into a cancelled consumer's slot. It inherits the unacked deliveries.
    pub(in crate::queue) fn reuse(&mut self, at: u32, mut lease: ConsumerSlot) -> u32 {
        self.update(at, |old| {
            lease.unacked = std::mem::replace(&mut old.unacked, UnackedList::EMPTY);
            lease.slot_seq = old.slot_seq;
            lease.exempt_until = old.exempt_until;
            *old = lease;
        });
        at
    }

    /// Changes fields that the slot is indexed by, and updates the index.
    fn update(&mut self, at: u32, change: impl FnOnce(&mut ConsumerSlot)) {
        if let (Some(lease), Some(register)) = (&mut self.slots[at as usize], &mut self.index) {
            register.remove(lease);
            change(lease);
            register.insert(at, lease);
        }
    }

    /// Returns the slot with this number, which must be in use.
    pub(in crate::queue) fn get(&self, at: u32) -> &ConsumerSlot {
        self.slots[at as usize]
            .as_ref()
            .expect("numbers are those of live leases")
    }

    /// Returns whether this slot exists and has a consumer.
    pub(in crate::queue) fn is_consumer(&self, at: u32) -> bool {
        let lease = self.slots.get(at as usize).and_then(Option::as_ref);
        lease.is_some_and(|lease| lease.consumer.is_some())
    }

    /// Returns the slot with this number, which must be in use.
    #[inline]
    pub(in crate::queue) fn get_mut(&mut self, at: u32) -> &mut ConsumerSlot {
        self.slots[at as usize]
            .as_mut()
            .expect("numbers are those of live leases")
    }

    pub(in crate::queue) fn find(&self, consumer: ConsumerId) -> Option<u32> {
        self.index.as_ref()?.by_consumer.get(&consumer).copied()
    }

    /// Returns a channel's slots, oldest first.
    pub(in crate::queue) fn of_channel(&self, channel: ChannelId) -> SmallVec<u32, 2> {
        let all = self
            .channel_range(channel, false)
            .chain(self.channel_range(channel, true));
        let mut leases: SmallVec<u32, 2> = all.collect();
        leases.sort_by_key(|at| self.get(*at).slot_seq);
        leases
    }

    /// Returns the channel's oldest slot that has no consumer and matches the predicate.
    pub(in crate::queue) fn find_without_consumer(
        &self,
        channel: ChannelId,
        such: impl Fn(&ConsumerSlot) -> bool,
    ) -> Option<u32> {
        self.channel_range(channel, false)
            .find(|at| such(self.get(*at)))
    }

    fn channel_range(&self, channel: ChannelId, consumers: bool) -> impl Iterator<Item = u32> {
        let keys = (channel, consumers, 0)..=(channel, consumers, u64::MAX);
        let found = self.index.as_ref().map(|to| to.by_channel.range(keys));
        found.into_iter().flatten().map(|(_, at)| *at)
    }

    /// Returns the slot for the channel's `basic.get` deliveries.
    pub(in crate::queue) fn fetch_slot_of(&self, channel: ChannelId) -> Option<u32> {
        self.find_without_consumer(channel, |lease| matches!(lease.role, SlotRole::Fetch))
    }

    /// Marks the slot's consumer as cancelled. Its unacked deliveries stay.
    pub(in crate::queue) fn cancel(&mut self, at: u32, by_timeout: bool) {
        self.update(at, |lease| {
            lease.role = SlotRole::Cancelled { by_timeout };
            lease.paused |= Pause::NO_CONSUMER;
            lease.consumer = None;
        });
        self.update_held_back(at);
    }

    /// Updates the count of held-back consumers after this slot has joined or left a ring, or has
    /// failed to join one.
    #[inline]
    pub(in crate::queue) fn update_held_back(&mut self, at: u32) {
        let slot = self.get_mut(at);
        let is_held_back = !slot.is_in_ring() && slot.consumer.is_some() && !slot.is_at_prefetch();
        if std::mem::replace(&mut slot.is_held_back, is_held_back) != is_held_back
            && let Some(index) = &mut self.index
        {
            if is_held_back {
                index.held_back += 1
            } else {
                index.held_back -= 1
            }
        }
    }

    /// Returns whether something other than its prefetch keeps a consumer out of the rings.
    pub(in crate::queue) fn has_held_back(&self) -> bool {
        self.index.as_ref().is_some_and(|index| index.held_back > 0)
    }

    /// Frees the slot if it has neither a consumer nor unacked deliveries.
    pub(in crate::queue) fn remove_if_idle(&mut self, at: u32) {
        let lease = self.get(at);
        if lease.consumer.is_some() || lease.unacked.len() > 0 {
            return;
        }
        let key = lease.key();
        self.slots[at as usize] = None;
        let register = self.index.get_or_insert_default();
        register.free.push(at);
        register.by_channel.remove(&key);
        if register.free.len() == self.slots.len() {
            // No slot is in use: free the memory.
            *self = Self {
                last_seq: self.last_seq,
                ..Self::default()
            };
        }
    }

    /// Returns all slots with their numbers.
    pub(in crate::queue) fn iter(&self) -> impl Iterator<Item = (u32, &ConsumerSlot)> {
        let slots = self.slots.iter().enumerate();
        slots.filter_map(|(at, lease)| Some((at as u32, lease.as_ref()?)))
    }

    pub(in crate::queue) fn iter_mut(&mut self) -> impl Iterator<Item = &mut ConsumerSlot> {
        self.slots.iter_mut().flatten()
    }

    pub(in crate::queue) fn memory_bytes(&self) -> usize {
        let slots = self.slots.capacity() * size_of::<Option<ConsumerSlot>>();
        slots + self.index.as_ref().map_or(0, |to| to.memory_bytes())
    }
}
