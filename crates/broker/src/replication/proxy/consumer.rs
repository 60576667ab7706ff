//! This node's consumers on queues that another node leads or may come to lead.
//!
//! A consumer is *attached* to the leader of its queue, and its [`Attachment`] records which node
//! that is. When the leader changes or the link to it breaks, the consumer is attached again
//! together with its unacknowledged deliveries, so that its acks stay valid (`reattach`).

mod reattach;

use std::collections::BTreeMap;
use std::sync::Arc;

use amqp::Table;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::{Consumer, ConsumerId, EntryId, HolderId, Pause, ReturnCause};
use cluster::NodeId;
use tokio::time::Instant;

use crate::client::channel_state::Holder;
use crate::client::connection_state::SessionShared;
use crate::client::outbox::{OUTBOX_MARK, Outgoing};
use crate::client::trace::TraceCopy;
use crate::engine::firehose;
use crate::queue::{After, Queue};
use crate::replication::Replication;
use crate::replication::protocol::{Attach, Call, Wire, WireCause, WireMessage};
use crate::replication::rpc::{CallError, Place};
use crate::stats::traffic::QueueTraffic;

/// When a connection's outbox holds this many bytes, all of its remote consumers are paused at
/// once, instead of each after its own next deliveries.
const FLOODED_BYTES: usize = 8 * OUTBOX_MARK;

/// A consumer of this node on a queue that another node may lead.
pub(crate) struct Attachment {
    pub(crate) holder: Arc<Holder>,
    pub(crate) queue: Arc<Queue>,
    consumer: Consumer,
    /// The arguments of `basic.consume`, for consumer listings.
    arguments: Option<Box<Table>>,
    /// The reasons for which the consumer is currently paused.
    paused: Pause,
    /// The node that the consumer is attached to, if any.
    at: Option<NodeId>,
    /// Whether an attach is in progress.
    moving: bool,
    /// A node that dropped its consumers while the attach was in progress. An attach that ends at
    /// that node is void.
    void_at: Option<NodeId>,
    /// Whether the consumer has ever been attached.
    has_arrived: bool,
    /// Since when the consumer has not been attached to any node.
    adrift_since: Option<Instant>,
}

/// A consumer of this node, as shown in listings.
pub(crate) struct AttachedConsumer {
    pub(crate) queue: QueueId,
    pub(crate) consumer: Consumer,
    pub(crate) holder: Arc<Holder>,
    pub(crate) arguments: Table,
}

impl Attachment {
    fn info(&self) -> AttachedConsumer {
        AttachedConsumer {
            queue: self.queue.id,
            consumer: self.consumer.clone(),
            holder: self.holder.clone(),
            arguments: self.arguments.as_deref().cloned().unwrap_or_default(),
        }
    }

    /// Ends an attach. The consumer is now attached to `at`, unless that node has dropped its
    /// consumers in the meantime.
    fn arrive(&mut self, at: Option<NodeId>) {
        let void_at = self.void_at.take();
        self.at = at.filter(|_| at != void_at);
        self.moving = false;
        self.has_arrived |= at.is_some();
        if self.at.is_some() {
            self.adrift_since = None;
        }
    }

    /// Returns whether a delivery from `node` is accepted.
    ///
    /// A delivery that was in flight when the consumer moved was not reported as unacknowledged. It
    /// is ignored, because the current leader delivers it again in its original order. A no-ack
    /// delivery is always accepted, because it was settled when it was sent and arrives only once.
    fn takes_from(&self, node: NodeId) -> bool {
        self.consumer.no_ack || self.is_at(node) || !self.has_arrived
    }

    /// Returns whether the consumer is attached to `node` and no other attach is in progress.
    pub(in crate::replication) fn is_at(&self, node: NodeId) -> bool {
        self.at == Some(node) && !self.moving
    }

    /// Invalidates an existing or in-progress attachment to `node`.
    fn unsettle(&mut self, node: NodeId) {
        if self.at == Some(node) {
            self.at = None;
            self.adrift_since.get_or_insert_with(Instant::now);
        }
        if self.moving {
            self.void_at = Some(node);
        }
    }
}

