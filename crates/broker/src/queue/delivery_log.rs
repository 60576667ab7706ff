//! Decides whether a message may be delivered yet.
//!
//! Most deliveries are not logged. After a crash or a change of leader, the log must still show
//! which messages may have been delivered, and how often. So a message waits until the log covers it.
//!
//! | Event | Entry point | Result |
//! |---|---|---|
//! | Arrival | `extend_reach` | The watermark may cover the message |
//! | Dispatch | `dispatch_recorded`, `cover_next`, `advance_watermark` | Stages watermarks and records |
//! | Requeue | `await_record` | Holds the message back |
//! | Commit | `on_watermark_committed`, `on_records_committed` | Releases messages |
//! | Tick | `check_records` | Records old deliveries, and withdraws unused records |
//! | Take-over | `take_over` | Marks the covered messages as redelivered |
//! | Step-down | `withdraw_unused`, [`DeliveryLog::reset`] | Forgets the leader's state |
//!
//! What has been logged is in `format::checkpoint`, because followers and recovery need it too.

mod late_deliveries;
mod lost_deliveries;
mod marks;
mod records;
mod requeue_streak;
mod watermark;

use self::records::DeliveryRecords;
use self::watermark::Watermark;
use crate::log::RemovedMessages;

pub(super) use self::marks::RedeliveryMarks;

/// What a queue's leader has staged, and what it waits for. Allocated on the first write.
#[derive(Default)]
pub(super) struct DeliveryLog(Option<Box<LogState>>);

#[derive(Default)]
struct LogState {
    /// Used only by a replicated queue, like `removals`.
    watermark: Watermark,
    /// Removals that have not been passed to the group yet. That happens at the end of the turn.
    removals: RemovedMessages,
    /// Present only while deliveries have to be logged, or wait for the log.
    records: Option<Box<DeliveryRecords>>,
}

impl DeliveryLog {
    /// Forgets everything, and frees the memory.
    pub(super) fn reset(&mut self) {
        self.0 = None;
    }

    /// Stops tracking deliveries and waiting for their records.
    pub(super) fn discard_records(&mut self) {
        if let Some(state) = &mut self.0 {
            state.records = None;
        }
    }

    /// Returns the removals of this turn, to pass them to the group.
    #[inline]
    pub(super) fn removals_mut(&mut self) -> Option<&mut RemovedMessages> {
        self.0.as_mut().map(|state| &mut state.removals)
    }

    /// Returns the removals of this turn, to add to them.
    #[inline]
    pub(super) fn removals_or_default(&mut self) -> &mut RemovedMessages {
        &mut self.0.get_or_insert_default().removals
    }

    #[inline]
    fn watermark(&self) -> Option<&Watermark> {
        self.0.as_ref().map(|state| &state.watermark)
    }

    #[inline]
    fn watermark_or_default(&mut self) -> &mut Watermark {
        &mut self.0.get_or_insert_default().watermark
    }

    #[inline]
    fn records(&self) -> Option<&DeliveryRecords> {
        self.0.as_ref()?.records.as_deref()
    }

    fn records_mut(&mut self) -> Option<&mut DeliveryRecords> {
        self.0.as_mut()?.records.as_deref_mut()
    }

    #[inline]
    fn records_or_default(&mut self) -> &mut DeliveryRecords {
        let state = self.0.get_or_insert_default();
        state.records.get_or_insert_default()
    }
}

#[cfg(test)]
mod tests;
