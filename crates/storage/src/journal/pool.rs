//! The files of the journal: which are free, which are full and wait to be flushed, and how many may be.
//!
//! Shared by the journal thread, which takes files, and the background thread, which gives them back.
//! Knows names and sizes, not what is inside.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::blocks::Blocks;
use super::record::{self, FileHeader};
use super::sparse_index::Landmarks;
use super::sync_times::SyncClock;
use crate::disk::{Disk, DiskFile, read_full_at};
use crate::error::{During, Result};
use crate::location::{FileId, StreamId};
use crate::notifier::Bell;
use crate::options::Options;

const IN_USE: &str = "journal";
const FREE: &str = "free";
/// Room beyond the cap that is given at a time: the record that helps waits behind all that is under way.
const OVERDRAFT_BYTES: u64 = 64 << 20;
/// Time before the first of them. It doubles with each, to four seconds.
const OVERDRAFT_AFTER: Duration = Duration::from_millis(250);
const OVERDRAFT_DOUBLED_MAX: u32 = 4;

/// A full file whose live items are not in segments yet.
#[derive(Debug, Clone)]
pub(crate) struct SealedFile {
    pub(crate) id: FileId,
    pub(crate) capacity: u64,
    /// Where its records end.
    pub(crate) end: u64,
    pub(crate) landmarks: Landmarks,
    /// The highest index of each stream that has records in it.
    pub(crate) last: Vec<(StreamId, u64)>,
}

impl SealedFile {
    /// Where its end mark ends: nothing behind means anything to the journal.
    pub(crate) fn end_with_mark(&self) -> u64 {
        let marked = self.end + record::RECORD_HEADER_BYTES;
        if marked > self.capacity {
            self.end
        } else {
            marked
        }
    }
}

/// A file that holds nothing of value. Named by the last generation that it held.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FreeFile {
    pub(crate) id: FileId,
    pub(crate) bytes: u64,
}

/// A file to be written from its start.
#[derive(Debug)]
pub(crate) struct FreshFile {
    pub(crate) id: FileId,
    pub(crate) path: PathBuf,
    /// Takes whole blocks only.
    pub(crate) file: Arc<dyn DiskFile>,
    pub(super) blocks: Blocks,
    pub(crate) capacity: u64,
    /// Bytes that exist on disk, so that writing over them changes no length.
    pub(crate) zeroed: u64,
}

#[derive(Debug)]
pub(crate) struct Pool {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file_bytes: u64,
    bytes_max: u64,
    bytes_kept: u64,
    files: Mutex<Files>,
    room: Condvar,
    sealed_bell: Arc<Bell>,
    pub(crate) sync_clock: SyncClock,
}

#[derive(Debug)]
struct Files {
    next: FileId,
    free: Vec<FreeFile>,
    sealed: VecDeque<SealedFile>,
    /// Capacities of the sealed files and the one being written.
    used_bytes: u64,
    /// Room that the journal does without for a moment.
    lent_bytes: u64,
    starved: bool,
    /// How often room was given beyond the cap since one was released; not 0 while the journal is beyond it.
    overdrafts: u32,
    /// What stands for the cap meanwhile.
    allowed_bytes: u64,
    /// No file is given out any more.
    stopped: bool,
    /// No free file is kept.
    frugal: bool,
}

/// What of the pool is worth a report.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PoolStatus {
    pub(crate) used_bytes: u64,
    pub(crate) free_bytes: u64,
    pub(crate) sealed: usize,
    pub(crate) starved: bool,
}

/// Path of a file that holds records.
pub(crate) fn used_path(dir: &Path, id: FileId) -> PathBuf {
    dir.join(format!("{id}.{IN_USE}"))
}

fn free_path(dir: &Path, id: FileId) -> PathBuf {
    dir.join(format!("{id}.{FREE}"))
}

