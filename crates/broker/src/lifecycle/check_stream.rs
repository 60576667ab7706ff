//! Decides which of the messages that a check finds for a stream are live, and their offsets.

use std::collections::BTreeMap;

use crate::format::stream_checkpoint::StreamState;

/// The progress of a check through one stream. It sees the stored blocks first, then the journal.
pub(super) struct StreamScan {
    /// The last log index that the checkpoint includes.
    applied_index: u64,
    first_offset: u64,
    /// Blocks count up to here. `None` if the checkpoint may have been lost: then all count.
    stored_end: Option<u64>,
    /// The offset of the next message in the journal.
    next_offset: u64,
    /// The offsets found in blocks, as the start and end of disjoint ranges. A crash can leave a
    /// message in two blocks.
    seen: BTreeMap<u64, u64>,
}

impl StreamScan {
    /// `trimmed_to` is the highest offset that the journal trims the stream to.
    pub(super) fn new(checkpoint: Option<&StreamState>, trimmed_to: u64, is_intact: bool) -> Self {
        let next_offset = checkpoint.map_or(0, |state| state.next_offset);
        Self {
            applied_index: checkpoint.map_or(0, |state| state.applied_index),
            first_offset: trimmed_to.max(checkpoint.map_or(0, |state| state.first_offset)),
            stored_end: is_intact.then_some(next_offset),
            next_offset,
            seen: BTreeMap::new(),
        }
    }

    /// Returns whether a message in a block is live and was not found before.
    pub(super) fn accept_stored(&mut self, offset: u64) -> bool {
        if offset < self.first_offset || self.stored_end.is_some_and(|end| offset >= end) {
            return false;
        }
        match self.seen.range_mut(..=offset).next_back() {
            Some((_, end)) if offset < *end => return false,
            Some((_, end)) if offset == *end => *end += 1,
            _ => {
                self.seen.insert(offset, offset + 1);
            }
        }
        self.next_offset = self.next_offset.max(offset + 1);
        true
    }

    /// Returns the offset of the next message in the log entry `index`, if it is live and not in a
    /// block.
    pub(super) fn accept_logged(&mut self, index: u64) -> Option<u64> {
        if index <= self.applied_index {
            return None;
        }
        let offset = self.next_offset;
        self.next_offset += 1;
        (offset >= self.first_offset).then_some(offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_retained_message_counts_once() {
        let checkpoint = StreamState {
            applied_index: 7,
            first_offset: 1,
            next_offset: 4,
            ..StreamState::default()
        };
        let mut scan = StreamScan::new(Some(&checkpoint), 2, true);
        let mut stored = vec![0, 1, 2, 3, 4, 2, 3];
        stored.retain(|offset| scan.accept_stored(*offset));
        assert_eq!(stored, [2, 3]);
        let logged = [7, 8, 8].map(|index| scan.accept_logged(index));
        assert_eq!(logged, [None, Some(4), Some(5)]);
    }
}
