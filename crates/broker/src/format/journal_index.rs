//! Tracks the contents of each journal file in use: the stores that have commands in it, and the
//! range of log indexes of each stream.
//!
//! A file's summary is kept from the time a batch in it is applied until the file is recycled. The
//! flush uses it to decide which queues to copy and checkpoint.

use std::collections::BTreeMap;

use broker_core::metadata::QueueId;
use parking_lot::Mutex;
use rustc_hash::FxHashSet;
use storage::{FileId, LogStreamId, Position, StoreId};

use super::ids::{METADATA_STORE, stream_of_control};

#[derive(Debug, Default)]
pub(crate) struct JournalIndex {
    /// Bounded by the number of journal files.
    summaries: Mutex<BTreeMap<FileId, FileSummary>>,
    /// Includes the file that is being flushed, which is the last one passed to `begin_flush`.
    flushed_up_to: Mutex<FlushedUpTo>,
}

/// The last index of each stream in the files that are flushed or being flushed.
#[derive(Debug, Default)]
struct FlushedUpTo {
    indexes: BTreeMap<LogStreamId, u64>,
}

#[derive(Debug, Default)]
struct FileSummary {
    stores: FxHashSet<u64>,
    /// The first and last index of each stream in the file.
    indexes: BTreeMap<LogStreamId, (u64, u64)>,
}

impl JournalIndex {
    /// Records that the batch at this position has commands for the queue.
    pub(crate) fn record(
        &self,
        at: Option<Position>,
        stream: LogStreamId,
        index: u64,
        queue: QueueId,
    ) {
        self.record_store(at, stream, index, StoreId(queue.0));
    }

    pub(crate) fn record_store(
        &self,
        at: Option<Position>,
        stream: LogStreamId,
        index: u64,
        store: StoreId,
    ) {
        let Some(at) = at else { return };
        let mut notes = self.summaries.lock();
        let notes = notes.entry(at.file).or_default();
        notes.stores.insert(store.0);
        let (first, last) = notes.indexes.entry(stream).or_insert((index, index));
        *first = (*first).min(index);
        *last = (*last).max(index);
    }

    /// Records that a replicated log was truncated after `last_index`. The later indexes will be
    /// reused for entries in later files, so a flush of the existing files must not claim to cover
    /// them.
    pub(crate) fn truncate(&self, stream: LogStreamId, last_index: u64) {
        for notes in self.summaries.lock().values_mut() {
            if let Some((_, last)) = notes.indexes.get_mut(&stream) {
                *last = last_index.min(*last);
            }
        }
    }

    /// Returns the most recently declared queue that has commands in the file.
    pub(crate) fn newest_queue(&self, file: FileId) -> Option<QueueId> {
        let notes = self.summaries.lock();
        let stores = notes.get(&file)?.stores.iter().copied().map(StoreId);
        let queues =
            stores.filter(|store| *store != METADATA_STORE && stream_of_control(*store).is_none());
        queues.map(|store| QueueId(store.0)).max()
    }

    /// Records that the file is being flushed. Returns the stores with commands in it, sorted by
    /// id.
    pub(crate) fn begin_flush(&self, file: FileId) -> Vec<StoreId> {
        let notes = self.summaries.lock();
        let Some(notes) = notes.get(&file) else {
            return Vec::new();
        };
        let mut flushing = self.flushed_up_to.lock();
        for (stream, (_, last)) in &notes.indexes {
            let flushed = flushing.indexes.entry(*stream).or_default();
            *flushed = (*flushed).max(*last);
        }
        let mut stores = Vec::from_iter(notes.stores.iter().copied().map(StoreId));
        stores.sort_unstable_by_key(|store| store.0);
        stores
    }

    /// Returns the stream's last index in the files flushed so far, including the current one.
    pub(crate) fn flushed_index(&self, stream: LogStreamId) -> u64 {
        self.flushed_up_to
            .lock()
            .indexes
            .get(&stream)
            .copied()
            .unwrap_or(0)
    }

    /// Returns the first and last index of a stream in the file.
    pub(crate) fn index_range(&self, file: FileId, stream: LogStreamId) -> Option<(u64, u64)> {
        self.summaries
            .lock()
            .get(&file)?
            .indexes
            .get(&stream)
            .copied()
    }

    /// Returns whether no journal file holds a record that a queue or the metadata depends on.
    pub(crate) fn is_empty(&self) -> bool {
        self.summaries.lock().is_empty()
    }

    pub(crate) fn remove(&self, file: FileId) {
        self.summaries.lock().remove(&file);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_file(file: u64) -> Option<Position> {
        Some(Position {
            file: FileId(file),
            offset: 0,
            len: 1,
        })
    }

    #[test]
    fn a_file_does_not_stand_for_entries_that_were_replaced_by_those_of_a_later_one() {
        let (files, stream) = (JournalIndex::default(), LogStreamId(2));
        files.record(in_file(1), stream, 100, QueueId(7));
        files.truncate(stream, 89);
        files.record(in_file(2), stream, 95, QueueId(7));
        for (file, flushed) in [(1, 89), (2, 95)] {
            files.begin_flush(FileId(file));
            assert_eq!(files.flushed_index(stream), flushed);
        }
    }

    #[test]
    fn stores_of_metadata_and_groups_are_no_queues() {
        let (files, stream) = (JournalIndex::default(), LogStreamId(2));
        for store in [
            METADATA_STORE,
            StoreId(7),
            crate::format::ids::control_store(stream),
            StoreId(3),
        ] {
            files.record_store(in_file(1), stream, 1, store);
        }
        assert_eq!(files.newest_queue(FileId(1)), Some(QueueId(7)));
    }

    #[test]
    fn a_file_knows_its_stores_and_how_far_each_stream_goes() {
        let files = JournalIndex::default();
        let at = in_file(3);
        files.record(at, LogStreamId(1), 5, QueueId(10));
        files.record(at, LogStreamId(1), 8, QueueId(11));
        files.record(at, LogStreamId(2), 6, QueueId(10));
        files.record(None, LogStreamId(1), 9, QueueId(12));
        assert_eq!(files.begin_flush(FileId(3)), [StoreId(10), StoreId(11)]);
        assert_eq!(files.flushed_index(LogStreamId(1)), 8);
        assert_eq!(files.index_range(FileId(3), LogStreamId(1)), Some((5, 8)));
        files.remove(FileId(3));
        assert!(files.begin_flush(FileId(3)).is_empty());
        assert_eq!(files.flushed_index(LogStreamId(1)), 8);
    }
}
