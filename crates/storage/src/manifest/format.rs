//! The contents of the manifest, and their encoding.
//!
//! All integers are little-endian. `on-disk.md` describes the same layout and must be kept in step.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut};

use crate::crc::crc32c;
use crate::location::{FileId, StoreId};
use crate::options::COUNTER_MAX;

/// The format that this release writes, and the newest that it reads.
pub(super) const FORMAT: u16 = 1;
const MAGIC: [u8; 8] = *b"SLQMANI\0";
const HEADER_BYTES: usize = 40;
const JOURNAL_ENTRY_BYTES: usize = 16;
const SEGMENT_ENTRY_BYTES: usize = 24;
const CHECKSUM_BYTES: usize = 4;

/// What a data directory must hold at least.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    /// The checkpoint file holds the set with this serial number, or a later one.
    pub(crate) checkpoint_serial: u64,
    /// Each journal file holds a whole record, or its end mark, at this offset.
    pub(crate) journal: BTreeMap<FileId, u64>,
    /// Segments, by store and sequence number.
    pub(crate) segments: BTreeMap<(StoreId, u32), ListedSegment>,
}

/// What a segment must hold at least. The default requires only that the file exists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ListedSegment {
    /// The least length of the file.
    pub(crate) bytes: u64,
    /// Distinguishes the file from an earlier one of the same name; 0 if it is not known.
    pub(crate) fingerprint: u32,
}

/// A copy of the manifest whose checksum matches.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decoded {
    Valid { generation: u64, listing: Listing },
    Newer { format: u16 },
}

impl Listing {
    /// The length of its encoding.
    pub(super) fn file_bytes(&self) -> usize {
        HEADER_BYTES
            + self.journal.len() * JOURNAL_ENTRY_BYTES
            + self.segments.len() * SEGMENT_ENTRY_BYTES
            + CHECKSUM_BYTES
    }
}

pub(super) fn encode(generation: u64, listing: &Listing) -> Vec<u8> {
    let summed_bytes = listing.file_bytes() - CHECKSUM_BYTES;
    let mut out: Vec<u8> = Vec::with_capacity(listing.file_bytes());
    out.put_slice(&MAGIC);
    out.put_u16_le(FORMAT);
    out.put_u16_le(0);
    out.put_u32_le(u32::try_from(summed_bytes).unwrap_or(u32::MAX));
    out.put_u64_le(generation);
    out.put_u64_le(listing.checkpoint_serial);
    out.put_u64_le(listing.journal.len() as u64);
    for (file, offset) in &listing.journal {
        out.put_u64_le(file.0);
        out.put_u64_le(*offset);
    }
    for ((store, sequence), segment) in &listing.segments {
        out.put_u64_le(store.0);
        out.put_u32_le(*sequence);
        out.put_u32_le(segment.fingerprint);
        out.put_u64_le(segment.bytes);
    }
    let checksum = crc32c(&out);
    out.put_u32_le(checksum);
    out
}

/// Returns `None` for a copy that is torn or damaged. Bytes after the checksum are ignored: they
/// are left from a longer listing.
pub(super) fn decode(bytes: &[u8]) -> Option<Decoded> {
    let mut header = bytes.strip_prefix(MAGIC.as_slice())?;
    let format = header.try_get_u16_le().ok()?;
    let _reserved = header.try_get_u16_le().ok()?;
    let summed_bytes = header.try_get_u32_le().ok()? as usize;
    let (summed, mut checksum) = bytes.split_at_checked(summed_bytes)?;
    let mut fields = summed.get(16..)?;
    if checksum.try_get_u32_le().ok()? != crc32c(summed) {
        return None;
    }
    if format > FORMAT {
        return Some(Decoded::Newer { format });
    }
    let generation = fields.try_get_u64_le().ok()?;
    if generation > COUNTER_MAX {
        return None;
    }
    let mut listing = Listing {
        checkpoint_serial: fields.try_get_u64_le().ok()?,
        ..Listing::default()
    };
    let journal_files = fields.try_get_u64_le().ok()?;
    for _ in 0..journal_files {
        let file = FileId(fields.try_get_u64_le().ok()?);
        listing.journal.insert(file, fields.try_get_u64_le().ok()?);
    }
    let mut segments = Vec::with_capacity(fields.len() / SEGMENT_ENTRY_BYTES);
    while !fields.is_empty() {
        let store = StoreId(fields.try_get_u64_le().ok()?);
        let sequence = fields.try_get_u32_le().ok()?;
        let fingerprint = fields.try_get_u32_le().ok()?;
        let bytes = fields.try_get_u64_le().ok()?;
        let segment = ListedSegment { bytes, fingerprint };
        segments.push(((store, sequence), segment));
    }
    listing.segments = BTreeMap::from_iter(segments);
    Some(Decoded::Valid {
        generation,
        listing,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listing() -> Listing {
        let segment = ListedSegment {
            bytes: 4096,
            fingerprint: 77,
        };
        Listing {
            checkpoint_serial: 5,
            journal: BTreeMap::from([(FileId(3), 40), (FileId(4), 800)]),
            segments: BTreeMap::from([((StoreId(1), 2), segment)]),
        }
    }

    #[test]
    fn a_listing_is_decoded_whatever_follows_it() {
        let mut bytes = encode(9, &listing());
        assert_eq!(bytes.len(), listing().file_bytes());
        bytes.extend([0xAB; 24]);
        let expected = Decoded::Valid {
            generation: 9,
            listing: listing(),
        };
        assert_eq!(decode(&bytes), Some(expected));
    }

    #[test]
    fn every_truncation_and_every_flipped_bit_is_detected() {
        let bytes = encode(9, &listing());
        for bit in 0..bytes.len() * 8 {
            assert_eq!(decode(&bytes[..bit / 8]), None, "length {}", bit / 8);
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped), None, "bit {bit}");
        }
    }
}
