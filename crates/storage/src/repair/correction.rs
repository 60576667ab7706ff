//! Corrects single flipped bits in the data that other data depends on, and that therefore cannot be
//! left out: checkpoints, journal headers, the records of some streams, and the footers of segments.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::check::{DirectoryReport, read_whole};
use crate::checkpoint;
use crate::data_dir::lock;
use crate::disk::Disk;
use crate::error::Result;
use crate::flipped_bit::{correct_body, correct_header};
use crate::journal::record::{self, JournalFileHeader};
use crate::location::{FileId, LogStreamId};
use crate::loss::LostFile;
use crate::replacement::Replacement;
use crate::segment::check::{intact_footer, trailer_of};
use crate::segment::format::{self, SegmentHeader, SegmentKind};
use crate::verify::file_at;

/// Small, because nothing but its checksum validates a corrected record.
const PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// A corrected footer must also have the sum of lengths that its trailer states.
const FOOTER_BYTES_MAX: usize = 64 << 20;

/// Corrects the files that a check has reported, and returns those that changed. Only the payloads of
/// the streams that `corrects` selects are corrected.
///
/// # Errors
/// The directory is in use, or cannot be read or written.
pub fn correct_flipped_bits(
    disk: &dyn Disk,
    dir: &Path,
    checked: &DirectoryReport,
    corrects: fn(LogStreamId) -> bool,
) -> Result<Vec<Replacement>> {
    let _lock = lock(disk, dir)?;
    let mut paths = BTreeSet::from_iter(checked.damage.iter().map(|damage| &damage.path));
    paths.extend(checked.losses.iter().map(|loss| &loss.path));
    correct_files(disk, paths, corrects)
}

pub(crate) fn correct_files(
    disk: &dyn Disk,
    paths: BTreeSet<&PathBuf>,
    corrects: fn(LogStreamId) -> bool,
) -> Result<Vec<Replacement>> {
    let mut corrected = Vec::new();
    for path in paths {
        let old = match read_whole(disk, path) {
            Err(error) if error.is_not_found() => continue,
            read => read?,
        };
        let mut new = old.to_vec();
        match file_at(path) {
            Some(LostFile::Checkpoints) => checkpoint::correct_file(&mut new),
            Some(LostFile::Journal(id)) => correct_journal(&mut new, id, corrects),
            Some(LostFile::Segment(..)) => correct_segment(&mut new),
            Some(LostFile::Manifest) | None => {}
        }
        if new != old {
            let replacement = Replacement::prepare(disk, path, &old, &new)?;
            replacement.commit(disk)?;
            corrected.push(replacement);
        }
    }
    Ok(corrected)
}

fn correct_journal_header(bytes: &mut [u8]) {
    correct_header(bytes, 0..record::FILE_HEADER_BYTES as usize, |bytes| {
        record::decode_file_header(bytes) != JournalFileHeader::Bad
    });
}

fn correct_journal(bytes: &mut [u8], id: FileId, corrects: fn(LogStreamId) -> bool) {
    correct_journal_header(bytes);
    let header_bytes = record::RECORD_HEADER_BYTES as usize;
    let decode = |bytes: &[u8]| record::decode_record_header(bytes, id);
    let mut at = record::FILE_HEADER_BYTES as usize;
    while let Some(rest) = bytes.get_mut(at..)
        && correct_header(rest, 0..header_bytes, |rest| decode(rest).is_some())
        && let Some(header) = decode(rest).filter(|header| !header.end)
        && let Some(payload) = rest.get_mut(header_bytes..header_bytes + header.len as usize)
    {
        if corrects(header.stream) {
            correct_body(payload, header.payload_crc, PAYLOAD_BYTES_MAX);
        }
        at += record::record_bytes(header.len.into()) as usize;
    }
}

fn correct_segment(bytes: &mut [u8]) {
    let trailer_at = bytes.len().saturating_sub(format::TRAILER_BYTES as usize);
    let last = trailer_at..bytes.len();
    correct_header(bytes, last, |bytes| trailer_of(bytes).is_some());
    let mut header_at = 0;
    if let Some(trailer) = trailer_of(bytes) {
        let table = trailer.entries_offset as usize..trailer_at;
        let mut copy = bytes.to_vec();
        if correct_body(&mut copy[table], trailer.entries_crc, FOOTER_BYTES_MAX)
            && intact_footer(&copy).is_some()
        {
            bytes.copy_from_slice(&copy);
        }
        if trailer.kind() == SegmentKind::Adopted {
            correct_journal_header(bytes);
            header_at = trailer.items_end() as usize;
        }
    }
    let header = 0..format::FILE_HEADER_BYTES as usize;
    correct_header(&mut bytes[header_at..], header, |bytes| {
        format::decode_file_header(bytes) != SegmentHeader::Bad
    });
}
