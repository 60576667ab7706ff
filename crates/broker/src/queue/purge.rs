//! Purges and deletes a queue. Either can remove millions of messages, so the work is done in
//! slices or in the background, where it does not delay others.

use std::sync::Arc;

use broker_core::queue::{EntryId, HolderId, QueueMachine};
use broker_core::settings::QueueSettings;
use broker_core::{ConsumerTag, Timestamp};

use super::context::QueueContext;
use super::{After, Queue};
use crate::base::limits::DISPATCH_SLICE;
use crate::base::{clock, offload};
use crate::format::message_ref::Content;

impl Queue {
    /// Removes the ready messages and returns their number.
    pub(crate) fn purge(self: &Arc<Self>, context: &QueueContext, after: &mut After) -> u64 {
        let mut purged = 0;
        loop {
            let mut slice = 0;
            self.act(context, after, |machine, _, effects| {
                slice = machine.purge(DISPATCH_SLICE as u32, effects);
            });
            purged += u64::from(slice);
            if slice < DISPATCH_SLICE as u32 {
                return purged;
            }
        }
    }

    /// Marks the queue as deleted, drops its messages and cancels its consumers.
    pub(crate) fn close(self: &Arc<Self>, context: &QueueContext) {
        let mut state = self.state.lock();
        state.deleted = true;
        state.forget_progress();
        let consumers: Vec<(HolderId, ConsumerTag)> = state
            .machine
            .consumers()
            .filter_map(|view| {
                Some((
                    view.consumer.holder,
                    state.clients.tags.get(&view.consumer.id)?.clone(),
                ))
            })
            .collect();
        let clients = state.clients.send_away();
        if let Some(peers) = context.peers() {
            for consumer in clients.tags.keys() {
                peers.remove_attachment(self, *consumer);
            }
        }
        let empty = QueueMachine::new(self.kind, &QueueSettings::default(), Timestamp::default());
        let machine = std::mem::replace(&mut state.machine, empty);
        drop(state);
        let (this, messages) = (self.clone(), machine.counts().messages());
        offload::aside(context.runtime.as_ref(), messages, move || {
            this.give_back(&machine)
        });
        for (holder, tag) in consumers {
            if let Some(holder) = clients.holders.get(&holder) {
                holder.consumer_cancelled(&tag);
            }
        }
    }

    /// Removes the messages of a deleted queue from the memory accounting.
    fn give_back(&self, machine: &QueueMachine<Content>) {
        let contents = machine.live_from(EntryId(0)).map(|entry| entry.content);
        for resident in contents.filter(|content| content.place().is_none()) {
            self.state.lock().memory.leaves(&resident);
        }
        self.state.lock().memory.tell(&Default::default());
    }

    /// Starts a deletion if the `if-unused` and `if-empty` conditions are met. The queue then
    /// accepts no new consumers. Returns the ready messages and the consumers.
    pub(crate) fn end_if(&self, unused: bool, empty: bool) -> (u64, u64) {
        let mut state = self.state.lock();
        let counts = state.machine.counts();
        if (!unused || counts.consumers == 0) && (!empty || counts.ready == 0) {
            state.ending_since = Some(clock::now());
            state.ends_empty = empty;
        }
        (counts.ready, counts.consumers)
    }

    /// Cancels a pending deletion, so that the queue accepts consumers again.
    pub(crate) fn stay(&self) {
        let mut state = self.state.lock();
        state.ending_since = None;
        state.ends_empty = false;
    }
}
