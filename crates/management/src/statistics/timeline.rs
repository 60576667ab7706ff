//! The times of the sampling passes, and the selection of samples for a request.
//!
//! Passes are numbered by *slot*: the first has slot 1, and each interval adds one. A late pass
//! skips slots, so that the distance between two slots is always a time.

use crate::base::time::now_ms;

pub(super) const INTERVAL_MS: u64 = 5_000;
const INTERVAL_S: u64 = INTERVAL_MS / 1_000;
/// How long samples are kept, in seconds.
pub(crate) const HISTORY_S: u64 = 3_600;
const FIRST_SLOT: u64 = 1;

/// The last pass, and how far back samples are kept.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timeline {
    /// 0 before the first pass.
    pub(super) slot: u64,
    pub(super) at_ms: u64,
    /// The time since the pass before; never 0 once there is a pass.
    pub(super) interval_ms: u64,
    /// The slot up to which samples were dropped because of the memory limit.
    shortened_to_slot: u64,
}

impl Timeline {
    pub(super) fn begin_pass(&mut self, at_ms: u64) {
        self.interval_ms = match at_ms.saturating_sub(self.at_ms) {
            // The clock was set back.
            0 => INTERVAL_MS,
            _ if self.slot == 0 => INTERVAL_MS,
            elapsed_ms => elapsed_ms,
        };
        self.slot += ((self.interval_ms + INTERVAL_MS / 2) / INTERVAL_MS).max(1);
        self.at_ms = at_ms;
    }

    pub(super) fn is_first_pass(&self) -> bool {
        self.slot == FIRST_SLOT
    }

    /// Returns the slot of an hour ago, or of the first pass if that is later.
    pub(super) fn hour_start_slot(&self) -> u64 {
        let slot = self.slot.saturating_sub(HISTORY_S / INTERVAL_S);
        slot.max(FIRST_SLOT)
    }

    /// Returns the oldest slot for which the values of objects are known.
    pub(super) fn oldest_slot(&self) -> u64 {
        self.hour_start_slot().max(self.shortened_to_slot)
    }

    /// Gives up the oldest quarter of the history. Returns false if only one interval is left.
    pub(super) fn shorten(&mut self) -> bool {
        let kept = self.slot.saturating_sub(self.oldest_slot());
        if kept <= 1 {
            return false;
        }
        self.shortened_to_slot = self.oldest_slot() + kept.div_ceil(4);
        true
    }

    /// Returns the samples from the last pass back to `oldest_slot` that answer a request.
    pub(super) fn range(&self, request: HistoryRequest, oldest_slot: u64) -> HistoryRange {
        let known_slots = self.slot.saturating_sub(oldest_slot);
        HistoryRange {
            newest_slot: self.slot,
            newest_ms: if self.slot == 0 { now_ms() } else { self.at_ms },
            step_slots: request.step_slots,
            samples: request.age_slots.min(known_slots) / request.step_slots + 1,
        }
    }
}

/// The age and the spacing of the samples that a query asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryRequest {
    age_slots: u64,
    /// At least 1.
    step_slots: u64,
}

impl HistoryRequest {
    /// Cuts the age to the time for which samples are kept, and rounds the increment up to whole
    /// intervals. Without an increment, the age is divided into at most 60 steps.
    pub(crate) fn new(age_s: u64, increment_s: Option<u64>) -> Self {
        let age_s = age_s.min(HISTORY_S);
        let increment_s = increment_s.unwrap_or(age_s.div_ceil(60));
        Self {
            age_slots: age_s / INTERVAL_S,
            step_slots: increment_s.div_ceil(INTERVAL_S).max(1),
        }
    }

    /// Returns the number of samples if the whole age is known.
    pub(crate) fn samples(self) -> usize {
        (self.age_slots / self.step_slots + 1) as usize
    }
}

/// Evenly spaced samples, of which the newest is that of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryRange {
    newest_slot: u64,
    newest_ms: u64,
    step_slots: u64,
    samples: u64,
}

impl HistoryRange {
    /// Returns the slot of each sample, newest first.
    pub(super) fn slots(self) -> impl Iterator<Item = u64> {
        (0..self.samples).map(move |index| self.newest_slot - index * self.step_slots)
    }

    /// Returns the time of a sample. The newest has index 0.
    pub(super) fn timestamp_ms(self, index: u64) -> u64 {
        let slots = index.saturating_mul(self.step_slots);
        self.newest_ms
            .saturating_sub(slots.saturating_mul(INTERVAL_MS))
    }
}
