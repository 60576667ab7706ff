//! A disk in memory. Syncs take simulated time, and a power loss drops or tears what was not
//! synced. It can be given a size, which the broker's own files then fill.

mod damage;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use storage::{Disk, DiskFile, DiskLock};

use super::scheduler;
use super::shared::Shared;
use super::volume::{Volume, VolumeSpeed};

const SECTOR_BYTES: usize = 512;
const FREE_BYTES: u64 = 1 << 40;
const FAILED_WRITE: &str = "the device has failed a write";

/// The names and contents of all files at one instant.
pub(crate) type DiskImage = BTreeMap<PathBuf, Vec<u8>>;

/// A value as the running system sees it and as a power loss would leave it.
#[derive(Debug)]
struct Cached<T, C> {
    current: T,
    durable: T,
    unsynced: VecDeque<C>,
    /// The number of changes that have become durable.
    synced: usize,
}

trait Change<T> {
    fn apply(&self, to: &mut T);
}

impl<T: Clone, C: Change<T>> Cached<T, C> {
    fn new(value: T) -> Self {
        Self {
            current: value.clone(),
            durable: value,
            unsynced: VecDeque::new(),
            synced: 0,
        }
    }

    fn change(&mut self, change: C) {
        change.apply(&mut self.current);
        self.unsynced.push_back(change);
    }

    /// Returns the number of changes so far.
    fn version(&self) -> usize {
        self.synced + self.unsynced.len()
    }

    fn sync_up_to(&mut self, version: usize) {
        for change in self.unsynced.drain(..version.saturating_sub(self.synced)) {
            change.apply(&mut self.durable);
            self.synced += 1;
        }
    }

    /// Forgets what the cache has kept of failed writes.
    fn evict(&mut self) {
        self.current.clone_from(&self.durable);
        self.unsynced
            .iter()
            .for_each(|change| change.apply(&mut self.current));
    }

    fn drop_unsynced(&mut self) {
        self.unsynced.clear();
        self.current.clone_from(&self.durable);
    }
}

#[derive(Debug)]
enum FileChange {
    Write(usize, Vec<u8>),
    SetLen(usize),
}

impl Change<Vec<u8>> for FileChange {
    fn apply(&self, file: &mut Vec<u8>) {
        match self {
            Self::Write(offset, bytes) => write(file, *offset, bytes),
            Self::SetLen(len) => file.resize(*len, 0),
        }
    }
}

fn write(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    if file.len() < offset {
        file.resize(offset, 0);
    }
    let (inside, beyond) = bytes.split_at(bytes.len().min(file.len() - offset));
    file[offset..offset + inside.len()].copy_from_slice(inside);
    file.extend_from_slice(beyond);
}

type Names = BTreeMap<PathBuf, usize>;

/// Removes a name, gives a file a name, or does both at once.
#[derive(Debug)]
struct NameChange {
    removed: Option<PathBuf>,
    added: Option<(PathBuf, usize)>,
}

impl Change<Names> for NameChange {
    fn apply(&self, names: &mut Names) {
        if let Some(path) = &self.removed {
            names.remove(path);
        }
        names.extend(self.added.clone());
    }
}

#[derive(Debug)]
struct State {
    files: Vec<Cached<Vec<u8>, FileChange>>,
    names: Cached<Names, NameChange>,
    sync_time: Duration,
    volume: Volume,
    /// The time that is added to each sync, and until when.
    slowness: (Duration, Duration),
    is_full: bool,
    size_bytes: Option<u64>,
    /// The space of the open files without a name, by inode, as far as it exceeds their content.
    unnamed: BTreeMap<usize, u64>,
    /// The blocks that cannot be read until they are written again, by inode and number.
    bad_blocks: Vec<(usize, u64)>,
    /// The inodes of the files that have been damaged.
    damaged: BTreeSet<usize>,
    /// What they held before, and what has been written to them since, until it is taken.
    endangered: Vec<Vec<u8>>,
    /// The next sync of a file whose path contains this fails, if it has something to write.
    failing_sync: Option<&'static str>,
    has_failed_sync: bool,
}

