//! Verifies a small segment with one read, so that a start does not open it again for each check. A
//! node can have a million of them.

use std::path::Path;

use super::open_files::SegmentKey;
use super::reader::{Contents, SMALL_FILE_BYTES, SegmentFile};
use crate::disk::Disk;
use crate::manifest::{FINGERPRINT_OFFSET, ListedSegment};

/// The most entries of a segment that stay in memory until its store is loaded.
const KEPT_ENTRIES_MAX: usize = 16;

/// A segment that holds what the manifest lists, and whose index is readable.
#[derive(Debug)]
pub(crate) struct VerifiedSegment {
    pub(super) key: SegmentKey,
    /// The index of an open segment with few items, if neither its tail nor its listing needs a change.
    pub(super) contents: Option<Box<Contents>>,
}

impl VerifiedSegment {
    /// Returns `None` if the file is large or has any fault. The separate checks then apply, and
    /// report it.
    pub(crate) fn read(
        disk: &dyn Disk,
        key: SegmentKey,
        path: &Path,
        listed: ListedSegment,
    ) -> Option<Self> {
        let fingerprint = listed.fingerprint.to_le_bytes();
        let fingerprint_bytes = fingerprint.len() as u64;
        if !(FINGERPRINT_OFFSET + fingerprint_bytes..=SMALL_FILE_BYTES).contains(&listed.bytes) {
            return None;
        }
        let mut segment = SegmentFile::adopted(key, path.to_path_buf(), disk.open(path).ok()?);
        segment.durable_bytes = listed.bytes;
        let len = segment.len().ok()?;
        if !(listed.bytes..=SMALL_FILE_BYTES).contains(&len)
            || segment.read(FINGERPRINT_OFFSET, fingerprint_bytes).ok()? != fingerprint
        {
            return None;
        }
        let contents = segment.contents().ok()??;
        let is_kept = !contents.closed
            && contents.end == len
            && listed.bytes == len
            && (1..=KEPT_ENTRIES_MAX).contains(&contents.entries.len());
        Some(Self {
            key,
            contents: is_kept.then(|| Box::new(contents)),
        })
    }
}
