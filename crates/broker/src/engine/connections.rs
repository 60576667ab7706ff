//! Operations on all the queues that a channel or connection uses, mostly for closing it.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::metadata::QueueId;
use broker_core::queue::{ConsumerId, EntryId, Requeue, ReturnCause};
use rustc_hash::FxHashMap;

use super::{Engine, PendingDeletion};
use crate::base::offload;
use crate::client::channel_state::ChannelState;
use crate::client::connection_state::ConnectionState;
use crate::client::patterns::PatternWatcher;
use crate::queue::Deferred;

impl Engine {
    /// Removes a channel's consumers from all its queues and requeues its unacked deliveries.
    /// Auto-delete queues that lose their last consumer are deleted before this returns.
    pub(crate) async fn detach(&self, channel: &Arc<ChannelState>, cause: ReturnCause) {
        let cause = self.close_cause(channel, cause);
        let unacked = channel.deliveries.lock().unacked.len() as u64;
        for gone in offload::in_place(unacked, || self.detach_now(channel, cause)) {
            let _ = gone.await;
        }
    }

    /// Stops deliveries to all channels of a connection that is about to close.
    pub(crate) fn stop_deliveries(&self, session: &ConnectionState) {
        let channels = session.channels.lock().clone();
        for channel in &channels {
            let queues = channel.deliveries.lock().queues.to_vec();
            for queue in queues.into_iter().filter_map(|id| self.context.queue(id)) {
                queue.stop_deliveries(channel.id);
            }
        }
        if channels.len() > 1
            && let Some(cluster) = self.cluster()
        {
            cluster.pause_remote_consumers(session.id);
        }
    }

    pub(super) fn detach_now(
        &self,
        channel: &Arc<ChannelState>,
        cause: Requeue,
    ) -> Vec<PendingDeletion> {
        channel.end_hold(&self.context.flow, |queue, keeps_parked| {
            // A deleted queue has already unblocked its channels.
            match self.context.queue(queue) {
                Some(queue) if keeps_parked => queue.admission.keep_parked(channel),
                Some(queue) => queue
                    .admission
                    .discard_parked(&self.context, &queue, channel),
                None => {}
            }
        });
        let mut held: BTreeMap<QueueId, Vec<EntryId>> = BTreeMap::new();
        let queues = {
            let mut deliveries = channel.deliveries.lock();
            let was_open = std::mem::replace(&mut deliveries.open, false);
            if was_open && self.cluster().is_some() && !channel.connection.is_remote() {
                for delivery in deliveries.held() {
                    held.entry(delivery.queue).or_default().push(delivery.entry);
                }
            }
            deliveries.deferred = None;
            std::mem::take(&mut deliveries.queues).to_vec()
        };
        let queues = queues.into_iter().filter_map(|id| self.context.queue(id));
        let gone = queues
            .filter_map(|queue| {
                if queue.driver.is_replicated()
                    && !queue.is_stream()
                    && let Some((cluster, held)) = self.cluster().zip(held.get(&queue.id))
                {
                    cluster.buffer_close(&queue, channel.id, held, cause);
                }
                let mut deferred = Deferred::default();
                self.detach_from(&queue, channel.id, cause, &mut deferred);
                self.run_deferred(&queue, deferred)
            })
            .collect();
        self.release_quotas(channel);
        gone
    }

    pub(crate) fn remove_session(&self, session: &ConnectionState) {
        if self.context.connections.remove(&session.id).is_some() {
            session.record_close(&self.context.stats);
            if let Some(watcher) = PatternWatcher::of(session, &self.context.stats) {
                watcher.on_connection_close();
            }
        }
    }

    pub(crate) fn session_consumer_count(&self, session: &ConnectionState) -> usize {
        let channels = session.channels.lock().clone();
        channels
            .iter()
            .map(|channel| self.channel_consumer_count(channel))
            .sum()
    }

    /// Counts a channel's consumers, on both local and remote queues.
    pub(crate) fn channel_consumer_count(&self, channel: &ChannelState) -> usize {
        self.channel_consumers(channel).len()
    }

    /// Returns a channel's consumers with their queues, both local and remote ones.
    pub(crate) fn channel_consumers(
        &self,
        channel: &ChannelState,
    ) -> FxHashMap<ConsumerId, QueueId> {
        let queues = channel.deliveries.lock().queues.to_vec();
        let mut consumers = FxHashMap::default();
        for queue in queues.into_iter().filter_map(|id| self.context.queue(id)) {
            let with_queue = |consumer: ConsumerId| (consumer, queue.id);
            queue.with_state(|state| {
                consumers.extend(state.machine.consumers_of(channel.id).map(with_queue));
            });
            if let Some(stream) = queue.as_stream() {
                consumers.extend(stream.consumers_of(channel.id).into_iter().map(with_queue));
            }
        }
        if let Some(cluster) = self.cluster() {
            consumers.extend(cluster.attached_consumers(channel));
        }
        consumers
    }
}