impl State {
    fn find(&self, path: &Path) -> io::Result<usize> {
        let inode = self.names.current.get(path);
        inode.copied().ok_or(ErrorKind::NotFound.into())
    }

    /// Returns whether this sync is the one to fail. The file then keeps its length, and loses its changes.
    fn fail_sync(&mut self, inode: usize) -> bool {
        let (file, mut names) = (&mut self.files[inode], self.names.current.iter());
        let is_chosen = |name: &mut &str| {
            !file.unsynced.is_empty()
                && names
                    .any(|(path, other)| *other == inode && path.to_string_lossy().contains(*name))
        };
        if self.failing_sync.take_if(is_chosen).is_none() {
            return false;
        }
        file.synced = file.version();
        file.unsynced.clear();
        file.durable.resize(file.current.len(), 0);
        self.has_failed_sync = true;
        true
    }

    fn used_bytes(&self) -> u64 {
        let named = BTreeSet::from_iter(self.names.current.values());
        let inodes = named.into_iter().chain(self.unnamed.keys());
        let content: u64 = inodes
            .map(|inode| self.files[*inode].current.len() as u64)
            .sum();
        content + self.unnamed.values().sum::<u64>()
    }

    fn free_bytes(&self) -> u64 {
        match self.size_bytes {
            _ if self.is_full => 0,
            Some(bytes) => bytes.saturating_sub(self.used_bytes()),
            None => FREE_BYTES,
        }
    }

