//! The answer to a forwarded batch: a list of 32-bit positions of its messages.
//!
//! A plain position is that of a rejected message.

use bytes::Bytes;

/// Marks a second entry for a rejected message, if no rule of its queue is the cause.
pub(crate) const LOST: u32 = 1 << 31;
/// Marks a message of which a target queue no longer exists.
pub(crate) const QUEUE_DELETED: u32 = 1 << 30;
/// An entry without a position. The batch was applied without a metadata lease, so a queue that
/// accepted its messages may have been deleted before.
pub(crate) const UNLEASED: u32 = 1 << 29;

pub(crate) fn encode(answer: &[u32]) -> Bytes {
    Bytes::from_iter(answer.iter().flat_map(|entry| entry.to_le_bytes()))
}

pub(crate) fn decode(bytes: &[u8]) -> Vec<u32> {
    let (entries, _) = bytes.as_chunks();
    entries.iter().copied().map(u32::from_le_bytes).collect()
}
