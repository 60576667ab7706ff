//! The acquired counts of the redeliveries that this node's clients hold from replicated queues.
//!
//! A message's acquired count identifies one of its deliveries. A requeue that is replayed to a new
//! leader carries it, so that the leader can tell whether its log has that requeue already. First
//! deliveries have the count 0 and are not stored.

use std::collections::BTreeMap;

use amqp::Properties;
use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, EntryId};
use dashmap::DashMap;

use super::Queue;
use super::deliver::ACQUIRED_COUNT_HEADER;

type Counts = BTreeMap<(ChannelId, EntryId), u32>;

/// Bounded by the unacknowledged deliveries of this node's channels.
#[derive(Default)]
pub(crate) struct Redeliveries(DashMap<QueueId, Counts>);

impl Redeliveries {
    /// Records a delivery that needs an ack.
    pub(super) fn record(&self, queue: QueueId, channel: ChannelId, entry: EntryId, count: u32) {
        if count > 0 {
            let mut counts = self.0.entry(queue).or_default();
            counts.insert((channel, entry), count);
        }
    }

    /// Records a redelivery from another node, which has put the count into the message's headers.
    pub(crate) fn record_remote(
        &self,
        queue: &Queue,
        channel: ChannelId,
        entry: EntryId,
        properties: &[u8],
    ) {
        if queue.driver.is_replicated()
            && let Some(header) = Properties::trusted(properties).header(ACQUIRED_COUNT_HEADER)
            && let Some(Ok(count)) = header.as_i64().map(u32::try_from)
        {
            self.record(queue.id, channel, entry, count);
        }
    }

    /// Forgets deliveries that are being requeued, and returns the count of each.
    pub(crate) fn take(&self, queue: QueueId, channel: ChannelId, entries: &[EntryId]) -> Vec<u32> {
        let mut taken = vec![0; entries.len()];
        self.update(queue, |counts| {
            for (count, entry) in taken.iter_mut().zip(entries) {
                *count = counts.remove(&(channel, *entry)).unwrap_or(0);
            }
        });
        taken
    }

    /// Forgets deliveries that have ended.
    pub(crate) fn forget(&self, queue: QueueId, channel: ChannelId, entries: &[EntryId]) {
        self.update(queue, |counts| {
            for entry in entries {
                counts.remove(&(channel, *entry));
            }
        });
    }

    pub(crate) fn forget_channel(&self, queue: QueueId, channel: ChannelId) {
        self.update(queue, |counts| {
            let all = (channel, EntryId(0))..=(channel, EntryId(u64::MAX));
            for key in Vec::from_iter(counts.range(all).map(|(key, _)| *key)) {
                counts.remove(&key);
            }
        });
    }

    pub(crate) fn forget_queue(&self, queue: QueueId) {
        self.0.remove(&queue);
    }

    /// Changes the counts of a queue, if it has any.
    fn update(&self, queue: QueueId, change: impl FnOnce(&mut Counts)) {
        self.0.remove_if_mut(&queue, |_, counts| {
            change(counts);
            counts.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_is_kept_only_while_its_channel_holds_the_delivery() {
        let (held, queue) = (Redeliveries::default(), QueueId(7));
        let (one, other) = (ChannelId(1), ChannelId(2));
        for (channel, entry, count) in [(one, 1, 0), (one, 2, 3), (one, 3, 4), (other, 4, 5)] {
            held.record(queue, channel, EntryId(entry), count);
        }
        held.forget_channel(queue, other);
        assert_eq!(held.take(queue, one, &[EntryId(1), EntryId(2)]), [0, 3]);
        held.forget(queue, one, &[EntryId(3)]);
        assert!(held.0.is_empty());
    }
}
