//! Logs the delivery intents that `intents` asks for, and tells the state machine what they cover.

use std::sync::Arc;

use broker_core::Timestamp;
use broker_core::metadata::GroupId;
use broker_core::queue::EntryId;

use super::intents::Reach;
use crate::base::clock;
use crate::format::delivery_intent::DeliveryIntent;
use crate::queue::context::QueueContext;
use crate::queue::{Deferred, Queue, QueueState};

/// What a committed batch says about a queue's deliveries.
pub(crate) enum CommittedIntent {
    /// An intent, with its sequence number.
    Exact(u64, DeliveryIntent),
    /// What an earlier release has logged instead.
    Watermark(u64),
}

impl QueueState {
    pub(super) fn hold_back_all(&mut self) {
        self.machine.set_deliverable(EntryId(0)..EntryId(0));
    }

    /// Lets the intents cover arriving messages. Call before they are enqueued.
    #[inline]
    pub(in crate::queue) fn cover_arrivals(&mut self, first: EntryId, count: u32) {
        if !self.has_taken_over() {
            return self.note_early_arrival(first);
        }
        // A length limit may deliver them at once.
        if let Some(intents) = self.delivery_log.intents_mut()
            && intents.on_arrival(first, count)
            && self.machine.ready_count() == 0
            && let Some(ids) = intents.deliverable(first)
        {
            self.machine.set_deliverable(ids);
        }
    }

    #[cold]
    fn note_early_arrival(&mut self, first: EntryId) {
        let state = self.delivery_log.state.get_or_insert_default();
        state.first_arrival.get_or_insert(first);
    }

    /// Handles a message that a client wants and that the machine holds back. Returns whether it may be
    /// delivered now. If not, an intent for it is staged at the end of the turn.
    pub(in crate::queue) fn release_or_await(&mut self, next: EntryId) -> bool {
        let intents = self.delivery_log.intents_or_default();
        let Some(ids) = intents.deliverable(next) else {
            intents.await_intent(next);
            return false;
        };
        self.machine.set_deliverable(ids);
        true
    }
}

impl Queue {
    /// Stages the next intent if it is due. Called at the end of a turn, when its removals are logged.
    #[inline]
    pub(in crate::queue) fn review_intents(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
    ) {
        let Some(intents) = state.delivery_log.intents_mut() else {
            return;
        };
        if let Some(reach) = intents.end_turn(now, &state.machine) {
            self.stage_intent(context, now, state, reach);
        }
        if state.delivery_log.intents_or_default().take_flush()
            && let Some(group) = self.driver.group()
        {
            context.groups.flush_group(group);
        }
    }

    /// Stages an intent for a client that is about to take up to `count` messages, unless one covers them.
    /// Returns the queue's group if the client has to wait for a commit.
    pub(super) fn cover_client(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        count: u64,
    ) -> Option<GroupId> {
        let group = self.driver.group().filter(|_| state.has_taken_over())?;
        let next = state.machine.next_ready();
        let intents = state.delivery_log.intents_or_default();
        if count > 0
            && let Some(reach) = intents.reach_for(now, &state.machine, (next, count))
        {
            self.stage_intent(context, now, state, reach);
        }
        let intents = state.delivery_log.intents()?;
        intents.must_wait_for(next).then_some(group)
    }

    /// The periodic check of the intents. Returns whether another one is needed.
    pub(super) fn check_intents(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
    ) -> bool {
        let Some(intents) = state.delivery_log.intents_mut() else {
            return false;
        };
        let (due, needs_check) = intents.check(now, &state.machine);
        if let Some(reach) = due {
            self.stage_intent(context, now, state, reach);
        }
        needs_check
    }

    /// Stages an intent, unless the queue may not deliver. A fenced one runs again when that ends.
    #[inline(never)]
    fn stage_intent(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        reach: Reach,
    ) {
        // Read before the fence is checked. If the term changes in between, the intent is void.
        let position = self.log_position(context);
        if context.may_log_ahead(self.driver) {
            self.log_intent(context, now, state, reach, position);
        }
    }

    /// Returns the queue's group, and if that is replicated, its term.
    fn log_position(&self, context: &QueueContext) -> Option<(GroupId, u64)> {
        let group = self.driver.group()?;
        let status = self
            .driver
            .is_replicated()
            .then(|| context.groups.status(group));
        let term = status.flatten().map_or(0, |own| own.term);
        context.leads(self.driver).then_some((group, term))
    }

    fn log_intent(
        &self,
        context: &QueueContext,
        now: Timestamp,
        state: &mut QueueState,
        reach: Reach,
        position: Option<(GroupId, u64)>,
    ) {
        // A starting node delivers nothing, and its log may still reach a node that knows no intents.
        let Some((group, term)) = position.filter(|_| !context.is_starting()) else {
            return;
        };
        debug_assert!(state.scratch.effects().is_empty(), "its turn has not ended");
        self.log_removals(context, state);
        let log = |intent: &DeliveryIntent| {
            let groups = &context.groups;
            groups.log_delivery_intent(group, (self.id, term), intent.clone())
        };
        state
            .delivery_log
            .intents_or_default()
            .stage(now, &state.machine, reach, log);
        state.hold_back_all();
        self.list_for_check(context, state);
    }

    /// Logs that only the messages that were delivered need the flag, before a transfer or a stop.
    pub(crate) fn withdraw_intents(&self, context: &QueueContext) {
        let position = self.log_position(context);
        let Some(mut state) = self.lock_unloaded().filter(|_| position.is_some()) else {
            return;
        };
        self.withdraw_unused(context, &mut state, |_, _| true);
        let intents = state.delivery_log.intents();
        if !state.deleted && intents.is_some_and(|intents| intents.has_unused()) {
            self.log_intent(context, clock::now(), &mut state, Reach::NONE, position);
        }
    }

    /// Records a committed intent, and dispatches the messages that it covers.
    pub(crate) fn on_intent_committed(
        self: &Arc<Self>,
        context: &QueueContext,
        committed: CommittedIntent,
        deferred: &mut Deferred,
    ) {
        self.with_state_unloaded(|state| match committed {
            CommittedIntent::Exact(sequence, intent) => {
                if let Some(intents) = state.delivery_log.intents_mut() {
                    intents.on_committed(clock::now(), sequence);
                }
                state.checkpoint.set_intent(intent);
            }
            CommittedIntent::Watermark(index) => state.checkpoint.restore_watermark(index),
        });
        self.with_machine(context, deferred, |_, _, _| {});
        // The length limits have spared messages for consumers that may have left since.
        self.enforce_rules(context, deferred);
    }
}
