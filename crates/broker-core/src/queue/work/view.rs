//! Read-only views of a queue's work queue state, for operators and for the memory accounting.

use rustc_hash::FxHashMap;

use super::groups::BACKLOG_KEY;
use crate::queue::entry::EntryId;
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::time::{Stopwatch, Timestamp};

/// The memory of a rank, with its entry in the ready queue.
const RANKED_BYTES: usize = 104;

/// The counters of the work queue features. Those of a feature that is not in use are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkCounts {
    /// The messages that wait for their delivery time. They also count as delayed.
    pub scheduled: u64,
    /// The time at which the next of them is due.
    pub next_due: Option<Timestamp>,
    /// The deduplication keys of live messages, and the remembered ones.
    pub keys: u64,
    /// The groups that have live messages.
    pub groups: u64,
    /// Those of them that are at their limit and have ready messages.
    pub blocked_groups: u64,
    /// Whether messages are ready and all of them belong to blocked groups.
    pub are_all_groups_blocked: bool,
    /// The time for which the rate or `max-unacked` has kept a message from a consumer with credit.
    pub throttled: Stopwatch,
}

/// One group of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupCounts {
    /// Its oldest live message.
    pub oldest: EntryId,
    /// Whether its messages have a key. Those without one form a single group.
    pub has_key: bool,
    /// Its ready messages.
    pub ready: u64,
    /// Its unacked messages.
    pub unacked: u64,
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns the counters of the work queue features.
    pub fn work_counts(&self) -> WorkCounts {
        let Some(work) = &self.work else {
            return WorkCounts::default();
        };
        let groups = work.groups.as_ref();
        WorkCounts {
            scheduled: work.scheduled.amount().messages,
            next_due: self.next_scheduled().map(|(due, _)| due),
            keys: work.keys.as_ref().map_or(0, |keys| keys.len() as u64),
            groups: groups.map_or(0, |groups| groups.count()),
            blocked_groups: groups.map_or(0, |groups| groups.blocked()),
            are_all_groups_blocked: groups
                .is_some_and(|groups| groups.blocked() > 0 && groups.next().is_none()),
            throttled: work.throttled,
        }
    }

    /// Returns the `count` groups with the most messages, largest first. Costs up to a pass over the
    /// messages.
    pub fn largest_groups(&self, count: usize) -> Vec<GroupCounts> {
        let Some(groups) = self.groups() else {
            return Vec::new();
        };
        let largest = groups.largest(count);
        let mut unacked = FxHashMap::from_iter(largest.iter().map(|(slot, _)| (*slot, 0)));
        for place in self
            .slots
            .iter()
            .flat_map(|(at, _)| self.unacked_positions(at))
        {
            if let Some(count) = groups
                .slot_of(place)
                .and_then(|slot| unacked.get_mut(&slot))
            {
                *count += 1;
            }
        }
        let mut oldest = FxHashMap::default();
        for (id, place) in self.table.ids_from(EntryId(0)) {
            if oldest.len() == largest.len() {
                break;
            }
            if let Some(slot) = groups
                .slot_of(place)
                .filter(|slot| unacked.contains_key(slot))
            {
                oldest.entry(slot).or_insert((id, place));
            }
        }
        let counts = largest.into_iter().filter_map(|(slot, ready)| {
            let (oldest, place) = *oldest.get(&slot)?;
            Some(GroupCounts {
                oldest,
                has_key: groups.key_of(place).is_some_and(|key| key != BACKLOG_KEY),
                ready: ready.into(),
                unacked: *unacked.get(&slot)?,
            })
        });
        counts.collect()
    }

    /// Returns whether a message belongs to a group that is at its limit and has ready messages.
    pub fn is_in_blocked_group(&self, id: EntryId) -> bool {
        let found = self.groups().zip(self.table.look_up(id));
        found.is_some_and(|(groups, place)| groups.is_blocked(place))
    }

    /// Returns the memory of the indexes of scheduled messages, groups and keys, in O(1). What empty
    /// indexes keep for later use is not counted.
    #[inline]
    pub fn index_bytes(&self) -> u64 {
        self.work.as_ref().map_or(0, |work| {
            let groups = work
                .groups
                .as_ref()
                .filter(|groups| groups.count() > 0)
                .map_or(0, |groups| groups.memory_bytes());
            let keys = work
                .keys
                .as_ref()
                .filter(|keys| keys.len() > 0)
                .map_or(0, |keys| keys.memory_bytes());
            let ranks = work.ranks.len() * RANKED_BYTES;
            (work.scheduled.memory_bytes() + ranks + groups + keys) as u64
        })
    }
}
