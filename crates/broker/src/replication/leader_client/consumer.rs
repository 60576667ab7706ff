//! This node's consumers on queues that another node leads or may come to lead.
//!
//! A consumer is *attached* to the leader of its queue, and its [`Attachment`] records which node
//! that is. When the leader changes or the session with it ends, the consumer is attached again
//! together with its unacknowledged deliveries, so that its acks stay valid (`reattach`).

mod conversion;
mod deliver;
mod prefetch;
mod reattach;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use amqp::Table;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::{ChannelId, Consumer, ConsumerId, EntryId, Pause, QueueError, Requeue};
use cluster::NodeId;
use tokio::time::{Instant, sleep};

use super::LeaderClient;
use crate::base::limits::{REMOTE_CALL_MS_MAX, RESYNC_RETRY_DELAY};
use crate::client::channel_state::ChannelState;
use crate::client::connection_state::ConnectionState;
use crate::client::outbox::OUTBOX_HIGH_WATER;
use crate::queue::{AttachKind, Deferred, Queue};
use crate::replication::leader_client::registry::Attachments;
use crate::replication::protocol::{AttachRequest, Call, Wire, WireCause};
use crate::replication::rpc::{CallError, Leader};

/// When a connection's outbox holds this many bytes, all of its remote consumers are paused at
/// once, instead of each after its own next deliveries.
const PAUSE_ALL_BYTES: usize = 8 * OUTBOX_HIGH_WATER;

/// A consumer of this node on a queue that another node may lead.
pub(crate) struct Attachment {
    pub(crate) channel: Arc<ChannelState>,
    pub(crate) queue: Arc<Queue>,
    consumer: Consumer,
    /// The arguments of `basic.consume`, for consumer listings.
    arguments: Option<Box<Table>>,
    /// The reasons for which the consumer is currently paused.
    paused: Pause,
    /// The node that the consumer is attached to, if any.
    attached_to: Option<NodeId>,
    /// Whether an attach is in progress.
    is_attaching: bool,
    /// A node that dropped its consumers while the attach was in progress. An attach that ends at
    /// that node is void.
    invalidated_by: Option<NodeId>,
    /// Whether the consumer has ever been attached.
    was_attached: bool,
    /// Since when the consumer has not been attached to any node.
    detached_since: Option<Instant>,
}

/// A consumer of this node, as shown in listings.
pub(crate) struct AttachedConsumer {
    pub(crate) queue: QueueId,
    pub(crate) consumer: Consumer,
    pub(crate) channel: Arc<ChannelState>,
    pub(crate) arguments: Table,
}

impl Attachment {
    fn info(&self) -> AttachedConsumer {
        AttachedConsumer {
            queue: self.queue.id,
            consumer: self.consumer.clone(),
            channel: self.channel.clone(),
            arguments: self.arguments.as_deref().cloned().unwrap_or_default(),
        }
    }

    /// Ends an attach. The consumer is now attached to `at`, unless that node has dropped its
    /// consumers in the meantime.
    fn finish_attach(&mut self, at: Option<NodeId>) {
        let void_at = self.invalidated_by.take();
        self.attached_to = at.filter(|_| at != void_at);
        self.is_attaching = false;
        self.was_attached |= at.is_some();
        if self.attached_to.is_some() {
            self.detached_since = None;
        }
    }

    /// Returns whether a delivery from `node` is accepted.
    ///
    /// A delivery that was in flight when the consumer moved was not reported as unacknowledged. It
    /// is ignored, because the current leader delivers it again in its original order.
    fn accepts_from(&self, node: NodeId) -> bool {
        self.is_attached_to(node) || !self.was_attached
    }

    /// Returns whether the consumer is attached to `node` and no other attach is in progress.
    pub(in crate::replication) fn is_attached_to(&self, node: NodeId) -> bool {
        self.attached_to == Some(node) && !self.is_attaching
    }

    /// Invalidates an existing or in-progress attachment to `node`.
    fn invalidate(&mut self, node: NodeId) {
        if self.attached_to == Some(node) {
            self.attached_to = None;
            self.detached_since.get_or_insert_with(Instant::now);
        }
        if self.is_attaching {
            self.invalidated_by = Some(node);
        }
    }
}

