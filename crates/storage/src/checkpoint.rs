//! Checkpoints: the last durable state of each store, as small opaque blobs in one append-only
//! file.
//!
//! Each checkpoint has a *covered index*: the highest index of the store's stream whose effects it
//! includes. After a restart the owner loads the checkpoint and applies the effects of later
//! records. A checkpoint never replaces one that covers more, so concurrent writers cannot move a
//! store's state backwards.
//!
//! Checkpoints are appended in *sets*. A set counts only if all its frames are intact, and it is
//! synced before the next one begins. A crash therefore leaves at most one torn set, at the end,
//! which is cut off when the file is opened. An invalid frame that is followed by a later set was
//! durable once, so it is reported as damage.
//!
//! A checkpoint can have an `appendix` for state that is too large to be written whole each time.
//!
//! The file also holds the highest index of each stream and the id of the last released journal
//! file. These numbers are therefore never used again, even when the records that carried them are
//! gone.
//!
//! When more than half of the file is superseded, the live entries are written to a new file, which
//! is synced and then renamed over the old one.

mod appendix;
mod format;
mod scrub;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io::{self, IoSlice};
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockUpgradableReadGuard};

use self::appendix::Appendices;
pub use self::appendix::AppendixUpdate;
pub(crate) use self::format::correct_file;
use self::format::{BlobLocation, CheckpointEntry, FILE_HEADER_BYTES, SetReader, SetWriter};
use crate::crc::crc32c;
use crate::disk::{Disk, DiskFile, read_full_at, remove_if_exists, write_all_at};
use crate::error::{IoContext, Result, StorageError};
use crate::location::{FileId, LogStreamId, StoreId};
use crate::loss::LostFile;
use crate::manifest::Manifest;

pub(crate) const NAME: &str = "checkpoints";
const REWRITTEN_NAME: &str = "checkpoints.new";
/// A queue's blob grows only with the exceptions that it lists. This bound just keeps its length
/// within the format's 32 bits.
const BLOB_BYTES_MAX: u64 = 1 << 30;
/// The size of one read of [`Checkpoints::for_each`].
const WINDOW_BYTES: u64 = 64 << 10;

/// The state of a store as its owner wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// Highest index of the store's stream whose effects are in the blob.
    pub covered: u64,
    /// The state, in the owner's encoding.
    pub blob: Bytes,
    /// The appendix, which is empty if the owner has written none.
    pub appendix: Bytes,
}

/// All checkpoints of a data directory.
#[derive(Debug)]
pub struct Checkpoints {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    rewrite_bytes_min: u64,
    manifest: Arc<Manifest>,
    /// A write holds the upgradable lock, which can take seconds. Only what is asked from the shared
    /// threads takes the read lock, which waits for no I/O.
    state: RwLock<CheckpointFile>,
    /// Removals that are not written yet. They have their own lock, so that `remove` never waits
    /// for a sync. Bounded by the number of stores.
    removed: Mutex<HashSet<StoreId>>,
}

#[derive(Debug)]
struct CheckpointFile {
    file: Arc<dyn DiskFile>,
    bytes: u64,
    live_bytes: u64,
    blobs: HashMap<StoreId, BlobLocation>,
    appendices: Appendices,
    last_indexes: HashMap<LogStreamId, u64>,
    last_file: FileId,
    /// The serial number of the last set.
    serial: u64,
}

