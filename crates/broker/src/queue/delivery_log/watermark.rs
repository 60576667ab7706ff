//! The delivery watermark. A queue that is not replicated waits only for its first one
//! (`format::checkpoint`). A replicated queue has the following rule.
//!
//! Deliveries are not logged, but a new leader must set `redelivered` on every message that its
//! predecessor may have delivered. The leader therefore logs a *watermark*, which is a log index,
//! and delivers only the messages that a committed watermark covers. The next leader marks all
//! covered messages as redelivered. To keep a backlog flowing, the leader stages the next watermark
//! before its deliveries reach the current one.
//!
//! A watermark also covers the first live message after it, however much later that is published,
//! and [`WATERMARK_MARGIN`] further log entries. The end of that range is its *reach*. Thus a
//! message that arrives for a waiting consumer after an idle period needs no extra commit. This is
//! safe because a later leader computes at least the same reach: its first live message after the
//! watermark is the same or a later one. The delivering leader must not derive the reach from its
//! own live messages, because those that it has removed may still be live for its successor.
//!
//! The state machine is told the reach too, so that neither a length limit nor `basic.get` delivers
//! beyond it.

use std::sync::Arc;

use broker_core::metadata::GroupId;
use broker_core::queue::{Delivery, EntryId, QueueMachine};

use crate::format::checkpoint::{CheckpointState, WATERMARK_AHEAD, WATERMARK_MARGIN};
use crate::format::ids::{first_id_after, index_of};
use crate::format::message_ref::MessageRef;
use crate::queue::context::QueueContext;
use crate::queue::{Deferred, Queue, QueueState};

/// The least number of messages that a new watermark covers, however far apart they are in the log.
/// At least this many can be delivered per commit.
const WATERMARK_AHEAD_MESSAGES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Watermark {
    /// The last watermark that was staged under this leadership.
    staged_watermark: u64,
    /// The last watermark that was committed.
    committed_watermark: u64,
    /// The reach of the committed watermark. It equals the watermark until a message follows it.
    reach_index: u64,
    /// The log index of the last message that arrived under this leadership, even if it was refused.
    newest_index: u64,
    /// Whether the messages that earlier leaders may have delivered are marked as redelivered.
    has_taken_over: bool,
    /// Whether the last watermark was left in the group's buffer, for the next entry or tick.
    is_buffered: bool,
}

impl Watermark {
    /// Returns whether the delivery of `entry` calls for the next watermark.
    #[inline]
    pub(super) fn is_due(&self, entry: EntryId) -> bool {
        index_of(entry) + WATERMARK_MARGIN > self.staged_watermark
    }

    /// Returns the next watermark, which covers `entry`. The caller must log it.
    pub(super) fn stage(&mut self, entry: EntryId, machine: &QueueMachine<MessageRef>) -> u64 {
        let ahead = machine
            .live_from(entry)
            .take(WATERMARK_AHEAD_MESSAGES)
            .last();
        self.staged_watermark = index_of(ahead.map_or(entry, |last| last.id)) + WATERMARK_AHEAD;
        self.staged_watermark
    }

    /// Returns whether a buffered watermark must be flushed, because `entry` is beyond the committed
    /// one. It returns true only once.
    #[inline]
    fn take_overdue(&mut self, entry: EntryId) -> bool {
        let is_overdue = self.is_buffered && index_of(entry) > self.committed_watermark;
        if is_overdue {
            self.is_buffered = false;
        }
        is_overdue
    }

    /// Handles a committed watermark. `last_index` is that of the newest message that the state
    /// machine has seen.
    fn on_committed(&mut self, up_to_index: u64, last_index: u64) {
        let mark = self.committed_watermark.max(up_to_index);
        let is_followed = mark > 0 && self.newest_index.max(last_index) > mark;
        let margin = if is_followed { WATERMARK_MARGIN } else { 0 };
        self.committed_watermark = mark;
        self.reach_index = self.reach_index.max(mark.saturating_add(margin));
    }

    /// Handles the arrival of messages from this log entry.
    fn on_arrival(&mut self, index: u64) {
        let mark = self.committed_watermark;
        if mark > 0 && self.reach_index == mark && index > mark {
            self.reach_index = index + WATERMARK_MARGIN;
        }
        self.newest_index = index;
    }
}

impl QueueState {
    /// Returns the first entry id that the committed watermark does not cover.
    pub(in crate::queue) fn first_uncovered(&self) -> EntryId {
        let watermark = self.delivery_log.watermark();
        EntryId(first_id_after(
            watermark.map_or(0, |watermark| watermark.reach_index),
        ))
    }

