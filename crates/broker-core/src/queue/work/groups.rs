//! Message groups: which ready message is next in a queue that has them.
//!
//! A group *offers* its oldest ready message if fewer than its limit are *in progress*, that is
//! unacked or waiting for a retry. The groups whose offers have the same priority level take turns.
//! Messages without a key form one group that has no limit. So does the *backlog*: the messages that
//! were there when groups were turned on. They may belong to any group, so they precede ordered groups.
//!
//! This is only an index. The messages stay in the ready queue too, which orders them for length
//! limits and expiry. The machine reports each change of a message's state.

use std::iter;

use hashbrown::HashTable;

use super::position_map::PositionMap;
use crate::queue::handle::ContentHandle;
use crate::queue::message::State;
use crate::queue::requeued::{Rank, RankedPosition, RequeuedMessages};
use crate::queue::table::{MessageTable, TablePosition};
use crate::work_queue::KeyHash;

/// The index of a group in its slab.
pub(in crate::queue) type GroupSlot = u32;

/// The slot of the group without a key, which is never freed.
const KEYLESS: GroupSlot = 0;

/// The key of the backlog's group. It is stored like the hash of any other key.
pub(in crate::queue) const BACKLOG_KEY: KeyHash = KeyHash([u64::MAX; 2]);

/// The end of a list of messages.
const NO_MESSAGE: TablePosition = TablePosition::numbered(u64::MAX);

/// A slab with at most this capacity is kept when its last group has gone.
const KEPT_GROUPS: usize = 64;

/// A live message's group, and its neighbours while it is in that group's list.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
struct Member {
    previous: TablePosition,
    next: TablePosition,
    group: GroupSlot,
}

#[derive(Debug)]
struct Group {
    key: KeyHash,
    /// The ends of the list of ready messages that have been ready since their arrival.
    first: TablePosition,
    last: TablePosition,
    live: u32,
    ready: u32,
    in_progress: u32,
    /// The neighbours in the ring of `turn_level`. In a free slot, `behind` is the next free one.
    ahead: GroupSlot,
    behind: GroupSlot,
    /// The level of the message that it offers.
    turn_level: Option<u8>,
    is_blocked: bool,
}

impl Group {
    /// Returns whether the limits apply to the group, which is in this slot.
    fn has_limits(&self, slot: GroupSlot) -> bool {
        slot != KEYLESS && self.key != BACKLOG_KEY
    }

    fn new(key: KeyHash) -> Self {
        Self {
            key,
            first: NO_MESSAGE,
            last: NO_MESSAGE,
            live: 0,
            ready: 0,
            in_progress: 0,
            ahead: KEYLESS,
            behind: KEYLESS,
            turn_level: None,
            is_blocked: false,
        }
    }
}

#[derive(Debug)]
pub(in crate::queue) struct Groups {
    max_in_progress: Option<u32>,
    /// The most live messages of one group, or `u32::MAX`.
    max_length: u32,
    /// The number of groups that have more.
    too_long: usize,
    members: PositionMap<Member>,
    slab: Vec<Group>,
    /// The first free slot, or `KEYLESS` if there is none.
    free: GroupSlot,
    by_key: HashTable<GroupSlot>,
    /// The ready messages that are not in the list of their group, because they became ready later.
    requeued: RequeuedMessages,
    /// For each level that has offers, in ascending order, the group whose turn it is.
    turns: Vec<(u8, GroupSlot)>,
    offering: u64,
    blocked: u64,
}

impl Groups {
    /// Indexes a queue's messages as its backlog. Costs a pass over them.
    pub(in crate::queue) fn new<C: ContentHandle>(
        max_in_progress: Option<u32>,
        table: &MessageTable<C>,
        ranks: &PositionMap<Rank>,
    ) -> Self {
        let mut groups = Self {
            max_in_progress,
            max_length: u32::MAX,
            too_long: 0,
            members: PositionMap::default(),
            slab: vec![Group::new(KeyHash::default())],
            free: KEYLESS,
            by_key: HashTable::new(),
            requeued: RequeuedMessages::default(),
            turns: Vec::new(),
            offering: 0,
            blocked: 0,
        };
        for (place, message) in table.positions() {
            let slot = groups.find_or_insert(BACKLOG_KEY);
            groups.add((place, ranks.get(place)), slot, message.state, table);
        }
        groups
    }

