//! The format of a segment: its header, its items, and the footer of a closed one. No I/O.
//!
//! All integers are little-endian. `on-disk.md` describes the same layout and must be kept in step.

use bytes::Buf;

use crate::crc::{crc32c, crc32c_append};
use crate::journal::sparse_index::SparseIndex;
use crate::location::{FileId, StoreId};

/// Newest format that this release reads.
pub(crate) const FORMAT: u16 = SegmentKind::Adopted as u16;
pub(crate) const FILE_HEADER_BYTES: u64 = 32;
pub(crate) const ITEM_HEADER_BYTES: u64 = 32;
pub(crate) const ENTRY_BYTES: u64 = 24;
pub(crate) const TRAILER_BYTES: u64 = 40;
const FILE_ID_BYTES: u64 = 8;
const SPARSE_OFFSET_BYTES: u64 = 4;
/// Items begin at multiples of this, so that the search for the next item after damage has fewer
/// offsets to try.
pub(crate) const ALIGNMENT: u64 = 8;

const MAGIC: [u8; 8] = *b"SLQSEGM\0";
const TRAILER_MAGIC: [u8; 8] = *b"SLQFOOT\0";
const ITEM_MARK: u32 = 0x4D45_5449;

/// The two kinds of segments. The value is the format version in the header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SegmentKind {
    /// Written as a segment: each item has its own header.
    Written = 1,
    /// A former journal file: items are inside its records, and the segment header follows them.
    Adopted = 2,
}

/// The result of decoding a segment header.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SegmentHeader {
    Valid {
        kind: SegmentKind,
        store: StoreId,
        segment: u32,
        /// Entries that follow the header of an adopted file.
        items: u32,
    },
    Newer {
        format: u16,
    },
    Bad,
}

/// The header that precedes each item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ItemHeader {
    pub(crate) crc: u32,
    pub(crate) len: u32,
    pub(crate) id: u64,
    pub(crate) attributes: u64,
    /// Everything below this offset was durable before this item was written.
    pub(crate) synced: u32,
}

/// One item in the footer of a closed segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FooterEntry {
    pub(crate) id: u64,
    pub(crate) offset: u32,
    pub(crate) len: u32,
    pub(crate) attributes: u64,
}

impl FooterEntry {
    /// Bytes that the item takes when it is written to a segment.
    pub(crate) fn copied_bytes(&self) -> u64 {
        item_frame_bytes(self.len.into())
    }
}

/// The data needed to find the record that holds an item in an adopted file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RecordIndex {
    /// The file's generation in the journal, which every record header contains.
    pub(crate) file: FileId,
    pub(crate) sparse_index: SparseIndex,
}

/// The last bytes of a closed segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Trailer {
    pub(crate) items: u32,
    /// Bytes of all items without their headers.
    pub(crate) item_bytes: u64,
    pub(crate) entries_offset: u64,
    pub(crate) entries_crc: u32,
    /// The number of sparse index offsets after the entries; 0 unless the segment is adopted.
    pub(crate) sparse_offsets: u32,
}

impl Trailer {
    pub(crate) fn kind(&self) -> SegmentKind {
        match self.sparse_offsets {
            0 => SegmentKind::Written,
            _ => SegmentKind::Adopted,
        }
    }

    /// The offset at which the items, and whatever is between them, end.
    pub(crate) fn items_end(&self) -> u64 {
        match self.kind() {
            SegmentKind::Written => self.entries_offset,
            SegmentKind::Adopted => self.entries_offset.saturating_sub(FILE_HEADER_BYTES),
        }
    }

    /// Bytes of the entries.
    pub(crate) fn entries_bytes(&self) -> u64 {
        u64::from(self.items) * ENTRY_BYTES
    }

    /// Bytes between the first entry and the trailer.
    pub(crate) fn table_bytes(&self) -> u64 {
        let records_bytes = match self.kind() {
            SegmentKind::Written => 0,
            SegmentKind::Adopted => {
                FILE_ID_BYTES + u64::from(self.sparse_offsets) * SPARSE_OFFSET_BYTES
            }
        };
        self.entries_bytes() + records_bytes
    }
}

pub(crate) fn encode_file_header(store: StoreId, segment: u32) -> Vec<u8> {
    encode_header(SegmentKind::Written, (store, segment), 0)
}

fn encode_header(kind: SegmentKind, (store, segment): (StoreId, u32), items: u32) -> Vec<u8> {
    let mut out = Vec::with_capacity(FILE_HEADER_BYTES as usize);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&(kind as u16).to_le_bytes());
    out.extend_from_slice(&[0; 2]);
    out.extend_from_slice(&segment.to_le_bytes());
    out.extend_from_slice(&store.0.to_le_bytes());
    out.extend_from_slice(&items.to_le_bytes());
    out.extend_from_slice(&crc32c(&out).to_le_bytes());
    out
}

pub(crate) fn decode_file_header(bytes: &[u8]) -> SegmentHeader {
    parse_file_header(bytes).unwrap_or(SegmentHeader::Bad)
}

