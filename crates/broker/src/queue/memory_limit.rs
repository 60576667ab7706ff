//! A queue's own limit of memory: when it pages out, and when its publishers wait for it.
//!
//! Knows what the queue keeps and what is on its way to it; not who waits.

use broker_core::flow::HIGH_WATER_DEFAULT_PERCENT;
use broker_core::settings::{Overflow, QueueSettings};

/// A part of a queue's own limit of memory by which what it keeps must grow before it is asked to page
/// out once more.
const PAGE_OUT_AGAIN_PART: u64 = 16;

/// A queue's own limit of memory.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MemoryLimit {
    pub(super) limit_bytes: Option<u64>,
    /// What is kept in memory when the queue is asked to page out.
    pub(super) mark_bytes: u64,
    /// Publishers are held at the limit.
    pub(super) holds: bool,
    pub(super) resident_bytes: u64,
    pub(super) is_full: bool,
    /// What it kept when it was asked to page out last; 0 when it is below its mark.
    asked_at_bytes: u64,
    /// What came in beyond the limit without being asked: dead letters, what other nodes publish,
    /// one message that is larger than the limit, and what was there before the limit.
    pub(super) beyond_bytes: u64,
}

impl MemoryLimit {
    pub(super) fn of(settings: &QueueSettings) -> Self {
        let mut memory = Self::default();
        memory.reconfigure(settings, 0);
        memory
    }

    pub(super) fn reconfigure(&mut self, settings: &QueueSettings, under_way_bytes: u64) {
        self.holds = settings.overflow != Overflow::FlowToDisk;
        self.limit_bytes = settings.memory_limit_bytes.filter(|limit| *limit > 0);
        let percent = settings.memory_high_water_percent;
        let percent = percent.unwrap_or(HIGH_WATER_DEFAULT_PERCENT).min(100);
        self.mark_bytes = self.limit_bytes.map_or(u64::MAX, |limit| {
            (u128::from(limit) * u128::from(percent) / 100) as u64
        });
        self.asked_at_bytes = 0;
        self.beyond_bytes = self.resident_bytes + under_way_bytes;
        self.note(self.resident_bytes, under_way_bytes);
    }

    /// Whether a publisher's message comes in. One that is larger than the limit comes in alone.
    pub(super) fn takes(&self, under_way_bytes: u64, bytes: u64) -> bool {
        let limit = self.limit_bytes.filter(|_| self.holds);
        let soon = self.resident_bytes.saturating_add(under_way_bytes);
        limit.is_none_or(|limit| soon == 0 || soon.saturating_add(bytes) <= limit)
    }

    /// The queue keeps so many bytes in memory, and so many come soon. What was full has room again a
    /// tenth below.
    pub(super) fn note(&mut self, resident_bytes: u64, under_way_bytes: u64) {
        self.resident_bytes = resident_bytes;
        let soon = resident_bytes.saturating_add(under_way_bytes);
        self.is_full &= self
            .limit_bytes
            .is_some_and(|limit| self.holds && soon > limit - limit / 10);
        let Some(limit) = self.limit_bytes else {
            return;
        };
        if soon <= limit {
            self.beyond_bytes = 0;
        }
        debug_assert!(
            !self.holds || resident_bytes <= limit + self.beyond_bytes,
            "a queue keeps {resident_bytes} of {limit} bytes, with {} excused",
            self.beyond_bytes
        );
    }

    /// What the queue may keep, if it is to page out the rest now.
    pub(super) fn page_out(&mut self) -> Option<u64> {
        if self.resident_bytes <= self.mark_bytes {
            self.asked_at_bytes = 0;
            return None;
        }
        let step = self.limit_bytes.unwrap_or(0) / PAGE_OUT_AGAIN_PART;
        // What came while it paged is asked for when it has paged.
        let asked = self.asked_at_bytes..self.asked_at_bytes + step.max(1);
        if asked.contains(&self.resident_bytes) {
            return None;
        }
        self.asked_at_bytes = self.resident_bytes;
        Some(self.mark_bytes)
    }

    /// What the queue may keep, if it was asked to page and is not down to its mark: more came while it
    /// paged.
    pub(super) fn page_out_rest(&mut self) -> Option<u64> {
        (self.asked_at_bytes > 0 && self.resident_bytes > self.mark_bytes)
            .then_some(self.mark_bytes)
    }

    /// What the queue may keep so that a message that waits has room.
    pub(super) fn page_out_for(&self, bytes: u64) -> Option<u64> {
        let limit = self.limit_bytes.filter(|limit| self.mark_bytes < *limit)?;
        Some(limit.saturating_sub(bytes).min(self.mark_bytes))
    }
}
