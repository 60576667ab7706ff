//! Writes the open segment of one store: appends items, syncs them, and closes the segment with a
//! footer when it is full. One thread uses it at a time.

use std::io::{self, IoSlice};
use std::mem;
use std::sync::Arc;

use super::Item;
use super::footer_cache::FooterCache;
use super::format::{self, FooterEntry};
use super::open_files::{OpenFiles, SegmentKey};
use super::reader::{Contents, SegmentFile};
use crate::disk::{DiskFile, write_all_at};
use crate::error::{IoContext, Result, StorageError};
use crate::location::{Location, StoreId};
use crate::options::RECORD_BYTES_MAX;

/// Appended items are buffered up to this size before they are written. An item of this size is
/// written from its own parts.
const BUFFER_BYTES: usize = 256 * 1024;

#[derive(Debug, Default)]
pub(super) struct SegmentWriter {
    open: Option<OpenSegment>,
    /// Whether a segment was created since the directory was last synced.
    created: bool,
    /// Set while a sync is running, and for ever if it fails. Until the storage has stopped, another thread
    /// could otherwise sync again, which would succeed without the lost pages.
    is_in_doubt: bool,
    /// Whether the newest segment on disk has been loaded.
    pub(super) loaded: bool,
    /// Whether the store was removed from the table of stores. Nothing may be appended then.
    pub(super) retired: bool,
    /// The index of the store's only segment, from a strict start until that segment is loaded.
    pub(super) verified: Option<Box<Contents>>,
    newest: u32,
}

#[derive(Debug)]
struct OpenSegment {
    key: SegmentKey,
    /// Kept open from the first write until the sync, so that no write-back error is missed.
    file: Option<Arc<dyn DiskFile>>,
    buffer: Vec<u8>,
    /// The file offset of the buffer.
    written: u64,
    /// The offset up to which this process has synced the file.
    synced: u64,
    /// The footer entries; `None` unless all of them are cached.
    entries: Option<FooterCache>,
}

impl SegmentWriter {
    /// Returns a writer that uses no sequence number up to this one.
    pub(super) fn after(newest: u32) -> Self {
        Self {
            newest,
            ..Self::default()
        }
    }

    /// Continues with the newest segment on disk, and appends to it if it is not closed.
    pub(super) fn load(&mut self, key: SegmentKey, contents: &Contents) {
        self.loaded = true;
        self.newest = self.newest.max(key.1);
        if contents.closed {
            return;
        }
        // What a killed process wrote may not be durable yet, so `synced` starts at 0.
        let open = OpenSegment {
            key,
            file: None,
            buffer: Vec::new(),
            written: contents.end,
            synced: 0,
            entries: None,
        };
        self.open = Some(open);
    }

    /// Continues without an open segment, because the newest one cannot be appended to or there is
    /// none.
    pub(super) fn start_after(&mut self, newest: u32) {
        self.loaded = true;
        self.newest = self.newest.max(newest);
    }

    /// The sequence number of the next segment.
    pub(super) fn next_sequence(&self) -> u32 {
        self.newest + 1
    }

    pub(super) fn append(
        &mut self,
        files: &OpenFiles,
        store: StoreId,
        item: &Item<'_>,
        segment_bytes: u64,
    ) -> Result<Location> {
        let bytes: u64 = item.parts.iter().map(|part| part.len() as u64).sum();
        if bytes > RECORD_BYTES_MAX {
            return Err(StorageError::ItemTooLarge {
                bytes,
                bytes_max: RECORD_BYTES_MAX,
            });
        }
        let frame_bytes = format::item_frame_bytes(bytes);
        let full = self.open.as_ref().is_some_and(|open| {
            open.end() > format::FILE_HEADER_BYTES && open.end() + frame_bytes > segment_bytes
        });
        if full {
            self.close(files)?;
        }
        let open = match self.open.as_mut() {
            Some(open) => open,
            None => self.create(files, store)?,
        };
        let (offset, len) = (offset_u32(open.end()), offset_u32(bytes));
        let entry = FooterEntry {
            id: item.id,
            offset,
            len,
            attributes: item.attributes,
        };
        open.entries.take_if(|entries| !entries.push(entry));
        open.append(files, item, bytes)?;
        Ok(Location {
            segment: open.key.1,
            offset,
            len,
        })
    }

