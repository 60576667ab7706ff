//! Attaches consumers again after the leader of their queue has changed or the session with it has ended.
//!
//! A failover can move thousands of consumers at once. If that work delayed heartbeats, it would cause
//! the next failover, so it is done in batches, and other tasks run between them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::QueueId;
use broker_core::queue::{ChannelId, Consumer, ConsumerId, EntryId, Pause};
use cluster::NodeId;
use storage::LogStreamId;
use tokio::task::{JoinSet, yield_now};

use super::Attachment;
use crate::client::channel_state::ChannelState;
use crate::format::ids::stream_of;
use crate::queue::{AttachKind, Deferred, Queue, QueueDriver};
use crate::replication::leader_client::LeaderClient;
use crate::replication::leader_client::reattach_backlog::BATCH_CONSUMERS_MAX;
use crate::replication::leader_client::registry::Attachments;
use crate::replication::leader_client::resync::detach_if_closed;
use crate::replication::protocol::Wire;
use crate::replication::rpc::{CallError, Leader, Lifetime};

/// How long a consumer of a classic queue waits for the queue's home node after their session has
/// ended, before it is cancelled. A node often restarts within this time.
const DETACHED_TIMEOUT: Duration = Duration::from_secs(8);

/// A consumer whose reattach has begun.
struct Reattach {
    channel: Arc<ChannelState>,
    queue: Arc<Queue>,
    consumer: Consumer,
    /// The deliveries that a leader must count as the consumer's.
    held: Vec<EntryId>,
}

impl Attachments {
    /// Invalidates the attachments to `node` of all consumers on this queue.
    pub(in crate::replication) fn invalidate_queue(&self, queue: QueueId, node: NodeId) {
        for consumer in self.of_queue(queue, ChannelId(0)..=ChannelId(u64::MAX)) {
            if let Some(mut attachment) = self.get_mut(&consumer) {
                attachment.invalidate(node);
            }
        }
    }

    /// Invalidates the attachments to `node` of all consumers on this group's queues.
    pub(crate) fn invalidate_group(&self, stream: LogStreamId, node: NodeId) {
        for mut attachment in self.iter_mut() {
            let of_group = attachment.queue.driver.group().map(stream_of) == Some(stream);
            if of_group {
                attachment.invalidate(node);
            }
        }
    }
}

impl LeaderClient {
    /// Asks the other nodes to attach their consumers on this group's queues again. This node has
    /// stepped down, if only briefly, and has dropped all of them.
    pub(in crate::replication) fn request_reattach(&self, stream: LogStreamId) {
        for node in self.local.other_nodes() {
            self.local
                .send_to(node, &Wire::ReattachGroup { stream: stream.0 });
        }
    }

    /// Reattaches the consumers that are not attached to their queue's leader, and sends waiting
    /// settlements.
    pub(in crate::replication) fn tick_attachments(&self) {
        let mut detached: Vec<(ChannelId, ConsumerId)> = self
            .attachments
            .iter()
            .filter(|attachment| !attachment.is_attaching)
            .filter(
                |attachment| match self.local.queue_leader(&attachment.queue) {
                    Leader::Local => attachment.attached_to != Some(self.local.me()),
                    Leader::Remote(node) => {
                        attachment.attached_to != Some(node) && self.local.links.is_up(node)
                    }
                    Leader::Unknown => false,
                },
            )
            .map(|attachment| (attachment.channel.id, *attachment.key()))
            .collect();
        // The consumers of a channel then share a batch, which reads that channel's deliveries once.
        detached.sort_unstable();
        for (_, consumer) in detached {
            let Some(mut attachment) = self.attachments.get_mut(&consumer) else {
                continue;
            };
            // A link's task may run this at the same time as the tick.
            if std::mem::replace(&mut attachment.is_attaching, true) {
                continue;
            }
            let driver = attachment.queue.driver;
            drop(attachment);
            if self.reattach_backlog.push(driver, consumer)
                && let Some(this) = self.weak_self.upgrade()
            {
                tokio::spawn(this.reattach_line(driver));
            }
        }
        self.cancel_orphaned_consumers();
        self.send_waiting_settlements();
    }

