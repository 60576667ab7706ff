//! Defers a channel's acks and discards behind its connection's parked publishes, and passes them on
//! when they are due. `client::ack_barrier` has the rules.

use std::pin::pin;

use broker_core::channel::Unsettled;
use broker_core::metadata::QueueId;
use broker_core::queue::{ReturnCause, Settlement};

use super::Channel;
use crate::client::channel_state::ChannelDeliveries;

/// Keeps deliveries that the client has just settled, if a barrier covers them. Returns the others.
/// `covers_all` is the latest barrier, if it covers later deliveries too.
pub(super) fn defer(
    deliveries: &mut ChannelDeliveries,
    settled: &[Unsettled<QueueId>],
    how: Settlement,
    covers_all: Option<u64>,
) -> Vec<Unsettled<QueueId>> {
    if let Some(barrier) = covers_all {
        let last_tag = deliveries.unacked.last_tag().0;
        (deliveries.deferred.get_or_insert_default()).cover(barrier, last_tag);
    }
    let mut deferred = deliveries.deferred.as_deref_mut();
    let mut is_deferred = |delivery| deferred.as_mut().is_some_and(|it| it.defer(delivery, how));
    Vec::from_iter(settled.iter().copied().filter(|it| !is_deferred(*it)))
}

impl Channel {
    /// Adds the deferred acks that are due to this turn's settlements, and has the channel signalled
    /// when the next ones are.
    #[cold]
    pub(super) fn take_due_acks(&mut self) {
        loop {
            let (context, connection) = (self.node.context(), &self.state.connection);
            let deferred = self
                .state
                .deliveries
                .lock()
                .deferred
                .as_ref()
                .map(|it| it.queues());
            let Some(mut passing) = deferred.filter(|queues| !queues.is_empty()) else {
                return;
            };
            passing.retain(|id| {
                let queue = context.queue(*id);
                queue.is_none_or(|queue| queue.admission.awaits_acks_of(context, *id, connection))
            });
            let void = Settlement::requeue(ReturnCause::Broker);
            // Read before the deliveries, because a barrier fails before it is lifted.
            let lifted_up_to = connection.ack_barriers.lifted_up_to();
            let mut deliveries = self.state.deliveries.lock();
            let Some(deferred) = &mut deliveries.deferred else {
                return;
            };
            let (due, next) = (
                deferred.take_due(lifted_up_to, &passing),
                deferred.first_barrier(),
            );
            if context.is_clustered() {
                let valid = due.iter().filter(|(_, how)| how.is_some());
                deliveries.settling.extend(valid.map(|(it, _)| *it));
            }
            drop(deliveries);
            let from = self.settles.len();
            let due = due.into_iter();
            (self.settles).extend(due.map(|(it, how)| (it.queue, it.entry, how.unwrap_or(void))));
            self.return_retry_passes(from);
            if next.is_none_or(|next| connection.ack_barriers.wait_for(self.state.number, next)) {
                return;
            }
        }
    }

    /// Prepares the client's close of a channel that has deferred acks: cancels its consumers and
    /// requeues its other deliveries. Returns false, and does nothing, if it has none.
    ///
    /// [`Channel::close`] would requeue those messages too, so call
    /// [`Channel::wait_for_deferred_acks`] before it.
    pub(super) async fn begin_close(&mut self) -> bool {
        self.end_turn();
        if !self.state.deliveries.lock().has_deferred_acks() {
            return false;
        }
        self.stop_replies();
        for tag in Vec::from_iter(self.consumers.keys().cloned()) {
            self.cancel(tag.as_str()).await;
        }
        self.requeue_all(ReturnCause::ChannelClosed);
        self.end_turn();
        true
    }

    /// Waits until no ack is deferred. Flow control bounds the wait.
    pub async fn wait_for_deferred_acks(&mut self) {
        let connection = self.state.connection.clone();
        loop {
            let mut lifted = pin!(connection.ack_barriers.lifted.notified());
            lifted.as_mut().enable();
            self.end_turn();
            if !self.state.deliveries.lock().has_deferred_acks() {
                return;
            }
            lifted.await;
        }
    }
}