    /// Changes the limit. Costs a pass over the groups.
    pub(in crate::queue) fn set_limit<C: ContentHandle>(
        &mut self,
        limit: Option<u32>,
        table: &MessageTable<C>,
    ) {
        if std::mem::replace(&mut self.max_in_progress, limit) != limit {
            (0..self.slab.len() as GroupSlot).for_each(|slot| self.update_offer(slot, table));
        }
    }

    /// Changes the length limit. Costs a pass over the groups.
    pub(in crate::queue) fn set_max_length(&mut self, limit: Option<u32>) {
        let limit = limit.unwrap_or(u32::MAX);
        let all = (0..).zip(&self.slab);
        self.too_long = all
            .filter(|(slot, group)| group.has_limits(*slot) && group.live > limit)
            .count();
        self.max_length = limit;
    }

    // --- Changes of one message. ---

    /// Adds new ready messages, as having no key.
    pub(in crate::queue) fn add_run<C: ContentHandle>(
        &mut self,
        first: TablePosition,
        len: u64,
        table: &MessageTable<C>,
    ) {
        (0..len)
            .for_each(|later| self.add((first.plus(later), None), KEYLESS, State::Ready, table));
    }

    /// Moves a message in this state to the group with this key.
    pub(in crate::queue) fn assign<C: ContentHandle>(
        &mut self,
        (place, rank): RankedPosition,
        state: State,
        key: KeyHash,
        table: &MessageTable<C>,
    ) {
        if self.key_of(place) != Some(key) {
            self.on_unlinked((place, rank), state, table);
            self.remove(place);
            let slot = self.find_or_insert(key);
            self.add((place, rank), slot, state, table);
        }
    }

    fn add<C: ContentHandle>(
        &mut self,
        (place, rank): RankedPosition,
        slot: GroupSlot,
        state: State,
        table: &MessageTable<C>,
    ) {
        let group = &mut self.slab[slot as usize];
        self.too_long += usize::from(group.has_limits(slot) && group.live == self.max_length);
        group.live += 1;
        let mut member = Member {
            previous: NO_MESSAGE,
            next: NO_MESSAGE,
            group: slot,
        };
        if !state.is_ready() || rank.is_some() || group.last != NO_MESSAGE && group.last > place {
            self.members.insert(place, member);
            return self.on_linked((place, rank), state, table);
        }
        member.previous = std::mem::replace(&mut group.last, place);
        group.ready += 1;
        match self.members.get_mut(member.previous) {
            Some(previous) => previous.next = place,
            None => group.first = place,
        }
        self.members.insert(place, member);
        self.update_offer(slot, table);
    }

    /// Handles a message that has entered this state.
    pub(in crate::queue) fn on_linked<C: ContentHandle>(
        &mut self,
        (place, rank): RankedPosition,
        state: State,
        table: &MessageTable<C>,
    ) {
        let Some(slot) = self.slot_of(place) else {
            return;
        };
        let group = &mut self.slab[slot as usize];
        if state.is_ready() {
            group.ready += 1;
            self.requeued.insert(slot, (place, rank));
        } else if is_in_progress(state) {
            group.in_progress += 1;
        }
        self.update_offer(slot, table);
    }

    /// Handles a message that has left this state.
    pub(in crate::queue) fn on_unlinked<C: ContentHandle>(
        &mut self,
        (place, rank): RankedPosition,
        state: State,
        table: &MessageTable<C>,
    ) {
        let Some(Member {
            previous,
            next,
            group: slot,
        }) = self.members.get(place)
        else {
            return;
        };
        let group = &mut self.slab[slot as usize];
        if is_in_progress(state) {
            group.in_progress -= 1;
        } else if state.is_ready() {
            group.ready -= 1;
            if !self.requeued.remove(slot, (place, rank)) {
                match self.members.get_mut(previous) {
                    Some(member) => member.next = next,
                    None => group.first = next,
                }
                match self.members.get_mut(next) {
                    Some(member) => member.previous = previous,
                    None => group.last = previous,
                }
            }
        }
        self.update_offer(slot, table);
    }

