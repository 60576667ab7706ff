//! Counts the messages that leave the node's queues and parking places, and remembers the drops
//! that nobody asked for. `queue::removal` is the only writer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use broker_core::metadata::QueueId;
use broker_core::queue::{RemovalCounts, RemovalReason};
use broker_core::{Millis, QueueName, Timestamp, VhostName};
use parking_lot::Mutex;

/// The maximum number of [`DroppedMessages`] that are kept. A new one replaces the oldest.
pub const DROPS_KEPT_MAX: usize = 1_000;

/// How long after its last message a drop is reported.
pub const DROPS_REPORTED_FOR: Millis = Millis(24 * 3_600_000);

/// Messages of one queue that this node has dropped for one reason, although nobody asked for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DroppedMessages {
    /// The queue, which may have been deleted since.
    pub id: QueueId,
    /// The vhost.
    pub vhost: VhostName,
    /// The name of the queue, or of the delayed exchange.
    pub name: QueueName,
    /// Whether the messages waited in a delayed exchange and not in a queue.
    pub is_delayed_exchange: bool,
    /// Why they were dropped. `MaxLength` and `Expired` occur only in a default dead-letter queue.
    pub reason: RemovalReason,
    /// The number of messages.
    pub messages: u64,
    /// When the last one was dropped.
    pub last_at: Timestamp,
}

#[derive(Debug, Default)]
pub(crate) struct NodeRemovals {
    totals: [AtomicU64; RemovalReason::ALL.len()],
    /// The messages that were parked on this node for each queue and were not enqueued. They are
    /// kept here, because they leave under the admission lock, without the queue's.
    pub(crate) parked: Mutex<BTreeMap<QueueId, RemovalCounts>>,
    drops: Mutex<BTreeMap<(QueueId, RemovalReason), DroppedMessages>>,
}

impl NodeRemovals {
    pub(crate) fn add(&self, reason: RemovalReason, messages: u64) {
        self.totals[reason as usize].fetch_add(messages, Ordering::Relaxed);
    }

    pub(crate) fn totals(&self) -> RemovalCounts {
        let mut counts = RemovalCounts::default();
        for (reason, total) in RemovalReason::ALL.into_iter().zip(&self.totals) {
            counts.add(reason, total.load(Ordering::Relaxed));
        }
        counts
    }

    pub(crate) fn parked_for(&self, queue: QueueId) -> Option<RemovalCounts> {
        self.parked.lock().get(&queue).copied()
    }

    /// Returns the queues for which [`Self::parked_for`] has counts.
    pub(crate) fn queues_with_parked(&self) -> Vec<QueueId> {
        self.parked.lock().keys().copied().collect()
    }

    /// Adds dropped messages to the earlier ones of the same queue and reason.
    pub(crate) fn add_drop(&self, new: DroppedMessages) {
        let (mut drops, key) = (self.drops.lock(), (new.id, new.reason));
        if let Some(known) = drops.get_mut(&key) {
            known.messages += new.messages;
            known.last_at = new.last_at;
            return;
        }
        if drops.len() >= DROPS_KEPT_MAX
            && let Some((&oldest, _)) = drops.iter().min_by_key(|(_, drop)| drop.last_at)
        {
            drops.remove(&oldest);
        }
        drops.insert(key, new);
    }

    /// Returns the drops that are still reported.
    pub(crate) fn recent_drops(&self, now: Timestamp) -> Vec<DroppedMessages> {
        let mut drops = self.drops.lock();
        drops.retain(|_, drop| now.since(drop.last_at) < DROPS_REPORTED_FOR);
        drops.values().cloned().collect()
    }

    /// Forgets the drops of a deleted vhost, so that a new one with that name does not show them.
    pub(crate) fn remove_vhost(&self, vhost: &VhostName) {
        self.drops.lock().retain(|_, drop| drop.vhost != *vhost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dropped(queue: u64, at_ms: u64) -> DroppedMessages {
        DroppedMessages {
            id: QueueId(queue),
            vhost: VhostName::new("/"),
            name: QueueName::new("q"),
            is_delayed_exchange: false,
            reason: RemovalReason::DeadLetterUnroutable,
            messages: 2,
            last_at: Timestamp(at_ms),
        }
    }

    #[test]
    fn drops_add_up_and_are_bounded_in_number_and_age() {
        let removals = NodeRemovals::default();
        for queue in 0..=DROPS_KEPT_MAX as u64 {
            removals.add_drop(dropped(queue, queue));
        }
        removals.add_drop(dropped(1, 5_000));
        let drops = removals.recent_drops(Timestamp(5_000));
        assert_eq!(drops.len(), DROPS_KEPT_MAX);
        assert_eq!((drops[0].id, drops[0].messages), (QueueId(1), 4));
        let later = removals.recent_drops(Timestamp(4_999) + DROPS_REPORTED_FOR);
        assert_eq!(later, drops[..1]);
    }
}
