//! A data directory that does not open, for an owner that can get the missing data elsewhere.
//!
//! [`DamagedDirectory::read`] returns what is left. The owner adds the items that it has fetched, and
//! commits with the records of a new journal. Until then, all readable data stays where it is.
//!
//! A commit first adds the new files, and only then sets the old ones aside and saves the manifest.
//! After a crash in between, the directory is still damaged, and has the records of both journals.

mod journal;
mod segments;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use self::journal::JournalFile;
pub use self::journal::JournalPart;
use self::segments::names_in;
pub use self::segments::{SegmentFiles, SegmentIndex, StoredItem};
use crate::check::{DirectoryReport, ScannedData, check_checkpoints};
use crate::checkpoint::Checkpoint;
use crate::data_dir::{JOURNAL, SEGMENTS, lock};
use crate::disk::{Disk, DiskLock};
use crate::error::{IoContext, Result, StorageError};
use crate::journal::pool;
use crate::journal::scan::FileAge;
use crate::location::{FileId, LogStreamId, StoreId};
use crate::loss::{Loss, LostFile};
use crate::manifest;
use crate::repair::correction::correct_files;
use crate::repair::rebuild::encode_journal_file;
use crate::repair::{self, Repair};
use crate::replacement::{
    Replacement, prepared_path, rename, rename_aside, with_readable_files, write_beside,
};
use crate::segment::SegmentKey;
use crate::segment::rebuild::RebuiltSegment;
use crate::verify::{file_at, find_losses};

/// How far the id of a new journal file is above the last known one. Later files may be lost
/// without a trace, and a recycled file may still hold their records.
const FILE_ID_GAP: u64 = 1 << 20;

/// A locked data directory with what is readable in it.
#[derive(Debug)]
pub struct DamagedDirectory {
    /// Each lost or damaged file, with a sentence about it.
    pub findings: BTreeMap<PathBuf, (LostFile, String)>,
    /// The files that were replaced because of a flipped bit or a read error.
    pub replaced: Vec<Replacement>,
    /// The last readable checkpoint of each store.
    pub checkpoints: BTreeMap<StoreId, Checkpoint>,
    /// The journal, in order.
    pub journal: Vec<JournalPart>,
    /// The segments.
    pub segments: Arc<SegmentFiles>,
    /// The highest readable id of each store that has segments.
    pub last_ids: BTreeMap<StoreId, u64>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// What the manifest showed to be lost when the directory was read.
    losses: Vec<Loss>,
    journal_files: Vec<PathBuf>,
    last_file: FileId,
    /// Where the damage in the checkpoint file begins.
    checkpoint_damage: Option<u64>,
    added: BTreeSet<SegmentKey>,
    _lock: Arc<dyn DiskLock>,
}

impl DamagedDirectory {
    /// Reads a directory, after correcting what `correct_flipped_bits` would. Of a segment with an
    /// intact footer, it verifies the items only if that is among the `suspects`.
    ///
    /// # Errors
    /// The directory is in use, has a newer format, or cannot be listed or written.
    pub fn read(
        disk: Arc<dyn Disk>,
        dir: &Path,
        corrects: fn(LogStreamId) -> bool,
        suspects: &[LostFile],
    ) -> Result<Self> {
        let lock: Arc<dyn DiskLock> = lock(&*disk, dir)?.into();
        let (mut unreadable, mut corrected) = (Vec::new(), Vec::new());
        let mut this = with_readable_files(&*disk, &mut unreadable, || {
            loop {
                let this = Self::read_once(&disk, dir, &lock, suspects)?;
                let changed = correct_files(&*disk, this.findings.keys().collect(), corrects)?;
                if changed.is_empty() {
                    return Ok(this);
                }
                corrected.extend(changed);
            }
        })?;
        // Zeros at the end of the journal or of the checkpoints look like an unfinished write.
        for Replacement { path, .. } in &unreadable {
            if let Some(file) = file_at(path) {
                this.add_finding(
                    path,
                    file,
                    format!("{} has unreadable blocks", path.display()),
                );
            }
            if this.journal_files.last() == Some(path) {
                this.journal.push(JournalPart::Gap);
            }
        }
        // The commit drops the damaged items of these, so an intact footer must not vouch for them.
        let suspects = &mut Arc::make_mut(&mut this.segments).suspects;
        suspects.extend(this.findings.values().map(|(file, _)| *file));
        this.replaced = unreadable.into_iter().chain(corrected).collect();
        Ok(this)
    }

