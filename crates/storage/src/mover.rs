//! Moves items to segments for the background thread: from memory when a journal file is flushed or
//! a store is paged out, and from a mostly dead segment when it is compacted.
//!
//! A move is safe because of its order. The items are synced at their new locations, then the owner
//! is given those locations, and only then are the unused locations released.

use std::sync::Arc;

use crate::error::Result;
use crate::location::{Location, StoreId, Tier};
use crate::owner::{LiveItem, Owner};
use crate::segment::{Item, RecoveredItem, SegmentBuffer, SegmentStore};

/// After this many item bytes the segments are synced and the owner is notified, so that memory is
/// freed while a large file is still being flushed.
const ROUND_BYTES: u64 = 16 << 20;
/// The most stores between two syncs. Each keeps a file open until the sync.
const ROUND_STORES: usize = 128;
/// Items per call of `Owner::retain_live`. Bounds how long the owner holds its lock.
const LIVENESS_BATCH_ITEMS: usize = 1_000;
/// The size of one read from a segment that is being compacted.
const READ_AHEAD_BYTES: usize = 256 << 10;
/// The most bytes that are copied after one check for disk space, unless a single item is larger.
const CHECKED_BYTES: usize = 1 << 20;

/// Returns whether the disk has room for a copy of so many bytes.
pub(crate) type SpaceCheck<'a> = &'a dyn Fn(u64) -> Result<bool>;

/// Copies items to the segments of a tier, and tracks those that are not synced yet.
pub(crate) struct ItemMover<'a> {
    tier: Tier,
    segments: &'a SegmentStore,
    owner: &'a dyn Owner,
    has_space: SpaceCheck<'a>,
    stores: Vec<(StoreId, Vec<MovedItem>)>,
    round_bytes: u64,
    /// The store for which disk space was last checked, and how many more bytes that check covers.
    checked: Option<(StoreId, usize)>,
    /// Items moved so far.
    pub(crate) items: usize,
    /// Their bytes.
    pub(crate) bytes: u64,
}

struct MovedItem {
    id: u64,
    to: Location,
    /// The previous location, if the item came from a segment.
    from: Option<Location>,
}

impl<'a> ItemMover<'a> {
    pub(crate) fn to(
        tier: Tier,
        segments: &'a SegmentStore,
        owner: &'a Arc<dyn Owner>,
        has_space: SpaceCheck<'a>,
    ) -> Self {
        Self {
            tier,
            segments,
            owner: &**owner,
            has_space,
            stores: Vec::new(),
            round_bytes: 0,
            checked: None,
            items: 0,
            bytes: 0,
        }
    }

    /// Copies items of a store from memory. Returns the id of the first one for which the disk has
    /// no room, if there is one; the move of those before it is then finished.
    pub(crate) fn copy(&mut self, store: StoreId, mut live: &[LiveItem]) -> Result<Option<u64>> {
        while let Some(first) = live.first() {
            let (mut count, mut bytes) = (0, 0);
            for item in live {
                if count > 0 && bytes + item.bytes.len() > CHECKED_BYTES {
                    break;
                }
                (count, bytes) = (count + 1, bytes + item.bytes.len());
            }
            if !self.make_room_in(store, bytes)? {
                return Ok(Some(first.id));
            }
            let (checked, rest) = live.split_at(count);
            self.append(store, checked)?;
            live = rest;
        }
        Ok(None)
    }

    /// Like `make_room`. One check serves several small copies of a store, which has a few items in
    /// each journal file if many stores share them. The next store may need a file, so it has its own.
    fn make_room_in(&mut self, store: StoreId, bytes: usize) -> Result<bool> {
        let covered_bytes = match self.checked.take() {
            Some((checked, left)) if checked == store && bytes <= left => left,
            _ if bytes < CHECKED_BYTES
                && (self.has_space)(self.round_bytes + CHECKED_BYTES as u64)? =>
            {
                CHECKED_BYTES
            }
            _ => return self.make_room(bytes as u64),
        };
        self.checked = Some((store, covered_bytes - bytes));
        Ok(true)
    }

    /// Returns whether the disk has room for so many more bytes. Earlier ones may still be in
    /// buffers, so in doubt their move is finished first.
    fn make_room(&mut self, bytes: u64) -> Result<bool> {
        if (self.has_space)(self.round_bytes + bytes)? {
            return Ok(true);
        }
        self.finish()?;
        (self.has_space)(bytes)
    }

