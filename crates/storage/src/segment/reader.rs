//! Reads the index of one segment file. A closed segment has it in its footer. An open one is
//! scanned item by item, up to its end or a torn tail.
//!
//! Only bytes that were never synced can be torn. Invalid data below the length in the manifest, or
//! before an item or a trailer that was written after a later sync, is damage.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::format::{self, FooterEntry, RecordIndex, SegmentHeader, SegmentKind, Trailer};
use super::open_files::{OpenFiles, SegmentKey};
use crate::crc::crc32c;
use crate::disk::{DiskFile, read_full_at};
use crate::error::{IoContext, IoOperation, Result, StorageError};
use crate::journal::record;

/// The size of one read during a scan, unless an item is larger.
const WINDOW_BYTES: u64 = 1 << 20;
/// A file of up to this size is read once, and parsed in memory. A node can have a million of them.
pub(super) const SMALL_FILE_BYTES: u64 = 16 << 10;
pub(super) const ADOPTED_FOOTER: &str = "invalid footer of a segment (a former journal file)";

/// An open segment file, with its path for error messages. It does not show what is written after
/// its first read.
#[derive(Debug)]
pub(super) struct SegmentFile {
    pub(super) key: SegmentKey,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
    /// The length that the manifest lists.
    pub(super) durable_bytes: u64,
    len: OnceCell<u64>,
    /// All bytes of a small file.
    whole: OnceCell<Vec<u8>>,
}

/// The index of a segment.
#[derive(Debug)]
pub(super) struct Contents {
    /// The items, in the order in which they were written.
    pub(super) entries: Vec<FooterEntry>,
    /// Where they end.
    pub(super) end: u64,
    /// Whether a footer follows, so that nothing can be appended.
    pub(super) closed: bool,
}

/// Where the items of a segment end, and whether it is closed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    /// Where the items end.
    end: u64,
    /// Whether a footer follows.
    closed: bool,
}

impl SegmentFile {
    pub(super) fn new(files: &OpenFiles, key: SegmentKey, file: Arc<dyn DiskFile>) -> Self {
        Self {
            durable_bytes: files.durable_bytes(key),
            ..Self::adopted(key, files.path(key), file)
        }
    }

    /// For a former journal file, all of which is durable. It does not lock the manifest.
    pub(super) fn adopted(key: SegmentKey, path: PathBuf, file: Arc<dyn DiskFile>) -> Self {
        Self {
            key,
            path,
            file,
            durable_bytes: u64::MAX,
            len: OnceCell::new(),
            whole: OnceCell::new(),
        }
    }

    /// The trailer of a closed segment; `None` for an open one. Checks the header as well.
    pub(super) fn trailer(&self) -> Result<Option<Trailer>> {
        let len = self.len()?;
        let trailer = match len.checked_sub(format::TRAILER_BYTES) {
            Some(offset) => format::decode_trailer(&self.read(offset, format::TRAILER_BYTES)?, len),
            None => None,
        };
        if let Some(trailer) = trailer.filter(|trailer| trailer.kind() == SegmentKind::Adopted) {
            self.check_adopted_header(trailer.items_end())?;
            return Ok(Some(trailer));
        }
        Ok(if self.check_header()? { trailer } else { None })
    }

    /// Reads the index of the segment. Returns `None` if not even its header became durable.
    pub(super) fn contents(&self) -> Result<Option<Contents>> {
        let mut table = Vec::new();
        let Some(extent) = self.load_entries(&mut table)? else {
            return Ok(None);
        };
        let mut fields = table.as_slice();
        Ok(Some(Contents {
            entries: std::iter::from_fn(|| format::decode_entry(&mut fields)).collect(),
            end: extent.end,
            closed: extent.closed,
        }))
    }

    /// Replaces the contents of `table` with the entries in footer encoding. They come from the
    /// footer if it is intact, and otherwise from a scan of the items up to a torn tail. Returns
    /// `None` if not even the header became durable.
    pub(super) fn load_entries(&self, table: &mut Vec<u8>) -> Result<Option<Extent>> {
        let trailer = self.trailer()?;
        if let Some(trailer) = trailer
            && self.load_table(&trailer, table)?
        {
            table.truncate(trailer.entries_bytes() as usize);
            return Ok(Some(Extent {
                end: trailer.items_end(),
                closed: true,
            }));
        }
        table.clear();
        if !self.check_header()? {
            return Ok(None);
        }
        let (entries, end) = self.scan_items()?;
        if trailer.is_some_and(|trailer| end < trailer.items_end()) {
            return Err(self.damage(end, "invalid segment item"));
        }
        format::encode_entries(table, &entries);
        Ok(Some(Extent { end, closed: false }))
    }

