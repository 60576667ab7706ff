//! A queue loses all that it holds, by a purge or by its end. That may be millions, and nobody else waits for it.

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
    /// Removes what is ready; answers how many messages.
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

    /// Ends the queue. Its consumers are told.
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

    /// The memory of its messages is charged no more.
    fn give_back(&self, machine: &QueueMachine<Content>) {
        let contents = machine.live_from(EntryId(0)).map(|entry| entry.content);
        for resident in contents.filter(|content| content.place().is_none()) {
            self.state.lock().memory.leaves(&resident);
        }
        self.state.lock().memory.tell(&Default::default());
    }

    /// Decides that the queue is deleted, if these conditions hold: then nobody comes in any more. Answers ready
    /// messages and consumers.
    pub(crate) fn end_if(&self, unused: bool, empty: bool) -> (u64, u64) {
        let mut state = self.state.lock();
        let counts = state.machine.counts();
        if (!unused || counts.consumers == 0) && (!empty || counts.ready == 0) {
            state.ending_since = Some(clock::now());
            state.ends_empty = empty;
        }
        (counts.ready, counts.consumers)
    }

    /// The deletion was refused.
    pub(crate) fn stay(&self) {
        let mut state = self.state.lock();
        state.ending_since = None;
        state.ends_empty = false;
    }
}
