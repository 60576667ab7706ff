//! Accepts the loss of files, so that a data directory opens with what is left.
//!
//! No file is deleted: one that cannot be used is renamed. The manifest is saved last, so a repair
//! that was interrupted can be run again.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::checkpoint::Checkpoints;
use crate::damage::set_aside_path;
use crate::data_dir::{JOURNAL, SEGMENTS, lock};
use crate::disk::{Disk, RealDisk, read_full_at};
use crate::error::{IoContext, Result};
use crate::journal::record::{self, JournalFileHeader};
use crate::journal::scan::{FileAge, Scanner};
use crate::journal::{pool, write_end};
use crate::location::{FileId, LogStreamId, StoreId};
use crate::loss::{LossKind, LostFile};
use crate::manifest::{self, Manifest};
use crate::options::Options;
use crate::segment;
use crate::storage::require_checkpoint_file;
use crate::verify::find_losses;

/// What the owner gives up or changes beyond the lost files, so that the rest is consistent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Repair {
    /// Later journal files are set aside, because their records depend on lost ones.
    pub last_journal_file: Option<FileId>,
    /// Stores whose segments are set aside and whose checkpoints are dropped.
    pub stores: Vec<StoreId>,
    /// Indexes that must not be used again, although their records may be lost.
    pub last_indexes: Vec<(LogStreamId, u64)>,
}

/// Accepts every loss in a data directory that no process uses. Returns the new paths of the files
/// that were set aside.
///
/// # Errors
/// The directory is in use, cannot be written, has no checkpoint file, or is damaged otherwise.
pub fn accept_loss(dir: &Path, repair: &Repair) -> Result<Vec<PathBuf>> {
    accept_loss_on(Arc::new(RealDisk), dir, repair)
}

/// As [`accept_loss`], on the given disk.
pub fn accept_loss_on(disk: Arc<dyn Disk>, dir: &Path, repair: &Repair) -> Result<Vec<PathBuf>> {
    let _lock = lock(&*disk, dir)?;
    let (journal_dir, segments_dir) = (dir.join(JOURNAL), dir.join(SEGMENTS));
    for created in [&journal_dir, &segments_dir] {
        disk.create_dir(created).during("create", created)?;
    }
    require_checkpoint_file(&*disk, dir, &[&journal_dir, &segments_dir])?;
    let stored = manifest::read(&*disk, dir)?;
    let listing = stored.as_ref().map(|stored| &stored.listing);
    let losses = find_losses(&*disk, dir, listing)?;
    let newest_file = listing.and_then(|listing| listing.journal.keys().next_back().copied());
    let manifest = Arc::new(Manifest::open(
        Arc::clone(&disk),
        dir,
        &segments_dir,
        stored,
        Arc::default(),
    )?);

    let mut unusable: Vec<PathBuf> = Vec::new();
    let mut incomplete: Vec<(FileId, PathBuf)> = Vec::new();
    for name in disk.list(&journal_dir).during("list", &journal_dir)? {
        if let Some((id, true)) = pool::parse_name(&name)
            && repair.last_journal_file.is_some_and(|last| id > last)
        {
            manifest.forget_journal(id);
            unusable.push(journal_dir.join(&name));
        }
    }
    for name in disk.list(&segments_dir).during("list", &segments_dir)? {
        if let Some(key) = segment::parse_name(&name)
            && repair.stores.contains(&key.0)
        {
            manifest.forget_segment(key);
            unusable.push(segments_dir.join(&name));
        }
    }
    for loss in losses {
        let remains = loss.kind != LossKind::Missing && !unusable.contains(&loss.path);
        match loss.file {
            LostFile::Journal(id) => {
                manifest.forget_journal(id);
                if remains {
                    incomplete.push((id, loss.path));
                }
            }
            LostFile::Segment(store, sequence) => {
                manifest.forget_segment((store, sequence));
                // A truncated segment is read up to its last whole item, unless it was a journal
                // file: the index of that kind is at its end.
                if remains && (loss.kind == LossKind::Outdated || is_adopted(&*disk, &loss.path)?) {
                    unusable.push(loss.path);
                }
            }
            LostFile::Checkpoints | LostFile::Manifest => {}
        }
    }

    let rewrite_bytes_min = Options::default().checkpoint_rewrite_bytes_min;
    let checkpoints = Checkpoints::open(
        Arc::clone(&disk),
        dir,
        rewrite_bytes_min,
        Arc::clone(&manifest),
    )?;
    for store in &repair.stores {
        checkpoints.remove(*store);
    }
    // The number of a lost journal file is not used again either.
    let newest_file = newest_file.unwrap_or(FileId(0));
    checkpoints.put_before_release(&[], &Default::default(), &repair.last_indexes, newest_file)?;
    let mut set_aside = Vec::new();
    for path in &unusable {
        set_aside.push(rename_aside(&*disk, path)?);
    }
    for (id, path) in &incomplete {
        if !end_journal_file(&*disk, path, *id)? {
            set_aside.push(rename_aside(&*disk, path)?);
        }
    }
    manifest.save()?;
    Ok(set_aside)
}

fn is_adopted(disk: &dyn Disk, path: &Path) -> Result<bool> {
    let file = disk.open(path).during("open", path)?;
    let mut header = [0_u8; record::FILE_HEADER_BYTES as usize];
    read_full_at(&*file, &mut header, 0).during("read", path)?;
    Ok(record::decode_file_header(&header) != JournalFileHeader::Bad)
}

/// Ends a journal file after its last whole record; returns false if it has none.
fn end_journal_file(disk: &dyn Disk, path: &Path, id: FileId) -> Result<bool> {
    let file = disk.open(path).during("open", path)?;
    let scan = Scanner::open(&*file, path, id, FileAge::Newest)?.scan(|_| Ok(()))?;
    let Some(scan) = scan.filter(|scan| scan.records > 0) else {
        return Ok(false);
    };
    write_end(&*file, path, id, scan.capacity, scan.end)?;
    Ok(true)
}

fn rename_aside(disk: &dyn Disk, path: &Path) -> Result<PathBuf> {
    let target = set_aside_path(disk, path)?;
    disk.rename(path, &target).during("rename", path)?;
    let dir = path.parent().unwrap_or(path);
    disk.sync_dir(dir).during("sync", dir)?;
    Ok(target)
}
