//! Holds a message back until the record of its delivery state is committed.
//!
//! A quorum queue delivers a requeued message only when its new counts are committed. Otherwise
//! a consumer could see a count that a restart or the next leader does not know. The messages behind it wait
//! too, to keep their order, but only while a consumer is waiting for it. `lost_deliveries` holds
//! messages back in the same way.
//!
//! Consumers that keep requeuing can have an uncommitted record at the head all the time, which
//! would starve the others. During such a streak, the messages behind the returned ones are
//! delivered with the credit that those do not need.
//!
//! A queue that has such records is checked ten times a second. If the log makes no progress for a
//! few seconds, for example on a full disk, the queue stops waiting for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::Timestamp;
use broker_core::metadata::GroupId;
use broker_core::queue::{DispatchBudget, DispatchEnd, Effect, EntryId};
use broker_core::settings::QueueKind;

use super::lost_deliveries::UnackedRecords;
use super::requeue_streak::RequeueStreak;
use crate::base::clock;
use crate::format::delivery_state::{DeliveryState, RequeueState};
use crate::queue::context::QueueContext;
use crate::queue::{Deferred, Queue, QueueState};

/// After this many checks without a commit, the awaited records no longer hold messages back.
const STALLED_CHECKS_MAX: u32 = 50;

/// What a leader tracks about its recent records of delivery states.
#[derive(Default)]
pub(super) struct DeliveryRecords {
    /// The latest uncommitted record of each message that must wait for it.
    awaited: BTreeMap<EntryId, DeliveryState>,
    stalled_checks: u32,
    requeues: RequeueStreak,
    /// Whether the periodic check has to look at the deliveries.
    is_checked: bool,
    pub(super) unacked: UnackedRecords,
}

impl DeliveryRecords {
    fn may_hold_back(&self) -> bool {
        !self.awaited.is_empty() || self.unacked.is_recovering()
    }
}

impl QueueState {
    /// Holds a message back until this record of it is committed.
    pub(in crate::queue) fn await_record(&mut self, id: EntryId, record: DeliveryState) {
        let records = self.delivery_log.records_or_default();
        records.awaited.insert(id, record);
    }

    pub(super) fn awaits_record(&self, id: EntryId) -> bool {
        let records = self.delivery_log.records();
        records.is_some_and(|records| records.awaited.contains_key(&id))
    }

    fn has_unlogged_removals_in_recovery(&mut self) -> bool {
        let records = self.delivery_log.records();
        let mut effects = self.scratch.effects().iter();
        records.is_some_and(|records| records.unacked.is_recovering())
            && effects.any(|effect| matches!(effect, Effect::Removed { .. }))
    }

    fn may_overtake_returned(&self, now: Timestamp) -> bool {
        let records = self.delivery_log.records();
        self.machine.has_returned()
            && !self.machine.has_groups()
            && records.is_some_and(|records| records.requeues.is_long(now))
    }
}

impl Queue {
    /// Returns whether some ready message may have to wait for a record.
    #[inline]
    pub(in crate::queue) fn may_hold_back(&self, state: &QueueState) -> bool {
        if self.kind != QueueKind::Quorum {
            return false;
        }
        let records = state.delivery_log.records();
        records.is_some_and(DeliveryRecords::may_hold_back)
            || self.driver.group().is_some() && state.machine.has_returned()
    }

    /// Dispatches one message at a time, up to the first that waits for a record.
    #[inline(never)]
    pub(in crate::queue) fn dispatch_recorded(
        self: &Arc<Self>,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        budget: &mut DispatchBudget,
        deferred: &mut Deferred,
    ) -> DispatchEnd {
        state.machine.catch_up(now, state.scratch.effects());
        let mut effects = state.scratch.effects().iter();
        if effects.any(|effect| matches!(effect, Effect::Returned { .. })) {
            if state.machine.has_waiting_consumer() {
                let records = state.delivery_log.records_or_default();
                records.requeues.add_turn(now);
            }
            // The caller executes the effects, which stages their records, and calls again.
            return DispatchEnd::Budget;
        }
        if state.has_unlogged_removals_in_recovery() {
            // Acks must precede the next record in the log, or a crash would count their messages.
            return DispatchEnd::Budget;
        }
        if !context.groups.is_open() {
            return DispatchEnd::NoCredit;
        }
        if state.take_uncounted() {
            if context.leads_by_transfer(self.driver) {
                self.cancel_recovery(context, state)
            } else {
                state.count_lost_deliveries(now)
            }
            return DispatchEnd::Budget;
        }
        while budget.messages > 0 && budget.bytes > 0 {
            if state.machine.has_waiting_consumer() {
                if state.take_commit_ahead() {
                    let credit = state.machine.free_credit();
                    self.record_ahead(context, now, state, credit);
                }
                if let Some(group) = self.awaited_group(state, state.machine.next_ready()) {
                    context.groups.flush_group(group);
                    if state.may_overtake_returned(now) {
                        return self.dispatch_covered(
                            context,
                            (now, true),
                            state,
                            budget,
                            deferred,
                        );
                    }
                    return DispatchEnd::NoCredit;
                }
            }
            let mut one = DispatchBudget {
                messages: 1,
                bytes: budget.bytes,
            };
            let end = self.dispatch_covered(context, (now, false), state, &mut one, deferred);
            if end != DispatchEnd::Budget {
                return end;
            }
            budget.messages -= 1;
            budget.bytes = one.bytes;
        }
        DispatchEnd::Budget
    }

