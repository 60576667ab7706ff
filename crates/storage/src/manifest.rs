//! The manifest lists the files that a data directory must hold and how far each must reach, so
//! that a start notices a file that was deleted, truncated or replaced by an older copy.
//!
//! # Why a crash never looks like a loss
//!
//! The manifest is a lower bound: files that it does not list, and bytes beyond what it lists, are
//! always acceptable. Three rules keep the bound true at every instant.
//!
//! 1. **Only what is durable is listed.** Callers note a position after the sync that covers it.
//!    The name of a journal file is durable before its first record, and `save` syncs the directory
//!    of the segments before it lists a new one. What a killed process left in the page cache is
//!    synced before the first save: journal and checkpoints by the recovery, segments by the
//!    background thread.
//! 2. **A file is unlisted, durably, before it is removed, renamed or recycled.** A listed file is
//!    cut only beyond what is listed (a torn tail, a footer). A rewritten checkpoint file keeps its
//!    serial number.
//! 3. **One copy is always whole.** A save overwrites and syncs two files, one after the other,
//!    beginning with the one that may be torn or older. Until it returns, nothing has been removed,
//!    so the old listing is as true as the new one. A reader takes the newest valid copy.
//!
//! An empty listing is written before the checkpoint file gets format 3, and nothing is listed
//! before it has that format. So format 3 implies a manifest, and a release that does not maintain
//! the manifest can run on a directory only while the listing is empty: it refuses format 3.
//!
//! # Cost
//!
//! Noting takes a short lock and no system call; the background thread saves. So no confirm waits
//! for the manifest, and after a crash it may lack about the last second. The copies are
//! overwritten in place, so unlisting needs no free space and a full disk can still be emptied.

mod format;
mod scrub;

use std::collections::BTreeMap;
use std::io::{ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use self::format::Decoded;
pub(crate) use self::format::{ListedSegment, Listing};
use crate::damaged_files::DamagedFiles;
use crate::disk::{BLOCK_BYTES, Disk, DiskFile, read_full_at, write_all_at};
use crate::error::{IoContext, Result, StorageError};
use crate::location::{FileId, StoreId};
use crate::notifier::Notifier;

/// The two copies.
pub(crate) const NAMES: [&str; 2] = ["manifest.1", "manifest.2"];
/// How long a change may stay unsaved.
const SAVE_DELAY_MS: u64 = 1_000;
/// The delay grows by a millisecond for so many bytes of manifest, which bounds the write rate.
const BYTES_PER_DELAY_MS: u64 = 100;
/// Where a segment has a checksum that never changes: that of its first item or, if it was a
/// journal file, that of its header.
pub(crate) const FINGERPRINT_OFFSET: u64 = 32;

/// The newest valid copy of the manifest on disk.
#[derive(Debug, Default)]
pub(crate) struct StoredManifest {
    pub(crate) listing: Listing,
    generation: u64,
    /// Its index in `NAMES`.
    copy: usize,
    /// Whether the other copy has the same generation.
    is_mirrored: bool,
}

/// The manifest of an open data directory.
#[derive(Debug)]
pub(crate) struct Manifest {
    disk: Arc<dyn Disk>,
    segments_dir: PathBuf,
    notifier: Arc<Notifier>,
    // What the next save lists. The locks are separate, so that the journal thread does not wait
    // while many segments are copied. Only a backup holds one for longer.
    checkpoint_serial: AtomicU64,
    journal: Mutex<BTreeMap<FileId, u64>>,
    segments: Mutex<BTreeMap<(StoreId, u32), ListedSegment>>,
    /// When the next save is due, if anything has changed.
    due: Mutex<Option<Instant>>,
    delay_ms: AtomicU64,
    /// Whether the segments that a killed process left in the page cache have been synced.
    pub(crate) may_save: AtomicBool,
    /// Held by a backup while it captures the files. See `without_removals`.
    capture: Mutex<()>,
    /// Held for the whole of a save.
    copies: Mutex<Copies>,
    /// Kept only in memory.
    pub(crate) damaged: Arc<DamagedFiles>,
}

#[derive(Debug)]
struct Copies {
    /// In the order in which they are written.
    files: Vec<(PathBuf, Arc<dyn DiskFile>)>,
    stored: StoredManifest,
}

/// Reads the manifest; returns `None` if there is no valid copy.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<StoredManifest>> {
    let mut valid: Vec<StoredManifest> = Vec::new();
    for (copy, name) in NAMES.into_iter().enumerate() {
        let path = dir.join(name);
        let file = match disk.open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            opened => opened.during("open", &path)?,
        };
        let mut bytes = vec![0; file.len().during("stat", &path)? as usize];
        read_full_at(&*file, &mut bytes, 0).during_read(&path)?;
        match format::decode(&bytes) {
            Some(Decoded::Valid {
                generation,
                listing,
            }) => {
                let is_mirrored = valid.iter().any(|other| other.generation == generation);
                valid.push(StoredManifest {
                    listing,
                    generation,
                    copy,
                    is_mirrored,
                });
            }
            Some(Decoded::Newer { format: found }) => {
                return Err(StorageError::NewerFormat {
                    path,
                    found,
                    known: format::FORMAT,
                });
            }
            None => {}
        }
    }
    // Of two equal copies this picks the second, which has `is_mirrored` set.
    Ok(valid.into_iter().max_by_key(|stored| stored.generation))
}

