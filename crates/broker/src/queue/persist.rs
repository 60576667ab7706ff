//! What the log learns of a durable queue's messages: that they may have been handed out, and that
//! they have left for good.

use std::sync::Arc;

use broker_core::queue::{Delivery, EntryId};

use super::{After, Lane, Queue, QueueState};
use crate::engine::Node;
use crate::format::checkpoint::Ledger;
use crate::format::delivery_state::{Counted, Standing};
use crate::format::ids::index_of;
use crate::format::message_ref::Content;

impl Queue {
    /// A logged message is handed out: after a crash it must come back as redelivered.
    fn hand_out(&self, node: &Node, ledger: &mut Ledger, delivery: &Delivery<Content>) {
        let Lane::Group(group) = self.lane else {
            return;
        };
        if !delivery.content.is_logged() {
            return;
        }
        if let Some(up_to_index) = ledger.hand_out(index_of(delivery.entry)) {
            node.groups.handed_out(group, self.id, up_to_index);
        }
    }

    /// Whether deliveries of the queue need a mark in the log that is not there yet. The caller
    /// waits for the group before the first one.
    pub(crate) fn wants_first_mark(&self, node: &Node) -> Option<u32> {
        let Lane::Group(group) = self.lane else {
            return None;
        };
        if node.replicates(self.lane) {
            return (node.leads(self.lane) && self.mark_head(node, group)).then_some(group);
        }
        let mut state = self.state.lock();
        if state.ledger.is_marked() {
            return None;
        }
        let newest = state.machine.last_id().map_or(0, index_of);
        if let Some(up_to_index) = state.ledger.hand_out(newest) {
            node.groups.handed_out(group, self.id, up_to_index);
        }
        Some(group)
    }

    /// For a member that gets a snapshot, and so misses the entry with the mark.
    pub(crate) fn mark_again(&self, node: &Node) {
        let up_to_index = self.state.lock().ledger.handed_out_index();
        if let (Lane::Group(group), 1..) = (self.lane, up_to_index) {
            node.groups.handed_out(group, self.id, up_to_index);
        }
    }

    /// The node stops in order: what was handed out has come back and is counted exactly.
    pub(crate) fn take_mark_back(&self, node: &Node) {
        let Lane::Group(group) = self.lane else {
            return;
        };
        if !node.leads(self.lane) {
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
            node.groups.handed_out(group, self.id, 0);
        }
    }

    /// Takes in a piece of what is on disk; answers whether there may be more. What cannot be read is left
    /// to `warm_up`, which says so and stops the node.
    pub(crate) fn take_in_some(&self) -> bool {
        self.state.lock_cold().take_in_some().unwrap_or(false)
    }

    /// Takes in what is on disk, and the deadlines of what was restored begin to count.
    pub(crate) fn warm_up(self: &Arc<Self>, node: &Node) {
        drop(self.state.lock());
        if node.replication.is_some() {
            // They may have changed while the node was away.
            return self.enforce_rules(node);
        }
        let mut after = After::default();
        self.act(node, &mut after, |_, _, _| {});
        node.carry_out(self, after);
    }

    /// This node begins to lead the queue: what may have been delivered before is redelivered, and the
    /// deadlines of what was restored begin to count.
    pub(crate) fn awake(self: &Arc<Self>, node: &Node) {
        if !node.leads(self.lane) {
            return;
        }
        match node.replicates(self.lane) {
            true => self.state.lock().take_over(),
            false => self.state.lock().return_handed_out(),
        }
        // Nobody has told this node when it was used last.
        self.touch();
        self.enforce_rules(node);
    }

    /// A delivery is about to leave. One that needs no ack ends with that.
    #[inline(always)]
    pub(crate) fn leaves(&self, node: &Node, state: &mut QueueState, delivery: &Delivery<Content>) {
        match node.replicates(self.lane) {
            true => self.mark_ahead(node, state, delivery.entry),
            false => self.hand_out(node, &mut state.ledger, delivery),
        }
        if delivery.no_ack {
            state.memory.leaves(&delivery.content);
            self.ended(node, state, delivery.entry, &delivery.content);
        }
    }

    /// A message has left for good: its place is given back, and the log will learn of it.
    #[inline(always)]
    pub(super) fn ended(
        &self,
        node: &Node,
        state: &mut QueueState,
        id: EntryId,
        content: &Content,
    ) {
        if let Some(letters) = &mut state.letters {
            letters.progress.forget(id);
        }
        if let Some((tier, location)) = content.place() {
            node.storage.tier(tier).release(self.store(), &[*location]);
        }
        if !matches!(self.lane, Lane::Group(_)) || !content.is_logged() {
            return;
        }
        state.scratch.gone().push(id);
        if node.replicates(self.lane) {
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
    pub(crate) fn tell_gone(&self, node: &Node, state: &mut QueueState) {
        let gone = state.scratch.gone();
        if let (Lane::Group(group), false) = (self.lane, gone.is_empty()) {
            let ended = state.uncommitted.as_mut().map(|own| &mut own.ended);
            node.groups.forget(group, self.id, gone, ended);
            gone.clear();
        }
    }

    /// A message stays in the queue, counted and standing so: the log learns of it.
    pub(super) fn stands(
        &self,
        node: &Node,
        state: &mut QueueState,
        id: EntryId,
        counts: (u32, u32),
        standing: Standing,
    ) {
        let entry = state.machine.entry(id);
        let logged = entry.is_some_and(|entry| entry.content.is_logged());
        if let (Lane::Group(group), true) = (self.lane, logged) {
            let counted = Counted {
                delivery_count: counts.0,
                acquired_count: counts.1,
                standing,
            };
            state.ledger.returned(id, counted);
            node.groups.returned(group, self.id, id, counted);
        }
    }
}
