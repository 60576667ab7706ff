//! A stream's part in the repair of a damaged segment: it lists the blocks and writes them again.
//! `lifecycle::repair` drives this.

use std::ops::Range;
use std::sync::Arc;

use storage::{Storage, StorageError, StoreId};

use super::log::Lookup;
use super::{ReadOutcome, Stream};
use crate::format::stream_block::StreamBlock;

/// Stands for the retained offsets that are in no block, because a start has skipped them. Segments
/// are numbered from 1.
pub(crate) const GAPS: u32 = 0;

/// The messages for one new block. Members divide a stream differently, so they can come from
/// several blocks.
pub(crate) struct RepairedBlock {
    pub(crate) offsets: Range<u64>,
    /// Each with the offset of the first message to take from it.
    parts: Vec<(u64, Arc<StreamBlock>)>,
}

impl RepairedBlock {
    /// Collects the offsets from `read`, which returns the block that has an offset. A gap can be of
    /// any size, so only its first block is taken.
    pub(crate) fn collect(
        segment: u32,
        offsets: Range<u64>,
        read: impl Fn(u64) -> Option<Arc<StreamBlock>>,
    ) -> Option<Self> {
        let (mut parts, mut next) = (Vec::new(), offsets.start);
        while next < offsets.end && (segment != GAPS || parts.is_empty()) {
            let block = read(next)?;
            parts.push((std::mem::replace(&mut next, block.end()), block));
        }
        let offsets = offsets.start..next.min(offsets.end);
        Some(Self { offsets, parts })
    }

    /// Returns the size of the blocks that it keeps in memory.
    pub(crate) fn bytes(&self) -> u64 {
        self.parts
            .iter()
            .map(|(_, block)| block.buffer().len() as u64)
            .sum()
    }
}

impl Stream {
    /// Records that every other member has said that it lacks these offsets.
    pub(crate) fn record_lost_everywhere(&self, offsets: Range<u64>) {
        *self.lost_everywhere.lock() = offsets;
    }

    /// Returns the end of the recorded offsets, if this one is among them.
    pub(crate) fn lost_everywhere_until(&self, offset: u64) -> Option<u64> {
        let lost = self.lost_everywhere.lock();
        lost.contains(&offset).then_some(lost.end)
    }

    /// Returns the segment whose repair restores an offset.
    pub(crate) fn segment_at(&self, offset: u64) -> (StoreId, u32) {
        match self.log.lock().find(offset) {
            Lookup::Stored(block) => (self.store(), block.location.segment),
            Lookup::Done(_) => (self.store(), GAPS),
        }
    }

    /// Returns the retained offsets of the segment's next block from this offset on, or the next gap.
    pub(crate) fn next_to_repair(&self, segment: u32, from: u64) -> Option<Range<u64>> {
        let log = self.log.lock();
        let mut next = from.max(log.state.first_offset);
        for block in log.stored.iter_from(next) {
            if block.location.segment == segment {
                return Some(next.max(block.first)..block.end());
            }
            if segment == GAPS && block.first > next {
                break;
            }
            next = block.end();
        }
        match log.find(next) {
            Lookup::Done(ReadOutcome::Skip { to }) if segment == GAPS => Some(next..to),
            _ => None,
        }
    }

    /// Appends and syncs the blocks, and then releases those that they replace. Each stays one item,
    /// because at a start a part of it would displace the whole older block. Blocks.
    pub(crate) fn rewrite(
        &self,
        storage: &Storage,
        segment: u32,
        blocks: &[RepairedBlock],
    ) -> Result<(), StorageError> {
        storage.segments().as_compaction(|| {
            let mut appended = Vec::new();
            for RepairedBlock { offsets, parts } in blocks {
                let messages = parts
                    .iter()
                    .flat_map(|(from, block)| block.messages_from(*from));
                let messages = messages.take_while(|message| message.offset < offsets.end);
                self.append_blocks(storage, messages, usize::MAX, &mut appended)?;
            }
            storage.segments().sync(&[self.store()])?;
            let log = &mut *self.log.lock();
            for block in appended {
                log.stored.replace(block, &mut log.dead);
            }
            log.stored.trim(log.state.first_offset, &mut log.dead);
            if segment == GAPS {
                log.recount_segments();
            }
            self.release_dead(storage, log);
            Ok(())
        })
    }
}
