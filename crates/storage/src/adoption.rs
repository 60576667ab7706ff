//! Decides whether a full journal file becomes a segment as it is: when most of it lives and belongs to one
//! store, copying it would only write it twice. And whether it may do so at once: when it is part of a backlog.
//!
//! Knows how much lives and whose it is; not how a file is adopted. A file that many stores share is
//! copied: no store could have its part compacted alone.

use std::path::Path;

use crate::error::Result;
use crate::journal::pool::SealedFile;
use crate::location::{FileId, Location, StoreId, Tier};
use crate::owner::Owner;
use crate::segment::{Entry, SegmentStore};

/// Items that the owner is told of at once; its lock is held for no longer.
const TOLD_AT_ONCE: usize = 1_000;

/// Makes the file a segment of the store that most of it belongs to, if there is one, and tells the owner;
/// answers how many items need not be copied any more.
pub(crate) fn adopt(
    sealed: &SealedFile,
    path: &Path,
    stores: &[StoreId],
    segments: &SegmentStore,
    owner: &dyn Owner,
) -> Result<usize> {
    if !segments.may_adopt(sealed.end) {
        return Ok(0);
    }
    let Some((store, entries)) = main_part(sealed, stores, owner, u64::MAX) else {
        return Ok(0);
    };
    let Some(segment) = segments.adopt(store, sealed, path, &entries)? else {
        return Ok(0);
    };
    for slice in entries.chunks(TOLD_AT_ONCE) {
        let place = |entry: &Entry| Location {
            segment,
            offset: entry.offset,
            len: entry.len,
        };
        let moved: Vec<(u64, Location)> =
            slice.iter().map(|entry| (entry.id, place(entry))).collect();
        let unwanted = owner.relocated(Tier::Durable, store, &moved);
        segments.release(store, &unwanted);
    }
    tracing::debug!(file = %sealed.id, %store, segment, items = entries.len(), "journal file reused as a segment");
    Ok(entries.len())
}

/// Whether most of the file lives and waits behind so many bytes that went to segments before: nothing in it
/// will die soon, and to keep it in the journal would only take memory, and time of the next recovery.
pub(crate) fn is_backlog(
    sealed: &SealedFile,
    backlog_bytes: u64,
    segments: &SegmentStore,
    owner: &dyn Owner,
) -> bool {
    let mut stores = segments.stores();
    stores.retain(|store| segments.usage(*store).live_bytes >= backlog_bytes);
    main_part(sealed, &stores, owner, sealed.end.div_ceil(2)).is_some()
}

/// The store whose live items would take at least half as much as the file, and these items, as far as
/// `enough_bytes`.
fn main_part(
    sealed: &SealedFile,
    stores: &[StoreId],
    owner: &dyn Owner,
    enough_bytes: u64,
) -> Option<(StoreId, Vec<Entry>)> {
    let mut others_bytes = 0;
    for store in stores {
        let (entries, bytes) = living(*store, sealed.id, owner, enough_bytes);
        if 2 * bytes >= sealed.end {
            return Some((*store, entries));
        }
        others_bytes += bytes;
        if 2 * others_bytes > sealed.end {
            return None;
        }
    }
    None
}

/// What lives of the store in the file, and the bytes that a copy would take.
fn living(store: StoreId, file: FileId, owner: &dyn Owner, enough_bytes: u64) -> (Vec<Entry>, u64) {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    let mut live = Vec::new();
    let mut from = Some(0);
    while let Some(first) = from.filter(|_| bytes < enough_bytes) {
        live.clear();
        owner.live_items(store, file, first, &mut live);
        from = live.last().and_then(|newest| newest.id.checked_add(1));
        let placed = live.iter().filter_map(|item| {
            Some(Entry {
                id: item.id,
                offset: item.offset?,
                len: u32::try_from(item.bytes.len()).ok()?,
                attributes: item.attributes,
            })
        });
        let known = entries.len();
        entries.extend(placed);
        let added = entries.get(known..).unwrap_or_default();
        bytes += added.iter().map(Entry::copied_bytes).sum::<u64>();
    }
    (entries, bytes)
}
