//! Consumers: `basic.qos`, `basic.consume` and `basic.cancel`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use amqp::Table;
use broker_core::arguments::ConsumerArguments;
use broker_core::object_memory::{ObjectKind, sizes};
use broker_core::permission::Operation;
use broker_core::queue::{Consumer, ConsumerId, Pause, QueueError};
use broker_core::settings::QueueKind;
use broker_core::unknown_arguments::UnknownArgument;
use broker_core::{ConsumerTag, QueueName, Refusal};

use super::Channel;
use crate::base::generated_name;
use crate::engine::direct_reply::ReplyName;
use crate::queue::{Deferred, Queue, QueueDriver};
use crate::replication::rpc::{CallError, no_leader_refusal};
use crate::resources::client_objects::ObjectCharge;

/// The arguments of `basic.consume`.
#[derive(Clone, Debug)]
pub struct Consume {
    /// The queue. Empty means the last one declared on the channel.
    pub queue: QueueName,
    /// The consumer tag. If it is empty, the broker generates one.
    pub consumer_tag: ConsumerTag,
    /// Whether deliveries count as acknowledged when they are sent.
    pub no_ack: bool,
    /// Whether this must be the queue's only consumer.
    pub exclusive: bool,
    /// Optional arguments, such as `x-priority`.
    pub arguments: Table,
}

impl Channel {
    /// Handles `basic.qos` without `global`. The limit applies to consumers that start later.
    ///
    /// # Errors
    /// `prefetch_size` is not 0, which is not implemented.
    pub fn qos(&mut self, prefetch_size: u32, prefetch_count: u16) -> Result<(), Refusal> {
        self.prefetch.set(prefetch_size, prefetch_count)?;
        self.state
            .facts
            .prefetch
            .store(prefetch_count, Ordering::Relaxed);
        Ok(())
    }

    /// Handles `basic.qos` with `global`. The limit applies to each of the channel's consumers,
    /// both the existing ones and those that start later.
    ///
    /// # Errors
    /// Those of [`Channel::qos`].
    // rabbitmq: a global limit is applied per consumer, but only to those that start later.
    pub async fn qos_global(
        &mut self,
        prefetch_size: u32,
        prefetch_count: u16,
    ) -> Result<(), Refusal> {
        self.qos(prefetch_size, prefetch_count)?;
        let mut leaders = BTreeMap::new();
        for (queue, consumer, _) in self.consumers.values() {
            if let Some(leader) = self.node.set_prefetch(queue, *consumer, prefetch_count) {
                let converted = self.node.engine.replacement_of(queue.id);
                leaders.insert(leader, converted.map_or(queue.id, |converted| converted.id));
            }
        }
        self.end_turn();
        if let Some(replication) = &self.node.replication {
            for (leader, queue) in leaders {
                replication
                    .leader_client
                    .await_prefetch(leader, queue)
                    .await;
            }
        }
        Ok(())
    }

