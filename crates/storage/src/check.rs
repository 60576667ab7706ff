//! Checks a data directory without changing it, and reports what is readable, damaged or lost.
//!
//! Recovery stops at the first damaged byte. A check continues after it, so that the remaining data
//! can be salvaged.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use bytes::Bytes;

use crate::checkpoint::{self, Checkpoint};
use crate::damage::{Damage, FileCheck};
use crate::data_dir::{JOURNAL, SEGMENTS, lock};
use crate::disk::{Disk, RealDisk, read_full_at};
use crate::error::{IoContext, Result, StorageError};
use crate::journal;
use crate::location::{FileId, LogStreamId, StoreId};
use crate::loss::Loss;
use crate::manifest;
use crate::segment;
use crate::segment::check::walk_segment;
use crate::verify::find_losses;

/// A readable checkpoint, record or item that a check passes to its callback.
#[derive(Debug)]
pub enum ScannedData {
    /// The last checkpoint of a store. All checkpoints are reported first.
    Checkpoint(StoreId, Checkpoint),
    /// A journal record. Records are reported last, in journal order.
    Record {
        /// The stream that it belongs to.
        stream: LogStreamId,
        /// Its index in the stream.
        index: u64,
        /// The payload.
        payload: Bytes,
    },
    /// A segment item, live or dead. Items are reported between checkpoints and records, because
    /// most are older than the journal.
    Item {
        /// The store that it belongs to.
        store: StoreId,
        /// The id that the owner gave it.
        id: u64,
        /// The attributes that the owner stored with it.
        attributes: u64,
        /// The item.
        bytes: Bytes,
    },
}

/// The result of a check: counts of what was read, and the problems found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryReport {
    /// Journal files with records.
    pub journal_files: u64,
    /// Readable records.
    pub records: u64,
    /// Segment files.
    pub segments: u64,
    /// Readable items.
    pub items: u64,
    /// Readable checkpoints.
    pub checkpoints: u64,
    /// Bytes of all these files.
    pub bytes: u64,
    /// The damaged byte ranges. A torn tail of the newest journal file or of a store's newest
    /// segment is not damage, because it was never reported as durable.
    pub damage: Vec<Damage>,
    /// Files that were deleted, truncated or replaced by older copies.
    pub losses: Vec<Loss>,
    /// Whether the directory has a manifest. Without one, a lost file cannot be detected.
    pub has_manifest: bool,
    /// The stores that have a segment.
    pub segment_stores: BTreeSet<StoreId>,
}

impl DirectoryReport {
    /// Returns whether the checkpoint file is undamaged. Without it, it is unknown what was
    /// deleted.
    pub fn has_checkpoints(&self) -> bool {
        let is_in_checkpoints = |damage: &Damage| damage.path.ends_with(checkpoint::NAME);
        !self.damage.iter().any(is_in_checkpoints)
    }
}

/// Checks a data directory on the local file system, and passes everything readable to `visit`. No
/// broker may be using the directory.
///
/// # Errors
/// `dir` is not a data directory, is in use, or cannot be read at all. Damage is reported in the
/// result and is not an error.
pub fn check(dir: &Path, visit: impl FnMut(ScannedData)) -> Result<DirectoryReport> {
    check_on(&RealDisk, dir, visit)
}

/// As [`check`], on the given disk.
pub fn check_on(
    disk: &dyn Disk,
    dir: &Path,
    visit: impl FnMut(ScannedData),
) -> Result<DirectoryReport> {
    check_parts(disk, dir, true, None, visit)
}

/// As [`check`], but reads no items, so that it is quick however large the segments are. Journal
/// files after `last_journal_file` are skipped.
///
/// # Errors
/// As for [`check`].
pub fn check_without_items(
    dir: &Path,
    last_journal_file: Option<FileId>,
    visit: impl FnMut(ScannedData),
) -> Result<DirectoryReport> {
    check_parts(&RealDisk, dir, false, last_journal_file, visit)
}

