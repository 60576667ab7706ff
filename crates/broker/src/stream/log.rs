//! One replica of a stream's log. No I/O.
//!
//! The older messages are in *stored* blocks. The newer ones, the *tail*, are on disk only in the
//! journal, and stay in memory as references to their batches.

use std::collections::VecDeque;
use std::sync::Arc;

use broker_core::Timestamp;
use broker_core::stream::{BlockSummary, OFFSET_NAMES_MAX, Retention};
use bytes::Bytes;
use storage::Location;

use super::ReadOutcome;
use super::block_index::{BlockIndex, StoredBlock};
use super::segments::Segments;
use crate::format::batch::StreamCommand;
use crate::format::stream_block::{
    BLOCK_BYTES_MAX, BlockEntry, MESSAGE_OVERHEAD_BYTES, StreamBlock,
};
use crate::format::stream_checkpoint::StreamState;

/// The least size at which a stored block ends, however small the stream's segments are.
const BLOCK_BYTES_MIN: u64 = 4 << 10;

pub(super) struct StreamLog {
    pub(super) state: StreamState,
    pub(super) retention: Retention,
    pub(super) segments: Segments,
    pub(super) stored: BlockIndex,
    pub(super) tail: VecDeque<Arc<StreamBlock>>,
    pub(super) tail_bytes: u64,
    /// The last state whose messages are all in synced blocks, and its applied index.
    pub(super) checkpoint: (u64, Bytes),
    /// The stored blocks that are no longer needed, until the storage is told.
    pub(super) dead: Vec<Location>,
    /// Whether the storage can find the stream. A compaction before that would keep no block.
    pub(super) is_registered: bool,
    /// Whether loading has failed. Nothing may then replace the data on disk.
    pub(super) is_unreadable: bool,
}

/// Where a message is.
pub(super) enum Lookup {
    Done(ReadOutcome),
    Stored(StoredBlock),
}

/// Returns the sizes of the messages from an offset on, oldest first.
fn blocks_from<'a>(
    stored: &'a BlockIndex,
    tail: &'a VecDeque<Arc<StreamBlock>>,
    first: u64,
) -> impl Iterator<Item = BlockSummary> + 'a {
    let stored = stored.iter_from(first).map(move |block| {
        let whole = BlockSummary {
            offsets: block.first..block.end(),
            bytes: block.location.len.into(),
        };
        BlockSummary {
            offsets: block.first.max(first)..block.end(),
            bytes: whole.bytes_in(first..block.end()),
        }
    });
    let tail = tail.range(tail.partition_point(|block| block.end() <= first)..);
    let messages = tail.flat_map(move |block| block.messages_from(first));
    stored.chain(messages.map(|message| BlockSummary {
        offsets: message.offset..message.offset + 1,
        bytes: message.stored_bytes() as u64,
    }))
}

impl StreamLog {
    pub(super) fn new(retention: Retention, initial_offset: u64) -> Self {
        let state = StreamState::new(initial_offset);
        Self {
            checkpoint: (0, state.encode()),
            state,
            retention,
            segments: Segments::default(),
            stored: BlockIndex::default(),
            tail: VecDeque::new(),
            tail_bytes: 0,
            dead: Vec::new(),
            is_registered: false,
            is_unreadable: false,
        }
    }

