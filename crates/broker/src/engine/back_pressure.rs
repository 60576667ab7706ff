//! Keeps the broker's own waiting from using up the delivery limit.
//!
//! A requeue or a close is classified on the channel's node, which knows whether it is blocking the
//! client. A consumer timeout is decided by the queue's leader, so that is told in advance.
//!
//! Another broker's link holds messages for as long as its destination is blocked, and cannot prove
//! that it is a link. So its claim covers only the ways in which links return messages: a close, a
//! consumer timeout, and `basic.nack` with `multiple`.

use std::sync::atomic::Ordering;

use broker_core::queue::{Requeue, ReturnCause};

use super::Engine;
use crate::client::channel_state::ChannelState;
use crate::client::connection_state::ConnectionState;

impl Engine {
    /// Describes a requeue from this connection.
    pub(crate) fn requeue_of(&self, connection: &ConnectionState, cause: ReturnCause) -> Requeue {
        let is_explicit = matches!(
            cause,
            ReturnCause::Nack | ReturnCause::Reject | ReturnCause::Recover
        );
        let is_link = connection.claims_to_be_link && !is_explicit;
        cause.excused_if(is_link || connection.is_under_back_pressure())
    }

    /// Describes the requeues of a channel that closes. A timeout has counted against one delivery,
    /// and does not count against the others, in any queue.
    pub(super) fn close_cause(&self, channel: &ChannelState, cause: ReturnCause) -> Requeue {
        if channel.facts.has_timed_out.load(Ordering::Acquire) {
            cause.excused_if(true)
        } else if channel.connection.is_lost.load(Ordering::Acquire)
            && cause == ReturnCause::ChannelClosed
        {
            self.requeue_of(&channel.connection, ReturnCause::ConnectionLost)
        } else {
            self.requeue_of(&channel.connection, cause)
        }
    }

    /// Tells the queues which of their deliveries are held by clients under back-pressure, by
    /// links, or by clients whose publishes or commits are stalled.
    pub(crate) fn mark_blocked_consumers(&self) {
        let connections = self.context.connections.iter();
        let blocked = connections.filter(|own| {
            own.check_stalled() || own.is_under_back_pressure() || own.claims_to_be_link
        });
        for connection in Vec::from_iter(blocked.map(|own| own.value().clone())) {
            let channels = connection.channels.lock().clone();
            for channel in channels {
                let queues = channel.deliveries.lock().queues.to_vec();
                for queue in queues.into_iter().filter_map(|id| self.context.queue(id)) {
                    self.context.activity.record();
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
