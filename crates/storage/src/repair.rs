//! Accepts lost and damaged files, so that a data directory opens with what is left.
//!
//! No file is deleted: one that cannot be used is renamed, and one that is rebuilt is copied first.
//! The manifest is saved only after that, so a repair that was interrupted can be run again.

pub(crate) mod correction;
pub(crate) mod rebuild;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use self::correction::correct_flipped_bits;
use crate::check::read_whole;
use crate::checkpoint::{self, Checkpoints, require_checkpoint_file};
use crate::damage::FileCheck;
use crate::data_dir::{JOURNAL, SEGMENTS, lock};
use crate::disk::{Disk, RealDisk};
use crate::error::{IoContext, Result};
use crate::journal::pool;
use crate::location::{FileId, LogStreamId, StoreId};
use crate::loss::{LossKind, LostFile};
use crate::manifest::{self, Manifest};
use crate::options::Options;
use crate::replacement::{Replacement, copy_aside, rename_aside};
use crate::segment;
use crate::segment::rebuild::{Placement, RebuiltSegment, rebuild_segment};
use crate::verify::{file_at, find_losses};

/// What the owner gives up or changes beyond the lost files, so that the rest is consistent.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Repair {
    /// Later journal files are set aside, because their records depend on lost ones.
    pub last_journal_file: Option<FileId>,
    /// Stores whose segments are set aside and whose checkpoints are dropped.
    pub stores: Vec<StoreId>,
    /// Indexes that must not be used again, although their records may be lost.
    pub last_indexes: Vec<(LogStreamId, u64)>,
    /// Journal files and segments whose damaged parts are given up.
    pub damaged: BTreeSet<PathBuf>,
    /// Whether a missing checkpoint file is replaced by an empty one.
    pub creates_checkpoints: bool,
    /// Where the damage in the checkpoint file begins. The rest of the file is given up.
    pub checkpoint_damage: Option<u64>,
    /// Checkpoints that replace lost ones, each with its store and covered index.
    pub checkpoints: Vec<(StoreId, u64, Vec<u8>)>,
}

/// Accepts every loss in a data directory that no process uses. Returns the new paths of the files
/// that were set aside.
///
/// # Errors
/// The directory is in use, cannot be written, or has no intact checkpoint file.
pub fn accept_loss(dir: &Path, repair: &Repair) -> Result<Vec<PathBuf>> {
    accept_loss_on(Arc::new(RealDisk), dir, repair)
}

/// As [`accept_loss`], on the given disk.
pub fn accept_loss_on(disk: Arc<dyn Disk>, dir: &Path, repair: &Repair) -> Result<Vec<PathBuf>> {
    let _lock = lock(&*disk, dir)?;
    apply(disk, dir, repair)
}

/// As [`accept_loss_on`], for a caller that has locked the directory.
pub(crate) fn apply(disk: Arc<dyn Disk>, dir: &Path, repair: &Repair) -> Result<Vec<PathBuf>> {
    let (journal_dir, segments_dir) = (dir.join(JOURNAL), dir.join(SEGMENTS));
    for created in [&journal_dir, &segments_dir] {
        disk.create_dir(created).during("create", created)?;
    }
    if !repair.creates_checkpoints {
        require_checkpoint_file(&*disk, dir, &[&journal_dir, &segments_dir])?;
    }
    let mut set_aside = Vec::new();
    if let Some(offset) = repair.checkpoint_damage {
        set_aside.extend(cut_checkpoints(&*disk, dir, offset)?);
    }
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
    let mut incomplete = BTreeSet::new();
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
                    incomplete.insert(loss.path);
                }
            }
            LostFile::Segment(store, sequence) => {
                manifest.forget_segment((store, sequence));
                if remains && loss.kind == LossKind::Outdated {
                    unusable.push(loss.path);
                } else if remains {
                    incomplete.insert(loss.path);
                }
            }
            // Opening the file cuts off its incomplete set.
            LostFile::Checkpoints if remains => {
                let bytes = read_whole(&*disk, &loss.path)?;
                set_aside.push(copy_aside(&*disk, &loss.path, &bytes)?);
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
    let set = repair.checkpoints.iter();
    let set = Vec::from_iter(set.map(|(store, covered, blob)| (*store, *covered, &blob[..])));
    checkpoints.put_before_release(&set, &Default::default(), &repair.last_indexes, newest_file)?;
    for path in &unusable {
        set_aside.push(rename_aside(&*disk, path)?);
    }
    let mut replacements = Vec::new();
    for path in incomplete.union(&repair.damaged) {
        if unusable.contains(path) {
            continue;
        }
        let (bytes, damage) = (&read_whole(&*disk, path)?, &mut Vec::new());
        let mut old = FileCheck {
            path,
            bytes,
            damage,
        };
        let rebuilt = match file_at(path) {
            Some(LostFile::Journal(id)) => {
                manifest.forget_journal(id);
                rebuild::journal_file(&mut old, id)?
            }
            Some(LostFile::Segment(store, sequence)) => {
                manifest.forget_segment((store, sequence));
                let is_truncated = incomplete.contains(path);
                rebuild_segment(
                    &mut old,
                    (store, sequence),
                    Placement::Packed { is_truncated },
                )?
                .map(RebuiltSegment::into_file)
            }
            _ => continue,
        };
        match rebuilt {
            Some(new) => replacements.push(Replacement::prepare(&*disk, path, bytes, &new)?),
            None => set_aside.push(rename_aside(&*disk, path)?),
        }
    }
    // With the old manifest, a rebuilt file would look like an older copy.
    manifest.save()?;
    for replacement in replacements {
        replacement.commit(&*disk)?;
        set_aside.push(replacement.original);
    }
    Ok(set_aside)
}

/// Cuts the checkpoint file at an offset. Returns where its original is now, if there was one.
fn cut_checkpoints(disk: &dyn Disk, dir: &Path, offset: u64) -> Result<Option<PathBuf>> {
    let path = dir.join(checkpoint::NAME);
    let old = match read_whole(disk, &path) {
        Err(error) if error.is_not_found() => return Ok(None),
        read => read?,
    };
    if offset == 0 {
        return rename_aside(disk, &path).map(Some);
    }
    let replacement = Replacement::prepare(disk, &path, &old, &old[..offset as usize])?;
    replacement
        .commit(disk)
        .map(|()| Some(replacement.original))
}