    fn read_once(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        lock: &Arc<dyn DiskLock>,
        suspects: &[LostFile],
    ) -> Result<Self> {
        let mut segments = SegmentFiles::list(Arc::clone(disk), dir)?;
        segments.suspects = suspects.to_vec();
        let mut this = Self {
            findings: BTreeMap::new(),
            replaced: Vec::new(),
            checkpoints: BTreeMap::new(),
            journal: Vec::new(),
            segments: Arc::new(segments),
            last_ids: BTreeMap::new(),
            disk: Arc::clone(disk),
            dir: dir.to_path_buf(),
            losses: Vec::new(),
            journal_files: Vec::new(),
            last_file: FileId(0),
            checkpoint_damage: None,
            added: BTreeSet::new(),
            _lock: Arc::clone(lock),
        };
        let listing = manifest::read(&**disk, dir)?.map(|stored| stored.listing);
        for loss in find_losses(&**disk, dir, listing.as_ref())? {
            this.add_finding(&loss.path, loss.file, loss.to_string());
            this.losses.push(loss);
        }
        this.read_checkpoints()?;
        this.read_journal(listing.as_ref().map(|listing| &listing.journal))?;
        this.read_segments()?;
        Ok(this)
    }

    fn add_finding(&mut self, path: &Path, file: LostFile, text: String) {
        self.findings
            .entry(path.to_path_buf())
            .or_insert((file, text));
    }

    fn read_checkpoints(&mut self) -> Result<()> {
        let mut report = DirectoryReport::default();
        check_checkpoints(&*self.disk, &self.dir, &mut report, &mut |found| {
            if let ScannedData::Checkpoint(store, checkpoint) = found {
                self.checkpoints.insert(store, checkpoint);
            }
        })?;
        for damage in report.damage {
            let text = format!("{}: {}", damage.path.display(), damage.what);
            self.add_finding(&damage.path, LostFile::Checkpoints, text);
            self.checkpoint_damage = Some(damage.offset);
        }
        Ok(())
    }

    fn read_journal(&mut self, listed: Option<&BTreeMap<FileId, u64>>) -> Result<()> {
        let dir = self.dir.join(JOURNAL);
        let mut ids = BTreeSet::from_iter(listed.into_iter().flat_map(BTreeMap::keys).copied());
        for (id, is_used) in names_in(&*self.disk, &dir)?
            .iter()
            .filter_map(|name| pool::parse_name(name))
        {
            self.last_file = self.last_file.max(id);
            ids.extend(is_used.then_some(id));
        }
        // Without a manifest, files may be missing anywhere.
        let unknown = listed.is_none().then_some(JournalPart::Gap);
        for &id in &ids {
            if !ids.contains(&FileId(id.0.wrapping_sub(1))) {
                self.journal.extend(unknown.clone());
            }
            self.last_file = self.last_file.max(id);
            let file = JournalFile {
                path: &pool::used_path(&dir, id),
                id,
                age: if ids.last() == Some(&id) {
                    FileAge::Newest
                } else {
                    FileAge::Older
                },
                listed: listed.and_then(|listed| listed.get(&id).copied()),
            };
            let parts = match file.read_intact(&*self.disk) {
                Err(error) if error.is_not_found() => {
                    self.journal.push(JournalPart::Gap);
                    continue;
                }
                Err(error @ StorageError::Corrupt { .. }) => {
                    self.add_finding(file.path, LostFile::Journal(id), error.to_string());
                    file.read_damaged(&*self.disk)?
                }
                parts => parts?,
            };
            self.journal.extend(parts);
            self.journal_files.push(file.path.to_path_buf());
        }
        self.journal.extend(unknown);
        Ok(())
    }

