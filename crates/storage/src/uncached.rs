//! Reads files past the page cache and at a limited rate, for the scrub.

use std::io::{self, ErrorKind, IoSlice, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use memmap2::MmapMut;
use parking_lot::Mutex;

use crate::disk::{BLOCK_BYTES, Disk, DiskFile, read_full_at};
use crate::error::{IoContext, Result, StorageError};

/// The size of one read from the disk.
const WINDOW_BYTES: u64 = 128 << 10;

/// Opens files whose reads share one rate limit. One thread reads at a time.
#[derive(Debug)]
pub(crate) struct UncachedDisk {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) bytes_per_second: u64,
    /// Once it is set, reads fail.
    pub(crate) stop: Arc<AtomicBool>,
}

impl UncachedDisk {
    /// Opens a file for reading. It seems to end after `bytes_max`, and does not grow.
    pub(crate) fn open(self: &Arc<Self>, path: &Path, bytes_max: u64) -> Result<Arc<dyn DiskFile>> {
        let file = self.disk.open_for_blocks(path).during("open", path)?;
        let memory = MmapMut::map_anon(WINDOW_BYTES as usize).during("map a buffer for", path)?;
        Ok(Arc::new(UncachedFile {
            source: Arc::clone(self),
            path: path.to_path_buf(),
            len: file.len().during("stat", path)?.min(bytes_max),
            file,
            window: Mutex::new((memory, 0..0)),
        }))
    }

    /// Fails unless the file, cut to `bytes_max`, has these contents.
    pub(crate) fn compare(
        self: &Arc<Self>,
        path: &Path,
        expected: &[u8],
        bytes_max: u64,
    ) -> Result<()> {
        let mut found = vec![0; expected.len() + 1];
        let read = read_full_at(&*self.open(path, bytes_max)?, &mut found, 0).during_read(path)?;
        if found[..read] == *expected {
            return Ok(());
        }
        let same = found[..read]
            .iter()
            .zip(expected)
            .take_while(|(a, b)| a == b);
        Err(StorageError::Corrupt {
            path: path.to_path_buf(),
            offset: same.count() as u64,
            what: "not what was written",
        })
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }
}

#[derive(Debug)]
struct UncachedFile {
    source: Arc<UncachedDisk>,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    len: u64,
    /// Aligned memory, and the part of the file that it holds.
    window: Mutex<(MmapMut, Range<u64>)>,
}

impl UncachedFile {
    /// Reads the blocks from `start` on, and returns the number of bytes.
    fn fill(&self, memory: &mut [u8], start: u64) -> io::Result<usize> {
        let (source, wanted) = (&self.source, WINDOW_BYTES.min(self.len - start));
        let blocks = &mut memory[..wanted.next_multiple_of(BLOCK_BYTES) as usize];
        let pause_ns = blocks.len() as u64 * 1_000_000_000 / source.bytes_per_second.max(1);
        std::thread::sleep(Duration::from_nanos(pause_ns));
        if source.is_stopped() {
            return Err(io::Error::other("the storage has stopped"));
        }
        match self.file.read_at(blocks, start) {
            Ok(read) if read as u64 >= wanted => Ok(wanted as usize),
            Err(error) if error.kind() != ErrorKind::InvalidInput => Err(error),
            // Direct I/O can neither continue a short read, nor serve a device with larger blocks.
            _ => read_full_at(
                &*source.disk.open(&self.path)?,
                &mut blocks[..wanted as usize],
                start,
            ),
        }
    }
}

impl DiskFile for UncachedFile {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        if offset >= self.len {
            return Ok(0);
        }
        let (memory, held) = &mut *self.window.lock();
        if !held.contains(&offset) {
            let start = offset - offset % BLOCK_BYTES;
            *held = start..start;
            held.end += self.fill(memory, start)? as u64;
        }
        let part = (offset - held.start) as usize..(held.end - held.start) as usize;
        memory.get(part).unwrap_or_default().read(into)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<usize> {
        Err(ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}
