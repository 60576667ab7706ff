//! Counts the node's messages by how they left their queues, for listings and metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::queue::RemovalReason;

#[derive(Debug, Default)]
pub(crate) struct MessageCounters {
    acked: AtomicU64,
    discarded: AtomicU64,
    expired: AtomicU64,
    dropped_at_max_length: AtomicU64,
    dropped_at_delivery_limit: AtomicU64,
    purged: AtomicU64,
    dead_lettered: AtomicU64,
    settled_late: AtomicU64,
}

/// A snapshot of the message counts since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageCounts {
    /// Acknowledged by consumers.
    pub acked: u64,
    /// Rejected or nacked without requeue, and not dead-lettered.
    pub discarded: u64,
    /// Expired, and not dead-lettered.
    pub expired: u64,
    /// Dropped at a length limit, and not dead-lettered.
    pub dropped_at_max_length: u64,
    /// Dropped at the delivery limit, and not dead-lettered.
    pub dropped_at_delivery_limit: u64,
    /// Removed by a purge.
    pub purged: u64,
    /// Sent to a dead-letter exchange.
    pub dead_lettered: u64,
    /// Settled by a client after the queue had already requeued them, which has no effect.
    pub settled_late: u64,
}

impl MessageCounters {
    pub(crate) fn acked(&self, messages: u64) {
        if messages > 0 {
            self.acked.fetch_add(messages, Ordering::Relaxed);
        }
    }

    /// Counts a removed message by its reason. Acks are too frequent to count one by one, so they
    /// are added in bulk elsewhere.
    pub(crate) fn count_removal(&self, why: RemovalReason) {
        let counter = match why {
            RemovalReason::Discarded => &self.discarded,
            RemovalReason::Expired => &self.expired,
            RemovalReason::MaxLength => &self.dropped_at_max_length,
            RemovalReason::DeliveryLimit => &self.dropped_at_delivery_limit,
            RemovalReason::Purged => &self.purged,
            RemovalReason::Acked
            | RemovalReason::DeadLettered
            | RemovalReason::DeadLetterDropped => return,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn dead_lettered(&self) {
        self.dead_lettered.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn settled_late(&self, deliveries: u64) {
        if deliveries > 0 {
            self.settled_late.fetch_add(deliveries, Ordering::Relaxed);
        }
    }

    pub(crate) fn counts(&self) -> MessageCounts {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        MessageCounts {
            acked: load(&self.acked),
            discarded: load(&self.discarded),
            expired: load(&self.expired),
            dropped_at_max_length: load(&self.dropped_at_max_length),
            dropped_at_delivery_limit: load(&self.dropped_at_delivery_limit),
            purged: load(&self.purged),
            dead_lettered: load(&self.dead_lettered),
            settled_late: load(&self.settled_late),
        }
    }
}
