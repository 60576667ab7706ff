//! The names of segment files, and an LRU cache of their handles, so that many stores need few file
//! descriptors.

use std::collections::HashMap;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;

use super::footer_cache::{self, FooterCache};
use super::format::RecordIndex;
use crate::damaged_files::DamagedFiles;
use crate::disk::{Disk, DiskFile};
use crate::error::Result;
use crate::location::StoreId;
use crate::loss::LostFile;
use crate::manifest::{self, ListedSegment, Manifest};

/// Identifies a segment by its store and sequence number.
pub(crate) type SegmentKey = (StoreId, u32);

#[derive(Debug)]
pub(super) struct OpenFiles {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    files_max: usize,
    is_durable: bool,
    /// Where durable segments are listed.
    manifest: Option<Arc<Manifest>>,
    pub(super) damaged: Arc<DamagedFiles>,
    files: Mutex<HandleCache>,
    /// The remaining budget of the footer caches, in entries.
    footer_budget: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct HandleCache {
    open: HashMap<SegmentKey, CachedHandle>,
    clock: u64,
}

#[derive(Debug)]
struct CachedHandle {
    file: Arc<dyn DiskFile>,
    last_used: u64,
    /// The record index of an adopted file, loaded with the first read. It is evicted with the
    /// handle, so one limit bounds both.
    record_index: Option<Arc<RecordIndex>>,
}

/// File name of a segment.
pub(crate) fn name(key: SegmentKey) -> String {
    format!("{}-{:08x}.segment", key.0, key.1)
}

/// Parses the file name of a segment. Returns `None` for any other name.
pub(crate) fn parse_name(name: &str) -> Option<SegmentKey> {
    let (store, segment) = name.strip_suffix(".segment")?.split_once('-')?;
    let store = u64::from_str_radix(store, 16)
        .ok()
        .filter(|_| store.len() == 16)?;
    let segment = u32::from_str_radix(segment, 16)
        .ok()
        .filter(|_| segment.len() == 8)?;
    Some((StoreId(store), segment))
}

impl OpenFiles {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        dir: &Path,
        files_max: usize,
        is_durable: bool,
        manifest: Option<Arc<Manifest>>,
    ) -> Self {
        Self {
            disk,
            dir: dir.to_path_buf(),
            files_max,
            is_durable,
            damaged: manifest
                .as_ref()
                .map_or_else(Arc::default, |listed| Arc::clone(&listed.damaged)),
            manifest,
            files: Mutex::default(),
            footer_budget: Arc::new(AtomicU64::new(footer_cache::ENTRIES_MAX)),
        }
    }

    /// Creates the footer cache for a new segment.
    pub(super) fn new_footer_cache(&self) -> FooterCache {
        FooterCache::new(&self.footer_budget)
    }

    /// Whether what is written must survive a restart.
    pub(super) fn is_durable(&self) -> bool {
        self.is_durable
    }

    pub(super) fn manifest(&self) -> Option<&Manifest> {
        self.manifest.as_deref()
    }

    /// Notes in the manifest that the first `bytes` of a segment are durable. The caller holds the
    /// store's writer, so the segment is not being removed.
    pub(super) fn note_durable(
        &self,
        key: SegmentKey,
        file: &dyn DiskFile,
        bytes: u64,
    ) -> Result<()> {
        if let Some(listed) = self.manifest() {
            let fingerprint = manifest::fingerprint(file, &self.path(key), bytes)?;
            listed.note_segment(key, ListedSegment { bytes, fingerprint });
        }
        Ok(())
    }

    /// As `note_durable`, after a write. A read error marks the segment instead.
    pub(super) fn note_written(&self, key: SegmentKey, file: &dyn DiskFile, bytes: u64) {
        if let Err(error) = self.note_durable(key, file, bytes) {
            self.mark_damaged(key, &error);
        }
    }

    /// The caller holds one of the store's locks, so the segment is not being removed.
    pub(super) fn mark_damaged(&self, key: SegmentKey, why: &dyn Display) {
        self.damaged.insert(LostFile::Segment(key.0, key.1), why);
    }

    pub(super) fn is_damaged(&self, key: SegmentKey) -> bool {
        self.damaged.contains(LostFile::Segment(key.0, key.1))
    }

    /// Returns the length up to which a segment is known to have been synced.
    pub(super) fn durable_bytes(&self, key: SegmentKey) -> u64 {
        self.manifest()
            .map_or(0, |manifest| manifest.segment_bytes(key))
    }

    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(super) fn path(&self, key: SegmentKey) -> PathBuf {
        self.dir.join(name(key))
    }

    pub(super) fn create(&self, key: SegmentKey) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.create(&self.path(key))?;
        self.files.lock().insert(key, &file, self.files_max);
        Ok(file)
    }

    pub(super) fn get(&self, key: SegmentKey) -> io::Result<Arc<dyn DiskFile>> {
        let held = self.files.lock().touch(key);
        if let Some(file) = held {
            return Ok(file);
        }
        // Opened without the lock. If another reader opens it too, the last handle is kept.
        let file = self.disk.open(&self.path(key))?;
        self.files.lock().insert(key, &file, self.files_max);
        Ok(file)
    }

    /// Like `get`, without opening a file, which may wait for the disk.
    pub(super) fn get_if_open(&self, key: SegmentKey) -> Option<Arc<dyn DiskFile>> {
        self.files.lock().touch(key)
    }

    /// Returns the record index of an adopted file, if it is cached.
    pub(super) fn cached_record_index(&self, key: SegmentKey) -> Option<Arc<RecordIndex>> {
        self.files.lock().open.get(&key)?.record_index.clone()
    }

    pub(super) fn cache_record_index(&self, key: SegmentKey, records: &Arc<RecordIndex>) {
        if let Some(open) = self.files.lock().open.get_mut(&key) {
            open.record_index = Some(Arc::clone(records));
        }
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Evicts the handle of a file that is about to be removed. Readers that hold it can continue.
    pub(super) fn forget(&self, key: SegmentKey) {
        self.files.lock().open.remove(&key);
    }

    pub(super) fn sync_dir(&self) -> io::Result<()> {
        self.disk.sync_dir(&self.dir)
    }
}

impl HandleCache {
    fn touch(&mut self, key: SegmentKey) -> Option<Arc<dyn DiskFile>> {
        self.clock += 1;
        let open = self.open.get_mut(&key)?;
        open.last_used = self.clock;
        Some(Arc::clone(&open.file))
    }

    fn insert(&mut self, key: SegmentKey, file: &Arc<dyn DiskFile>, files_max: usize) {
        self.clock += 1;
        self.open.insert(
            key,
            CachedHandle {
                file: Arc::clone(file),
                last_used: self.clock,
                record_index: None,
            },
        );
        if self.open.len() <= files_max {
            return;
        }
        // Scanning a few hundred entries is cheaper than the `open` call that preceded this.
        let oldest = self
            .open
            .iter()
            .min_by_key(|(_, open)| open.last_used)
            .map(|(key, _)| *key);
        oldest.and_then(|key| self.open.remove(&key));
    }
}
