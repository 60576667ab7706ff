//! Turns a journal file into a segment by adding a footer and a hard link, and reads items from
//! such a file. `crate::adoption` decides which files are adopted.

use std::io::{self, ErrorKind, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::accounting::SegmentSummary;
use super::format::{self, FooterEntry, RecordIndex};
use super::open_files::SegmentKey;
use super::read_buffer::SegmentBuffer;
use super::reader::SegmentFile;
use super::records::RecordRanges;
use super::writer::SegmentWriter;
use super::{SegmentStore, Store};
use crate::disk::write_all_at;
use crate::error::{IoContext, Result, StorageError};
use crate::journal::pool::SealedFile;
use crate::journal::record::{self, JournalFileHeader};
use crate::journal::scan::{FileAge, Scanner};
use crate::journal::sparse_index::SparseIndex;
use crate::location::{Location, StoreId};
use crate::loss::LostFile;

impl SegmentStore {
    /// Returns whether a file of this size can be adopted. Small files never are, or there would be
    /// too many segments.
    pub(crate) fn may_adopt(&self, bytes: u64) -> bool {
        bytes >= self.segment_bytes && !self.links_refused.load(Ordering::Relaxed)
    }

    /// Makes a sealed journal file a segment of the store that holds `entries`, and returns its
    /// sequence number. The segment is then durable, and the file has two links. Returns `None` if
    /// the file cannot be linked.
    pub(crate) fn adopt(
        &self,
        store: StoreId,
        sealed: &SealedFile,
        path: &Path,
        entries: &[FooterEntry],
    ) -> Result<Option<u32>> {
        loop {
            let held = self.store_or_new(store);
            let mut writer = held.writer.lock();
            if !writer.retired {
                return self.adopt_as(store, &held, &mut writer, (sealed, path), entries);
            }
        }
    }

    fn adopt_as(
        &self,
        store: StoreId,
        held: &Store,
        writer: &mut SegmentWriter,
        (sealed, path): (&SealedFile, &Path),
        entries: &[FooterEntry],
    ) -> Result<Option<u32>> {
        if !writer.loaded {
            self.load_newest(store, held, writer)?;
        }
        let key = (store, writer.next_sequence());
        if !self.write_adoption(key, sealed, path, entries)? {
            return Ok(None);
        }
        // Only the newest segment may be without a footer.
        writer.close_if_damaged(&self.files)?;
        writer.close(&self.files)?;
        if !self.link_as_segment(key, path)? {
            return Ok(None);
        }
        writer.start_after(key.1);
        let file = self.files.get(key).during("open", path)?;
        let bytes = file.len().during("stat", path)?;
        self.files.note_written(key, &*file, bytes);
        let found = SegmentSummary {
            items: entries.len() as u64,
            item_bytes: entries.iter().map(|entry| u64::from(entry.len)).sum(),
            file_bytes: sealed.end_with_mark(),
            is_adopted: true,
        };
        held.accounting.lock().set_loaded(key.1, found);
        Ok(Some(key.1))
    }

    /// Writes the segment header and footer after the journal's end mark, where the journal never
    /// reads. Returns false if the file already has two links: it was adopted before a restart, and
    /// its other live items are copied. A damaged file is not adopted either.
    fn write_adoption(
        &self,
        key: SegmentKey,
        sealed: &SealedFile,
        path: &Path,
        entries: &[FooterEntry],
    ) -> Result<bool> {
        let (end, journal) = (sealed.end_with_mark(), LostFile::Journal(sealed.id));
        let file = match self.files.disk().open(path).during("open", path) {
            Ok(file) => file,
            Err(error) => {
                self.files.damaged.insert(journal, &error);
                return Ok(false);
            }
        };
        if file.len().during("stat", path)? < end {
            self.files
                .damaged
                .insert(journal, &format_args!("{} is truncated", path.display()));
        }
        if self.files.damaged.contains(journal) || file.link_count().during("stat", path)? > 1 {
            return Ok(false);
        }
        let records = RecordIndex {
            file: sealed.id,
            sparse_index: sealed.sparse_index.clone(),
        };
        let footer = format::encode_adoption(key, entries, &records, end);
        file.set_len(end).during("truncate", path)?;
        write_all_at(&*file, &mut [IoSlice::new(&footer)], end).during("write", path)?;
        file.sync().during("sync", path).map(|()| true)
    }

    /// Durably links the file under a segment name. Returns false if hard links are not supported.
    /// This is the last step, so a file with that name always has a complete footer.
    fn link_as_segment(&self, key: SegmentKey, path: &Path) -> Result<bool> {
        match self.files.disk().link(path, &self.files.path(key)) {
            Err(error) if is_refused(&error) => {
                tracing::info!(%error, "file system does not support hard links; copying journal files instead");
                self.links_refused.store(true, Ordering::Relaxed);
                return Ok(false);
            }
            // The journal file has just been deleted.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            linked => linked.during("link", path)?,
        }
        self.files.sync_dir().during("sync", self.files.dir())?;
        Ok(true)
    }

    /// `read_ahead` for an adopted file. Reads from the start of a record to at least the end of
    /// the record that holds the item.
    pub(super) fn read_records(
        &self,
        segment: &SegmentFile,
        first: &Location,
        bytes_max: usize,
    ) -> Result<SegmentBuffer> {
        let records = self.record_index(segment)?;
        let start = records.sparse_index.floor(first.offset);
        let start = start.unwrap_or(first.offset);
        let item_start = (first.offset - start) as usize;
        let len = item_start + bytes_max.max(first.len as usize);
        let end = u64::from(start) + len as u64;
        let end = records.sparse_index.useful_end(first.offset, end);
        let mut bytes = segment.read(start.into(), end - u64::from(start))?;
        let mut found = RecordRanges::scan(&bytes, records.file);
        if let Some(cut) = found.truncated.take_if(|cut| cut.contains(&item_start)) {
            segment.extend_read(start.into(), cut.end as u64, &mut bytes)?;
            found = RecordRanges::scan(&bytes, records.file);
        }
        Ok(SegmentBuffer {
            segment: first.segment,
            start,
            bytes: bytes.into(),
            records: Some(found.intact.into()),
        })
    }

    fn record_index(&self, segment: &SegmentFile) -> Result<Arc<RecordIndex>> {
        if let Some(records) = self.files.cached_record_index(segment.key) {
            return Ok(records);
        }
        let missing = || segment.damage(0, "invalid segment (a former journal file)");
        let records = Arc::new(match segment.read_record_index() {
            Err(error @ StorageError::Corrupt { .. }) => {
                self.mark_damaged(segment.key.0, segment.key.1, &error);
                scan_record_index(segment)?.ok_or(error)?
            }
            read => read?.ok_or_else(missing)?,
        });
        self.files.cache_record_index(segment.key, &records);
        Ok(records)
    }
}

/// Indexes the records up to the first damaged one, so that a damaged footer costs no item.
fn scan_record_index(segment: &SegmentFile) -> Result<Option<RecordIndex>> {
    let header = record::decode_file_header(&segment.read(0, record::FILE_HEADER_BYTES)?);
    let JournalFileHeader::Valid { file, .. } = header else {
        return Ok(None);
    };
    let mut sparse_index = SparseIndex::default();
    let scanned =
        Scanner::open(&*segment.file, &segment.path, file, FileAge::Older)?.scan(|found| {
            sparse_index.add_record(u64::from(found.at.offset) - record::RECORD_HEADER_BYTES);
            Ok(())
        });
    match scanned {
        Ok(_) | Err(StorageError::Corrupt { .. }) => Ok(Some(RecordIndex { file, sparse_index })),
        Err(error) => Err(error),
    }
}

/// Returns whether the error means that hard links are unavailable, or that the link limit is
/// reached.
fn is_refused(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Unsupported
            | ErrorKind::PermissionDenied
            | ErrorKind::CrossesDevices
            | ErrorKind::TooManyLinks
    )
}
