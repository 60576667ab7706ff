//! Copies some stores and one stream of a damaged data directory into a new one.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::check::{ScannedData, check};
use crate::damage::Damage;
use crate::data_dir::{JOURNAL, SEGMENTS};
use crate::error::{AppendError, Poisoned, Result, StorageError};
use crate::journal::Journal;
use crate::location::{FileId, LogStreamId, StoreId};
use crate::options::{Options, RECORD_BYTES_MAX};
use crate::owner::{FlushSink, Flushed};
use crate::segment::{self, Item};
use crate::storage::Storage;
use crate::{AppendixUpdate, checkpoint, manifest};

const CAPACITY_POLL: Duration = Duration::from_millis(1);

/// The names in a data directory that hold the storage's durable data.
pub const DURABLE_ENTRIES: [&str; 5] = [
    JOURNAL,
    SEGMENTS,
    checkpoint::NAME,
    manifest::NAMES[0],
    manifest::NAMES[1],
];

/// What [`extract`] copies.
#[derive(Debug, Clone)]
pub struct Selection {
    /// The stores whose checkpoints and items are copied.
    pub stores: BTreeSet<StoreId>,
    /// The stream whose records are copied. The stores must belong to it.
    pub stream: LogStreamId,
    /// Returns the index of the record that an item came from, which must not be used again.
    pub index_of_item: fn(u64) -> u64,
}

/// Copies everything readable that is selected from `from`, which is not changed, into the empty
/// directory `to`. Returns the damage that may have held a part of the selection.
///
/// # Errors
/// `from` is in use or cannot be listed, or `to` cannot be written.
pub fn extract(from: &Path, to: &Path, selection: &Selection) -> Result<Vec<Damage>> {
    let options = Options {
        // Small files fit any configured cap one at a time. Nothing flushes them here.
        journal_file_bytes: 1 << 20,
        journal_bytes_max: 1 << 40,
        record_bytes_max: RECORD_BYTES_MAX,
        ..Options::default()
    };
    let (storage, recovery) = Storage::open(to, options)?;
    let replayed = recovery.replay::<StorageError>(|_| Ok(()))?;
    let mut copy = Destination {
        journal: storage.start(replayed, Arc::new(NullSink))?,
        storage: &storage,
        selection,
        unsynced: None,
        last_index: 0,
    };
    let mut copied = Ok(());
    let checked = check(from, |found| {
        if copied.is_ok() {
            copied = copy.copy(found);
        }
    })?;
    copied?;
    copy.sync_segments()?;
    let last_index = [(selection.stream, copy.last_index)];
    let checkpoints = storage.checkpoints();
    checkpoints.put_before_release(&[], &Default::default(), &last_index, FileId(0))?;
    storage.shutdown()?;
    let mut damage = checked.damage;
    damage.retain(|damage| {
        let name = damage.path.file_name().and_then(|name| name.to_str());
        let segment = name.and_then(segment::parse_name);
        segment.is_none_or(|(store, _)| selection.stores.contains(&store))
    });
    Ok(damage)
}

struct Destination<'a> {
    storage: &'a Storage,
    journal: Journal<()>,
    selection: &'a Selection,
    /// The store that received the last item. Its file stays open until it is synced.
    unsynced: Option<StoreId>,
    last_index: u64,
}

impl Destination<'_> {
    fn copy(&mut self, found: ScannedData) -> Result<()> {
        let selection = self.selection;
        let index = match found {
            ScannedData::Checkpoint(store, state) if selection.stores.contains(&store) => {
                let appendix = AppendixUpdate {
                    bytes: state.appendix.to_vec(),
                    ..AppendixUpdate::default()
                };
                self.storage
                    .checkpoints()
                    .put_with_appendix((store, state.covered, &state.blob), appendix)?;
                state.covered
            }
            ScannedData::Item {
                store,
                id,
                attributes,
                bytes,
            } if selection.stores.contains(&store) => {
                if self.unsynced != Some(store) {
                    self.sync_segments()?;
                    self.unsynced = Some(store);
                }
                let item = Item {
                    id,
                    attributes,
                    parts: &[&bytes],
                };
                self.storage.segments().append(store, &[item])?;
                (selection.index_of_item)(id)
            }
            ScannedData::Record {
                stream,
                index,
                payload,
            } if stream == selection.stream => {
                while !self.journal.has_capacity() && self.journal.poisoned().is_none() {
                    std::thread::sleep(CAPACITY_POLL);
                }
                match self.journal.append(stream, index, payload, ()) {
                    Ok(()) => index,
                    Err(AppendError::Poisoned(why)) => return Err(why.into()),
                    Err(_) => return Err(StorageError::WrongState("not accepting records")),
                }
            }
            _ => 0,
        };
        self.last_index = self.last_index.max(index);
        Ok(())
    }

    fn sync_segments(&mut self) -> Result<()> {
        let stores = Vec::from_iter(self.unsynced.take());
        self.storage.segments().sync(&stores)
    }
}

/// A sink that ignores all results. `Storage::shutdown` reports whether all records became durable.
struct NullSink;

impl FlushSink<()> for NullSink {
    fn flushed(&self, done: &mut Vec<Flushed<()>>) {
        done.clear();
    }

    fn poisoned(&self, _: &Poisoned) {}
}
