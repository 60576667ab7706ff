//! Marks the messages that a watermark covers as redelivered. The marks are not logged, so a clean
//! shutdown must keep the watermark while a message depends on it.

use broker_core::queue::{EntryId, EntryState};

use crate::base::clock;
use crate::format::ids::first_id_after;
use crate::queue::QueueState;

/// Bounds the list of ids, which would otherwise be larger than the index of a deep queue.
const MARKS_PER_PASS: usize = 4_096;

/// Not part of `DeliveryLog`, because the marks outlast a step-down.
#[derive(Default)]
pub(in crate::queue) struct RedeliveryMarks {
    /// Whether messages have been marked as redelivered because a watermark covered them.
    has_marked: bool,
    /// Whether scheduled messages may have been left out of that.
    has_skipped_marks: bool,
}

impl QueueState {
    /// Marks the messages up to this log index as redelivered.
    pub(super) fn mark_redelivered_up_to(&mut self, handed_out_index: u64) {
        if handed_out_index == 0 {
            return;
        }
        let (end, now) = (EntryId(first_id_after(handed_out_index)), clock::now());
        self.marks.has_skipped_marks |= self.machine.has_work_state();
        let mut from = EntryId(0);
        loop {
            let handed_out: Vec<EntryId> = self
                .machine
                .live_from(from)
                .take_while(|entry| entry.id < end)
                .filter(|entry| entry.acquired_count == 0)
                .filter(
                    |entry| !matches!(entry.state, EntryState::Scheduled { until } if until > now),
                )
                .map(|entry| entry.id)
                .take(MARKS_PER_PASS)
                .collect();
            let Some(last) = handed_out.last() else {
                return;
            };
            from = EntryId(last.0 + 1);
            self.marks.has_marked = true;
            for id in handed_out {
                self.machine.mark_maybe_delivered(id);
            }
        }
    }

    /// Returns whether a message is marked as redelivered although no record of it says so.
    pub(super) fn has_unlogged_marks(&self) -> bool {
        // Every live message before a marked one has been acquired or marked too, unless it was
        // scheduled.
        let live = self.machine.live_from(EntryId(0));
        let is_in_order = !self.marks.has_skipped_marks;
        let mut acquired = live
            .take_while(|entry| entry.acquired_count > 0 || !is_in_order)
            .filter(|entry| entry.acquired_count > 0);
        self.marks.has_marked
            && acquired.any(|entry| {
                let record = self.checkpoint.delivery_state_of(entry.id.0);
                record.is_none_or(|record| record.acquired_count == 0)
            })
    }
}