impl Checkpoints {
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        rewrite_bytes_min: u64,
        manifest: Arc<Manifest>,
    ) -> Result<Self> {
        let path = dir.join(NAME);
        let file = match disk.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                create(&*disk, dir, |_, _| Ok(FILE_HEADER_BYTES))?.0
            }
            opened => opened.during("open", &path)?,
        };
        let mut state = CheckpointFile {
            file: Arc::clone(&file),
            bytes: 0,
            live_bytes: 0,
            blobs: HashMap::new(),
            appendices: Appendices::default(),
            last_indexes: HashMap::new(),
            last_file: FileId(0),
            serial: 0,
        };
        let reader = SetReader::open(&*file, &path)?;
        let is_older = reader.format < format::FORMAT;
        state.bytes = reader.read(|entry| state.apply(entry))?;
        // Cut off a torn set. Then sync, because what a killed process wrote may not be durable
        // yet.
        file.set_len(state.bytes).during("truncate", &path)?;
        file.sync().during("sync", &path)?;
        // An upgrade counts as a set, so that a copy from before it is recognized as older.
        state.serial += u64::from(is_older);
        let serial = state.serial;
        let checkpoints = Self {
            disk,
            dir: dir.to_path_buf(),
            rewrite_bytes_min,
            manifest,
            state: RwLock::new(state),
            removed: Mutex::default(),
        };
        if is_older {
            checkpoints.rewrite(&mut checkpoints.state.upgradable_read())?;
        }
        checkpoints.manifest.note_checkpoints(serial);
        Ok(checkpoints)
    }

    /// Makes a set of checkpoints durable, atomically. Each is (store, covered index, blob). One
    /// that covers less than the stored checkpoint is skipped: a slower writer took it earlier.
    pub fn put(&self, set: &[(StoreId, u64, &[u8])]) -> Result<()> {
        self.put_all(set, &HashMap::new(), &[], None)
    }

    /// As `put`, for one checkpoint with a change of its appendix.
    pub fn put_with_appendix(
        &self,
        checkpoint: (StoreId, u64, &[u8]),
        update: AppendixUpdate,
    ) -> Result<()> {
        self.put_all(
            &[checkpoint],
            &HashMap::from([(checkpoint.0, update)]),
            &[],
            None,
        )
    }

    /// As `put`, before a journal file is released. Also saves the highest index of each stream and
    /// the file's id, none of which may be used again.
    pub(crate) fn put_before_release(
        &self,
        set: &[(StoreId, u64, &[u8])],
        updates: &HashMap<StoreId, AppendixUpdate>,
        streams: &[(LogStreamId, u64)],
        file: FileId,
    ) -> Result<()> {
        self.put_all(set, updates, streams, Some(file))
    }

    pub(crate) fn put_all(
        &self,
        set: &[(StoreId, u64, &[u8])],
        updates: &HashMap<StoreId, AppendixUpdate>,
        streams: &[(LogStreamId, u64)],
        released: Option<FileId>,
    ) -> Result<()> {
        let largest = set
            .iter()
            .map(|(_, _, blob)| blob.len() as u64)
            .max()
            .unwrap_or(0);
        if largest > BLOB_BYTES_MAX {
            return Err(StorageError::ItemTooLarge {
                bytes: largest,
                bytes_max: BLOB_BYTES_MAX,
            });
        }
        let mut state = self.state.upgradable_read();
        let removed = mem::take(&mut *self.removed.lock());
        if set.is_empty() && released.is_none() && removed.is_empty() {
            return Ok(());
        }
        let path = self.dir.join(NAME);
        let file = Arc::clone(&state.file);
        let mut writer = SetWriter::new(&*file, &path, state.bytes);
        let mut entries = Vec::with_capacity(set.len() + streams.len() + removed.len());
        let mut versions = Vec::new();
        for (store, covered, blob) in set {
            let newer = state.blobs.get(store);
            if newer.is_some_and(|newer| newer.covered > *covered) {
                tracing::debug!(%store, covered, "skipped an outdated checkpoint of a store");
                continue;
            }
            entries.push(CheckpointEntry::Put(
                *store,
                writer.put(*store, *covered, blob)?,
            ));
            if let Some(update) = updates.get(store) {
                Appendices::write(&mut writer, *store, update, &mut entries)?;
                versions.push((*store, update.version));
            }
        }
        for (stream, index) in streams {
            writer.stream(*stream, *index)?;
            entries.push(CheckpointEntry::Stream(*stream, *index));
        }
        if let Some(released) = released {
            writer.file(released)?;
            entries.push(CheckpointEntry::File(released));
        }
        // After the checkpoints, so that a store that was removed while its checkpoint was being
        // taken stays removed.
        for store in removed {
            writer.remove(store)?;
            entries.push(CheckpointEntry::Remove(store));
        }
        writer.serial(state.serial + 1)?;
        entries.push(CheckpointEntry::Serial(state.serial + 1));
        let end = writer.finish()?;
        file.sync().during("sync", &path)?;
        write_sync_marker(&*file, &path, end)?;
        state.with_upgraded(|state| {
            state.bytes = end;
            entries.into_iter().for_each(|entry| state.apply(entry));
            for (store, version) in versions {
                state.appendices.set_version(store, version);
            }
        });
        self.manifest.note_checkpoints(state.serial);
        let live_bytes = state.live_bytes + state.appendices.file_bytes();
        if state.bytes > 2 * live_bytes + self.rewrite_bytes_min
            && !self.manifest.damaged.contains(LostFile::Checkpoints)
            && self.disk.free_bytes(&self.dir).during("stat", &self.dir)? > 2 * live_bytes
        {
            self.rewrite_if_readable(&mut state)?;
        }
        Ok(())
    }

    /// Returns the last checkpoint of the store.
    pub fn get(&self, store: StoreId) -> Result<Option<Checkpoint>> {
        if self.removed.lock().contains(&store) {
            return Ok(None);
        }
        let state = self.state.upgradable_read();
        let Some(location) = state.blobs.get(&store).copied() else {
            return Ok(None);
        };
        let path = self.dir.join(NAME);
        Ok(Some(Checkpoint {
            covered: location.covered,
            blob: read_blob(&*state.file, &path, &location)?,
            appendix: state.appendices.read(store, &*state.file, &path)?,
        }))
    }

    /// Visits the last checkpoint of each wanted store, with one read for many small ones. No set can be
    /// written meanwhile, and `visit` must not use this object.
    pub fn for_each<E: From<StorageError>>(
        &self,
        is_wanted: impl Fn(StoreId) -> bool,
        mut visit: impl FnMut(StoreId, Checkpoint) -> std::result::Result<(), E>,
    ) -> std::result::Result<(), E> {
        let state = self.state.upgradable_read();
        let removed = self.removed.lock().clone();
        let mut locations = Vec::from_iter(state.blobs.iter().map(|(store, at)| (*store, *at)));
        locations.retain(|(store, _)| is_wanted(*store) && !removed.contains(store));
        locations.sort_unstable_by_key(|(_, at)| at.offset);
        let (file, path) = (&*state.file, self.dir.join(NAME));
        let (mut start, mut window) = (0_u64, Bytes::new());
        for (store, at) in locations {
            let len = u64::from(at.len);
            if at.offset + len > start + window.len() as u64 {
                let ahead = WINDOW_BYTES.min(state.bytes.saturating_sub(at.offset));
                (start, window) = (
                    at.offset,
                    read_bytes(file, &path, at.offset, len.max(ahead))?,
                );
            }
            let mut blob = window.slice((at.offset - start) as usize..);
            blob.truncate(at.len as usize);
            let checkpoint = Checkpoint {
                covered: at.covered,
                blob: check_blob(blob, &path, &at)?,
                appendix: state.appendices.read(store, file, &path)?,
            };
            visit(store, checkpoint)?;
        }
        Ok(())
    }

    /// Returns `None` if the store has no appendix. Otherwise returns the version of its last update,
    /// if that was made since the file was opened.
    pub fn appendix_version(&self, store: StoreId) -> Option<Option<u64>> {
        self.state.upgradable_read().appendices.version(store)
    }

    /// Returns the index that the store's last checkpoint covers, without reading the file.
    pub fn covered(&self, store: StoreId) -> Option<u64> {
        self.state
            .read()
            .blobs
            .get(&store)
            .map(|location| location.covered)
    }

    /// Returns every store that has a checkpoint, in no particular order.
    pub fn stores(&self) -> Vec<StoreId> {
        let state = self.state.upgradable_read();
        let removed = self.removed.lock();
        state
            .blobs
            .keys()
            .filter(|store| !removed.contains(store))
            .copied()
            .collect()
    }

    /// Removes the store's checkpoint without writing. The removal becomes durable with the next
    /// set; after a restart before that, the store appears again.
    pub fn remove(&self, store: StoreId) {
        self.removed.lock().insert(store);
    }

    /// Highest index of each stream as of the last set.
    pub(crate) fn last_indexes(&self) -> HashMap<LogStreamId, u64> {
        self.state.upgradable_read().last_indexes.clone()
    }

    /// The id of the newest released journal file, as of the last set.
    pub(crate) fn last_file(&self) -> FileId {
        self.state.upgradable_read().last_file
    }

    /// Returns the file, its length, and a guard. No set is added until the guard is dropped.
    /// A set that is still being written is left out, so this waits for no I/O.
    pub(crate) fn freeze(&self) -> (Arc<dyn DiskFile>, u64, impl Drop + '_) {
        let state = self.state.read();
        (Arc::clone(&state.file), state.bytes, state)
    }

    /// Bytes of the file.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.state.read().bytes
    }

    /// Copies the live entries into a new file, which replaces the old one.
    fn rewrite(&self, state: &mut RwLockUpgradableReadGuard<'_, CheckpointFile>) -> Result<()> {
        let old = Arc::clone(&state.file);
        let old_path = self.dir.join(NAME);
        let mut locations = HashMap::with_capacity(state.blobs.len());
        let mut appendices = Appendices::default();
        let (file, bytes) = create(&*self.disk, &self.dir, |file, path| {
            let mut writer = SetWriter::new(file, path, FILE_HEADER_BYTES);
            for (store, location) in &state.blobs {
                let blob = read_blob(&*old, &old_path, location)?;
                locations.insert(*store, writer.put(*store, location.covered, &blob)?);
            }
            appendices = state.appendices.copy(&*old, &old_path, &mut writer)?;
            for (stream, index) in &state.last_indexes {
                writer.stream(*stream, *index)?;
            }
            writer.file(state.last_file)?;
            writer.serial(state.serial)?;
            writer.finish()
        })?;
        tracing::debug!(
            from_bytes = state.bytes,
            to_bytes = bytes,
            "checkpoint file rewritten"
        );
        state.with_upgraded(|state| {
            state.file = file;
            state.bytes = bytes;
            state.blobs = locations;
            state.appendices = appendices;
        });
        Ok(())
    }
}