impl Replication {
    /// Adds a consumer to a queue, whichever node leads it.
    pub(crate) async fn attach(
        &self,
        queue: &Arc<Queue>,
        holder: &Arc<Holder>,
        consumer: Consumer,
        after: &mut After,
    ) -> Result<(), CallError> {
        let id = consumer.id;
        let attachment = Attachment {
            holder: holder.clone(),
            queue: queue.clone(),
            paused: consumer.paused,
            consumer: consumer.clone(),
            arguments: None,
            at: None,
            moving: true,
            void_at: None,
            has_arrived: false,
            adrift_since: None,
        };
        // Register the attachment before its first delivery can arrive.
        self.attachments.insert(id, attachment);
        let attached = match self.is_away(queue) {
            true => self.attach_away(queue, holder, &consumer, Vec::new()).await,
            false => Ok(None),
        };
        let attached = match attached {
            Ok(None) => queue
                .add_consumer(self, holder, consumer, after)
                .map(|()| self.me())
                .map_err(CallError::Fault),
            Ok(Some(at)) => Ok(at),
            Err(error) => Err(error),
        };
        match attached {
            Ok(at) => {
                if let Some(mut attachment) = self.attachments.get_mut(&id) {
                    attachment.arrive(Some(at));
                }
                Ok(())
            }
            Err(error) => {
                self.attachments.remove(id);
                Err(error)
            }
        }
    }

    /// Stores a consumer's arguments for listings.
    pub(crate) fn note_arguments(&self, queue: &Queue, consumer: ConsumerId, arguments: Table) {
        match self.attachments.get_mut(&consumer) {
            Some(mut attachment) => attachment.arguments = Some(Box::new(arguments)),
            None => queue.note_arguments(consumer, arguments),
        }
    }

    /// Returns this node's attached consumers by id.
    pub(crate) fn attached(&self) -> BTreeMap<u64, AttachedConsumer> {
        let attachments = self.attachments.iter();
        attachments.map(|own| (own.key().0, own.info())).collect()
    }

    /// Attaches a consumer to the queue's leader and returns that node. Returns `None`, without
    /// attaching, if this node leads the queue.
    async fn attach_away(
        &self,
        queue: &Queue,
        holder: &Holder,
        consumer: &Consumer,
        held: Vec<EntryId>,
    ) -> Result<Option<NodeId>, CallError> {
        let attach = Attach {
            holder: holder.id.0,
            channel: holder.number,
            consumer: consumer.into(),
            held: held.into_iter().map(|entry| entry.0).collect(),
        };
        let call = Call::AttachAs(attach, consumer.tag.to_string());
        let answered = self.ask_place(queue, call).await?;
        Ok(answered.map(|(node, _)| node))
    }

    /// Returns whether this node has an attachment for the consumer, whichever node leads its
    /// queue.
    pub(crate) fn has_attachment(&self, consumer: ConsumerId) -> bool {
        self.attachments.get(&consumer).is_some()
    }

    pub(crate) fn remove_attachment(&self, queue: &Queue, consumer: ConsumerId) {
        let attachment = self.attachments.remove(consumer);
        let at = attachment.and_then(|attachment| attachment.at);
        if let Some(at) = at.filter(|at| *at != self.me()) {
            self.say_cancel(at, queue, consumer);
        }
    }

    /// Pauses a consumer that is about to be cancelled, and waits for a round trip to its leader.
    /// Deliveries that the leader has already sent have left the queue and must arrive before the
    /// cancel.
    pub(crate) async fn await_deliveries(&self, queue: &Queue, consumer: ConsumerId) {
        let mut sender = None;
        self.change_attachment(consumer, |_, away| sender = away);
        if let Some(at) = sender {
            self.pause_away(queue, consumer, Pause::CHANNEL_FLOW);
            self.ask(at, queue.id, Call::Counts).await;
        }
    }

