//! The ids of a full chunk, run-length encoded. Messages that were published together have
//! consecutive ids, so only the first id of each run is stored.

use super::super::entry::EntryId;
use super::CHUNK_LEN;

const _: () = assert!(CHUNK_LEN == u128::BITS as u64);

/// Maps slots to ids. The ids take between 8 bytes per chunk (one run) and 8 bytes per message.
#[derive(Debug)]
pub(super) struct ChunkIds {
    /// The first id of each run.
    run_first_ids: Box<[EntryId]>,
    /// One bit per slot, set where a run starts. Stored as bytes, because a `u128` would raise the
    /// alignment of every chunk to 16.
    run_starts: [u8; 16],
}

impl ChunkIds {
    /// Encodes exactly `CHUNK_LEN` increasing ids.
    pub(super) fn of(ids: impl Iterator<Item = EntryId>) -> Self {
        let (mut firsts, mut begins, mut next) = (Vec::new(), 0u128, None);
        for (slot, id) in ids.enumerate() {
            if next != Some(id.0) {
                firsts.push(id);
                begins |= 1 << slot;
            }
            next = id.0.checked_add(1);
        }
        Self {
            run_first_ids: firsts.into_boxed_slice(),
            run_starts: begins.to_le_bytes(),
        }
    }

    pub(super) fn at(&self, slot: usize) -> Option<EntryId> {
        // Shift this slot's bit to the top, so that only it and the bits of earlier slots remain.
        let up_to_slot = u128::from_le_bytes(self.run_starts) << 127usize.checked_sub(slot)?;
        let row = (up_to_slot.count_ones() as usize).checked_sub(1)?;
        let in_row = u64::from(up_to_slot.leading_zeros());
        Some(EntryId(self.run_first_ids[row].0 + in_row))
    }

    pub(super) fn slot_of(&self, id: EntryId) -> Option<usize> {
        let rows_before = self.run_first_ids.partition_point(|first| *first <= id);
        let row = rows_before.checked_sub(1)?;
        let from_row = (0..row).fold(u128::from_le_bytes(self.run_starts), |bits, _| {
            bits & (bits - 1)
        });
        let in_row = usize::try_from(id.0 - self.run_first_ids[row].0).ok()?;
        let slot = in_row.checked_add(from_row.trailing_zeros() as usize)?;
        (self.at(slot) == Some(id)).then_some(slot)
    }

    /// Returns all ids in slot order.
    pub(super) fn iter(&self) -> impl Iterator<Item = EntryId> {
        let begins = u128::from_le_bytes(self.run_starts);
        let (mut firsts, mut id) = (self.run_first_ids.iter(), EntryId::default());
        (0..CHUNK_LEN).map(move |slot| {
            let first = (begins >> slot & 1 == 1).then(|| firsts.next()).flatten();
            id = first.map_or_else(|| EntryId(id.0 + 1), |first| *first);
            id
        })
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(&self.run_first_ids[..])
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn steps() -> impl Strategy<Value = Vec<u64>> {
        let step = prop_oneof![4 => Just(1u64), 1 => 2..4u64, 1 => Just(1 << 40)];
        let len = CHUNK_LEN as usize;
        prop_oneof![
            8 => prop::collection::vec(step, len),
            1 => Just(vec![1; len]),
            1 => Just(vec![2; len]),
        ]
    }

    proptest! {
        #[test]
        fn every_id_is_found_at_its_slot_and_no_other_is(steps in steps()) {
            let sums = steps.iter().scan(0, |sum, step| {
                *sum += step;
                Some(EntryId(*sum))
            });
            let all: Vec<EntryId> = sums.collect();
            let ids = ChunkIds::of(all.iter().copied());
            prop_assert_eq!(&ids.iter().collect::<Vec<_>>(), &all);
            for (slot, id) in all.iter().enumerate() {
                prop_assert_eq!(ids.at(slot), Some(*id));
                for near in [id.0 - 1, id.0, id.0 + 1, u64::MAX].map(EntryId) {
                    prop_assert_eq!(ids.slot_of(near), all.binary_search(&near).ok());
                }
            }
            prop_assert_eq!(ids.at(all.len()), None);
        }
    }
}
