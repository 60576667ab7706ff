//! Writes a stream's messages to segment files, and loads the stream from them or from a snapshot.
//!
//! One order holds throughout: blocks are synced, and only then is a checkpoint written that
//! includes their offsets. A start trusts nothing beyond the checkpoint.

use std::sync::Arc;

use storage::{Item, Location, RecoveredItem, Storage, StorageError};

use super::Stream;
use super::block_index::{BlockIndex, StoredBlock};
use super::log::StreamLog;
use crate::base::error::OpenError;
use crate::format::stream_block::{BlockMessage, EncodedBlock, StreamBlock};
use crate::format::stream_checkpoint::StreamState;

impl Stream {
    /// Loads the checkpoint and the index. Must be called before any batch is applied.
    pub(crate) fn load(&self, storage: &Storage) -> Result<(), OpenError> {
        let found = self.read_from_disk(storage);
        let mut log = self.log.lock();
        log.is_unreadable = found.is_err();
        let (state, blocks) = found?;
        let retained = state.first_offset..state.next_offset;
        log.stored = BlockIndex::recover(blocks, retained, &mut log.dead);
        log.replace_state(state);
        Ok(())
    }

    fn read_from_disk(
        &self,
        storage: &Storage,
    ) -> Result<(StreamState, Vec<StoredBlock>), OpenError> {
        let store = self.store();
        let state = match storage.checkpoints().get(store)? {
            Some(saved) => StreamState::decode(&saved.blob).ok_or_else(|| {
                let what = format!("queue store {store}");
                OpenError::Unreadable { what }
            })?,
            None => StreamState::new(self.initial_offset),
        };
        let read_blocks = || -> Result<Vec<StoredBlock>, StorageError> {
            let items = storage.segments().recover(store)?;
            items.map(|item| Ok(StoredBlock::of(&item?))).collect()
        };
        let blocks = match read_blocks() {
            // A missing block is a gap in the offsets, which the repair fills from another member.
            Err(StorageError::Corrupt { .. }) => {
                storage.segments().load_intact(store)?;
                read_blocks()?
            }
            blocks => blocks?,
        };
        Ok((state, blocks))
    }

    /// Records that the storage's owner can find the stream.
    pub(crate) fn on_registered(&self, storage: &Storage) {
        let mut log = self.log.lock();
        log.is_registered = true;
        self.release_dead(storage, &mut log);
    }

    /// Releases blocks under the log's lock, so that a compaction sees each as live or released.
    pub(super) fn release_dead(&self, storage: &Storage, log: &mut StreamLog) {
        if log.is_registered && !log.dead.is_empty() {
            let dead = std::mem::take(&mut log.dead);
            storage.segments().release(self.store(), &dead);
        }
    }

    /// Writes the tail to synced blocks. [`Stream::checkpoint`] then includes every entry that was
    /// applied before the call. No compaction may run meanwhile.
    pub(crate) fn write_out(&self, storage: &Storage) -> Result<(), StorageError> {
        let _writer = self.writer.lock();
        let log = self.log.lock();
        if log.is_unreadable {
            return Err(StorageError::WrongState("missing the data of a stream"));
        }
        let tail: Vec<Arc<StreamBlock>> = log.tail.iter().cloned().collect();
        let (state, block_bytes) = (log.state.clone(), log.block_bytes());
        drop(log);

        let first = state.first_offset;
        let messages = tail.iter().flat_map(|block| block.messages_from(first));
        let mut blocks = Vec::new();
        self.append_blocks(storage, messages, block_bytes, &mut blocks)?;
        storage.segments().sync(&[self.store()])?;

        let mut log = self.log.lock();
        log.on_written(&state, blocks);
        self.release_dead(storage, &mut log);
        Ok(())
    }

    pub(super) fn append_blocks<'a>(
        &self,
        storage: &Storage,
        messages: impl Iterator<Item = BlockMessage<'a>>,
        block_bytes: usize,
        appended: &mut Vec<StoredBlock>,
    ) -> Result<(), StorageError> {
        let mut messages = messages.peekable();
        while let Some(block) = EncodedBlock::take(&mut messages, block_bytes) {
            let (id, attributes, parts) = (block.first, block.attributes(), block.parts());
            let item = Item {
                id,
                attributes,
                parts: &parts,
            };
            for location in storage.segments().append(self.store(), &[item])? {
                appended.push(StoredBlock::of(&RecoveredItem {
                    id,
                    attributes,
                    location,
                }));
            }
        }
        Ok(())
    }

    /// Writes the last state whose messages are all in synced blocks, and returns the index that it
    /// covers.
    pub(crate) fn checkpoint(&self, out: &mut Vec<u8>) -> u64 {
        let (index, bytes) = self.log.lock().checkpoint.clone();
        out.extend_from_slice(&bytes);
        index
    }

    /// Makes the stream's current state durable without the journal. Blocks.
    pub(crate) fn save(&self, storage: &Storage) -> Result<(), StorageError> {
        let segments = storage.segments();
        segments.without_compaction(|| self.write_out(storage))?;
        let mut bytes = Vec::new();
        let index = self.checkpoint(&mut bytes);
        storage.checkpoints().put(&[(self.store(), index, &bytes)])
    }

    /// Advances the stream to the state of another member, durably. `blocks` must have the messages
    /// that this node lacks, in order. No batch may be applied meanwhile. Blocks.
    pub(crate) fn install<E: From<StorageError>>(
        &self,
        storage: &Storage,
        state: StreamState,
        mut blocks: impl Iterator<Item = Result<StreamBlock, E>>,
    ) -> Result<(), E> {
        self.save(storage)?;
        if state.applied_index <= self.applied_index() {
            return blocks.try_for_each(|block| block.map(drop));
        }
        storage.segments().without_compaction(|| {
            let mut appended = Vec::new();
            let mut next = self.next_offset().max(state.first_offset);
            let block_bytes = self.log.lock().block_bytes();
            for block in blocks {
                let block = block?;
                let messages = block.messages_from(next);
                let wanted = messages.take_while(|own| own.offset < state.next_offset);
                self.append_blocks(storage, wanted, block_bytes, &mut appended)?;
                next = next.max(block.end());
            }
            storage.segments().sync(&[self.store()])?;

            let _writer = self.writer.lock();
            let (index, bytes) = (state.applied_index, state.encode());
            storage
                .checkpoints()
                .put(&[(self.store(), index, &bytes[..])])?;
            let mut log = self.log.lock();
            log.stored.extend(appended);
            log.replace_state(state);
            self.release_dead(storage, &mut log);
            Ok::<_, E>(())
        })?;
        self.changed.notify_waiters();
        Ok(())
    }

    /// Retains the items that are blocks of the stream at that location, for a compaction.
    pub(crate) fn retain_live(&self, items: &mut Vec<(u64, Location)>) {
        let mut log = self.log.lock();
        items.retain(|(first, at)| log.stored.location_mut(*first).is_some_and(|own| own == at));
    }

    /// Records the locations to which a compaction has moved blocks. Returns those of the blocks
    /// that retention has removed meanwhile.
    pub(crate) fn relocate(&self, moved: &[(u64, Location)]) -> Vec<Location> {
        let (mut log, mut unwanted) = (self.log.lock(), Vec::new());
        for (first, to) in moved {
            match log.stored.location_mut(*first) {
                Some(location) => *location = *to,
                None => unwanted.push(*to),
            }
        }
        unwanted
    }
}