    fn create(&mut self, files: &OpenFiles, store: StoreId) -> Result<&mut OpenSegment> {
        let key = (store, self.next_sequence());
        let file = files.create(key).during("create", &files.path(key))?;
        self.newest = key.1;
        self.created = true;
        let buffer = format::encode_file_header(store, key.1);
        let open = OpenSegment {
            key,
            file: Some(file),
            buffer,
            written: 0,
            synced: 0,
            entries: files.is_durable().then(|| files.new_footer_cache()),
        };
        Ok(self.open.insert(open))
    }

    fn check_no_sync_failed(&self, files: &OpenFiles) -> Result<()> {
        if self.is_in_doubt {
            let error = io::Error::other("an earlier sync of this queue's segments has failed");
            return Err(error).during("sync", files.dir());
        }
        Ok(())
    }

    /// Writes the buffered items so that they can be read. On the durable tier, also syncs them.
    pub(super) fn sync(&mut self, files: &OpenFiles) -> Result<()> {
        self.check_no_sync_failed(files)?;
        if let Some(open) = self.open.as_mut() {
            open.write(files)?;
            if let Some(file) = open.file.take()
                && files.is_durable()
            {
                self.is_in_doubt = true;
                file.sync().during("sync", &files.path(open.key))?;
                self.is_in_doubt = false;
                open.synced = open.written;
                files.note_written(open.key, &*file, open.written);
            }
            open.buffer = Vec::new();
        }
        Ok(())
    }

    /// Returns whether the directory must be synced, and clears the flag. Call once after `sync`.
    pub(super) fn take_created(&mut self) -> bool {
        mem::take(&mut self.created)
    }

    /// Closes the open segment with its footer. If the entries are not cached, they are read back
    /// from the file. The cache is bounded because thousands of stores may have an open segment.
    pub(super) fn close(&mut self, files: &OpenFiles) -> Result<()> {
        self.check_no_sync_failed(files)?;
        let Some(mut open) = self.open.take() else {
            return Ok(());
        };
        open.write(files)?;
        if !files.is_durable() {
            return Ok(());
        }
        let path = files.path(open.key);
        let file = match open.file.take() {
            Some(file) => file,
            None => files.get(open.key).during("open", &path)?,
        };
        let segment = SegmentFile::new(files, open.key, file);
        self.is_in_doubt = true;
        if let Some(entries) = open.entries {
            write_footer(&segment, entries.entries(), open.written)?;
        } else {
            match segment.contents() {
                Ok(Some(read)) if read.end == open.written => {
                    write_footer(&segment, &read.entries, read.end)?
                }
                read => {
                    let short = segment.damage(open.synced, "invalid segment item");
                    files.mark_damaged(open.key, &read.err().unwrap_or(short));
                    segment.file.sync().during("sync", &path)?;
                }
            }
        }
        self.is_in_doubt = false;
        files.note_written(open.key, &*segment.file, open.written);
        Ok(())
    }

    /// Stops appending to `segment` if it is the open one, without writing a footer. It is about to
    /// be compacted, and its live items must go to another segment.
    pub(super) fn stop_appending(&mut self, files: &OpenFiles, segment: u32) -> Result<()> {
        if self.open.as_ref().is_some_and(|open| open.key.1 == segment) {
            self.sync(files)?;
            self.open = None;
        }
        Ok(())
    }

