//! The deduplication keys whose messages have left the queue, until their windows end.
//!
//! They are kept in the order in which their messages left, and dropped from the front. A key whose
//! window has ended may therefore stay behind an older one, but it no longer matches.

use std::collections::VecDeque;

use hashbrown::HashTable;

use crate::queue::entry::EntryId;
use crate::time::Timestamp;
use crate::work_queue::KeyHash;

/// A list with at most this capacity is not shrunk.
const KEPT_KEYS: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(in crate::queue) struct RememberedKey {
    pub(in crate::queue) key: KeyHash,
    /// The end of its window.
    pub(in crate::queue) until: Timestamp,
    /// The message that had it, or id 0 if that message would not have survived a restart.
    pub(in crate::queue) origin: EntryId,
}

#[derive(Debug, Default)]
pub(in crate::queue) struct RememberedKeys {
    list: VecDeque<RememberedKey>,
    /// The serial number of the front of the list.
    first_serial: u64,
    /// The low bits of the serial number of each key's latest entry.
    by_key: HashTable<u32>,
}

fn entry_at(list: &VecDeque<RememberedKey>, first_serial: u64, serial: u32) -> &RememberedKey {
    &list[serial.wrapping_sub(first_serial as u32) as usize]
}

impl RememberedKeys {
    pub(in crate::queue) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(in crate::queue) fn get(&self, key: KeyHash) -> Option<&RememberedKey> {
        let at = |serial: &u32| entry_at(&self.list, self.first_serial, *serial);
        self.by_key
            .find(key.0[0], |serial| at(serial).key == key)
            .map(at)
    }

    /// Adds a key, unless it is already remembered for as long.
    pub(in crate::queue) fn insert(&mut self, new: RememberedKey) {
        if self
            .get(new.key)
            .is_some_and(|known| known.until >= new.until)
        {
            return;
        }
        if self.list.len() == self.list.capacity() {
            self.list.reserve_exact(self.list.len() / 8 + 4);
        }
        let serial = self.next_serial() as u32;
        self.list.push_back(new);
        let key_at = |serial: &u32| entry_at(&self.list, self.first_serial, *serial).key;
        let is_same = |serial: &u32| key_at(serial) == new.key;
        self.by_key
            .entry(new.key.0[0], is_same, |serial| key_at(serial).0[0])
            .insert(serial);
    }

    /// Drops up to `work` keys from the front whose windows have ended, and all beyond `keys_max`.
    /// Returns how many were dropped before the end of their windows.
    pub(in crate::queue) fn trim(&mut self, now: Timestamp, keys_max: u64, mut work: u32) -> u64 {
        let mut early = 0;
        while let Some(front) = self.list.front().copied() {
            let has_ended = front.until <= now;
            if self.list.len() as u64 <= keys_max && !(has_ended && work > 0) {
                break;
            }
            work = work.saturating_sub(1);
            let serial = self.first_serial as u32;
            if let Ok(entry) = self
                .by_key
                .find_entry(front.key.0[0], |known| *known == serial)
            {
                entry.remove();
                early += u64::from(!has_ended);
            }
            self.list.pop_front();
            self.first_serial += 1;
        }
        if self.list.capacity() > KEPT_KEYS.max(self.list.len() * 2) {
            self.list.shrink_to(self.list.len() + self.list.len() / 8);
            let hash = |serial: &u32| entry_at(&self.list, self.first_serial, *serial).key.0[0];
            self.by_key.shrink_to_fit(hash);
        }
        early
    }

    /// Drops the keys of the messages up to this id.
    pub(in crate::queue) fn forget_up_to(&mut self, last: EntryId) {
        let list = std::mem::take(self).list;
        list.into_iter()
            .filter(|key| key.origin > last)
            .for_each(|key| self.insert(key));
    }

    /// Returns when the window at the front ends.
    pub(in crate::queue) fn first_end(&self) -> Option<Timestamp> {
        self.list.front().map(|front| front.until)
    }

    pub(in crate::queue) fn next_serial(&self) -> u64 {
        self.first_serial + self.list.len() as u64
    }

    /// Returns the keys from this serial number on, each with its number.
    pub(in crate::queue) fn since(
        &self,
        serial: u64,
    ) -> impl Iterator<Item = (u64, &RememberedKey)> {
        let serial = serial.clamp(self.first_serial, self.next_serial());
        (serial..).zip(self.list.range((serial - self.first_serial) as usize..))
    }

    pub(in crate::queue) fn memory_bytes(&self) -> usize {
        self.list.capacity() * size_of::<RememberedKey>() + self.by_key.allocation_size()
    }
}