impl Attachments {
    /// Stores a consumer's arguments for listings.
    pub(crate) fn set_consumer_arguments(
        &self,
        queue: &Queue,
        consumer: ConsumerId,
        arguments: Table,
    ) {
        match self.get_mut(&consumer) {
            Some(mut attachment) => attachment.arguments = Some(Box::new(arguments)),
            None => queue.set_consumer_arguments(consumer, arguments),
        }
    }

    /// Returns this node's attached consumers of these queues by id, if `is_selected` accepts that.
    pub(crate) fn list(
        &self,
        queues: impl Iterator<Item = QueueId>,
        is_selected: impl Fn(u64) -> bool,
    ) -> BTreeMap<u64, AttachedConsumer> {
        queues
            .flat_map(|queue| self.of_queue(queue, ChannelId(0)..=ChannelId(u64::MAX)))
            .filter(|consumer| is_selected(consumer.0))
            .filter_map(|consumer| Some((consumer.0, self.get(&consumer)?.info())))
            .collect()
    }

    /// Returns each attached consumer of a channel with its queue.
    pub(crate) fn queues_of(&self, channel: &ChannelState) -> Vec<(ConsumerId, QueueId)> {
        let consumers = self.of_channel(channel).into_iter();
        consumers
            .filter_map(|consumer| Some((consumer, self.get(&consumer)?.queue.id)))
            .collect()
    }

    /// Returns whether this node has an attachment for the consumer, whichever node leads its
    /// queue.
    pub(crate) fn contains(&self, consumer: ConsumerId) -> bool {
        self.get(&consumer).is_some()
    }

    /// Removes a consumer that its queue has cancelled, and notifies the client.
    pub(in crate::replication) fn on_consumer_cancelled(&self, consumer: ConsumerId) {
        if let Some(attachment) = self.remove(consumer) {
            attachment
                .channel
                .consumer_cancelled(&attachment.consumer.tag);
        }
    }

    /// Like `on_consumer_cancelled`, unless the consumer has moved on from that node.
    pub(in crate::replication) fn on_cancelled_by(&self, node: NodeId, consumer: ConsumerId) {
        let at = self
            .get(&consumer)
            .and_then(|attachment| attachment.attached_to);
        if at.is_none_or(|at| at == node) {
            self.on_consumer_cancelled(consumer);
        }
    }

    /// Cancels this node's consumers of a deleted queue. The leader also cancels them, but only if
    /// it is alive and they are attached to it.
    pub(crate) fn cancel_all(&self, queue: QueueId) {
        self.set_active(queue, None);
        for consumer in self.of_queue(queue, ChannelId(0)..=ChannelId(u64::MAX)) {
            if self
                .get(&consumer)
                .is_some_and(|attachment| attachment.was_attached)
            {
                self.on_consumer_cancelled(consumer);
            }
        }
    }
}

impl LeaderClient {
    /// Adds a consumer to a queue, whichever node leads it.
    ///
    /// If the queue limits its consumers, this waits for the resync of a new leader, so that the
    /// consumer cannot take the place of an existing one. It has no attachment while it waits,
    /// because the resync in turn waits for all attachments.
    pub(crate) async fn attach(
        &self,

        queue: &Arc<Queue>,
        channel: &Arc<ChannelState>,
        consumer: Consumer,
        deferred: &mut Deferred,
    ) -> Result<(), CallError> {
        let end = Instant::now() + Duration::from_millis(REMOTE_CALL_MS_MAX);
        loop {
            let attached = self
                .try_attach(queue, channel, consumer.clone(), deferred)
                .await;
            let must_wait = matches!(
                attached,
                Err(CallError::Queue(QueueError::ConsumersUnknown))
            );
            if !must_wait || Instant::now() >= end {
                return attached;
            }
            sleep(RESYNC_RETRY_DELAY).await;
        }
    }