    /// Applies one entry of the group's log. The offsets, the arrival times and the named offsets
    /// depend on nothing but the entries so far.
    pub(super) fn apply(
        &mut self,
        index: u64,
        batch: &Bytes,
        entries: Vec<BlockEntry>,
        commands: &[StreamCommand<'_>],
    ) {
        self.state.applied_index = index;
        if !entries.is_empty() {
            self.append(batch, entries);
        }
        for command in commands {
            match *command {
                StreamCommand::Trim { first } => self.trim(first),
                StreamCommand::StoreOffset { name, offset } => self.store_offset(name, offset),
                StreamCommand::DeleteOffset { name } => {
                    self.state.named_offsets.remove(name);
                }
            }
        }
    }

    fn append(&mut self, batch: &Bytes, mut entries: Vec<BlockEntry>) {
        let (first, state) = (self.state.next_offset, &mut self.state);
        for entry in &mut entries {
            // Messages come from nodes with different clocks, and the time index must be sorted.
            state.last_arrived_ms = state.last_arrived_ms.max(entry.arrived.0);
            entry.arrived = Timestamp(state.last_arrived_ms);
            if state.first_offset == state.next_offset {
                state.first_arrived_ms = state.last_arrived_ms;
            }
            let bytes = MESSAGE_OVERHEAD_BYTES as u64 + u64::from(entry.len);
            let offsets = state.next_offset..state.next_offset + 1;
            state.next_offset = offsets.end;
            self.segments
                .add(&self.retention, offsets, bytes, entry.arrived);
            self.tail_bytes += bytes;
        }
        let block = StreamBlock::new(first, batch.clone(), entries);
        self.tail.push_back(Arc::new(block));
    }

    fn store_offset(&mut self, name: &str, offset: u64) {
        let named = &mut self.state.named_offsets;
        if let Some(stored) = named.get_mut(name) {
            *stored = offset.max(*stored);
        } else if named.len() < OFFSET_NAMES_MAX {
            named.insert(name.to_owned(), offset);
        }
    }

    pub(super) fn trim(&mut self, first: u64) {
        let first = first.min(self.state.next_offset);
        if first <= self.state.first_offset {
            return;
        }
        self.state.first_offset = first;
        self.trim_segments(first);
        self.state.first_arrived_ms = self.segments.oldest().map_or(0, |at| at.0);
        self.stored.trim(first, &mut self.dead);
        self.drop_tail_below(first);
    }

    fn trim_segments(&mut self, first: u64) {
        let (stored, tail) = (&self.stored, &self.tail);
        self.segments.trim(first, |left| {
            let blocks = blocks_from(stored, tail, first);
            let blocks = blocks.take_while(|block| block.offsets.start < left.end);
            blocks.map(|block| block.bytes_in(left.clone())).sum()
        });
    }

    fn drop_tail_below(&mut self, offset: u64) {
        while let Some(block) = self.tail.pop_front_if(|block| block.end() <= offset) {
            self.tail_bytes -= block.stored_bytes();
        }
        if self.tail.len() < self.tail.capacity() / 4 {
            self.tail.shrink_to(2 * self.tail.len());
        }
    }

    pub(super) fn due_trim(&self, now: Timestamp, is_held_for_disk: bool) -> Option<u64> {
        let by_segments = self.segments.due_trim(&self.retention, now);
        if by_segments.is_some() || !is_held_for_disk {
            return by_segments;
        }
        let blocks = blocks_from(&self.stored, &self.tail, self.state.first_offset);
        self.retention.cut_to_size(blocks, self.segments.bytes())
    }

    /// Returns the size at which a stored block ends. It is at most that of a segment, because the
    /// segments are rebuilt from the blocks after a start.
    pub(super) fn block_bytes(&self) -> usize {
        let segment_bytes = self.segments.size_limit(&self.retention);
        segment_bytes.clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX as u64) as usize
    }

    /// Records that these synced blocks hold the tail as it was in `written`.
    pub(super) fn on_written(&mut self, written: &StreamState, blocks: Vec<StoredBlock>) {
        self.stored.extend(blocks);
        self.stored.trim(self.state.first_offset, &mut self.dead);
        self.drop_tail_below(written.next_offset);
        self.checkpoint = (written.applied_index, written.encode());
    }

    /// Adopts a state whose messages are all in `self.stored`. The tail must be empty.
    pub(super) fn replace_state(&mut self, state: StreamState) {
        self.checkpoint = (state.applied_index, state.encode());
        self.state = state;
        self.stored.trim(self.state.first_offset, &mut self.dead);
        self.recount_segments();
    }

    pub(super) fn recount_segments(&mut self) {
        self.segments = Segments::default();
        for block in self.stored.iter() {
            let (offsets, bytes) = (block.first..block.end(), block.location.len.into());
            self.segments
                .add(&self.retention, offsets, bytes, block.newest);
        }
        for message in self.tail.iter().flat_map(|block| block.messages_from(0)) {
            let (offsets, bytes) = (message.offset..message.offset + 1, message.stored_bytes());
            self.segments
                .add(&self.retention, offsets, bytes as u64, message.arrived);
        }
        self.trim_segments(self.state.first_offset);
    }

    pub(super) fn find(&self, offset: u64) -> Lookup {
        let skip = |to| Lookup::Done(ReadOutcome::Skip { to });
        if offset >= self.state.next_offset {
            return Lookup::Done(ReadOutcome::End);
        }
        if offset < self.state.first_offset {
            return skip(self.state.first_offset);
        }
        let in_tail = self.tail.get(self.tail_position(offset));
        if let Some(block) = in_tail.filter(|block| block.contains(offset)) {
            return Lookup::Done(ReadOutcome::Block(block.clone()));
        }
        match self.stored.at_or_after(offset) {
            Some(block) if block.first <= offset => Lookup::Stored(*block),
            Some(block) => skip(block.first),
            None => skip(self.first_of(in_tail)),
        }
    }

