//! All attachments of this node, indexed by consumer, by queue and channel, and by connection, so
//! that an ack or a close does not scan thousands of other consumers.
//!
//! The indexes are not updated atomically. An id from an index may belong to an attachment that is
//! being added or removed, so looking it up can fail.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::{ChannelId, ConsumerId};
use cluster::NodeId;
use dashmap::DashMap;
use dashmap::iter::{Iter, IterMut};
use dashmap::mapref::one::{Ref, RefMut};
use parking_lot::RwLock;
use rustc_hash::FxBuildHasher;
use smallvec::SmallVec;

use super::consumer::Attachment;
use crate::client::channel_state::ChannelState;

const FIRST: ConsumerId = ConsumerId(0);
const LAST: ConsumerId = ConsumerId(u64::MAX);

type Consumers = SmallVec<ConsumerId, 4>;

#[derive(Default)]
pub(crate) struct Attachments {
    by_consumer: DashMap<ConsumerId, Attachment, FxBuildHasher>,
    by_queue: RwLock<BTreeSet<(QueueId, ChannelId, ConsumerId)>>,
    by_connection: RwLock<BTreeSet<(ConnectionId, ConsumerId)>>,
    /// The single active consumer of each replicated queue, which may be on another node.
    active: DashMap<QueueId, ConsumerId, FxBuildHasher>,
}

impl Attachments {
    pub(in crate::replication) fn insert(&self, consumer: ConsumerId, attachment: Attachment) {
        let Attachment { queue, channel, .. } = &attachment;
        self.by_queue
            .write()
            .insert((queue.id, channel.id, consumer));
        self.by_connection
            .write()
            .insert((channel.connection.id, consumer));
        self.by_consumer.insert(consumer, attachment);
    }

    pub(in crate::replication) fn remove(&self, consumer: ConsumerId) -> Option<Attachment> {
        let (_, attachment) = self.by_consumer.remove(&consumer)?;
        let Attachment { queue, channel, .. } = &attachment;
        self.by_queue
            .write()
            .remove(&(queue.id, channel.id, consumer));
        self.by_connection
            .write()
            .remove(&(channel.connection.id, consumer));
        self.active
            .remove_if(&queue.id, |_, active| *active == consumer);
        Some(attachment)
    }

    /// Lists a consumer under another queue. Call it while its attachment is locked.
    pub(super) fn reindex(
        &self,
        (channel, consumer): (ChannelId, ConsumerId),
        from: QueueId,
        to: QueueId,
    ) {
        let mut index = self.by_queue.write();
        index.remove(&(from, channel, consumer));
        index.insert((to, channel, consumer));
    }

    pub(in crate::replication) fn set_active(&self, queue: QueueId, consumer: Option<ConsumerId>) {
        match consumer {
            Some(consumer) => drop(self.active.insert(queue, consumer)),
            None => drop(self.active.remove(&queue)),
        }
    }

    pub(in crate::replication) fn active_consumer(&self, queue: QueueId) -> Option<ConsumerId> {
        self.active.get(&queue).map(|active| *active)
    }

    pub(in crate::replication) fn get(
        &self,
        consumer: &ConsumerId,
    ) -> Option<Ref<'_, ConsumerId, Attachment>> {
        self.by_consumer.get(consumer)
    }

    pub(in crate::replication) fn get_mut(
        &self,
        consumer: &ConsumerId,
    ) -> Option<RefMut<'_, ConsumerId, Attachment>> {
        self.by_consumer.get_mut(consumer)
    }

    pub(in crate::replication) fn iter(&self) -> Iter<'_, ConsumerId, Attachment, FxBuildHasher> {
        self.by_consumer.iter()
    }

    pub(in crate::replication) fn iter_mut(
        &self,
    ) -> IterMut<'_, ConsumerId, Attachment, FxBuildHasher> {
        self.by_consumer.iter_mut()
    }

    /// Returns the consumers that the channels in this id range have on a queue.
    pub(super) fn of_queue(
        &self,
        queue: QueueId,
        channels: RangeInclusive<ChannelId>,
    ) -> Consumers {
        let keys = (queue, *channels.start(), FIRST)..=(queue, *channels.end(), LAST);
        let index = self.by_queue.read();
        index.range(keys).map(|(.., consumer)| *consumer).collect()
    }

    pub(super) fn of_connection(&self, connection: ConnectionId) -> Consumers {
        let index = self.by_connection.read();
        let keys = index.range((connection, FIRST)..=(connection, LAST));
        keys.map(|(_, consumer)| *consumer).collect()
    }

    pub(crate) fn of_channel(&self, channel: &ChannelState) -> Consumers {
        let mut consumers = self.of_connection(channel.connection.id);
        consumers.retain(|consumer| {
            self.get(consumer)
                .is_some_and(|attachment| attachment.channel.id == channel.id)
        });
        consumers
    }

    /// Returns whether all consumers that the channel has on the queue are attached to `node`.
    pub(super) fn is_channel_attached_to(
        &self,
        node: NodeId,
        queue: QueueId,
        channel: ChannelId,
    ) -> bool {
        let consumers = self.of_queue(queue, channel..=channel);
        let mut attachments = consumers.iter().filter_map(|consumer| self.get(consumer));
        attachments.all(|attachment| attachment.is_attached_to(node))
    }
}
