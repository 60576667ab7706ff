//! Builds a valid journal file from the intact parts of a damaged one. No I/O.

use bytes::Bytes;

use crate::crc::crc32c;
use crate::damage::FileCheck;
use crate::disk::BLOCK_BYTES;
use crate::error::Result;
use crate::journal;
use crate::journal::record::{self, RecordHeader};
use crate::location::{FileId, LogStreamId};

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
