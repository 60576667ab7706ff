//! Blocks: consecutive messages of a stream, in memory and in their stored form.
//!
//! A stored block is one item of a segment file. Other nodes receive blocks in the same form.
//!
//! ```text
//! block = 0x81 · first offset u64 · count u32 · (length u32 · arrived u64) * count · blob * count
//! ```
//!
//! The first byte is the version. No blob starts with it, so an item shows what it is.

use std::any::Any;

use broker_core::Timestamp;
use bytes::{Buf, BufMut, Bytes};

use crate::format::batch::Blob;

const VERSION: u8 = 0x81;
const HEADER_BYTES: usize = 13;

/// The bytes that a block needs for each message beside its blob.
pub(crate) const MESSAGE_OVERHEAD_BYTES: usize = 12;

/// A block ends with the message that brings it to this size. The size bounds the read for a seek
/// and the memory of a consumer, and the index has one entry for each block.
pub(crate) const BLOCK_BYTES_MAX: usize = 256 << 10;

/// Offsets have this many bits, which last for nine years at a million messages a second.
pub(crate) const OFFSET_BITS: u32 = 48;

/// The position of one message in the buffer of a block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockEntry {
    pub(crate) at: u32,
    pub(crate) len: u32,
    pub(crate) arrived: Timestamp,
}

/// Copies messages from `buffer` to a new one, and points their entries to the copies.
pub(crate) fn copy_messages(buffer: &[u8], entries: &mut [BlockEntry]) -> Bytes {
    let mut copy = Vec::with_capacity(entries.iter().map(|entry| entry.len as usize).sum());
    for entry in entries {
        let message = &buffer[entry.at as usize..][..entry.len as usize];
        entry.at = copy.len() as u32;
        copy.extend_from_slice(message);
    }
    copy.into()
}

/// Consecutive messages in one buffer: a batch, a copy of its messages, or a stored block.
#[derive(Debug)]
pub(crate) struct StreamBlock {
    first: u64,
    buffer: Bytes,
    entries: Vec<BlockEntry>,
    _charge: Option<Box<dyn Any + Send + Sync>>,
}

/// One message of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BlockMessage<'a> {
    pub(crate) offset: u64,
    pub(crate) arrived: Timestamp,
    pub(crate) blob: &'a [u8],
}

impl<'a> BlockMessage<'a> {
    pub(crate) fn parse(&self) -> Option<Blob<'a>> {
        Blob::parse(self.blob)
    }

    /// Returns the size of the message in a stored block.
    pub(crate) fn stored_bytes(&self) -> usize {
        MESSAGE_OVERHEAD_BYTES + self.blob.len()
    }
}

impl StreamBlock {
    pub(crate) fn new(first: u64, buffer: Bytes, entries: Vec<BlockEntry>) -> Self {
        Self {
            first,
            buffer,
            entries,
            _charge: None,
        }
    }

    /// Keeps the charge for the block's memory until the block is dropped.
    pub(crate) fn keep_charge(&mut self, charge: impl Any + Send + Sync) {
        self._charge = Some(Box::new(charge));
    }

    /// Parses a stored block. Returns `None` if the bytes are not one.
    pub(crate) fn decode(buffer: Bytes) -> Option<Self> {
        let mut fields = buffer.strip_prefix(&[VERSION])?;
        let first = fields.try_get_u64_le().ok()?;
        let count = fields.try_get_u32_le().ok()? as usize;
        let table = fields.get(..count.checked_mul(MESSAGE_OVERHEAD_BYTES)?)?;
        let mut at = u32::try_from(HEADER_BYTES + table.len()).ok()?;
        let mut entries = Vec::with_capacity(count);
        for row in table.as_chunks::<MESSAGE_OVERHEAD_BYTES>().0 {
            let mut row = row.as_slice();
            let (len, arrived) = (row.get_u32_le(), Timestamp(row.get_u64_le()));
            entries.push(BlockEntry { at, len, arrived });
            at = at.checked_add(len)?;
        }
        let is_valid = count > 0 && at as usize == buffer.len() && first >> OFFSET_BITS == 0;
        is_valid.then(|| Self::new(first, buffer, entries))
    }

    /// Returns the offset after the last message.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    pub(crate) fn contains(&self, offset: u64) -> bool {
        (self.first..self.end()).contains(&offset)
    }

    pub(crate) fn buffer(&self) -> &Bytes {
        &self.buffer
    }

    /// Returns when the last message arrived.
    pub(crate) fn newest(&self) -> Timestamp {
        let last = self.entries.last();
        last.map_or(Timestamp(0), |entry| entry.arrived)
    }

    /// Returns the size of the messages in stored blocks.
    pub(crate) fn stored_bytes(&self) -> u64 {
        let messages = self.messages_from(0);
        messages.map(|own| own.stored_bytes() as u64).sum()
    }

    /// Returns the messages with this offset or a higher one.
    pub(crate) fn messages_from(&self, offset: u64) -> impl Iterator<Item = BlockMessage<'_>> {
        let start = offset.clamp(self.first, self.end());
        let entries = &self.entries[(start - self.first) as usize..];
        entries.iter().zip(start..).map(|(entry, offset)| {
            let range = entry.at as usize..entry.at as usize + entry.len as usize;
            BlockMessage {
                offset,
                arrived: entry.arrived,
                blob: self.buffer.get(range).unwrap_or_default(),
            }
        })
    }
}

