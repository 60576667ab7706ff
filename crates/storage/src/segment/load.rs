//! Loads the segments of a store on first use after a start: counts their items, repairs their ends
//! and lists their contents.

use super::accounting::Survey;
use super::format::Kind;
use super::reader::{Contents, SegmentFile};
use super::recovered::Source;
use super::writer::{self, Writer};
use super::{Key, RecoveredItems, SegmentSpan, SegmentStore, Store};
use crate::error::{During, Result};
use crate::location::StoreId;

impl SegmentStore {
    /// Returns the items in the store's segments with their locations, oldest first. All count as
    /// live until they are released. Segments are not read before this call, so it can be postponed
    /// until the store is needed.
    pub fn recover(&self, store: StoreId) -> Result<RecoveredItems<'_>> {
        let mut sources = Vec::new();
        if let Some(held) = self.store(store) {
            let mut writer = held.writer.lock();
            let unsurveyed = held.account.lock().unsurveyed();
            for segment in unsurveyed {
                self.survey((store, segment), &held, &mut writer)?;
            }
            for segment in held.account.lock().segments() {
                let end = writer.written(segment).unwrap_or(u64::MAX);
                sources.push(Source {
                    key: (store, segment),
                    end,
                });
            }
        }
        Ok(RecoveredItems::new(&self.files, sources))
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
        writer: &mut Writer,
    ) -> Result<()> {
        let newest = held.account.lock().newest();
        match newest {
            Some(segment) => self.survey((store, segment), held, writer),
            None => {
                writer.load_nothing(0);
                Ok(())
            }
        }
    }

    /// Loads a segment for the first time since the start.
    pub(super) fn survey(&self, key: Key, held: &Store, writer: &mut Writer) -> Result<()> {
        let path = self.files.path(key);
        let file = self.files.get(key).during("open", &path)?;
        let segment = SegmentFile { key, path, file };
        let is_newest = held.account.lock().newest() == Some(key.1);
        if let Some(trailer) = segment.trailer()? {
            let found = Survey {
                items: trailer.items.into(),
                // Clamped, because the accounting subtracts one from the other.
                item_bytes: trailer.item_bytes.min(trailer.items_end()),
                file_bytes: trailer.items_end(),
                is_adopted: trailer.kind() == Kind::Adopted,
            };
            held.account.lock().surveyed(key.1, found);
            // Only the footer of an adopted file is known to be durable, and only that one is
            // required.
            let bytes = match found.is_adopted {
                true => segment.file.len().during("stat", &segment.path)?,
                false => found.file_bytes,
            };
            self.files.note(key, &*segment.file, bytes)?;
            if is_newest {
                writer.load_nothing(key.1);
            }
            return self.bury_if_dead(key, held);
        }
        let Some(contents) = segment.contents()? else {
            // The process was killed after creating the file, before anything in it was durable.
            held.account.lock().surveyed(key.1, Survey::default());
            writer.load_nothing(key.1);
            return self.bury_if_dead(key, held);
        };
        let lens = contents.entries.iter().map(|entry| u64::from(entry.len));
        let found = Survey {
            items: contents.entries.len() as u64,
            item_bytes: lens.sum(),
            file_bytes: contents.end,
            is_adopted: false,
        };
        held.account.lock().surveyed(key.1, found);
        self.tidy(&segment, &contents, is_newest)?;
        self.files.note(key, &*segment.file, contents.end)?;
        if is_newest {
            writer.load(key, &contents);
        }
        self.bury_if_dead(key, held)
    }

    /// Truncates a torn tail of the newest segment, or rewrites the footer that an older one lost
    /// in a crash.
    fn tidy(&self, segment: &SegmentFile, contents: &Contents, is_newest: bool) -> Result<()> {
        if is_newest {
            return segment
                .file
                .set_len(contents.end)
                .during("truncate", &segment.path);
        }
        writer::write_footer(segment, &contents.entries, contents.end)
    }

    fn bury_if_dead(&self, key: Key, held: &Store) -> Result<()> {
        if held.account.lock().is_dead(key.1) {
            self.bury(vec![key]);
        }
        Ok(())
    }
}
