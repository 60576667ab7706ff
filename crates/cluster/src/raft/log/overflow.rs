//! The entries that a checkpoint covers, but that openraft has not purged because a member still
//! needs them (`log_retention`). They move from memory to a scratch file. A restart loses them, and
//! the member then gets another snapshot.

use std::collections::VecDeque;
use std::io::{self, SeekFrom};
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use super::RaftLog;
use crate::machine::Scratch;
use crate::raft::encoding;
use crate::raft::types::Entry;

/// A block is read whole for each request, so it holds no more than about one request.
const BLOCK_ENTRIES_MAX: u64 = 256;
const BLOCK_BYTES_MAX: usize = 1 << 20;

/// The blocks of one file, in log order. The file is freed with the last of them. Bounded by the
/// size that `log_retention` allows the file.
#[derive(Default)]
pub(super) struct Overflow(Mutex<VecDeque<Block>>);

/// Consecutive entries in the file.
#[derive(Clone)]
struct Block {
    indexes: Range<u64>,
    file: Arc<Mutex<Box<dyn Scratch>>>,
    offset: u64,
    len: usize,
}

impl Block {
    fn read(&self) -> io::Result<Vec<Entry>> {
        let mut bytes = vec![0; self.len];
        let mut file = self.file.lock();
        file.seek(SeekFrom::Start(self.offset))?;
        file.read_exact(&mut bytes)?;
        drop(file);
        encoding::decode(&bytes).map_err(io::Error::other)
    }
}

impl Overflow {
    fn find(&self, index: u64) -> Option<Block> {
        let blocks = self.0.lock();
        let at = blocks.partition_point(|block| block.indexes.end <= index);
        let found = blocks.get(at).filter(|block| block.indexes.start <= index);
        found.cloned()
    }

    /// Returns the first entries of the range, or none if the file lacks the first.
    pub(super) async fn read(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        let Some(block) = self.find(range.start) else {
            return Ok(Vec::new());
        };
        let reading = tokio::task::spawn_blocking(move || block.read());
        let mut entries = reading.await.map_err(io::Error::other)??;
        entries.retain(|entry| range.contains(&entry.log_id.index));
        Ok(entries)
    }

    /// Drops the blocks that have no entry after this index.
    pub(super) fn purge(&self, index: u64) {
        let mut blocks = self.0.lock();
        let count = blocks.partition_point(|block| block.indexes.end <= index + 1);
        let purged = Vec::from_iter(blocks.drain(..count));
        drop(blocks);
        if !purged.is_empty() {
            // Freeing a large file can take seconds.
            tokio::task::spawn_blocking(move || drop(purged));
        }
    }
}

impl RaftLog {
    /// Returns the size of the overflow file, or 0 if there is none.
    pub(in crate::raft) fn overflow_bytes(&self) -> u64 {
        let blocks = self.0.overflow.0.lock();
        blocks
            .back()
            .map_or(0, |block| block.offset + block.len as u64)
    }

    /// Moves the entries up to this machine index, which a checkpoint must cover, from memory to
    /// the overflow file. `create` is called if there is none. Blocks.
    pub(in crate::raft) fn move_to_overflow(
        &self,
        covered: u64,
        create: impl Fn() -> io::Result<Box<dyn Scratch>>,
    ) -> io::Result<()> {
        let blocks = &self.0.overflow.0;
        loop {
            let start = self.0.state.lock().first_index();
            let end = covered.min(start + BLOCK_ENTRIES_MAX);
            let entries = self.read(start..end, BLOCK_BYTES_MAX);
            let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
                return Ok(());
            };
            let bytes = encoding::encode(&entries).map_err(io::Error::other)?;
            let open = blocks.lock().back().map(|block| Arc::clone(&block.file));
            let file = match open {
                Some(file) => file,
                None => Arc::new(Mutex::new(create()?)),
            };
            let mut writer = file.lock();
            let offset = writer.seek(SeekFrom::End(0))?;
            writer.write_all(&bytes)?;
            drop(writer);
            // In this order, a reader that misses an entry in memory finds it in the file.
            blocks.lock().push_back(Block {
                indexes: first.log_id.index..last.log_id.index + 1,
                file,
                offset,
                len: bytes.len(),
            });
            self.drop_from_memory(last.log_id);
        }
    }
}