    /// Closes the open segment if it is damaged, without reading its items. It gets a footer if the
    /// entries are cached, so that it can be loaded if the node stops before it is removed.
    pub(super) fn close_if_damaged(&mut self, files: &OpenFiles) -> Result<()> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        if open.file.is_none()
            && let Err(error) = open.reopen(files)
        {
            files.mark_damaged(open.key, &error);
        }
        if !files.is_damaged(open.key) {
            return Ok(());
        }
        self.sync(files)?;
        if let Some(open) = self.open.take()
            && let Some(entries) = open.entries
            && let Ok(file) = files.get(open.key)
        {
            let segment = SegmentFile::new(files, open.key, file);
            write_footer(&segment, entries.entries(), open.written)?;
        }
        Ok(())
    }

    /// Forgets a segment that is about to be removed.
    pub(super) fn forget(&mut self, segment: u32) {
        self.open.take_if(|open| open.key.1 == segment);
    }

    /// Returns the length of the open segment, or 0.
    pub(super) fn open_bytes(&self) -> u64 {
        self.open.as_ref().map_or(0, OpenSegment::end)
    }

    /// Returns the written length of `segment` if it is the open one.
    pub(super) fn written(&self, segment: u32) -> Option<u64> {
        self.open
            .as_ref()
            .filter(|open| open.key.1 == segment)
            .map(|open| open.written)
    }
}

impl OpenSegment {
    fn end(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Opens the file for the writes up to the next sync, unless it was deleted or truncated.
    fn reopen(&mut self, files: &OpenFiles) -> Result<()> {
        let path = files.path(self.key);
        let file = files.get(self.key).during("open", &path)?;
        let offset = file.len().during("stat", &path)?;
        if offset < self.written || file.link_count().during("stat", &path)? == 0 {
            let what = "the file was truncated or deleted";
            return Err(StorageError::Corrupt { path, offset, what });
        }
        self.file = Some(file);
        Ok(())
    }

    /// Appends an item of `bytes` bytes. If a write fails, the item stays in the buffer.
    fn append(&mut self, files: &OpenFiles, item: &Item<'_>, bytes: u64) -> Result<()> {
        let (id, attributes, synced) = (item.id, item.attributes, offset_u32(self.synced));
        if bytes < BUFFER_BYTES as u64 {
            format::encode_item(&mut self.buffer, id, attributes, item.parts, synced);
            if self.buffer.len() >= BUFFER_BYTES {
                self.write(files)?;
            }
            return Ok(());
        }
        let (header, padding) = format::encode_around_item(id, attributes, item.parts, synced);
        let mut frame = vec![header.as_slice()];
        frame.extend_from_slice(item.parts);
        frame.push(padding);
        let written = self.write_with(files, &frame);
        if written.is_err() {
            self.buffer.extend_from_slice(&frame.concat());
        }
        written
    }

    fn write(&mut self, files: &OpenFiles) -> Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.write_with(files, &[])
    }

    /// Writes the buffer, followed by `more`.
    fn write_with(&mut self, files: &OpenFiles, more: &[&[u8]]) -> Result<()> {
        let path = files.path(self.key);
        let file = match &self.file {
            Some(file) => file,
            None => self.file.insert(files.get(self.key).during("open", &path)?),
        };
        let mut parts = vec![IoSlice::new(&self.buffer)];
        parts.extend(more.iter().copied().map(IoSlice::new));
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        write_all_at(&**file, &mut parts, self.written).during("write", &path)?;
        self.written += bytes as u64;
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES);
        Ok(())
    }
}

/// Syncs the items, then writes the footer after them. The footer need not be durable, because it
/// can be rebuilt from the items. But it must never list items that are not durable.
pub(super) fn write_footer(segment: &SegmentFile, entries: &[FooterEntry], end: u64) -> Result<()> {
    segment.file.sync().during("sync", &segment.path)?;
    let footer = format::encode_footer(entries, end);
    // The trailer must be the last bytes of the file.
    segment
        .file
        .set_len(end)
        .during("truncate", &segment.path)?;
    let mut parts = [IoSlice::new(&footer)];
    write_all_at(&*segment.file, &mut parts, end).during("write", &segment.path)
}

/// Segments stay below 4 GiB: one item of at most 1 GiB beyond `Options::segment_bytes`.
fn offset_u32(offset: u64) -> u32 {
    u32::try_from(offset).unwrap_or(u32::MAX)
}
