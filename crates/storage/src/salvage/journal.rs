//! Reads a journal that may be damaged, and says where records are missing.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;

use crate::check::read_whole;
use crate::damage::FileCheck;
use crate::disk::Disk;
use crate::error::{IoContext, Result};
use crate::journal::check::walk_with_offsets;
use crate::journal::record;
use crate::journal::scan::{FileAge, Scanner, check_end};
use crate::location::{FileId, LogStreamId};

/// What is left of a part of the journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JournalPart {
    /// One record, with its stream and index. It has no payload if only its header is intact.
    Record(LogStreamId, u64, Option<Bytes>),
    /// Any number of records of any streams are missing here.
    Gap,
}

/// One journal file, with the offset that the manifest lists for it.
pub(super) struct JournalFile<'a> {
    pub(super) path: &'a Path,
    pub(super) id: FileId,
    pub(super) age: FileAge,
    pub(super) listed: Option<u64>,
}

impl JournalFile<'_> {
    /// Returns the records, or the error that a strict recovery would meet.
    pub(super) fn read_intact(&self, disk: &dyn Disk) -> Result<Vec<JournalPart>> {
        let file = disk.open(self.path).during("open", self.path)?;
        let scanner = || Scanner::open(&*file, self.path, self.id, self.age);
        let mut parts = Vec::new();
        let scan = scanner()?.scan(|record| {
            parts.push(JournalPart::Record(
                record.stream,
                record.index,
                Some(record.payload),
            ));
            Ok(())
        })?;
        check_end(scanner()?, scan.as_ref(), self.listed, true).map(|()| parts)
    }

    pub(super) fn read_damaged(&self, disk: &dyn Disk) -> Result<Vec<JournalPart>> {
        let (path, bytes, mut damage) = (self.path, &read_whole(disk, self.path)?, Vec::new());
        let header_at = |at: u64| record::decode_record_header(bytes.get(at as usize..)?, self.id);
        let mut records = BTreeMap::new();
        let mut file = FileCheck {
            path,
            bytes,
            damage: &mut damage,
        };
        walk_with_offsets(&mut file, self.id, false, |at, header, payload| {
            records.insert(at, (header, Some(payload)));
        })?;
        for range in damage {
            let mut at = range.offset;
            while let Some(header) = header_at(at).filter(|header| !header.end)
                && let next = at + record::record_bytes(header.len.into())
                && next <= range.until
            {
                records.insert(at, (header, None));
                at = next;
            }
        }
        let (mut parts, mut end) = (Vec::new(), record::FILE_HEADER_BYTES);
        for (at, (header, payload)) in records {
            parts.extend((at > end).then_some(JournalPart::Gap));
            parts.push(JournalPart::Record(header.stream, header.index, payload));
            end = at + record::record_bytes(header.len.into());
        }
        // As at any start, what follows the listed records of the newest file is an unfinished write. The
        // manifest lags, so it may not list that file at all.
        let listed = self.listed.unwrap_or(record::FILE_HEADER_BYTES);
        let is_complete = header_at(end).is_some_and(|header| header.end)
            || self.age == FileAge::Newest && listed < end;
        parts.extend((!is_complete).then_some(JournalPart::Gap));
        Ok(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;
    use crate::repair::rebuild::encode_journal_file;

    const STREAM: LogStreamId = LogStreamId(2);
    const PAYLOAD: Bytes = Bytes::from_static(&[7; 64]);

    fn offset_of(record: u64) -> u64 {
        record::FILE_HEADER_BYTES + (record - 1) * record::record_bytes(PAYLOAD.len() as u64)
    }

    /// Reads a file with the records 1 to 3 and no end mark, after `damage` has changed it.
    fn read(age: FileAge, listed: Option<u64>, damage: fn(&mut [u8])) -> Vec<JournalPart> {
        let (dir, id) = (tempfile::tempdir().unwrap(), FileId(1));
        let mut bytes = encode_journal_file(id, &[1, 2, 3].map(|index| (STREAM, index, PAYLOAD)));
        bytes[offset_of(4) as usize..].fill(0);
        damage(&mut bytes);
        let path = &dir.path().join("journal");
        std::fs::write(path, bytes).unwrap();
        let file = JournalFile {
            path,
            id,
            age,
            listed,
        };
        file.read_damaged(&RealDisk).unwrap()
    }

    fn flip_a_bit_of_record_2(bytes: &mut [u8]) {
        bytes[(offset_of(2) + record::RECORD_HEADER_BYTES) as usize] ^= 1;
    }

    #[test]
    fn a_damaged_record_leaves_no_gap_at_the_end_of_the_newest_file() {
        let expected = [(1, Some(PAYLOAD)), (2, None), (3, Some(PAYLOAD))]
            .map(|(index, payload)| JournalPart::Record(STREAM, index, payload));
        for listed in [Some(offset_of(3)), None] {
            let parts = read(FileAge::Newest, listed, flip_a_bit_of_record_2);
            assert_eq!(parts, expected, "listed: {listed:?}");
        }
    }

    #[test]
    fn a_file_that_is_known_to_have_been_longer_ends_with_a_gap() {
        for parts in [
            read(FileAge::Older, None, flip_a_bit_of_record_2),
            read(FileAge::Newest, Some(offset_of(4)), flip_a_bit_of_record_2),
            read(FileAge::Newest, None, |bytes| bytes.fill(0xff)),
        ] {
            assert_eq!(parts.last(), Some(&JournalPart::Gap), "{parts:?}");
        }
    }
}
