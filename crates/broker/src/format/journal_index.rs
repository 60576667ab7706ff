//! What each journal file in use holds: which queues have commands in it, and how far each
//! stream's log goes in it. Kept from the time a batch is applied until its file is recycled.

use std::collections::BTreeMap;

use broker_core::metadata::QueueId;
use parking_lot::Mutex;
use rustc_hash::FxHashSet;
use storage::{FileId, Position, StoreId, StreamId};

use super::ids::{METADATA_STORE, stream_of_control};

#[derive(Debug, Default)]
pub(crate) struct Files {
    /// Bounded by the journal's number of files.
    notes: Mutex<BTreeMap<FileId, Notes>>,
    /// The file that is being flushed: it was asked about last.
    flushing: Mutex<FlushedUpTo>,
}

/// How far the logs go in the files that are flushed or being flushed.
#[derive(Debug, Default)]
struct FlushedUpTo {
    indexes: BTreeMap<StreamId, u64>,
}

#[derive(Debug, Default)]
struct Notes {
    stores: FxHashSet<u64>,
    /// First and last index of each stream in the file.
    indexes: BTreeMap<StreamId, (u64, u64)>,
}

impl Files {
    /// A batch at this place has commands for the queue.
    pub(crate) fn note(&self, at: Option<Position>, stream: StreamId, index: u64, queue: QueueId) {
        self.note_store(at, stream, index, StoreId(queue.0));
    }

    pub(crate) fn note_store(
        &self,
        at: Option<Position>,
        stream: StreamId,
        index: u64,
        store: StoreId,
    ) {
        let Some(at) = at else { return };
        let mut notes = self.notes.lock();
        let notes = notes.entry(at.file).or_default();
        notes.stores.insert(store.0);
        let (first, last) = notes.indexes.entry(stream).or_insert((index, index));
        *first = (*first).min(index);
        *last = (*last).max(index);
    }

    /// The log of a replicated stream ends with this index. What files hold beyond it is void: the same indexes will
    /// be given to entries in later files, which a flush of these must not vouch for.
    pub(crate) fn truncate(&self, stream: StreamId, last_index: u64) {
        for notes in self.notes.lock().values_mut() {
            if let Some((_, last)) = notes.indexes.get_mut(&stream) {
                *last = last_index.min(*last);
            }
        }
    }

    /// Of the queues with commands in the file, the one that was declared last.
    pub(crate) fn newest_queue(&self, file: FileId) -> Option<QueueId> {
        let notes = self.notes.lock();
        let stores = notes.get(&file)?.stores.iter().copied().map(StoreId);
        let queues =
            stores.filter(|store| *store != METADATA_STORE && stream_of_control(*store).is_none());
        queues.map(|store| QueueId(store.0)).max()
    }

    /// The file is being flushed: the stores with commands in it, by their numbers.
    pub(crate) fn flushing(&self, file: FileId) -> Vec<StoreId> {
        let notes = self.notes.lock();
        let Some(notes) = notes.get(&file) else {
            return Vec::new();
        };
        let mut flushing = self.flushing.lock();
        for (stream, (_, last)) in &notes.indexes {
            let flushed = flushing.indexes.entry(*stream).or_default();
            *flushed = (*flushed).max(*last);
        }
        let mut stores = Vec::from_iter(notes.stores.iter().copied().map(StoreId));
        stores.sort_unstable_by_key(|store| store.0);
        stores
    }

    /// The last index of the stream in the files flushed so far, the current one included.
    pub(crate) fn flushed(&self, stream: StreamId) -> u64 {
        self.flushing
            .lock()
            .indexes
            .get(&stream)
            .copied()
            .unwrap_or(0)
    }

    /// First and last index of a stream in the file.
    pub(crate) fn indexes(&self, file: FileId, stream: StreamId) -> Option<(u64, u64)> {
        self.notes.lock().get(&file)?.indexes.get(&stream).copied()
    }

    /// Whether no journal file holds a record that a queue or the metadata depends on.
    pub(crate) fn is_empty(&self) -> bool {
        self.notes.lock().is_empty()
    }

    pub(crate) fn forget(&self, file: FileId) {
        self.notes.lock().remove(&file);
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
        let (files, stream) = (Files::default(), StreamId(2));
        files.note(in_file(1), stream, 100, QueueId(7));
        files.truncate(stream, 89);
        files.note(in_file(2), stream, 95, QueueId(7));
        for (file, flushed) in [(1, 89), (2, 95)] {
            files.flushing(FileId(file));
            assert_eq!(files.flushed(stream), flushed);
        }
    }

    #[test]
    fn stores_of_metadata_and_groups_are_no_queues() {
        let (files, stream) = (Files::default(), StreamId(2));
        for store in [
            METADATA_STORE,
            StoreId(7),
            crate::format::ids::control_store(stream),
            StoreId(3),
        ] {
            files.note_store(in_file(1), stream, 1, store);
        }
        assert_eq!(files.newest_queue(FileId(1)), Some(QueueId(7)));
    }

    #[test]
    fn a_file_knows_its_stores_and_how_far_each_stream_goes() {
        let files = Files::default();
        let at = in_file(3);
        files.note(at, StreamId(1), 5, QueueId(10));
        files.note(at, StreamId(1), 8, QueueId(11));
        files.note(at, StreamId(2), 6, QueueId(10));
        files.note(None, StreamId(1), 9, QueueId(12));
        assert_eq!(files.flushing(FileId(3)), [StoreId(10), StoreId(11)]);
        assert_eq!(files.flushed(StreamId(1)), 8);
        assert_eq!(files.indexes(FileId(3), StreamId(1)), Some((5, 8)));
        files.forget(FileId(3));
        assert!(files.flushing(FileId(3)).is_empty());
        assert_eq!(files.flushed(StreamId(1)), 8);
    }
}
