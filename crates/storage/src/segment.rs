//! Segments: append-only files, per store, for items that outlive their journal file.
//!
//! [`SegmentStore`] holds all segments of one tier. The newest segment of a store is *open* for
//! appending. A full one is *closed* with a footer that indexes its items. An *adopted* segment is
//! a former journal file. After a start, a segment is *loaded* on first use, which counts its
//! items.
//!
//! A segment without live items is *dead*. The background thread marks it as a *pending delete* and
//! removes it once the owner's removals are committed. A store whose segments are more than half
//! dead is queued for compaction.

mod accounting;
mod adoption;
mod cached_read;
pub(crate) mod check;
mod compaction;
mod damaged;
mod footer_cache;
pub(crate) mod format;
mod load;
mod open_files;
mod read_buffer;
mod reader;
pub(crate) mod rebuild;
mod records;
mod recovered;
mod removal;
mod salvage;
mod scrub;
mod sync;
mod used_sequences;
mod verified;
mod writer;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use self::accounting::StoreAccounting;
pub(crate) use self::format::FooterEntry;
use self::open_files::OpenFiles;
pub(crate) use self::open_files::{SegmentKey, name as file_name, parse_name};
pub use self::read_buffer::SegmentBuffer;
use self::reader::SegmentFile;
pub(crate) use self::reader::{has_damaged_checksum, read_ids};
pub use self::recovered::{RecoveredItem, RecoveredItems, SegmentSpan};
use self::used_sequences::UsedSequences;
pub(crate) use self::verified::{VerifiedSegment, verify_in_parallel};
use self::writer::SegmentWriter;
use crate::disk::{Disk, DiskFile, read_full_at};
use crate::error::{IoContext, IoOperation, Result, StorageError};
use crate::location::{Location, StoreId, Tier};
use crate::manifest::Manifest;
use crate::notifier::Notifier;
use crate::options::Options;

/// The length of an item comes from a footer. Before more than this is allocated for a read, it is
/// compared with the length of the file.
const UNCHECKED_READ_BYTES_MAX: usize = 4 << 20;

/// An item to append to a segment.
#[derive(Debug, Clone, Copy)]
pub struct Item<'a> {
    /// The id that the owner gave it, unique within its store.
    pub id: u64,
    /// An opaque value that `SegmentStore::recover` returns.
    pub attributes: u64,
    /// The bytes, in parts that are written consecutively.
    pub parts: &'a [&'a [u8]],
}

/// The disk usage of a store. Segments that have not been loaded since the start count only in
/// `segments`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreUsage {
    /// Segment files.
    pub segments: u64,
    /// Items that are not released.
    pub live_items: u64,
    /// Their bytes, without headers.
    pub live_bytes: u64,
    /// Bytes of released items that still take space. In an adopted file, all bytes that are not
    /// live.
    pub dead_bytes: u64,
    /// Bytes of the files, without the headers and footers of closed ones.
    pub file_bytes: u64,
}

/// The disk usage of one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentUsage {
    /// Its sequence number within the store, as in `Location`.
    pub segment: u32,
    /// Items that are not released.
    pub live_items: u64,
    /// Their bytes, without headers.
    pub live_bytes: u64,
    /// Bytes of released items that still take space. In an adopted file, all bytes that are not
    /// live.
    pub dead_bytes: u64,
    /// Bytes of the file, without header and footer.
    pub file_bytes: u64,
}

/// All segments of one tier of a data directory.
///
/// Appending and syncing are meant for the background thread. Any thread may read and release, and
/// neither takes a lock that is held across a system call.
#[derive(Debug)]
pub struct SegmentStore {
    files: OpenFiles,
    segment_bytes: u64,
    dead_bytes_allowed: u64,
    /// The number of stores, which determines each one's share of `dead_bytes_allowed`.
    store_count: AtomicU64,
    /// Stores that are queued for compaction, without duplicates.
    compaction_queue: Mutex<Vec<StoreId>>,
    /// Stores that have a segment.
    stores: Mutex<HashMap<StoreId, Arc<Store>>>,
    used_sequences: Mutex<UsedSequences>,
    /// The sum of their `StoreUsage::file_bytes`.
    file_bytes: Arc<AtomicU64>,
    /// Dead segments, for the background thread to remove.
    dead: Mutex<Vec<SegmentKey>>,
    notifier: Arc<Notifier>,
    /// Whether the file system has refused a hard link.
    links_refused: AtomicBool,
    /// Held for writing by a compaction or a repair, and for reading by `without_compaction`.
    pub(crate) compaction_lock: RwLock<()>,
    /// Held from listing items in memory until the owner knows their copies, and by `without_copying`.
    pub(crate) copy_lock: Mutex<()>,
}

