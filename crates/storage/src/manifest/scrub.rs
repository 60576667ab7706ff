//! Lists the files for a scrub, and verifies and replaces the copies of a running storage's manifest.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::sync::Arc;

use super::{Manifest, format};
use crate::disk::{BLOCK_BYTES, remove_if_exists, write_all_at};
use crate::error::{IoContext, Result};
use crate::location::FileId;
use crate::loss::LostFile;
use crate::uncached::UncachedDisk;

impl Manifest {
    /// Returns the journal files, each with the offset of its last durable record.
    pub(crate) fn journal_files(&self) -> BTreeMap<FileId, u64> {
        self.journal.lock().clone()
    }

    /// Returns the segments in order, each with its durable length.
    pub(crate) fn segment_files(&self) -> Vec<(LostFile, u64)> {
        let segments = self.segments.lock();
        let files = segments
            .iter()
            .map(|(key, listed)| (LostFile::Segment(key.0, key.1), listed.bytes));
        files.collect()
    }

    /// Compares both copies with the last save. A save in the meantime has overwritten any damage.
    pub(crate) fn scrub(&self, disk: &Arc<UncachedDisk>) -> Result<()> {
        let copies = self.copies.lock();
        if !copies.stored.is_mirrored {
            return Ok(());
        }
        let generation = copies.stored.generation;
        let (bytes, files) = (
            format::encode(generation, &copies.stored.listing),
            copies.files.clone(),
        );
        drop(copies);
        let compared = files
            .iter()
            .try_for_each(|(path, _)| disk.compare(path, &bytes, bytes.len() as u64));
        if self.copies.lock().stored.generation == generation {
            compared
        } else {
            Ok(())
        }
    }

    /// Replaces each copy atomically with a new file. Does nothing while the disk lacks the space.
    pub(crate) fn replace_damaged(&self) -> Result<()> {
        let mut copies = self.copies.lock();
        let bytes = format::encode(copies.stored.generation, &copies.stored.listing);
        for (path, file) in &mut copies.files {
            let (dir, new) = (path.parent().unwrap_or(path), path.with_extension("new"));
            if self.disk.free_bytes(dir).during("stat", dir)?
                < 2 * (bytes.len() as u64 + BLOCK_BYTES)
            {
                return Ok(());
            }
            remove_if_exists(&*self.disk, &new).during("remove", &new)?;
            *file = self.disk.create(&new).during("create", &new)?;
            write_all_at(&**file, &mut [IoSlice::new(&bytes)], 0).during("write", &new)?;
            file.sync().during("sync", &new)?;
            self.disk.rename(&new, path).during("rename", &new)?;
            self.disk.sync_dir(dir).during("sync", dir)?;
        }
        self.damaged.remove(LostFile::Manifest);
        Ok(())
    }
}