    /// Handles `basic.consume`. The consumer gets no deliveries until [`Channel::start_consumer`],
    /// so that `consume-ok` can precede them. That reply is due with the first delivery, or after
    /// [`Channel::await_consumer_start`].
    ///
    /// # Errors
    /// Access is refused, the queue is missing, locked, in exclusive use or at its consumer limit,
    /// the tag is in use, an argument is invalid, or the object memory limit is reached.
    pub async fn consume(&mut self, consume: Consume) -> Result<ConsumerTag, Refusal> {
        self.flush_and_wait().await;
        let queue = self.resolve_queue_name(consume.queue)?;
        let tag = if consume.consumer_tag.as_str().is_empty() {
            generated_name::consumer_tag()
        } else {
            consume.consumer_tag
        };
        if self
            .consumers
            .get(&tag)
            .is_some_and(|(queue, id, _)| self.node.has_consumer(queue, *id))
        {
            return Err(Refusal::ConsumerTagInUse {
                tag: tag.as_str().into(),
            });
        }
        if ReplyName::of(queue.as_str()) == Some(ReplyName::Queue) {
            return self.consume_replies(tag, consume.no_ack);
        }
        self.access
            .authorize(
                &self.node,
                &Operation::QueueRead {
                    queue: queue.as_str(),
                },
            )
            .await?;
        if self.is_active_reply_name(&queue) {
            let vhost = self.vhost();
            return Err(Refusal::VolatileQueueConsume { queue, vhost });
        }
        self.node.check_consumer_limit(&self.state.connection)?;
        let record = self.accessible_queue(&queue)?;
        let needs_task = record.kind == QueueKind::Stream || self.node.replication.is_some();
        let bytes = sizes::consumer(tag.as_str(), &consume.arguments, needs_task);
        let charge = self.charge_consumer(bytes)?;
        let prefetch = self.prefetch.count(record.settings.default_prefetch);
        if record.kind == QueueKind::Stream {
            let stream = self.live_queue(&record)?;
            self.depend_on(&stream);
            self.consume_stream(
                stream,
                &tag,
                (consume.no_ack, prefetch),
                consume.arguments.clone(),
                charge,
            )
            .await?;
            self.publish_consumer_created(
                &tag,
                &queue,
                (consume.no_ack, prefetch),
                consume.exclusive,
                &consume.arguments,
            );
            return self.recheck_consumer(tag);
        }
        let arguments =
            ConsumerArguments::parse(&consume.arguments, record.kind, &record.name, &record.vhost)?;
        if let Some(name) = arguments.ignored {
            let ignored = UnknownArgument::because(name, "it must be an integer of at least 0");
            self.node.engine.log_ignored_arguments(&record, &[ignored]);
        }
        let queue = self.live_queue(&record)?;
        let converted = self.node.await_replacement(&queue).await;
        let queue = converted.unwrap_or(queue);
        self.depend_on(&queue);
        self.await_log(&queue, prefetch).await?;
        let id = ConsumerId(self.node.engine.next_id());
        let mut paused = Pause::WINDOW;
        if !self.flowing {
            paused |= Pause::CHANNEL_FLOW;
        }
        if let Some(timeout_ms) = arguments.timeout_ms {
            self.state.facts.record_own_timeout(timeout_ms);
        }
        let consumer = Consumer {
            id,
            channel: self.state.id,
            tag: tag.clone(),
            prefetch,
            priority: arguments.priority,
            exclusive: consume.exclusive,
            no_ack: consume.no_ack,
            timeout_ms: arguments.timeout_ms.or_else(|| {
                // A timeout disconnects a link, which could delete such a queue with its messages.
                let is_temporary =
                    queue.auto_delete || queue.is_exclusive || record.settings.expires_ms.is_some();
                let connection = &self.state.connection;
                let is_exempt = connection.back_pressure.is_exempt()
                    || connection.claims_to_be_link && is_temporary;
                is_exempt.then_some(broker_core::settings::TIME_MS_MAX)
            }),
            cancel_notify: self.state.connection.cancel_notify,
            paused,
        };
        self.state
            .deliveries
            .lock()
            .record_queue(queue.id, |id| self.node.context().has_queue(id));
        self.state.connection.flow.set_consumes();
        let mut deferred = Deferred::default();
        self.node
            .attach(&queue, &self.state, consumer, &mut deferred)
            .await
            .map_err(|error| call_refusal(error, &queue))?;
        self.node.engine.run_deferred(&queue, deferred);
        self.publish_consumer_created(
            &tag,
            &queue.name,
            (consume.no_ack, prefetch),
            consume.exclusive,
            &consume.arguments,
        );
        if !consume.arguments.is_empty() {
            self.node
                .set_consumer_arguments(&queue, id, consume.arguments);
        }
        self.consumers.insert(tag.clone(), (queue, id, charge));
        self.set_consuming(true);
        self.recheck_consumer(tag)
    }

