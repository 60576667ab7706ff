//! Reads items without waiting for the disk, for threads that serve clients.
//!
//! [`SegmentStore::read_cached`] uses only the page cache. After a miss, the caller lets another thread
//! call [`SegmentStore::fetch`].

use std::io::{self, IoSlice};
use std::sync::Arc;

use super::{SegmentBuffer, SegmentStore};
use crate::disk::DiskFile;
use crate::error::Result;
use crate::location::{Location, StoreId};

/// What is prefetched after a miss, as a multiple of the read's size, and at least in bytes.
const PREFETCH_FACTOR: u64 = 8;
const PREFETCH_BYTES_MIN: u64 = 128 << 10;

impl SegmentStore {
    /// Like [`SegmentStore::read_ahead`]. Returns `None` if that would wait for the disk, or fail.
    pub fn read_cached(
        &self,
        store: StoreId,
        first: &Location,
        bytes_max: usize,
    ) -> Option<SegmentBuffer> {
        let key = (store, first.segment);
        let file = self.files.get_if_open(key)?;
        self.read_from(key, Arc::new(CachedOnly(file)), first, bytes_max)
            .ok()
    }

    /// Like [`SegmentStore::read_ahead`], and starts to bring what follows into the page cache. Blocks.
    /// Fails unless the buffer has an intact copy of the first item.
    pub fn fetch(
        &self,
        store: StoreId,
        first: &Location,
        bytes_max: usize,
    ) -> Result<SegmentBuffer> {
        if let Ok(file) = self.files.get((store, first.segment)) {
            let ahead = (PREFETCH_FACTOR * bytes_max as u64).max(PREFETCH_BYTES_MIN);
            file.prefetch(first.offset.into(), u64::from(first.len) + ahead);
        }
        match self.read_ahead(store, first, bytes_max) {
            Ok(buffer) if buffer.get(first).is_some() => Ok(buffer),
            // The failure may concern only the items that follow.
            _ => self.read_alone(store, first).map(|(_, buffer)| buffer),
        }
    }
}

/// A file whose reads fail instead of waiting.
#[derive(Debug)]
struct CachedOnly(Arc<dyn DiskFile>);

impl DiskFile for CachedOnly {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        // Any error only means a miss, so it must not look like damage.
        self.0
            .read_cached_at(into, offset)
            .map_err(|_| io::ErrorKind::WouldBlock.into())
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