fn parse_file_header(bytes: &[u8]) -> Option<SegmentHeader> {
    let (summed, mut crc) = bytes
        .get(..FILE_HEADER_BYTES as usize)?
        .split_at_checked(28)?;
    if !summed.starts_with(&MAGIC) || crc.try_get_u32_le().ok()? != crc32c(summed) {
        return None;
    }
    let mut fields = summed.get(8..)?;
    let kind = match fields.try_get_u16_le().ok()? {
        1 => SegmentKind::Written,
        2 => SegmentKind::Adopted,
        0 => return None,
        format => return Some(SegmentHeader::Newer { format }),
    };
    fields.advance(2);
    let segment = fields.try_get_u32_le().ok()?;
    let store = StoreId(fields.try_get_u64_le().ok()?);
    Some(SegmentHeader::Valid {
        kind,
        store,
        segment,
        items: fields.try_get_u32_le().ok()?,
    })
}

/// Returns the header of an item, with 0 as its checksum.
#[inline]
fn unsummed_item_header(
    id: u64,
    attributes: u64,
    len: usize,
    synced: u32,
) -> [u8; ITEM_HEADER_BYTES as usize] {
    let mut header = [0; ITEM_HEADER_BYTES as usize];
    header[4..8].copy_from_slice(&u32::try_from(len).unwrap_or(u32::MAX).to_le_bytes());
    header[8..16].copy_from_slice(&id.to_le_bytes());
    header[16..24].copy_from_slice(&attributes.to_le_bytes());
    header[24..28].copy_from_slice(&synced.to_le_bytes());
    header[28..].copy_from_slice(&ITEM_MARK.to_le_bytes());
    header
}

/// Returns the header and the padding that [`encode_item`] puts around the parts.
pub(crate) fn encode_around_item(
    id: u64,
    attributes: u64,
    parts: &[&[u8]],
    synced: u32,
) -> ([u8; ITEM_HEADER_BYTES as usize], &'static [u8]) {
    static PADDING: [u8; ALIGNMENT as usize] = [0; ALIGNMENT as usize];
    let len: usize = parts.iter().map(|part| part.len()).sum();
    let mut header = unsummed_item_header(id, attributes, len, synced);
    let crc = parts
        .iter()
        .copied()
        .fold(crc32c(&header[4..]), crc32c_append);
    header[..4].copy_from_slice(&crc.to_le_bytes());
    let padding_bytes = item_frame_bytes(len as u64) as usize - header.len() - len;
    (header, PADDING.split_at(padding_bytes).0)
}

/// Appends an item to `out`: header, parts and padding.
pub(crate) fn encode_item(
    out: &mut Vec<u8>,
    id: u64,
    attributes: u64,
    parts: &[&[u8]],
    synced: u32,
) {
    let start = out.len();
    let len: usize = parts.iter().map(|part| part.len()).sum();
    out.extend_from_slice(&unsummed_item_header(id, attributes, len, synced));
    parts.iter().for_each(|part| out.extend_from_slice(part));
    let crc = crc32c(out.get(start + 4..).unwrap_or_default());
    if let Some(field) = out.get_mut(start..start + 4) {
        field.copy_from_slice(&crc.to_le_bytes());
    }
    out.resize(start + item_frame_bytes(len as u64) as usize, 0);
}

/// Decodes an item header if the bytes have the item mark. Only `item_range` verifies the checksum.
pub(crate) fn decode_item_header(bytes: &[u8]) -> Option<ItemHeader> {
    let mut fields = bytes.get(..ITEM_HEADER_BYTES as usize)?;
    let mark = fields.get(28..)?.try_get_u32_le().ok()?;
    if mark != ITEM_MARK {
        return None;
    }
    let crc = fields.try_get_u32_le().ok()?;
    let len = fields.try_get_u32_le().ok()?;
    let id = fields.try_get_u64_le().ok()?;
    let attributes = fields.try_get_u64_le().ok()?;
    let synced = fields.try_get_u32_le().ok()?;
    Some(ItemHeader {
        crc,
        len,
        id,
        attributes,
        synced,
    })
}

/// Returns the range of the item's data within its frame, which begins with the header. Returns
/// `None` if the frame is incomplete or damaged.
pub(crate) fn item_range(frame: &[u8]) -> Option<std::ops::Range<usize>> {
    let header = decode_item_header(frame)?;
    let range = ITEM_HEADER_BYTES as usize..ITEM_HEADER_BYTES as usize + header.len as usize;
    let summed = frame.get(4..range.end)?;
    (crc32c(summed) == header.crc).then_some(range)
}

/// Returns whether `frame` is one whole item with its padding, apart from the length in its header.
pub(crate) fn has_only_wrong_length(frame: &[u8]) -> bool {
    let Some(padded) = frame.len().checked_sub(ITEM_HEADER_BYTES as usize) else {
        return false;
    };
    let mut frame = frame.to_vec();
    (0..=padded).rev().take(ALIGNMENT as usize).any(|len| {
        frame[4..8].copy_from_slice(&count_u32(len).to_le_bytes());
        item_range(&frame).is_some()
    })
}

