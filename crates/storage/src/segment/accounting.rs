//! Counts the live and dead data in the segments of one store. No I/O.

use std::collections::BTreeMap;

use super::{SegmentUsage, StoreUsage, format};

/// The counters of all segments of a store.
#[derive(Debug, Default)]
pub(super) struct Account {
    segments: BTreeMap<u32, Census>,
    /// Totals over all segments, so that a release has to visit only one of them.
    live_frame_bytes: u64,
    file_bytes: u64,
    condemned_bytes: u64,
    /// Whether the store is queued for compaction.
    pub(super) queued: bool,
}

/// What was found when a segment was loaded.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Survey {
    pub(super) items: u64,
    /// Their bytes, without headers.
    pub(super) item_bytes: u64,
    /// Bytes of the file up to its footer.
    pub(super) file_bytes: u64,
    pub(super) is_adopted: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct Census {
    /// Whether the segment has been loaded since the start.
    surveyed: bool,
    /// Whether it has an unreadable item, which prevents its compaction.
    stuck: bool,
    /// Whether it is dead and only waits to be removed.
    is_condemned: bool,
    /// Whether it was a journal file.
    is_adopted: bool,
    live_items: u64,
    live_bytes: u64,
    /// Bytes of all items, live or dead. In an adopted file this includes all other bytes too.
    item_bytes: u64,
    file_bytes: u64,
}

impl Account {
    /// Adds a segment that exists but has not been loaded.
    pub(super) fn found(&mut self, segment: u32) {
        self.segments.insert(segment, Census::default());
    }

    /// Sets the contents of a loaded segment. All its items count as live until they are released.
    pub(super) fn surveyed(&mut self, segment: u32, found: Survey) {
        let census = Census {
            surveyed: true,
            stuck: false,
            is_condemned: false,
            is_adopted: found.is_adopted,
            live_items: found.items,
            live_bytes: found.item_bytes,
            item_bytes: match found.is_adopted {
                true => found.file_bytes,
                false => found.item_bytes,
            },
            file_bytes: found.file_bytes,
        };
        self.live_frame_bytes += census.live_frame_bytes();
        self.file_bytes += census.file_bytes;
        let earlier = self.segments.insert(segment, census);
        self.forget(earlier);
    }

    fn forget(&mut self, census: Option<Census>) {
        let Some(census) = census else { return };
        self.live_frame_bytes -= census.live_frame_bytes();
        self.file_bytes -= census.file_bytes;
        if census.is_condemned {
            self.condemned_bytes -= census.file_bytes;
        }
    }

    pub(super) fn added(&mut self, segment: u32, item_bytes: u64, frame_bytes: u64) {
        let census = self.segments.entry(segment).or_default();
        if std::mem::take(&mut census.is_condemned) {
            self.condemned_bytes -= census.file_bytes;
        }
        census.surveyed = true;
        census.live_items += 1;
        census.live_bytes += item_bytes;
        census.item_bytes += item_bytes;
        census.file_bytes += frame_bytes;
        self.live_frame_bytes += item_bytes + format::ITEM_HEADER_BYTES;
        self.file_bytes += frame_bytes;
    }

    /// Counts an item as dead. Returns whether it was the last live item of its segment.
    pub(super) fn released(&mut self, segment: u32, item_bytes: u64) -> bool {
        let Some(census) = self
            .segments
            .get_mut(&segment)
            .filter(|census| census.live_items > 0)
        else {
            // The item was settled during a move, in a dropped store whose items are all released.
            tracing::debug!(segment, "released an item that was not live");
            return false;
        };
        let before = census.live_frame_bytes();
        census.live_items -= 1;
        census.live_bytes = census.live_bytes.saturating_sub(item_bytes);
        self.live_frame_bytes -= before - census.live_frame_bytes();
        census.live_items == 0
    }