    /// Returns the queue's group if the next message waits for a record.
    fn awaited_group(&self, state: &QueueState, next: Option<EntryId>) -> Option<GroupId> {
        let next = next?;
        self.driver.group().filter(|_| state.awaits_record(next))
    }

    /// Prepares for a client that is about to take up to `prefetch` messages, where 0 means no
    /// limit. Returns the queue's group if the client must first wait for a commit.
    pub(crate) fn prepare_deliveries(
        self: &Arc<Self>,
        context: &QueueContext,
        prefetch: u16,
        deferred: &mut Deferred,
    ) -> Option<GroupId> {
        let now = clock::now();
        let mut state = self.lock().filter(|_| self.driver.group().is_some())?;
        if state.deleted || self.has_stepped_down(context, &state) {
            return None;
        }
        let is_suspended = self.suspend_if_fenced(context, &mut state);
        let records = state.delivery_log.records();
        let has_records = records.is_some();
        if !is_suspended && records.is_some_and(|records| records.unacked.has_uncounted()) {
            self.run(context, now, &mut state, deferred);
        }
        let is_served = state.machine.would_serve_new_consumer();
        let count = if is_served {
            state.machine.effective_prefetch(prefetch)
        } else {
            0
        };
        let intent_group = self.cover_client(context, now, &mut state, count);
        if is_suspended || self.kind != QueueKind::Quorum {
            return intent_group;
        }
        if is_served && (intent_group.is_some() || has_records && state.take_commit_ahead()) {
            self.record_ahead(context, now, &mut state, count);
            self.schedule_checks(context, now, &mut state);
        }
        if intent_group.is_some() || state.machine.has_waiting_consumer() {
            // A waiting consumer gets each message as soon as its record is committed, so a
            // `basic.get` that is retried until the head is free might never succeed.
            return intent_group;
        }
        self.awaited_group(&state, state.machine.next_ready())
    }

    /// Handles committed records, and dispatches the messages that waited for them.
    pub(crate) fn on_records_committed(
        self: &Arc<Self>,
        context: &QueueContext,
        committed: impl Iterator<Item = (EntryId, DeliveryState)>,
        deferred: &mut Deferred,
    ) {
        let Some(mut state) = self.lock() else {
            return;
        };
        let (now, mut has_released) = (clock::now(), false);
        for (id, record) in committed {
            if matches!(record.requeue_state, RequeueState::DeadLetterPending(_)) {
                has_released |= state
                    .machine
                    .on_removals_committed(now, std::iter::once(id));
            }
            if let Some(records) = state.delivery_log.records_mut()
                && records.awaited.get(&id) == Some(&record)
            {
                records.awaited.remove(&id);
                if record.requeue_state == RequeueState::Unacked {
                    records.unacked.on_committed_ahead(now);
                }
                records.stalled_checks = 0;
                has_released = true;
            }
        }
        drop(state);
        if has_released {
            self.with_machine(context, deferred, |_, _, _| {});
        }
    }

    /// Has the queue checked periodically, if it needs that. Called at the end of a turn.
    #[inline]
    pub(in crate::queue) fn schedule_checks(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
    ) {
        if self.driver.group().is_none() {
            return;
        }
        let mut needs_check = match state.delivery_log.intents() {
            Some(intents) => intents.needs_check(&state.machine),
            // A consumer that was attached during a resync has no intent yet.
            None if state.has_taken_over() && state.machine.has_consumers() => state
                .delivery_log
                .intents_or_default()
                .needs_check(&state.machine),
            None => false,
        };
        if self.kind == QueueKind::Quorum
            && (self.tracks_unacked(state) || state.delivery_log.records().is_some())
        {
            let records = state.delivery_log.records_or_default();
            let was_checked = std::mem::replace(&mut records.is_checked, true);
            records.unacked.on_turn(now, !was_checked);
            needs_check = true;
        }
        if needs_check {
            self.list_for_check(context, state);
        }
    }

    #[inline]
    pub(super) fn list_for_check(&self, context: &QueueContext, state: &mut QueueState) {
        let log = state.delivery_log.state.get_or_insert_default();
        if !std::mem::replace(&mut log.is_listed, true) {
            context.queues_to_check.lock().insert(self.id);
        }
    }

    /// Runs the periodic check of a queue that was taken from `QueueContext::queues_to_check`.
    pub(crate) fn check_records(self: &Arc<Self>, context: &QueueContext, deferred: &mut Deferred) {
        let now = clock::now();
        let Some(mut state) = self.lock() else {
            return;
        };
        if state.deleted || self.has_stepped_down(context, &state) {
            // The records are discarded by the deletion or the step-down.
            return;
        }
        state.delivery_log.state.get_or_insert_default().is_listed = false;
        if self.check_intents(context, now, &mut state) {
            self.list_for_check(context, &mut state);
        }
        if state.delivery_log.records().is_none() {
            return;
        }
        let needs_check = self.check_unacked(context, now, &mut state);
        let records = state.delivery_log.records_or_default();
        records.is_checked = false;
        records.stalled_checks += u32::from(!records.awaited.is_empty());
        if records.stalled_checks > STALLED_CHECKS_MAX {
            records.stalled_checks = 0;
            records.awaited.clear();
            records.unacked.stop_recording_ahead();
            self.run(context, now, &mut state, deferred);
        } else if needs_check || !records.awaited.is_empty() || records.requeues.is_running(now) {
            records.is_checked = true;
            self.list_for_check(context, &mut state);
        } else if !records.may_hold_back() {
            state.delivery_log.state.get_or_insert_default().records = None;
        }
    }
}