    fn tail_position(&self, offset: u64) -> usize {
        self.tail.partition_point(|block| block.end() <= offset)
    }

    /// Returns the first offset of a block of the tail, or the end of the log if there is none.
    fn first_of(&self, block: Option<&Arc<StreamBlock>>) -> u64 {
        let first = block.and_then(|block| block.messages_from(0).next());
        first.map_or(self.state.next_offset, |message| message.offset)
    }

    /// Returns the blocks of the tail from this offset on, until they reach `bytes_max`. Returns
    /// none if the offset is not in the tail.
    pub(super) fn tail_from(&self, offset: u64, bytes_max: usize) -> Vec<Arc<StreamBlock>> {
        let (mut blocks, mut next, mut bytes) = (Vec::new(), offset, 0);
        for block in self.tail.range(self.tail_position(offset)..) {
            if bytes >= bytes_max as u64 || !block.contains(next) {
                break;
            }
            (next, bytes) = (block.end(), bytes + block.stored_bytes());
            blocks.push(block.clone());
        }
        blocks
    }

    /// See `StreamBounds::offset_at_time`.
    pub(super) fn offset_at_time(&self, time: Timestamp) -> u64 {
        let offset = match self.stored.at_time(time) {
            Some(block) => block.first,
            None => {
                let at = self.tail.partition_point(|block| block.newest() < time);
                self.first_of(self.tail.get(at))
            }
        };
        offset.max(self.state.first_offset)
    }
}

#[cfg(test)]
mod tests {
    use broker_core::settings::QueueSettings;

    use super::*;

    /// Returns a log with one batch for each list of publish times.
    fn log_of(batches: &[&[u64]]) -> StreamLog {
        let mut log = StreamLog::new(Retention::of(&QueueSettings::default()), 0);
        for (index, times) in (1..).zip(batches) {
            let entries = times.iter().map(|ms| BlockEntry {
                at: 0,
                len: 1,
                arrived: Timestamp(*ms),
            });
            log.apply(index, &Bytes::from_static(b"m"), entries.collect(), &[]);
        }
        log
    }

    #[test]
    fn arrival_times_never_go_back() {
        let log = log_of(&[&[10, 30], &[20], &[40]]);
        let messages = log.tail.iter().flat_map(|block| block.messages_from(0));
        let found = Vec::from_iter(messages.map(|own| (own.offset, own.arrived.0)));
        assert_eq!(found, [(0, 10), (1, 30), (2, 30), (3, 40)]);
        let offsets = [0, 30, 31, 41].map(|ms| log.offset_at_time(Timestamp(ms)));
        assert_eq!(offsets, [0, 0, 3, 4]);
    }

    #[test]
    fn a_held_stream_is_cut_inside_its_segment_and_counts_what_is_left() {
        let large = 1_000 + MESSAGE_OVERHEAD_BYTES as u64;
        let mut log = StreamLog::new(
            Retention::of(&QueueSettings {
                max_length_bytes: Some(2 * large),
                ..QueueSettings::default()
            }),
            0,
        );
        let entries = [1, 1, 1, 1_000, 1_000, 1_000].map(|len| BlockEntry {
            at: 0,
            len,
            arrived: Timestamp(1),
        });
        log.apply(1, &Bytes::from(vec![0; 1_000]), entries.into(), &[]);
        assert_eq!(log.due_trim(Timestamp(1), false), None);
        assert_eq!(log.due_trim(Timestamp(1), true), Some(4));
        log.trim(4);
        assert_eq!(log.segments.bytes(), 2 * large);
        assert_eq!(log.due_trim(Timestamp(1), true), None);
    }

    #[test]
    fn late_or_repeated_commands_move_nothing_back() {
        let mut log = log_of(&[&[1, 1], &[1, 1]]);
        let store = |offset| StreamCommand::StoreOffset { name: "a", offset };
        let trim = |first| StreamCommand::Trim { first };
        let commands = [store(3), store(2), trim(3), trim(1)];
        log.apply(3, &Bytes::new(), Vec::new(), &commands);
        assert_eq!(log.state.named_offsets["a"], 3);
        assert!(matches!(
            log.find(0),
            Lookup::Done(ReadOutcome::Skip { to: 3 })
        ));
        assert!(matches!(log.find(3), Lookup::Done(ReadOutcome::Block(_))));

        log.apply(4, &Bytes::new(), Vec::new(), &[trim(u64::MAX)]);
        assert_eq!((log.state.first_offset, log.state.next_offset), (4, 4));
        assert_eq!((log.tail_bytes, log.segments.bytes()), (0, 0));
    }
}
