//! Covers the deliveries of a replicated queue with groups that are far ahead of older messages.
//!
//! A delivery watermark covers all messages up to a point in the log. For a
//! small group behind a large backlog, that would flag the whole backlog as redelivered after a
//! failover. Such a *late* message is instead logged by itself, as [`RequeueState::MaybeDelivered`],
//! and delivered when that is committed. One commit serves the next few hundred.

use broker_core::queue::EntryId;

use crate::format::delivery_state::{DeliveryState, RequeueState};
use crate::queue::context::QueueContext;
use crate::queue::{Queue, QueueState};

/// The number of upcoming messages that are logged together.
const LOGGED_AHEAD_MESSAGES: u64 = 256;

/// Returns whether a later leader flags a message with this record as redelivered.
fn is_covering(record: DeliveryState) -> bool {
    record.acquired_count > 0
        || matches!(
            record.requeue_state,
            RequeueState::MaybeDelivered | RequeueState::Unacked
        )
}

impl QueueState {
    fn has_covering_record(&self, id: EntryId) -> bool {
        self.checkpoint
            .delivery_state_of(id.0)
            .is_some_and(is_covering)
    }

    /// Lets the machine deliver this message if a committed record covers it. Returns whether it may.
    pub(in crate::queue) fn exempt_if_recorded(&mut self, id: EntryId) -> bool {
        let is_covered =
            self.machine.has_groups() && self.has_covering_record(id) && !self.awaits_record(id);
        if is_covered {
            self.machine.exempt_from_hold_back(id);
        }
        is_covered
    }

    /// Marks the messages that are recorded as unacked as redelivered. That record may have replaced
    /// the one of a late delivery.
    pub(super) fn mark_recorded_deliveries(&mut self) {
        for (id, record) in self.checkpoint.delivery_states() {
            if record.requeue_state == RequeueState::Unacked {
                self.machine.mark_maybe_delivered(id);
            }
        }
    }

    /// Returns whether the message may be delivered for the first time without a watermark.
    pub(crate) fn is_recorded_as_late(&self, id: EntryId) -> bool {
        let record = self.checkpoint.delivery_state_of(id.0);
        self.machine.has_groups()
            && record.is_some_and(|record| record.acquired_count == 0 && is_covering(record))
    }
}

impl Queue {
    /// Handles a next message that the committed watermark does not cover. Returns true if it may be
    /// delivered all the same. Otherwise it is covered by the next commit.
    pub(in crate::queue) fn cover_next(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        next: EntryId,
    ) -> bool {
        if state.exempt_if_recorded(next) {
            return true;
        }
        if !state.machine.is_late(next) {
            self.advance_watermark(context, state, next);
        } else if let Some(group) = self.driver.group().filter(|_| context.leads(self.driver)) {
            if !state.has_covering_record(next) {
                self.log_late_deliveries(context, state);
            }
            context.groups.flush_group(group);
        }
        false
    }

    fn log_late_deliveries(&self, context: &QueueContext, state: &mut QueueState) {
        let first = state.first_uncovered();
        let upcoming = state
            .machine
            .upcoming(LOGGED_AHEAD_MESSAGES)
            .map(|(id, _)| id);
        for id in
            Vec::from_iter(upcoming.filter(|id| *id >= first && !state.has_covering_record(*id)))
        {
            if let Some(record) =
                self.record_state(context, state, id, RequeueState::MaybeDelivered)
            {
                state.await_record(id, record);
            }
        }
    }
}
