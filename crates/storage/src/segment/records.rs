//! Finds the undamaged records in a byte range of an adopted journal file. Items there have no
//! checksum of their own: the checksum of a record covers all its items.

use std::ops::Range;

use crate::crc::crc32c;
use crate::journal::record;
use crate::location::FileId;

/// The records in a byte range that begins at a record boundary.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RecordRanges {
    /// The undamaged records, in order. Adjacent ones are merged into one range.
    pub(super) intact: Vec<Range<usize>>,
    /// The payload of the record that extends beyond the range, if there is one.
    pub(super) truncated: Option<Range<usize>>,
}

impl RecordRanges {
    pub(super) fn scan(bytes: &[u8], file: FileId) -> Self {
        let mut found = Self::default();
        let mut at = 0;
        while let Some(rest) = bytes.get(at..).filter(|rest| !rest.is_empty()) {
            let Some(header) = record::decode_record_header(rest, file) else {
                // The header is damaged, so search for the next record.
                at += record::ALIGNMENT as usize;
                continue;
            };
            let start = at + record::RECORD_HEADER_BYTES as usize;
            let payload = start..start + header.len as usize;
            let Some(held) = bytes.get(payload.clone()) else {
                found.truncated = Some(payload);
                break;
            };
            if header.end {
                break;
            }
            if crc32c(held) == header.payload_crc {
                found.join(at, payload);
            }
            at += record::record_bytes(u64::from(header.len)) as usize;
        }
        found
    }

    /// Returns the range from the end of the last undamaged record before `offset` to the start of
    /// the next one.
    pub(super) fn damage_around(&self, offset: usize) -> Range<usize> {
        let header_bytes = record::RECORD_HEADER_BYTES as usize;
        let next = self.intact.partition_point(|record| record.start <= offset);
        let before = next.checked_sub(1).and_then(|last| self.intact.get(last));
        let start = before.map_or(record::FILE_HEADER_BYTES as usize, |record| {
            record.end.next_multiple_of(record::ALIGNMENT as usize)
        });
        let end = self
            .intact
            .get(next)
            .map(|record| record.start - header_bytes);
        start..end.unwrap_or(usize::MAX)
    }

    fn join(&mut self, record_start: usize, payload: Range<usize>) {
        let alignment = record::ALIGNMENT as usize;
        match self.intact.last_mut() {
            Some(last) if last.end.next_multiple_of(alignment) == record_start => {
                last.end = payload.end;
            }
            _ => self.intact.push(payload),
        }
    }
}

/// Returns whether the item is within one of these undamaged records.
pub(super) fn contain(records: &[Range<usize>], item: &Range<usize>) -> bool {
    let begun = records.partition_point(|record| record.start <= item.start);
    let last = begun.checked_sub(1).and_then(|last| records.get(last));
    last.is_some_and(|record| item.end <= record.end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::record::RecordHeader;
    use crate::location::LogStreamId;

    const FILE: FileId = FileId(9);

    fn records(lens: &[usize]) -> Vec<u8> {
        let mut out = Vec::new();
        for len in lens {
            let payload = vec![7; *len];
            let header = RecordHeader {
                stream: LogStreamId(1),
                index: 1,
                len: *len as u32,
                payload_crc: crc32c(&payload),
                synced: 0,
                end: false,
            };
            record::encode_record_header(&mut out, FILE, &header);
            out.extend(payload);
            out.resize(out.len().next_multiple_of(8), 0);
        }
        out
    }

    #[test]
    fn adjacent_intact_records_form_one_range_and_truncation_is_reported() {
        let bytes = records(&[10, 20, 30]);
        let second_end = 40 + 16 + 40 + 20;
        let third = second_end + 4 + 40;
        let truncated = RecordRanges::scan(&bytes[..third + 5], FILE);
        assert_eq!(
            (truncated.intact.len(), &truncated.intact[0]),
            (1, &(40..second_end))
        );
        assert_eq!(truncated.truncated, Some(third..third + 30));
    }

    #[test]
    fn a_damaged_header_or_payload_hides_its_own_record_only() {
        for damaged in [56 + 3, 56 + 40 + 3] {
            let mut bytes = records(&[10, 20, 30]);
            bytes[damaged] ^= 1;
            let truncated = RecordRanges::scan(&bytes, FILE);
            assert_eq!(truncated.intact, [40..50, 160..190], "byte {damaged}");
        }
    }
}
