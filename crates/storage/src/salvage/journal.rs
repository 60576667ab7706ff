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
        let is_complete = header_at(end).is_some_and(|header| header.end)
            || self.age == FileAge::Newest && self.listed.is_some_and(|listed| listed < end);
        parts.extend((!is_complete).then_some(JournalPart::Gap));
        Ok(parts)
    }
}
