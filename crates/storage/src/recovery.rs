//! What a data directory holds after a restart, and the replay of its journal.
//!
//! Finds and checks; decides nothing: the owner compares indexes with what its checkpoints cover.
//! Everything here may be cut short by a kill and done again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender};
use std::time::{Duration, Instant};

use crate::checkpoint::{Checkpoint, Checkpoints};
use crate::disk::Disk;
use crate::error::{During, Result, StorageError};
use crate::journal::pool::{self, FreeFile, SealedFile};
use crate::journal::scan::{Age, ReplayedRecord, Scanner};
use crate::journal::{record, write_end};
use crate::location::{FileId, StoreId, StreamId};
use crate::manifest::Manifest;
use crate::segment::SegmentStore;

const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// Records go to the visitor in loads of about so many bytes.
const LOAD_BYTES: usize = 1 << 20;
/// Loads that were read and not visited. Whoever visits them keeps most, so that the bound is rather one of
/// waste: half of the journal's usual cap.
const LOADS_AHEAD_MAX: usize = 128;

/// A data directory that is open but not running: what was saved can be looked at, then the journal is
/// replayed.
#[derive(Debug)]
pub struct Recovery {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segments: Arc<SegmentStore>,
    checkpoints: Arc<Checkpoints>,
    manifest: Arc<Manifest>,
}

/// The proof that the journal was replayed, for `Storage::start`.
#[derive(Debug)]
pub struct Replayed {
    pub(crate) next: FileId,
    pub(crate) free: Vec<FreeFile>,
    pub(crate) sealed: Vec<SealedFile>,
    pub(crate) last: HashMap<StreamId, u64>,
    records: u64,
}

impl Recovery {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        segments: Arc<SegmentStore>,
        checkpoints: Arc<Checkpoints>,
        manifest: Arc<Manifest>,
    ) -> Self {
        Self {
            disk,
            dir,
            segments,
            checkpoints,
            manifest,
        }
    }

    /// Every store that has a checkpoint or a segment, in order. What no owner knows any more should be
    /// dropped.
    pub fn stores(&self) -> Vec<StoreId> {
        let mut stores: BTreeSet<_> = self.segments.stores().into_iter().collect();
        stores.extend(self.checkpoints.stores());
        stores.into_iter().collect()
    }

    /// The last durable state of a store.
    pub fn checkpoint(&self, store: StoreId) -> Result<Option<Checkpoint>> {
        self.checkpoints.get(store)
    }

    /// Visits every record of the journal, in order. A torn tail of the newest file is cut; a bad
    /// record elsewhere is an error that names file and offset. An error of the visitor ends the replay.
    ///
    /// Another thread reads ahead of the visitor.
    pub fn replay<E: From<StorageError>>(
        self,
        mut visit: impl FnMut(ReplayedRecord) -> std::result::Result<(), E>,
    ) -> std::result::Result<Replayed, E> {
        let (used, free) = self.files()?;
        let mut progress = Progress::new(&used);
        std::thread::scope(|scope| {
            let (loads, read) = mpsc::sync_channel(LOADS_AHEAD_MAX);
            let reader = scope.spawn(|| self.read(&used, &free, Ahead::new(loads)));
            for record in read.into_iter().flatten() {
                progress.record(&record);
                visit(record)?;
            }
            let read = reader.join().unwrap_or_else(|panic| resume_unwind(panic));
            progress.finished();
            Ok(read?)
        })
    }

    /// Hands on every record of the files in use.
    fn read(&self, used: &[FileId], free: &[FileId], mut ahead: Ahead) -> Result<Replayed> {
        let mut replayed = Replayed {
            next: FileId(1),
            free: Vec::new(),
            sealed: Vec::new(),
            last: self.checkpoints.last_indexes(),
            records: 0,
        };
        // A file that became a segment has left no name here.
        let given_up = self.checkpoints.last_file();
        let last = used.iter().chain(free).copied().fold(given_up, FileId::max);
        replayed.next = FileId(last.0 + 1);
        for id in used {
            let age = match Some(id) == used.last() {
                true => Age::Newest,
                false => Age::Older,
            };
            self.read_file(*id, age, &mut replayed, &mut ahead)?;
        }
        ahead.send()?;
        for id in free {
            replayed
                .free
                .push(pool::found_free(&*self.disk, &self.dir, *id)?);
        }
        Ok(replayed)
    }

    /// Generations in use and generations of free files, each in order.
    fn files(&self) -> Result<(Vec<FileId>, Vec<FileId>)> {
        let names = self.disk.list(&self.dir).during("list", &self.dir)?;
        let mut files: Vec<_> = names
            .iter()
            .filter_map(|name| pool::parse_name(name))
            .collect();
        files.sort_unstable();
        let (used, free): (Vec<_>, Vec<_>) = files.into_iter().partition(|(_, used)| *used);
        let ids = |files: Vec<(FileId, bool)>| files.into_iter().map(|(id, _)| id).collect();
        Ok((ids(used), ids(free)))
    }

    fn read_file(
        &self,
        id: FileId,
        age: Age,
        replayed: &mut Replayed,
        ahead: &mut Ahead,
    ) -> Result<()> {
        let path = pool::used_path(&self.dir, id);
        let file = self.disk.open(&path).during("open", &path)?;
        let scan = Scanner::open(&*file, &path, id, age)?.scan(|record| ahead.push(record))?;
        // What the manifest lists was durable, so it is no torn tail.
        let (end, ended) = scan
            .as_ref()
            .map_or((0, false), |scan| (scan.end, scan.ended));
        let listed = self.manifest.journal_offset(id);
        if listed.is_some_and(|listed| end < listed || (end == listed && !ended)) {
            return Err(StorageError::Corrupt {
                path,
                offset: end,
                what: "invalid record",
            });
        }
        let Some(scan) = scan.filter(|scan| scan.records > 0) else {
            replayed
                .free
                .extend(pool::let_go(&*self.disk, &self.dir, id)?);
            return Ok(());
        };
        if age == Age::Newest {
            // Read back, but perhaps only from the page cache of a process that was killed.
            file.sync().during("sync", &path)?;
            self.disk.sync_dir(&self.dir).during("sync", &self.dir)?;
        }
        if !scan.ended {
            // What lies behind may be the torn rest of a write. The mark makes it meaningless for
            // good, before a younger file makes this one count as complete.
            write_end(&*file, &path, id, scan.capacity, scan.end)?;
        }
        // A file that has no room for an end mark is listed by its first record.
        let last_record = match scan.end + record::RECORD_HEADER_BYTES <= scan.capacity {
            true => scan.end,
            false => record::FILE_HEADER_BYTES,
        };
        self.manifest.note_journal(id, last_record);
        replayed.records += scan.records;
        for (stream, index) in &scan.last {
            let last = replayed.last.entry(*stream).or_default();
            *last = (*index).max(*last);
        }
        let last = scan.last.into_iter().collect();
        replayed.sealed.push(SealedFile {
            id,
            capacity: scan.capacity,
            end: scan.end,
            landmarks: scan.landmarks,
            last,
        });
        Ok(())
    }
}

