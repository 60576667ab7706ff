//! Logs what happens to a durable queue's messages after they are enqueued: delivery watermarks,
//! requeues and removals. `format::checkpoint` explains how recovery uses them.

use std::sync::Arc;

use broker_core::queue::{Delivery, EntryId};

use super::context::QueueContext;
use super::{After, Queue, QueueState};
use crate::format::checkpoint::Ledger;
use crate::format::delivery_state::{Counted, Standing};
use crate::format::ids::index_of;
use crate::format::message_ref::Content;

impl Queue {
    /// Logs a new watermark if this delivery needs one, so that the message is marked `redelivered`
    /// after a crash.
    fn hand_out(&self, context: &QueueContext, ledger: &mut Ledger, delivery: &Delivery<Content>) {
        let Some(group) = self.lane.group() else {
            return;
        };
        if !delivery.content.is_logged() {
            return;
        }
        if let Some(up_to_index) = ledger.hand_out(index_of(delivery.entry)) {
            context.groups.handed_out(group, self.id, up_to_index);
        }
    }

    /// Returns the queue's group if deliveries need a watermark that is not in the log yet. The
    /// caller must wait for that group before the first delivery.
    pub(crate) fn wants_first_mark(&self, context: &QueueContext) -> Option<u32> {
        let group = self.lane.group()?;
        if self.lane.is_replicated() {
            return (context.leads(self.lane) && self.mark_head(context, group)).then_some(group);
        }
        let mut state = self.state.lock();
        if state.ledger.is_marked() {
            return None;
        }
        let newest = state.machine.last_id().map_or(0, index_of);
        if let Some(up_to_index) = state.ledger.hand_out(newest) {
            context.groups.handed_out(group, self.id, up_to_index);
        }
        Some(group)
    }

    /// Logs the current watermark again, for a member that receives a snapshot and so misses the
    /// original entry.
    pub(crate) fn mark_again(&self, context: &QueueContext) {
        let up_to_index = self.state.lock().ledger.handed_out_index();
        if let (Some(group), 1..) = (self.lane.group(), up_to_index) {
            context.groups.handed_out(group, self.id, up_to_index);
        }
    }

    /// Clears the watermark at a clean shutdown, when all unacked messages have been requeued with
    /// their exact counts.
    pub(crate) fn take_mark_back(&self, context: &QueueContext) {
        let Some(group) = self.lane.group() else {
            return;
        };
        if !context.leads(self.lane) {
            return;
        }
        let state = self.state.lock_cold();
        // An unloaded queue keeps the watermark of the previous run. A queue with remote channels
        // keeps its watermark too.
        if state.cold.is_none()
            && !state
                .clients
                .holders
                .values()
                .any(|holder| holder.session.is_guest())
            && state.ledger.handed_out_index() > 0
        {
            context.groups.handed_out(group, self.id, 0);
        }
    }

    /// Loads about one segment. Returns whether there may be more. A read error is left to
    /// `finish_loading`, which logs it and fails the node.
    pub(crate) fn take_in_some(&self) -> bool {
        self.state.lock_cold().take_in_some().unwrap_or(false)
    }

    /// Loads the remaining segments, and starts the deadlines of the restored messages.
    pub(crate) fn warm_up(self: &Arc<Self>, context: &QueueContext, after: &mut After) {
        drop(self.state.lock());
        if context.is_clustered() {
            // The queue's settings may have changed while the node was down.
            return self.enforce_rules(context, after);
        }
        self.act(context, after, |_, _, _| {});
    }

    /// Called when this node starts to lead the queue. Marks the messages that may have been
    /// delivered as redelivered, and starts the deadlines of the restored messages.
    pub(crate) fn awake(self: &Arc<Self>, context: &QueueContext, after: &mut After) {
        if !context.leads(self.lane) {
            return;
        }
        match self.lane.is_replicated() {
            true => self.state.lock().take_over(),
            false => self.state.lock().return_handed_out(),
        }
        // This node does not know when the queue was last used.
        self.touch();
        self.enforce_rules(context, after);
    }

    /// Called just before a delivery is sent. Advances the watermark, and removes the message if it
    /// needs no ack.
    #[inline(always)]
    pub(crate) fn leaves(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        delivery: &Delivery<Content>,
    ) {
        match self.lane.is_replicated() {
            true => self.mark_ahead(context, state, delivery.entry),
            false => self.hand_out(context, &mut state.ledger, delivery),
        }
        if delivery.no_ack {
            state.memory.leaves(&delivery.content);
            self.ended(context, state, delivery.entry, &delivery.content);
        }
    }

    /// Handles a message that has left the queue permanently: releases its storage, and collects
    /// its removal for the log.
    #[inline(always)]
    pub(super) fn ended(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        id: EntryId,
        content: &Content,
    ) {
        if let Some(letters) = &mut state.letters {
            letters.progress.forget(id);
        }
        if let Some((tier, location)) = content.place() {
            context
                .storage
                .tier(tier)
                .release(self.store(), &[*location]);
        }
        if self.lane.group().is_none() || !content.is_logged() {
            return;
        }
        state.scratch.gone().push(id);
        if self.lane.is_replicated() {
            state
                .uncommitted
                .get_or_insert_default()
                .ended
                .add(id, content);
        }
        state
            .ledger
            .ended(id, matches!(content, Content::Stored(_)));
    }

    /// Passes the collected removals to the log, taking the group's lock once for all of them.
    pub(crate) fn tell_gone(&self, context: &QueueContext, state: &mut QueueState) {
        let gone = state.scratch.gone();
        if let (Some(group), false) = (self.lane.group(), gone.is_empty()) {
            let ended = state.uncommitted.as_mut().map(|own| &mut own.ended);
            context.groups.forget(group, self.id, gone, ended);
            gone.clear();
        }
    }

    /// Logs the new delivery state of a message that stays in the queue.
    pub(super) fn stands(
        &self,
        context: &QueueContext,
        state: &mut QueueState,
        id: EntryId,
        counts: (u32, u32),
        standing: Standing,
    ) {
        let entry = state.machine.entry(id);
        let logged = entry.is_some_and(|entry| entry.content.is_logged());
        if let (Some(group), true) = (self.lane.group(), logged) {
            let counted = Counted {
                delivery_count: counts.0,
                acquired_count: counts.1,
                standing,
            };
            state.ledger.returned(id, counted);
            context.groups.returned(group, self.id, id, counted);
        }
    }
}
