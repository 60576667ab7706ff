//! Bytes on their way to the end of a journal file, in whole blocks from memory that is aligned to them.
//!
//! So they can pass by the system's cache, where nobody looks for them and where a large record costs more
//! than its way to the disk. A block that is begun is written again with what follows it, its
//! beginning unchanged. Knows bytes and offsets; not records, nor what is durable.

use std::io::{self, IoSlice};

use memmap2::MmapMut;

use crate::disk::{BLOCK_BYTES, DiskFile, write_all_at};

/// A huge page. A device takes one piece of memory much sooner than hundreds of scattered pages.
const HUGE_PAGE_BYTES: usize = 2 << 20;
/// Bytes that are gathered for one write; what is larger goes in several.
const GATHERED_BYTES_MAX: usize = HUGE_PAGE_BYTES;
static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

#[derive(Debug)]
pub(super) struct Blocks {
    /// Twice what is used, so that a huge page lies within it wherever it begins. The rest is never touched.
    memory: MmapMut,
    /// Bytes that are not written, and those of the begun block.
    held: usize,
    /// Where the first block belongs in the file.
    offset: u64,
}

impl Blocks {
    /// Of a file that begins with these bytes, a block at most.
    pub(super) fn beginning_with(header: &[u8]) -> io::Result<Self> {
        let memory = MmapMut::map_anon(GATHERED_BYTES_MAX + HUGE_PAGE_BYTES)?;
        // A system without huge pages gives small ones.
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

    /// Adds as much as there is room for; answers the rest.
    fn take<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let held = self.held;
        let (_, free) = self.room().split_at_mut(held);
        let (now, later) = bytes.split_at(bytes.len().min(free.len()));
        free.split_at_mut(now.len()).0.copy_from_slice(now);
        self.held += now.len();
        later
    }

    /// Adds bytes to the end. Writes when as much is gathered as may be.
    pub(super) fn append(&mut self, file: &dyn DiskFile, bytes: &[u8]) -> io::Result<()> {
        let mut rest = self.take(bytes);
        while !rest.is_empty() {
            self.write(file, 0)?;
            rest = self.take(rest);
        }
        Ok(())
    }

    /// Writes all that was added, and zeros behind it: to the end of its block, and on to `file_bytes` if
    /// that is further, as far as one write goes.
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