    /// Reads the record index of an adopted file. Returns `None` for a written segment.
    pub(super) fn read_record_index(&self) -> Result<Option<RecordIndex>> {
        let adopted = |trailer: &Trailer| trailer.kind() == SegmentKind::Adopted;
        let Some(trailer) = self.trailer()?.filter(adopted) else {
            return Ok(None);
        };
        let mut table = Vec::new();
        self.load_table(&trailer, &mut table)?;
        let entries_bytes = trailer.entries_bytes() as usize;
        let mut fields = table.get(entries_bytes..).unwrap_or_default();
        Ok(format::decode_record_index(&mut fields))
    }

    /// Reads the table between the items and the trailer, and returns whether it is intact. For an
    /// adopted file an invalid table is an error, because it was synced before the file was linked.
    fn load_table(&self, trailer: &Trailer, table: &mut Vec<u8>) -> Result<bool> {
        self.read_into(trailer.entries_offset, trailer.table_bytes(), table)?;
        let is_whole =
            table.len() as u64 == trailer.table_bytes() && crc32c(table) == trailer.entries_crc;
        if !is_whole && trailer.kind() == SegmentKind::Adopted {
            return Err(self.damage(trailer.entries_offset, ADOPTED_FOOTER));
        }
        Ok(is_whole)
    }

    fn check_adopted_header(&self, offset: u64) -> Result<()> {
        match format::decode_file_header(&self.read(offset, format::FILE_HEADER_BYTES)?) {
            SegmentHeader::Valid {
                kind: SegmentKind::Adopted,
                store,
                segment,
                ..
            } if (store, segment) == self.key => Ok(()),
            SegmentHeader::Newer { format } => Err(self.newer(format)),
            SegmentHeader::Valid { .. } | SegmentHeader::Bad => {
                Err(self.damage(offset, ADOPTED_FOOTER))
            }
        }
    }

    /// False when the header was never made durable, an error when it is damaged.
    fn check_header(&self) -> Result<bool> {
        let bytes = self.read(0, record::FILE_HEADER_BYTES)?;
        if record::decode_file_header(&bytes) != record::JournalFileHeader::Bad {
            return Err(self.damage(self.len()?, ADOPTED_FOOTER));
        }
        match format::decode_file_header(&bytes) {
            SegmentHeader::Valid {
                kind: SegmentKind::Written,
                store,
                segment,
                ..
            } if (store, segment) == self.key => Ok(true),
            SegmentHeader::Newer { format } => Err(self.newer(format)),
            SegmentHeader::Valid { .. } | SegmentHeader::Bad => {
                self.fail_if_damaged(0, "invalid segment header")?;
                Ok(false)
            }
        }
    }

    fn scan_items(&self) -> Result<(Vec<FooterEntry>, u64)> {
        let mut entries = Vec::new();
        let mut start = format::FILE_HEADER_BYTES;
        let mut wanted = WINDOW_BYTES;
        loop {
            let window = self.read(start, wanted)?;
            let mut at = 0;
            while let Some(frame) = window.get(at..)
                && let Some(entry) = entry_of(frame, start + at as u64)
            {
                entries.push(entry);
                at += format::item_frame_bytes(u64::from(entry.len)) as usize;
            }
            start += at as u64;
            if at > 0 {
                wanted = WINDOW_BYTES;
                continue;
            }
            // The window holds no complete item: either the item is larger than the window, or
            // there is none.
            let header = format::decode_item_header(&window);
            let frame = header.map_or(0, |header| format::item_frame_bytes(u64::from(header.len)));
            if frame <= window.len() as u64 || wanted == frame {
                break;
            }
            wanted = frame;
        }
        self.fail_if_damaged(start, "invalid segment item")?;
        Ok((entries, start))
    }

    /// Returns an error if the invalid data at `offset` was durable once.
    fn fail_if_damaged(&self, offset: u64, what: &'static str) -> Result<()> {
        if offset < self.durable_bytes {
            return Err(self.damage(offset, what));
        }
        let mut at = (offset + 1).next_multiple_of(format::ALIGNMENT);
        loop {
            let window = self.read(at, WINDOW_BYTES)?;
            let mut tried = 0;
            let step = format::ALIGNMENT as usize;
            for bytes in window
                .windows(format::ITEM_HEADER_BYTES as usize)
                .step_by(step)
            {
                let header = format::decode_item_header(bytes);
                let synced_later = header.filter(|header| u64::from(header.synced) > offset);
                if let Some(header) = synced_later {
                    let frame = format::item_frame_bytes(u64::from(header.len));
                    if format::item_range(&self.read(at, frame)?).is_some() {
                        return Err(self.damage(offset, what));
                    }
                }
                at += format::ALIGNMENT;
                tried += 1;
            }
            if tried == 0 {
                return Ok(());
            }
        }
    }

    /// Reads `len` bytes, or fewer at the end of the file.
    pub(super) fn read(&self, offset: u64, len: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.read_into(offset, len, &mut bytes)?;
        Ok(bytes)
    }