    fn say_cancel(&self, at: NodeId, queue: &Queue, consumer: ConsumerId) {
        let (queue, consumer) = (queue.id.0, consumer.0);
        self.say(at, &Wire::Cancel { queue, consumer });
    }

    pub(crate) fn pause_away(&self, queue: &Queue, consumer: ConsumerId, why: Pause) {
        self.change_attachment(consumer, |attachment, away| {
            attachment.paused |= why;
            if let Some(at) = away {
                self.say_pause(at, (queue.id, consumer), why);
            }
        });
    }

    /// Pauses a connection's consumers on queues that other nodes lead, because its outbox is full.
    /// Returns those that were not yet paused for that reason.
    pub(crate) fn silence_away(&self, connection: ConnectionId) -> Vec<(Arc<Queue>, ConsumerId)> {
        let attachments = &self.attachments;
        let consumers = attachments.of_connection(connection).into_iter();
        let mut silenced: Vec<(Arc<Queue>, ConsumerId)> = consumers
            .filter_map(|consumer| attachments.get(&consumer))
            .filter(|own| !own.paused.contains(Pause::WINDOW))
            .map(|own| (own.queue.clone(), *own.key()))
            .collect();
        silenced.retain(|(queue, _)| self.is_away(queue));
        for (queue, consumer) in &silenced {
            self.pause_away(queue, *consumer, Pause::WINDOW);
        }
        silenced
    }

    pub(crate) fn resume_away(&self, queue: &Queue, consumer: ConsumerId, why: Pause) {
        self.change_attachment(consumer, |attachment, away| {
            attachment.paused = attachment.paused.without(why);
            if let Some(at) = away {
                self.say_resume(at, (queue.id, consumer), why);
            }
        });
    }

    fn say_pause(&self, at: NodeId, (queue, consumer): (QueueId, ConsumerId), why: Pause) {
        let (queue, consumer, why) = (queue.0, consumer.0, why.bits());
        self.say(
            at,
            &Wire::Pause {
                queue,
                consumer,
                why,
            },
        );
    }

