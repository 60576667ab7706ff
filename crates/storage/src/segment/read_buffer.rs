//! A stretch of a segment in memory, from which several items are served after one read.
//!
//! Knows the frames of items; not files.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::{format, records};
use crate::location::Location;

/// A stretch of a segment in memory.
#[derive(Debug, Clone)]
pub struct Run {
    pub(super) segment: u32,
    pub(super) start: u32,
    pub(super) bytes: Bytes,
    /// Where undamaged records lie in a stretch of an adopted file; `None` when each item can be checked by
    /// itself.
    pub(super) records: Option<Arc<[Range<usize>]>>,
}

impl Run {
    /// The item, if it lies in this stretch whole and undamaged.
    pub fn get(&self, location: &Location) -> Option<Bytes> {
        if location.segment != self.segment {
            return None;
        }
        let from = location.offset.checked_sub(self.start)? as usize;
        let len = location.len as usize;
        if let Some(records) = &self.records {
            let item = from..from + len;
            return records::hold(records, &item).then(|| self.bytes.slice(item));
        }
        let Range { start, end } = format::item_range(self.bytes.get(from..)?)?;
        (end - start == len).then(|| self.bytes.slice(from + start..from + end))
    }

    /// Bytes that the stretch holds in memory for as long as any item of it is held.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }
}