    fn check_space(&self, bytes: u64) -> io::Result<()> {
        if self.is_full || bytes > self.free_bytes() {
            Err(ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    }

    fn new_file(&mut self) -> io::Result<usize> {
        self.check_space(0)?;
        self.files.push(Cached::new(Vec::new()));
        Ok(self.files.len() - 1)
    }

    fn add_name(&mut self, path: &Path, inode: usize) -> io::Result<usize> {
        if self.names.current.contains_key(path) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        self.names.change(NameChange {
            removed: None,
            added: Some((path.to_owned(), inode)),
        });
        Ok(inode)
    }
}

/// The disk of one node. Clones are the same disk.
#[derive(Clone, Debug)]
pub(crate) struct SimulatedDisk(Arc<Shared<State>>);

impl SimulatedDisk {
    /// Creates a disk that holds these files. A sync takes `sync_time` on average.
    pub(crate) fn new(image: DiskImage, sync_time: Duration) -> Self {
        let names = image.keys().cloned().zip(0..).collect();
        Self(Arc::new(Shared::new(State {
            files: image.into_values().map(Cached::new).collect(),
            names: Cached::new(names),
            sync_time,
            volume: Volume::default(),
            slowness: (Duration::ZERO, Duration::ZERO),
            is_full: false,
            size_bytes: None,
            unnamed: BTreeMap::new(),
            bad_blocks: Vec::new(),
            damaged: BTreeSet::new(),
            endangered: Vec::new(),
            failing_sync: None,
            has_failed_sync: false,
        })))
    }

    /// Returns what an atomic snapshot of the volume would hold.
    pub(crate) fn image(&self) -> DiskImage {
        self.0.with(|state| {
            let names = state.names.current.iter();
            names
                .map(|(path, inode)| (path.clone(), state.files[*inode].current.clone()))
                .collect()
        })
    }

    pub(crate) fn has_file(&self, path: &Path) -> bool {
        self.0.with(|state| state.names.current.contains_key(path))
    }

    /// Adds `delay` to every sync until the time `until`.
    pub(crate) fn slow_down(&self, delay: Duration, until: Duration) {
        self.0.with(|state| state.slowness = (delay, until));
    }

    pub(crate) fn set_speed(&self, speed: VolumeSpeed) {
        self.0.with(|state| state.volume.speed = speed);
    }

    /// Sets whether files can neither be created nor grow.
    pub(crate) fn set_full(&self, is_full: bool) {
        self.0.with(|state| state.is_full = is_full);
    }

    /// Gives the disk the size at which so many bytes are free now, or with `None` no size.
    pub(crate) fn leave_free(&self, bytes: Option<u64>) {
        self.0
            .with(|state| state.size_bytes = bytes.map(|bytes| state.used_bytes() + bytes));
    }

    /// Fails the next sync of a file whose path contains `name`, as Linux does: the cache keeps the
    /// contents, and no later sync writes them. `None` ends that, and evicts the cache.
    pub(crate) fn fail_sync_of(&self, name: Option<&'static str>) {
        self.0.with(|state| {
            state.failing_sync = name;
            if name.is_none() {
                state.files.iter_mut().for_each(Cached::evict);
            }
        });
    }

    /// Returns whether the sync that `fail_sync_of` has chosen is still to come.
    pub(crate) fn awaits_failing_sync(&self) -> bool {
        self.0.with(|state| state.failing_sync.is_some())
    }

    /// Returns once whether a sync has failed.
    pub(crate) fn take_failed_sync(&self) -> bool {
        self.0
            .with(|state| std::mem::take(&mut state.has_failed_sync))
    }

    /// Returns whether a write may find no space.
    pub(crate) fn may_be_full(&self) -> bool {
        self.0
            .with(|state| state.is_full || state.size_bytes.is_some())
    }

    /// Frees the files without a name, as the end of their process does.
    pub(crate) fn close_files(&self) {
        self.0.with(|state| state.unnamed.clear());
    }

    /// Loses unsynced work. Changes of names survive up to some point, because the journal of a
    /// file system keeps their order. Each file loses all its unsynced sectors, or any of them.
    pub(crate) fn lose_power(&self) {
        self.0.with(|state| {
            let names = &mut state.names;
            names.sync_up_to(rand::random_range(names.synced..=names.version()));
            names.drop_unsynced();
            for file in &mut state.files {
                if rand::random() {
                    let unsynced = file.unsynced.iter();
                    unsynced.for_each(|change| tear(&mut file.durable, change));
                }
                file.drop_unsynced();
            }
        });
    }

    fn wait_for_sync(&self, bytes: usize) {
        let now = scheduler::now();
        let queued = self.0.with(|state| state.volume.enqueue(now, bytes));
        let (time, (delay, until)) = self.0.with(|state| (state.sync_time, state.slowness));
        let delay = delay.min(until.saturating_sub(now));
        scheduler::sleep(time.mul_f64(rand::random_range(0.5..1.5)) + delay + queued);
    }

    fn file(&self, inode: io::Result<usize>) -> io::Result<Arc<dyn DiskFile>> {
        let (disk, inode) = (self.clone(), inode?);
        Ok(Arc::new(SimulatedFile { disk, inode }))
    }
}

/// Applies each sector of a change, or not.
fn tear(file: &mut Vec<u8>, change: &FileChange) {
    let FileChange::Write(offset, bytes) = change else {
        if rand::random() {
            change.apply(file);
        }
        return;
    };
    let (mut at, mut rest) = (*offset, &bytes[..]);
    while !rest.is_empty() {
        let (sector, later) = rest.split_at(rest.len().min(SECTOR_BYTES - at % SECTOR_BYTES));
        if rand::random() {
            write(file, at, sector);
        }
        (at, rest) = (at + sector.len(), later);
    }
}

/// Each disk has one process at a time, so there is nobody to keep out.
#[derive(Debug)]
struct Lock;

impl DiskLock for Lock {}

impl Disk for SimulatedDisk {
    /// Every directory exists.
    fn create_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.with(|state| {
            let paths = state.names.current.keys();
            let inside = paths.filter(|path| path.parent() == Some(dir));
            let names = inside.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
            Ok(names.collect())
        })
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.file(self.0.with(|state| {
            let inode = state.new_file()?;
            state.add_name(path, inode)
        }))
    }

    fn create_unnamed(&self, _dir: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.file(self.0.with(|state| {
            let inode = state.new_file()?;
            state.unnamed.insert(inode, 0);
            Ok(inode)
        }))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.file(self.0.with(|state| state.find(path)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.with(|state| {
            let added = Some((to.to_owned(), state.find(from)?));
            let removed = Some(from.to_owned());
            state.names.change(NameChange { removed, added });
            Ok(())
        })
    }

    fn link(&self, file: &Path, name: &Path) -> io::Result<()> {
        self.0.with(|state| {
            state.check_space(0)?;
            state.add_name(name, state.find(file)?).map(drop)
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.with(|state| {
            state.find(path)?;
            state.names.change(NameChange {
                removed: Some(path.to_owned()),
                added: None,
            });
            Ok(())
        })
    }

    fn sync_dir(&self, _dir: &Path) -> io::Result<()> {
        let version = self.0.with(|state| state.names.version());
        self.wait_for_sync(0);
        self.0.with(|state| state.names.sync_up_to(version));
        Ok(())
    }

    fn sync_tree(&self, dir: &Path) -> io::Result<()> {
        self.sync_dir(dir)?;
        self.0.with(|state| {
            let files = state.files.iter_mut();
            files.for_each(|file| file.sync_up_to(file.version()));
        });
        Ok(())
    }

    fn drop_cache(&self, path: &Path) -> io::Result<()> {
        self.0.with(|state| {
            let inode = state.find(path)?;
            state.files[inode].evict();
            Ok(())
        })
    }

    fn lock(&self, _path: &Path) -> io::Result<Box<dyn DiskLock>> {
        Ok(Box::new(Lock))
    }

    fn free_bytes(&self, _dir: &Path) -> io::Result<u64> {
        Ok(self.0.with(|state| state.free_bytes()))
    }
}

#[derive(Debug)]
struct SimulatedFile {
    disk: SimulatedDisk,
    inode: usize,
}

impl SimulatedFile {
    fn with<R>(&self, work: impl FnOnce(&mut Cached<Vec<u8>, FileChange>) -> R) -> R {
        self.disk.0.with(|state| work(&mut state.files[self.inode]))
    }
}

impl Drop for SimulatedFile {
    fn drop(&mut self) {
        self.disk.0.with(|state| state.unnamed.remove(&self.inode));
    }
}

impl DiskFile for SimulatedFile {
    fn write_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        let mut bytes = Vec::new();
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        let written = bytes.len();
        if let growth @ 1.. = (offset + written as u64).saturating_sub(self.len()?) {
            self.disk.0.with(|state| state.check_space(growth))?;
        }
        self.remap_blocks(offset..offset + written as u64);
        self.note_if_damaged(&bytes);
        self.with(|file| file.change(FileChange::Write(offset as usize, bytes)));
        Ok(written)
    }

    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.check_blocks(offset..self.len()?.min(offset + into.len() as u64))?;
        self.with(|file| {
            let mut rest = file.current.get(offset as usize..).unwrap_or_default();
            io::Read::read(&mut rest, into)
        })
    }

    fn sync(&self) -> io::Result<()> {
        let version = self.with(|file| file.version());
        let bytes = |change: &FileChange| match change {
            FileChange::Write(_, bytes) => bytes.len(),
            FileChange::SetLen(_) => 0,
        };
        self.disk
            .wait_for_sync(self.with(|file| file.unsynced.iter().map(bytes).sum()));
        if self.disk.0.with(|state| state.fail_sync(self.inode)) {
            return Err(io::Error::other(FAILED_WRITE));
        }
        self.with(|file| file.sync_up_to(version));
        Ok(())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.with(|file| file.change(FileChange::SetLen(bytes as usize)));
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.disk.0.with(|state| {
            state.check_space(bytes)?;
            state.unnamed.insert(self.inode, bytes);
            Ok(())
        })
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.with(|file| file.current.len() as u64))
    }

    fn link_count(&self) -> io::Result<u64> {
        self.disk.0.with(|state| {
            let inodes = state.names.current.values();
            Ok(inodes.filter(|inode| **inode == self.inode).count() as u64)
        })
    }
}