    /// Cancels the consumers of classic queues whose home node has been unreachable for too long.
    // rabbitmq: consumers of a classic queue receive basic.cancel when its node goes down
    fn cancel_orphaned_consumers(&self) {
        let is_lost = |attachment: &Attachment| {
            let lives_elsewhere = matches!(attachment.queue.driver, QueueDriver::Remote(_));
            let waited = attachment
                .detached_since
                .is_some_and(|since| since.elapsed() > DETACHED_TIMEOUT);
            waited && lives_elsewhere && self.local.is_unreachable(attachment.queue.home)
        };
        let attachments = self.attachments.iter();
        let lost = attachments
            .filter(|attachment| is_lost(attachment))
            .map(|attachment| *attachment.key());
        for consumer in Vec::from_iter(lost) {
            self.attachments.on_consumer_cancelled(consumer);
        }
    }

    /// Reattaches the waiting consumers of a driver, with at most two batches in progress.
    async fn reattach_line(self: Arc<Self>, driver: QueueDriver) {
        let mut running: JoinSet<bool> = JoinSet::new();
        let mut consumers = 0_u64;
        while let Some(batch) = self.reattach_backlog.next_batch(driver) {
            for reattach in self.begin_reattaches(&batch) {
                let this = self.clone();
                running.spawn(async move { this.reattach(reattach).await });
            }
            while running.len() > BATCH_CONSUMERS_MAX {
                consumers += u64::from(matches!(running.join_next().await, Some(Ok(true))));
            }
            // The runtime polls its sockets and timers, and so the heartbeats, before it goes on here.
            yield_now().await;
        }
        while let Some(is_attached) = running.join_next().await {
            consumers += u64::from(matches!(is_attached, Ok(true)));
        }
        if consumers > 0 {
            tracing::info!(
                group = driver.group().map(|group| group.0),
                consumers,
                "reattached consumers to the leader of their queues"
            );
        }
        self.respond_to_resyncs();
    }

    /// Begins the reattach of those consumers that still exist.
    fn begin_reattaches(&self, consumers: &[ConsumerId]) -> Vec<Reattach> {
        let mut batch = Vec::with_capacity(consumers.len());
        for id in consumers {
            if let Some(mut attachment) = self.attachments.get_mut(id) {
                // A node that dropped its consumers while this one waited does not void the attach.
                attachment.invalidated_by = None;
                batch.push(Reattach {
                    channel: attachment.channel.clone(),
                    queue: attachment.queue.clone(),
                    consumer: Consumer {
                        paused: attachment.paused,
                        ..attachment.consumer.clone()
                    },
                    held: Vec::new(),
                });
            }
        }
        for Reattach { queue, channel, .. } in &batch {
            self.settlements.begin_reattach(queue.id, channel.id);
        }
        self.collect_held(&mut batch);
        batch
    }

    /// Finds the deliveries of a batch's consumers, in one pass over each channel and one over the waiting
    /// settlements. A closed channel has none, because their requeue may have been replayed.
    fn collect_held(&self, batch: &mut [Reattach]) {
        let mut open = BTreeSet::new();
        for of_channel in batch.chunk_by_mut(|one, next| one.channel.id == next.channel.id) {
            let channel = of_channel[0].channel.clone();
            let deliveries = channel.deliveries.lock();
            if !deliveries.open {
                continue;
            }
            let mut by_consumer = BTreeMap::new();
            for reattach in of_channel {
                let queue = reattach.queue.id;
                open.insert((queue, channel.id));
                by_consumer.insert((queue, Some(reattach.consumer.id)), &mut reattach.held);
            }
            for delivery in deliveries.outstanding() {
                if let Some(held) = by_consumer.get_mut(&(delivery.queue, delivery.consumer)) {
                    held.push(delivery.entry);
                }
            }
        }
        self.flush_receipts();
        let waiting = self.settlements.waiting_entries(&open);
        for reattach in batch {
            if let Some(entries) = waiting.get(&(reattach.queue.id, reattach.channel.id)) {
                reattach.held.extend_from_slice(entries);
            }
        }
    }

