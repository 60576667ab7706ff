//! Counts the node's messages by how they left their queues.

use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::queue::{RemovalCounts, RemovalReason};

#[derive(Debug, Default)]
pub(crate) struct MessageCounters {
    acked: AtomicU64,
    settled_late: AtomicU64,
}

/// A snapshot of the message counts since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageCounts {
    /// Acknowledged by consumers.
    pub acked: u64,
    /// Dropped at the delivery limit, and not dead-lettered.
    pub dropped_at_delivery_limit: u64,
    /// Settled by a client after the queue had already requeued them, which has no effect.
    pub settled_late: u64,
}

impl MessageCounters {
    pub(crate) fn acked(&self, messages: u64) {
        if messages > 0 {
            self.acked.fetch_add(messages, Ordering::Relaxed);
        }
    }

    pub(crate) fn settled_late(&self, deliveries: u64) {
        if deliveries > 0 {
            self.settled_late.fetch_add(deliveries, Ordering::Relaxed);
        }
    }

    pub(crate) fn counts(&self, removed: &RemovalCounts) -> MessageCounts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        MessageCounts {
            acked: load(&self.acked),
            dropped_at_delivery_limit: removed.get(RemovalReason::DeliveryLimit),
            settled_late: load(&self.settled_late),
        }
    }
}
