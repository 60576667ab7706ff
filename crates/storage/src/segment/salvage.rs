//! Makes the intact items of a damaged segment readable again.
//!
//! A segment without an intact footer has no index but the headers of its items, so damage in it fails the
//! load. Salvaging copies the file aside, and then closes the segment with a footer that lists its
//! intact items. The damaged bytes stay where they are, and each step can be repeated after a crash.

use std::io::IoSlice;

use bytes::Bytes;

use super::reader::SegmentFile;
use super::rebuild::{Placement, rebuild_segment};
use super::{SegmentKey, SegmentStore, format, writer};
use crate::damage::{Damage, FileCheck};
use crate::disk::write_all_at;
use crate::error::{IoContext, Result, StorageError};
use crate::location::StoreId;
use crate::replacement::copy_aside;

impl SegmentStore {
    /// Loads the segments of a store, and leaves out the items that cannot be indexed. Logs and
    /// returns their byte ranges. Call it before any item is released.
    ///
    /// The ids of those items are unknown, so the owner cannot tell them from removed ones. It must
    /// not call this for a store from which other replicas are overwritten.
    pub fn load_intact(&self, store: StoreId) -> Result<Vec<Damage>> {
        let mut damage = Vec::new();
        let Some(held) = self.store(store) else {
            return Ok(damage);
        };
        let mut writer = held.writer.lock();
        let unloaded = held.accounting.lock().unloaded();
        let (segments, mut table) = (held.accounting.lock().segments(), Vec::new());
        for segment in segments {
            let key = (store, segment);
            let mut loaded = Ok(());
            if unloaded.binary_search(&segment).is_ok() {
                loaded = self.load_segment(key, &held, &mut writer);
            }
            // Loading a closed segment reads only its trailer.
            if writer.written(segment).is_none() && !held.accounting.lock().is_dead(segment) {
                loaded = loaded.and_then(|()| self.check_index(key, &mut table));
            }
            match loaded {
                Err(StorageError::Corrupt { .. }) => {
                    damage.extend(self.salvage(key)?);
                    self.load_segment(key, &held, &mut writer)?;
                }
                loaded => loaded?,
            }
        }
        Ok(damage)
    }

    /// Changes nothing if the file is too short, was a journal file, or is another segment.
    fn salvage(&self, key: SegmentKey) -> Result<Vec<Damage>> {
        let path = self.files.path(key);
        let file = self.files.get(key).during("open", &path)?;
        let segment = SegmentFile::new(&self.files, key, file);
        let bytes = Bytes::from(segment.read(0, segment.len()?)?);
        let mut damage = Vec::new();
        let mut old = FileCheck {
            path: &path,
            bytes: &bytes,
            damage: &mut damage,
        };
        let durable_bytes = segment.durable_bytes;
        let Some(new) = rebuild_segment(&mut old, key, Placement::InPlace { durable_bytes })?
        else {
            return Ok(Vec::new());
        };
        let copy = copy_aside(self.files.disk(), &path, &bytes)?;
        for Damage {
            offset,
            until,
            what,
            ..
        } in &damage
        {
            tracing::error!(file = %path.display(), offset, until, what, copy = %copy.display(),
                "skipped a damaged part of a segment and kept the rest; check the disk, and \
                 delete the copy of the file when you no longer need it");
        }
        if !new.head.is_empty() {
            write_all_at(&*segment.file, &mut [IoSlice::new(&new.head)], 0)
                .during("write", &path)?;
        }
        writer::write_footer(&segment, &new.entries, new.items_end)?;
        segment.file.sync().during("sync", &path)?;
        damage.retain(|range| range.offset >= format::FILE_HEADER_BYTES);
        Ok(damage)
    }
}
