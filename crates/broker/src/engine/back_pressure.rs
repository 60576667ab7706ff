//! Keeps the broker's own waiting from using up the delivery limit.
//!
//! A requeue or a close is classified on the channel's node, which knows whether it is blocking the
//! client. A consumer timeout is decided by the queue's leader, so that is told in advance.

use broker_core::metadata::Feature;
use broker_core::queue::ReturnCause;

use super::Engine;
use crate::client::connection_state::ConnectionState;

impl Engine {
    /// Returns the cause to report for a requeue from this connection.
    pub(crate) fn return_cause(
        &self,
        connection: &ConnectionState,
        cause: ReturnCause,
    ) -> ReturnCause {
        if connection.is_under_back_pressure() {
            self.broker_cause_or(cause)
        } else {
            cause
        }
    }

    /// Returns [`ReturnCause::Broker`], or `cause` while a node may not know that one.
    pub(crate) fn broker_cause_or(&self, cause: ReturnCause) -> ReturnCause {
        if self.metadata.read().has_feature(Feature::MessageAccounting) {
            ReturnCause::Broker
        } else {
            cause
        }
    }

    /// Tells the queues which of their deliveries are held by clients under back-pressure, or by
    /// clients whose publishes are stalled.
    pub(crate) fn mark_blocked_consumers(&self) {
        let connections = self.context.connections.iter();
        let blocked = connections.filter(|own| {
            own.has_in_flight() && own.back_pressure.check_stalled() || own.is_under_back_pressure()
        });
        for connection in Vec::from_iter(blocked.map(|own| own.value().clone())) {
            let channels = connection.channels.lock().clone();
            for channel in channels {
                let queues = channel.deliveries.lock().queues.to_vec();
                for queue in queues.into_iter().filter_map(|id| self.context.queue(id)) {
                    if !self.context.is_remote(&queue) {
                        queue.mark_blocked(channel.id);
                    } else if let Some(cluster) = self.cluster() {
                        cluster.mark_blocked_remote(&queue, channel.id);
                    }
                }
            }
        }
    }
}
