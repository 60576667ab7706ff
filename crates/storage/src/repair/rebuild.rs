//! Builds a valid journal file or segment from the intact parts of a damaged one. No I/O.

use bytes::Bytes;

use crate::check::{intact_footer, trailer_of, walk_segment};
use crate::crc::crc32c;
use crate::damage::FileCheck;
use crate::disk::BLOCK_BYTES;
use crate::error::Result;
use crate::journal;
use crate::journal::record::{self, JournalFileHeader, RecordHeader};
use crate::location::{FileId, LogStreamId};
use crate::segment::format::{self, SegmentHeader, SegmentKind};
use crate::segment::{FooterEntry, SegmentKey};

/// Returns `None` if no record is intact.
pub(super) fn journal_file(old: &mut FileCheck<'_>, id: FileId) -> Result<Option<Vec<u8>>> {
    let mut records = Vec::new();
    journal::check::walk(old, id, false, |stream, index, payload| {
        records.push((stream, index, payload));
    })?;
    Ok((!records.is_empty()).then(|| encode_journal_file(id, &records)))
}

/// Returns a journal file with these records and an end mark.
pub(crate) fn encode_journal_file(id: FileId, records: &[(LogStreamId, u64, Bytes)]) -> Vec<u8> {
    let mut new = vec![0; record::FILE_HEADER_BYTES as usize];
    let mut append = |stream, index, payload: &[u8], end| {
        let header = RecordHeader {
            stream,
            index,
            len: payload.len() as u32,
            payload_crc: crc32c(payload),
            synced: new.len() as u32,
            end,
        };
        record::encode_record_header(&mut new, id, &header);
        new.extend_from_slice(payload);
        new.resize(new.len().next_multiple_of(record::ALIGNMENT as usize), 0);
    };
    for (stream, index, payload) in records {
        append(*stream, *index, payload, false);
    }
    append(LogStreamId(0), 0, &[], true);
    new.resize(new.len().next_multiple_of(BLOCK_BYTES as usize), 0);
    let header = record::encode_file_header(id, new.len() as u64);
    new[..header.len()].copy_from_slice(&header);
    new
}

/// Returns a closed segment of the written kind, or `None` if no item is known to be intact.
pub(super) fn segment(
    old: &mut FileCheck<'_>,
    key: SegmentKey,
    is_truncated: bool,
) -> Result<Option<Vec<u8>>> {
    let items = intact_items(old, key, is_truncated)?;
    let parts = items
        .iter()
        .map(|(entry, item)| (entry.id, entry.attributes, &item[..]));
    Ok((!items.is_empty()).then(|| encode_segment(key, parts)))
}

/// Returns a closed segment with these items, each with its id and attributes.
pub(crate) fn encode_segment<'a>(
    key: SegmentKey,
    items: impl Iterator<Item = (u64, u64, &'a [u8])>,
) -> Vec<u8> {
    let (mut new, mut entries) = (format::encode_file_header(key.0, key.1), Vec::new());
    for (id, attributes, item) in items {
        let (offset, len) = (new.len() as u32, item.len() as u32);
        format::encode_item(&mut new, id, attributes, &[item], offset);
        entries.push(FooterEntry {
            id,
            offset,
            len,
            attributes,
        });
    }
    new.extend(format::encode_footer(&entries, new.len() as u64));
    new
}

/// Returns the items of a segment that are known to be intact.
pub(crate) fn intact_items(
    old: &mut FileCheck<'_>,
    key: SegmentKey,
    is_truncated: bool,
) -> Result<Vec<(FooterEntry, Bytes)>> {
    let mut items = Vec::new();
    walk_segment(old, key, u64::MAX, |entry, item| items.push((entry, item)))?;
    let has_own_header = old.damage.iter().all(|damage| damage.offset > 0);
    let is_adopted = record::decode_file_header(old.bytes) != JournalFileHeader::Bad
        || trailer_of(old.bytes).is_some_and(|trailer| trailer.kind() == SegmentKind::Adopted);
    let is_reliable = if is_adopted {
        // Only the footer has the ids and bounds of the items. A truncation alters no entry.
        has_own_header && (is_truncated || intact_footer(old.bytes).is_some())
    } else {
        // With another valid header, the items are those of another segment.
        has_own_header || format::decode_file_header(old.bytes) == SegmentHeader::Bad
    };
    Ok(if is_reliable { items } else { Vec::new() })
}