    /// Counts all items as dead. Returns all segments.
    pub(super) fn released_all(&mut self) -> Vec<u32> {
        for census in self.segments.values_mut() {
            census.surveyed = true;
            census.live_items = 0;
            census.live_bytes = 0;
        }
        self.live_frame_bytes = 0;
        self.segments.keys().copied().collect()
    }

    /// Counts all items of the segment as dead, whether or not they were released.
    pub(super) fn killed(&mut self, segment: u32) {
        if let Some(census) = self.segments.get_mut(&segment) {
            self.live_frame_bytes -= census.live_frame_bytes();
            (census.live_items, census.live_bytes) = (0, 0);
        }
    }

    /// Excludes the segment from compaction. It stays until all its items are dead.
    pub(super) fn is_stuck(&mut self, segment: u32) {
        if let Some(census) = self.segments.get_mut(&segment) {
            census.stuck = true;
        }
    }

    /// Returns whether the segments take more than twice the live bytes plus the allowance.
    pub(super) fn is_wasteful(&self, dead_bytes_allowed: u64) -> bool {
        self.file_bytes - self.condemned_bytes > 2 * self.live_frame_bytes + dead_bytes_allowed
    }

    /// Returns the segment with the smallest live fraction, if that is less than half.
    pub(super) fn victim(&self) -> Option<u32> {
        let half_dead = self.segments.iter().filter(|(_, census)| {
            census.surveyed
                && !census.stuck
                && !census.is_condemned
                && 2 * census.live_frame_bytes() < census.file_bytes
        });
        let per_mille =
            |census: &Census| census.live_frame_bytes() * 1000 / census.file_bytes.max(1);
        half_dead
            .min_by_key(|(_, census)| per_mille(census))
            .map(|(segment, _)| *segment)
    }

    /// Returns the usage of each segment.
    pub(super) fn each(&self) -> Vec<SegmentUsage> {
        let usage = self.segments.iter().map(|(segment, census)| SegmentUsage {
            segment: *segment,
            live_items: census.live_items,
            live_bytes: census.live_bytes,
            dead_bytes: census.item_bytes - census.live_bytes,
            file_bytes: census.file_bytes,
        });
        usage.collect()
    }

    pub(super) fn is_adopted(&self, segment: u32) -> bool {
        let census = self.segments.get(&segment);
        census.is_some_and(|census| census.is_adopted)
    }

    pub(super) fn is_dead(&self, segment: u32) -> bool {
        self.segments
            .get(&segment)
            .is_some_and(|census| census.surveyed && census.live_items == 0)
    }

    /// Marks a dead segment as a pending delete. Returns false if it is not dead or was marked
    /// before. Appending an item clears the mark.
    pub(super) fn condemn(&mut self, segment: u32) -> bool {
        let is_due = self.is_dead(segment) && !self.is_condemned(segment);
        if let Some(census) = self.segments.get_mut(&segment).filter(|_| is_due) {
            census.is_condemned = true;
            self.condemned_bytes += census.file_bytes;
        }
        is_due
    }

    pub(super) fn is_condemned(&self, segment: u32) -> bool {
        self.segments
            .get(&segment)
            .is_some_and(|census| census.is_condemned)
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

    pub(super) fn unsurveyed(&self) -> Vec<u32> {
        let unknown = self.segments.iter().filter(|(_, census)| !census.surveyed);
        unknown.map(|(segment, _)| *segment).collect()
    }

    pub(super) fn usage(&self) -> StoreUsage {
        let mut usage = StoreUsage::default();
        for census in self.segments.values() {
            usage.segments += 1;
            usage.live_items += census.live_items;
            usage.live_bytes += census.live_bytes;
            usage.dead_bytes += census.item_bytes - census.live_bytes;
            usage.file_bytes += census.file_bytes;
        }
        usage
    }
}

impl Census {
    /// Bytes that the live items would take in a segment of their own.
    fn live_frame_bytes(&self) -> u64 {
        self.live_bytes + self.live_items * format::ITEM_HEADER_BYTES
    }
}
