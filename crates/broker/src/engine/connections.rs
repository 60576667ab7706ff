//! Operations on all the queues that a channel or connection uses, mostly for closing it.

use std::sync::Arc;

use broker_core::queue::ReturnCause;
use rustc_hash::FxHashSet;

use super::{Deletion, Engine};
use crate::base::offload;
use crate::client::channel_state::Holder;
use crate::client::connection_state::SessionShared;
use crate::queue::After;

impl Engine {
    /// Removes a channel's consumers from all its queues and requeues its unacked deliveries.
    /// Auto-delete queues that lose their last consumer are deleted before this returns.
    pub(crate) async fn detach(&self, holder: &Arc<Holder>, cause: ReturnCause) {
        let in_hand = holder.deliveries.lock().unacked.len() as u64;
        for gone in offload::in_place(in_hand, || self.detach_now(holder, cause)) {
            let _ = gone.await;
        }
    }

    /// Stops deliveries to all channels of a connection that is about to close.
    pub(crate) fn silence(&self, session: &SessionShared) {
        let holders = session.channels.lock().clone();
        for holder in &holders {
            let queues = holder.deliveries.lock().queues.to_vec();
            for queue in queues.into_iter().filter_map(|id| self.queue(id)) {
                queue.silence(holder.id);
            }
        }
        if holders.len() > 1
            && let Some(cluster) = self.cluster()
        {
            cluster.silence_away(session.id);
        }
    }

    pub(super) fn detach_now(&self, holder: &Arc<Holder>, cause: ReturnCause) -> Vec<Deletion> {
        holder.end_hold(&self.flow, |queue, keeps_parked| {
            // A deleted queue has already unblocked its channels.
            match self.queue(queue) {
                Some(queue) if keeps_parked => queue.gate.outlive(holder),
                Some(queue) => queue.gate.forget(holder),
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
                let mut after = After::default();
                self.detach_from(&queue, holder.id, cause, &mut after);
                self.carry_out(&queue, after)
            })
            .collect();
        self.empty_hands(holder);
        gone
    }

    pub(crate) fn forget_session(&self, session: &SessionShared) {
        if self.sessions.remove(&session.id).is_some() {
            session.record_close(&self.stats);
        }
    }

    pub(crate) fn consumers_of_session(&self, session: &SessionShared) -> usize {
        let holders = session.channels.lock().clone();
        holders.iter().map(|holder| self.consumers_of(holder)).sum()
    }

    /// Counts a channel's consumers, on both local and remote queues.
    pub(crate) fn consumers_of(&self, holder: &Holder) -> usize {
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
