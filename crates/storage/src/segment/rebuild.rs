//! Builds a valid segment from the intact items of a damaged one, for a running node and for the
//! offline repair. No I/O.

use bytes::Bytes;

use super::SegmentKey;
use super::check::{self, intact_footer, trailer_of, walk_segment};
use super::format::{self, FooterEntry, SegmentHeader, SegmentKind};
use crate::damage::FileCheck;
use crate::error::Result;
use crate::journal::record::{self, JournalFileHeader};

/// Where the intact items are in the rebuilt segment.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Placement {
    /// They and the damaged bytes stay where they are, so that locations and the manifest stay valid.
    /// The file must have its `durable_bytes`, and must not have been a journal file.
    InPlace { durable_bytes: u64 },
    /// They follow each other in a new file. There must be at least one.
    Packed { is_truncated: bool },
}

/// A closed segment of the written kind.
#[derive(Debug)]
pub(crate) struct RebuiltSegment {
    /// The bytes that replace the beginning of the old file. A packed segment has all its items here.
    pub(super) head: Vec<u8>,
    pub(super) entries: Vec<FooterEntry>,
    /// Where the footer begins.
    pub(super) items_end: u64,
}

impl RebuiltSegment {
    /// Returns a segment with these items, each with its id and attributes.
    pub(crate) fn packed<'a>(
        key: SegmentKey,
        items: impl Iterator<Item = (u64, u64, &'a [u8])>,
    ) -> Self {
        let (mut head, mut entries) = (format::encode_file_header(key.0, key.1), Vec::new());
        for (id, attributes, item) in items {
            let (offset, len) = (head.len() as u32, item.len() as u32);
            format::encode_item(&mut head, id, attributes, &[item], offset);
            entries.push(FooterEntry {
                id,
                offset,
                len,
                attributes,
            });
        }
        Self {
            items_end: head.len() as u64,
            head,
            entries,
        }
    }

    /// Returns the whole file of a packed segment.
    pub(crate) fn into_file(mut self) -> Vec<u8> {
        debug_assert_eq!(self.head.len() as u64, self.items_end);
        let footer = format::encode_footer(&self.entries, self.items_end);
        self.head.extend(footer);
        self.head
    }
}

/// Rebuilds a segment, and adds its damaged ranges to `old`. Returns `None` if the file is another
/// segment, or does not allow this placement.
pub(crate) fn rebuild_segment(
    old: &mut FileCheck<'_>,
    key: SegmentKey,
    placement: Placement,
) -> Result<Option<RebuiltSegment>> {
    match placement {
        Placement::Packed { is_truncated } => {
            let items = intact_items(old, key, is_truncated)?;
            let parts = items
                .iter()
                .map(|(entry, item)| (entry.id, entry.attributes, &item[..]));
            Ok((!items.is_empty()).then(|| RebuiltSegment::packed(key, parts)))
        }
        Placement::InPlace { durable_bytes } => {
            if (old.bytes.len() as u64) < durable_bytes
                || check::is_adopted(old.bytes, key)
                || is_other_segment(old.bytes, key)
            {
                return Ok(None);
            }
            let mut entries = Vec::new();
            check::walk(old, key, durable_bytes, |entry, _| entries.push(entry))?;
            let header = format::encode_file_header(key.0, key.1);
            let has_header = old.bytes.starts_with(&header);
            let items_end = entries
                .last()
                .map_or(0, |last| u64::from(last.offset) + last.copied_bytes());
            Ok(Some(RebuiltSegment {
                head: if has_header { Vec::new() } else { header },
                entries,
                items_end: items_end.max(durable_bytes),
            }))
        }
    }
}

/// Returns the items of a segment that are known to be intact.
pub(crate) fn intact_items(
    old: &mut FileCheck<'_>,
    key: SegmentKey,
    is_truncated: bool,
) -> Result<Vec<(FooterEntry, Bytes)>> {
    let mut items = Vec::new();
    walk_segment(old, key, u64::MAX, |entry, item| items.push((entry, item)))?;
    let is_adopted = record::decode_file_header(old.bytes) != JournalFileHeader::Bad
        || trailer_of(old.bytes).is_some_and(|trailer| trailer.kind() == SegmentKind::Adopted);
    let is_reliable = if is_adopted {
        // Only the footer has the ids and bounds of the items. A truncation alters no entry.
        let has_header = old.damage.iter().all(|damage| damage.offset > 0);
        has_header && (is_truncated || intact_footer(old.bytes).is_some())
    } else {
        !is_other_segment(old.bytes, key)
    };
    Ok(if is_reliable { items } else { Vec::new() })
}

/// Returns whether the file begins with a valid header that is not this segment's.
fn is_other_segment(bytes: &[u8], key: SegmentKey) -> bool {
    match format::decode_file_header(bytes) {
        SegmentHeader::Valid { store, segment, .. } => (store, segment) != key,
        SegmentHeader::Newer { .. } => true,
        SegmentHeader::Bad => false,
    }
}