/// The generation and whether it is in use, for a file name of ours.
pub(crate) fn parse_name(name: &str) -> Option<(FileId, bool)> {
    let (id, kind) = name.split_once('.')?;
    let id = FileId(
        u64::from_str_radix(id, 16)
            .ok()
            .filter(|_| id.len() == 16)?,
    );
    match kind {
        IN_USE => Some((id, true)),
        FREE => Some((id, false)),
        _ => None,
    }
}

impl Pool {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        options: &Options,
        next: FileId,
        free: Vec<FreeFile>,
        sealed: Vec<SealedFile>,
        sealed_bell: Arc<Bell>,
    ) -> Result<Self> {
        let used_bytes = sealed.iter().map(|file| file.capacity).sum();
        let pool = Self {
            disk,
            dir,
            file_bytes: options.journal_file_bytes,
            bytes_max: options.journal_bytes_max,
            bytes_kept: options.journal_bytes_kept,
            files: Mutex::new(Files {
                next,
                free: Vec::new(),
                sealed: sealed.into(),
                used_bytes,
                lent_bytes: 0,
                starved: false,
                overdrafts: 0,
                allowed_bytes: 0,
                stopped: false,
                frugal: false,
            }),
            room: Condvar::new(),
            sealed_bell,
            sync_clock: SyncClock::default(),
        };
        for file in free {
            pool.keep_or_remove(&mut pool.files.lock(), file)?;
        }
        Ok(pool)
    }

    /// A file for records of at least `record_bytes` in all. Waits until the cap allows one more;
    /// `None` when the pool is stopped before that.
    pub(crate) fn take(&self, record_bytes: u64) -> Result<Option<FreshFile>> {
        let capacity = self
            .file_bytes
            .max(record::FILE_HEADER_BYTES + record_bytes + record::RECORD_HEADER_BYTES);
        let mut files = self.files.lock();
        // A record larger than all files together goes when it is alone, so that it goes at all.
        while files.taken_bytes() + capacity > self.bytes_max.max(files.allowed_bytes)
            && files.used_bytes > 0
        {
            if files.stopped {
                return Ok(None);
            }
            files.starved = true;
            self.sealed_bell.ring();
            self.room.wait(&mut files);
        }
        files.starved = false;
        let id = files.next;
        files.next = FileId(id.0 + 1);
        files.used_bytes += capacity;
        let recycled = files.free.pop();
        while let Some(surplus) = files.take_surplus(self.bytes_max) {
            self.remove(surplus)?;
        }
        drop(files);
        self.prepare(id, capacity, recycled).map(Some)
    }

    fn prepare(&self, id: FileId, capacity: u64, recycled: Option<FreeFile>) -> Result<FreshFile> {
        let path = used_path(&self.dir, id);
        let zeroed = match recycled {
            Some(free) => {
                let from = free_path(&self.dir, free.id);
                self.disk.rename(&from, &path).during("rename", &from)?;
                free.bytes
            }
            None => {
                self.disk.create(&path).during("create", &path)?;
                0
            }
        };
        // Before the first byte: a recycled file whose old name came back must still hold its old
        // records. And no record may be reported durable in a file whose name is not.
        self.disk.sync_dir(&self.dir).during("sync", &self.dir)?;
        let header = record::encode_file_header(id, capacity);
        let mut blocks = Blocks::beginning_with(&header).during("write", &path)?;
        let mut file = self.disk.open_for_blocks(&path).during("open", &path)?;
        let mut written = blocks.write(&*file, 0);
        if matches!(&written, Err(error) if error.kind() == io::ErrorKind::InvalidInput) {
            // Its blocks are larger than ours.
            file = self.disk.open(&path).during("open", &path)?;
            written = blocks.write(&*file, 0);
        }
        written.during("write", &path)?;
        Ok(FreshFile {
            id,
            path,
            file,
            blocks,
            capacity,
            zeroed,
        })
    }

    /// Path of a file that holds records.
    pub(crate) fn path(&self, id: FileId) -> PathBuf {
        used_path(&self.dir, id)
    }

    /// The file is full and durable: the background thread may flush it.
    pub(crate) fn seal(&self, file: SealedFile) {
        self.files.lock().sealed.push_back(file);
        self.sealed_bell.ring();
    }

    /// The oldest sealed file, if it is time to flush it: there are more than may be kept, the journal waits
    /// for one, or the disk is short of room.
    pub(crate) fn oldest_due(&self) -> Option<SealedFile> {
        let files = self.files.lock();
        let sealed_bytes: u64 = files.sealed.iter().map(|file| file.capacity).sum();
        let lacks_room = files.starved || files.frugal || files.overdrafts > 0;
        let is_due = sealed_bytes > self.bytes_kept || lacks_room;
        files.sealed.front().filter(|_| is_due).cloned()
    }

    /// The sealed files, and where each ends.
    pub(crate) fn sealed_ends(&self) -> Vec<(FileId, u64)> {
        let files = self.files.lock();
        let sealed = files.sealed.iter();
        sealed.map(|file| (file.id, file.end_with_mark())).collect()
    }

    /// Bytes of sealed files that may wait before the oldest is flushed.
    pub(crate) fn bytes_kept(&self) -> u64 {
        self.bytes_kept
    }

    /// The oldest sealed file, due or not.
    pub(crate) fn oldest(&self) -> Option<SealedFile> {
        self.files.lock().sealed.front().cloned()
    }

    /// Makes room for what a compaction writes before it frees anything, so that journal and segments keep
    /// within their bound together: the journal does without half a file until `end_loan`. False when it is at
    /// its cap and must release a file first; it takes no other before the loan has ended.
    pub(crate) fn lend(&self) -> Result<bool> {
        let mut files = self.files.lock();
        files.lent_bytes = self.file_bytes / 2;
        while let Some(surplus) = files.take_surplus(self.bytes_max) {
            let path = free_path(&self.dir, surplus.id);
            let remove = || self.disk.remove_gently(&path, &|| self.lacks_room());
            MutexGuard::unlocked(&mut files, remove).during("remove", &path)?;
        }
        Ok(files.taken_bytes() <= self.bytes_max)
    }

    pub(crate) fn end_loan(&self) {
        let lent_bytes = std::mem::take(&mut self.files.lock().lent_bytes);
        // Whoever waits in vain rings for the background thread, which comes by here.
        if lent_bytes > 0 {
            self.room.notify_all();
        }
    }

    /// Whether the journal waits for a file, and has waited long enough for its oldest one to be applied.
    pub(crate) fn is_overdraft_due(&self, waited: Duration) -> bool {
        let files = self.files.lock();
        files.starved
            && waited >= OVERDRAFT_AFTER * 2u32.pow(files.overdrafts.min(OVERDRAFT_DOUBLED_MAX))
    }

    /// Gives room, whether the cap has it or not.
    pub(crate) fn overdraw(&self) {
        let mut files = self.files.lock();
        files.overdrafts += 1;
        files.allowed_bytes =
            files.allowed_bytes.max(files.taken_bytes()) + OVERDRAFT_BYTES.max(self.file_bytes);
        self.room.notify_all();
    }

    /// A file was released. Answers whether the journal was beyond its cap and is no more.
    pub(crate) fn end_overdraft(&self) -> bool {
        let mut files = self.files.lock();
        let is_within = files.used_bytes <= self.bytes_max || files.sealed.is_empty();
        if is_within {
            files.allowed_bytes = 0;
        }
        let was_beyond = files.overdrafts > 0;
        // Things move again: patience begins anew.
        files.overdrafts = u32::from(was_beyond && !is_within);
        was_beyond && is_within
    }

    /// Whether the journal waits for a file, or the disk is nearly full.
    pub(crate) fn lacks_room(&self) -> bool {
        let files = self.files.lock();
        files.starved || files.frugal
    }

    /// The oldest sealed file holds nothing of value any more.
    pub(crate) fn release_oldest(&self) -> Result<()> {
        let mut files = self.files.lock();
        let Some(sealed) = files.sealed.pop_front() else {
            return Ok(());
        };
        // Not synced: if the old name comes back, its records are found covered by the checkpoints.
        let free = let_go(&*self.disk, &self.dir, sealed.id)?;
        files.used_bytes -= sealed.capacity;
        files.allowed_bytes = files.allowed_bytes.saturating_sub(sealed.capacity);
        if let Some(free) = free {
            self.keep_or_remove(&mut files, free)?;
        }
        self.room.notify_all();
        Ok(())
    }

    /// A journal file that was adopted as a segment is wanted no more: it becomes a free file. False when it
    /// cannot, and is to be removed.
    pub(crate) fn take_back(&self, segment: &Path) -> Result<bool> {
        let has_room = |files: &Files| files.have_room_for(self.file_bytes, self.bytes_max);
        if !has_room(&self.files.lock()) {
            return Ok(false);
        }
        let file = match self.disk.open(segment) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            opened => opened.during("open", segment)?,
        };
        let mut header = [0; record::FILE_HEADER_BYTES as usize];
        read_full_at(&*file, &mut header, 0).during("read", segment)?;
        let FileHeader::Valid { file: id, .. } = record::decode_file_header(&header) else {
            return Ok(false);
        };
        // With another name it is in the journal still, or somebody keeps a copy of the directory.
        if file.names().during("stat", segment)? > 1 {
            return Ok(false);
        }
        let path = free_path(&self.dir, id);
        // A restored directory can have a journal file and its segment as two separate files.
        let twins = [&path, &used_path(&self.dir, id)];
        if twins.iter().any(|twin| self.disk.open(twin).is_ok()) {
            return Ok(false);
        }
        self.disk.rename(segment, &path).during("rename", segment)?;
        // If its old name came back, it would have to be a whole segment still.
        let dir = segment.parent().unwrap_or(&self.dir);
        self.disk.sync_dir(dir).during("sync", dir)?;
        let bytes = file.len().during("stat", &path)?.min(self.file_bytes);
        file.set_len(bytes).during("truncate", &path)?;
        self.keep_or_remove(&mut self.files.lock(), FreeFile { id, bytes })?;
        Ok(true)
    }

    fn keep_or_remove(&self, files: &mut Files, file: FreeFile) -> Result<()> {
        let has_room = files.have_room_for(self.file_bytes, self.bytes_max);
        if !has_room || file.bytes > self.file_bytes {
            return self.remove(file);
        }
        files.free.push(file);
        Ok(())
    }

    fn remove(&self, file: FreeFile) -> Result<()> {
        let path = free_path(&self.dir, file.id);
        self.disk.remove(&path).during("remove", &path)
    }

    /// Whether to keep no free files, and no full ones longer than they are needed: the disk is short of room.
    pub(crate) fn be_frugal(&self, frugal: bool) -> Result<()> {
        let mut files = self.files.lock();
        files.frugal = frugal;
        if frugal {
            self.sealed_bell.ring();
        }
        while let Some(free) = files.free.pop_if(|_| frugal) {
            self.remove(free)?;
        }
        Ok(())
    }

    /// Whoever waits for a file gets none.
    pub(crate) fn stop(&self) {
        self.files.lock().stopped = true;
        self.room.notify_all();
    }

    pub(crate) fn status(&self) -> PoolStatus {
        let files = self.files.lock();
        PoolStatus {
            used_bytes: files.used_bytes,
            free_bytes: files.free_bytes(),
            sealed: files.sealed.len(),
            starved: files.starved,
        }
    }
}

