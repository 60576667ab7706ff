//! Items that outlive their journal file: append-only files per store, with an index at the end of each
//! full one.
//!
//! Knows stores and items, and which of them are dead; not what they are. A segment in which nothing lives is
//! removed; a store whose segments are more than half dead says so, and is compacted.

mod accounting;
mod adoption;
pub(crate) mod check;
mod compaction;
mod footer_cache;
mod format;
mod load;
mod open_files;
mod read_buffer;
mod reader;
mod records;
mod recovered;
mod removal;
mod writer;

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use self::accounting::Account;
pub(crate) use self::format::Entry;
use self::open_files::OpenFiles;
pub(crate) use self::open_files::{Key, name as file_name, parse_name};
pub use self::read_buffer::Run;
use self::reader::SegmentFile;
pub use self::recovered::{RecoveredItem, RecoveredItems, SegmentSpan};
use self::writer::Writer;
use crate::disk::{Disk, read_full_at};
use crate::error::{During, Result, StorageError};
use crate::location::{Location, StoreId, Tier};
use crate::manifest::Manifest;
use crate::notifier::Bell;
use crate::options::Options;

/// The length of an item comes from a footer. Before more than this is allocated for a read, it is
/// compared with the length of the file.
const UNCHECKED_READ_BYTES_MAX: usize = 4 << 20;

/// An item to be kept.
#[derive(Debug, Clone, Copy)]
pub struct Item<'a> {
    /// The owner's number for it, unique within its store.
    pub id: u64,
    /// Opaque; comes back from `SegmentStore::recover`.
    pub attributes: u64,
    /// The bytes, in parts that lie one after the other on disk.
    pub parts: &'a [&'a [u8]],
}

/// What a store has on disk. Segments that were not looked into since the start count as segments only.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreUsage {
    /// Segment files.
    pub segments: u64,
    /// Items that are not released.
    pub live_items: u64,
    /// Their bytes, without headers.
    pub live_bytes: u64,
    /// Bytes of released items that still take room; in an adopted journal file all that is not live.
    pub dead_bytes: u64,
    /// Bytes of the files, headers and footers of closed ones excepted.
    pub file_bytes: u64,
}

/// One segment of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentUsage {
    /// Its sequence within the store, as in `Location`.
    pub segment: u32,
    /// Items that are not released.
    pub live_items: u64,
    /// Their bytes, without headers.
    pub live_bytes: u64,
    /// Bytes of released items that still take room; in an adopted journal file all that is not live.
    pub dead_bytes: u64,
    /// Bytes of the file, header and footer excepted.
    pub file_bytes: u64,
}

/// All segments of one tier of a data directory.
///
/// Appending and syncing is the background thread's work; reading and releasing is free to all. The
/// latter two take no lock that is held across a system call.
#[derive(Debug)]
pub struct SegmentStore {
    files: OpenFiles,
    segment_bytes: u64,
    dead_bytes_allowed: u64,
    /// How many stores there are, so that each knows its share of what is allowed.
    store_count: AtomicU64,
    /// Stores to be compacted, each once.
    wasteful: Mutex<Vec<StoreId>>,
    /// Stores that have a segment.
    stores: Mutex<HashMap<StoreId, Arc<Store>>>,
    /// Segments in which nothing lives, to be removed by the background thread.
    dead: Mutex<Vec<Key>>,
    bell: Arc<Bell>,
    /// Whether the disk has said that files have one name only.
    links_refused: AtomicBool,
    /// Held for writing by a compaction.
    pub(crate) places: RwLock<()>,
}

#[derive(Debug, Default)]
struct Store {
    // Lock order: writer, then account. The account's lock is never held across a system call.
    writer: Mutex<Writer>,
    account: Mutex<Account>,
}

