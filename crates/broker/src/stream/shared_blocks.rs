//! The stored blocks of a stream that are in memory, so that all readers of one use the same copy.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::Stream;
use super::log::Lookup;
use crate::format::stream_block::StreamBlock;

/// The copy of one block, for as long as a reader holds it. It is locked while the block is read.
pub(crate) type BlockSlot = Arc<tokio::sync::Mutex<Weak<StreamBlock>>>;

/// The slots by the first offset of their block. Unused ones are removed whenever one is added.
#[derive(Default)]
pub(super) struct SharedBlocks(Mutex<BTreeMap<u64, BlockSlot>>);

fn is_used(slot: &BlockSlot) -> bool {
    Arc::strong_count(slot) > 1 || slot.try_lock().is_ok_and(|own| own.strong_count() > 0)
}

impl Stream {
    /// Returns the slot and the size of the stored block with this offset, if there is one.
    pub(crate) fn block_slot(&self, offset: u64) -> Option<(BlockSlot, u64)> {
        let Lookup::Stored(stored) = self.log.lock().find(offset) else {
            return None;
        };
        let mut slots = self.shared_blocks.0.lock();
        if !slots.contains_key(&stored.first) {
            slots.retain(|_, slot| is_used(slot));
        }
        let slot = slots.entry(stored.first).or_default().clone();
        Some((slot, stored.location.len.into()))
    }
}
