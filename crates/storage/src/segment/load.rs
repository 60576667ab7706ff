//! Loads the segments of a store on first use after a start: counts their items, repairs their ends
//! and lists their contents.

use std::sync::Arc;

use super::accounting::SegmentSummary;
use super::format::SegmentKind;
use super::reader::{Contents, SegmentFile};
use super::recovered::SegmentToRead;
use super::writer::{self, SegmentWriter};
use super::{
    RecoveredItem, RecoveredItems, SegmentKey, SegmentSpan, SegmentStore, Store, VerifiedSegment,
    verify_in_parallel,
};
use crate::error::{IoContext, Result};
use crate::location::StoreId;

impl SegmentStore {
    /// Returns the items in the store's segments with their locations, oldest first. All count as
    /// live until they are released. Segments are not read before this call, so it can be postponed
    /// until the store is needed.
    pub fn recover(&self, store: StoreId) -> Result<RecoveredItems<'_>> {
        let mut sources = Vec::new();
        if let Some(held) = self.store(store) {
            let mut writer = held.writer.lock();
            let unloaded = held.accounting.lock().unloaded();
            for segment in unloaded {
                self.load_segment((store, segment), &held, &mut writer)?;
            }
            for segment in held.accounting.lock().segments() {
                let end = writer.written(segment).unwrap_or(u64::MAX);
                sources.push(SegmentToRead {
                    key: (store, segment),
                    end,
                });
            }
        }
        Ok(RecoveredItems::new(&self.files, sources))
    }

    /// Returns whether the store has any segment.
    pub fn has_segments(&self, store: StoreId) -> bool {
        self.store(store).is_some()
    }

    /// Returns whether `recover_verified` would succeed now. It does not wait for a writer.
    pub fn has_verified_index(&self, store: StoreId) -> bool {
        let is_kept = |held: Arc<Store>| Some(held.writer.try_lock()?.verified.is_some());
        self.store(store).and_then(is_kept) == Some(true)
    }

    /// Like `recover`, without I/O, for a small store whose index `Recovery::make_strict` has kept.
    /// Returns `None` for any other store, and for one that has been loaded or dropped.
    pub fn recover_verified(&self, store: StoreId) -> Option<Vec<RecoveredItem>> {
        let held = self.store(store)?;
        let mut writer = held.writer.lock();
        let contents = writer.verified.take()?;
        let mut accounting = held.accounting.lock();
        let segment = accounting
            .unloaded()
            .pop()
            .filter(|_| accounting.segment_count() == 1)?;
        accounting.set_loaded(segment, summary_of(&contents));
        writer.load((store, segment), &contents);
        let items = contents
            .entries
            .iter()
            .map(|entry| RecoveredItem::new(segment, *entry));
        Some(items.collect())
    }

    /// Reads the index of every segment that is neither loaded nor among `verified`, which is sorted.
    /// Changes no file.
    pub(crate) fn check_indexes(&self, verified: Vec<VerifiedSegment>) -> Result<()> {
        let mut stores = Vec::from_iter(self.stores.lock().clone());
        stores.sort_unstable_by_key(|(store, _)| *store);
        let mut verified = verified.into_iter().peekable();
        let mut others = Vec::new();
        for (store, held) in &stores {
            let unloaded = held.accounting.lock().unloaded();
            for key in unloaded.into_iter().map(|segment| (*store, segment)) {
                match verified.next_if(|found| found.key == key) {
                    Some(found) => held.keep_index(found),
                    None => others.push((key, held)),
                }
            }
        }
        let left = verify_in_parallel(self.files.disk(), &others, |step| {
            let left = step
                .iter()
                .filter(|(key, held)| self.verify_unlisted(*key, held).is_none());
            Ok(Vec::from_iter(left.map(|(key, _)| *key)))
        })?;
        // The index of a large segment takes megabytes, so these are read one at a time.
        let mut table = Vec::new();
        left.into_iter()
            .flatten()
            .try_for_each(|key| self.check_index(key, &mut table))
    }

    /// Verifies and lists a small segment that the manifest lacks. Returns `None` for any other.
    fn verify_unlisted(&self, key: SegmentKey, held: &Store) -> Option<()> {
        let manifest = self.files.manifest()?;
        if manifest.segment_bytes(key) > 0 {
            return None;
        }
        let (found, listed) =
            VerifiedSegment::read_unlisted(self.files.disk(), key, &self.files.path(key))?;
        // The first save follows a sync of all files.
        manifest.note_segment(key, listed);
        held.keep_index(found);
        Some(())
    }

    /// Reads the index of a segment into `table`.
    pub(super) fn check_index(&self, key: SegmentKey, table: &mut Vec<u8>) -> Result<()> {
        let file = self.files.get(key).during("open", &self.files.path(key))?;
        SegmentFile::new(&self.files, key, file).load_entries(table)?;
        Ok(())
    }

    /// Returns the id range of each segment of the store, oldest segment first. Loads all segments
    /// as `recover` does, but keeps no items in memory.
    pub fn spans(&self, store: StoreId) -> Result<Vec<SegmentSpan>> {
        self.recover(store)?.spans()
    }

    /// Returns the items of some of the store's segments, as `recover` would. `table` is used as
    /// the read buffer, and `RecoveredItems::into_table` returns it.
    pub fn items_of_spans(
        &self,
        store: StoreId,
        spans: &[SegmentSpan],
        table: Vec<u8>,
    ) -> RecoveredItems<'_> {
        RecoveredItems::of_spans(&self.files, store, spans, table)
    }

    pub(super) fn load_newest(
        &self,
        store: StoreId,
        held: &Store,
        writer: &mut SegmentWriter,
    ) -> Result<()> {
        let newest = held.accounting.lock().newest();
        match newest {
            Some(segment) => self.load_segment((store, segment), held, writer),
            None => {
                writer.start_after(0);
                Ok(())
            }
        }
    }

    /// Loads a segment for the first time since the start.
    pub(super) fn load_segment(
        &self,
        key: SegmentKey,
        held: &Store,
        writer: &mut SegmentWriter,
    ) -> Result<()> {
        writer.verified = None;
        let path = self.files.path(key);
        let file = self.files.get(key).during("open", &path)?;
        let segment = SegmentFile::new(&self.files, key, file);
        let is_newest = held.accounting.lock().newest() == Some(key.1);
        if let Some(trailer) = segment.trailer()? {
            let found = SegmentSummary {
                items: trailer.items.into(),
                // Clamped, because the accounting subtracts one from the other.
                item_bytes: trailer.item_bytes.min(trailer.items_end()),
                file_bytes: trailer.items_end(),
                is_adopted: trailer.kind() == SegmentKind::Adopted,
            };
            held.accounting.lock().set_loaded(key.1, found);
            // Only the footer of an adopted file is known to be durable, and only that one is
            // required.
            let bytes = if found.is_adopted {
                segment.len()?
            } else {
                found.file_bytes
            };
            self.files.note_durable(key, &*segment.file, bytes)?;
            if is_newest {
                writer.start_after(key.1);
            }
            return self.queue_removal_if_dead(key, held);
        }
        let Some(contents) = segment.contents()? else {
            // The process was killed after creating the file, before anything in it was durable.
            held.accounting
                .lock()
                .set_loaded(key.1, SegmentSummary::default());
            writer.start_after(key.1);
            return self.queue_removal_if_dead(key, held);
        };
        held.accounting
            .lock()
            .set_loaded(key.1, summary_of(&contents));
        self.repair_tail(&segment, &contents, is_newest)?;
        self.files.note_durable(key, &*segment.file, contents.end)?;
        if is_newest {
            writer.load(key, &contents);
        }
        self.queue_removal_if_dead(key, held)
    }

    /// Truncates a torn tail of the newest segment, or rewrites the footer that an older one lost
    /// in a crash.
    fn repair_tail(
        &self,
        segment: &SegmentFile,
        contents: &Contents,
        is_newest: bool,
    ) -> Result<()> {
        if !is_newest {
            return writer::write_footer(segment, &contents.entries, contents.end);
        }
        if segment.len()? == contents.end {
            return Ok(());
        }
        segment
            .file
            .set_len(contents.end)
            .during("truncate", &segment.path)
    }

    fn queue_removal_if_dead(&self, key: SegmentKey, held: &Store) -> Result<()> {
        if held.accounting.lock().is_dead(key.1) {
            self.queue_removal(vec![key]);
        }
        Ok(())
    }
}

impl Store {
    /// Keeps the index for `recover_verified`, if this is the store's only segment.
    fn keep_index(&self, found: VerifiedSegment) {
        let has_one_segment = self.accounting.lock().segment_count() == 1;
        self.writer.lock().verified = found.contents.filter(|_| has_one_segment);
    }
}

fn summary_of(contents: &Contents) -> SegmentSummary {
    let lens = contents.entries.iter().map(|entry| u64::from(entry.len));
    SegmentSummary {
        items: contents.entries.len() as u64,
        item_bytes: lens.sum(),
        file_bytes: contents.end,
        is_adopted: false,
    }
}
