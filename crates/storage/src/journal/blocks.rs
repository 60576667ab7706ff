//! A write buffer that appends to a journal file in whole blocks from aligned memory, as direct I/O
//! requires.
//!
//! The journal bypasses the page cache because nothing would read its records from there, and
//! because caching a large record costs more than writing it to the disk. A partly filled block is
//! written again together with the bytes that follow; its beginning does not change.

use std::io::{self, IoSlice};

use memmap2::MmapMut;

use crate::disk::{BLOCK_BYTES, DiskFile, write_all_at};

/// The size of a huge page. A device accepts one contiguous region much faster than hundreds of
/// scattered pages.
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// The most bytes in one write. Larger data takes several writes.
const GATHERED_BYTES_MAX: usize = HUGE_PAGE_BYTES;
static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

#[derive(Debug)]
pub(super) struct Blocks {
    /// Twice the size that is used, so that it contains an aligned huge page wherever it begins.
    /// The rest is never touched.
    memory: MmapMut,
    /// Bytes in the buffer: the unwritten ones, and those of the partly filled block.
    held: usize,
    /// The file offset of the first buffered block.
    offset: u64,
}

impl Blocks {
    /// Creates the buffer for a file that begins with `header`, which must fit in one block.
    pub(super) fn beginning_with(header: &[u8]) -> io::Result<Self> {
        let memory = MmapMut::map_anon(GATHERED_BYTES_MAX + HUGE_PAGE_BYTES)?;
        // If huge pages are unavailable, normal pages are used.
        #[cfg(target_os = "linux")]
        let _ = memory.advise(memmap2::Advice::HugePage);
        let mut blocks = Self {
            memory,
            held: 0,
            offset: 0,
        };
        blocks.take(header);
        Ok(blocks)
    }

    fn room(&mut self) -> &mut [u8] {
        let skipped = self.memory.as_ptr().align_offset(HUGE_PAGE_BYTES);
        let room = self.memory.get_mut(skipped..skipped + GATHERED_BYTES_MAX);
        room.expect("the map is larger by more than is skipped")
    }

    /// Buffers as many of the bytes as fit, and returns the rest.
    fn take<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let held = self.held;
        let (_, free) = self.room().split_at_mut(held);
        let (now, later) = bytes.split_at(bytes.len().min(free.len()));
        free.split_at_mut(now.len()).0.copy_from_slice(now);
        self.held += now.len();
        later
    }

    /// Appends bytes, and writes the buffer whenever it is full.
    pub(super) fn append(&mut self, file: &dyn DiskFile, bytes: &[u8]) -> io::Result<()> {
        let mut rest = self.take(bytes);
        while !rest.is_empty() {
            self.write(file, 0)?;
            rest = self.take(rest);
        }
        Ok(())
    }

    /// Writes the buffer, padded with zeros to the end of its last block. If `file_bytes` is beyond
    /// that, the padding continues up to it, as far as fits in one write.
    pub(super) fn write(&mut self, file: &dyn DiskFile, file_bytes: u64) -> io::Result<()> {
        let (held, offset) = (self.held, self.offset);
        let wanted = file_bytes
            .saturating_sub(offset)
            .clamp(held as u64, GATHERED_BYTES_MAX as u64);
        let (blocks, _) = self
            .room()
            .split_at_mut(wanted.next_multiple_of(BLOCK_BYTES) as usize);
        for zeros in blocks.split_at_mut(held).1.chunks_mut(ZEROS.len()) {
            zeros.copy_from_slice(ZEROS.split_at(zeros.len()).0);
        }
        write_all_at(file, &mut [IoSlice::new(blocks)], offset)?;
        let whole = held - held % BLOCK_BYTES as usize;
        blocks.copy_within(whole..held, 0);
        self.held -= whole;
        self.offset += whole as u64;
        Ok(())
    }
}