    fn read_segments(&mut self) -> Result<()> {
        let segments = Arc::clone(&self.segments);
        for &(store, segment) in segments.listed.keys() {
            let last = match segments.intact_ids((store, segment)) {
                Err(error @ (StorageError::Corrupt { .. } | StorageError::Lost(_))) => {
                    let file = LostFile::Segment(store, segment);
                    self.add_finding(&segments.path((store, segment)), file, error.to_string());
                    segments
                        .index(store, segment)?
                        .items
                        .into_iter()
                        .flatten()
                        .max()
                }
                ids => ids?.into_iter().max(),
            };
            let known = self.last_ids.entry(store).or_default();
            *known = last.unwrap_or(0).max(*known);
        }
        Ok(())
    }

    /// Writes a further segment of a store, which counts once the directory is committed.
    pub fn add_segment(&mut self, store: StoreId, items: &[StoredItem]) -> Result<()> {
        let added = self.added.range((store, 0)..=(store, u32::MAX)).next_back();
        let last = added
            .map(|key| key.1)
            .or(self.segments.of(store).next_back());
        let key = (store, last.unwrap_or(0) + 1);
        let items = items
            .iter()
            .map(|(id, attributes, item)| (*id, *attributes, &item[..]));
        let dir = self.dir.join(SEGMENTS);
        self.disk.create_dir(&dir).during("create", &dir)?;
        write_beside(
            &*self.disk,
            &self.segments.path(key),
            &RebuiltSegment::packed(key, items).into_file(),
        )?;
        self.added.insert(key);
        Ok(())
    }

    /// Makes the directory open again, with the added segments and, if given, with these records
    /// instead of its journal. Returns where the damaged and replaced files are now.
    ///
    /// # Errors
    /// [`StorageError::Lost`] if more was lost since the directory was read. Nothing has changed then.
    pub fn commit(
        self,
        journal: Option<&[(LogStreamId, u64, Bytes)]>,
        mut repair: Repair,
    ) -> Result<Vec<PathBuf>> {
        let (disk, mut set_aside) = (&*self.disk, Vec::new());
        // The new manifest would hide a loss that the owner has not made up for.
        let listing = manifest::read(disk, &self.dir)?.map(|stored| stored.listing);
        let mut losses = find_losses(disk, &self.dir, listing.as_ref())?;
        losses.retain(|loss| !self.losses.contains(loss));
        if !losses.is_empty() {
            return Err(StorageError::Lost(losses));
        }
        for path in self.added.iter().map(|key| self.segments.path(*key)) {
            rename(disk, &prepared_path(&path), &path)?;
        }
        if let Some(records) = journal {
            self.write_journal(records)?;
            for path in &self.journal_files {
                set_aside.push(rename_aside(disk, path)?);
            }
        }
        repair.checkpoint_damage = self.checkpoint_damage;
        for (path, (file, _)) in &self.findings {
            if matches!(file, LostFile::Segment(..)) && disk.open(path).is_ok() {
                repair.damaged.insert(path.clone());
            }
        }
        repair.creates_checkpoints = true;
        set_aside.extend(repair::apply(Arc::clone(&self.disk), &self.dir, &repair)?);
        Ok(set_aside)
    }

    /// Writes one file, so that either all records exist or none.
    fn write_journal(&self, records: &[(LogStreamId, u64, Bytes)]) -> Result<()> {
        let (dir, id) = (
            self.dir.join(JOURNAL),
            FileId(self.last_file.0 + FILE_ID_GAP),
        );
        let (path, file) = (pool::used_path(&dir, id), encode_journal_file(id, records));
        let (bytes, bytes_max) = (file.len() as u64, u32::MAX.into());
        if bytes > bytes_max {
            return Err(StorageError::ItemTooLarge { bytes, bytes_max });
        }
        self.disk.create_dir(&dir).during("create", &dir)?;
        rename(
            &*self.disk,
            &write_beside(&*self.disk, &path, &file)?,
            &path,
        )
    }
}
