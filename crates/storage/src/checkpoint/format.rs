//! The format of the checkpoint file: its header, the frames of a set, and the entries in a frame.
//!
//! All integers are little-endian. `on-disk.md` describes the same layout and must be kept in step.

use std::io::IoSlice;
use std::path::Path;

use bytes::{Buf, Bytes};

use crate::crc::{crc32c, crc32c_append};
use crate::disk::{DiskFile, read_full_at, write_all_at};
use crate::error::{IoContext, Result, StorageError};
use crate::flipped_bit::{correct_body, correct_header};
use crate::location::{FileId, LogStreamId, StoreId};
use crate::options::COUNTER_MAX;

/// Version 2 adds the entry for a journal file. It also signals that segments may be adopted
/// journal files, which a release that knows only version 1 would read as empty. Version 3 adds the
/// serial number of a set, and signals that the directory has a manifest, which earlier releases
/// would not maintain. Version 4 adds appendices, and signals that the metadata may have changes that
/// release 0.2.0 would skip. Version 5 signals the same for release 0.3.0, and version 6 for release 0.4.0,
/// which would also ignore the TTL in the record of a scheduled message. Versions 7 and 8 signal it for
/// the releases 0.5.0 and 0.6.0.
pub(super) const FORMAT: u16 = 8;
/// The first version that implies a manifest.
pub(super) const FORMAT_WITH_MANIFEST: u16 = 3;
const MAGIC: [u8; 8] = *b"SLQCHKP\0";
pub(super) const FILE_HEADER_BYTES: u64 = 16;

const FRAME_HEADER_BYTES: usize = 32;
const FRAME_MARK: u32 = 0x4B43_4651;
/// Marks the last frame of a set. Without that frame the whole set is ignored.
const FLAG_LAST: u32 = 1;
/// A frame is closed when its body reaches this; only a larger blob makes it larger.
const FRAME_BYTES: usize = 4 << 20;
const ALIGNMENT: u64 = 8;

const ENTRY_HEADER_BYTES: u64 = 24;
const KIND_PUT: u8 = 1;
const KIND_REMOVE: u8 = 2;
const KIND_STREAM: u8 = 3;
const KIND_FILE: u8 = 4;
const KIND_SERIAL: u8 = 5;
const KIND_APPENDIX: u8 = 6;

/// The position and checksum of a blob in the file, and the index that it covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlobLocation {
    pub(super) covered: u64,
    pub(super) offset: u64,
    pub(super) len: u32,
    pub(super) crc: u32,
}

impl BlobLocation {
    /// Bytes that the entry takes in the file.
    pub(super) fn file_bytes(&self) -> u64 {
        ENTRY_HEADER_BYTES + u64::from(self.len)
    }
}

/// A decoded entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CheckpointEntry {
    /// The checkpoint of a store.
    Put(StoreId, BlobLocation),
    /// A part of a store's appendix, and whether it replaces the earlier parts.
    Appendix(StoreId, BlobLocation, bool),
    /// The store was removed.
    Remove(StoreId),
    /// Highest index of a stream.
    Stream(LogStreamId, u64),
    /// The id of a released journal file, which may no longer appear in any file name.
    File(FileId),
    /// The serial number of the set, by which the manifest recognizes an older copy of the file.
    Serial(u64),
}

pub(super) fn encode_file_header() -> Vec<u8> {
    let mut out = Vec::with_capacity(FILE_HEADER_BYTES as usize);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&FORMAT.to_le_bytes());
    out.extend_from_slice(&[0; 2]);
    out.extend_from_slice(&crc32c(&out).to_le_bytes());
    out
}

fn has_file_header(bytes: &[u8]) -> bool {
    bytes.split_at_checked(12).is_some_and(|(summed, crc)| {
        summed.starts_with(&MAGIC) && crc.starts_with(&crc32c(summed).to_le_bytes())
    })
}

/// Validates the header and returns the format version.
fn check_file_header(file: &dyn DiskFile, path: &Path) -> Result<u16> {
    let mut header = [0; FILE_HEADER_BYTES as usize];
    read_full_at(file, &mut header, 0).during_read(path)?;
    let damaged = StorageError::Corrupt {
        path: path.to_path_buf(),
        offset: 0,
        what: "invalid checkpoint file header",
    };
    if !has_file_header(&header) {
        return Err(damaged);
    }
    let found = header
        .get(8..10)
        .map_or(0, |mut format| format.get_u16_le());
    if found > FORMAT {
        return Err(StorageError::NewerFormat {
            path: path.to_path_buf(),
            found,
            known: FORMAT,
        });
    }
    Ok(found)
}