    /// Attaches one consumer, and returns whether it has reached a leader.
    async fn reattach(&self, reattach: Reattach) -> bool {
        let Reattach {
            channel,
            queue,
            mut consumer,
            held,
        } = reattach;
        let id = consumer.id;
        // Attach the consumer paused, because deliveries that arrive before the response would be
        // ignored.
        let paused_consumer = Consumer {
            paused: consumer.paused | Pause::WINDOW,
            ..consumer.clone()
        };
        let attached = self
            .attach_remote(
                &queue,
                &channel,
                &paused_consumer,
                held.clone(),
                AttachKind::Existing,
            )
            .await;
        let at = match attached {
            Ok(Some(at)) => Some(at),
            Ok(None) => {
                // The consumer's exclusivity was already checked when it was first attached.
                consumer.exclusive = false;
                let mut deferred = Deferred::default();
                let paused = consumer.paused;
                let taken = queue.reattach_consumer(
                    self.local.context(),
                    &channel,
                    consumer,
                    &held,
                    AttachKind::Existing,
                    &mut deferred,
                );
                self.local.engine.run_deferred(&queue, deferred);
                if taken.is_err() {
                    self.attachments.on_consumer_cancelled(id);
                }
                self.sync_local_prefetch(&queue, id, paused_consumer.prefetch);
                self.sync_local_pause(&queue, id, paused);
                Some(self.local.me())
            }
            Err(CallError::Queue(_)) => {
                self.attachments.on_consumer_cancelled(id);
                None
            }
            Err(CallError::Refused(_)) => None,
        };
        if let Some(at) = at {
            self.report_if_active(at, &queue, id);
        }
        let is_wanted = match self.attachments.get_mut(&id) {
            Some(mut attachment) => {
                attachment.finish_attach(at);
                if let Some(at) = attachment.attached_to.filter(|at| *at != self.local.me()) {
                    if attachment.consumer.prefetch != paused_consumer.prefetch {
                        self.send_prefetch(at, &attachment);
                    }
                    self.sync_remote_pause(at, &attachment, paused_consumer.paused);
                }
                true
            }
            None => false,
        };
        if !is_wanted {
            self.undo_attach(&queue, &channel, id, at);
        }
        self.settlements.end_reattach(queue.id, channel.id);
        at.is_some()
    }

    /// Sends the leader the pause reasons that differ from those that the consumer was
    /// attached with.
    fn sync_remote_pause(&self, at: NodeId, attachment: &Attachment, attached_with: Pause) {
        let whose = (attachment.queue.id, attachment.consumer.id);
        let (lifted, further) = (
            attached_with.without(attachment.paused),
            attachment.paused.without(attached_with),
        );
        if !further.is_none() {
            self.send_pause(at, whose, further);
        }
        if !lifted.is_none() {
            self.send_resume(at, whose, lifted);
        }
    }

    /// Like `sync_remote_pause`, for a queue that this node leads. The outbox may have drained
    /// while the consumer was not attached.
    fn sync_local_pause(&self, queue: &Arc<Queue>, consumer: ConsumerId, attached_with: Pause) {
        let mut paused = attached_with;
        self.update_attachment(consumer, |attachment, _| paused = attachment.paused);
        let (lifted, further) = (attached_with.without(paused), paused.without(attached_with));
        // A full outbox pauses the consumer again by itself.
        queue.pause(consumer, further.without(Pause::WINDOW));
        if !lifted.is_none() {
            self.local.engine.resume(queue, consumer, lifted);
        }
    }

    /// Undoes an attach during which the client cancelled the consumer or closed its channel.
    fn undo_attach(
        &self,

        queue: &Arc<Queue>,
        channel: &ChannelState,
        consumer: ConsumerId,
        at: Option<NodeId>,
    ) {
        match at {
            Some(at) if at != self.local.me() => self.send_cancel(at, queue, consumer),
            Some(_) => {
                let mut deferred = Deferred::default();
                self.local
                    .engine
                    .remove_consumer(queue, consumer, &mut deferred);
                self.local.engine.run_deferred(queue, deferred);
            }
            None => self.cancel_unanswered_attach(queue, consumer),
        }
        detach_if_closed(&self.local.engine, queue, channel);
    }

    /// Invalidates all attachments to `node` and fails the pending calls to it, because their
    /// session has ended.
    pub(in crate::replication) fn invalidate_attachments(&self, node: NodeId) {
        self.local
            .pending_calls
            .fail_calls_to(node, Lifetime::Session);
        for mut attachment in self.attachments.iter_mut() {
            attachment.invalidate(node);
        }
    }
}