    async fn try_attach(
        &self,

        queue: &Arc<Queue>,
        channel: &Arc<ChannelState>,
        consumer: Consumer,
        deferred: &mut Deferred,
    ) -> Result<(), CallError> {
        let id = consumer.id;
        let attachment = Attachment {
            channel: channel.clone(),
            queue: queue.clone(),
            paused: consumer.paused,
            consumer: consumer.clone(),
            arguments: None,
            attached_to: None,
            is_attaching: true,
            invalidated_by: None,
            was_attached: false,
            detached_since: None,
        };
        // Register the attachment before its first delivery can arrive.
        self.attachments.insert(id, attachment);
        let attached = if self.local.context().is_remote(queue) {
            self.attach_remote(queue, channel, &consumer, Vec::new(), AttachKind::New)
                .await
        } else {
            Ok(None)
        };
        let attached = match attached {
            Ok(None) => queue
                .add_consumer(self.local.context(), channel, consumer, deferred)
                .map(|()| self.local.me())
                .map_err(CallError::Queue),
            Ok(Some(at)) => Ok(at),
            Err(error) => Err(error),
        };
        match attached {
            Ok(at) => {
                if let Some(mut attachment) = self.attachments.get_mut(&id) {
                    attachment.finish_attach(Some(at));
                }
                Ok(())
            }
            Err(error) => {
                self.attachments.remove(id);
                if let CallError::Refused(_) = error {
                    self.cancel_unanswered_attach(queue, id);
                }
                Err(error)
            }
        }
    }

    /// Attaches a consumer to the queue's leader and returns that node. Returns `None`, without
    /// attaching, if this node leads the queue.
    async fn attach_remote(
        &self,

        queue: &Queue,
        channel: &ChannelState,
        consumer: &Consumer,
        held: Vec<EntryId>,
        kind: AttachKind,
    ) -> Result<Option<NodeId>, CallError> {
        let attach = AttachRequest {
            channel_id: channel.id,
            channel_number: channel.number,
            consumer: consumer.into(),
            unacked: held.into_iter().map(|entry| entry.0).collect(),
        };
        let call = match kind {
            AttachKind::New => Call::AttachNew(attach, consumer.tag.to_string()),
            AttachKind::Existing => Call::AttachWithTag(attach, consumer.tag.to_string()),
        };
        let reply = self.leader_calls.call_leader(queue, call).await?;
        let leader = reply.map(|(node, _)| node);
        if let Some(leader) = leader {
            self.send_channel_client(leader, channel);
        }
        Ok(leader)
    }

    pub(in crate::replication) fn remove_attachment(&self, consumer: ConsumerId) {
        self.flush_receipts();
        match self
            .attachments
            .remove(consumer)
            .map(|attachment| (attachment.attached_to, attachment.queue))
        {
            // A conversion may have given the consumer another queue than its channel knows.
            Some((Some(at), current)) if at != self.local.me() => {
                self.send_cancel(at, &current, consumer)
            }
            Some((None, current)) => self.cancel_unanswered_attach(&current, consumer),
            Some((Some(_), _)) | None => {}
        }
    }

    /// Removes a consumer from the queue's leader, which may have served an attach that got no answer.
    fn cancel_unanswered_attach(&self, queue: &Queue, consumer: ConsumerId) {
        if let Leader::Remote(leader) = self.local.queue_leader(queue) {
            self.send_cancel(leader, queue, consumer);
        }
    }

    /// Pauses a consumer that is about to be cancelled, and waits for a round trip to its leader.
    /// Deliveries that the leader has already sent have left the queue and must arrive before the
    /// cancel.
    pub(crate) async fn drain_deliveries(&self, queue: &Queue, consumer: ConsumerId) {
        let mut sender = None;
        self.update_attachment(consumer, |_, remote_node| sender = remote_node);
        if let Some(at) = sender {
            self.pause_remote(queue, consumer, Pause::CHANNEL_FLOW);
            self.local.round_trip(at, queue).await;
        }
    }

    /// Tells a queue's leader whose channel this is. Call it after the request that makes the
    /// leader create its remote channel.
    pub(in crate::replication) fn send_channel_client(&self, to: NodeId, channel: &ChannelState) {
        let message = Wire::ChannelClient {
            channel_id: channel.id,
            channel_number: channel.number,
            client_name: channel.connection.client_name(),
        };
        self.local.send_to(to, &message);
    }

    fn send_cancel(&self, at: NodeId, queue: &Queue, consumer: ConsumerId) {
        let (queue, consumer) = (queue.id, consumer.0);
        self.local.send_to(at, &Wire::Cancel { queue, consumer });
    }

    pub(in crate::replication) fn pause_remote(
        &self,

        queue: &Queue,
        consumer: ConsumerId,
        why: Pause,
    ) {
        self.update_attachment(consumer, |attachment, remote_node| {
            attachment.paused |= why;
            if let Some(at) = remote_node {
                self.send_pause(at, (queue.id, consumer), why);
            }
        });
    }