    fn append(&mut self, store: StoreId, live: &[LiveItem]) -> Result<()> {
        // A round ends between two stores, so that the last one is not synced twice.
        let is_next_store = self.stores.last().is_some_and(|(last, _)| *last != store);
        if is_next_store && self.stores.len() >= ROUND_STORES {
            self.finish()?;
        }
        let parts: Vec<[&[u8]; 1]> = live.iter().map(|item| [item.bytes.as_ref()]).collect();
        let items: Vec<Item<'_>> = live
            .iter()
            .zip(&parts)
            .map(|(item, parts)| Item {
                id: item.id,
                attributes: item.attributes,
                parts,
            })
            .collect();
        let locations = self.segments.append(store, &items)?;
        let moved = live.iter().zip(locations).map(|(item, to)| MovedItem {
            id: item.id,
            to,
            from: None,
        });
        self.track(store, moved.collect())
    }

    fn track(&mut self, store: StoreId, moved: Vec<MovedItem>) -> Result<()> {
        let bytes: u64 = moved.iter().map(|moved| u64::from(moved.to.len)).sum();
        self.items += moved.len();
        self.bytes += bytes;
        self.round_bytes += bytes;
        match self.stores.last_mut().filter(|(last, _)| *last == store) {
            Some((_, all)) => all.extend(moved),
            None => self.stores.push((store, moved)),
        }
        if self.round_bytes >= ROUND_BYTES {
            self.finish()?;
        }
        Ok(())
    }

    /// Syncs everything that was copied and gives the owner the new locations.
    pub(crate) fn finish(&mut self) -> Result<()> {
        let stores: Vec<StoreId> = self.stores.iter().map(|(store, _)| *store).collect();
        self.segments.sync_and_close_large(&stores)?;
        for (store, moved) in self.stores.drain(..) {
            let locations: Vec<(u64, Location)> =
                moved.iter().map(|moved| (moved.id, moved.to)).collect();
            let mut free = self.owner.relocated(self.tier, store, &locations);
            free.sort_unstable();
            // For an item that was settled meanwhile, the owner has already released the old
            // location.
            let left = moved
                .iter()
                .filter(|moved| free.binary_search(&moved.to).is_err())
                .filter_map(|moved| moved.from);
            let left: Vec<Location> = left.collect();
            self.segments.release(store, &free);
            self.segments.release(store, &left);
        }
        self.round_bytes = 0;
        Ok(())
    }

    /// Moves the live items out of the emptiest segment of a store that has too much dead data.
    /// Returns false if the disk has no room for them; the store then stays queued.
    pub(crate) fn compact(&mut self, store: StoreId) -> Result<bool> {
        let Some(victim) = self.segments.select_for_compaction(store)? else {
            return Ok(true);
        };
        let mut unreadable = 0;
        let mut run = None;
        for slice in victim.items.chunks(LIVENESS_BATCH_ITEMS) {
            let mut live_items = slice.iter().map(|item| (item.id, item.location)).collect();
            self.owner.retain_live(self.tier, store, &mut live_items);
            let lengths = live_items.iter().map(|(_, at)| u64::from(at.len));
            if !live_items.is_empty() && !self.make_room(lengths.sum())? {
                self.segments.postpone_compaction(store);
                return Ok(false);
            }
            unreadable += self.copy_live(store, slice, &live_items, &mut run)?;
        }
        self.finish()?;
        self.segments.compacted(store, victim.segment, unreadable);
        tracing::debug!(%store, segment = victim.segment, of = victim.items.len(),
            moved = self.items, bytes = self.bytes, "segment compacted");
        Ok(true)
    }

    /// Copies the live items among `items`. Returns how many of them were unreadable.
    fn copy_live(
        &mut self,
        store: StoreId,
        items: &[RecoveredItem],
        live_items: &[(u64, Location)],
        run: &mut Option<SegmentBuffer>,
    ) -> Result<usize> {
        let mut unreadable = 0;
        let mut live_items = live_items.iter().peekable();
        for item in items {
            if live_items
                .next_if(|(_, location)| *location == item.location)
                .is_none()
            {
                continue;
            }
            let location = &item.location;
            let held = run.as_ref().and_then(|run| run.get(location));
            let bytes = held.or_else(|| {
                let read = self.segments.read_ahead(store, location, READ_AHEAD_BYTES);
                run.insert(read.ok()?).get(location)
            });
            let Some(bytes) = bytes else {
                tracing::error!(%store, segment = location.segment, offset = location.offset,
                    id = item.id, "skipped compaction of a segment that contains a damaged item");
                unreadable += 1;
                continue;
            };
            let copy = Item {
                id: item.id,
                attributes: item.attributes,
                parts: &[&bytes],
            };
            let to = self.segments.append(store, &[copy])?;
            let moved = to.into_iter().map(|to| MovedItem {
                id: item.id,
                to,
                from: Some(*location),
            });
            self.track(store, moved.collect())?;
        }
        Ok(unreadable)
    }
}
