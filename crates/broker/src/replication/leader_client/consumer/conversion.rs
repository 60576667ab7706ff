//! Passes this node's consumers from a classic queue to the quorum queue that has replaced it.

use std::sync::Arc;

use broker_core::queue::ChannelId;

use crate::queue::Queue;
use crate::replication::leader_client::LeaderClient;

impl LeaderClient {
    /// Attaches the consumers of `source` to the leader of `converted`, as after a failover. They bring no
    /// deliveries, because theirs are of the source.
    pub(in crate::replication) fn move_attached(&self, source: &Queue, converted: &Arc<Queue>) {
        let (attachments, context) = (&self.attachments, self.local.context());
        // A node that was not part of a cluster has 0 as the home of its queues.
        let home = if context.leads(source.driver) {
            self.local.me()
        } else {
            source.home
        };
        for consumer in attachments.of_queue(source.id, ChannelId(0)..=ChannelId(u64::MAX)) {
            let Some(mut attachment) = attachments.get_mut(&consumer) else {
                continue;
            };
            attachment.invalidate(home);
            attachment.queue = converted.clone();
            let channel = attachment.channel.clone();
            attachments.reindex((channel.id, consumer), source.id, converted.id);
            drop(attachment);
            let mut deliveries = channel.deliveries.lock();
            deliveries.record_queue(converted.id, |id| context.has_queue(id));
            let is_open = deliveries.open;
            drop(deliveries);
            // A close that has begun does not know of the converted queue.
            if !is_open {
                self.remove_attachment(consumer);
            }
        }
    }
}
