//! A compact log of the changes of a few values.
//!
//! A record consists of variable-length integers: the slots since the record before, a bit mask of
//! the values that changed, and the difference of each of those. A pass that changes nothing has
//! no record.

use std::collections::VecDeque;

use super::packed_values::{read_number, write_number};

/// The changes of `N` values, oldest first. `N` is at most 64.
#[derive(Debug)]
pub(super) struct ChangeLog<const N: usize> {
    bytes: VecDeque<u8>,
    /// The slot from which the first record counts.
    base_slot: u64,
    newest_slot: u64,
    newest_record_bytes: usize,
}

impl<const N: usize> ChangeLog<N> {
    /// Returns an empty log for changes at or after this slot.
    pub(super) fn new(slot: u64) -> Self {
        Self {
            bytes: VecDeque::new(),
            base_slot: slot,
            newest_slot: slot,
            newest_record_bytes: 0,
        }
    }

    pub(super) fn push(&mut self, slot: u64, change: &[i64; N]) {
        let changed = change.iter().enumerate().filter(|(_, by)| **by != 0);
        let mask: u64 = changed.clone().map(|(index, _)| 1_u64 << index).sum();
        let mut record = Vec::with_capacity(32);
        write_number(&mut record, slot - self.newest_slot);
        write_number(&mut record, mask);
        for (_, by) in changed {
            // The sign is in the lowest bit, so that small negative numbers are short too.
            write_number(&mut record, ((*by << 1) ^ (*by >> 63)).cast_unsigned());
        }
        // Grow by a quarter, because doubling would waste up to half of the memory limit.
        if self.bytes.capacity() - self.bytes.len() < record.len() {
            self.bytes
                .reserve_exact(record.len().max(self.bytes.len() / 4));
        }
        self.newest_slot = slot;
        self.newest_record_bytes = record.len();
        self.bytes.extend(record);
    }

    /// Returns the change that was pushed last.
    pub(super) fn newest(&self) -> Option<[i64; N]> {
        let start = self.bytes.len().checked_sub(self.newest_record_bytes)?;
        let (_, change) = read_record::<N>(&mut self.bytes.range(start..).copied())?;
        Some(change)
    }

    /// Returns each change with its slot, oldest first.
    pub(super) fn records(&self) -> Vec<(u64, [i64; N])> {
        let (mut bytes, mut slot) = (self.bytes.iter().copied(), self.base_slot);
        let mut records = Vec::new();
        while let Some((gap, change)) = read_record::<N>(&mut bytes) {
            slot += gap;
            records.push((slot, change));
        }
        records
    }

    /// Drops the changes up to and including this slot.
    pub(super) fn forget_until(&mut self, slot: u64) {
        let mut bytes = self.bytes.iter().copied();
        let mut kept_bytes = bytes.len();
        while let Some((gap, _)) = read_record::<N>(&mut bytes)
            && self.base_slot + gap <= slot
        {
            self.base_slot += gap;
            kept_bytes = bytes.len();
        }
        let dropped_bytes = self.bytes.len() - kept_bytes;
        self.bytes.drain(..dropped_bytes);
        if self.bytes.capacity() > kept_bytes + kept_bytes / 2 + 32 {
            self.bytes.shrink_to(kept_bytes + kept_bytes / 4);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.capacity()
    }
}

/// Reads the slots since the record before, and the change.
fn read_record<const N: usize>(bytes: &mut impl Iterator<Item = u8>) -> Option<(u64, [i64; N])> {
    let (gap, mask) = (read_number(bytes)?, read_number(bytes)?);
    let mut change = [0; N];
    for (index, by) in change.iter_mut().enumerate() {
        if mask & (1 << index) != 0 {
            let number = read_number(bytes)?;
            *by = (number >> 1).cast_signed() ^ -(number & 1).cast_signed();
        }
    }
    Some((gap, change))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_of_any_size_are_read_back_with_their_slots() {
        let records = vec![
            (7, [1, 0, -1]),
            (8, [i64::MAX, i64::MIN, 64]),
            (900, [0, 0, -65]),
        ];
        let mut log = ChangeLog::<3>::new(7);
        for (slot, change) in &records {
            log.push(*slot, change);
            assert_eq!(log.newest(), Some(*change));
        }
        assert_eq!(log.records(), records);
        log.forget_until(7);
        assert_eq!(log.records(), records[1..].to_vec());
        log.forget_until(900);
        assert!(log.is_empty());
    }
}