/// Bytes that an item takes in its segment.
pub(crate) fn item_frame_bytes(item_bytes: u64) -> u64 {
    (ITEM_HEADER_BYTES + item_bytes).next_multiple_of(ALIGNMENT)
}

/// Encodes the footer of a written segment whose items end at `entries_offset`.
pub(crate) fn encode_footer(entries: &[FooterEntry], entries_offset: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(entries.len() * ENTRY_BYTES as usize + TRAILER_BYTES as usize);
    encode_entries(&mut out, entries);
    encode_trailer(&mut out, 0, entries, entries_offset, 0);
    out
}

/// Encodes the header and footer that are appended to a journal file to make it a segment.
pub(crate) fn encode_adoption(
    key: (StoreId, u32),
    entries: &[FooterEntry],
    records: &RecordIndex,
    end: u64,
) -> Vec<u8> {
    let sparse_index = records.sparse_index.offsets();
    let mut out = encode_header(SegmentKind::Adopted, key, count_u32(entries.len()));
    let table = out.len();
    encode_entries(&mut out, entries);
    out.extend_from_slice(&records.file.0.to_le_bytes());
    sparse_index
        .iter()
        .for_each(|start| out.extend_from_slice(&start.to_le_bytes()));
    let count = count_u32(sparse_index.len());
    encode_trailer(&mut out, table, entries, end + FILE_HEADER_BYTES, count);
    out
}

pub(crate) fn encode_entries(out: &mut Vec<u8>, entries: &[FooterEntry]) {
    for entry in entries {
        out.extend_from_slice(&entry.id.to_le_bytes());
        out.extend_from_slice(&entry.offset.to_le_bytes());
        out.extend_from_slice(&entry.len.to_le_bytes());
        out.extend_from_slice(&entry.attributes.to_le_bytes());
    }
}

/// Appends the trailer for the table that begins at offset `table` of `out`.
fn encode_trailer(
    out: &mut Vec<u8>,
    table: usize,
    entries: &[FooterEntry],
    entries_offset: u64,
    sparse_index: u32,
) {
    let entries_crc = crc32c(out.get(table..).unwrap_or_default());
    let item_bytes: u64 = entries.iter().map(|entry| u64::from(entry.len)).sum();
    let start = out.len();
    out.extend_from_slice(&TRAILER_MAGIC);
    out.extend_from_slice(&count_u32(entries.len()).to_le_bytes());
    out.extend_from_slice(&entries_crc.to_le_bytes());
    out.extend_from_slice(&item_bytes.to_le_bytes());
    out.extend_from_slice(&entries_offset.to_le_bytes());
    out.extend_from_slice(&sparse_index.to_le_bytes());
    let crc = crc32c(out.get(start..).unwrap_or_default());
    out.extend_from_slice(&crc.to_le_bytes());
}

fn count_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

/// Decodes the trailer from the last bytes of a file of length `file_bytes`, if it has a valid one.
pub(crate) fn decode_trailer(bytes: &[u8], file_bytes: u64) -> Option<Trailer> {
    let (summed, mut crc) = bytes.get(..TRAILER_BYTES as usize)?.split_at_checked(36)?;
    if !summed.starts_with(&TRAILER_MAGIC) || crc.try_get_u32_le().ok()? != crc32c(summed) {
        return None;
    }
    let mut fields = summed.get(8..)?;
    let items = fields.try_get_u32_le().ok()?;
    let entries_crc = fields.try_get_u32_le().ok()?;
    let item_bytes = fields.try_get_u64_le().ok()?;
    let entries_offset = fields.try_get_u64_le().ok()?;
    let trailer = Trailer {
        items,
        item_bytes,
        entries_offset,
        entries_crc,
        sparse_offsets: fields.try_get_u32_le().ok()?,
    };
    let end = entries_offset.checked_add(trailer.table_bytes() + TRAILER_BYTES)?;
    (end == file_bytes).then_some(trailer)
}

/// Decodes the file id and sparse index that follow the entries of an adopted file.
pub(crate) fn decode_record_index(fields: &mut &[u8]) -> Option<RecordIndex> {
    let file = FileId(fields.try_get_u64_le().ok()?);
    let sparse_index = std::iter::from_fn(|| fields.try_get_u32_le().ok()).collect();
    Some(RecordIndex { file, sparse_index })
}

pub(crate) fn decode_entry(fields: &mut &[u8]) -> Option<FooterEntry> {
    let id = fields.try_get_u64_le().ok()?;
    let offset = fields.try_get_u32_le().ok()?;
    let len = fields.try_get_u32_le().ok()?;
    let attributes = fields.try_get_u64_le().ok()?;
    Some(FooterEntry {
        id,
        offset,
        len,
        attributes,
    })
}
