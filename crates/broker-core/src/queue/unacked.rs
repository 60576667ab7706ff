//! A queue's unacked deliveries, per consumer slot and in delivery order.
//!
//! Each slot (a consumer, a cancelled consumer, or a channel's `basic.get` calls) has a doubly
//! linked `UnackedList`. All lists share one `UnackedSlab`. Settling in any order touches only the
//! neighbouring entries, and the head of a list is its oldest delivery and so the first to time
//! out. Messages are referred to by table position.

use super::table::TablePosition;
use crate::time::Timestamp;

const NONE: u32 = u32::MAX;

/// Capacity, in entries, that an emptied slab keeps.
const KEPT_ENTRIES: usize = 16;

/// One delivery that is neither acked nor returned.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnackedDelivery {
    pub(super) position: TablePosition,
    pub(super) since: Timestamp,
    pub(super) slot: u32,
    /// The size of the message.
    bytes: u32,
    previous: u32,
    next: u32,
}

impl UnackedDelivery {
    pub(super) fn bytes(&self) -> u32 {
        self.bytes
    }
}

/// The ends and the totals of one consumer slot's list.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnackedList {
    first: u32,
    last: u32,
    len: u32,
    bytes: u64,
}

impl UnackedList {
    pub(super) const EMPTY: UnackedList = UnackedList {
        first: NONE,
        last: NONE,
        len: 0,
        bytes: 0,
    };

    pub(super) fn len(&self) -> u32 {
        self.len
    }

    /// Returns the total size of the list's messages.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn first(&self) -> Option<u32> {
        (self.first != NONE).then_some(self.first)
    }
}

#[derive(Debug)]
pub(super) struct UnackedSlab {
    entries: Vec<UnackedDelivery>,
    free: u32,
    live: u32,
}

impl UnackedSlab {
    pub(super) fn new() -> Self {
        Self {
            entries: Vec::new(),
            free: NONE,
            live: 0,
        }
    }

    /// Sets the start time of every delivery to `now`.
    pub(super) fn restart_timeouts(&mut self, now: Timestamp) {
        self.entries.iter_mut().for_each(|hold| hold.since = now);
    }

    /// Returns the delivery at this index, which must be in use.
    #[inline]
    pub(super) fn get(&self, at: u32) -> &UnackedDelivery {
        &self.entries[at as usize]
    }

    /// Appends a delivery to a slot's list and returns its index. Start times within a list never
    /// decrease, even if the clock goes backwards.
    #[inline(always)]
    pub(super) fn push(
        &mut self,
        list: &mut UnackedList,
        lease: u32,
        (place, bytes): (TablePosition, u32),
        now: Timestamp,
    ) -> u32 {
        let since = match list.last {
            NONE => now,
            last => now.max(self.entries[last as usize].since),
        };
        let hold = UnackedDelivery {
            position: place,
            since,
            slot: lease,
            bytes,
            previous: list.last,
            next: NONE,
        };
        let at = self.store(hold);
        match list.last {
            NONE => list.first = at,
            last => self.entries[last as usize].next = at,
        }
        list.last = at;
        list.len += 1;
        list.bytes += u64::from(bytes);
        at
    }

    #[inline]
    fn store(&mut self, hold: UnackedDelivery) -> u32 {
        self.live += 1;
        if self.free == NONE {
            self.entries.push(hold);
            return (self.entries.len() - 1) as u32;
        }
        let at = self.free;
        self.free = self.entries[at as usize].next;
        self.entries[at as usize] = hold;
        at
    }

    /// Removes a delivery from its slot's list.
    #[inline(always)]
    pub(super) fn remove(&mut self, list: &mut UnackedList, at: u32) {
        let hold = self.entries[at as usize];
        match hold.previous {
            NONE => list.first = hold.next,
            previous => self.entries[previous as usize].next = hold.next,
        }
        match hold.next {
            NONE => list.last = hold.previous,
            next => self.entries[next as usize].previous = hold.previous,
        }
        list.len -= 1;
        list.bytes -= u64::from(hold.bytes);
        self.live -= 1;
        if self.live == 0 {
            self.entries.clear();
            self.entries.shrink_to(KEPT_ENTRIES);
            self.free = NONE;
            return;
        }
        self.entries[at as usize].next = self.free;
        self.free = at;
    }

    /// Returns the delivery that follows this one in its list.
    pub(super) fn next(&self, at: u32) -> Option<u32> {
        let next = self.entries[at as usize].next;
        (next != NONE).then_some(next)
    }

    /// Returns the deliveries of a list, starting with the last.
    pub(super) fn newest_first(
        &self,
        list: &UnackedList,
    ) -> impl Iterator<Item = &UnackedDelivery> {
        let at = move |index: u32| (index != NONE).then(|| self.get(index));
        std::iter::successors(at(list.last), move |delivery| at(delivery.previous))
    }

    /// Returns whether most of the slab is free, so that `compact` is worthwhile.
    pub(super) fn is_sparse(&self) -> bool {
        self.entries.len() > KEPT_ENTRIES && self.live as usize * 4 < self.entries.len()
    }

    /// Rebuilds the slab without gaps, to free memory. Calls `moved` with the new index of each
    /// delivery.
    pub(super) fn compact<'a>(
        &mut self,
        lists: impl Iterator<Item = &'a mut UnackedList>,
        mut moved: impl FnMut(TablePosition, u32),
    ) {
        let mut packed = UnackedSlab {
            entries: Vec::with_capacity(self.live as usize * 2),
            free: NONE,
            live: 0,
        };
        for list in lists {
            let mut at = list.first();
            *list = UnackedList::EMPTY;
            while let Some(old) = at {
                let hold = self.entries[old as usize];
                let new = packed.push(list, hold.slot, (hold.position, hold.bytes), hold.since);
                moved(hold.position, new);
                at = self.next(old);
            }
        }
        *self = packed;
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<UnackedDelivery>()
    }
}
