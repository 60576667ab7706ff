//! Counts the live and dead data in the segments of one store. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{SegmentUsage, StoreUsage, format};

/// The counters of all segments of a store.
#[derive(Debug)]
pub(super) struct StoreAccounting {
    segments: BTreeMap<u32, SegmentCounters>,
    /// Totals over all segments, so that a release has to visit only one of them.
    live_frame_bytes: u64,
    file_bytes: u64,
    pending_delete_bytes: u64,
    /// Whether the store is queued for compaction.
    pub(super) queued: bool,
    /// The sum of `file_bytes` over all stores of the tier.
    tier_bytes: Arc<AtomicU64>,
}

impl Drop for StoreAccounting {
    fn drop(&mut self) {
        self.tier_bytes
            .fetch_sub(self.file_bytes, Ordering::Relaxed);
    }
}

/// What was found when a segment was loaded.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SegmentSummary {
    pub(super) items: u64,
    /// Their bytes, without headers.
    pub(super) item_bytes: u64,
    /// Bytes of the file up to its footer.
    pub(super) file_bytes: u64,
    pub(super) is_adopted: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct SegmentCounters {
    /// Whether the segment has been loaded since the start.
    loaded: bool,
    /// Whether it has an unreadable item, which prevents its compaction.
    has_unreadable_item: bool,
    /// Whether more bytes were released than were live.
    has_underflowed: bool,
    /// Whether it is dead and only waits to be removed.
    is_pending_delete: bool,
    /// Whether it was a journal file.
    is_adopted: bool,
    live_items: u64,
    live_bytes: u64,
    /// Bytes of all items, live or dead. In an adopted file this includes all other bytes too.
    item_bytes: u64,
    file_bytes: u64,
}

impl StoreAccounting {
    pub(super) fn new(tier_bytes: Arc<AtomicU64>) -> Self {
        Self {
            segments: BTreeMap::new(),
            live_frame_bytes: 0,
            file_bytes: 0,
            pending_delete_bytes: 0,
            queued: false,
            tier_bytes,
        }
    }