impl CheckpointFile {
    fn apply(&mut self, entry: CheckpointEntry) {
        let replaced = match entry {
            CheckpointEntry::Put(store, location) => {
                self.live_bytes += location.file_bytes();
                self.blobs.insert(store, location)
            }
            CheckpointEntry::Appendix(store, part, replaces) => {
                self.appendices.apply(store, part, replaces);
                None
            }
            CheckpointEntry::Remove(store) => {
                self.appendices.remove(store);
                self.blobs.remove(&store)
            }
            CheckpointEntry::Stream(stream, index) => {
                let last = self.last_indexes.entry(stream).or_default();
                *last = index.max(*last);
                None
            }
            CheckpointEntry::File(file) => {
                self.last_file = file.max(self.last_file);
                None
            }
            CheckpointEntry::Serial(serial) => {
                self.serial = serial;
                None
            }
        };
        self.live_bytes -= replaced.map_or(0, |location| location.file_bytes());
    }
}

/// Writes a checkpoint file under a temporary name and renames it, so that it is replaced
/// atomically. `fill` writes the content after the header and returns the end offset.
fn create(
    disk: &dyn Disk,
    dir: &Path,
    fill: impl FnOnce(&dyn DiskFile, &Path) -> Result<u64>,
) -> Result<(Arc<dyn DiskFile>, u64)> {
    let path = dir.join(REWRITTEN_NAME);
    remove_if_exists(disk, &path).during("remove", &path)?;
    let file = disk.create(&path).during("create", &path)?;
    let header = format::encode_file_header();
    write_all_at(&*file, &mut [IoSlice::new(&header)], 0).during("write", &path)?;
    let bytes = fill(&*file, &path)?;
    file.sync().during("sync", &path)?;
    write_sync_marker(&*file, &path, bytes)?;
    disk.rename(&path, &dir.join(NAME))
        .during("rename", &path)?;
    disk.sync_dir(dir).during("sync", dir)?;
    Ok((file, bytes))
}

