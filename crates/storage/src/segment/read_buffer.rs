//! A buffer that serves several items of a segment from one read.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::{format, records};
use crate::location::Location;

/// A byte range of a segment, in memory.
#[derive(Debug, Clone)]
pub struct SegmentBuffer {
    pub(super) segment: u32,
    pub(super) start: u32,
    pub(super) bytes: Bytes,
    /// For an adopted file, the ranges of its undamaged records. `None` if each item has its own
    /// checksum.
    pub(super) records: Option<Arc<[Range<usize>]>>,
}

impl SegmentBuffer {
    /// Returns the item if it is completely within the buffer and undamaged.
    pub fn get(&self, location: &Location) -> Option<Bytes> {
        if location.segment != self.segment {
            return None;
        }
        let from = location.offset.checked_sub(self.start)? as usize;
        let len = location.len as usize;
        if let Some(records) = &self.records {
            let item = from..from + len;
            return records::contain(records, &item).then(|| self.bytes.slice(item));
        }
        let Range { start, end } = format::item_range(self.bytes.get(from..)?)?;
        (end - start == len).then(|| self.bytes.slice(from + start..from + end))
    }

    /// Returns whether the item begins within the buffer or directly after it.
    #[inline]
    pub fn reaches(&self, location: &Location) -> bool {
        let end = self.bytes.len() as u64 + format::ALIGNMENT;
        let from = location.offset.checked_sub(self.start);
        location.segment == self.segment && from.is_some_and(|from| u64::from(from) < end)
    }

    /// The size of the buffer. It stays in memory as long as any item from it is held.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }
}
