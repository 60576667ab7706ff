//! The keys that a queue with deduplication knows. `deduplication` has the rules that use them.

use std::collections::{BTreeMap, BTreeSet};

use super::position_map::PositionMap;
use super::records::{KeyDecisions, UndecidedKey};
use super::remembered_keys::{RememberedKey, RememberedKeys};
use crate::queue::entry::EntryId;
use crate::queue::table::TablePosition;
use crate::time::{Millis, Timestamp};
use crate::work_queue::{DeduplicationSettings, KeyHash};

/// The memory of an entry of `KeyIndex::holders`, in nodes that are two thirds full.
const HOLDER_BYTES: usize = 28;

/// The memory of an entry of `KeyIndex::undecided`.
const UNDECIDED_BYTES: usize = 80;

/// The ended windows that are dropped for each key that is remembered.
const TRIMMED_PER_KEY: u32 = 4;

/// The key of a live message.
#[derive(Clone, Copy, Debug)]
pub(in crate::queue) struct HeldKey {
    pub(in crate::queue) key: KeyHash,
    /// The end of the window that the message has opened.
    pub(in crate::queue) until: Timestamp,
}

#[derive(Debug)]
pub(in crate::queue) struct KeyIndex {
    pub(in crate::queue) settings: DeduplicationSettings,
    held: PositionMap<HeldKey>,
    /// The live messages that have keys, by the first half of the key.
    holders: BTreeSet<(u64, TablePosition)>,
    pub(in crate::queue) remembered: RememberedKeys,
    pub(in crate::queue) undecided: BTreeMap<EntryId, UndecidedKey>,
    /// The keys of messages that a checkpoint lists but that were not restored. Storage frees a message
    /// once its removal is in the log, so the key is remembered when that removal is replayed.
    pub(in crate::queue) absent: BTreeMap<EntryId, HeldKey>,
    /// The decisions that the driver has not taken yet.
    pub(in crate::queue) decisions: KeyDecisions,
    /// The keys that were forgotten early, until the driver takes the count.
    pub(in crate::queue) overflowed: u64,
    /// Whether keys that were saved earlier may have been forgotten since.
    pub(in crate::queue) is_reset: bool,
    /// The most remembered keys that the queue's own memory limit allows.
    pub(in crate::queue) own_share: u64,
    /// The most that the limits of its vhost and its node allow.
    pool_share: u64,
    /// Whether the driver has been asked for that share since it last set it.
    pub(in crate::queue) has_requested_share: bool,
    /// The latest time seen. On a follower, that is the arrival of the last message.
    now: Timestamp,
}

impl KeyIndex {
    /// Creates an empty index for a queue whose messages up to `last_id` have no keys.
    pub(in crate::queue) fn new(settings: DeduplicationSettings, last_id: Option<EntryId>) -> Self {
        Self {
            settings,
            held: PositionMap::default(),
            holders: BTreeSet::new(),
            remembered: RememberedKeys::default(),
            undecided: BTreeMap::new(),
            absent: BTreeMap::new(),
            // A replay may read these messages under the new settings, and must not drop any.
            decisions: KeyDecisions {
                decided_up_to: last_id.unwrap_or_default(),
                ..KeyDecisions::default()
            },
            overflowed: 0,
            is_reset: true,
            own_share: u64::MAX,
            has_requested_share: false,
            pool_share: u64::MAX,
            now: Timestamp::default(),
        }
    }

    pub(in crate::queue) fn len(&self) -> usize {
        self.held.len() + self.remembered.len() + self.undecided.len()
    }

    pub(in crate::queue) fn held_by(&self, place: TablePosition) -> Option<HeldKey> {
        self.held.get(place)
    }

    /// Returns the live messages with this key, oldest first.
    pub(in crate::queue) fn holders_of(
        &self,
        key: KeyHash,
    ) -> impl DoubleEndedIterator<Item = TablePosition> {
        let [first, last] = [0, u64::MAX].map(|number| (key.0[0], TablePosition::numbered(number)));
        let places = self.holders.range(first..=last).map(|(_, place)| *place);
        places.filter(move |place| self.held.get(*place).is_some_and(|held| held.key == key))
    }

    /// Returns whether the message `id` arrived within the window of an earlier, processed one.
    pub(in crate::queue) fn is_remembered(&self, id: EntryId, arrival: &UndecidedKey) -> bool {
        let known = self.remembered.get(arrival.key);
        known.is_some_and(|known| known.until > arrival.arrived_at && known.origin < id)
    }

    /// Returns the key of a message that is accepted, with its window. A moved message does not
    /// extend the window of a remembered key.
    pub(in crate::queue) fn with_window(&self, id: EntryId, arrival: &UndecidedKey) -> HeldKey {
        let UndecidedKey {
            key, arrived_at, ..
        } = *arrival;
        let window_ms = self.settings.window_ms;
        let is_known = arrival.is_moved && self.is_remembered(id, arrival);
        let until = if is_known || window_ms == 0 {
            Timestamp::default()
        } else {
            arrived_at + Millis(window_ms)
        };
        HeldKey { key, until }
    }

    pub(in crate::queue) fn hold(&mut self, place: TablePosition, held: HeldKey) {
        self.take(place);
        self.held.insert(place, held);
        self.holders.insert((held.key.0[0], place));
    }

    /// Takes its key from a message.
    pub(in crate::queue) fn take(&mut self, place: TablePosition) -> Option<HeldKey> {
        let held = self.held.remove(place)?;
        self.holders.remove(&(held.key.0[0], place));
        Some(held)
    }

    /// Remembers the key of a message that has left, unless its window has ended.
    pub(in crate::queue) fn remember(&mut self, HeldKey { key, until }: HeldKey, origin: EntryId) {
        if until > self.now {
            self.remembered.insert(RememberedKey { key, until, origin });
            self.trim(self.now, TRIMMED_PER_KEY);
        }
    }

    /// Keeps the key of a message that was not restored, unless its window has ended.
    pub(in crate::queue) fn note_absent(&mut self, id: EntryId, held: HeldKey) {
        if held.until > self.now {
            self.absent.insert(id, held);
        }
    }

    /// Drops the keys of absent messages whose windows have ended.
    pub(in crate::queue) fn trim_absent(&mut self) {
        self.absent.retain(|_, held| held.until > self.now);
    }

    /// Drops up to `work` keys whose windows have ended, and those beyond the limit.
    pub(in crate::queue) fn trim(&mut self, now: Timestamp, work: u32) {
        self.now = now;
        let keys_max = self
            .settings
            .max_keys
            .min(self.own_share)
            .min(self.pool_share);
        self.overflowed += self.remembered.trim(now, keys_max, work);
    }

    pub(in crate::queue) fn set_pool_share(&mut self, keys_max: u64) {
        self.pool_share = keys_max;
        self.trim(self.now, 0);
    }

    /// Forgets the remembered keys of the messages up to this id.
    pub(in crate::queue) fn forget_up_to(&mut self, last: EntryId) {
        self.remembered.forget_up_to(last);
        self.is_reset = true;
    }

    pub(in crate::queue) fn memory_bytes(&self) -> usize {
        self.held.memory_bytes()
            + self.holders.len() * HOLDER_BYTES
            + self.remembered.memory_bytes()
            + (self.undecided.len() + self.absent.len()) * UNDECIDED_BYTES
    }
}