/// The serial number of the last set in a checkpoint file; `None` if its format predates the
/// manifest.
pub(crate) fn read_serial(file: &dyn DiskFile, path: &Path) -> Result<Option<u64>> {
    let reader = SetReader::open(file, path)?;
    if reader.format < format::FORMAT_WITH_MANIFEST {
        return Ok(None);
    }
    let mut last = 0;
    reader.read(|entry| {
        if let CheckpointEntry::Serial(serial) = entry {
            last = serial;
        }
    })?;
    Ok(Some(last))
}

/// Fails unless the first `end` bytes of a checkpoint file are complete sets.
pub(crate) fn verify(file: &dyn DiskFile, path: &Path, end: u64) -> Result<()> {
    match SetReader::open(file, path)?.up_to(end).read(|_| {})? {
        offset if offset == end => Ok(()),
        offset => Err(StorageError::Corrupt {
            path: path.to_path_buf(),
            offset,
            what: "invalid checkpoint frame",
        }),
    }
}

/// Returns the last checkpoint of each store in a checkpoint file, ordered by store.
pub(crate) fn read_checkpoints(
    file: &dyn DiskFile,
    path: &Path,
) -> Result<Vec<(StoreId, Checkpoint)>> {
    collect_checkpoints(file, path, SetReader::open(file, path)?)
}

