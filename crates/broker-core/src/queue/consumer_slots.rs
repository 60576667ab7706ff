//! Everybody who holds or may hold deliveries of a queue: its consumers, those that were cancelled with
//! deliveries outstanding, and channels that fetched. Each has a lease, found by number, consumer
//! or holder.

use std::collections::BTreeMap;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::consumer::{Consumer, Pause};
use super::entry::{ConsumerId, HolderId};
use super::round_robin::Neighbours;
use super::unacked::HoldList;
use crate::names::ConsumerTag;

/// No limit, of credit or of time.
pub(super) const NO_LIMIT: u64 = u64::MAX;

/// What a lease is for.
#[derive(Debug)]
pub(super) enum Role {
    /// A consumer that may be served.
    Consumer(Box<Consumer>),
    /// A consumer that is gone, with deliveries that its channel may still settle.
    Cancelled { by_timeout: bool },
    /// What a channel fetched.
    Fetch,
}

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) holder: HolderId,
    pub(super) holds: HoldList,
    pub(super) role: Role,
    /// Most unsettled deliveries.
    pub(super) credit: u64,
    /// Size of unsettled deliveries from which on it gets no more.
    pub(super) byte_credit: u64,
    pub(super) timeout_ms: u64,
    /// Age of its consumer, or of itself if it never had one.
    pub(super) joined: u64,
    /// Its own age, which is that of its first consumer.
    pub(super) begun: u64,
    pub(super) priority: i64,
    /// Reasons to give it nothing: those of callers and of the queue.
    pub(super) paused: Pause,
    pub(super) consumer: Option<ConsumerId>,
    /// Who the consumer is, or was; none for fetches.
    pub(super) who: Option<(ConsumerId, ConsumerTag)>,
    pub(super) no_ack: bool,
    /// While it stands in the rotation.
    pub(super) neighbours: Option<Neighbours>,
}

impl Lease {
    pub(super) fn consumer(&self) -> Option<&Consumer> {
        match &self.role {
            Role::Consumer(consumer) => Some(consumer),
            Role::Cancelled { .. } | Role::Fetch => None,
        }
    }

    /// Whether it stands in the rotation.
    #[inline]
    pub(super) fn is_queued(&self) -> bool {
        self.neighbours.is_some()
    }

    fn key(&self) -> Key {
        (self.holder, self.consumer.is_some(), self.begun)
    }

    /// Was late; gets nothing more.
    pub(super) fn is_late(&self) -> bool {
        self.paused.contains(Pause::LATE)
    }

    /// As the single active consumer it makes room for another, when it holds nothing more.
    pub(super) fn steps_down(&self) -> bool {
        self.is_late() || self.paused.contains(Pause::BENCHED)
    }

    /// Whether it holds less than it may.
    #[inline]
    pub(super) fn has_credit(&self) -> bool {
        u64::from(self.holds.len()) < self.credit && self.holds.bytes() < self.byte_credit
    }

    /// Whether it may be given a message.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.has_credit() && self.paused.is_none()
    }
}

#[derive(Debug, Default)]
pub(super) struct Leases {
    slots: Vec<Option<Lease>>,
    /// Made with the first lease: a queue that nobody serves takes little memory.
    register: Option<Box<Register>>,
    joined: u64,
}

/// A lease's holder, whether it has a consumer, and its age: a channel may have thousands of consumers, and has few
/// leases without one.
type Key = (HolderId, bool, u64);

/// Who has which slot.
#[derive(Debug, Default)]
struct Register {
    free: Vec<u32>,
    by_consumer: FxHashMap<ConsumerId, u32>,
    by_holder: BTreeMap<Key, u32>,
}

impl Register {
    fn enter(&mut self, at: u32, lease: &Lease) {
        self.by_consumer.extend(lease.consumer.map(|id| (id, at)));
        self.by_holder.insert(lease.key(), at);
    }

    fn strike(&mut self, lease: &Lease) {
        if let Some(id) = lease.consumer {
            self.by_consumer.remove(&id);
        }
        self.by_holder.remove(&lease.key());
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.by_consumer.capacity() * size_of::<(ConsumerId, u32)>()
            + self.by_holder.len() * size_of::<(Key, u32)>()
            + self.by_consumer.len() * size_of::<Consumer>()
    }
}

impl Leases {
    /// Leases of all roles.
    pub(super) fn len(&self) -> usize {
        let free = self.register.as_ref().map_or(0, |to| to.free.len());
        self.slots.len() - free
    }

    pub(super) fn consumers(&self) -> usize {
        self.register.as_ref().map_or(0, |to| to.by_consumer.len())
    }

