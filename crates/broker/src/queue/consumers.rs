//! Adds, pauses and removes the consumers of a queue.
//!
//! [`QueueClients`] holds what the state machine does not know about them: channels, tags,
//! arguments and counters. It takes one word until the first client uses the queue.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, LazyLock};

use amqp::Table;
use broker_core::queue::{
    ChannelId, Consumer, ConsumerId, Pause, QueueError, Requeue, ReturnCause, Settlement,
};
use broker_core::time::Stopwatch;
use broker_core::{ConsumerTag, Timestamp};
use rustc_hash::FxHashMap;

use super::context::QueueContext;
use super::demand::DemandSignal;
use super::history::Initiator;
use super::{Deferred, Queue, QueueRole};
use crate::base::clock;
use crate::client::channel_state::ChannelState;
use crate::stats::traffic::QueueTraffic;

/// Whether a consumer is attached to its queue for the first time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttachKind {
    /// The client has sent `basic.consume`, so `max-consumers` applies.
    New,
    /// The consumer was accepted earlier, and its queue's leader or the link to it has changed.
    Existing,
}

/// The channels and consumers that use a queue.
#[derive(Default)]
pub(crate) struct QueueClients {
    pub(crate) channels: FxHashMap<ChannelId, Arc<ChannelState>>,
    /// The tag that the outbox uses for each consumer. For a remote channel, it is the consumer's
    /// id.
    pub(crate) tags: FxHashMap<ConsumerId, ConsumerTag>,
    /// The arguments of the consumers that have any, for listings.
    pub(crate) arguments: FxHashMap<ConsumerId, Table>,
    /// The queue's message counters, which are updated under its lock.
    pub(crate) traffic: QueueTraffic,
    /// The time with messages ready and every consumer at its prefetch.
    pub(crate) at_prefetch: Stopwatch,
    /// Present only while a federation link watches the queue.
    pub(super) demand: Option<Box<DemandSignal>>,
}

impl QueueClients {
    pub(super) fn add_consumer(
        &mut self,
        channel: &Arc<ChannelState>,
        id: ConsumerId,
        tag: ConsumerTag,
    ) {
        self.tags.insert(id, tag);
        self.add_channel(channel);
    }

    pub(super) fn add_channel(&mut self, channel: &Arc<ChannelState>) {
        self.channels.insert(channel.id, channel.clone());
    }

    /// Removes a consumer and returns its tag.
    pub(super) fn remove_consumer(&mut self, consumer: ConsumerId) -> Option<ConsumerTag> {
        self.arguments.remove(&consumer);
        self.tags.remove(&consumer)
    }
}

/// [`QueueClients`] that are allocated on the first write.
#[derive(Default)]
pub(crate) struct LazyClients(Option<Box<QueueClients>>);

impl LazyClients {
    /// Removes and returns all clients. The statistics and the demand signal are kept.
    pub(super) fn take_all(&mut self) -> QueueClients {
        let Some(clients) = &mut self.0 else {
            return QueueClients::default();
        };
        let mut were = std::mem::take(&mut **clients);
        clients.demand = were.demand.take();
        if let Some(signal) = &mut clients.demand {
            signal.set(false);
        }
        clients.traffic = were.traffic;
        clients.at_prefetch = were.at_prefetch;
        clients.at_prefetch.set_running(clock::now(), false);
        were
    }

    /// Records whether the queue is limited by the prefetch of its consumers. Only a queue that has
    /// had clients can be.
    #[inline]
    pub(super) fn set_at_prefetch(&mut self, now: Timestamp, is_at_prefetch: bool) {
        if let Some(clients) = &mut self.0
            && clients.at_prefetch.is_running() != is_at_prefetch
        {
            clients.at_prefetch.set_running(now, is_at_prefetch);
        }
    }

    /// Returns whether a federation link watches the queue.
    #[inline]
    pub(super) fn has_demand_signal(&self) -> bool {
        let clients = self.0.as_ref();
        clients.is_some_and(|clients| clients.demand.is_some())
    }

    /// Keeps a jump of the clock out of the statistics.
    pub(super) fn on_clock_jump(&mut self, now: Timestamp) {
        if let Some(clients) = &mut self.0 {
            clients.at_prefetch.on_clock_jump(now);
        }
    }
}

impl Deref for LazyClients {
    type Target = QueueClients;

    #[inline]
    fn deref(&self) -> &QueueClients {
        static NOBODY: LazyLock<QueueClients> = LazyLock::new(QueueClients::default);
        self.0.as_deref().unwrap_or_else(|| &NOBODY)
    }
}

impl DerefMut for LazyClients {
    #[inline]
    fn deref_mut(&mut self) -> &mut QueueClients {
        self.0.get_or_insert_default()
    }
}

impl Queue {
    /// Adds a consumer. It receives nothing until it is resumed from [`Pause::WINDOW`].
    pub(crate) fn add_consumer(
        self: &Arc<Self>,
        context: &QueueContext,
        channel: &Arc<ChannelState>,
        consumer: Consumer,
        deferred: &mut Deferred,
    ) -> Result<(), QueueError> {
        let Some(mut state) = self.lock() else {
            return Err(QueueError::BeingDeleted);
        };
        let now = clock::now();
        if state.is_deleting(now) {
            return Err(QueueError::BeingDeleted);
        }
        if self.has_stepped_down(context, &state) {
            return Ok(());
        }
        state
            .machine
            .check_consumer_limit(context.is_resyncing(self.driver))?;
        let (id, tag) = (consumer.id, consumer.tag.clone());
        let (machine, effects) = state.machine_and_effects();
        machine.add_consumer(now, consumer, effects)?;
        machine.set_connection(id, channel.connection.id.0);
        state.clients.add_consumer(channel, id, tag);
        self.run(context, now, &mut state, deferred);
        Ok(())
    }

