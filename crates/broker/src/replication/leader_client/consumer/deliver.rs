//! Passes the deliveries of another node to this node's consumers.

use broker_core::queue::{ConsumerId, EntryId, Pause};
use cluster::NodeId;
use smallvec::SmallVec;

use crate::client::channel_state::ChannelState;
use crate::client::outbox::{OUTBOX_HIGH_WATER, Outgoing};
use crate::client::trace::TraceCopy;
use crate::engine::firehose;
use crate::queue::Queue;
use crate::replication::leader_client::LeaderClient;
use crate::replication::local_node::LocalNode;
use crate::replication::protocol::delivery::Delivery;
use crate::stats::traffic::QueueTraffic;

impl LeaderClient {
    /// Handles deliveries from another node, in order. Consecutive ones for one consumer take each lock
    /// once.
    pub(in crate::replication) fn on_remote_deliveries(
        &self,

        from: NodeId,
        deliveries: &[Delivery<'_>],
    ) {
        for run in deliveries.chunk_by(|one, next| one.consumer == next.consumer) {
            self.deliver_run(from, ConsumerId(run[0].consumer), run);
        }
    }

    fn deliver_run(&self, from: NodeId, consumer: ConsumerId, run: &[Delivery<'_>]) {
        let context = self.local.context();
        let Some((channel, queue, tag, no_ack)) =
            self.attachments.get(&consumer).map(|attachment| {
                (
                    attachment.channel.clone(),
                    attachment.queue.clone(),
                    attachment.consumer.tag.clone(),
                    attachment.consumer.no_ack,
                )
            })
        else {
            return;
        };
        let mut deliveries = channel.deliveries.lock();
        // Check under the deliveries lock, which a reattach also takes to collect the consumer's
        // unacknowledged deliveries.
        let attachment = self.attachments.get(&consumer);
        let is_paused = attachment
            .as_ref()
            .is_some_and(|attachment| attachment.paused.contains(Pause::WINDOW));
        let is_accepted = attachment.is_some_and(|attachment| attachment.accepts_from(from));
        if !is_accepted || !deliveries.open {
            return;
        }
        deliveries.record_queue(queue.id, |id| context.has_queue(id));
        let mut traffic = QueueTraffic::default();
        let mut frames = SmallVec::<Outgoing<'_>, 8>::with_capacity(run.len());
        for &Delivery {
            entry,
            redelivered,
            message,
            ..
        } in run
        {
            let entry = EntryId(entry);
            traffic.delivered(no_ack, redelivered);
            let delivery_tag = if no_ack {
                deliveries.unacked.next_tag().0
            } else {
                deliveries.unacked.push(queue.id, entry, Some(consumer)).0
            };
            if redelivered && !no_ack {
                let redeliveries = &context.redeliveries;
                redeliveries.record_remote(&queue, channel.id, entry, message.properties);
            }
            frames.push(Outgoing::Deliver {
                consumer_tag: tag.as_str(),
                delivery_tag,
                redelivered,
                message,
            });
        }
        deliveries.stats.add(queue.id, traffic);
        deliveries.update_quotas();
        if no_ack {
            let entries = run.iter().map(|delivery| EntryId(delivery.entry));
            self.receipts.add(&queue, channel.id, entries);
        }
        let outbox = &channel.connection.options.outbox;
        let waiting = outbox.push(channel.number, &frames);
        drop(deliveries);
        channel.connection.after_push(waiting);
        if context.firehose.is_tracing(&queue.vhost) {
            trace(&self.local, &queue, &channel, run);
        }
        if !no_ack {
            self.local
                .engine
                .check_quota_after_remote_delivery(&queue, &channel, consumer);
        }
        if waiting > OUTBOX_HIGH_WATER && !is_paused {
            self.pause_for_full_outbox(&channel.connection, (queue, consumer), waiting);
        }
    }
}

/// Publishes a firehose copy of each delivery.
#[cold]
fn trace(local: &LocalNode, queue: &Queue, channel: &ChannelState, run: &[Delivery<'_>]) {
    for delivery in run {
        let copy = TraceCopy::delivered(
            &local.context().firehose,
            channel,
            &delivery.message,
            queue.name.as_str(),
            delivery.redelivered,
        );
        firehose::publish(&local.engine, &queue.vhost, copy);
    }
}
