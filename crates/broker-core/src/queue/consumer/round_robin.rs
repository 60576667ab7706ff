//! Chooses the consumer for the next message: highest consumer priority first, and round robin
//! within a priority.
//!
//! The consumers of one priority form a ring, doubly linked through their slots, so that any of
//! them can be removed in place. A consumer that cannot receive when it is next is removed from its
//! ring. The code that gives it credit or resumes it adds it back at the end.

use super::slots::ConsumerSlots;

/// A slot's neighbours in its ring. A slot that is alone links to itself.
#[derive(Clone, Copy, Debug)]
pub(in crate::queue) struct RingLinks {
    ahead: u32,
    behind: u32,
}

impl RingLinks {
    /// Returns whether slot `itself`, which has these links, is alone in its ring.
    #[inline]
    pub(in crate::queue) fn is_alone(self, itself: u32) -> bool {
        self.behind == itself
    }
}

#[derive(Debug)]
struct Ring {
    priority: i64,
    first: u32,
}

#[derive(Debug, Default)]
pub(in crate::queue) struct RoundRobin {
    /// Sorted by ascending priority.
    rings: Vec<Ring>,
}

impl RoundRobin {
    /// Appends a slot to the ring of its priority, if it can receive and is not in the ring yet.
    pub(in crate::queue) fn join(&mut self, at: u32, leases: &mut ConsumerSlots) {
        let lease = leases.get(at);
        if lease.is_in_ring() {
            return;
        }
        if !lease.can_receive() {
            return leases.update_held_back(at);
        }
        let priority = lease.priority;
        let (ahead, behind) = match self.ring_of(priority) {
            Ok(index) => {
                let first = self.rings[index].first;
                (links_mut(leases, first).ahead, first)
            }
            Err(index) => {
                self.rings.insert(
                    index,
                    Ring {
                        priority,
                        first: at,
                    },
                );
                (at, at)
            }
        };
        leases.get_mut(at).ring_links = Some(RingLinks { ahead, behind });
        link(leases, ahead, at);
        link(leases, at, behind);
        leases.update_held_back(at);
    }

    /// Returns whether no slot is in a ring.
    #[inline]
    pub(in crate::queue) fn is_empty(&self) -> bool {
        self.rings.is_empty()
    }

    /// Returns the slot that gets the next message. It stays first until `advance` or `leave` is
    /// called.
    #[inline]
    pub(in crate::queue) fn first(&mut self, leases: &mut ConsumerSlots) -> Option<u32> {
        loop {
            let at = self.rings.last()?.first;
            if leases.get(at).can_receive() {
                return Some(at);
            }
            self.leave(at, leases);
        }
    }

    /// Moves the first slot to the end of its ring, or removes it if `stays` is false.
    #[inline]
    pub(in crate::queue) fn advance(&mut self, stays: bool, leases: &mut ConsumerSlots) {
        let Some(Ring { first, .. }) = self.rings.last_mut() else {
            return;
        };
        let at = *first;
        *first = links_mut(leases, at).behind;
        if !stays {
            self.leave(at, leases);
        }
    }

    /// Removes a slot from its ring, at any position.
    pub(in crate::queue) fn leave(&mut self, at: u32, leases: &mut ConsumerSlots) {
        let lease = leases.get_mut(at);
        let (Some(RingLinks { ahead, behind }), Ok(index)) =
            (lease.ring_links.take(), self.ring_of(lease.priority))
        else {
            return;
        };
        leases.update_held_back(at);
        if behind == at {
            self.rings.remove(index);
            return;
        }
        link(leases, ahead, behind);
        if self.rings[index].first == at {
            self.rings[index].first = behind;
        }
    }

    /// Returns the index of this priority's ring, or the index at which to insert it.
    fn ring_of(&self, priority: i64) -> Result<usize, usize> {
        self.rings
            .binary_search_by_key(&priority, |ring| ring.priority)
    }
}

fn links_mut(leases: &mut ConsumerSlots, at: u32) -> &mut RingLinks {
    let neighbours = leases.get_mut(at).ring_links.as_mut();
    neighbours.expect("who stands in a ring has neighbours")
}

fn link(leases: &mut ConsumerSlots, ahead: u32, behind: u32) {
    links_mut(leases, ahead).behind = behind;
    links_mut(leases, behind).ahead = ahead;
}
