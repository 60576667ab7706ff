//! Iterates over the items in a store's segments after a restart, one segment at a time.

use std::{io, vec};

use super::format::{self, FooterEntry};
use super::open_files::{OpenFiles, SegmentKey};
use super::reader::SegmentFile;
use crate::error::{IoContext, Result};
use crate::location::{Location, StoreId};

/// An item found in the segments of a store after a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveredItem {
    /// The id that the owner gave it.
    pub id: u64,
    /// The attributes that the owner stored with it.
    pub attributes: u64,
    /// Where it can be read.
    pub location: Location,
}

impl RecoveredItem {
    #[inline]
    pub(super) fn new(segment: u32, entry: FooterEntry) -> Self {
        Self {
            id: entry.id,
            attributes: entry.attributes,
            location: Location {
                segment,
                offset: entry.offset,
                len: entry.len,
            },
        }
    }
}

/// The range of ids in a segment, so that a store can be loaded incrementally in id order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSpan {
    /// The segment's sequence number within the store.
    pub segment: u32,
    /// The lowest id in it.
    pub first_id: u64,
    /// The highest id in it.
    pub last_id: u64,
    /// Items from this offset on were appended after the recovery began.
    end: u64,
}

/// A segment to be read.
#[derive(Debug)]
pub(super) struct SegmentToRead {
    pub(super) key: SegmentKey,
    /// Items from this offset on were appended after the recovery began.
    pub(super) end: u64,
}

/// The items of a store, read one segment at a time.
#[derive(Debug)]
pub struct RecoveredItems<'a> {
    files: &'a OpenFiles,
    segments: vec::IntoIter<SegmentToRead>,
    segment: u32,
    /// The entries of the segment, as its footer holds them.
    table: Vec<u8>,
    /// How much of the table was read.
    read: usize,
    end: u64,
}

impl Iterator for RecoveredItems<'_> {
    type Item = Result<RecoveredItem>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(item) = self.next_of_segment() {
                return Some(Ok(item));
            }
            let source = self.segments.next()?;
            if let Err(error) = self.load(&source) {
                return Some(Err(error));
            }
        }
    }
}

impl<'a> RecoveredItems<'a> {
    /// Iterates over the segments of these spans, with `table` as the read buffer.
    pub(super) fn of_spans(
        files: &'a OpenFiles,
        store: StoreId,
        spans: &[SegmentSpan],
        table: Vec<u8>,
    ) -> Self {
        let sources = spans.iter().map(|span| SegmentToRead {
            key: (store, span.segment),
            end: span.end,
        });
        Self {
            table,
            ..Self::new(files, sources.collect())
        }
    }

    pub(super) fn new(files: &'a OpenFiles, sources: Vec<SegmentToRead>) -> Self {
        Self {
            files,
            segments: sources.into_iter(),
            segment: 0,
            table: Vec::new(),
            read: usize::MAX,
            end: 0,
        }
    }

    /// Returns the read buffer for reuse. Allocating a new one costs more than the read itself.
    pub fn into_table(self) -> Vec<u8> {
        self.table
    }

    /// Returns the span of each segment that has items.
    pub(super) fn spans(mut self) -> Result<Vec<SegmentSpan>> {
        let mut spans = Vec::new();
        while let Some(source) = self.segments.next() {
            self.load(&source)?;
            let mut ids: Option<(u64, u64)> = None;
            while let Some(item) = self.next_of_segment() {
                let (first, last) = ids.unwrap_or((item.id, item.id));
                ids = Some((first.min(item.id), last.max(item.id)));
            }
            spans.extend(ids.map(|(first_id, last_id)| SegmentSpan {
                segment: source.key.1,
                first_id,
                last_id,
                end: source.end,
            }));
        }
        Ok(spans)
    }

    #[inline]
    fn next_of_segment(&mut self) -> Option<RecoveredItem> {
        loop {
            let mut fields = self.table.get(self.read..)?;
            let entry = format::decode_entry(&mut fields)?;
            self.read += format::ENTRY_BYTES as usize;
            if u64::from(entry.offset) < self.end {
                return Some(RecoveredItem::new(self.segment, entry));
            }
        }
    }

    fn load(&mut self, source: &SegmentToRead) -> Result<()> {
        let key = source.key;
        let path = self.files.path(key);
        // Discard the previous segment's entries, even if loading this one fails.
        self.read = usize::MAX;
        let file = match self.files.get(key) {
            // All its items were released meanwhile, and the file was removed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened.during("open", &path)?,
        };
        let segment = SegmentFile::new(self.files, key, file);
        if segment.load_entries(&mut self.table)?.is_some() {
            (self.segment, self.end, self.read) = (key.1, source.end, 0);
        }
        Ok(())
    }
}