/// Returns the contents of a manifest file with this listing.
pub(crate) fn encode(listing: &Listing) -> Vec<u8> {
    format::encode(1, listing)
}

/// The fingerprint of a segment of at least this length; 0 if it is too short to have one.
pub(crate) fn fingerprint(file: &dyn DiskFile, path: &Path, bytes: u64) -> Result<u32> {
    let mut checksum = [0_u8; 4];
    if bytes >= FINGERPRINT_OFFSET + 4 {
        read_full_at(file, &mut checksum, FINGERPRINT_OFFSET).during_read(path)?;
    }
    Ok(u32::from_le_bytes(checksum))
}

impl Manifest {
    /// Continues from what `read` returned. Without a valid copy, an empty listing is written.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        segments_dir: &Path,
        stored: Option<StoredManifest>,
        notifier: Arc<Notifier>,
    ) -> Result<Self> {
        let mut files = Vec::new();
        for name in NAMES {
            let path = dir.join(name);
            let file = match disk.open(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    disk.create(&path).during("create", &path)?
                }
                opened => opened.during("open", &path)?,
            };
            // It may have been read from the page cache of a process that was killed.
            file.sync().during("sync", &path)?;
            files.push((path, file));
        }
        disk.sync_dir(dir).during("sync", dir)?;
        let is_new = stored.is_none();
        let stored = stored.unwrap_or_default();
        if stored.copy == 0 {
            files.reverse();
        }
        let listing = stored.listing.clone();
        let mut copies = Copies { files, stored };
        if is_new {
            copies.write(Listing::default())?;
        }
        Ok(Self {
            disk,
            segments_dir: segments_dir.to_path_buf(),
            notifier,
            checkpoint_serial: AtomicU64::new(listing.checkpoint_serial),
            journal: Mutex::new(listing.journal),
            segments: Mutex::new(listing.segments),
            due: Mutex::new(None),
            delay_ms: AtomicU64::new(SAVE_DELAY_MS),
            may_save: AtomicBool::new(false),
            capture: Mutex::new(()),
            copies: Mutex::new(copies),
            damaged: Arc::default(),
        })
    }

    /// Notes that the set of checkpoints with this serial number is durable.
    pub(crate) fn note_checkpoints(&self, serial: u64) {
        self.checkpoint_serial.store(serial, Ordering::Release);
        self.save_later();
    }

    /// Notes that a journal file is durable up to and including the record or end mark at `offset`.
    pub(crate) fn note_journal(&self, file: FileId, offset: u64) {
        let before = self.journal.lock().insert(file, offset);
        match before {
            Some(_) => self.save_later(),
            None => self.save_within(Duration::ZERO),
        }
    }

    /// The offset that was last noted for a journal file.
    pub(crate) fn journal_offset(&self, file: FileId) -> Option<u64> {
        self.journal.lock().get(&file).copied()
    }

    /// The length that was last noted for a segment; 0 if it is not listed.
    pub(crate) fn segment_bytes(&self, key: (StoreId, u32)) -> u64 {
        self.segments
            .lock()
            .get(&key)
            .map_or(0, |listed| listed.bytes)
    }

    /// Notes that a segment exists, unless more is known about it.
    pub(crate) fn note_found_segment(&self, key: (StoreId, u32)) {
        self.segments.lock().entry(key).or_default();
    }

    /// Notes what is durable of a segment.
    pub(crate) fn note_segment(&self, key: (StoreId, u32), segment: ListedSegment) {
        let before = self.segments.lock().insert(key, segment);
        if before != Some(segment) {
            self.save_later();
        }
    }

    /// Leaves a journal file out of the next save, which must precede its removal.
    pub(crate) fn forget_journal(&self, file: FileId) {
        self.journal.lock().remove(&file);
    }

    /// Leaves a segment out of the next save, which must precede its removal.
    pub(crate) fn forget_segment(&self, key: (StoreId, u32)) {
        self.segments.lock().remove(&key);
    }

    /// The time until the next save is due; `None` if nothing has changed.
    pub(crate) fn due_in(&self) -> Option<Duration> {
        let due = *self.due.lock();
        due.map(|due| due.saturating_duration_since(Instant::now()))
    }

    pub(crate) fn save_if_due(&self) -> Result<()> {
        match self.due_in() {
            Some(left) if left.is_zero() => self.save(),
            _ => Ok(()),
        }
    }

    /// Saves if the manifest on disk lists any of these segments.
    pub(crate) fn save_if_listed(&self, keys: &[(StoreId, u32)]) -> Result<()> {
        let copies = self.copies_for_save();
        let listed = &copies.stored.listing.segments;
        let is_listed = keys.iter().any(|key| listed.contains_key(key));
        drop(copies);
        if is_listed { self.save() } else { Ok(()) }
    }

    /// Makes everything durable that was noted or forgotten so far. It must not be called again
    /// after a failure, which may have left either copy torn.
    pub(crate) fn save(&self) -> Result<()> {
        let mut copies = self.copies_for_save();
        *self.due.lock() = None;
        let journal = self.journal.lock().clone();
        let segments = self.segments.lock().clone();
        let mut listing = Listing {
            checkpoint_serial: self.checkpoint_serial.load(Ordering::Acquire),
            journal,
            segments,
        };
        let old = &copies.stored.listing;
        let bytes = listing.file_bytes() as u64;
        let delay_ms = SAVE_DELAY_MS + bytes / BYTES_PER_DELAY_MS;
        self.delay_ms.store(delay_ms, Ordering::Relaxed);
        let dir = self.segments_dir.as_path();
        if listing.file_bytes() > old.file_bytes()
            && self.disk.free_bytes(dir).during("stat", dir)? < 2 * (bytes + BLOCK_BYTES)
        {
            // New files are listed once there is space, so that removals do not wait for it.
            listing.journal.retain(|id, _| old.journal.contains_key(id));
            listing
                .segments
                .retain(|key, _| old.segments.contains_key(key));
            self.save_later();
        }
        if copies.stored.is_mirrored && listing == *old {
            return Ok(());
        }
        let mut keys = listing.segments.keys();
        if keys.any(|key| !old.segments.contains_key(key)) {
            self.disk.sync_dir(dir).during("sync", dir)?;
        }
        copies.write(listing)
    }

    /// Saves the manifest unless it lists all that is durable of the segments.
    pub(crate) fn save_segments(&self) -> Result<()> {
        let is_listed = self.copies_for_save().stored.listing.segments == *self.segments.lock();
        if is_listed { Ok(()) } else { self.save() }
    }

    fn copies_for_save(&self) -> MutexGuard<'_, Copies> {
        drop(self.capture.lock());
        self.copies.lock()
    }

    /// Runs `work` while no listed file can be removed, since a save precedes each removal. It does not
    /// wait for a save that has begun, whose files are unlisted already.
    pub(crate) fn without_removals<T>(&self, work: impl FnOnce() -> T) -> T {
        let _capture = self.capture.lock();
        work()
    }

    /// Runs `work` with the current listing, while the journal thread can report no later record.
    pub(crate) fn with_journal_paused<T>(&self, work: impl FnOnce(Listing) -> T) -> T {
        let journal = self.journal.lock();
        let listing = Listing {
            checkpoint_serial: self.checkpoint_serial.load(Ordering::Acquire),
            journal: journal.clone(),
            segments: self.segments.lock().clone(),
        };
        work(listing)
    }

    fn save_later(&self) {
        self.save_within(Duration::from_millis(self.delay_ms.load(Ordering::Relaxed)));
    }

    fn save_within(&self, delay: Duration) {
        let at = Instant::now() + delay;
        let mut due = self.due.lock();
        if (*due).is_none_or(|earlier| at < earlier) {
            *due = Some(at);
            drop(due);
            self.notifier.notify();
        }
    }
}

impl Copies {
    fn write(&mut self, listing: Listing) -> Result<()> {
        self.stored.generation += 1;
        let bytes = format::encode(self.stored.generation, &listing);
        for (path, file) in &self.files {
            write_all_at(&**file, &mut [IoSlice::new(&bytes)], 0).during("write", path)?;
            file.sync().during("sync", path)?;
        }
        self.stored.listing = listing;
        self.stored.is_mirrored = true;
        Ok(())
    }
}
