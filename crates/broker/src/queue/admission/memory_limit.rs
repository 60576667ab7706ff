//! A queue's own memory limit. Decides from the resident and in-flight bytes when the queue pages
//! out, and when its publishers are held.

use broker_core::flow::HIGH_WATER_DEFAULT_PERCENT;
use broker_core::settings::{Overflow, QueueSettings};

/// A page-out is requested again when the resident bytes have grown by the limit divided by this.
const PAGE_OUT_STEP_DIVISOR: u64 = 16;

/// The state of a queue's own memory limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MemoryLimit {
    pub(super) limit_bytes: Option<u64>,
    /// The resident bytes above which the queue pages out, and which it keeps when it does.
    pub(super) high_water_bytes: u64,
    /// Whether publishers are held at the limit.
    pub(super) holds_publishers: bool,
    pub(super) resident_bytes: u64,
    pub(super) is_full: bool,
    /// The resident bytes at the last page-out request, or 0 while below the high-water mark.
    last_page_out_bytes: u64,
    /// Bytes that may exceed the limit because they bypass it: dead letters, publishes on other
    /// nodes, a single message larger than the limit, and messages from before the limit was set.
    pub(super) excess_bytes: u64,
}

impl MemoryLimit {
    pub(super) fn of(settings: &QueueSettings) -> Self {
        let mut memory = Self::default();
        memory.reconfigure(settings, 0);
        memory
    }

    pub(super) fn reconfigure(&mut self, settings: &QueueSettings, under_way_bytes: u64) {
        self.holds_publishers = settings.overflow != Overflow::FlowToDisk;
        self.limit_bytes = settings.memory_limit_bytes.filter(|limit| *limit > 0);
        let percent = settings.memory_high_water_percent;
        let percent = percent.unwrap_or(HIGH_WATER_DEFAULT_PERCENT).min(100);
        self.high_water_bytes = self.limit_bytes.map_or(u64::MAX, |limit| {
            (u128::from(limit) * u128::from(percent) / 100) as u64
        });
        self.last_page_out_bytes = 0;
        self.excess_bytes = self.resident_bytes + under_way_bytes;
        self.update(self.resident_bytes, under_way_bytes);
    }

    /// Returns whether a published message fits. One that is larger than the limit is admitted only
    /// when nothing is resident or in flight.
    pub(super) fn admits(&self, under_way_bytes: u64, bytes: u64) -> bool {
        let limit = self.limit_bytes.filter(|_| self.holds_publishers);
        let soon = self.resident_bytes.saturating_add(under_way_bytes);
        limit.is_none_or(|limit| soon == 0 || soon.saturating_add(bytes) <= limit)
    }

    /// Updates the resident and in-flight bytes. A full queue has capacity again at 90 % of its
    /// limit.
    pub(super) fn update(&mut self, resident_bytes: u64, under_way_bytes: u64) {
        self.resident_bytes = resident_bytes;
        let soon = resident_bytes.saturating_add(under_way_bytes);
        self.is_full &= self
            .limit_bytes
            .is_some_and(|limit| self.holds_publishers && soon > limit - limit / 10);
        let Some(limit) = self.limit_bytes else {
            return;
        };
        if soon <= limit {
            self.excess_bytes = 0;
        }
        debug_assert!(
            !self.holds_publishers || resident_bytes <= limit + self.excess_bytes,
            "a queue keeps {resident_bytes} of {limit} bytes, with {} excused",
            self.excess_bytes
        );
    }

    /// Returns the bytes to keep in memory, if a page-out is due now.
    pub(super) fn page_out(&mut self) -> Option<u64> {
        if self.resident_bytes <= self.high_water_bytes {
            self.last_page_out_bytes = 0;
            return None;
        }
        let step = self.limit_bytes.unwrap_or(0) / PAGE_OUT_STEP_DIVISOR;
        // Small growth during a page-out is left to `page_out_rest`.
        let requested = self.last_page_out_bytes..self.last_page_out_bytes + step.max(1);
        if requested.contains(&self.resident_bytes) {
            return None;
        }
        self.last_page_out_bytes = self.resident_bytes;
        Some(self.high_water_bytes)
    }

    /// Returns the bytes to keep in memory, if the queue is still above its high-water mark after a
    /// page-out because more messages arrived meanwhile.
    pub(super) fn page_out_rest(&mut self) -> Option<u64> {
        (self.last_page_out_bytes > 0 && self.resident_bytes > self.high_water_bytes)
            .then_some(self.high_water_bytes)
    }

    /// Returns the bytes to keep in memory so that a parked message of this size fits.
    pub(super) fn page_out_for(&self, bytes: u64) -> Option<u64> {
        let limit = self
            .limit_bytes
            .filter(|limit| self.high_water_bytes < *limit)?;
        Some(limit.saturating_sub(bytes).min(self.high_water_bytes))
    }
}
