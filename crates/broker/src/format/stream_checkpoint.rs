//! The checkpoint of a stream: the byte 0x81, which is the version, and then a [`StreamState`] in
//! postcard encoding. The checkpoint of a queue starts with a byte below 0x80.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::format::stream_block::OFFSET_BITS;

const VERSION: u8 = 0x81;

/// The state of a stream, apart from its messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StreamState {
    /// The last log entry with a command for the stream that this state includes.
    pub(crate) applied_index: u64,
    /// The offset of the oldest retained message.
    pub(crate) first_offset: u64,
    /// The offset of the next message.
    pub(crate) next_offset: u64,
    /// When the oldest retained message arrived. It is only shown, and replicas may differ in it.
    pub(crate) first_arrived_ms: u64,
    /// When the newest message arrived. No later message gets an earlier time.
    pub(crate) last_arrived_ms: u64,
    pub(crate) named_offsets: BTreeMap<String, u64>,
}

impl StreamState {
    /// Returns the state of a stream to which nothing has been applied.
    pub(crate) fn new(initial_offset: u64) -> Self {
        Self {
            first_offset: initial_offset,
            next_offset: initial_offset,
            ..Self::default()
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = vec![VERSION];
        postcard::to_extend(self, &mut bytes)
            .expect("numbers and a map of strings can always be encoded");
        bytes.into()
    }

    /// Parses a checkpoint. Returns `None` if it is damaged, or is not that of a stream.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let state: Self = postcard::from_bytes(bytes.strip_prefix(&[VERSION])?).ok()?;
        let is_valid =
            state.first_offset <= state.next_offset && state.next_offset >> OFFSET_BITS == 0;
        is_valid.then_some(state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::checkpoint::QueueCheckpoint;

    #[test]
    fn the_format_does_not_change_and_differs_from_that_of_queues() {
        let state = StreamState {
            applied_index: 1,
            first_offset: 2,
            next_offset: 3,
            first_arrived_ms: 4,
            last_arrived_ms: 5,
            named_offsets: BTreeMap::from([("a".to_owned(), 6)]),
        };
        let bytes = b"\x81\x01\x02\x03\x04\x05\x01\x01a\x06";
        assert_eq!(state.encode(), bytes[..]);
        assert_eq!(StreamState::decode(bytes), Some(state));
        assert_eq!(StreamState::decode(&bytes[..9]), None);
        assert_eq!(QueueCheckpoint::read(bytes), None);
    }
}