fn check_parts(
    disk: &dyn Disk,
    dir: &Path,
    with_items: bool,
    last_journal_file: Option<FileId>,
    mut visit: impl FnMut(ScannedData),
) -> Result<DirectoryReport> {
    let (journal_dir, segments_dir) = (dir.join(JOURNAL), dir.join(SEGMENTS));
    // Checked before locking, so that no lock file is created outside a data directory.
    let states = dir.join(checkpoint::NAME);
    let opened = disk.open(&states).during("open", &states);
    let is_manifest = |name: &&str| disk.open(&dir.join(name)).is_ok();
    let expects_files = manifest::NAMES.iter().any(is_manifest);
    if opened.is_err()
        && !expects_files
        && disk.list(&journal_dir).is_ok_and(|names| names.is_empty())
    {
        opened?;
    }
    let _lock = match lock(disk, dir) {
        // On a read-only file system there is no writer, and no lock can be taken.
        Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::ReadOnlyFilesystem => {
            None
        }
        locked => Some(locked?),
    };
    // If a subdirectory is missing, the manifest reports its files as lost.
    let list = |dir: &Path| match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound && expects_files => Ok(Vec::new()),
        listed => listed.during("list", dir),
    };
    let segment_names = list(&segments_dir)?;
    let keys = segment_names
        .iter()
        .filter_map(|name| segment::parse_name(name));
    let mut keys: Vec<segment::SegmentKey> = keys.collect();
    keys.sort_unstable();
    let mut files: Vec<FileId> = list(&journal_dir)?
        .iter()
        .filter_map(|name| journal::pool::parse_name(name))
        .filter(|(id, used)| *used && last_journal_file.is_none_or(|last| *id <= last))
        .map(|(id, _)| id)
        .collect();
    files.sort_unstable();
    let stored = manifest::read(disk, dir)?;
    let mut checked = DirectoryReport {
        losses: find_losses(disk, dir, stored.as_ref().map(|stored| &stored.listing))?,
        has_manifest: stored.is_some(),
        segment_stores: keys.iter().map(|key| key.0).collect(),
        ..DirectoryReport::default()
    };
    check_checkpoints(disk, dir, &mut checked, &mut visit)?;
    if with_items {
        let listing = stored.as_ref().map(|stored| &stored.listing);
        check_segments(
            disk,
            &segments_dir,
            &keys,
            listing,
            &mut checked,
            &mut visit,
        )?;
    }
    check_journal(disk, &journal_dir, &files, &mut checked, &mut visit)?;
    Ok(checked)
}

pub(crate) fn check_checkpoints(
    disk: &dyn Disk,
    dir: &Path,
    checked: &mut DirectoryReport,
    visit: &mut impl FnMut(ScannedData),
) -> Result<()> {
    let path = dir.join(checkpoint::NAME);
    let file = match disk.open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            checked.damage.push(Damage {
                path,
                offset: 0,
                until: 0,
                what: "the file is missing",
            });
            return Ok(());
        }
        opened => opened.during("open", &path)?,
    };
    checked.bytes += file.len().during("stat", &path)?;
    let states = match checkpoint::read_checkpoints(&*file, &path) {
        Err(StorageError::Corrupt { path, offset, what }) => {
            let until = file.len().during("stat", &path)?;
            checked.damage.push(Damage {
                path,
                offset,
                until,
                what,
            });
            checkpoint::read_checkpoints_before(&*file, &dir.join(checkpoint::NAME), offset)?
        }
        read => read?,
    };
    for (store, state) in states {
        checked.checkpoints += 1;
        visit(ScannedData::Checkpoint(store, state));
    }
    Ok(())
}

fn check_journal(
    disk: &dyn Disk,
    dir: &Path,
    files: &[FileId],
    checked: &mut DirectoryReport,
    visit: &mut impl FnMut(ScannedData),
) -> Result<()> {
    for id in files {
        let path = journal::pool::used_path(dir, *id);
        let bytes = read_whole(disk, &path)?;
        checked.journal_files += 1;
        checked.bytes += bytes.len() as u64;
        let mut walk = FileCheck {
            path: &path,
            bytes: &bytes,
            damage: &mut checked.damage,
        };
        let is_newest = files.last() == Some(id);
        journal::check::walk(&mut walk, *id, is_newest, |stream, index, payload| {
            checked.records += 1;
            visit(ScannedData::Record {
                stream,
                index,
                payload,
            });
        })?;
    }
    Ok(())
}

fn check_segments(
    disk: &dyn Disk,
    dir: &Path,
    keys: &[segment::SegmentKey],
    listing: Option<&manifest::Listing>,
    checked: &mut DirectoryReport,
    visit: &mut impl FnMut(ScannedData),
) -> Result<()> {
    for (number, key) in keys.iter().enumerate() {
        let path = dir.join(segment::file_name(*key));
        let bytes = read_whole(disk, &path)?;
        checked.segments += 1;
        checked.bytes += bytes.len() as u64;
        let mut walk = FileCheck {
            path: &path,
            bytes: &bytes,
            damage: &mut checked.damage,
        };
        let is_newest = keys
            .get(number + 1)
            .is_none_or(|(store, _)| *store != key.0);
        // What the manifest covers was synced, so damage in it is not an interrupted write.
        let listed = listing.and_then(|listing| listing.segments.get(key));
        let durable_bytes = if is_newest {
            listed.map_or(0, |listed| listed.bytes)
        } else {
            u64::MAX
        };
        walk_segment(&mut walk, *key, durable_bytes, |entry, bytes| {
            checked.items += 1;
            let store = key.0;
            visit(ScannedData::Item {
                store,
                id: entry.id,
                attributes: entry.attributes,
                bytes,
            });
        })?;
    }
    Ok(())
}

/// Reads a whole file into memory. It can be as large as 1 GiB, but rarely is.
pub(crate) fn read_whole(disk: &dyn Disk, path: &Path) -> Result<Bytes> {
    let file = disk.open(path).during("open", path)?;
    let len = file.len().during("stat", path)?;
    let mut bytes = vec![0; len as usize];
    let read = read_full_at(&*file, &mut bytes, 0).during_read(path)?;
    bytes.truncate(read);
    Ok(bytes.into())
}
