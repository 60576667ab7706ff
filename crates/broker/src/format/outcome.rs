//! The answer to a forwarded batch: a list of 32-bit positions of its messages.
//!
//! A plain position is that of a rejected message.

use broker_core::metadata::QueueId;
use bytes::Bytes;

/// Marks a second entry for a rejected message, if no rule of its queue is the cause.
pub(crate) const LOST: u32 = 1 << 31;
/// Marks a message of which a target queue no longer exists.
pub(crate) const QUEUE_DELETED: u32 = 1 << 30;
/// An entry without a position. The batch was applied without a metadata lease, so a queue that
/// accepted its messages may have been deleted before.
pub(crate) const UNLEASED: u32 = 1 << 29;

/// Announces three further entries: the position of a message, and the halves of the id of a target that a
/// conversion has replaced. Only the home of a classic queue answers so (`engine::conversion::moved`).
const MOVED: u32 = 1 << 28;

/// Returns the entries which say that the message at `position` is not stored in `source`.
pub(crate) fn moved_entries(position: u32, source: QueueId) -> [u32; 4] {
    [MOVED, position, source.0 as u32, (source.0 >> 32) as u32]
}

/// Splits an answer into its ordinary entries, and the sorted arguments of its [`moved_entries`].
pub(crate) fn split_moved(mut answer: &[u32]) -> (Vec<u32>, Vec<(u32, QueueId)>) {
    let (mut others, mut moved) = (Vec::new(), Vec::new());
    loop {
        answer = match answer {
            [MOVED, position, low, high, rest @ ..] => {
                let source = QueueId((u64::from(*high) << 32) | u64::from(*low));
                moved.push((*position, source));
                rest
            }
            [entry, rest @ ..] => {
                others.push(*entry);
                rest
            }
            [] => break,
        };
    }
    moved.sort_unstable();
    (others, moved)
}

pub(crate) fn encode(answer: &[u32]) -> Bytes {
    Bytes::from_iter(answer.iter().flat_map(|entry| entry.to_le_bytes()))
}

pub(crate) fn decode(bytes: &[u8]) -> Vec<u32> {
    let (entries, _) = bytes.as_chunks();
    entries.iter().copied().map(u32::from_le_bytes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_replaced_queue_is_never_read_as_a_mark() {
        let (odd, plain) = (QueueId((7 << 32) | u64::from(MOVED)), QueueId(5));
        let mut answer = vec![UNLEASED];
        answer.extend(moved_entries(3, odd));
        answer.push(2 | LOST);
        answer.extend(moved_entries(0, plain));
        let expected = (vec![UNLEASED, 2 | LOST], vec![(0, plain), (3, odd)]);
        assert_eq!(split_moved(&answer), expected);
    }
}