/// Writes one set: a sequence of frames that are valid only together.
pub(super) struct SetWriter<'a> {
    file: &'a dyn DiskFile,
    path: &'a Path,
    set_start: u64,
    /// Where the next frame begins.
    offset: u64,
    body: Vec<u8>,
}

impl<'a> SetWriter<'a> {
    pub(super) fn new(file: &'a dyn DiskFile, path: &'a Path, offset: u64) -> Self {
        Self {
            file,
            path,
            set_start: offset,
            offset,
            body: Vec::new(),
        }
    }

    pub(super) fn put(
        &mut self,
        store: StoreId,
        covered: u64,
        blob: &[u8],
    ) -> Result<BlobLocation> {
        self.blob(KIND_PUT, store, covered, blob)
    }

    pub(super) fn appendix(
        &mut self,
        store: StoreId,
        replaces: bool,
        part: &[u8],
    ) -> Result<BlobLocation> {
        self.blob(KIND_APPENDIX, store, replaces.into(), part)
    }

    fn blob(
        &mut self,
        kind: u8,
        store: StoreId,
        covered: u64,
        blob: &[u8],
    ) -> Result<BlobLocation> {
        let len = u32::try_from(blob.len()).unwrap_or(u32::MAX);
        let frame_body = self.offset + FRAME_HEADER_BYTES as u64;
        let offset = frame_body + self.body.len() as u64 + ENTRY_HEADER_BYTES;
        self.entry(kind, len, store.0, covered);
        if self.body.len() + blob.len() < FRAME_BYTES {
            self.body.extend_from_slice(blob);
        } else {
            self.frame(0, blob)?;
        }
        Ok(BlobLocation {
            covered,
            offset,
            len,
            crc: crc32c(blob),
        })
    }

    pub(super) fn remove(&mut self, store: StoreId) -> Result<()> {
        self.entry(KIND_REMOVE, 0, store.0, 0);
        self.close_full_frame()
    }

    pub(super) fn stream(&mut self, stream: LogStreamId, index: u64) -> Result<()> {
        self.entry(KIND_STREAM, 0, u64::from(stream.0), index);
        self.close_full_frame()
    }

    pub(super) fn file(&mut self, file: FileId) -> Result<()> {
        self.entry(KIND_FILE, 0, 0, file.0);
        self.close_full_frame()
    }

    pub(super) fn serial(&mut self, serial: u64) -> Result<()> {
        self.entry(KIND_SERIAL, 0, 0, serial);
        self.close_full_frame()
    }

    /// Writes the remaining entries as the last frame, without syncing. Returns the offset of the
    /// next set.
    pub(super) fn finish(mut self) -> Result<u64> {
        self.frame(FLAG_LAST, &[])?;
        Ok(self.offset)
    }

    fn entry(&mut self, kind: u8, len: u32, id: u64, number: u64) {
        self.body.extend_from_slice(&[kind, 0, 0, 0]);
        self.body.extend_from_slice(&len.to_le_bytes());
        self.body.extend_from_slice(&id.to_le_bytes());
        self.body.extend_from_slice(&number.to_le_bytes());
    }

    fn close_full_frame(&mut self) -> Result<()> {
        if self.body.len() < FRAME_BYTES {
            return Ok(());
        }
        self.frame(0, &[])
    }

