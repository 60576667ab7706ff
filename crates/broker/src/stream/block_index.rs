//! The sparse index of a stream: one entry for each block in its segment files, ordered by offset
//! and therefore also by time.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use broker_core::Timestamp;
use storage::{Location, RecoveredItem};

use crate::format::stream_block::unpack_attributes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredBlock {
    pub(super) first: u64,
    /// When the last message arrived.
    pub(super) newest: Timestamp,
    pub(super) location: Location,
    count: u32,
}

impl StoredBlock {
    pub(super) fn of(item: &RecoveredItem) -> Self {
        let (count, newest) = unpack_attributes(item.attributes);
        Self {
            first: item.id,
            newest,
            location: item.location,
            count,
        }
    }

    /// Returns the offset after the last message.
    pub(super) fn end(&self) -> u64 {
        self.first.saturating_add(self.count.into())
    }
}

/// Blocks never overlap. There is a gap between two only if messages are lost, or if retention has
/// removed them and this node has yet to apply that.
#[derive(Debug, Default)]
pub(super) struct BlockIndex(VecDeque<StoredBlock>);

impl BlockIndex {
    /// Builds the index from the blocks on disk, in the order in which they were written. Adds
    /// those that are not needed to `dead`.
    ///
    /// A block that ends beyond the checkpoint's offsets is not used, because the log is applied
    /// again from the checkpoint. It stays in its file, so at a later start it overlaps the blocks
    /// that have replaced it. Those were written later.
    pub(super) fn recover(
        found: impl IntoIterator<Item = StoredBlock>,
        retained: Range<u64>,
        dead: &mut Vec<Location>,
    ) -> Self {
        let mut live: BTreeMap<u64, StoredBlock> = BTreeMap::new();
        for block in found {
            if block.end() <= retained.start || block.end() > retained.end {
                dead.push(block.location);
                continue;
            }
            while let Some((&first, earlier)) = live.range(..block.end()).next_back()
                && earlier.end() > block.first
            {
                dead.push(earlier.location);
                live.remove(&first);
            }
            live.insert(block.first, block);
        }
        Self(live.into_values().collect())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &StoredBlock> {
        self.0.iter()
    }

    /// Returns the blocks from the one that contains the offset.
    pub(super) fn iter_from(&self, offset: u64) -> impl Iterator<Item = &StoredBlock> {
        self.0
            .range(self.0.partition_point(|own| own.end() <= offset)..)
    }

    /// Adds blocks that follow the existing ones.
    pub(super) fn extend(&mut self, blocks: Vec<StoredBlock>) {
        self.0.extend(blocks);
    }

    /// Inserts a block, and adds those that it overlaps to `dead`.
    pub(super) fn replace(&mut self, block: StoredBlock, dead: &mut Vec<Location>) {
        let start = self.0.partition_point(|own| own.end() <= block.first);
        let end = self.0.partition_point(|own| own.first < block.end());
        dead.extend(self.0.drain(start..end).map(|own| own.location));
        self.0.insert(start, block);
    }

    /// Returns the block that contains the offset, or else the next one.
    pub(super) fn at_or_after(&self, offset: u64) -> Option<&StoredBlock> {
        self.0
            .get(self.0.partition_point(|own| own.end() <= offset))
    }

    /// Returns the first block with a message that arrived at or after this time.
    pub(super) fn at_time(&self, time: Timestamp) -> Option<&StoredBlock> {
        self.0.get(self.0.partition_point(|own| own.newest < time))
    }

    /// Returns the location of the block that starts at this offset.
    pub(super) fn location_mut(&mut self, first: u64) -> Option<&mut Location> {
        let at = self.0.binary_search_by_key(&first, |own| own.first).ok()?;
        Some(&mut self.0.get_mut(at)?.location)
    }

    /// Removes the blocks that end at or before this offset, and adds them to `dead`.
    pub(super) fn trim(&mut self, first: u64, dead: &mut Vec<Location>) {
        while let Some(block) = self.0.pop_front_if(|own| own.end() <= first) {
            dead.push(block.location);
        }
        if self.0.len() < self.0.capacity() / 4 {
            self.0.shrink_to(2 * self.0.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns blocks with these offsets, located in the order of the list.
    fn written(ranges: &[Range<u64>]) -> Vec<StoredBlock> {
        let blocks = (0..).zip(ranges).map(|(offset, range)| StoredBlock {
            first: range.start,
            newest: Timestamp(range.end),
            location: Location {
                segment: 1,
                offset,
                len: 1,
            },
            count: (range.end - range.start) as u32,
        });
        blocks.collect()
    }

    #[test]
    fn recovery_keeps_the_latest_copy_of_what_the_checkpoint_retains() {
        // The third and fourth were written before a crash, and replaced by the next two.
        let found = written(&[0..5, 5..10, 10..20, 20..30, 10..14, 14..25, 25..40]);
        let mut dead = Vec::new();
        let index = BlockIndex::recover(found, 7..32, &mut dead);
        let live = Vec::from_iter(index.iter().map(|block| block.first..block.end()));
        assert_eq!(live, [5..10, 10..14, 14..25]);
        dead.sort_unstable();
        assert_eq!(
            Vec::from_iter(dead.iter().map(|at| at.offset)),
            [0, 2, 3, 6]
        );
    }

    #[test]
    fn blocks_are_found_by_offset_and_by_time() {
        let index = BlockIndex::recover(written(&[0..5, 8..10]), 0..10, &mut Vec::new());
        let by_offset = [0, 4, 5, 9, 10].map(|at| index.at_or_after(at).map(|own| own.first));
        assert_eq!(by_offset, [Some(0), Some(0), Some(8), Some(8), None]);
        let by_time = [5, 6, 11].map(|ms| index.at_time(Timestamp(ms)).map(|own| own.first));
        assert_eq!(by_time, [Some(0), Some(8), None]);
    }
}
