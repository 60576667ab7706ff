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
const WRITE_BYTES_MAX: usize = HUGE_PAGE_BYTES;
static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

#[derive(Debug)]
pub(super) struct BlockBuffer {
    /// Twice the size that is used, so that it contains an aligned huge page wherever it begins.
    /// The rest is never touched.
    memory: MmapMut,
    /// Bytes in the buffer: the unwritten ones, and those of the partly filled block.
    buffered: usize,
    /// The file offset of the first buffered block.
    offset: u64,
}

impl BlockBuffer {
    /// Creates the buffer for a file that begins with `header`, which must fit in one block.
    pub(super) fn with_header(header: &[u8]) -> io::Result<Self> {
        let memory = MmapMut::map_anon(WRITE_BYTES_MAX + HUGE_PAGE_BYTES)?;
        // If huge pages are unavailable, normal pages are used.
        #[cfg(target_os = "linux")]
        let _ = memory.advise(memmap2::Advice::HugePage);
        let mut blocks = Self {
            memory,
            buffered: 0,
            offset: 0,
        };
        blocks.fill(header);
        Ok(blocks)
    }

    fn buffer(&mut self) -> &mut [u8] {
        let skipped = self.memory.as_ptr().align_offset(HUGE_PAGE_BYTES);
        let aligned = self.memory.get_mut(skipped..skipped + WRITE_BYTES_MAX);
        aligned.expect("the map is larger by more than is skipped")
    }

    /// Buffers as many of the bytes as fit, and returns the rest.
    fn fill<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let held = self.buffered;
        let (_, free) = self.buffer().split_at_mut(held);
        let (now, later) = bytes.split_at(bytes.len().min(free.len()));
        free.split_at_mut(now.len()).0.copy_from_slice(now);
        self.buffered += now.len();
        later
    }

    /// Appends bytes, and writes the buffer whenever it is full.
    pub(super) fn append(&mut self, file: &dyn DiskFile, bytes: &[u8]) -> io::Result<()> {
        let mut rest = self.fill(bytes);
        while !rest.is_empty() {
            self.write(file, 0)?;
            rest = self.fill(rest);
        }
        Ok(())
    }

    /// Writes the buffer, padded with zeros to the end of its last block. If `file_bytes` is beyond
    /// that, the padding continues up to it, as far as fits in one write.
    pub(super) fn write(&mut self, file: &dyn DiskFile, file_bytes: u64) -> io::Result<()> {
        let (held, offset) = (self.buffered, self.offset);
        let wanted = file_bytes
            .saturating_sub(offset)
            .clamp(held as u64, WRITE_BYTES_MAX as u64);
        let (blocks, _) = self
            .buffer()
            .split_at_mut(wanted.next_multiple_of(BLOCK_BYTES) as usize);
        for zeros in blocks.split_at_mut(held).1.chunks_mut(ZEROS.len()) {
            zeros.copy_from_slice(ZEROS.split_at(zeros.len()).0);
        }
        write_all_at(file, &mut [IoSlice::new(blocks)], offset)?;
        let whole = held - held % BLOCK_BYTES as usize;
        blocks.copy_within(whole..held, 0);
        self.buffered -= whole;
        self.offset += whole as u64;
        Ok(())
    }
}