    /// Refuses a consumer whose permission was withdrawn before the broker could know of it. It is still
    /// paused, and ends with the channel.
    fn recheck_consumer(&self, tag: ConsumerTag) -> Result<ConsumerTag, Refusal> {
        if let Some((queue, ..)) = self.consumers.get(&tag) {
            let queue = queue.name.as_str();
            self.access
                .check(&self.node, &Operation::QueueRead { queue })?;
        }
        Ok(tag)
    }

    /// Charges a new consumer to the vhost. Cancelled consumers are removed before the table grows,
    /// and before a refusal.
    fn charge_consumer(&mut self, bytes: u64) -> Result<ObjectCharge, Refusal> {
        let charge = |channel: &Self| {
            let connection = &channel.state.connection;
            channel
                .node
                .charge_object(connection, ObjectKind::Consumer, bytes)
        };
        if self.consumers.len() < self.consumers.capacity()
            && let Ok(charged) = charge(self)
        {
            return Ok(charged);
        }
        self.remove_cancelled_consumers();
        let charged = charge(self)?;
        // As many consumers can be added before the next pass as this one has kept.
        self.consumers.reserve(self.consumers.len());
        Ok(charged)
    }

    /// Removes the consumers that the broker has cancelled, for which clients send no `basic.cancel`.
    fn remove_cancelled_consumers(&mut self) {
        let mut consumers = std::mem::take(&mut self.consumers);
        consumers.retain(|tag, (queue, id, _)| {
            let exists = self.node.has_consumer(queue, *id);
            if !exists {
                self.publish_consumer_deleted(tag.as_str(), &queue.name);
                self.node.engine.remove_quota_waiter(&self.state, *id);
            }
            exists
        });
        self.consumers = consumers;
    }

    /// Notes that the client takes messages from this queue. Only a durable classic queue of this node
    /// can serve it without the cluster.
    pub(super) fn depend_on(&self, queue: &Queue) {
        if !matches!(queue.driver, QueueDriver::Logged(_)) {
            self.state.connection.depend_on_cluster();
        }
    }

    /// Waits until the log has what must precede the queue's next deliveries. For example, a durable
    /// queue that has been idle must log a delivery intent. The client will take
    /// up to `prefetch` messages, where 0 means no limit.
    pub(super) async fn await_log(
        &mut self,
        queue: &Arc<Queue>,
        prefetch: u16,
    ) -> Result<(), Refusal> {
        let awaited = self.node.engine.with_queue(queue, |deferred| {
            queue.prepare_deliveries(self.node.context(), prefetch, deferred)
        });
        if let Some(group) = awaited {
            if self.node.context().is_fenced(queue.driver) {
                self.node.check_in_service()?;
            }
            self.node.context().groups.channel_barrier(
                group,
                &self.node.context().write_backlog,
                &self.state,
            );
            self.flush_and_wait().await;
        }
        // On a slow disk, the wait can outlast the drain. No intent would be logged then.
        if self.node.context().is_stopping.load(Ordering::Acquire) {
            return Err(Refusal::Shutdown);
        }
        Ok(())
    }

    /// Starts the channel's direct reply consumer.
    // rabbitmq docs: direct reply-to
    fn consume_replies(&mut self, tag: ConsumerTag, no_ack: bool) -> Result<ConsumerTag, Refusal> {
        if !no_ack {
            return Err(Refusal::ReplyConsumerAcknowledges);
        }
        if self.reply_consumer.is_some() {
            return Err(Refusal::ReplyConsumerExists);
        }
        self.state.connection.depend_on_cluster();
        let node = self.node.engine.node_id();
        let name = self
            .node
            .engine
            .direct_replies
            .register(node, &self.state, &tag);
        self.reply_consumer = Some((tag.clone(), name));
        Ok(tag)
    }

    /// Cancels the direct reply consumer, if any. Later replies are dropped.
    pub(super) fn stop_replies(&mut self) {
        if let Some((_, name)) = self.reply_consumer.take() {
            self.node.engine.direct_replies.unregister(&name);
        }
    }