/// What was read and is on its way to the visitor.
struct Ahead {
    loads: SyncSender<Vec<ReplayedRecord>>,
    load: Vec<ReplayedRecord>,
    bytes: usize,
}

impl Ahead {
    fn new(loads: SyncSender<Vec<ReplayedRecord>>) -> Self {
        Self {
            loads,
            load: Vec::new(),
            bytes: 0,
        }
    }

    fn push(&mut self, record: ReplayedRecord) -> Result<()> {
        self.bytes += size_of::<ReplayedRecord>() + record.payload.len();
        self.load.push(record);
        match self.bytes < LOAD_BYTES {
            true => Ok(()),
            false => self.send(),
        }
    }

    fn send(&mut self) -> Result<()> {
        self.bytes = 0;
        let sent = self.loads.send(std::mem::take(&mut self.load));
        // Only a visitor that failed listens no more, and then its own error is told.
        sent.map_err(|_| StorageError::WrongState("no longer being replayed"))
    }
}

impl Replayed {
    /// Records that were visited.
    pub fn records(&self) -> u64 {
        self.records
    }

    /// Highest index of the stream that was ever used, as far as anything durable depends on it.
    pub fn last_index(&self, stream: StreamId) -> u64 {
        self.last.get(&stream).copied().unwrap_or(0)
    }

    /// `last_index` of all streams that have one, in order.
    pub fn last_indexes(&self) -> BTreeMap<StreamId, u64> {
        self.last
            .iter()
            .map(|(stream, index)| (*stream, *index))
            .collect()
    }
}

/// A log line each second while a long replay runs.
struct Progress<'a> {
    files: &'a [FileId],
    records: u64,
    bytes: u64,
    started: Instant,
    told: Instant,
}

impl<'a> Progress<'a> {
    fn new(files: &'a [FileId]) -> Self {
        let started = Instant::now();
        Self {
            files,
            records: 0,
            bytes: 0,
            started,
            told: started,
        }
    }

    fn record(&mut self, record: &ReplayedRecord) {
        self.records += 1;
        self.bytes += u64::from(record.at.len);
        // The clock is asked seldom; 64 records take well below a second.
        if self.records.is_multiple_of(64) && self.told.elapsed() >= PROGRESS_EVERY {
            self.told = Instant::now();
            let files_done = self.files.partition_point(|file| *file < record.at.file);
            tracing::info!(
                records = self.records,
                bytes = self.bytes,
                percent = files_done * 100 / self.files.len().max(1),
                "replaying the journal"
            );
        }
    }

    fn finished(&self) {
        tracing::info!(
            records = self.records,
            bytes = self.bytes,
            files = self.files.len(),
            elapsed_ms = self.started.elapsed().as_millis() as u64,
            "journal replayed"
        );
    }
}
