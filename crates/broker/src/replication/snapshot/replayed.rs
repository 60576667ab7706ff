//! The committed batches that a start has found in the journal, until they are applied.
//!
//! A member that needs a snapshot never applies them, but takes the bodies of messages from them.
//! They share their bytes with the Raft log.

use std::collections::{BTreeMap, HashMap};

use broker_core::queue::EntryId;
use bytes::Bytes;
use parking_lot::Mutex;
use storage::LogStreamId;

use crate::format::batch::{BatchCommand, BatchCommands};
use crate::format::ids::{index_of, ordinal};

#[derive(Default)]
pub(super) struct ReplayedBatches(Mutex<HashMap<LogStreamId, BTreeMap<u64, Batch>>>);

struct Batch {
    payload: Bytes,
    /// The offset and length of each message, once one of them was needed.
    blobs: Option<Vec<(u32, u32)>>,
}

impl ReplayedBatches {
    /// Adds a log entry, which replaces that entry and all later ones.
    pub(super) fn put(&self, stream: LogStreamId, index: u64, payload: Bytes) {
        self.truncate(stream, index.saturating_sub(1));
        let batch = Batch {
            payload,
            blobs: None,
        };
        self.0
            .lock()
            .entry(stream)
            .or_default()
            .insert(index, batch);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().values().all(BTreeMap::is_empty)
    }

    /// Drops the entries after `last_index`.
    pub(super) fn truncate(&self, stream: LogStreamId, last_index: u64) {
        if let Some(batches) = self.0.lock().get_mut(&stream) {
            while let Some(last) = batches.last_entry().filter(|last| *last.key() > last_index) {
                last.remove();
            }
        }
    }

    /// Drops the entries up to `applied_index`.
    pub(super) fn release(&self, stream: LogStreamId, applied_index: u64) {
        if let Some(batches) = self.0.lock().get_mut(&stream) {
            while let Some(first) = batches
                .first_entry()
                .filter(|first| *first.key() <= applied_index)
            {
                first.remove();
            }
        }
    }

    /// Drops the entries from which no message was read. The others stay until they are released,
    /// because the sender of a snapshot has been told that this member needs no body for them.
    pub(super) fn drop_unread(&self, stream: LogStreamId) {
        if let Some(batches) = self.0.lock().get_mut(&stream) {
            batches.retain(|_, batch| batch.blobs.is_some());
        }
    }

    pub(super) fn blob(&self, stream: LogStreamId, id: EntryId) -> Option<Bytes> {
        let mut streams = self.0.lock();
        let Batch { payload, blobs } = streams.get_mut(&stream)?.get_mut(&index_of(id))?;
        let blobs = blobs.get_or_insert_with(|| {
            let commands = BatchCommands::of(payload).into_iter().flatten();
            let blobs = commands
                .map_while(Result::ok)
                .filter_map(|command| match command {
                    BatchCommand::Publish {
                        blob_at, blob_len, ..
                    } => Some((blob_at, blob_len)),
                    _ => None,
                });
            blobs.collect()
        });
        let (at, len) = *blobs.get(ordinal(id))?;
        Some(payload.slice(at as usize..at as usize + len as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::{BATCH_VERSION, EntryMeta, NewMessage, put_publish};
    use crate::format::ids::entry_id;

    #[test]
    fn a_message_that_a_snapshot_may_refer_to_stays_until_its_entry_is_applied() {
        let (batches, stream) = (ReplayedBatches::default(), LogStreamId(2));
        let mut payload = vec![BATCH_VERSION];
        put_publish(
            &mut payload,
            &EntryMeta::default(),
            [7].into_iter(),
            &NewMessage::EMPTY,
        );
        batches.put(stream, 5, payload.clone().into());
        batches.put(stream, 6, payload.into());
        let has = |index| batches.blob(stream, entry_id(index, 0)).is_some();
        assert!(has(5));

        batches.release(stream, 4);
        batches.drop_unread(stream);
        assert_eq!((has(5), has(6)), (true, false));
        batches.release(stream, 5);
        assert!(!has(5));
    }
}
