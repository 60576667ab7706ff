//! Verifies the files of a running storage, with the readers that a start uses.
//!
//! Only the part of a file that the manifest lists counts, because that part is durable and does not
//! change. No lock is held meanwhile, so the file can be recycled or replaced. A failure therefore
//! counts as damage only if the file is still in use afterwards.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::checkpoint::Checkpoints;
use crate::error::Result;
use crate::error::StorageError;
use crate::journal::scan::{FileAge, Scanner};
use crate::location::FileId;
use crate::loss::LostFile;
use crate::manifest::Manifest;
use crate::segment::SegmentStore;
use crate::uncached::UncachedDisk;
use crate::verify::name_of;

/// Reads files past the page cache, and starts the repair of the damaged ones. It does not keep the
/// data directory locked.
#[derive(Debug)]
pub struct Scrubber {
    pub(crate) disk: Arc<UncachedDisk>,
    pub(crate) dir: PathBuf,
    pub(crate) manifest: Arc<Manifest>,
    pub(crate) checkpoints: Arc<Checkpoints>,
    pub(crate) segments: Arc<SegmentStore>,
}

impl Scrubber {
    /// Returns the files in use with their approximate sizes. The segments come last, in order.
    pub fn files(&self) -> Vec<(LostFile, u64)> {
        let mut files = vec![
            (LostFile::Manifest, 0),
            (LostFile::Checkpoints, self.checkpoints.file_bytes()),
        ];
        let journal = self.manifest.journal_files().into_iter();
        files.extend(journal.map(|(id, offset)| (LostFile::Journal(id), offset)));
        files.extend(self.manifest.segment_files());
        files
    }

    /// Verifies one file, unless it is no longer in use. Blocks, to keep to the rate.
    pub fn verify(&self, file: LostFile) {
        let verified = match file {
            LostFile::Manifest => self.manifest.scrub(&self.disk),
            LostFile::Checkpoints => self.checkpoints.scrub(&self.disk),
            LostFile::Journal(id) => self.scrub_journal(id),
            LostFile::Segment(store, segment) => self.segments.scrub((store, segment), &self.disk),
        };
        match (verified, file) {
            (Ok(()), _) => {}
            (Err(_), _) if self.is_stopped() => {}
            (Err(error), LostFile::Segment(store, segment)) => {
                self.segments.mark_damaged(store, segment, &error)
            }
            (Err(error), _) => self.manifest.damaged.insert(file, &error),
        }
    }

    /// Verifies a small file of the owner.
    ///
    /// # Errors
    /// It cannot be read, or has other contents.
    pub fn compare(&self, path: &Path, expected: &[u8]) -> Result<()> {
        self.disk.compare(path, expected, u64::MAX)
    }

    /// Returns whether the storage has been shut down, so that nothing is verified any more.
    pub fn is_stopped(&self) -> bool {
        self.disk.is_stopped()
    }

    fn scrub_journal(&self, id: FileId) -> Result<()> {
        let Some(last_record) = self.manifest.journal_offset(id) else {
            return Ok(());
        };
        let path = self.dir.join(name_of(LostFile::Journal(id)));
        let scanned = self
            .disk
            .open(&path, u64::MAX)
            .and_then(|file| Scanner::open(&*file, &path, id, FileAge::Older)?.scan(|_| Ok(())));
        match scanned {
            Err(StorageError::Corrupt { offset, .. }) if offset > last_record => Ok(()),
            Err(error) if self.manifest.journal_offset(id).is_some() => Err(error),
            _ => Ok(()),
        }
    }
}
