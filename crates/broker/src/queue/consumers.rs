//! The consumers of a queue: adding, pausing and removing them, and what the queue keeps about them
//! beside its state machine (channels, tags, arguments and counters). That takes one word until the
//! first client comes.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, LazyLock};

use amqp::Table;
use broker_core::ConsumerTag;
use broker_core::metadata::QueueGone;
use broker_core::queue::{Consumer, ConsumerId, HolderId, Pause, QueueFault, ReturnCause};
use rustc_hash::FxHashMap;

use super::context::QueueContext;
use super::{After, Queue, QueueState};
use crate::base::clock;
use crate::client::channel_state::Holder;
use crate::stats::traffic::QueueTraffic;

/// Those who use a queue.
#[derive(Default)]
pub(crate) struct Clients {
    pub(crate) holders: FxHashMap<HolderId, Arc<Holder>>,
    /// What outboxes know consumers by; that of a guest goes by numbers.
    pub(crate) tags: FxHashMap<ConsumerId, ConsumerTag>,
    /// Arguments of those consumers that have any, for listings.
    pub(crate) arguments: FxHashMap<ConsumerId, Table>,
    /// Counted where it happens, under the queue's lock.
    pub(crate) traffic: QueueTraffic,
}

impl Clients {
    pub(super) fn add_consumer(&mut self, holder: &Arc<Holder>, id: ConsumerId, tag: ConsumerTag) {
        self.tags.insert(id, tag);
        self.add_holder(holder);
    }

    pub(super) fn add_holder(&mut self, holder: &Arc<Holder>) {
        self.holders.insert(holder.id, holder.clone());
    }

    /// Answers its tag.
    pub(super) fn forget_consumer(&mut self, consumer: ConsumerId) -> Option<ConsumerTag> {
        self.arguments.remove(&consumer);
        self.tags.remove(&consumer)
    }
}

/// [`Clients`] that are made when they are first changed.
#[derive(Default)]
pub(crate) struct LazyClients(Option<Box<Clients>>);

impl LazyClients {
    /// Nobody is there any more; what they did still counts. Answers who was.
    pub(super) fn send_away(&mut self) -> Clients {
        let Some(clients) = &mut self.0 else {
            return Clients::default();
        };
        let were = std::mem::take(&mut **clients);
        clients.traffic = were.traffic;
        were
    }
}

impl Deref for LazyClients {
    type Target = Clients;

    #[inline]
    fn deref(&self) -> &Clients {
        static NOBODY: LazyLock<Clients> = LazyLock::new(Clients::default);
        self.0.as_deref().unwrap_or_else(|| &NOBODY)
    }
}

impl DerefMut for LazyClients {
    #[inline]
    fn deref_mut(&mut self) -> &mut Clients {
        self.0.get_or_insert_default()
    }
}

impl Queue {
    /// Adds a consumer that is silent until it is resumed from [`Pause::WINDOW`].
    pub(crate) fn add_consumer(
        self: &Arc<Self>,
        context: &QueueContext,
        holder: &Arc<Holder>,
        consumer: Consumer,
        after: &mut After,
    ) -> Result<(), QueueFault> {
        let now = clock::now();
        let mut state = self.state.lock();
        if state.is_ending(now) {
            return Err(QueueFault::BeingDeleted);
        }
        if self.has_stepped_down(context, &state) {
            return Ok(());
        }
        let (id, tag) = (consumer.id, consumer.tag.clone());
        let (machine, effects) = state.machine_and_effects();
        machine.add_consumer(now, consumer, effects)?;
        state.clients.add_consumer(holder, id, tag);
        self.run(context, now, &mut state, after);
        Ok(())
    }

    /// Keeps a consumer's arguments for listings.
    pub(crate) fn note_arguments(&self, consumer: ConsumerId, arguments: Table) {
        let mut state = self.state.lock();
        if state.clients.tags.contains_key(&consumer) {
            state.clients.arguments.insert(consumer, arguments);
        }
    }

    /// Whether the consumer is still one of the queue's.
    pub(crate) fn has_consumer(&self, consumer: ConsumerId) -> bool {
        self.state.lock().clients.tags.contains_key(&consumer)
    }

    /// Lifts one reason for a consumer's silence and dispatches.
    pub(crate) fn resume(
        self: &Arc<Self>,
        context: &QueueContext,
        consumer: ConsumerId,
        pause: Pause,
        after: &mut After,
    ) {
        self.act(context, after, |machine, _, _| {
            machine.resume(consumer, pause);
        });
    }

    /// Silences a consumer.
    pub(crate) fn pause(&self, consumer: ConsumerId, pause: Pause) {
        self.state.lock().machine.pause(consumer, pause);
    }

    /// No consumer gets more while what it holds has so many bytes; `None` ends that.
    pub(crate) fn set_byte_credit(
        self: &Arc<Self>,
        context: &QueueContext,
        bytes: Option<u64>,
        after: &mut After,
    ) {
        let now = clock::now();
        let mut state = self.state.lock();
        if state.machine.set_byte_credit(bytes) {
            self.run(context, now, &mut state, after);
        }
    }

    /// `basic.cancel`: what the consumer holds stays with its channel.
    pub(crate) fn remove_consumer(
        self: &Arc<Self>,
        context: &QueueContext,
        consumer: ConsumerId,
        after: &mut After,
    ) {
        let now = clock::now();
        let mut state = self.state.lock();
        let (machine, effects) = state.machine_and_effects();
        let removed = machine.remove_consumer(now, consumer, effects);
        state.clients.forget_consumer(consumer);
        self.run(context, now, &mut state, after);
        if removed && self.is_abandoned(&state) {
            state.ending_since = Some(now);
            after.gone = Some(QueueGone::AutoDeleted);
        }
    }

    /// The channel is gone: its consumers leave and what it holds goes back.
    pub(crate) fn detach(
        self: &Arc<Self>,
        context: &QueueContext,
        holder: HolderId,
        cause: ReturnCause,
        after: &mut After,
    ) {
        let now = clock::now();
        let mut state = self.state.lock();
        if state.deleted {
            return;
        }
        let consumers = Vec::from_iter(state.machine.consumers_of(holder));
        let (machine, effects) = state.machine_and_effects();
        machine.detach(now, holder, cause, effects);
        state.clients.holders.remove(&holder);
        self.run(context, now, &mut state, after);
        for consumer in &consumers {
            state.clients.forget_consumer(*consumer);
        }
        if !consumers.is_empty() && self.is_abandoned(&state) {
            state.ending_since = Some(now);
            after.gone = Some(QueueGone::AutoDeleted);
        }
    }

    /// The channel is about to be detached: it gets nothing more.
    pub(crate) fn silence(&self, holder: HolderId) {
        self.state.lock().machine.silence(holder);
    }

    fn is_abandoned(&self, state: &QueueState) -> bool {
        self.auto_delete && !state.deleted && state.machine.counts().consumers == 0
    }
}