    /// Ends the turn of this message's group.
    pub(in crate::queue) fn on_served(&mut self, place: TablePosition) {
        if let Some(slot) = self.slot_of(place)
            && let Some(level) = self.slab[slot as usize].turn_level
        {
            self.leave_turns(slot);
            self.join_turns(slot, level);
        }
    }

    /// Forgets an unlinked message, and its group if that is now empty.
    pub(in crate::queue) fn remove(&mut self, place: TablePosition) {
        let Some(Member { group: slot, .. }) = self.members.remove(place) else {
            return;
        };
        let group = &mut self.slab[slot as usize];
        group.live -= 1;
        self.too_long -= usize::from(group.has_limits(slot) && group.live == self.max_length);
        self.free_if_unused(slot);
    }

    /// Counts one more delivery as in progress in this message's group, until [`Self::release`]. The
    /// caller then unlinks the message, which updates the group's offer.
    pub(in crate::queue) fn hold(&mut self, place: TablePosition) -> Option<GroupSlot> {
        let slot = self.slot_of(place)?;
        self.slab[slot as usize].in_progress += 1;
        Some(slot)
    }

    pub(in crate::queue) fn release<C: ContentHandle>(
        &mut self,
        slot: GroupSlot,
        table: &MessageTable<C>,
    ) {
        self.slab[slot as usize].in_progress -= 1;
        self.update_offer(slot, table);
        self.free_if_unused(slot);
    }

    fn free_if_unused(&mut self, slot: GroupSlot) {
        let group = &mut self.slab[slot as usize];
        if group.live > 0 || group.in_progress > 0 || slot == KEYLESS {
            return;
        }
        group.behind = std::mem::replace(&mut self.free, slot);
        if let Ok(entry) = self
            .by_key
            .find_entry(group.key.0[0], |known| *known == slot)
        {
            entry.remove();
        }
        if self.by_key.is_empty() && self.slab.capacity() > KEPT_GROUPS {
            self.slab.truncate(1);
            self.slab.shrink_to_fit();
            (self.free, self.by_key) = (KEYLESS, HashTable::new());
        }
    }

    fn find_or_insert(&mut self, key: KeyHash) -> GroupSlot {
        let slab = &mut self.slab;
        if let Some(slot) = self
            .by_key
            .find(key.0[0], |slot| slab[*slot as usize].key == key)
        {
            return *slot;
        }
        let slot = if self.free == KEYLESS {
            if slab.len() == slab.capacity() {
                slab.reserve_exact(slab.len() / 4 + 1);
            }
            slab.push(Group::new(key));
            (slab.len() - 1) as GroupSlot
        } else {
            let freed = std::mem::replace(&mut slab[self.free as usize], Group::new(key));
            std::mem::replace(&mut self.free, freed.behind)
        };
        self.by_key
            .insert_unique(key.0[0], slot, |slot| slab[*slot as usize].key.0[0]);
        slot
    }

    // --- Turns. ---

    /// Puts a group into the ring of the message that it offers. It keeps its turn if the level stays.
    fn update_offer<C: ContentHandle>(&mut self, slot: GroupSlot, table: &MessageTable<C>) {
        let group = &mut self.slab[slot as usize];
        let goes_first = group.key == BACKLOG_KEY && self.max_in_progress.is_some();
        let is_at_limit = group.has_limits(slot)
            && self
                .max_in_progress
                .is_some_and(|limit| group.in_progress >= limit);
        let is_blocked = is_at_limit && group.ready > 0;
        let was_blocked = std::mem::replace(&mut group.is_blocked, is_blocked);
        self.blocked = self.blocked + u64::from(is_blocked) - u64::from(was_blocked);
        let before = group.turn_level;
        let offer = if is_at_limit {
            None
        } else {
            self.oldest_ready(slot)
        };
        let level = offer.and_then(|place| Some(table.get(place)?.level));
        let level = level.map(|own| if goes_first { u8::MAX } else { own });
        if level != before {
            self.leave_turns(slot);
            if let Some(level) = level {
                self.join_turns(slot, level);
            }
        }
    }