    /// Holds back the uncovered messages, and the returned ones, which wait for the commit of their
    /// counts (`records`).
    pub(in crate::queue) fn hold_back_uncovered(&mut self) {
        let first = self.first_uncovered();
        self.machine.hold_back(first);
    }

    /// Extends the reach to an arriving message if it is the first after the watermark. Call before
    /// the message is enqueued.
    #[inline(never)]
    pub(in crate::queue) fn extend_reach(&mut self, id: EntryId) {
        let watermark = self.delivery_log.watermark_or_default();
        watermark.on_arrival(index_of(id));
        self.hold_back_uncovered();
    }

    /// Lets the machine deliver the messages that a committed watermark covers.
    pub(super) fn commit_watermark(&mut self, up_to_index: u64) {
        self.checkpoint.raise_watermark(up_to_index);
        let watermark = self.delivery_log.watermark_or_default();
        watermark.on_committed(up_to_index, self.machine.last_id().map_or(0, index_of));
        self.hold_back_uncovered();
    }

    /// Extends a recovered watermark to all messages. An unreplicated queue does not wait for its
    /// later watermarks, so it may have delivered any number of messages beyond the one on disk.
    pub(in crate::queue) fn extend_recovered_watermark(&mut self) {
        if self.checkpoint.watermark() > 0 {
            let newest = self.machine.last_id().map_or(0, index_of);
            self.checkpoint.raise_watermark(newest);
        }
    }

    /// Marks the messages within the reach of the watermark as redelivered.
    pub(in crate::queue) fn mark_redelivered(&mut self) {
        self.mark_redelivered_up_to(reach_of(self.checkpoint.watermark(), &self.machine));
    }

    /// Marks the messages that an earlier leader may have delivered as redelivered. Called when
    /// this node becomes the leader.
    pub(in crate::queue) fn take_over(&mut self) {
        self.mark_redelivered();
        if self.machine.has_groups() && !self.has_taken_over() {
            self.mark_recorded_deliveries();
        }
        self.hold_back_uncovered();
        let watermark = self.delivery_log.watermark_or_default();
        if !std::mem::replace(&mut watermark.has_taken_over, true) {
            self.start_recovery();
        }
    }

    #[inline]
    pub(in crate::queue) fn has_taken_over(&self) -> bool {
        let watermark = self.delivery_log.watermark();
        watermark.is_some_and(|watermark| watermark.has_taken_over)
    }
}

/// Returns the last log index whose messages an earlier leader may have delivered under this
/// watermark.
fn reach_of(mark_index: u64, machine: &QueueMachine<MessageRef>) -> u64 {
    if mark_index == 0 {
        return 0;
    }
    let mut behind = machine.live_from(EntryId(first_id_after(mark_index)));
    behind
        .next()
        .map_or(mark_index, |first| index_of(first.id) + WATERMARK_MARGIN)
}

impl Queue {
    /// Logs a new watermark if this delivery needs one, so that the message is marked `redelivered`
    /// after a crash.
    pub(in crate::queue) fn log_watermark_if_due(
        &self,
        context: &QueueContext,
        checkpoint: &mut CheckpointState,
        delivery: &Delivery<MessageRef>,
    ) {
        let Some(group) = self.driver.group() else {
            return;
        };
        if !delivery.content.is_logged() {
            return;
        }
        if let Some(up_to_index) = checkpoint.record_delivery(index_of(delivery.entry)) {
            context
                .groups
                .log_delivery_watermark(group, self.id, up_to_index);
        }
    }

    /// Returns the queue's group if deliveries need a watermark that is not in the log yet. The
    /// caller must wait for that group before the first delivery.
    pub(super) fn needs_first_watermark(&self, context: &QueueContext) -> Option<GroupId> {
        let group = self.driver.group()?;
        if self.driver.is_replicated() {
            return (context.leads(self.driver) && self.cover_head(context, group))
                .then_some(group);
        }
        let mut state = self.lock()?;
        if state.checkpoint.has_durable_watermark() {
            return None;
        }
        let newest = state.machine.last_id().map_or(0, index_of);
        if let Some(up_to_index) = state.checkpoint.record_delivery(newest) {
            context
                .groups
                .log_delivery_watermark(group, self.id, up_to_index);
        }
        Some(group)
    }