/// As `read_checkpoints`, but reads only the part before the damage at `end`.
pub(crate) fn read_checkpoints_before(
    file: &dyn DiskFile,
    path: &Path,
    end: u64,
) -> Result<Vec<(StoreId, Checkpoint)>> {
    if end < FILE_HEADER_BYTES {
        return Ok(Vec::new());
    }
    collect_checkpoints(file, path, SetReader::open(file, path)?.up_to(end))
}

fn collect_checkpoints(
    file: &dyn DiskFile,
    path: &Path,
    reader: SetReader<'_>,
) -> Result<Vec<(StoreId, Checkpoint)>> {
    let mut locations = BTreeMap::new();
    let mut appendices = Appendices::default();
    reader.read(|entry| match entry {
        CheckpointEntry::Put(store, location) => {
            locations.insert(store, location);
        }
        CheckpointEntry::Remove(store) => {
            locations.remove(&store);
            appendices.remove(store);
        }
        CheckpointEntry::Appendix(store, part, replaces) => appendices.apply(store, part, replaces),
        CheckpointEntry::Stream(..) | CheckpointEntry::File(_) | CheckpointEntry::Serial(_) => {}
    })?;
    let states = locations.into_iter().map(|(store, location)| {
        let blob = read_blob(file, path, &location)?;
        let covered = location.covered;
        let appendix = appendices.read(store, file, path)?;
        Ok((
            store,
            Checkpoint {
                covered,
                blob,
                appendix,
            },
        ))
    });
    states.collect()
}

/// Writes an empty set without syncing it; the next set overwrites it. Once on disk it proves that
/// everything before it was durable, so damage there cannot be mistaken for a torn write.
fn write_sync_marker(file: &dyn DiskFile, path: &Path, end: u64) -> Result<()> {
    SetWriter::new(file, path, end).finish().map(|_| ())
}

fn read_blob(file: &dyn DiskFile, path: &Path, location: &BlobLocation) -> Result<Bytes> {
    let blob = read_bytes(file, path, location.offset, location.len.into())?;
    check_blob(blob, path, location)
}

/// Reads `len` bytes, or fewer at the end of the file.
fn read_bytes(file: &dyn DiskFile, path: &Path, offset: u64, len: u64) -> Result<Bytes> {
    let mut bytes = vec![0_u8; len as usize];
    let read = read_full_at(file, &mut bytes, offset).during_read(path)?;
    bytes.truncate(read);
    Ok(bytes.into())
}

fn check_blob(blob: Bytes, path: &Path, location: &BlobLocation) -> Result<Bytes> {
    if blob.len() != location.len as usize || crc32c(&blob) != location.crc {
        let (path, offset) = (path.to_path_buf(), location.offset);
        return Err(StorageError::Corrupt {
            path,
            offset,
            what: "invalid checkpoint",
        });
    }
    Ok(blob)
}

/// Fails if the checkpoint file is missing although journal files or segments exist; it is always
/// created first. Without it, the owner would treat all stored data as leftovers of deleted queues.
pub(crate) fn require_checkpoint_file(
    disk: &dyn Disk,
    dir: &Path,
    filled_later: &[&Path],
) -> Result<()> {
    let names = |dir: &Path| disk.list(dir).during("list", dir);
    if names(dir)?.iter().any(|name| name == NAME) {
        return Ok(());
    }
    for later in filled_later {
        if !names(later)?.is_empty() {
            let path = dir.join(NAME);
            return Err(StorageError::Missing { path });
        }
    }
    Ok(())
}