    /// Writes the collected entries, and `tail` after them. That can be very large, so it is not copied.
    fn frame(&mut self, flags: u32, tail: &[u8]) -> Result<()> {
        let body_bytes = self.body.len() + tail.len();
        let mut header = Vec::with_capacity(FRAME_HEADER_BYTES);
        header.extend_from_slice(&[0; 4]);
        let len = u32::try_from(body_bytes).unwrap_or(u32::MAX);
        header.extend_from_slice(&len.to_le_bytes());
        header.extend_from_slice(&flags.to_le_bytes());
        header.extend_from_slice(&FRAME_MARK.to_le_bytes());
        header.extend_from_slice(&self.offset.to_le_bytes());
        header.extend_from_slice(&self.set_start.to_le_bytes());
        let (crc, summed) = header.split_at_mut(4);
        let sum = crc32c_append(crc32c_append(crc32c(summed), &self.body), tail);
        crc.copy_from_slice(&sum.to_le_bytes());
        let end = self.offset + (header.len() + body_bytes) as u64;
        let next = end.next_multiple_of(ALIGNMENT);
        let padding = [0; ALIGNMENT as usize];
        let padding = padding.get(..(next - end) as usize).unwrap_or_default();
        let mut parts = [
            IoSlice::new(&header),
            IoSlice::new(&self.body),
            IoSlice::new(tail),
            IoSlice::new(padding),
        ];
        write_all_at(self.file, &mut parts, self.offset).during("write", self.path)?;
        self.offset = next;
        self.body.clear();
        Ok(())
    }
}

struct FrameHeader {
    crc: u32,
    len: u32,
    last: bool,
    set_start: u64,
}

fn decode_frame_header(bytes: &[u8], at: u64) -> Option<FrameHeader> {
    let mut fields = bytes.get(..FRAME_HEADER_BYTES)?;
    let crc = fields.try_get_u32_le().ok()?;
    let len = fields.try_get_u32_le().ok()?;
    let flags = fields.try_get_u32_le().ok()?;
    let mark = fields.try_get_u32_le().ok()?;
    let offset = fields.try_get_u64_le().ok()?;
    let set_start = fields.try_get_u64_le().ok()?;
    let ours = mark == FRAME_MARK && offset == at && set_start <= at && flags <= FLAG_LAST;
    ours.then_some(FrameHeader {
        crc,
        len,
        last: flags == FLAG_LAST,
        set_start,
    })
}

/// Corrects one flipped bit in the header and in each frame, up to the first frame with wider damage.
pub(crate) fn correct_file(bytes: &mut [u8]) {
    let mut at = FILE_HEADER_BYTES as usize;
    correct_header(bytes, 0..at, has_file_header);
    loop {
        let checksum = |bytes: &[u8]| {
            let header = decode_frame_header(bytes.get(at..)?, at as u64)?;
            let summed = at + 4..at + FRAME_HEADER_BYTES + header.len as usize;
            (summed.end <= bytes.len()).then_some((summed, header.crc))
        };
        let is_valid = correct_header(bytes, at..at + FRAME_HEADER_BYTES, |bytes| {
            checksum(bytes).is_some_and(|(summed, crc)| crc32c(&bytes[summed]) == crc)
        });
        let Some((summed, crc)) = checksum(bytes) else {
            return;
        };
        at = summed.end.next_multiple_of(ALIGNMENT as usize);
        if !is_valid && !correct_body(&mut bytes[summed], crc, 2 * FRAME_BYTES) {
            return;
        }
    }
}

/// Reads a checkpoint file: the entries of complete sets, in order.
pub(super) struct SetReader<'a> {
    file: &'a dyn DiskFile,
    path: &'a Path,
    len: u64,
    pub(super) format: u16,
}

impl<'a> SetReader<'a> {
    pub(super) fn open(file: &'a dyn DiskFile, path: &'a Path) -> Result<Self> {
        let format = check_file_header(file, path)?;
        let len = file.len().during("stat", path)?;
        Ok(Self {
            file,
            path,
            len,
            format,
        })
    }

    /// Limits reading to the bytes before `end`.
    pub(super) fn up_to(self, end: u64) -> Self {
        let len = self.len.min(end);
        Self { len, ..self }
    }

    /// Visits the entries of every complete set and returns the offset at which the last one ends.
    /// A torn set at the end is skipped. An invalid frame before a later set is damage.
    pub(super) fn read(self, mut visit: impl FnMut(CheckpointEntry)) -> Result<u64> {
        let mut end = FILE_HEADER_BYTES;
        let mut offset = end;
        let mut set = Vec::new();
        while let Some((header, body)) = self.frame(offset)? {
            if !parse_entries(&body, offset + FRAME_HEADER_BYTES as u64, &mut set) {
                return Err(self.damage(offset, "invalid entries in a checkpoint frame"));
            }
            offset += (FRAME_HEADER_BYTES + body.len()) as u64;
            offset = offset.next_multiple_of(ALIGNMENT);
            if header.last {
                set.drain(..).for_each(&mut visit);
                end = offset;
            }
        }
        if self.was_synced(offset)? {
            return Err(self.damage(offset, "invalid checkpoint frame"));
        }
        Ok(end)
    }

