//! A queue's part in a conversion: a source lists its messages and what becomes of them, its copy takes the
//! corrections, and the switch passes the consumers on. `session::conversion` drives this.

use std::sync::atomic::Ordering;

use amqp::Properties;
use broker_core::Timestamp;
use broker_core::metadata::QueueId;
use broker_core::queue::{Consumer, ConsumerState, EntryId, EntryState, EntryView, Pause};
use storage::StorageError;

use super::context::QueueContext;
use super::observer::QueueEvent;
use super::segments::scan_buffers::ScanBuffers;
use super::{Queue, QueueState};
use crate::base::clock;
use crate::format::batch::{Blob, EntryMeta};
use crate::format::delivery_state::{DeliveryState, RequeueState};
use crate::format::message_ref::{LoadedBlob, MessageRef};
use crate::log::corrections::Correction;

/// A message of a source, whose bytes are not loaded yet.
pub(crate) struct SourceMessage {
    pub(crate) id: EntryId,
    content: MessageRef,
    persistent: bool,
    expires_at: Option<Timestamp>,
    /// When it is due, if it waits for the delivery time that its publisher gave.
    due: Option<Timestamp>,
    delivery_count: u32,
    acquired_count: u32,
}

impl SourceMessage {
    fn of(entry: EntryView<'_, MessageRef>) -> Self {
        Self {
            id: entry.id,
            persistent: entry.persistent,
            expires_at: entry.expires_at,
            due: match entry.state {
                EntryState::Scheduled { until } => Some(until),
                _ => None,
            },
            delivery_count: entry.delivery_count,
            acquired_count: entry.acquired_count,
            content: entry.content.into_owned(),
        }
    }

    /// Returns the meta that gives its copy the same times and counts.
    pub(crate) fn meta(&self, blob: &Blob<'_>, now: Timestamp) -> EntryMeta {
        // A queue counts the span to `expires_at` from the delivery time.
        let ttl_start = self.due.map_or(now, |due| due.max(now));
        EntryMeta {
            persistent: self.persistent,
            priority: Properties::trusted(blob.properties).scan().priority,
            published_at: now,
            expires_at: self.expires_at.map(|at| now + at.since(ttl_start)),
            delivery_count: self.delivery_count,
            acquired_count: self.acquired_count,
            has_delivery_time: self.due.is_some(),
            is_moved: true,
            ..EntryMeta::default()
        }
    }

    /// Returns the record that keeps its `redelivered` flag. A segment does not store the counts of a meta.
    pub(crate) fn flag(&self) -> Option<Correction> {
        (self.acquired_count > 0).then_some(Correction::Returned(DeliveryState {
            delivery_count: self.delivery_count,
            acquired_count: self.acquired_count,
            requeue_state: RequeueState::MaybeDelivered,
        }))
    }
}

/// Returns the state that a message of a source must have in its copy, if it has been delivered.
fn delivery_state_of(
    state: &QueueState,
    entry: &EntryView<'_, MessageRef>,
) -> Option<DeliveryState> {
    let (is_held, requeue_state) = match entry.state {
        EntryState::Unacked { .. } | EntryState::DeadLettering { .. } => {
            (true, RequeueState::Ready)
        }
        EntryState::Delayed { until } => (false, RequeueState::Delayed(until)),
        EntryState::Ready if entry.acquired_count > 0 && state.machine.is_requeued(entry.id) => {
            (false, RequeueState::Ready)
        }
        EntryState::Ready | EntryState::Scheduled { .. } => return None,
    };
    Some(DeliveryState {
        delivery_count: entry.delivery_count,
        acquired_count: entry.acquired_count.saturating_add(u32::from(is_held)),
        requeue_state,
    })
}

impl Queue {
    /// Returns whether it is the copy of a conversion, which clients and operators do not see.
    pub(crate) fn is_copy(&self) -> bool {
        self.is_copy.load(Ordering::Acquire)
    }

    /// Records that this copy has replaced its source.
    pub(crate) fn end_copy(&self, context: &QueueContext, source: QueueId) {
        self.is_copy.store(false, Ordering::Release);
        context.observe(self.id, || QueueEvent::Replaced(source));
    }

    /// Returns the first messages from this id on, up to the one that reaches either limit.
    pub(crate) fn source_messages(
        &self,
        from: EntryId,
        count_max: usize,
        bytes_max: u64,
    ) -> Vec<SourceMessage> {
        let listed = self.with_state(|state| {
            let (mut messages, mut bytes) = (Vec::new(), 0);
            for entry in state.machine.live_from(from).take(count_max) {
                bytes += u64::from(entry.bytes);
                messages.push(SourceMessage::of(entry));
                if bytes >= bytes_max {
                    break;
                }
            }
            messages
        });
        listed.unwrap_or_default()
    }