    /// Stores a consumer's arguments for listings.
    pub(crate) fn set_consumer_arguments(&self, consumer: ConsumerId, arguments: Table) {
        let Some(mut state) = self.lock() else {
            return;
        };
        if state.clients.tags.contains_key(&consumer) {
            state.clients.arguments.insert(consumer, arguments);
        }
    }

    /// Returns whether the queue still has this consumer.
    pub(crate) fn has_consumer(&self, consumer: ConsumerId) -> bool {
        match &self.role {
            QueueRole::Stream(stream) => stream.reader(consumer).is_some(),
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                state.lock().clients.tags.contains_key(&consumer)
            }
        }
    }

    /// Clears one pause reason of a consumer, and dispatches.
    pub(crate) fn resume(
        self: &Arc<Self>,
        context: &QueueContext,
        consumer: ConsumerId,
        pause: Pause,
        deferred: &mut Deferred,
    ) {
        self.with_machine(context, deferred, |machine, _, _| {
            machine.resume(consumer, pause);
        });
    }

    /// Pauses a consumer for this reason.
    pub(crate) fn pause(&self, consumer: ConsumerId, pause: Pause) {
        self.with_state(|state| state.machine.pause(consumer, pause));
    }

    /// Changes the prefetch of a consumer, and dispatches. Does nothing if another node leads the
    /// queue.
    pub(crate) fn set_prefetch(
        self: &Arc<Self>,
        context: &QueueContext,
        consumer: ConsumerId,
        prefetch: u16,
        deferred: &mut Deferred,
    ) {
        self.with_machine(context, deferred, |machine, _, _| {
            machine.set_prefetch(consumer, prefetch);
        });
    }

    /// Limits the unacked bytes of each consumer. `None` removes the limit.
    pub(crate) fn set_byte_credit(
        self: &Arc<Self>,
        context: &QueueContext,
        bytes: Option<u64>,
        deferred: &mut Deferred,
    ) {
        let Some(mut state) = self.lock() else {
            return;
        };
        let now = clock::now();
        if state.machine.set_byte_credit(bytes) {
            self.run(context, now, &mut state, deferred);
        }
    }

    /// Handles `basic.cancel`. The consumer's unacked deliveries stay with its channel.
    pub(crate) fn remove_consumer(
        self: &Arc<Self>,
        context: &QueueContext,
        consumer: ConsumerId,
        deferred: &mut Deferred,
    ) {
        let Some(mut state) = self.lock() else {
            return;
        };
        let now = clock::now();
        let (machine, effects) = state.machine_and_effects();
        // Deliveries without a receipt have not reached the consumer, and no client will settle them.
        let unreceived = Some(consumer)
            .filter(|own| machine.sends_no_acks(*own))
            .and_then(|own| machine.unacked_of(own).zip(machine.channel_of(own)));
        let removed = machine.remove_consumer(now, consumer, effects);
        if let Some((entries, channel)) = unreceived.filter(|(entries, _)| !entries.is_empty()) {
            let back = Settlement::requeue(ReturnCause::Broker);
            machine.settle(now, channel, &entries, back, effects);
        }
        state.clients.remove_consumer(consumer);
        self.run(context, now, &mut state, deferred);
        if removed {
            self.auto_delete_if_unused(&mut state, deferred);
        }
    }

    /// Removes the consumers of a closed channel, and requeues its unacked deliveries.
    pub(crate) fn detach(
        self: &Arc<Self>,
        context: &QueueContext,
        channel: ChannelId,
        cause: Requeue,
        deferred: &mut Deferred,
    ) {
        let Some(mut state) = self.lock() else {
            return;
        };
        let now = clock::now();
        if state.deleted {
            return;
        }
        let consumers = Vec::from_iter(state.machine.consumers_of(channel));
        let (machine, effects) = state.machine_and_effects();
        machine.detach(now, channel, cause, effects);
        deferred.initiator = Initiator::Channel(channel);
        self.run(context, now, &mut state, deferred);
        deferred.initiator = Initiator::Other;
        state.clients.channels.remove(&channel);
        for consumer in &consumers {
            state.clients.remove_consumer(*consumer);
        }
        if !consumers.is_empty() {
            self.auto_delete_if_unused(&mut state, deferred);
        }
    }

    /// Stops all deliveries to a channel that is about to be detached.
    pub(crate) fn stop_deliveries(&self, channel: ChannelId) {
        match &self.role {
            QueueRole::Stream(stream) => {
                for consumer in stream.consumers_of(channel) {
                    stream.cancel(consumer);
                }
            }
            QueueRole::Queue(state) | QueueRole::DelayStore(state, _) => {
                state.lock().machine.stop_deliveries(channel);
            }
        }
    }

    /// Returns the queue's channels that `which` selects.
    pub(crate) fn channels_where(&self, which: impl Fn(ChannelId) -> bool) -> Vec<ChannelId> {
        let found = self.with_state_unloaded(|state| {
            let channels = state.clients.channels.keys().copied();
            Vec::from_iter(channels.filter(|channel| which(*channel)))
        });
        let mut found = found.unwrap_or_default();
        found.sort_unstable();
        found
    }

    /// Pauses the consumers of another node's channel, as if the link to that node were full.
    pub(crate) fn pause_for_link(&self, channel: ChannelId) {
        self.with_state(|state| {
            let Some(remote) = state.clients.channels.get(&channel).cloned() else {
                return;
            };
            for consumer in Vec::from_iter(state.machine.consumers_of(channel)) {
                state
                    .machine
                    .pause(consumer, remote.connection.outbox_pause());
                remote.connection.wait_for_outbox(self.id, consumer);
            }
        });
    }
}
