//! What the log learns of a durable queue's messages: that they may have been handed out, and that
//! they have left for good.

use std::sync::Arc;

use broker_core::queue::{Delivery, EntryId};

use super::context::QueueContext;
use super::{After, Queue, QueueState};
use crate::format::checkpoint::Ledger;
use crate::format::delivery_state::{Counted, Standing};
use crate::format::ids::index_of;
use crate::format::message_ref::Content;

impl Queue {
    /// A logged message is handed out: after a crash it must come back as redelivered.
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

    /// Whether deliveries of the queue need a mark in the log that is not there yet. The caller
    /// waits for the group before the first one.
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

    /// For a member that gets a snapshot, and so misses the entry with the mark.
    pub(crate) fn mark_again(&self, context: &QueueContext) {
        let up_to_index = self.state.lock().ledger.handed_out_index();
        if let (Some(group), 1..) = (self.lane.group(), up_to_index) {
            context.groups.handed_out(group, self.id, up_to_index);
        }
    }

    /// The node stops in order: what was handed out has come back and is counted exactly.
    pub(crate) fn take_mark_back(&self, context: &QueueContext) {
        let Some(group) = self.lane.group() else {
            return;
        };
        if !context.leads(self.lane) {
            return;
        }
        let state = self.state.lock_cold();
        // A queue that nobody has asked for keeps the mark of its last life; so does one with clients of other nodes.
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

    /// Takes in a piece of what is on disk; answers whether there may be more. What cannot be read is left
    /// to `warm_up`, which says so and stops the node.
    pub(crate) fn take_in_some(&self) -> bool {
        self.state.lock_cold().take_in_some().unwrap_or(false)
    }

    /// Takes in what is on disk, and the deadlines of what was restored begin to count.
    pub(crate) fn warm_up(self: &Arc<Self>, context: &QueueContext, after: &mut After) {
        drop(self.state.lock());
        if context.is_clustered() {
            // They may have changed while the node was away.
            return self.enforce_rules(context, after);
        }
        self.act(context, after, |_, _, _| {});
    }

    /// This node begins to lead the queue: what may have been delivered before is redelivered, and the
    /// deadlines of what was restored begin to count.
    pub(crate) fn awake(self: &Arc<Self>, context: &QueueContext, after: &mut After) {
        if !context.leads(self.lane) {
            return;
        }
        match self.lane.is_replicated() {
            true => self.state.lock().take_over(),
            false => self.state.lock().return_handed_out(),
        }
        // Nobody has told this node when it was used last.
        self.touch();
        self.enforce_rules(context, after);
    }

    /// A delivery is about to leave. One that needs no ack ends with that.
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

    /// A message has left for good: its place is given back, and the log will learn of it.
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

    /// The log learns of what has left: all of a turn under one lock.
    pub(crate) fn tell_gone(&self, context: &QueueContext, state: &mut QueueState) {
        let gone = state.scratch.gone();
        if let (Some(group), false) = (self.lane.group(), gone.is_empty()) {
            let ended = state.uncommitted.as_mut().map(|own| &mut own.ended);
            context.groups.forget(group, self.id, gone, ended);
            gone.clear();
        }
    }

    /// A message stays in the queue, counted and standing so: the log learns of it.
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