    /// Loads a listed message. The outer `None` means that it has left the queue, and the inner one that it
    /// cannot be read. Blocks.
    pub(crate) fn load_source_message(
        &self,
        context: &QueueContext,
        message: &SourceMessage,
        ahead: &mut ScanBuffers,
    ) -> Option<Option<LoadedBlob>> {
        let read = ahead.read(context, self, &message.content);
        read.map(Some)
            .or_else(|| self.load_entry(context, message.id))
    }

    /// Returns for each of these ascending ids how the message's copy must be corrected, if at all.
    pub(crate) fn corrections_of(&self, ids: &[EntryId]) -> Vec<Option<Correction>> {
        let found = self.with_state(|state| {
            let state = &*state;
            let first = ids.first().copied().unwrap_or_default();
            let mut live = state.machine.live_from(first).peekable();
            Vec::from_iter(ids.iter().map(|id| {
                while live.next_if(|entry| entry.id < *id).is_some() {}
                match live.next_if(|entry| entry.id == *id) {
                    Some(entry) => delivery_state_of(state, &entry).map(Correction::Returned),
                    None => Some(Correction::Removed),
                }
            }))
        });
        found.unwrap_or_default()
    }

    /// Returns the ids of the live messages from this one on.
    pub(crate) fn ids_from(&self, from: EntryId) -> Vec<EntryId> {
        let ids = self.with_state(|state| {
            Vec::from_iter(state.machine.live_from(from).map(|entry| entry.id))
        });
        ids.unwrap_or_default()
    }

    /// Applies corrections to this node's replica of a copy. Call it before they are logged, because a leader
    /// does not apply the removals of its own batches. On a follower, the log repeats them harmlessly.
    pub(crate) fn correct(
        &self,
        context: &QueueContext,
        corrections: &[(EntryId, Correction)],
    ) -> Result<(), StorageError> {
        let Some(mut state) = self.lock() else {
            return Ok(());
        };
        for &(id, correction) in corrections {
            match correction {
                Correction::Removed => {
                    self.remove_committed(context, &mut state, id)?;
                }
                Correction::Returned(counted) => {
                    if counted.restore(&mut state.machine, id) {
                        state.checkpoint.record_return(id, counted);
                    }
                }
            }
        }
        Ok(())
    }

    /// Takes the clients from a source that has been replaced, so that its deletion cancels no consumer and
    /// counts no message. On a standalone node the consumers go to `converted`. In a cluster, their nodes
    /// attach them again.
    ///
    /// This is the only place that holds the locks of two queues. A request for a consumer goes to the source
    /// first, and so finds the consumer in one of the two. No thread locks them in the other order.
    pub(crate) fn pass_clients(&self, context: &QueueContext, converted: &Queue) {
        let Some(mut state) = self.lock() else {
            return;
        };
        let messages = state.machine.counts().messages();
        state
            .removals
            .get_or_insert_default()
            .counted_before_deletion = messages;
        let demand = state.clients.demand.take();
        let mut clients = state.clients.take_all();
        let Some(mut next) = converted.lock_unloaded() else {
            return;
        };
        if demand.is_some() {
            next.clients.demand = demand;
        }
        if context.is_clustered() {
            return;
        }
        let mut views = Vec::from_iter(state.machine.consumers());
        views.retain(|view| view.state != ConsumerState::TimedOut);
        // The first consumer becomes the single active one.
        views.sort_by_key(|view| (view.state == ConsumerState::Waiting, view.consumer.id));
        for view in views {
            let id = view.consumer.id;
            let channel = clients.channels.get(&view.consumer.channel);
            let Some((channel, tag)) = channel.zip(clients.tags.remove(&id)) else {
                continue;
            };
            let mut deliveries = channel.deliveries.lock();
            if !deliveries.open {
                continue;
            }
            deliveries.record_queue(converted.id, |queue| context.has_queue(queue));
            drop(deliveries);
            let consumer = Consumer {
                paused: Pause::from_bits(view.paused.bits()),
                ..view.consumer.clone()
            };
            let (machine, effects) = next.machine_and_effects();
            if machine
                .add_consumer(clock::now(), consumer, effects)
                .is_err()
            {
                channel.consumer_cancelled(&tag);
                continue;
            }
            next.machine.set_connection(id, channel.connection.id.0);
            next.clients.add_consumer(channel, id, tag);
            if let Some(arguments) = clients.arguments.remove(&id) {
                next.clients.arguments.insert(id, arguments);
            }
        }
    }
}
