//! The arithmetic of ids: of queue entries, journal streams and stores.

use broker_core::queue::EntryId;
use storage::{StoreId, StreamId};

/// Bits of an entry id that number the publishes of one batch: four million, more than fit into
/// the staged bytes of a node.
const ORDINAL_BITS: u32 = 22;

/// The highest entry id that another node may name. Adding to it cannot overflow.
pub(crate) const ENTRY_ID_MAX: u64 = u64::MAX - (1 << ORDINAL_BITS);

/// The id of the `ordinal`-th publish of a log entry: increasing along the log, the same on every
/// member and after every restart.
pub(crate) fn entry_id(index: u64, ordinal: usize) -> EntryId {
    EntryId(index << ORDINAL_BITS | ordinal as u64)
}

/// First id that entries after the log entry `index` can have.
pub(crate) fn first_id_after(index: u64) -> u64 {
    // The index of a delivery watermark may come from another node.
    index.saturating_add(1).saturating_mul(1 << ORDINAL_BITS)
}

/// The log entry that an id comes from.
pub(crate) fn index_of(id: EntryId) -> u64 {
    id.0 >> ORDINAL_BITS
}

pub(crate) fn ordinal(id: EntryId) -> usize {
    (id.0 & ((1 << ORDINAL_BITS) - 1)) as usize
}

/// Stream of the metadata group.
pub(crate) const METADATA_STREAM: StreamId = StreamId(0);

/// The journal stream of a group.
pub(crate) fn stream_of(group: u32) -> StreamId {
    StreamId(group + 1)
}

/// The group whose stream this is.
pub(crate) fn group_of(stream: StreamId) -> Option<u32> {
    stream.0.checked_sub(1)
}

/// The store of the metadata; queue ids never get there.
pub(crate) const METADATA_STORE: StoreId = StoreId(u64::MAX);

/// Store of a group's own state.
pub(crate) fn control_store(stream: StreamId) -> StoreId {
    StoreId(u64::MAX - 1 - u64::from(stream.0))
}

/// The group whose state the store holds.
pub(crate) fn stream_of_control(store: StoreId) -> Option<StreamId> {
    let stream = (u64::MAX - 1).checked_sub(store.0)?;
    let stream = u32::try_from(stream).ok()?;
    (stream < 1 << 30).then_some(StreamId(stream))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_ids_increase_along_the_log() {
        let ids = [
            entry_id(1, 0),
            entry_id(1, 1),
            entry_id(2, 0),
            entry_id(3, 4_000_000),
        ];
        assert!(ids.windows(2).all(|pair| pair[0] < pair[1]));
        assert!(entry_id(3, 4_000_000).0 < first_id_after(3));
        assert_eq!(ordinal(entry_id(3, 77)), 77);
    }

    #[test]
    fn a_watermark_beyond_all_ids_covers_them_all() {
        for index in [1 << 42, u64::MAX] {
            assert_eq!(first_id_after(index), u64::MAX);
        }
    }
}
