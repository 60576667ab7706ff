//! Checks a segment, continuing after damaged ranges.

use bytes::Bytes;

use super::format::{self, FooterEntry, SegmentHeader, SegmentKind, Trailer};
use super::open_files::SegmentKey;
use super::reader::{ADOPTED_FOOTER, entry_of};
use super::records::{self, RecordRanges};
use crate::crc::crc32c;
use crate::damage::FileCheck;
use crate::error::{Result, StorageError};
use crate::flipped_bit::{correct_body, correct_header};
use crate::journal::record;
use crate::location::FileId;

/// Passes every readable item to `visit`, and records every damaged range. Invalid data at the end of
/// an open segment is a torn write, unless it begins below `durable_bytes`.
pub(crate) fn walk(
    walk: &mut FileCheck<'_>,
    key: SegmentKey,
    durable_bytes: u64,
    mut visit: impl FnMut(FooterEntry, Bytes),
) -> Result<()> {
    if let Some(adopted) = AdoptedHeader::find(walk.bytes, key) {
        adopted.walk(walk, visit);
        return Ok(());
    }
    let end = items_end(walk.bytes);
    let durable_bytes = end.unwrap_or(durable_bytes);
    let end = end.unwrap_or(walk.bytes.len() as u64);
    match format::decode_file_header(walk.bytes) {
        SegmentHeader::Valid { store, segment, .. } if (store, segment) == key => {}
        SegmentHeader::Newer { format } => {
            return Err(StorageError::NewerFormat {
                path: walk.path.to_path_buf(),
                found: format,
                known: format::FORMAT,
            });
        }
        SegmentHeader::Valid { .. } | SegmentHeader::Bad => {
            let next = next_item(walk.bytes, format::FILE_HEADER_BYTES, end);
            if next.is_some() || durable_bytes > 0 {
                walk.add_damage(0, next, "invalid segment header");
            }
        }
    }
    let mut at = format::FILE_HEADER_BYTES;
    while at < end {
        if let Some((entry, bytes)) = item_at(walk.bytes, at) {
            at += entry.copied_bytes();
            visit(entry, bytes);
            continue;
        }
        let next = next_item_after_damage(walk.bytes, at, end);
        if next.is_some() || at < durable_bytes {
            walk.add_damage(at, next.or(Some(end)), "invalid segment item");
        }
        let Some(next) = next else { break };
        at = next;
    }
    Ok(())
}

/// Checks a segment. Bytes that its footer does not list were given up before, and are not damage.
pub(crate) fn walk_segment(
    walk: &mut FileCheck<'_>,
    key: SegmentKey,
    durable_bytes: u64,
    visit: impl FnMut(FooterEntry, Bytes),
) -> Result<()> {
    let earlier = walk.damage.len();
    self::walk(walk, key, durable_bytes, visit)?;
    let mut found = walk.damage.split_off(earlier);
    if !found.is_empty()
        && let Some((SegmentKind::Written, entries)) = intact_footer(walk.bytes)
    {
        found.retain(|damage| {
            let mut offsets = entries.iter().map(|entry| u64::from(entry.offset));
            damage.offset == 0 || offsets.any(|at| (damage.offset..damage.until).contains(&at))
        });
    }
    walk.damage.append(&mut found);
    Ok(())
}

/// Returns the trailer of a whole segment file, if it has a valid one.
pub(crate) fn trailer_of(bytes: &[u8]) -> Option<Trailer> {
    let at = bytes.len().checked_sub(format::TRAILER_BYTES as usize)?;
    format::decode_trailer(&bytes[at..], bytes.len() as u64)
}

/// Returns the kind and the entries of a segment, if its footer matches its trailer.
pub(crate) fn intact_footer(bytes: &[u8]) -> Option<(SegmentKind, Vec<FooterEntry>)> {
    let trailer = trailer_of(bytes)?;
    let mut table = &bytes[trailer.entries_offset as usize..][..trailer.table_bytes() as usize];
    let crc = crc32c(table);
    let entries = std::iter::from_fn(|| format::decode_entry(&mut table));
    let entries = Vec::from_iter(entries.take(trailer.items as usize));
    let item_bytes: u64 = entries.iter().map(|entry| u64::from(entry.len)).sum();
    let is_intact = crc == trailer.entries_crc && item_bytes == trailer.item_bytes;
    is_intact.then_some((trailer.kind(), entries))
}

/// Returns the ids in a damaged range, if it consists of items that have one flipped bit each.
pub(crate) fn ids_of_damaged_items(range: &[u8]) -> Option<Vec<u64>> {
    const BYTES_MAX: usize = 8 << 20;
    let (mut bytes, mut ids) = (
        (range.len() <= BYTES_MAX).then(|| range.to_vec())?,
        Vec::new(),
    );
    let (mut rest, header_bytes) = (&mut bytes[..], format::ITEM_HEADER_BYTES as usize);
    while !rest.is_empty() {
        if let Some(header) = format::decode_item_header(rest)
            && let Some(summed) = rest.get_mut(4..header_bytes + header.len as usize)
        {
            correct_body(summed, header.crc, BYTES_MAX);
        }
        let is_whole = correct_header(rest, 0..header_bytes, |frame| {
            format::item_range(frame).is_some()
        });
        let header = format::decode_item_header(rest).filter(|_| is_whole)?;
        ids.push(header.id);
        rest = rest.get_mut(format::item_frame_bytes(header.len.into()) as usize..)?;
    }
    Some(ids).filter(|ids| !ids.is_empty())
}