    fn join_turns(&mut self, slot: GroupSlot, level: u8) {
        let (ahead, behind) = match self.ring_of(level) {
            Ok(ring) => {
                let first = self.turns[ring].1;
                (self.slab[first as usize].ahead, first)
            }
            Err(ring) => {
                self.turns.insert(ring, (level, slot));
                (slot, slot)
            }
        };
        self.link(ahead, slot);
        self.link(slot, behind);
        self.slab[slot as usize].turn_level = Some(level);
        self.offering += 1;
    }

    fn leave_turns(&mut self, slot: GroupSlot) {
        let group = &mut self.slab[slot as usize];
        let (level, ahead, behind) = (group.turn_level.take(), group.ahead, group.behind);
        let Some(Ok(ring)) = level.map(|level| self.ring_of(level)) else {
            return;
        };
        self.offering -= 1;
        if behind == slot {
            self.turns.remove(ring);
            return;
        }
        self.link(ahead, behind);
        if self.turns[ring].1 == slot {
            self.turns[ring].1 = behind;
        }
    }

    fn ring_of(&self, level: u8) -> Result<usize, usize> {
        self.turns.binary_search_by_key(&level, |(level, _)| *level)
    }

    fn link(&mut self, ahead: GroupSlot, behind: GroupSlot) {
        self.slab[ahead as usize].behind = behind;
        self.slab[behind as usize].ahead = ahead;
    }

    // --- Queries. ---

    /// Returns the next message to deliver.
    pub(in crate::queue) fn next(&self) -> Option<TablePosition> {
        self.oldest_ready(self.turns.last()?.1)
    }

    /// Returns the messages that the groups offer, in the order of their turns.
    pub(in crate::queue) fn offers(&self) -> impl Iterator<Item = TablePosition> {
        self.in_turn().filter_map(|slot| self.oldest_ready(slot))
    }

    fn in_turn(&self) -> impl Iterator<Item = GroupSlot> {
        self.turns.iter().rev().flat_map(move |(_, first)| {
            let behind = move |slot: &GroupSlot| {
                Some(self.slab[*slot as usize].behind).filter(|next| next != first)
            };
            iter::successors(Some(*first), behind)
        })
    }

    /// Returns the number of groups that offer a message.
    pub(in crate::queue) fn offering(&self) -> u64 {
        self.offering
    }

    /// Returns how many messages one group can deliver before any is settled.
    pub(in crate::queue) fn deliverable_in(&self, slot: GroupSlot) -> u64 {
        self.slab.get(slot as usize).map_or(0, |group| {
            let limit = self.max_in_progress.filter(|_| group.has_limits(slot));
            let room = limit.map_or(u32::MAX, |limit| limit.saturating_sub(group.in_progress));
            u64::from(group.ready.min(room))
        })
    }

    /// Returns up to `count` ready messages of the groups that offer one, in the order in which they
    /// are delivered if no group reaches its limit and none changes its level.
    pub(in crate::queue) fn upcoming(&self, count: usize) -> Vec<TablePosition> {
        self.upcoming_with(count, iter::empty())
    }

    /// Like `upcoming`, but also expects those of the groups in `busy` that are at their limit to
    /// continue. Each may be named once.
    pub(in crate::queue) fn upcoming_with(
        &self,
        count: usize,
        busy: impl Iterator<Item = GroupSlot>,
    ) -> Vec<TablePosition> {
        let blocked = busy.filter(|slot| self.slab[*slot as usize].is_blocked);
        let slots = self.in_turn().chain(blocked).take(count);
        let mut groups = Vec::from_iter(slots.map(|slot| self.ready_of(slot)));
        let mut places = Vec::new();
        while places.len() < count && !groups.is_empty() {
            groups.retain_mut(|ready| ready.next().map(|place| places.push(place)).is_some());
        }
        places.truncate(count);
        places
    }