    fn frame(&self, offset: u64) -> Result<Option<(FrameHeader, Bytes)>> {
        let header = self.bytes(offset, FRAME_HEADER_BYTES as u64)?;
        let Some(fields) = header
            .as_deref()
            .and_then(|bytes| decode_frame_header(bytes, offset))
        else {
            return Ok(None);
        };
        let body = self.bytes(offset + FRAME_HEADER_BYTES as u64, u64::from(fields.len))?;
        let (Some(header), Some(body)) = (header, body) else {
            return Ok(None);
        };
        let summed = header.get(4..).unwrap_or_default();
        let valid = crc32c_append(crc32c(summed), &body) == fields.crc;
        Ok(valid.then(|| (fields, body.into())))
    }

    /// Returns whether a later set exists, which proves that the frame at `offset` was durable.
    fn was_synced(&self, offset: u64) -> Result<bool> {
        let mut at = offset.next_multiple_of(ALIGNMENT);
        while at + (FRAME_HEADER_BYTES as u64) <= self.len {
            let window = self.bytes(at, FRAME_BYTES.min((self.len - at) as usize) as u64)?;
            let window = window.unwrap_or_default();
            let mut tried = 0;
            for bytes in window
                .windows(FRAME_HEADER_BYTES)
                .step_by(ALIGNMENT as usize)
            {
                let header = decode_frame_header(bytes, at);
                if header.is_some_and(|header| header.set_start > offset)
                    && self.frame(at)?.is_some()
                {
                    return Ok(true);
                }
                at += ALIGNMENT;
                tried += 1;
            }
            if tried == 0 {
                break;
            }
        }
        Ok(false)
    }

    fn bytes(&self, offset: u64, len: u64) -> Result<Option<Vec<u8>>> {
        if offset + len > self.len {
            return Ok(None);
        }
        let mut bytes = vec![0; len as usize];
        let read = read_full_at(self.file, &mut bytes, offset).during_read(self.path)?;
        Ok((read == bytes.len()).then_some(bytes))
    }

    fn damage(&self, offset: u64, what: &'static str) -> StorageError {
        StorageError::Corrupt {
            path: self.path.to_path_buf(),
            offset,
            what,
        }
    }
}

/// Appends the entries of a frame to `out`. Returns false if any of them is invalid.
fn parse_entries(body: &[u8], body_offset: u64, out: &mut Vec<CheckpointEntry>) -> bool {
    let mut rest = body;
    while !rest.is_empty() {
        let at = body_offset + (body.len() - rest.len()) as u64;
        let Some(entry) = parse_entry(&mut rest, at) else {
            return false;
        };
        out.push(entry);
    }
    true
}

fn parse_entry(rest: &mut &[u8], at: u64) -> Option<CheckpointEntry> {
    let kind = rest.try_get_u8().ok()?;
    rest.advance(rest.len().min(3));
    let len = rest.try_get_u32_le().ok()?;
    let id = rest.try_get_u64_le().ok()?;
    let number = rest.try_get_u64_le().ok()?;
    let blob = rest.get(..len as usize)?;
    let crc = crc32c(blob);
    rest.advance(blob.len());
    let location = BlobLocation {
        covered: number,
        offset: at + ENTRY_HEADER_BYTES,
        len,
        crc,
    };
    match kind {
        KIND_PUT => Some(CheckpointEntry::Put(StoreId(id), location)),
        KIND_APPENDIX if number <= 1 => Some(CheckpointEntry::Appendix(
            StoreId(id),
            location,
            number == 1,
        )),
        KIND_REMOVE => Some(CheckpointEntry::Remove(StoreId(id))),
        KIND_STREAM => Some(CheckpointEntry::Stream(
            LogStreamId(u32::try_from(id).ok()?),
            number,
        )),
        KIND_FILE if number <= COUNTER_MAX => Some(CheckpointEntry::File(FileId(number))),
        KIND_SERIAL if number <= COUNTER_MAX => Some(CheckpointEntry::Serial(number)),
        _ => None,
    }
}