/// A block in its stored form, without a copy of its messages.
pub(crate) struct EncodedBlock<'a> {
    pub(crate) first: u64,
    pub(crate) newest: Timestamp,
    head: Vec<u8>,
    blobs: Vec<&'a [u8]>,
}

impl<'a> EncodedBlock<'a> {
    /// Takes consecutive messages until they reach `bytes_max`. Returns `None` if there are none.
    pub(crate) fn take(
        messages: &mut std::iter::Peekable<impl Iterator<Item = BlockMessage<'a>>>,
        bytes_max: usize,
    ) -> Option<Self> {
        let mut block = Self {
            first: messages.peek()?.offset,
            newest: Timestamp(0),
            head: vec![0; HEADER_BYTES],
            blobs: Vec::new(),
        };
        let mut bytes = 0;
        while let Some(message) = messages.next_if(|next| next.offset == block.end()) {
            block.head.put_u32_le(message.blob.len() as u32);
            block.head.put_u64_le(message.arrived.0);
            block.blobs.push(message.blob);
            block.newest = message.arrived;
            bytes += message.stored_bytes();
            if bytes >= bytes_max {
                break;
            }
        }
        let mut header = &mut block.head[..HEADER_BYTES];
        header.put_u8(VERSION);
        header.put_u64_le(block.first);
        header.put_u32_le(block.blobs.len() as u32);
        Some(block)
    }

    /// Returns the offset after the last message.
    pub(crate) fn end(&self) -> u64 {
        self.first + self.blobs.len() as u64
    }

    /// Returns the bytes of the block, in parts.
    pub(crate) fn parts(&self) -> Vec<&[u8]> {
        let blobs = self.blobs.iter().copied();
        std::iter::once(&self.head[..]).chain(blobs).collect()
    }

    /// Returns the attributes of the block's item.
    pub(crate) fn attributes(&self) -> u64 {
        (self.blobs.len() as u64) << TIME_BITS | self.newest.0.min(TIME_MASK)
    }
}

/// The low bits of an item's attributes hold the arrival time of the block's last message, and the
/// others the number of messages. The item's id is the first offset. The footer of a segment file
/// is therefore its sparse offset index and its sparse time index.
const TIME_BITS: u32 = 44;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;

/// Returns the number of messages and the last arrival time in the attributes of a block.
pub(crate) fn unpack_attributes(attributes: u64) -> (u32, Timestamp) {
    let count = (attributes >> TIME_BITS) as u32;
    (count, Timestamp(attributes & TIME_MASK))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(offset: u64, blob: &[u8]) -> BlockMessage<'_> {
        BlockMessage {
            offset,
            arrived: Timestamp(offset * 10),
            blob,
        }
    }

    #[test]
    fn a_block_ends_at_its_size_or_at_a_gap() {
        let all = [5, 6, 7, 9].map(|offset| message(offset, b"12345678"));
        let mut messages = all.into_iter().peekable();
        let blocks = std::iter::from_fn(|| EncodedBlock::take(&mut messages, 40));
        let ranges = Vec::from_iter(blocks.map(|block| block.first..block.end()));
        assert_eq!(ranges, [5..7, 7..8, 9..10]);
    }

    #[test]
    fn the_stored_form_does_not_change_and_a_damaged_one_is_refused() {
        let all = [message(1, b"ab"), message(2, b"c")];
        let encoded = EncodedBlock::take(&mut all.into_iter().peekable(), 100).unwrap();
        assert_eq!(unpack_attributes(encoded.attributes()), (2, Timestamp(20)));
        let bytes = encoded.parts().concat();
        let expected = b"\x81\x01\0\0\0\0\0\0\0\x02\0\0\0\
            \x02\0\0\0\x0a\0\0\0\0\0\0\0\x01\0\0\0\x14\0\0\0\0\0\0\0abc";
        assert_eq!(bytes, expected);

        let block = StreamBlock::decode(bytes.clone().into()).unwrap();
        assert_eq!(Vec::from_iter(block.messages_from(0)), all);
        assert_eq!(Vec::from_iter(block.messages_from(2)), all[1..]);
        assert_eq!(block.messages_from(u64::MAX).count(), 0);
        for len in 0..bytes.len() {
            assert!(StreamBlock::decode(bytes[..len].to_vec().into()).is_none());
        }
    }

    #[test]
    fn a_copy_has_the_messages_and_nothing_else() {
        let mut entries = [(2, 2), (6, 1)].map(|(at, len)| BlockEntry {
            at,
            len,
            arrived: Timestamp(0),
        });
        let copy = copy_messages(b"..ab..c.", &mut entries);
        assert_eq!(copy, b"abc"[..]);
        let block = StreamBlock::new(0, copy, entries.to_vec());
        let blobs = Vec::from_iter(block.messages_from(0).map(|message| message.blob));
        assert_eq!(blobs, [&b"ab"[..], &b"c"[..]]);
    }
}
