//! Checks a journal file, continuing after damaged ranges.

use bytes::Bytes;

use super::record::{self, JournalFileHeader, RecordHeader};
use super::scan::{header_within_one_bit, is_within_one_bit};
use crate::crc::crc32c;
use crate::damage::FileCheck;
use crate::error::{Result, StorageError};
use crate::location::{FileId, LogStreamId};

/// Passes every readable record to `visit`, and records every damaged range.
pub(crate) fn walk(
    walk: &mut FileCheck<'_>,
    id: FileId,
    is_newest: bool,
    mut visit: impl FnMut(LogStreamId, u64, Bytes),
) -> Result<()> {
    walk_with_offsets(walk, id, is_newest, |_, header, payload| {
        visit(header.stream, header.index, payload)
    })
}

/// As `walk`, with the offset and the header of each record.
pub(crate) fn walk_with_offsets(
    walk: &mut FileCheck<'_>,
    id: FileId,
    is_newest: bool,
    mut visit: impl FnMut(u64, RecordHeader, Bytes),
) -> Result<()> {
    match record::decode_file_header(walk.bytes) {
        JournalFileHeader::Valid { file, .. } if file == id => {}
        JournalFileHeader::Newer { format } => {
            return Err(StorageError::NewerFormat {
                path: walk.path.to_path_buf(),
                found: format,
                known: record::FORMAT,
            });
        }
        // If no record follows, the file was recycled and the process was killed before anything in
        // it was durable.
        JournalFileHeader::Valid { .. } | JournalFileHeader::Bad => {
            let next = next_record(walk.bytes, record::FILE_HEADER_BYTES, id);
            if next.is_none() {
                return Ok(());
            }
            walk.add_damage(0, next, "invalid journal file header");
        }
    }
    let mut at = record::FILE_HEADER_BYTES;
    while at + record::RECORD_HEADER_BYTES <= walk.bytes.len() as u64 {
        if let Some((header, payload)) = record_at(walk.bytes, at, id) {
            if header.end {
                break;
            }
            visit(at, header, payload);
            at += record::record_bytes(u64::from(header.len));
            continue;
        }
        // A payload can contain bytes that look like a record, so it is skipped if its end is known.
        let header = record::decode_record_header(&walk.bytes[at as usize..], id);
        let skipped = header.map_or(record::ALIGNMENT, |header| {
            record::record_bytes(header.len.into())
        });
        let next = next_record(walk.bytes, at + skipped, id);
        if next.is_some() || !is_newest || has_flipped_bit(&walk.bytes[at as usize..], id) {
            walk.add_damage(at, next, "invalid record");
        }
        let Some(next) = next else { break };
        at = next;
    }
    Ok(())
}

/// Returns whether the invalid record at the start of `bytes` is one that a strict recovery does not
/// take for a torn write.
fn has_flipped_bit(bytes: &[u8], id: FileId) -> bool {
    header_within_one_bit(bytes, id).is_some_and(|header| {
        let start = record::RECORD_HEADER_BYTES as usize;
        let payload = bytes.get(start..start + header.len as usize);
        payload.is_some_and(|payload| is_within_one_bit(payload, header.payload_crc))
    })
}

fn record_at(bytes: &Bytes, at: u64, id: FileId) -> Option<(RecordHeader, Bytes)> {
    let header = record::decode_record_header(bytes.get(at as usize..)?, id)?;
    let start = (at + record::RECORD_HEADER_BYTES) as usize;
    let end = start + header.len as usize;
    let payload = bytes.get(start..end)?;
    let whole = header.end || crc32c(payload) == header.payload_crc;
    whole.then(|| (header, bytes.slice(start..end)))
}

fn next_record(bytes: &Bytes, from: u64, id: FileId) -> Option<u64> {
    let last = (bytes.len() as u64).checked_sub(record::RECORD_HEADER_BYTES)?;
    (from..=last)
        .step_by(record::ALIGNMENT as usize)
        .find(|at| record_at(bytes, *at, id).is_some())
}
