//! Compares a data directory with its manifest, without changing anything.
//!
//! It reads the checkpoint file, one record of each journal file and four bytes of each segment, or
//! all of a small one.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::checkpoint;
use crate::data_dir::{JOURNAL, SEGMENTS};
use crate::disk::{Disk, DiskFile};
use crate::error::{IoContext, Result, StorageError};
use crate::journal::pool;
use crate::journal::scan::{FileAge, Scanner};
use crate::location::FileId;
use crate::loss::{Loss, LossKind, LostFile};
use crate::manifest::{self, ListedSegment, Listing};
use crate::segment::{self, VerifiedSegment, verify_in_parallel};

/// Returns the files that hold less than the listing requires: the checkpoint file, then journal
/// files from the oldest on, then segments. `listing` is `None` if there is no valid manifest.
pub(crate) fn find_losses(
    disk: &dyn Disk,
    dir: &Path,
    listing: Option<&Listing>,
) -> Result<Vec<Loss>> {
    verify(disk, dir, listing).map(|(losses, _)| losses)
}

/// Like [`find_losses`], and also returns the segments that need no further check, in order.
pub(crate) fn verify(
    disk: &dyn Disk,
    dir: &Path,
    listing: Option<&Listing>,
) -> Result<(Vec<Loss>, Vec<VerifiedSegment>)> {
    let mut losses = Vec::from_iter(checkpoint_loss(disk, dir, listing)?);
    let Some(listing) = listing else {
        return Ok((losses, Vec::new()));
    };
    for (id, offset) in &listing.journal {
        let path = pool::used_path(&dir.join(JOURNAL), *id);
        let kind = journal_loss(disk, &path, *id, *offset)?;
        let file = LostFile::Journal(*id);
        losses.extend(kind.map(|kind| Loss { path, file, kind }));
    }
    let (segments, dir) = (Vec::from_iter(&listing.segments), dir.join(SEGMENTS));
    let found = verify_in_parallel(disk, &segments, |step| {
        let (mut losses, mut verified) = (Vec::new(), Vec::new());
        for &(key, listed) in step {
            let path = dir.join(segment::file_name(*key));
            if let Some(segment) = VerifiedSegment::read(disk, *key, &path, *listed) {
                verified.push(segment);
                continue;
            }
            let kind = segment_loss(disk, &path, *listed)?;
            let file = LostFile::Segment(key.0, key.1);
            losses.extend(kind.map(|kind| Loss { path, file, kind }));
        }
        Ok((losses, verified))
    })?;
    let mut verified = Vec::new();
    for (lost, intact) in found {
        losses.extend(lost);
        verified.extend(intact);
    }
    Ok((losses, verified))
}

/// The checkpoint file and the manifest each show whether the other one is lost.
fn checkpoint_loss(disk: &dyn Disk, dir: &Path, listing: Option<&Listing>) -> Result<Option<Loss>> {
    let path = dir.join(checkpoint::NAME);
    let required = listing.map_or(0, |listing| listing.checkpoint_serial);
    let (serial, kind) = match open_existing(disk, &path)? {
        None => (None, LossKind::Missing),
        Some(file) => match checkpoint::read_serial(&*file, &path) {
            // The code that reads the checkpoints reports this damage, with its offset.
            Err(StorageError::Corrupt { .. }) => return Ok(None),
            read => (read?, LossKind::Outdated),
        },
    };
    if listing.is_none() && serial.is_some() {
        return Ok(Some(Loss {
            path: dir.join(manifest::NAMES[0]),
            file: LostFile::Manifest,
            kind: LossKind::Missing,
        }));
    }
    let file = LostFile::Checkpoints;
    let is_lost = serial.unwrap_or(0) < required;
    Ok(is_lost.then_some(Loss { path, file, kind }))
}

/// The length of a journal file proves nothing, since it is preallocated or recycled.
pub(crate) fn journal_loss(
    disk: &dyn Disk,
    path: &Path,
    id: FileId,
    offset: u64,
) -> Result<Option<LossKind>> {
    let Some(file) = open_existing(disk, path)? else {
        return Ok(Some(LossKind::Missing));
    };
    let is_whole = Scanner::open(&*file, path, id, FileAge::Newest)?.has_record_at(offset)?;
    Ok((!is_whole).then_some(LossKind::Outdated))
}

pub(crate) fn segment_loss(
    disk: &dyn Disk,
    path: &Path,
    listed: ListedSegment,
) -> Result<Option<LossKind>> {
    let Some(file) = open_existing(disk, path)? else {
        return Ok(Some(LossKind::Missing));
    };
    let bytes = file.len().during("stat", path)?;
    let expected_bytes = listed.bytes;
    // A truncated file may be too short to have a fingerprint.
    let found = manifest::fingerprint(&*file, path, bytes.min(expected_bytes))?;
    let is_truncated = bytes < expected_bytes;
    if found != listed.fingerprint
        && (found != 0 || !is_truncated)
        && !segment::has_damaged_checksum(&*file, path, listed.fingerprint)?
    {
        return Ok(Some(LossKind::Outdated));
    }
    Ok(is_truncated.then_some(LossKind::Truncated {
        bytes,
        expected_bytes,
    }))
}

/// Returns which journal file, segment or checkpoint file a path names.
pub fn file_at(path: &Path) -> Option<LostFile> {
    let name = path.file_name()?.to_str()?;
    match (pool::parse_name(name), segment::parse_name(name)) {
        (Some((id, true)), _) => Some(LostFile::Journal(id)),
        (_, Some((store, sequence))) => Some(LostFile::Segment(store, sequence)),
        _ => (name == checkpoint::NAME).then_some(LostFile::Checkpoints),
    }
}

/// Returns the path of a file, relative to the data directory.
pub(crate) fn name_of(file: LostFile) -> PathBuf {
    match file {
        LostFile::Segment(store, segment) => {
            Path::new(SEGMENTS).join(segment::file_name((store, segment)))
        }
        LostFile::Journal(id) => pool::used_path(Path::new(JOURNAL), id),
        LostFile::Checkpoints => checkpoint::NAME.into(),
        LostFile::Manifest => manifest::NAMES[0].into(),
    }
}

/// Opens a file; returns `None` if it does not exist.
pub(crate) fn open_existing(disk: &dyn Disk, path: &Path) -> Result<Option<Arc<dyn DiskFile>>> {
    match disk.open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.during("open", path).map(Some),
    }
}