    /// The age of whoever joins next.
    pub(super) fn next_age(&mut self) -> u64 {
        self.joined += 1;
        self.joined
    }

    pub(super) fn add(&mut self, lease: Lease) -> u32 {
        let register = self.register.get_or_insert_default();
        let at = register.free.pop().unwrap_or(self.slots.len() as u32);
        register.enter(at, &lease);
        match self.slots.get_mut(at as usize) {
            Some(slot) => *slot = Some(lease),
            None => self.slots.push(Some(lease)),
        }
        at
    }

    /// A consumer takes the place of one that is gone, with what that holds.
    pub(super) fn renew(&mut self, at: u32, mut lease: Lease) -> u32 {
        self.change(at, |old| {
            lease.holds = std::mem::replace(&mut old.holds, HoldList::EMPTY);
            lease.begun = old.begun;
            *old = lease;
        });
        at
    }

    /// Changes what a lease is found by.
    fn change(&mut self, at: u32, change: impl FnOnce(&mut Lease)) {
        if let (Some(lease), Some(register)) = (&mut self.slots[at as usize], &mut self.register) {
            register.strike(lease);
            change(lease);
            register.enter(at, lease);
        }
    }

    /// A live lease.
    pub(super) fn get(&self, at: u32) -> &Lease {
        self.slots[at as usize]
            .as_ref()
            .expect("numbers are those of live leases")
    }

    /// Whether a consumer has this lease.
    pub(super) fn is_consumer(&self, at: u32) -> bool {
        let lease = self.slots.get(at as usize).and_then(Option::as_ref);
        lease.is_some_and(|lease| lease.consumer.is_some())
    }

    /// A live lease.
    pub(super) fn get_mut(&mut self, at: u32) -> &mut Lease {
        self.slots[at as usize]
            .as_mut()
            .expect("numbers are those of live leases")
    }

    pub(super) fn find(&self, consumer: ConsumerId) -> Option<u32> {
        self.register.as_ref()?.by_consumer.get(&consumer).copied()
    }

    /// From the oldest.
    pub(super) fn of_holder(&self, holder: HolderId) -> SmallVec<[u32; 2]> {
        let all = self.of(holder, false).chain(self.of(holder, true));
        let mut leases: SmallVec<[u32; 2]> = all.collect();
        leases.sort_by_key(|at| self.get(*at).begun);
        leases
    }

    /// The oldest of a channel's leases without a consumer that is such.
    pub(super) fn find_left(&self, holder: HolderId, such: impl Fn(&Lease) -> bool) -> Option<u32> {
        self.of(holder, false).find(|at| such(self.get(*at)))
    }

    fn of(&self, holder: HolderId, consumers: bool) -> impl Iterator<Item = u32> {
        let keys = (holder, consumers, 0)..=(holder, consumers, u64::MAX);
        let found = self.register.as_ref().map(|to| to.by_holder.range(keys));
        found.into_iter().flatten().map(|(_, at)| *at)
    }

    /// What this channel fetches goes here.
    pub(super) fn fetches_of(&self, holder: HolderId) -> Option<u32> {
        self.find_left(holder, |lease| matches!(lease.role, Role::Fetch))
    }

    /// The consumer is no longer one; its deliveries stay.
    pub(super) fn cancel(&mut self, at: u32, by_timeout: bool) {
        self.change(at, |lease| {
            lease.role = Role::Cancelled { by_timeout };
            lease.paused |= Pause::ENDED;
            lease.consumer = None;
        });
    }

    /// Ends a lease without a consumer or deliveries.
    pub(super) fn end_if_idle(&mut self, at: u32) {
        let lease = self.get(at);
        if lease.consumer.is_some() || lease.holds.len() > 0 {
            return;
        }
        let key = lease.key();
        self.slots[at as usize] = None;
        let register = self.register.get_or_insert_default();
        register.free.push(at);
        register.by_holder.remove(&key);
        if register.free.len() == self.slots.len() {
            // Nobody is left: the memory goes back.
            *self = Self {
                joined: self.joined,
                ..Self::default()
            };
        }
    }

    /// All leases with their numbers.
    pub(super) fn iter(&self) -> impl Iterator<Item = (u32, &Lease)> {
        let slots = self.slots.iter().enumerate();
        slots.filter_map(|(at, lease)| Some((at as u32, lease.as_ref()?)))
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Lease> {
        self.slots.iter_mut().flatten()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let slots = self.slots.capacity() * size_of::<Option<Lease>>();
        slots + self.register.as_ref().map_or(0, |to| to.memory_bytes())
    }
}
