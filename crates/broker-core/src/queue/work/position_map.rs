//! A value for some of a queue's messages, stored beside the table so that other queues do not pay
//! for it. A value takes little more than its own size, because neighbours share an allocation.

use rustc_hash::FxHashMap;

use crate::queue::table::TablePosition;

/// The positions that share an allocation.
const BLOCK_LEN: u64 = u128::BITS as u64;

/// A map with at most this capacity, in blocks, is not shrunk.
const KEPT_BLOCKS: usize = 8;

#[derive(Debug)]
struct Block<T> {
    /// One bit for each position that has an element in `values`.
    stored: u128,
    /// Those of them that have not been removed.
    live: u128,
    values: Vec<T>,
}

impl<T: Copy> Block<T> {
    fn index_of(&self, bit: u128) -> usize {
        (self.stored & (bit - 1)).count_ones() as usize
    }

    fn drop_removed(&mut self) {
        let bits = (0..BLOCK_LEN)
            .map(|slot| 1 << slot)
            .filter(|bit| self.live & bit != 0);
        let mut values = Vec::with_capacity(self.live.count_ones() as usize);
        values.extend(bits.map(|bit| self.values[self.index_of(bit)]));
        (self.stored, self.values) = (self.live, values);
    }
}

#[derive(Debug)]
pub(in crate::queue) struct PositionMap<T> {
    blocks: FxHashMap<u64, Block<T>>,
    len: usize,
    /// The elements of all blocks, including removed ones.
    stored: usize,
}

impl<T> Default for PositionMap<T> {
    fn default() -> Self {
        Self {
            blocks: FxHashMap::default(),
            len: 0,
            stored: 0,
        }
    }
}

fn block_and_bit(place: TablePosition) -> (u64, u128) {
    (
        place.number() / BLOCK_LEN,
        1 << (place.number() % BLOCK_LEN),
    )
}

impl<T: Copy> PositionMap<T> {
    pub(in crate::queue) fn len(&self) -> usize {
        self.len
    }

    pub(in crate::queue) fn get(&self, place: TablePosition) -> Option<T> {
        let (number, bit) = block_and_bit(place);
        let block = self
            .blocks
            .get(&number)
            .filter(|block| block.live & bit != 0)?;
        Some(block.values[block.index_of(bit)])
    }

    pub(in crate::queue) fn get_mut(&mut self, place: TablePosition) -> Option<&mut T> {
        let (number, bit) = block_and_bit(place);
        let block = self
            .blocks
            .get_mut(&number)
            .filter(|block| block.live & bit != 0)?;
        let index = block.index_of(bit);
        Some(&mut block.values[index])
    }

    pub(in crate::queue) fn insert(&mut self, place: TablePosition, value: T) {
        let (number, bit) = block_and_bit(place);
        let block = self.blocks.entry(number).or_insert_with(|| Block {
            stored: 0,
            live: 0,
            values: Vec::new(),
        });
        let index = block.index_of(bit);
        if block.stored & bit == 0 {
            block.values.insert(index, value);
            self.stored += 1;
        } else {
            block.values[index] = value;
        }
        self.len += usize::from(block.live & bit == 0);
        block.stored |= bit;
        block.live |= bit;
    }

    pub(in crate::queue) fn remove(&mut self, place: TablePosition) -> Option<T> {
        let (number, bit) = block_and_bit(place);
        let block = self
            .blocks
            .get_mut(&number)
            .filter(|block| block.live & bit != 0)?;
        let value = block.values[block.index_of(bit)];
        block.live &= !bit;
        self.len -= 1;
        let live = block.live.count_ones() as usize;
        if live * 4 < block.values.len() {
            self.stored -= block.values.len() - live;
            block.drop_removed();
        }
        if live == 0 {
            self.blocks.remove(&number);
            if self.blocks.capacity() > KEPT_BLOCKS.max(self.blocks.len() * 4) {
                self.blocks.shrink_to(self.blocks.len() * 2);
            }
        }
        Some(value)
    }

    pub(in crate::queue) fn memory_bytes(&self) -> usize {
        self.stored * size_of::<T>() + self.blocks.capacity() * size_of::<(u64, Block<T>)>()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_a_map(steps in prop::collection::vec((0..300u64, any::<Option<u8>>()), 0..2000)) {
            let (mut map, mut expected) = (PositionMap::default(), BTreeMap::new());
            for (number, value) in steps {
                let place = TablePosition::numbered(number);
                match value {
                    Some(value) => {
                        map.insert(place, value);
                        expected.insert(place, value);
                    }
                    None => prop_assert_eq!(map.remove(place), expected.remove(&place)),
                }
            }
            prop_assert_eq!(map.len(), expected.len());
            for place in TablePosition::first(300) {
                prop_assert_eq!(map.get(place), expected.get(&place).copied());
                prop_assert_eq!(map.remove(place), expected.remove(&place));
            }
            prop_assert_eq!((map.stored, map.blocks.len()), (0, 0));
        }
    }
}
