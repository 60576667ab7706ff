//! Whose turn it is: consumers that can be given a message, in turn within a priority, higher
//! priorities first.
//!
//! A consumer that is not open when its turn comes leaves the rotation; whoever opens it again
//! puts it back, at the end. Those of one priority are a ring through their leases, so that each
//! may leave from where it stands.

use super::consumer_slots::Leases;

/// Who stands next to a lease in its ring; itself, if it is alone.
#[derive(Clone, Copy, Debug)]
pub(super) struct Neighbours {
    ahead: u32,
    behind: u32,
}

impl Neighbours {
    /// Whether the lease that has these is alone.
    #[inline]
    pub(super) fn are_only(self, itself: u32) -> bool {
        self.behind == itself
    }
}

#[derive(Debug)]
struct Ring {
    priority: i64,
    first: u32,
}

#[derive(Debug, Default)]
pub(super) struct Rotation {
    /// Up to the highest priority.
    rings: Vec<Ring>,
}

impl Rotation {
    /// Puts a lease at the end of its priority, if it is open and not there.
    pub(super) fn join(&mut self, at: u32, leases: &mut Leases) {
        let lease = leases.get(at);
        if lease.is_queued() || !lease.is_open() {
            return;
        }
        let priority = lease.priority;
        let (ahead, behind) = match self.ring_of(priority) {
            Ok(index) => {
                let first = self.rings[index].first;
                (neighbours(leases, first).ahead, first)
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
        leases.get_mut(at).neighbours = Some(Neighbours { ahead, behind });
        link(leases, ahead, at);
        link(leases, at, behind);
    }

    /// The lease whose turn it is. It stays first until `turn` or `leave`.
    #[inline]
    pub(super) fn first(&mut self, leases: &mut Leases) -> Option<u32> {
        loop {
            let at = self.rings.last()?.first;
            if leases.get(at).is_open() {
                return Some(at);
            }
            self.leave(at, leases);
        }
    }

    /// The first has had its turn: it goes to the end, or out.
    #[inline]
    pub(super) fn turn(&mut self, stays: bool, leases: &mut Leases) {
        let Some(Ring { first, .. }) = self.rings.last_mut() else {
            return;
        };
        let at = *first;
        *first = neighbours(leases, at).behind;
        if !stays {
            self.leave(at, leases);
        }
    }

    /// Takes a lease out, wherever it stands.
    pub(super) fn leave(&mut self, at: u32, leases: &mut Leases) {
        let lease = leases.get_mut(at);
        let (Some(Neighbours { ahead, behind }), Ok(index)) =
            (lease.neighbours.take(), self.ring_of(lease.priority))
        else {
            return;
        };
        if behind == at {
            self.rings.remove(index);
            return;
        }
        link(leases, ahead, behind);
        if self.rings[index].first == at {
            self.rings[index].first = behind;
        }
    }

    /// Its index, or the one that it would have.
    fn ring_of(&self, priority: i64) -> Result<usize, usize> {
        self.rings
            .binary_search_by_key(&priority, |ring| ring.priority)
    }
}

fn neighbours(leases: &mut Leases, at: u32) -> &mut Neighbours {
    let neighbours = leases.get_mut(at).neighbours.as_mut();
    neighbours.expect("who stands in a ring has neighbours")
}

fn link(leases: &mut Leases, ahead: u32, behind: u32) {
    neighbours(leases, ahead).behind = behind;
    neighbours(leases, behind).ahead = ahead;
}
