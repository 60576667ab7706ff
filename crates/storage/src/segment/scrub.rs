//! Verifies one segment of a running storage.

use std::sync::Arc;

use super::reader::{SegmentFile, entry_of};
use super::{SegmentKey, SegmentStore};
use crate::error::Result;
use crate::journal::scan::{FileAge, Scanner};
use crate::uncached::UncachedDisk;

impl SegmentStore {
    /// Verifies a segment if it is loaded, and has live items both before and afterwards.
    pub(crate) fn scrub(&self, key: SegmentKey, disk: &Arc<UncachedDisk>) -> Result<()> {
        // A later segment with the same number would belong to another `Store`.
        let Some(held) = self.store(key.0) else {
            return Ok(());
        };
        let is_live = || held.accounting.lock().has_live_items(key.1);
        let writer = held.writer.lock();
        let durable_bytes = self.files.durable_bytes(key);
        let bytes_max = writer.written(key.1).map_or(u64::MAX, |_| durable_bytes);
        if !is_live() || durable_bytes == 0 {
            return Ok(());
        }
        drop(writer);
        let verified = disk
            .open(&self.files.path(key), bytes_max)
            .and_then(|file| {
                let mut segment = SegmentFile::new(&self.files, key, file);
                segment.durable_bytes = durable_bytes;
                verify(&segment)
            });
        if is_live() { verified } else { Ok(()) }
    }
}

fn verify(segment: &SegmentFile) -> Result<()> {
    let len = segment.len()?;
    if len < segment.durable_bytes {
        return Err(segment.damage(len, "the file is truncated"));
    }
    if let Some(records) = segment.read_record_index()? {
        let scanner = Scanner::open(&*segment.file, &segment.path, records.file, FileAge::Older)?;
        return scanner.scan(|_| Ok(())).map(drop);
    }
    match segment.contents()? {
        Some(contents) if contents.closed => contents.entries.iter().try_for_each(|entry| {
            let offset = u64::from(entry.offset);
            let found = entry_of(&segment.read(offset, entry.copied_bytes())?, offset);
            found
                .map(drop)
                .ok_or_else(|| segment.damage(offset, "invalid segment item"))
        }),
        // Without a footer, listing the items has verified them.
        Some(contents) if contents.end == len => Ok(()),
        _ => Err(segment.damage(segment.durable_bytes, "invalid segment footer")),
    }
}
