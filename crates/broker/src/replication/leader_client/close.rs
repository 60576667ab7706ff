//! Keeps the requeues of a closing channel until a leader has committed them.
//!
//! The leader that is told of the close may be dead, and its successor would keep the channel's
//! deliveries for the clients of the silent node. So they are buffered as requeues.

use broker_core::queue::{ChannelId, EntryId, Requeue, Settlement};

use super::LeaderClient;
use super::settlements::ChannelSettlement;
use crate::queue::Queue;

impl LeaderClient {
    /// Buffers the requeue of what a closing channel holds.
    pub(in crate::replication) fn buffer_close(
        &self,

        queue: &Queue,
        channel: ChannelId,
        held: &[EntryId],
        cause: Requeue,
    ) {
        let group = queue.driver.group();
        let leader = group.and_then(|group| self.local.group_leader(group));
        // Only a leader that knows of the deliveries requeues them at the close.
        let informed = leader.filter(|node| {
            self.attachments
                .is_channel_attached_to(*node, queue.id, channel)
        });
        let how = Settlement::Requeue(cause);
        let requeue = ChannelSettlement::new(&self.local, queue, channel, held, how);
        self.settlements.buffer_close(requeue, informed);
    }

    /// Removes a closing channel's attachments to a queue. Its waiting settlements are replayed to
    /// the leader, so that those messages are not requeued with the channel's other deliveries.
    pub(in crate::replication) fn forget_channel(&self, queue: &Queue, channel: ChannelId) {
        self.flush_receipts();
        self.local
            .context()
            .redeliveries
            .forget_channel(queue.id, channel);
        for consumer in self.attachments.of_queue(queue.id, channel..=channel) {
            self.attachments.remove(consumer);
        }
        if self.settlements.forget_channel(queue.id, channel)
            && let Some(group) = queue.driver.group()
            && let Some(leader) = self.local.group_leader(group)
        {
            self.replay_settlements(group, leader);
        }
    }
}
