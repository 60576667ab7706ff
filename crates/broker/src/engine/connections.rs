//! Operations on all the queues that a channel or connection uses, mostly for closing it.

use std::sync::Arc;

use broker_core::queue::ReturnCause;
use rustc_hash::FxHashSet;

use super::{Engine, PendingDeletion};
use crate::base::offload;
use crate::client::channel_state::ChannelState;
use crate::client::connection_state::ConnectionState;
use crate::queue::Deferred;

impl Engine {
    /// Removes a channel's consumers from all its queues and requeues its unacked deliveries.
    /// Auto-delete queues that lose their last consumer are deleted before this returns.
    pub(crate) async fn detach(&self, holder: &Arc<ChannelState>, cause: ReturnCause) {
        let in_hand = holder.deliveries.lock().unacked.len() as u64;
        for gone in offload::in_place(in_hand, || self.detach_now(holder, cause)) {
            let _ = gone.await;
        }
    }

    /// Stops deliveries to all channels of a connection that is about to close.
    pub(crate) fn stop_deliveries(&self, session: &ConnectionState) {
        let holders = session.channels.lock().clone();
        for holder in &holders {
            let queues = holder.deliveries.lock().queues.to_vec();
            for queue in queues.into_iter().filter_map(|id| self.queue(id)) {
                queue.stop_deliveries(holder.id);
            }
        }
        if holders.len() > 1
            && let Some(cluster) = self.cluster()
        {
            cluster.pause_remote_consumers(session.id);
        }
    }

    pub(super) fn detach_now(
        &self,
        holder: &Arc<ChannelState>,
        cause: ReturnCause,
    ) -> Vec<PendingDeletion> {
        holder.end_hold(&self.flow, |queue, keeps_parked| {
            // A deleted queue has already unblocked its channels.
            match self.queue(queue) {
                Some(queue) if keeps_parked => queue.admission.keep_parked(holder),
                Some(queue) => queue.admission.discard_parked(holder),
                None => {}
            }
        });
        let queues = {
            let mut deliveries = holder.deliveries.lock();
            deliveries.open = false;
            std::mem::take(&mut deliveries.queues).to_vec()
        };
        let queues = queues.into_iter().filter_map(|id| self.queue(id));
        let gone = queues
            .filter_map(|queue| {
                let mut after = Deferred::default();
                self.detach_from(&queue, holder.id, cause, &mut after);
                self.run_deferred(&queue, after)
            })
            .collect();
        self.release_quotas(holder);
        gone
    }

    pub(crate) fn remove_session(&self, session: &ConnectionState) {
        if self.connections.remove(&session.id).is_some() {
            session.record_close(&self.stats);
        }
    }

    pub(crate) fn session_consumer_count(&self, session: &ConnectionState) -> usize {
        let holders = session.channels.lock().clone();
        holders
            .iter()
            .map(|holder| self.channel_consumer_count(holder))
            .sum()
    }

    /// Counts a channel's consumers, on both local and remote queues.
    pub(crate) fn channel_consumer_count(&self, holder: &ChannelState) -> usize {
        let queues = holder.deliveries.lock().queues.to_vec();
        let mut consumers = FxHashSet::default();
        for queue in queues.into_iter().filter_map(|id| self.queue(id)) {
            queue.with_state(|state| consumers.extend(state.machine.consumers_of(holder.id)));
        }
        if let Some(cluster) = self.cluster() {
            consumers.extend(cluster.attached_consumers(holder));
        }
        consumers.len()
    }
}