    fn add_file_bytes(&mut self, bytes: u64) {
        self.file_bytes += bytes;
        self.tier_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Adds a segment that exists but has not been loaded.
    pub(super) fn add_unloaded(&mut self, segment: u32) {
        self.segments.insert(segment, SegmentCounters::default());
    }

    /// Sets the contents of a loaded segment. All its items count as live until they are released.
    pub(super) fn set_loaded(&mut self, segment: u32, found: SegmentSummary) {
        let counters = SegmentCounters {
            loaded: true,
            has_unreadable_item: false,
            has_underflowed: false,
            is_pending_delete: false,
            is_adopted: found.is_adopted,
            live_items: found.items,
            live_bytes: found.item_bytes,
            item_bytes: if found.is_adopted {
                found.file_bytes
            } else {
                found.item_bytes
            },
            file_bytes: found.file_bytes,
        };
        self.live_frame_bytes += counters.live_frame_bytes();
        self.add_file_bytes(counters.file_bytes);
        let earlier = self.segments.insert(segment, counters);
        self.forget(earlier);
    }

    fn forget(&mut self, counters: Option<SegmentCounters>) {
        let Some(counters) = counters else { return };
        self.live_frame_bytes -= counters.live_frame_bytes();
        self.file_bytes -= counters.file_bytes;
        self.tier_bytes
            .fetch_sub(counters.file_bytes, Ordering::Relaxed);
        if counters.is_pending_delete {
            self.pending_delete_bytes -= counters.file_bytes;
        }
    }

    pub(super) fn add_item(&mut self, segment: u32, item_bytes: u64, frame_bytes: u64) {
        let counters = self.segments.entry(segment).or_default();
        if std::mem::take(&mut counters.is_pending_delete) {
            self.pending_delete_bytes -= counters.file_bytes;
        }
        counters.loaded = true;
        counters.live_items += 1;
        counters.live_bytes += item_bytes;
        counters.item_bytes += item_bytes;
        counters.file_bytes += frame_bytes;
        self.live_frame_bytes += item_bytes + format::ITEM_HEADER_BYTES;
        self.add_file_bytes(frame_bytes);
    }

    /// Counts an item as dead. Returns whether it was the last live item of its segment.
    pub(super) fn release_item(&mut self, segment: u32, item_bytes: u64) -> bool {
        let Some(counters) = self
            .segments
            .get_mut(&segment)
            .filter(|counters| counters.live_items > 0)
        else {
            // The item was settled during a move, in a dropped store whose items are all released.
            tracing::debug!(segment, "released an item that was not live");
            return false;
        };
        let before = counters.live_frame_bytes();
        counters.live_items -= 1;
        // A footer that contradicts its own total can cause this too, so it must not panic here.
        counters.has_underflowed |= item_bytes > counters.live_bytes;
        counters.live_bytes = counters.live_bytes.saturating_sub(item_bytes);
        self.live_frame_bytes -= before - counters.live_frame_bytes();
        counters.live_items == 0
    }

    /// Counts all items as dead. Returns all segments.
    pub(super) fn release_all(&mut self) -> Vec<u32> {
        for counters in self.segments.values_mut() {
            counters.loaded = true;
            counters.live_items = 0;
            counters.live_bytes = 0;
        }
        self.live_frame_bytes = 0;
        self.segments.keys().copied().collect()
    }

    /// Counts all items of the segment as dead, whether or not they were released.
    pub(super) fn release_segment(&mut self, segment: u32) {
        if let Some(counters) = self.segments.get_mut(&segment) {
            self.live_frame_bytes -= counters.live_frame_bytes();
            (counters.live_items, counters.live_bytes) = (0, 0);
        }
    }

    /// Excludes the segment from compaction. It stays until all its items are dead. Returns whether
    /// it exists.
    pub(super) fn mark_unreadable(&mut self, segment: u32) -> bool {
        let Some(counters) = self.segments.get_mut(&segment) else {
            return false;
        };
        counters.has_unreadable_item = true;
        true
    }

    /// Returns whether the segments take more than twice the live bytes plus the allowance.
    pub(super) fn needs_compaction(&self, dead_bytes_allowed: u64) -> bool {
        self.file_bytes - self.pending_delete_bytes > 2 * self.live_frame_bytes + dead_bytes_allowed
    }

    /// Returns the segment with the smallest live fraction, if that is less than half.
    pub(super) fn emptiest_segment(&self) -> Option<u32> {
        let half_dead = self.segments.iter().filter(|(_, counters)| {
            counters.loaded
                && !counters.has_unreadable_item
                && !counters.is_pending_delete
                && 2 * counters.live_frame_bytes() < counters.file_bytes
        });
        let per_mille = |counters: &SegmentCounters| {
            counters.live_frame_bytes() * 1000 / counters.file_bytes.max(1)
        };
        half_dead
            .min_by_key(|(_, counters)| per_mille(counters))
            .map(|(segment, _)| *segment)
    }

    /// Returns the usage of each segment.
    pub(super) fn usage_by_segment(&self) -> Vec<SegmentUsage> {
        let usage = self
            .segments
            .iter()
            .map(|(segment, counters)| SegmentUsage {
                segment: *segment,
                live_items: counters.live_items,
                live_bytes: counters.live_bytes,
                dead_bytes: counters.item_bytes - counters.live_bytes,
                file_bytes: counters.file_bytes,
            });
        usage.collect()
    }

    pub(super) fn is_adopted(&self, segment: u32) -> bool {
        let counters = self.segments.get(&segment);
        counters.is_some_and(|counters| counters.is_adopted)
    }

    pub(super) fn has_live_items(&self, segment: u32) -> bool {
        self.segments
            .get(&segment)
            .is_some_and(|counters| counters.live_items > 0)
    }

    pub(super) fn is_dead(&self, segment: u32) -> bool {
        self.segments
            .get(&segment)
            .is_some_and(|counters| counters.loaded && counters.live_items == 0)
    }

    /// Marks a dead segment as a pending delete. Returns false if it is not dead or was marked
    /// before. Appending an item clears the mark.
    pub(super) fn mark_pending_delete(&mut self, segment: u32) -> bool {
        let is_due = self.is_dead(segment) && !self.is_pending_delete(segment);
        if let Some(counters) = self.segments.get_mut(&segment).filter(|_| is_due) {
            counters.is_pending_delete = true;
            self.pending_delete_bytes += counters.file_bytes;
        }
        is_due
    }

    pub(super) fn is_pending_delete(&self, segment: u32) -> bool {
        self.segments
            .get(&segment)
            .is_some_and(|counters| counters.is_pending_delete)
    }

    pub(super) fn remove(&mut self, segment: u32) {
        let removed = self.segments.remove(&segment);
        self.forget(removed);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }

    pub(super) fn newest(&self) -> Option<u32> {
        self.segments.keys().next_back().copied()
    }

    pub(super) fn segments(&self) -> Vec<u32> {
        self.segments.keys().copied().collect()
    }

    pub(super) fn segment_count(&self) -> u64 {
        self.segments.len() as u64
    }

    pub(super) fn unloaded(&self) -> Vec<u32> {
        let unknown = self
            .segments
            .iter()
            .filter(|(_, counters)| !counters.loaded);
        unknown.map(|(segment, _)| *segment).collect()
    }

    /// Panics unless each total equals the sum over the segments.
    pub(super) fn check_invariants(&self) {
        let (mut live, mut file, mut pending_delete) = (0, 0, 0);
        for counters in self.segments.values() {
            assert!(
                !counters.has_underflowed && (counters.live_items > 0 || counters.live_bytes == 0),
                "an item was released twice: {counters:?}"
            );
            assert!(
                !counters.is_pending_delete || counters.live_items == 0,
                "a segment with live items is about to be deleted: {counters:?}"
            );
            live += counters.live_frame_bytes();
            file += counters.file_bytes;
            pending_delete += u64::from(counters.is_pending_delete) * counters.file_bytes;
        }
        assert_eq!(
            (
                self.live_frame_bytes,
                self.file_bytes,
                self.pending_delete_bytes
            ),
            (live, file, pending_delete),
            "the totals of a store differ from its segments"
        );
    }

    pub(super) fn usage(&self) -> StoreUsage {
        let mut usage = StoreUsage::default();
        for counters in self.segments.values() {
            usage.segments += 1;
            usage.live_items += counters.live_items;
            usage.live_bytes += counters.live_bytes;
            usage.dead_bytes += counters.item_bytes - counters.live_bytes;
            usage.file_bytes += counters.file_bytes;
        }
        usage
    }
}

impl SegmentCounters {
    /// Bytes that the live items would take in a segment of their own.
    fn live_frame_bytes(&self) -> u64 {
        self.live_bytes + self.live_items * format::ITEM_HEADER_BYTES
    }
}