    /// As `read`, but replaces the contents of `bytes`.
    fn read_into(&self, offset: u64, len: u64, bytes: &mut Vec<u8>) -> Result<()> {
        let file_bytes = self.len()?;
        if file_bytes > SMALL_FILE_BYTES {
            return self.read_from_disk(offset, len, bytes);
        }
        let whole = match self.whole.get() {
            Some(whole) => whole,
            None => {
                let mut whole = Vec::new();
                self.read_from_disk(0, file_bytes, &mut whole)?;
                self.whole.get_or_init(|| whole)
            }
        };
        let within = |at: u64| at.min(whole.len() as u64) as usize;
        bytes.clear();
        bytes.extend_from_slice(&whole[within(offset)..within(offset.saturating_add(len))]);
        Ok(())
    }

    /// Extends `bytes`, which were read at `offset`, to `len` bytes or to the end of the file.
    pub(super) fn extend_read(&self, offset: u64, len: u64, bytes: &mut Vec<u8>) -> Result<()> {
        let held = bytes.len();
        let wanted = len.min(self.len()?.saturating_sub(offset)) as usize;
        let missing = wanted.saturating_sub(held);
        bytes.reserve_exact(missing);
        bytes.resize(held + missing, 0);
        let read = read_full_at(&*self.file, &mut bytes[held..], offset + held as u64);
        bytes.truncate(held + read.during_read(&self.path)?);
        Ok(())
    }

    fn read_from_disk(&self, offset: u64, len: u64, bytes: &mut Vec<u8>) -> Result<()> {
        let rest = self.len()?.saturating_sub(offset);
        bytes.resize(len.min(rest) as usize, 0);
        let read = read_full_at(&*self.file, bytes, offset).during_read(&self.path)?;
        bytes.truncate(read);
        Ok(())
    }

    pub(super) fn len(&self) -> Result<u64> {
        if let Some(len) = self.len.get() {
            return Ok(*len);
        }
        let len = self.file.len().during("stat", &self.path)?;
        Ok(*self.len.get_or_init(|| len))
    }

    fn newer(&self, format: u16) -> StorageError {
        StorageError::NewerFormat {
            path: self.path.clone(),
            found: format,
            known: format::FORMAT,
        }
    }

    pub(super) fn damage(&self, offset: u64, what: &'static str) -> StorageError {
        StorageError::Corrupt {
            path: self.path.clone(),
            offset,
            what,
        }
    }
}

/// Returns the ids in a segment file of which `durable_bytes` are known to be synced.
pub(crate) fn read_ids(
    key: SegmentKey,
    path: &Path,
    file: Arc<dyn DiskFile>,
    durable_bytes: u64,
) -> Result<Vec<u64>> {
    let segment = SegmentFile {
        durable_bytes,
        ..SegmentFile::adopted(key, path.to_path_buf(), file)
    };
    let entries = segment
        .contents()?
        .into_iter()
        .flat_map(|found| found.entries);
    Ok(entries.map(|entry| entry.id).collect())
}

/// Returns the index entry of the item at the start of `frame`, if it is intact.
pub(super) fn entry_of(frame: &[u8], offset: u64) -> Option<FooterEntry> {
    format::item_range(frame)?;
    let header = format::decode_item_header(frame)?;
    let offset = u32::try_from(offset).ok()?;
    Some(FooterEntry {
        id: header.id,
        offset,
        len: header.len,
        attributes: header.attributes,
    })
}

/// Returns whether the first item of a segment matches this checksum, whatever its header says. The
/// file is then the one that the manifest lists, and not an older copy.
pub(crate) fn has_damaged_checksum(file: &dyn DiskFile, path: &Path, listed: u32) -> Result<bool> {
    let mut frame = vec![0; format::ITEM_HEADER_BYTES as usize];
    read_full_at(file, &mut frame, format::FILE_HEADER_BYTES).during_read(path)?;
    let Some(header) = format::decode_item_header(&frame) else {
        return Ok(false);
    };
    let frame_bytes = format::item_frame_bytes(header.len.into());
    frame.resize(
        frame_bytes.min(file.len().during("stat", path)?) as usize,
        0,
    );
    read_full_at(file, &mut frame, format::FILE_HEADER_BYTES).during_read(path)?;
    frame[..size_of_val(&listed)].copy_from_slice(&listed.to_le_bytes());
    Ok(format::item_range(&frame).is_some())
}

/// Converts a failure to open a segment into a storage error.
pub(super) fn open_error(key: SegmentKey, error: std::io::Error, path: &Path) -> StorageError {
    if error.kind() == std::io::ErrorKind::NotFound {
        return StorageError::NoSuchSegment {
            store: key.0.0,
            segment: key.1,
        };
    }
    StorageError::Io {
        doing: IoOperation::Other("open"),
        path: path.to_path_buf(),
        source: error,
    }
}