    /// Returns how many of the upcoming messages can certainly be delivered before any is settled.
    pub(in crate::queue) fn deliverable(&self) -> u64 {
        match self.max_in_progress {
            None => u64::MAX,
            Some(_) => self.offering,
        }
    }

    fn oldest_ready(&self, slot: GroupSlot) -> Option<TablePosition> {
        let group = &self.slab[slot as usize];
        if group.ready == 0 {
            return None;
        }
        let front = (group.first != NO_MESSAGE).then_some(group.first);
        self.requeued.first(slot, front)
    }

    fn ready_of(&self, slot: GroupSlot) -> impl Iterator<Item = TablePosition> {
        let next = |place: &TablePosition| self.members.get(*place).map(|member| member.next);
        let listed = iter::successors(Some(self.slab[slot as usize].first), next);
        self.requeued
            .merged_with(slot, listed.take_while(|place| *place != NO_MESSAGE))
    }

    /// Returns whether the group with this key has reached its length limit.
    pub(in crate::queue) fn is_full(&self, key: KeyHash) -> bool {
        let is_full = |slot: &GroupSlot| {
            let group = &self.slab[*slot as usize];
            group.key == key && group.live >= self.max_length
        };
        self.max_length < u32::MAX && self.by_key.find(key.0[0], is_full).is_some()
    }

    /// Returns whether this message's group has only one message in progress at a time.
    pub(in crate::queue) fn is_ordered(&self, place: TablePosition) -> bool {
        self.max_in_progress == Some(1) && self.key_of(place).is_some_and(|key| key != BACKLOG_KEY)
    }

    /// Returns whether this message's group is at its limit and has ready messages.
    pub(in crate::queue) fn is_blocked(&self, place: TablePosition) -> bool {
        self.slot_of(place)
            .is_some_and(|slot| self.slab[slot as usize].is_blocked)
    }

    pub(in crate::queue) fn is_any_too_long(&self) -> bool {
        self.too_long > 0
    }

    pub(in crate::queue) fn slot_of(&self, place: TablePosition) -> Option<GroupSlot> {
        self.members.get(place).map(|member| member.group)
    }

    /// Returns the key of a message's group, unless it has none.
    pub(in crate::queue) fn key_of(&self, place: TablePosition) -> Option<KeyHash> {
        let slot = self.slot_of(place).filter(|slot| *slot != KEYLESS)?;
        Some(self.slab[slot as usize].key)
    }

    /// Returns the `count` groups with the most live messages, largest first, each with the number
    /// of its ready ones. Costs a pass over the groups.
    pub(in crate::queue) fn largest(&self, count: usize) -> Vec<(GroupSlot, u32)> {
        let mut all = Vec::from_iter((0..).zip(&self.slab).filter(|(_, group)| group.live > 0));
        let rank = |(slot, group): &(GroupSlot, &Group)| (std::cmp::Reverse(group.live), *slot);
        if all.len() > count {
            all.select_nth_unstable_by_key(count, rank);
            all.truncate(count);
        }
        all.sort_unstable_by_key(rank);
        Vec::from_iter(all.into_iter().map(|(slot, group)| (slot, group.ready)))
    }

    /// Returns the number of groups that have live messages.
    pub(in crate::queue) fn count(&self) -> u64 {
        self.by_key.len() as u64 + u64::from(self.slab[KEYLESS as usize].live > 0)
    }

    /// Returns the number of groups that are at their limit and have ready messages.
    pub(in crate::queue) fn blocked(&self) -> u64 {
        self.blocked
    }

    pub(in crate::queue) fn memory_bytes(&self) -> usize {
        self.members.memory_bytes()
            + self.slab.capacity() * size_of::<Group>()
            + self.by_key.allocation_size()
            + self.requeued.memory_bytes()
    }
}

fn is_in_progress(state: State) -> bool {
    matches!(state, State::Unacked(_) | State::Delayed)
}
