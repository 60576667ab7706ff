//! Logs what happens to a durable queue's messages after they are enqueued: delivery watermarks,
//! requeues and removals. `format::checkpoint` explains how recovery uses them.

use std::sync::Arc;

use broker_core::metadata::GroupId;
use broker_core::queue::{Delivery, EntryId, Expiry, RemovalReason};

use super::context::QueueContext;
use super::observer::QueueEvent;
use super::{Deferred, Queue, QueueState};
use crate::format::checkpoint::CheckpointState;
use crate::format::delivery_state::{DeliveryState, RequeueState};
use crate::format::ids::index_of;
use crate::format::message_ref::MessageRef;

impl Queue {
    /// Logs a new watermark if this delivery needs one, so that the message is marked `redelivered`
    /// after a crash.
    fn log_watermark_if_due(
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
        if state.checkpoint.has_logged_watermark() {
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

    /// Loads about one segment. Returns whether there may be more. A read error is left to
    /// `finish_loading`, which logs it and fails the node.
    pub(crate) fn load_some(&self) -> bool {
        let state = self.lock_unloaded();
        state.is_some_and(|mut state| state.load_some().unwrap_or(false))
    }

    /// Loads the remaining segments, and starts the deadlines of the restored messages.
    pub(crate) fn finish_loading(
        self: &Arc<Self>,
        context: &QueueContext,
        deferred: &mut Deferred,
    ) {
        drop(self.lock());
        // The settings may have changed while the node was down, or in the journal that was replayed.
        let is_unenforced = context.unenforced_queues.lock().remove(&self.id);
        if is_unenforced || context.is_clustered() {
            return self.enforce_rules(context, deferred);
        }
        self.with_machine(context, deferred, |_, _, _| {});
    }

    /// Called when this node starts to lead the queue. Marks the messages that may have been
    /// delivered as redelivered, and starts the deadlines of the restored messages.
    pub(crate) fn start_leading(self: &Arc<Self>, context: &QueueContext, deferred: &mut Deferred) {
        if !context.leads(self.driver) {
            return;
        }
        let Some(mut state) = self.lock() else {
            return;
        };
        // After a step-down, a take-over would count for this node's next leadership.
        if self.has_stepped_down(context, &state) {
            return;
        }
        if self.driver.is_replicated() {
            self.take_over(context, &mut state);
        } else {
            state.mark_redelivered();
        }
        self.announce_active_consumer(context, &state);
        drop(state);
        // This node does not know when the queue was last used.
        self.touch();
        self.enforce_rules(context, deferred);
    }

    /// Called just before a delivery is sent. Advances the watermark, and removes the message if it
    /// needs no ack.
    #[inline(always)]
    pub(crate) fn before_delivery(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        delivery: &Delivery<MessageRef>,
        is_readable: bool,
    ) {
        context.observe(self.id, || QueueEvent::Dispatched(delivery.entry));
        if self.driver.is_replicated() {
            if !state.machine.is_late(delivery.entry) {
                self.advance_watermark(context, state, delivery.entry);
            }
        } else {
            self.log_watermark_if_due(context, &mut state.checkpoint, delivery)
        }
        if delivery.no_ack {
            let reason = if is_readable {
                RemovalReason::AutoAcked
            } else {
                RemovalReason::Unreadable
            };
            self.count_removal(context, state, delivery.entry, reason);
            state.memory.remove(&delivery.content);
            self.record_removal(
                context,
                state,
                delivery.entry,
                &delivery.content,
                delivery.expiry,
            );
        }
    }

    /// Handles a message that has left the queue permanently: releases its storage, and collects
    /// its removal for the log.
    #[inline(always)]
    pub(super) fn record_removal(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        id: EntryId,
        content: &MessageRef,
        expiry: Expiry,
    ) {
        if let Some(letters) = &mut state.dead_letters {
            letters.progress.remove(id);
        }
        if let Some((tier, location)) = content.segment_location() {
            context
                .storage
                .tier(tier)
                .release(self.store(), &[*location]);
        }
        if self.driver.group().is_none() || !content.is_logged() {
            return;
        }
        state.scratch.removed().push(id);
        if self.driver.is_replicated() {
            let delivery_state = state.checkpoint.delivery_state_of(id.0);
            let removals = &mut state.uncommitted.get_or_insert_default().removals;
            removals.add(id, content, expiry, delivery_state);
        }
        state
            .checkpoint
            .record_removal(id, matches!(content, MessageRef::Stored(_)));
    }

    /// Passes the collected removals to the log, taking the group's lock once for all of them.
    pub(crate) fn log_removals(&self, context: &QueueContext, state: &mut QueueState) {
        if state.machine.has_work_state() {
            self.log_work_changes(context, state);
        }
        let gone = state.scratch.removed();
        if let (Some(group), false) = (self.driver.group(), gone.is_empty()) {
            let ended = state.uncommitted.as_mut().map(|own| &mut own.removals);
            context.groups.log_removal(group, self.id, gone, ended);
            gone.clear();
        }
        if state.machine.awaits_ack_commit()
            && let Some(group) = self.driver.group()
        {
            context.groups.flush_group(group);
        }
    }

    /// Logs the new delivery state of a message that stays in the queue. Returns the record, or
    /// `None` if the message is not logged.
    pub(super) fn record_requeue(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        id: EntryId,
        counts: (u32, u32),
        requeue_state: RequeueState,
    ) -> Option<DeliveryState> {
        let entry = state.machine.entry(id);
        let logged = entry.is_some_and(|entry| entry.content.is_logged());
        let group = self.driver.group().filter(|_| logged)?;
        let counted = DeliveryState {
            delivery_count: counts.0,
            acquired_count: counts.1,
            requeue_state,
        };
        state.checkpoint.record_return(id, counted);
        context.groups.log_requeue(group, self.id, id, counted);
        Some(counted)
    }
}