impl Files {
    fn free_bytes(&self) -> u64 {
        self.free.iter().map(|file| file.bytes).sum()
    }

    /// A free file for which there is no room any more.
    fn take_surplus(&mut self, bytes_max: u64) -> Option<FreeFile> {
        let is_over = self.free_bytes() + self.taken_bytes() > bytes_max;
        self.free.pop_if(|_| is_over)
    }

    /// What free files may not take.
    fn taken_bytes(&self) -> u64 {
        self.used_bytes + self.lent_bytes
    }

    /// Whether one more free file may be kept.
    fn have_room_for(&self, file_bytes: u64, bytes_max: u64) -> bool {
        !self.frugal && self.taken_bytes() + self.free_bytes() + file_bytes <= bytes_max
    }
}

/// The journal needs the file no more. It becomes a free one, unless it is a segment as well: then only
/// its name goes.
pub(crate) fn let_go(disk: &dyn Disk, dir: &Path, id: FileId) -> Result<Option<FreeFile>> {
    let path = used_path(dir, id);
    let file = disk.open(&path).during("open", &path)?;
    if file.names().during("stat", &path)? > 1 {
        disk.remove(&path).during("remove", &path)?;
        // The segment is cut when it dies: this name must not come back then.
        disk.sync_dir(dir).during("sync", dir)?;
        return Ok(None);
    }
    disk.rename(&path, &free_path(dir, id))
        .during("rename", &path)?;
    let bytes = file.len().during("stat", &path)?;
    Ok(Some(FreeFile { id, bytes }))
}