    /// Clears the watermark at a clean shutdown, when all unacked messages have been requeued with
    /// their exact counts.
    pub(crate) fn clear_watermark(&self, context: &QueueContext) {
        let Some(group) = self.driver.group() else {
            return;
        };
        if !context.leads(self.driver) {
            return;
        }
        let Some(mut state) = self.lock_unloaded() else {
            return;
        };
        self.withdraw_unused(context, &mut state, |_, _| true);
        // An unloaded queue keeps the watermark of the previous run. A queue with remote channels
        // keeps its watermark too, and so does one whose `redelivered` flags depend on it, such as
        // those of a connection that has not closed in time.
        if state.unloaded.is_none()
            && !state.machine.has_unacked()
            && !state.has_unlogged_marks()
            && !state
                .clients
                .channels
                .values()
                .any(|channel| channel.connection.is_remote())
            && state.checkpoint.watermark() > 0
        {
            context.groups.log_delivery_watermark(group, self.id, 0);
        }
    }

    /// Stages the next watermark if one is due. `entry` is being delivered, or waits for a
    /// watermark.
    pub(in crate::queue) fn advance_watermark(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        entry: EntryId,
    ) {
        let watermark = state.delivery_log.watermark_or_default();
        let Some(group) = self.driver.group() else {
            return;
        };
        if !watermark.is_due(entry) {
            if watermark.take_overdue(entry) {
                context.groups.flush_group(group);
            }
            return;
        }
        if !context.leads(self.driver) {
            // A watermark staged now would count as staged under this node's next leadership.
            return;
        }
        let up_to_index = watermark.stage(entry, &state.machine);
        // While all messages are covered, no delivery waits, so it can share the entry of an ack.
        let newest = state.machine.last_id().map_or(0, index_of);
        let may_wait = newest.max(index_of(entry)) < watermark.committed_watermark;
        watermark.is_buffered = may_wait;
        state.checkpoint.raise_watermark(up_to_index);
        context
            .groups
            .log_delivery_watermark(group, self.id, up_to_index);
        if !may_wait {
            context.groups.flush_group(group);
        }
    }

    /// Stages a watermark for the head of the queue if one is due, before a client takes messages.
    /// Returns whether the committed watermark does not cover the head yet.
    fn cover_head(&self, context: &QueueContext, group: GroupId) -> bool {
        let next = context
            .groups
            .status(group)
            .map_or(0, |status| first_id_after(status.last_index));
        let Some(mut state) = self.lock() else {
            return false;
        };
        let head = state.machine.next_ready().unwrap_or(EntryId(next));
        if head >= state.first_uncovered() {
            return !self.cover_next(context, &mut state, head);
        }
        if !state.machine.is_late(head) {
            self.advance_watermark(context, &mut state, head);
        }
        false
    }

    /// Records a committed watermark, and dispatches the messages that it covers.
    pub(crate) fn on_watermark_committed(
        self: &Arc<Self>,
        context: &QueueContext,
        up_to_index: u64,
        deferred: &mut Deferred,
    ) {
        if !self.driver.is_replicated() {
            self.with_state_unloaded(|state| state.checkpoint.on_watermark_durable());
            return;
        }
        self.with_state(|state| state.commit_watermark(up_to_index));
        self.with_machine(context, deferred, |_, _, _| {});
        // The length limits have spared messages for consumers that may have left since.
        self.enforce_rules(context, deferred);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffered_watermark_is_flushed_once_when_deliveries_pass_the_committed_one() {
        let mut watermark = Watermark::default();
        watermark.on_committed(100, 5);
        watermark.is_buffered = true;
        assert!(!watermark.take_overdue(EntryId(first_id_after(99))));
        assert!(watermark.take_overdue(EntryId(first_id_after(100))));
        assert!(!watermark.take_overdue(EntryId(first_id_after(101))));
    }

    #[test]
    fn only_the_first_message_after_a_watermark_extends_its_reach() {
        let mut watermark = Watermark::default();
        watermark.on_arrival(5);
        assert_eq!(watermark.reach_index, 0, "no watermark is committed");
        watermark.on_committed(100, 5);
        watermark.on_arrival(100);
        assert_eq!(watermark.reach_index, 100);
        watermark.on_arrival(500);
        watermark.on_arrival(900);
        watermark.on_committed(100, 900);
        assert_eq!(watermark.reach_index, 500 + WATERMARK_MARGIN);
    }

    #[test]
    fn a_message_that_followed_the_watermark_limits_its_reach_even_if_it_is_gone() {
        // The state machine does not know a message that it has refused.
        for (arrived, known) in [(101, 5), (5, 101)] {
            let mut watermark = Watermark::default();
            watermark.on_arrival(arrived);
            watermark.on_committed(100, known);
            watermark.on_arrival(900);
            assert_eq!(watermark.reach_index, 100 + WATERMARK_MARGIN);
        }
    }
}