/// Returns whether this file was a journal file.
pub(super) fn is_adopted(bytes: &Bytes, key: SegmentKey) -> bool {
    record::decode_file_header(bytes) != record::JournalFileHeader::Bad
        || AdoptedHeader::find(bytes, key).is_some()
}

/// Where the items of a closed segment end.
fn items_end(bytes: &Bytes) -> Option<u64> {
    let len = bytes.len() as u64;
    let at = len.checked_sub(format::TRAILER_BYTES)?;
    let trailer = format::decode_trailer(bytes.get(at as usize..)?, len)?;
    Some(trailer.entries_offset)
}

fn item_at(bytes: &Bytes, at: u64) -> Option<(FooterEntry, Bytes)> {
    let entry = entry_of(bytes.get(at as usize..)?, at)?;
    let start = (at + format::ITEM_HEADER_BYTES) as usize;
    Some((entry, bytes.slice(start..start + entry.len as usize)))
}

/// Returns the first intact item after the damaged one at `at`. A body can contain bytes that look
/// like an item, so it is skipped if its header still says where it ends.
fn next_item_after_damage(bytes: &Bytes, at: u64, end: u64) -> Option<u64> {
    let first = next_item(bytes, at + format::ALIGNMENT, end)?;
    let Some(header) = format::decode_item_header(&bytes[at as usize..]) else {
        return Some(first);
    };
    let stated_end = at + format::item_frame_bytes(header.len.into());
    let is_boundary = stated_end == end || item_at(bytes, stated_end).is_some();
    if !is_boundary || format::has_only_wrong_length(&bytes[at as usize..first as usize]) {
        return Some(first);
    }
    (stated_end < end).then_some(stated_end)
}

fn next_item(bytes: &Bytes, from: u64, end: u64) -> Option<u64> {
    (from..end)
        .step_by(format::ALIGNMENT as usize)
        .find(|at| item_at(bytes, *at).is_some())
}

/// The segment header of an adopted journal file, which comes after its records.
struct AdoptedHeader {
    header: usize,
    items: u32,
}

impl AdoptedHeader {
    fn find(bytes: &Bytes, key: SegmentKey) -> Option<Self> {
        if matches!(
            format::decode_file_header(bytes),
            SegmentHeader::Valid { .. }
        ) {
            return None;
        }
        // Search from the end, because a message body before the header could look like one.
        let offsets = (0..bytes.len()).step_by(format::ALIGNMENT as usize);
        offsets.rev().find_map(
            |header| match format::decode_file_header(bytes.get(header..)?) {
                SegmentHeader::Valid {
                    kind: SegmentKind::Adopted,
                    store,
                    segment,
                    items,
                } if (store, segment) == key => Some(Self { header, items }),
                _ => None,
            },
        )
    }

    /// Passes the items in undamaged records to `visit`.
    fn walk(&self, walk: &mut FileCheck<'_>, mut visit: impl FnMut(FooterEntry, Bytes)) {
        let bytes = walk.bytes;
        let table = self.header + format::FILE_HEADER_BYTES as usize;
        let mut fields = bytes.get(table..).unwrap_or_default();
        let entries = std::iter::from_fn(|| format::decode_entry(&mut fields));
        let entries: Vec<FooterEntry> = entries.take(self.items as usize).collect();
        // The generation is stored twice: in the journal header and in the footer.
        let file = match record::decode_file_header(bytes) {
            record::JournalFileHeader::Valid { file, .. } => Some(file),
            _ => format::decode_record_index(&mut fields).map(|records| records.file),
        };
        let before_header = bytes.get(..self.header).unwrap_or_default();
        let found = RecordRanges::scan(before_header, file.unwrap_or(FileId(0)));
        let mut damaged_until = 0;
        for entry in entries {
            let item = entry.offset as usize..entry.offset as usize + entry.len as usize;
            if records::contain(&found.intact, &item) {
                visit(entry, bytes.slice(item));
            } else if item.start >= damaged_until {
                let damage = found.damage_around(item.start);
                damaged_until = damage.end.min(self.header);
                let until = Some(damaged_until as u64);
                walk.add_damage(damage.start as u64, until, "invalid record");
            }
        }
        if !has_whole_footer(bytes) {
            walk.add_damage(self.header as u64, None, ADOPTED_FOOTER);
        }
    }
}

fn has_whole_footer(bytes: &Bytes) -> bool {
    let trailer_at = bytes.len().saturating_sub(format::TRAILER_BYTES as usize);
    let trailer = bytes
        .get(trailer_at..)
        .and_then(|trailer| format::decode_trailer(trailer, bytes.len() as u64));
    trailer.is_some_and(|trailer| {
        let table = bytes.get(trailer.entries_offset as usize..trailer_at);
        table.is_some_and(|table| crc32c(table) == trailer.entries_crc)
    })
}