/// Length of a free file found at start.
pub(crate) fn found_free(disk: &dyn Disk, dir: &Path, id: FileId) -> Result<FreeFile> {
    let path = free_path(dir, id);
    let bytes = disk
        .open(&path)
        .and_then(|file| file.len())
        .during("open", &path)?;
    Ok(FreeFile { id, bytes })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    const FILE_BYTES: u64 = 64 << 10;

    fn pool(dir: &Path, free: &[u64]) -> Pool {
        let options = Options {
            journal_file_bytes: FILE_BYTES,
            journal_bytes_max: 3 * FILE_BYTES,
            ..Options::default()
        };
        let free = free.iter().map(|id| {
            let (id, bytes) = (FileId(*id), FILE_BYTES);
            std::fs::write(free_path(dir, id), vec![0; bytes as usize]).expect("it can be written");
            FreeFile { id, bytes }
        });
        let (disk, free) = (Arc::new(RealDisk), free.collect());
        let bell = Arc::new(Bell::default());
        let dir = dir.to_path_buf();
        Pool::new(disk, dir, &options, FileId(9), free, Vec::new(), bell).expect("it opens")
    }

    #[test]
    fn room_that_is_lent_is_taken_from_free_files() {
        let dir = tempfile::tempdir().expect("a folder");
        let pool = pool(dir.path(), &[1, 2, 3]);
        assert_eq!(pool.status().free_bytes, 3 * FILE_BYTES);
        assert!(pool.lend().expect("files can be removed"));
        assert_eq!(pool.status().free_bytes, 2 * FILE_BYTES);
        let left = std::fs::read_dir(dir.path()).expect("it is there").count();
        assert_eq!(left, 2);
    }

    #[test]
    fn a_journal_at_its_cap_gets_no_file_while_room_is_lent() {
        let dir = tempfile::tempdir().expect("a folder");
        let pool = pool(dir.path(), &[]);
        for _ in 0..2 {
            pool.take(0).expect("it can be created");
        }
        assert!(pool.lend().expect("nothing to remove"));
        std::thread::scope(|scope| {
            let third = scope.spawn(|| pool.take(0));
            while !pool.status().starved {
                std::thread::yield_now();
            }
            assert_eq!(pool.status().used_bytes, 2 * FILE_BYTES);
            pool.end_loan();
            let third = third.join().expect("no panic").expect("it can be created");
            assert!(third.is_some());
        });
        assert!(!pool.lend().expect("nothing to remove"), "it is at its cap");
    }
}
