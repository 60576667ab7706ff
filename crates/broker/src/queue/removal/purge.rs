//! Purges and deletes a queue. Either can remove millions of messages, so the work is done in
//! slices or in the background, where it does not delay others.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::queue::{ChannelId, EntryId, QueueMachine, RemovalReason};
use broker_core::settings::QueueSettings;
use broker_core::{ConsumerTag, Timestamp};

use crate::base::limits::DISPATCH_SLICE;
use crate::base::{clock, offload};
use crate::format::message_ref::MessageRef;
use crate::queue::context::QueueContext;
use crate::queue::observer::QueueEvent;
use crate::queue::{Deferred, Queue, QueueRole};

impl Queue {
    /// Removes the ready messages and returns their number.
    pub(crate) fn purge(self: &Arc<Self>, context: &QueueContext, deferred: &mut Deferred) -> u64 {
        context.observe(self.id, || QueueEvent::Purging);
        let mut purged = 0;
        loop {
            let mut slice = 0;
            self.with_machine(context, deferred, |machine, _, effects| {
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
        context.stats.removals.parked.lock().remove(&self.id);
        let mut state = match &self.role {
            QueueRole::Stream(stream) => return stream.close(),
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => state.lock(),
        };
        state.deleted = true;
        state.forget_dead_letters_in_flight();
        let consumers: Vec<(ChannelId, ConsumerTag)> = state
            .machine
            .consumers()
            .filter_map(|view| {
                Some((
                    view.consumer.channel,
                    state.clients.tags.get(&view.consumer.id)?.clone(),
                ))
            })
            .collect();
        let clients = state.clients.take_all();
        state.delivery_log.discard();
        let at_prefetch = clients.at_prefetch.total(clock::now());
        let deleted = &context.stats.deleted_at_prefetch_ms;
        deleted.fetch_add(at_prefetch.0, Ordering::Relaxed);
        if let Some(peers) = context.peers() {
            for consumer in clients.tags.keys() {
                peers.consumer_removed(*consumer);
            }
        }
        let empty = QueueMachine::new(self.kind, &QueueSettings::default(), Timestamp::default());
        let machine = std::mem::replace(&mut state.machine, empty);
        let removals = state.removals.as_deref();
        let counted = removals.map_or(0, |own| own.counted_before_deletion);
        drop(state);
        let (this, messages) = (self.clone(), machine.counts().messages());
        let dropped = messages.saturating_sub(counted);
        // The source of a copy still has its messages.
        if dropped > 0 && context.leads(self.driver) && !self.is_copy() {
            self.count_outside_balance(context, RemovalReason::QueueDeleted, dropped);
            tracing::info!(vhost = %self.vhost, queue = %self.name, messages = dropped,
                "dropped the messages of a deleted queue");
        }
        offload::in_background(context.runtime.as_ref(), messages, move || {
            this.release_memory(&machine)
        });
        for (channel, tag) in consumers {
            if let Some(channel) = clients.channels.get(&channel) {
                channel.consumer_cancelled(&tag);
            }
        }
    }

    /// Removes the messages of a deleted queue from the memory accounting.
    fn release_memory(&self, machine: &QueueMachine<MessageRef>) {
        let contents = machine.live_from(EntryId(0)).map(|entry| entry.content);
        for resident in contents.filter(|content| content.segment_location().is_none()) {
            self.with_state(|state| state.memory.remove(&resident));
        }
        self.with_state(|state| {
            state.memory.set_index_bytes(0);
            state.memory.report(&Default::default());
        });
    }
}