    /// Pauses a connection's consumers on queues that other nodes lead, because its outbox is full.
    /// Returns those that were not yet paused for that reason.
    pub(in crate::replication) fn pause_remote_consumers(
        &self,

        connection: ConnectionId,
    ) -> Vec<(Arc<Queue>, ConsumerId)> {
        let attachments = &self.attachments;
        let consumers = attachments.of_connection(connection).into_iter();
        let mut paused: Vec<(Arc<Queue>, ConsumerId)> = consumers
            .filter_map(|consumer| attachments.get(&consumer))
            .filter(|attachment| !attachment.paused.contains(Pause::WINDOW))
            .map(|attachment| (attachment.queue.clone(), *attachment.key()))
            .collect();
        paused.retain(|(queue, _)| self.local.context().is_remote(queue));
        for (queue, consumer) in &paused {
            self.pause_remote(queue, *consumer, Pause::WINDOW);
        }
        paused
    }

    pub(in crate::replication) fn resume_remote(
        &self,

        queue: &Queue,
        consumer: ConsumerId,
        why: Pause,
    ) {
        self.update_attachment(consumer, |attachment, remote_node| {
            attachment.paused = attachment.paused.without(why);
            if let Some(at) = remote_node {
                self.send_resume(at, (queue.id, consumer), why);
            }
        });
    }

    fn send_pause(&self, at: NodeId, (queue, consumer): (QueueId, ConsumerId), why: Pause) {
        let (consumer, why) = (consumer.0, why.bits());
        self.local.send_to(
            at,
            &Wire::Pause {
                queue,
                consumer,
                why,
            },
        );
    }

    fn send_resume(&self, at: NodeId, (queue, consumer): (QueueId, ConsumerId), why: Pause) {
        let (consumer, why) = (consumer.0, why.bits());
        self.local.send_to(
            at,
            &Wire::Resume {
                queue,
                consumer,
                why,
            },
        );
    }

    /// Calls `change` with the attachment and, if it is attached to another node, that node.
    /// `change` must send its message under this lock, so that a pause and a resume cannot overtake
    /// each other.
    fn update_attachment(
        &self,

        consumer: ConsumerId,
        change: impl FnOnce(&mut Attachment, Option<NodeId>),
    ) {
        if let Some(mut attachment) = self.attachments.get_mut(&consumer) {
            let remote_node = attachment.attached_to.filter(|at| *at != self.local.me());
            change(&mut attachment, remote_node);
        }
    }

    /// Records that a consumer on a locally led queue was paused or resumed, so that the state
    /// survives a leader change.
    pub(in crate::replication) fn record_pause(
        &self,

        consumer: ConsumerId,
        why: Pause,
        paused: bool,
    ) {
        self.update_attachment(consumer, |attachment, _| {
            if paused {
                attachment.paused |= why
            } else {
                attachment.paused = attachment.paused.without(why)
            }
        });
    }

    pub(in crate::replication) fn detach_remote(
        &self,

        queue: &Queue,
        channel: ChannelId,
        cause: Requeue,
    ) {
        let leaders = match self.local.queue_leader(queue) {
            Leader::Remote(node) => vec![node],
            // There may be a leader that this node does not know of, so notify all nodes.
            Leader::Unknown | Leader::Local => self.local.other_nodes(),
        };
        for node in leaders {
            self.local.send_to(
                node,
                &Wire::Detach {
                    queue: queue.id,
                    channel_id: channel,
                    cause: WireCause::of(cause, || self.local.links.runs_previous_release(node)),
                },
            );
        }
    }

    /// Pauses remote consumers after a delivery from another node has filled the outbox to `bytes`.
    pub(in crate::replication) fn pause_for_full_outbox(
        &self,

        session: &ConnectionState,
        (queue, consumer): (Arc<Queue>, ConsumerId),
        bytes: usize,
    ) {
        self.pause_remote(&queue, consumer, Pause::WINDOW);
        session.wait_for_outbox(queue.id, consumer);
        if bytes > PAUSE_ALL_BYTES {
            for (queue, consumer) in self.pause_remote_consumers(session.id) {
                session.wait_for_outbox(queue.id, consumer);
            }
        }
        // The outbox may have drained in the meantime.
        self.local.engine.resume_waiting(session);
    }
}