#[derive(Debug)]
struct Store {
    // Lock order: writer, then account. The account's lock is never held across a system call.
    writer: Mutex<SegmentWriter>,
    accounting: Mutex<StoreAccounting>,
}

impl Store {
    fn new(tier_bytes: &Arc<AtomicU64>, last_sequence: u32) -> Arc<Self> {
        Arc::new(Self {
            writer: Mutex::new(SegmentWriter::after(last_sequence)),
            accounting: Mutex::new(StoreAccounting::new(tier_bytes.clone())),
        })
    }
}

impl SegmentStore {
    /// Lists the segments on disk without loading any. Those of the paged tier are removed instead.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        tier: Tier,
        options: &Options,
        notifier: Arc<Notifier>,
        manifest: Option<Arc<Manifest>>,
    ) -> Result<Self> {
        let mut names = disk.list(dir).during("list", dir)?;
        if tier == Tier::Paged {
            for name in names.drain(..) {
                let path = dir.join(name);
                disk.remove(&path).during("remove", &path)?;
            }
        }
        let file_bytes = Arc::default();
        let mut stores: HashMap<StoreId, Arc<Store>> = HashMap::new();
        // The lookups in the manifest, and later passes over the stores, are faster in this order.
        let mut keys = Vec::from_iter(names.iter().filter_map(|name| open_files::parse_name(name)));
        keys.sort_unstable();
        for (store, segment) in keys {
            stores
                .entry(store)
                .or_insert_with(|| Store::new(&file_bytes, 0))
                .accounting
                .lock()
                .add_unloaded(segment);
            if let Some(manifest) = &manifest {
                manifest.note_found_segment((store, segment));
            }
        }
        Ok(Self {
            files: OpenFiles::new(
                disk,
                dir,
                options.open_segments_max,
                tier == Tier::Durable,
                manifest,
            ),
            segment_bytes: options.segment_bytes,
            dead_bytes_allowed: options.dead_bytes_allowed,
            store_count: AtomicU64::new(stores.len() as u64),
            compaction_queue: Mutex::default(),
            stores: Mutex::new(stores),
            used_sequences: Mutex::default(),
            file_bytes,
            dead: Mutex::default(),
            notifier,
            links_refused: AtomicBool::new(false),
            compaction_lock: RwLock::default(),
            copy_lock: Mutex::default(),
        })
    }

    /// Appends the items and returns their locations, in order. They count as live at once, and are
    /// durable and readable after `sync`.
    pub fn append(&self, store: StoreId, items: &[Item<'_>]) -> Result<Vec<Location>> {
        loop {
            let held = self.store_or_new(store);
            let mut writer = held.writer.lock();
            if !writer.retired {
                return self.append_to(store, &held, &mut writer, items);
            }
        }
    }

    /// Runs `work` while no compaction can run. Use it to append items or record locations that the
    /// owner does not report as live yet, which a compaction would treat as dead.
    pub fn without_compaction<T>(&self, work: impl FnOnce() -> T) -> T {
        let lock = self.compaction_lock.read();
        let done = work();
        drop(lock);
        self.notifier.notify();
        done
    }

    /// Runs `work` while the owner knows of every item that a flush or a page-out has copied to a
    /// segment. Use it to take a checkpoint that covers more than the flushed journal: no replay would
    /// remove a copy that such a checkpoint does not list as dead.
    pub fn without_copying<T>(&self, work: impl FnOnce() -> T) -> T {
        let _lock = self.copy_lock.lock();
        work()
    }

    fn append_to(
        &self,
        store: StoreId,
        held: &Store,
        writer: &mut SegmentWriter,
        items: &[Item<'_>],
    ) -> Result<Vec<Location>> {
        if !writer.loaded {
            self.load_newest(store, held, writer)?;
        }
        writer.close_if_damaged(&self.files)?;
        let mut locations = Vec::with_capacity(items.len());
        for item in items {
            let location = writer.append(&self.files, store, item, self.segment_bytes)?;
            let item_bytes = u64::from(location.len);
            let frame_bytes = format::item_frame_bytes(item_bytes);
            held.accounting
                .lock()
                .add_item(location.segment, item_bytes, frame_bytes);
            locations.push(location);
        }
        Ok(locations)
    }

    /// Reads one item and verifies its checksum.
    pub fn read(&self, store: StoreId, location: &Location) -> Result<Bytes> {
        self.read_alone(store, location).map(|(item, _)| item)
    }

    /// Returns an item and the smallest buffer that contains it.
    fn read_alone(&self, store: StoreId, location: &Location) -> Result<(Bytes, SegmentBuffer)> {
        let frame_bytes = format::ITEM_HEADER_BYTES + u64::from(location.len);
        let run = self.read_ahead(store, location, frame_bytes as usize)?;
        let item = run.get(location).ok_or_else(|| StorageError::Corrupt {
            path: self.files.path((store, location.segment)),
            offset: u64::from(location.offset),
            what: "invalid segment item",
        })?;
        Ok((item, run))
    }

    /// Reads the item and the data after it in its segment: up to `bytes_max`, but at least the
    /// item. Items of a store that were appended consecutively are adjacent on disk.
    pub fn read_ahead(
        &self,
        store: StoreId,
        first: &Location,
        bytes_max: usize,
    ) -> Result<SegmentBuffer> {
        let key = (store, first.segment);
        let file = self.files.get(key);
        let file = file.map_err(|error| reader::open_error(key, error, &self.files.path(key)))?;
        self.read_from(key, file, first, bytes_max)
    }

    fn read_from(
        &self,
        key: SegmentKey,
        file: Arc<dyn DiskFile>,
        first: &Location,
        bytes_max: usize,
    ) -> Result<SegmentBuffer> {
        // Formatting the path costs almost as much as a small read from the page cache.
        let path = || self.files.path(key);
        let held = self.store(key.0);
        if held.is_some_and(|held| held.accounting.lock().is_adopted(first.segment)) {
            return self.read_records(&SegmentFile::adopted(key, path(), file), first, bytes_max);
        }
        let least = format::ITEM_HEADER_BYTES as usize + first.len as usize;
        let mut len = bytes_max.max(least);
        if len > UNCHECKED_READ_BYTES_MAX {
            let file_bytes = file.len().during("stat", &path())?;
            len = len.min(file_bytes.saturating_sub(first.offset.into()) as usize);
        }
        let mut bytes = vec![0; len];
        let read = read_full_at(&*file, &mut bytes, u64::from(first.offset)).map_err(|source| {
            StorageError::Io {
                doing: IoOperation::Read,
                path: path(),
                source,
            }
        })?;
        bytes.truncate(read);
        Ok(SegmentBuffer {
            segment: first.segment,
            start: first.offset,
            bytes: bytes.into(),
            records: None,
        })
    }

    /// Returns the number of segments, including those that have not been loaded.
    pub fn segment_count(&self) -> u64 {
        let stores: Vec<_> = self.stores.lock().values().cloned().collect();
        let counts = stores
            .iter()
            .map(|held| held.accounting.lock().segment_count());
        counts.sum()
    }

    /// Returns every store that has a segment, in no particular order.
    pub fn stores(&self) -> Vec<StoreId> {
        self.stores.lock().keys().copied().collect()
    }

    /// Returns the disk usage of the store.
    pub fn usage(&self, store: StoreId) -> StoreUsage {
        self.store(store)
            .map(|held| held.accounting.lock().usage())
            .unwrap_or_default()
    }

    /// Returns the usage of each segment of the store, oldest first. Segments that have not been
    /// loaded since the start have zero counts.
    pub fn segments_of(&self, store: StoreId) -> Vec<SegmentUsage> {
        self.store(store)
            .map(|held| held.accounting.lock().usage_by_segment())
            .unwrap_or_default()
    }

    /// Returns the `file_bytes` of [`SegmentStore::usage_of_all`], without visiting each store.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    /// Returns the disk usage of all stores together.
    pub fn usage_of_all(&self) -> StoreUsage {
        let stores: Vec<_> = self.stores.lock().values().cloned().collect();
        stores.iter().fold(StoreUsage::default(), |sum, held| {
            sum.plus(held.accounting.lock().usage())
        })
    }

    /// Recounts the totals of each store.
    ///
    /// # Panics
    /// A total differs from the sum of its parts.
    pub fn check_invariants(&self) {
        let stores: Vec<_> = self.stores.lock().values().cloned().collect();
        for held in stores {
            held.accounting.lock().check_invariants();
        }
    }

    fn store(&self, store: StoreId) -> Option<Arc<Store>> {
        self.stores.lock().get(&store).cloned()
    }

    fn store_or_new(&self, store: StoreId) -> Arc<Store> {
        let mut stores = self.stores.lock();
        Arc::clone(stores.entry(store).or_insert_with(|| {
            self.store_count.fetch_add(1, Ordering::Relaxed);
            Store::new(&self.file_bytes, self.used_sequences.lock().take(store))
        }))
    }
}

impl StoreUsage {
    fn plus(self, other: Self) -> Self {
        Self {
            segments: self.segments + other.segments,
            live_items: self.live_items + other.live_items,
            live_bytes: self.live_bytes + other.live_bytes,
            dead_bytes: self.dead_bytes + other.dead_bytes,
            file_bytes: self.file_bytes + other.file_bytes,
        }
    }
}
