//! Tells `client::patterns` about a channel's gets, its consumers and its close.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering;

use broker_core::ConsumerTag;
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::queue::{ChannelId, ConsumerId};

use super::Channel;
use crate::client::patterns::{PatternWatcher, UnackedAtClose};

impl Channel {
    fn watcher(&self) -> Option<PatternWatcher<'_>> {
        PatternWatcher::of(&self.state.connection, &self.node.context().stats)
    }

    /// Records a get, unless the queue is paused: the client is not the reason that it finds nothing.
    pub(super) fn watch_get(&self, queue: &QueueRecord, is_empty: bool) {
        if let Some(watcher) = self.watcher().filter(|_| !queue.paused) {
            // Groups and limits on deliveries make a queue look empty that is not.
            let work = queue.settings.work.as_deref();
            let may_be_held = work.is_some_and(|work| {
                work.groups.is_some() || work.rate.is_some() || work.max_unacked.is_some()
            });
            watcher.on_get(&queue.name, is_empty && !may_be_held);
        }
    }

    /// Records whether the channel has a consumer.
    pub(super) fn set_consuming(&mut self, is_consuming: bool) {
        if std::mem::replace(&mut self.is_consuming, is_consuming) != is_consuming {
            let patterns = &self.state.connection.patterns;
            patterns.count_consuming_channel(is_consuming);
        }
    }

    /// Records the close. Call it before the unacked deliveries are requeued.
    pub(super) fn watch_close(&mut self) {
        self.set_consuming(false);
        // A timeout has its own incident.
        let has_timed_out = self.state.facts.has_timed_out.load(Ordering::Acquire);
        let Some(watcher) = self.watcher().filter(|_| !has_timed_out) else {
            return;
        };
        let by_queue = self.unacked_of_consumers();
        if by_queue.is_empty() {
            return;
        }
        let consumers = self.consumers.iter();
        let tags: HashMap<ConsumerId, &ConsumerTag> =
            consumers.map(|(tag, (_, id, _))| (*id, tag)).collect();
        let next_channel = ChannelId(self.node.engine.next_id());
        for (queue, (consumer, messages)) in by_queue {
            // A stream requeues nothing.
            if let Some(queue) = self
                .node
                .context()
                .queue(queue)
                .filter(|queue| !queue.is_stream())
            {
                watcher.on_close_with_unacked(UnackedAtClose {
                    channel: self.state.id,
                    next_channel,
                    queue: (queue.id, &queue.name),
                    consumer: tags.get(&consumer).copied().cloned(),
                    messages,
                });
            }
        }
    }

    /// Returns, for each queue, the consumer with the oldest unacked delivery and the number of
    /// them all. Gets are left out, because a get followed by a close is a common way to look at a
    /// message.
    fn unacked_of_consumers(&self) -> BTreeMap<QueueId, (ConsumerId, u64)> {
        let mut by_queue: BTreeMap<QueueId, (ConsumerId, u64)> = BTreeMap::new();
        let deliveries = self.state.deliveries.lock();
        for delivery in deliveries.unacked.iter() {
            if let Some(consumer) = delivery.consumer {
                by_queue.entry(delivery.queue).or_insert((consumer, 0)).1 += 1;
            }
        }
        by_queue
    }
}
