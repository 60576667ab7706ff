//! Computes the ids of queue entries, journal streams and stores.

use broker_core::metadata::GroupId;
use broker_core::queue::EntryId;
use storage::{LogStreamId, StoreId};

/// The low bits of an entry id, which number the publishes of one batch. They allow four million,
/// which is more than fit into a node's staged bytes.
const ORDINAL_BITS: u32 = 22;

/// The highest entry id that another node may name. Adding to it cannot overflow.
pub(crate) const ENTRY_ID_MAX: u64 = u64::MAX - (1 << ORDINAL_BITS);

/// Returns the id of the `ordinal`-th publish in a log entry. Ids increase along the log, and are
/// the same on every member and after every restart.
pub(crate) fn entry_id(index: u64, ordinal: usize) -> EntryId {
    EntryId(index << ORDINAL_BITS | ordinal as u64)
}

/// Returns the lowest id that a message after the log entry `index` can have.
pub(crate) fn first_id_after(index: u64) -> u64 {
    // The index of a delivery watermark may come from another node.
    index.saturating_add(1).saturating_mul(1 << ORDINAL_BITS)
}

/// Returns the index of the log entry that contains the message.
pub(crate) fn index_of(id: EntryId) -> u64 {
    id.0 >> ORDINAL_BITS
}

pub(crate) fn ordinal(id: EntryId) -> usize {
    (id.0 & ((1 << ORDINAL_BITS) - 1)) as usize
}

/// The journal stream of the metadata group.
pub(crate) const METADATA_STREAM: LogStreamId = LogStreamId(0);

/// Returns the journal stream of a group.
pub(crate) fn stream_of(group: GroupId) -> LogStreamId {
    LogStreamId(group.0 + 1)
}

/// Returns the group that writes this stream, or `None` for the metadata stream.
pub(crate) fn group_of(stream: LogStreamId) -> Option<GroupId> {
    stream.0.checked_sub(1).map(GroupId)
}

/// The store of the metadata. Queue ids never reach this value.
pub(crate) const METADATA_STORE: StoreId = StoreId(u64::MAX);

/// Returns the store for a replica group's own state.
pub(crate) fn control_store(stream: LogStreamId) -> StoreId {
    StoreId(u64::MAX - 1 - u64::from(stream.0))
}

/// The inverse of `control_store`. Returns `None` for other stores.
pub(crate) fn stream_of_control(store: StoreId) -> Option<LogStreamId> {
    let stream = (u64::MAX - 1).checked_sub(store.0)?;
    let stream = u32::try_from(stream).ok()?;
    (stream < 1 << 30).then_some(LogStreamId(stream))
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