    fn say_resume(&self, at: NodeId, (queue, consumer): (QueueId, ConsumerId), why: Pause) {
        let (queue, consumer, why) = (queue.0, consumer.0, why.bits());
        self.say(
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
    fn change_attachment(
        &self,
        consumer: ConsumerId,
        change: impl FnOnce(&mut Attachment, Option<NodeId>),
    ) {
        if let Some(mut attachment) = self.attachments.get_mut(&consumer) {
            let away = attachment.at.filter(|at| *at != self.me());
            change(&mut attachment, away);
        }
    }

    /// Records that a consumer on a locally led queue was paused or resumed, so that the state
    /// survives a leader change.
    pub(crate) fn note_pause(&self, consumer: ConsumerId, why: Pause, paused: bool) {
        self.change_attachment(consumer, |attachment, _| match paused {
            true => attachment.paused |= why,
            false => attachment.paused = attachment.paused.without(why),
        });
    }

    pub(crate) fn detach_away(&self, queue: &Queue, holder: HolderId, cause: ReturnCause) {
        let leaders = match self.place(queue) {
            Place::At(node) => vec![node],
            // There may be a leader that this node does not know of, so notify all nodes.
            Place::Nowhere | Place::Here => self.other_nodes(),
        };
        for node in leaders {
            self.say(
                node,
                &Wire::Detach {
                    queue: queue.id.0,
                    holder: holder.0,
                    cause: WireCause::of(cause),
                },
            );
        }
    }

    /// Removes a closing channel's attachments to a queue. Its unsent settlements are replayed to
    /// the leader, so that those messages are not requeued with the channel's other deliveries.
    pub(crate) fn forget_channel(&self, queue: &Queue, holder: HolderId) {
        for consumer in self.attachments.at_queue(queue.id, holder..=holder) {
            self.attachments.remove(consumer);
        }
        if self.unsent.of(queue.id, holder).is_empty() {
            return;
        }
        self.unsent
            .forget(|settle| settle.queue == queue.id && settle.holder == holder);
        if let Some(group) = queue.lane.group()
            && let Some(leader) = self.leader_of(group)
        {
            self.tell_settled_before(group, leader);
        }
    }

    /// Handles a delivery from another node for a consumer of this node.
    pub(in crate::replication) fn delivered(
        &self,
        from: NodeId,
        (consumer, entry): (ConsumerId, EntryId),
        redelivered: bool,
        message: &WireMessage,
    ) {
        let Some((holder, queue, tag, no_ack)) = self.attachments.get(&consumer).map(|own| {
            (
                own.holder.clone(),
                own.queue.clone(),
                own.consumer.tag.clone(),
                own.consumer.no_ack,
            )
        }) else {
            return;
        };
        let mut deliveries = holder.deliveries.lock();
        // Check under the deliveries lock, which a reattach also takes to collect the consumer's
        // unacknowledged deliveries.
        let own = self.attachments.get(&consumer);
        let is_paused = own
            .as_ref()
            .is_some_and(|own| own.paused.contains(Pause::WINDOW));
        let counts = own.is_some_and(|own| own.takes_from(from));
        if !counts || !deliveries.open {
            return;
        }
        deliveries.touch(queue.id, |id| self.has_queue(id));
        let mut traffic = QueueTraffic::default();
        traffic.delivered(no_ack, redelivered);
        deliveries.taken.add(queue.id, traffic);
        let delivery_tag = match no_ack {
            true => deliveries.unacked.pass().0,
            false => deliveries.unacked.push(queue.id, entry, Some(consumer)).0,
        };
        deliveries.tell();
        let deliver = Outgoing::Deliver {
            consumer_tag: tag.as_str(),
            delivery_tag,
            redelivered,
            message: message.view(),
        };
        if no_ack {
            self.taken_for_good(&queue, &[entry], Some(from));
        }
        let outbox = &holder.session.options.outbox;
        let waiting = outbox.push(holder.number, &[deliver]);
        drop(deliveries);
        if self.firehose.runs_in(&queue.vhost) {
            let name = queue.name.as_str();
            let copy =
                TraceCopy::delivered(&self.firehose, &holder, &message.view(), name, redelivered);
            firehose::publish(self, &queue.vhost, copy);
        }
        if !no_ack {
            self.took_from_away(&queue, &holder, consumer);
        }
        if waiting > OUTBOX_MARK && !is_paused {
            self.lacks_room(&holder.session, (queue, consumer), waiting);
        }
    }

    /// Pauses remote consumers after a delivery from another node has filled the outbox to `bytes`.
    fn lacks_room(
        &self,
        session: &SessionShared,
        (queue, consumer): (Arc<Queue>, ConsumerId),
        bytes: usize,
    ) {
        self.pause_away(&queue, consumer, Pause::WINDOW);
        session.wait_for_room(queue.id, consumer);
        if bytes > FLOODED_BYTES {
            for (queue, consumer) in self.silence_away(session.id) {
                session.wait_for_room(queue.id, consumer);
            }
        }
        // The outbox may have drained in the meantime.
        self.resume_waiting(session);
    }

    /// Removes a consumer that its queue has cancelled, and notifies the client.
    pub(in crate::replication) fn cancelled(&self, consumer: ConsumerId) {
        if let Some(own) = self.attachments.remove(consumer) {
            own.holder.consumer_cancelled(&own.consumer.tag);
        }
    }

    /// Cancels this node's consumers of a deleted queue. The leader also cancels them, but only if
    /// it is alive and they are attached to it.
    pub(crate) fn cancel_attached(&self, queue: QueueId) {
        let attachments = &self.attachments;
        for consumer in attachments.at_queue(queue, HolderId(0)..=HolderId(u64::MAX)) {
            if attachments
                .get(&consumer)
                .is_some_and(|own| own.has_arrived)
            {
                self.cancelled(consumer);
            }
        }
    }
}