    /// Starts deliveries to a consumer that [`Channel::consume`] has created.
    pub fn start_consumer(&mut self, tag: &ConsumerTag) {
        if let Some((queue, consumer, _)) = self.consumers.get(tag) {
            let session = &self.state.connection;
            session.wait_for_outbox(queue.id, *consumer);
            self.node.engine.resume_waiting(session);
        }
    }

    /// Waits until the queue's leader has applied [`Channel::start_consumer`], unless it does not answer.
    pub async fn await_consumer_start(&mut self, tag: &ConsumerTag) {
        if let Some((queue, ..)) = self.consumers.get(tag) {
            self.node.await_leaders(std::slice::from_ref(queue)).await;
        }
    }

    /// Handles `basic.cancel`. The consumer's unacked deliveries stay with the channel. An unknown
    /// tag is not an error.
    pub async fn cancel(&mut self, tag: &str) {
        self.flush_and_wait().await;
        if self
            .reply_consumer
            .as_ref()
            .is_some_and(|(replies, _)| replies.as_str() == tag)
        {
            return self.stop_replies();
        }
        let Some((queue, consumer, _charge)) = self.consumers.remove(tag) else {
            return;
        };
        let converted = self.node.await_replacement(&queue).await;
        let queue = converted.unwrap_or(queue);
        self.publish_consumer_deleted(tag, &queue.name);
        self.set_consuming(!self.consumers.is_empty());
        self.node.await_deliveries(&queue, consumer).await;
        self.node.engine.remove_quota_waiter(&self.state, consumer);
        let mut deferred = Deferred::default();
        self.node
            .engine
            .remove_consumer(&queue, consumer, &mut deferred);
        if let Some(deletion) = self.node.engine.run_deferred(&queue, deferred) {
            let _ = deletion.await;
        }
        self.node.await_leaders(std::slice::from_ref(&queue)).await;
        if self.has_named_offsets {
            self.node.commit_named_offsets(&[queue]).await;
        }
    }

    /// Cancels the consumers of queues that the user may no longer read, and notifies the client. It has
    /// chosen its new permissions itself, so its connection stays open.
    // rabbitmq: update-secret
    pub async fn cancel_unauthorized_consumers(&mut self) {
        let mut lost: Vec<ConsumerTag> = Vec::new();
        for (tag, (queue, ..)) in &self.consumers {
            let queue = queue.name.as_str();
            let read = Operation::QueueRead { queue };
            if self.access.authorize(&self.node, &read).await.is_err() {
                lost.push(tag.clone());
            }
        }
        for tag in lost {
            self.cancel(tag.as_str()).await;
            self.state.consumer_cancelled(&tag);
        }
    }
}

pub(super) fn call_refusal(error: CallError, queue: &Arc<Queue>) -> Refusal {
    match error {
        CallError::Queue(queue_error) => queue_refusal(queue_error, queue),
        CallError::Refused(refusal) => refusal,
    }
}

/// Converts a queue's error to a refusal, adding the queue and vhost names that the state machine
/// does not know.
pub(super) fn queue_refusal(error: QueueError, queue: &Arc<Queue>) -> Refusal {
    let (name, vhost) = (queue.name.clone(), queue.vhost.clone());
    match error {
        QueueError::ExclusiveUse => Refusal::ExclusiveUse { queue: name, vhost },
        QueueError::SingleActiveConsumerGet => {
            Refusal::SingleActiveConsumerGet { queue: name, vhost }
        }
        QueueError::TooManyConsumers => Refusal::TableFull {
            what: "per-queue consumer".into(),
            limit: broker_core::queue::CONSUMERS_PER_QUEUE_MAX as u64,
        },
        QueueError::ConsumerLimit(limit) => Refusal::QueueConsumerLimit {
            queue: name,
            vhost,
            limit,
        },
        QueueError::ConsumersUnknown => no_leader_refusal(queue),
        QueueError::BeingDeleted => Refusal::QueueNotFound { queue: name, vhost },
        QueueError::ConsumerExists => Refusal::Broken {
            what: "duplicate consumer id; this is a bug, please report it".into(),
        },
    }
}