impl SegmentStore {
    /// Lists the segments on disk; looks into none. Those of the paged tier are removed instead.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        tier: Tier,
        options: &Options,
        bell: Arc<Bell>,
        manifest: Option<Arc<Manifest>>,
    ) -> Result<Self> {
        let mut names = disk.list(dir).during("list", dir)?;
        if tier == Tier::Paged {
            for name in names.drain(..) {
                let path = dir.join(name);
                disk.remove(&path).during("remove", &path)?;
            }
        }
        let mut stores: HashMap<StoreId, Arc<Store>> = HashMap::new();
        for (store, segment) in names.iter().filter_map(|name| open_files::parse_name(name)) {
            stores
                .entry(store)
                .or_default()
                .account
                .lock()
                .found(segment);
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
            wasteful: Mutex::default(),
            stores: Mutex::new(stores),
            dead: Mutex::default(),
            bell,
            links_refused: AtomicBool::new(false),
            places: RwLock::default(),
        })
    }

    /// Appends the items and answers their places, in order. They are live at once, and durable and
    /// readable after `sync`.
    pub fn append(&self, store: StoreId, items: &[Item<'_>]) -> Result<Vec<Location>> {
        loop {
            let held = self.store_or_new(store);
            let mut writer = held.writer.lock();
            if !writer.retired {
                return self.append_to(store, &held, &mut writer, items);
            }
        }
    }

    /// Nothing is compacted during the work: for whoever appends items, or notes places, that the owner does not answer for
    /// yet. A compaction would take them for dead.
    pub fn without_compaction<T>(&self, work: impl FnOnce() -> T) -> T {
        let places = self.places.read();
        let done = work();
        drop(places);
        self.bell.ring();
        done
    }

    fn append_to(
        &self,
        store: StoreId,
        held: &Store,
        writer: &mut Writer,
        items: &[Item<'_>],
    ) -> Result<Vec<Location>> {
        if !writer.loaded {
            self.load_newest(store, held, writer)?;
        }
        let mut places = Vec::with_capacity(items.len());
        for item in items {
            let place = writer.append(&self.files, store, item, self.segment_bytes)?;
            let item_bytes = u64::from(place.len);
            let frame_bytes = format::item_frame_bytes(item_bytes);
            held.account
                .lock()
                .added(place.segment, item_bytes, frame_bytes);
            places.push(place);
        }
        Ok(places)
    }

    /// Makes everything appended to these stores durable.
    pub fn sync(&self, stores: &[StoreId]) -> Result<()> {
        let mut created = false;
        for store in stores {
            let Some(held) = self.store(*store) else {
                continue;
            };
            let mut writer = held.writer.lock();
            writer.sync(&self.files)?;
            created |= writer.take_created();
        }
        if created && self.files.is_durable() {
            self.files.sync_dir().during("sync", self.files.dir())?;
        }
        Ok(())
    }

    /// Reads one item and checks it.
    pub fn read(&self, store: StoreId, location: &Location) -> Result<Bytes> {
        let frame_bytes = format::ITEM_HEADER_BYTES + u64::from(location.len);
        let run = self.read_run(store, location, frame_bytes as usize)?;
        run.get(location).ok_or_else(|| StorageError::Corrupt {
            path: self.files.path((store, location.segment)),
            offset: u64::from(location.offset),
            what: "invalid segment item",
        })
    }

    /// Reads the item and what lies behind it in its segment, up to `bytes_max` (at least the item). The
    /// items of a store that were appended one after the other lie side by side.
    pub fn read_run(&self, store: StoreId, first: &Location, bytes_max: usize) -> Result<Run> {
        let key = (store, first.segment);
        let path = self.files.path(key);
        let file = self
            .files
            .get(key)
            .map_err(|error| reader::missing(key, error, &path))?;
        let held = self.store(store);
        if held.is_some_and(|held| held.account.lock().is_adopted(first.segment)) {
            return self.read_records(&SegmentFile { key, path, file }, first, bytes_max);
        }
        let least = format::ITEM_HEADER_BYTES as usize + first.len as usize;
        let mut len = bytes_max.max(least);
        if len > UNCHECKED_READ_BYTES_MAX {
            let file_bytes = file.len().during("stat", &path)?;
            len = len.min(file_bytes.saturating_sub(first.offset.into()) as usize);
        }
        let mut bytes = vec![0; len];
        let read =
            read_full_at(&*file, &mut bytes, u64::from(first.offset)).during("read", &path)?;
        bytes.truncate(read);
        Ok(Run {
            segment: first.segment,
            start: first.offset,
            bytes: bytes.into(),
            records: None,
        })
    }

    /// How many segments there are, those that were never looked into among them.
    pub fn segment_count(&self) -> u64 {
        let stores: Vec<_> = self.stores.lock().values().cloned().collect();
        let counts = stores
            .iter()
            .map(|held| held.account.lock().segment_count());
        counts.sum()
    }

    /// Every store that has a segment, in no order.
    pub fn stores(&self) -> Vec<StoreId> {
        self.stores.lock().keys().copied().collect()
    }

    /// What the store has on disk.
    pub fn usage(&self, store: StoreId) -> StoreUsage {
        self.store(store)
            .map(|held| held.account.lock().usage())
            .unwrap_or_default()
    }

    /// The segments of the store that were looked into since the start, oldest first.
    pub fn segments_of(&self, store: StoreId) -> Vec<SegmentUsage> {
        self.store(store)
            .map(|held| held.account.lock().each())
            .unwrap_or_default()
    }

    /// What all stores have on disk.
    pub fn usage_of_all(&self) -> StoreUsage {
        let stores: Vec<_> = self.stores.lock().values().cloned().collect();
        stores.iter().fold(StoreUsage::default(), |sum, held| {
            sum.plus(held.account.lock().usage())
        })
    }

    fn store(&self, store: StoreId) -> Option<Arc<Store>> {
        self.stores.lock().get(&store).cloned()
    }

    fn store_or_new(&self, store: StoreId) -> Arc<Store> {
        let mut stores = self.stores.lock();
        Arc::clone(stores.entry(store).or_insert_with(|| {
            self.store_count.fetch_add(1, Ordering::Relaxed);
            Arc::default()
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
