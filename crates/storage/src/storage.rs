//! The life cycle of a data directory: open, recover, start and stop. [`Storage`] connects the
//! journal, the segments and the checkpoints, and owns the journal and background threads.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::background::Background;
use crate::backup::{self, BackupImage};
use crate::checkpoint::{self, Checkpoints};
use crate::data_dir::{JOURNAL, PAGED, SEGMENTS, lock};
use crate::disk::{Disk, DiskLock, RealDisk};
use crate::disk_full::{RetryOnFull, ShortageRetry};
use crate::error::{IoContext, Result, StorageError};
use crate::free_space::FreeSpace;
use crate::journal::headroom::JournalHeadroom;
use crate::journal::pool::Pool;
use crate::journal::sync_times::SyncTimes;
use crate::journal::{self, Journal, JournalHandle};
use crate::location::{StoreId, Tier};
use crate::loss::LostFile;
use crate::manifest::{self, Manifest};
use crate::notifier::Notifier;
use crate::options::Options;
use crate::owner::{FlushSink, Owner};
use crate::pace::DiskPace;
use crate::page_cache;
use crate::page_out::PageOutRequests;
use crate::recovery::{Recovery, Replayed};
use crate::salvage::SegmentFiles;
use crate::scrub::Scrubber;
use crate::segment::SegmentStore;
use crate::uncached::UncachedDisk;
use crate::verify::{file_at, name_of, verify};

/// The names in a data directory that hold the storage's durable data.
pub const DURABLE_ENTRIES: [&str; 5] = [
    JOURNAL,
    SEGMENTS,
    checkpoint::NAME,
    manifest::NAMES[0],
    manifest::NAMES[1],
];

/// How long a shutdown waits for sealed journal files to be flushed, so that the last records can
/// be written.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(30);
const DRAIN_POLL: Duration = Duration::from_millis(1);

/// The data directory of a node. A lock file prevents two processes from sharing it.
///
/// Call `open`, read the checkpoints and replay the journal through [`Recovery`], call `start`,
/// then `attach` the owner. Call `shutdown` while the threads that apply records are still running.
/// Dropping the storage also shuts it down.
pub struct Storage {
    disk: Arc<dyn Disk>,
    /// The same disk, but it fails instead of waiting when it is full.
    plain_disk: Arc<dyn Disk>,
    dir: PathBuf,
    options: Options,
    segments: Arc<SegmentStore>,
    paged: Arc<SegmentStore>,
    page_out: Arc<PageOutRequests>,
    checkpoints: Arc<Checkpoints>,
    manifest: Arc<Manifest>,
    notifier: Arc<Notifier>,
    retry: Arc<ShortageRetry>,
    space: Arc<FreeSpace>,
    pace: Arc<DiskPace>,
    headroom: Arc<JournalHeadroom>,
    stop: Arc<AtomicBool>,
    running: Mutex<Option<Running>>,
    /// Released when all writing has ended.
    lock: Mutex<Option<Box<dyn DiskLock>>>,
}

struct Running {
    pool: Arc<Pool>,
    journal_handle: Arc<dyn JournalHandle>,
    journal: Option<JoinHandle<()>>,
    background: Option<JoinHandle<()>>,
}

/// Bytes on disk, for statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Journal files, including free ones.
    pub journal_bytes: u64,
    /// Segments that have been loaded since the start.
    pub segment_bytes: u64,
    /// Paged-out items, which do not survive a restart.
    pub paged_bytes: u64,
    /// The checkpoint file.
    pub checkpoint_bytes: u64,
}

impl DiskUsage {
    /// Returns the sum of all parts.
    pub fn total_bytes(&self) -> u64 {
        self.journal_bytes + self.segment_bytes + self.paged_bytes + self.checkpoint_bytes
    }
}

impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Storage")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl Storage {
    /// Opens a data directory on the local file system, and creates it if it does not exist.
    pub fn open(dir: &Path, options: Options) -> Result<(Self, Recovery)> {
        Self::open_on(Arc::new(RealDisk), dir, options)
    }

    /// As `open`, on the given disk.
    pub fn open_on(disk: Arc<dyn Disk>, dir: &Path, options: Options) -> Result<(Self, Recovery)> {
        let options = options.validated()?;
        let headroom = Arc::new(JournalHeadroom::new(&options));
        let space = FreeSpace::new(Arc::clone(&disk), dir.to_path_buf(), options.reserve_bytes);
        let space = Arc::new(space);
        let retry = Arc::new(ShortageRetry::new(Arc::clone(&space)));
        let (plain_disk, pace) = (disk, Arc::<DiskPace>::default());
        let retrying = |pace| -> Arc<dyn Disk> {
            let (disk, retry) = (Arc::clone(&plain_disk), Arc::clone(&retry));
            Arc::new(RetryOnFull { disk, retry, pace })
        };
        let disk = retrying(Some(Arc::clone(&pace)));
        disk.create_dir(dir).during("create", dir)?;
        // The parent of a relative path with one component is the working directory.
        let parent = dir.parent().filter(|parent| !parent.is_empty());
        let parent = parent.unwrap_or(Path::new("."));
        match disk.sync_dir(parent) {
            // A parent with mode 0711 cannot be opened. This user did not create anything in it.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            synced => synced.during("sync", parent)?,
        }
        let lock = lock(&*disk, dir)?;
        backup::remove_stale_links(&*disk, dir)?;
        let [journal_dir, segments_dir, paged_dir] =
            [JOURNAL, SEGMENTS, PAGED].map(|name| dir.join(name));
        for created in [&journal_dir, &segments_dir, &paged_dir] {
            disk.create_dir(created).during("create", created)?;
        }
        disk.sync_dir(dir).during("sync", dir)?;
        page_cache::drop_outside_segments(&*disk, dir)?;
        checkpoint::require_checkpoint_file(&*disk, dir, &[&journal_dir, &segments_dir])?;
        let stored = manifest::read(&*disk, dir)?;
        let listing = stored.as_ref().map(|stored| &stored.listing);
        if options.cuts_unreadable_ends {
            page_cache::replace_unreadable_ends(&*disk, dir, listing)?;
        }
        let (losses, verified) = verify(&*disk, dir, listing)?;
        if !losses.is_empty() {
            return Err(StorageError::Lost(losses));
        }
        page_cache::drop_unlisted_segments(
            &*disk,
            dir,
            listing,
            &verified,
            options.cuts_unreadable_ends,
        )?;
        let notifier = Arc::new(Notifier::default());
        // Before the checkpoint file is created or upgraded, because its format implies a manifest.
        let manifest = Arc::new(Manifest::open(
            Arc::clone(&disk),
            dir,
            &segments_dir,
            stored,
            Arc::clone(&notifier),
        )?);
        let checkpoints = Checkpoints::open(
            Arc::clone(&disk),
            dir,
            options.checkpoint_rewrite_bytes_min,
            Arc::clone(&manifest),
        )?;
        let open_segments = |dir: &Path, tier: Tier| {
            let notifier = Arc::clone(&notifier);
            let manifest = (tier == Tier::Durable).then(|| Arc::clone(&manifest));
            let disk = retrying((tier == Tier::Durable).then(|| Arc::clone(&pace)));
            SegmentStore::open(disk, dir, tier, &options, notifier, manifest).map(Arc::new)
        };
        let segments = open_segments(&segments_dir, Tier::Durable)?;
        let paged = open_segments(&paged_dir, Tier::Paged)?;
        let checkpoints = Arc::new(checkpoints);
        let recovery = Recovery::new(
            Arc::clone(&disk),
            journal_dir,
            Arc::clone(&segments),
            Arc::clone(&checkpoints),
            Arc::clone(&manifest),
            verified,
        );
        let storage = Self {
            plain_disk,
            disk,
            dir: dir.to_path_buf(),
            options,
            segments,
            paged,
            page_out: Arc::default(),
            checkpoints,
            manifest,
            notifier,
            retry,
            space,
            pace,
            headroom,
            stop: Arc::default(),
            running: Mutex::new(None),
            lock: Mutex::new(Some(lock)),
        };
        Ok((storage, recovery))
    }

    /// Starts the journal thread, which reports durable records to `sink`. The replayed files are
    /// not flushed until an owner is attached.
    pub fn start<T: Send + 'static>(
        &self,
        replayed: Replayed,
        sink: Arc<dyn FlushSink<T>>,
    ) -> Result<Journal<T>> {
        let mut running = self.running.lock();
        if running.is_some() || self.stop.load(Ordering::Acquire) {
            return Err(StorageError::WrongState("already started"));
        }
        let Replayed {
            next,
            free,
            sealed,
            last_indexes: last,
            ..
        } = replayed;
        let pool = Pool::new(
            Arc::clone(&self.disk),
            self.dir.join(JOURNAL),
            (&self.options, Arc::clone(&self.headroom)),
            next,
            free,
            sealed,
            Arc::clone(&self.notifier),
        )?;
        let pool = Arc::new(pool);
        let manifest = Arc::clone(&self.manifest);
        let started = journal::start(&self.options, &pool, &self.pace, manifest, last, sink)
            .during("start the journal thread of", &self.dir)?;
        self.retry.enable();
        let journal = Some(started.thread);
        *running = Some(Running {
            pool,
            journal_handle: started.handle,
            journal,
            background: None,
        });
        Ok(started.journal)
    }

    /// Starts the background thread, which flushes sealed journal files with the owner's help, the
    /// replayed ones first. The owner is kept until `shutdown`.
    pub fn attach(&self, owner: Arc<dyn Owner>) -> Result<()> {
        let mut running = self.running.lock();
        let Some(running) = running
            .as_mut()
            .filter(|running| running.background.is_none())
        else {
            return Err(StorageError::WrongState(
                "not started, or already has an owner",
            ));
        };
        let background = Background {
            disk: Arc::clone(&self.disk),
            dir: self.dir.clone(),
            pool: Arc::clone(&running.pool),
            segments: Arc::clone(&self.segments),
            paged: Arc::clone(&self.paged),
            page_out: Arc::clone(&self.page_out),
            checkpoints: Arc::clone(&self.checkpoints),
            manifest: Arc::clone(&self.manifest),
            journal: Arc::clone(&running.journal_handle),
            owner,
            notifier: Arc::clone(&self.notifier),
            stop: Arc::clone(&self.stop),
            space: Arc::clone(&self.space),
            pending_deletes: Default::default(),
            plain_disk: Arc::clone(&self.plain_disk),
            compact_after: Instant::now().into(),
            is_cap_exceeded: false.into(),
            has_carried: false.into(),
            next_check: Instant::now().into(),
            flush_up_to: None.into(),
        };
        let thread = background
            .start()
            .during("start the background thread of", &self.dir)?;
        running.background = Some(thread);
        Ok(())
    }

    /// The durable tier: items that outlived their journal file.
    pub fn segments(&self) -> &Arc<SegmentStore> {
        &self.segments
    }

    /// The paged tier: items that were paged out of memory and need not survive a restart.
    pub fn paged(&self) -> &Arc<SegmentStore> {
        &self.paged
    }

    /// The segments of a tier.
    pub fn tier(&self, tier: Tier) -> &Arc<SegmentStore> {
        match tier {
            Tier::Durable => &self.segments,
            Tier::Paged => &self.paged,
        }
    }

    /// Requests that the store's items be moved out of memory, except for the first `keep_bytes`.
    /// Returns at once. The background thread moves them and reports each move through
    /// `Owner::relocated`. A request that is still pending is merged with this one.
    pub fn page_out(&self, store: StoreId, keep_bytes: u64) {
        self.page_out.request(store, keep_bytes);
        self.notifier.notify();
    }

    /// Lists the segment files as they are on disk now.
    pub fn segment_files(&self) -> Result<SegmentFiles> {
        SegmentFiles::list(Arc::clone(&self.plain_disk), &self.dir)
    }

    /// The checkpoints of the stores.
    pub fn checkpoints(&self) -> &Arc<Checkpoints> {
        &self.checkpoints
    }

    /// Deletes a store with its items and its checkpoint. It does no I/O itself, so it may be
    /// called under the owner's locks. After a crash the store may appear in `Recovery::stores`
    /// again.
    pub fn drop_store(&self, store: StoreId) {
        self.segments.drop_store(store);
        self.paged.drop_store(store);
        self.checkpoints.remove(store);
    }

    /// Captures the durable files for a backup. No record is reported to the sink while
    /// `while_paused` runs, and none that was reported before is missing from the image.
    ///
    /// Only one image may exist at a time, and every store must have been recovered since the
    /// start.
    ///
    /// # Errors
    /// The storage is not running, or its file system has no hard links.
    pub fn capture_backup(&self, while_paused: impl FnOnce()) -> Result<BackupImage> {
        let pool = self
            .running
            .lock()
            .as_ref()
            .map(|running| Arc::clone(&running.pool));
        let pool = pool.ok_or(StorageError::WrongState("not running"))?;
        let source = backup::CaptureSource {
            disk: &self.disk,
            plain_disk: &*self.plain_disk,
            dir: &self.dir,
            manifest: &self.manifest,
            checkpoints: &self.checkpoints,
            pool: &pool,
        };
        source.capture(while_paused)
    }

    /// Returns a scrubber that reads no more than this many bytes a second.
    pub fn scrubber(&self, bytes_per_second: u64) -> Scrubber {
        Scrubber {
            disk: Arc::new(UncachedDisk {
                disk: Arc::clone(&self.disk),
                bytes_per_second,
                stop: Arc::clone(&self.stop),
            }),
            dir: self.dir.clone(),
            manifest: Arc::clone(&self.manifest),
            checkpoints: Arc::clone(&self.checkpoints),
            segments: Arc::clone(&self.segments),
        }
    }

    /// Starts the repair of the file that an error shows to be damaged, if there is one.
    pub fn report_damage(&self, error: &StorageError) {
        match error.damaged_path().and_then(file_at) {
            Some(LostFile::Segment(store, segment)) => {
                self.segments.mark_damaged(store, segment, error)
            }
            Some(file) => self.manifest.damaged.insert(file, error),
            None => {}
        }
    }

    /// Returns the damaged files that are still in use, relative to the data directory.
    pub fn damaged_files(&self) -> Vec<PathBuf> {
        self.manifest
            .damaged
            .list()
            .into_iter()
            .map(name_of)
            .collect()
    }

    /// Returns the number of damaged files that were replaced or emptied since the start.
    pub fn repaired_files(&self) -> u64 {
        self.manifest.damaged.replaced()
    }

    /// Bytes on disk. This waits for no I/O, and takes constant time.
    pub fn disk_usage(&self) -> DiskUsage {
        let journal_bytes = self
            .running
            .lock()
            .as_ref()
            .map_or(0, |running| running.pool.total_bytes());
        DiskUsage {
            journal_bytes,
            segment_bytes: self.segments.file_bytes(),
            paged_bytes: self.paged.file_bytes(),
            checkpoint_bytes: self.checkpoints.file_bytes(),
        }
    }

    /// The size at which the journal stops growing and recycles its files.
    pub fn journal_cap_bytes(&self) -> u64 {
        self.options.journal_bytes_max
    }

    /// Returns the gauge by which the owner can slow its writers before the journal reaches its cap.
    pub fn journal_headroom(&self) -> Arc<JournalHeadroom> {
        Arc::clone(&self.headroom)
    }

    /// See [`Journal::seal`]. Does nothing unless the journal runs.
    pub fn seal_journal_file(&self) {
        if let Some(running) = &*self.running.lock() {
            running.journal_handle.seal();
        }
    }

    /// Returns whether a sealed journal file, such as a replayed one, is waiting to be flushed.
    pub fn has_sealed_journal_files(&self) -> bool {
        let running = self.running.lock();
        running
            .as_ref()
            .is_some_and(|running| running.pool.oldest().is_some())
    }

    /// Bytes that may still be written to the file system of the directory, including the reserve.
    pub fn free_bytes(&self) -> Result<u64> {
        self.space.bytes()
    }

    /// Files that may still be created on that file system, if it limits their number.
    pub fn free_inodes(&self) -> Result<Option<u64>> {
        self.space.inodes()
    }

    /// See [`Options::reserve_bytes`].
    pub fn reserve_bytes(&self) -> u64 {
        self.options.reserve_bytes
    }

    /// Returns whether an operation is waiting for disk space or a file descriptor, or writes live on
    /// the reserve. Both end by themselves when the shortage does.
    pub fn is_disk_full(&self) -> bool {
        self.retry.is_waiting() || self.space.is_depleted()
    }

    /// Returns whether the journal cannot append, because not even the reserve has room.
    pub fn is_out_of_space(&self) -> bool {
        self.retry.is_waiting() && self.space.is_reserve_empty()
    }

    /// Sets whether disk space is low, and the owner has therefore blocked its publishers. While it
    /// is, free journal files are removed instead of kept for recycling, sealed ones are flushed
    /// without delay, and writes may use the reserve.
    pub fn set_low_disk(&self, is_low: bool) -> Result<()> {
        self.space.allow_release(is_low);
        let running = self.running.lock();
        running
            .as_ref()
            .map_or(Ok(()), |running| running.pool.set_low_disk(is_low))
    }

    /// If the disk is saturated, so that the journal's records keep waiting for earlier writes,
    /// returns the bytes that it takes per second. This waits for no I/O.
    pub fn saturation(&self) -> Option<u64> {
        self.pace
            .saturation(Instant::now())
            .filter(|_| !self.is_disk_full())
    }

    /// Lists all synced data in the manifest, so that no start can take its damage for a torn write.
    /// Call it for items that no journal file has. Just after a start, this is left to the first save.
    pub fn save_manifest(&self) -> Result<()> {
        if self.manifest.may_save.load(Ordering::Acquire) {
            self.manifest.save()?;
        }
        Ok(())
    }

    /// Returns the durations of the journal's syncs; empty before it is started.
    pub fn sync_times(&self) -> SyncTimes {
        let running = self.running.lock();
        running
            .as_ref()
            .map(|running| running.pool.sync_histogram.times())
            .unwrap_or_default()
    }

    /// Refuses further records, syncs and reports the queued ones, and stops both threads. A flush
    /// in progress is finished, so the owner and the sink must still respond. Afterwards the
    /// directory can be opened again, even while this value still exists.
    pub fn shutdown(&self) -> Result<()> {
        let ended = self.stop_threads();
        self.lock.lock().take();
        ended
    }

    fn stop_threads(&self) -> Result<()> {
        let Some(mut running) = self.running.lock().take() else {
            self.stop.store(true, Ordering::Release);
            return Ok(());
        };
        running.journal_handle.close();
        wait_for_journal(&running, &self.retry);
        join(running.journal.take());
        self.retry.abort();
        self.stop.store(true, Ordering::Release);
        self.notifier.notify();
        let had_owner = running.background.is_some();
        join(running.background.take());
        if let Some(poisoned) = running.journal_handle.poisoned() {
            return Err(poisoned.into());
        }
        // Write the removals that no set has included yet.
        self.checkpoints.put(&[])?;
        if !had_owner {
            // Only the background thread syncs the segments that a killed process left.
            return Ok(());
        }
        self.manifest
            .save()
            .inspect_err(|error| running.journal_handle.poison(error))
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        if let Err(error) = self.shutdown() {
            tracing::error!(%error, "failed to shut down the storage cleanly");
        }
    }
}

/// Waits until the journal thread has written all records. If it is still waiting for a file or for
/// disk space after the timeout, that wait is aborted.
fn wait_for_journal(running: &Running, retry: &ShortageRetry) {
    let timeout = running
        .background
        .as_ref()
        .map_or(Duration::ZERO, |_| DRAIN_TIME_MAX);
    let deadline = Instant::now() + timeout;
    let finished = || running.journal.as_ref().is_none_or(JoinHandle::is_finished);
    while !finished() && Instant::now() < deadline {
        std::thread::sleep(DRAIN_POLL);
    }
    running.pool.stop();
    if !finished() {
        retry.abort();
    }
}

fn join(thread: Option<JoinHandle<()>>) {
    let Some(thread) = thread else { return };
    // If the last handle is dropped on one of the storage threads, that thread must not join
    // itself.
    if thread.thread().id() == std::thread::current().id() {
        return;
    }
    if thread.join().is_err() {
        tracing::error!("a storage thread panicked");
    }
}
