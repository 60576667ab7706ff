//! Consumers of this node at queues that another node decides in, and their settles.
//!
//! A consumer is *attached* to whoever leads its queue. When the leader changes, or the link to it
//! breaks, the consumer is attached again with what it has in hand, so that its acks stay valid.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use amqp::Table;
use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::{Consumer, ConsumerId, EntryId, HolderId, Pause, ReturnCause, Settlement};
use cluster::{NodeId, Skill};
use parking_lot::Mutex;
use storage::StreamId;
use tokio::time::Instant;

use crate::admin::consumer::ConsumerInfo;
use crate::client::channel_state::Holder;
use crate::client::outbox::{OUTBOX_MARK, Outgoing};
use crate::engine::Node;
use crate::engine::firehose::{self, TraceCopy};
use crate::queue::{After, Lane, Queue};
use crate::replication::Replication;
use crate::replication::protocol::{Attach, Call, Wire, WireCause, WireMessage, WireSettlement};
use crate::replication::rpc::{CallError, Place};
use crate::session::SessionShared;
use crate::stats::traffic::QueueTraffic;

/// With so much in its outbox, all consumers of a connection are stopped before each has sent its own slice.
const FLOODED_BYTES: usize = 8 * OUTBOX_MARK;

/// How long a consumer waits for the one node that has its queue, before it is cancelled. A cut link is gone round
/// within this time.
const ADRIFT_MAX: Duration = Duration::from_secs(8);

/// A consumer of this node at a queue that may be led elsewhere.
pub(crate) struct Attachment {
    pub(crate) holder: Arc<Holder>,
    pub(crate) queue: Arc<Queue>,
    consumer: Consumer,
    /// As it was started, for listings.
    arguments: Option<Box<Table>>,
    /// Reasons for its silence at the moment.
    paused: Pause,
    /// Who has it, if anybody.
    at: Option<NodeId>,
    /// Its attachment is under way.
    moving: bool,
    /// Who let go of what was attached there, while this attachment was under way.
    void_at: Option<NodeId>,
    /// Whether anybody ever had it.
    has_arrived: bool,
    /// Since when nobody has it.
    adrift_since: Option<Instant>,
}

impl Attachment {
    fn info(&self) -> ConsumerInfo {
        let arguments = self.arguments.as_deref().cloned().unwrap_or_default();
        ConsumerInfo::new(&self.consumer, &self.holder, arguments)
    }

    /// The attachment has come to an end: this node has it, unless it has let go meanwhile.
    fn arrive(&mut self, at: Option<NodeId>) {
        let void_at = self.void_at.take();
        self.at = at.filter(|_| at != void_at);
        self.moving = false;
        self.has_arrived |= at.is_some();
        if self.at.is_some() {
            self.adrift_since = None;
        }
    }

    /// Whether a delivery of this node counts. One that was on its way when the consumer moved was not in hand
    /// then: whoever leads now gives it again, at its place in the order. But one that needs no ack was settled when it
    /// left, and comes only once.
    fn takes_from(&self, node: NodeId) -> bool {
        self.consumer.no_ack || self.is_at(node) || !self.has_arrived
    }

    /// Whether this node has it, and no other is asked to.
    pub(in crate::replication) fn is_at(&self, node: NodeId) -> bool {
        self.at == Some(node) && !self.moving
    }

    /// What was attached to this node is void.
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

/// Settles that nobody could take. Bounded by what the channels had in hand.
#[derive(Default)]
pub(in crate::replication) struct Unsent(Mutex<Vec<UnsentSettle>>);

pub(in crate::replication) struct UnsentSettle {
    pub(in crate::replication) queue: QueueId,
    holder: HolderId,
    entries: Vec<EntryId>,
    pub(in crate::replication) how: Settlement,
}

impl Unsent {
    pub(in crate::replication) fn forget(&self, which: impl Fn(&UnsentSettle) -> bool) {
        self.0.lock().retain(|settle| !which(settle));
    }

    fn of(&self, queue: QueueId, holder: HolderId) -> Vec<EntryId> {
        let unsent = self.0.lock();
        let own = unsent
            .iter()
            .filter(|settle| settle.queue == queue && settle.holder == holder);
        own.flat_map(|settle| settle.entries.iter().copied())
            .collect()
    }
}

impl Node {
    /// Adds a consumer to a queue, wherever it is led.
    pub(crate) async fn attach(
        &self,
        queue: &Arc<Queue>,
        holder: &Arc<Holder>,
        consumer: Consumer,
        after: &mut After,
    ) -> Result<(), CallError> {
        let Some(replication) = &self.replication else {
            return queue
                .add_consumer(self, holder, consumer, after)
                .map_err(CallError::Fault);
        };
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
        // Known before the first delivery can arrive.
        replication.attachments.insert(id, attachment);
        let attached = match self.is_away(queue) {
            true => self.attach_away(queue, holder, &consumer, Vec::new()).await,
            false => Ok(None),
        };
        let attached = match attached {
            Ok(None) => queue
                .add_consumer(self, holder, consumer, after)
                .map(|()| replication.me())
                .map_err(CallError::Fault),
            Ok(Some(at)) => Ok(at),
            Err(error) => Err(error),
        };
        match attached {
            Ok(at) => {
                if let Some(mut attachment) = replication.attachments.get_mut(&id) {
                    attachment.arrive(Some(at));
                }
                Ok(())
            }
            Err(error) => {
                replication.attachments.remove(id);
                Err(error)
            }
        }
    }

    /// Keeps a consumer's arguments for listings.
    pub(crate) fn note_arguments(&self, queue: &Queue, consumer: ConsumerId, arguments: Table) {
        let attachments = self.replication.as_ref().map(|own| &own.attachments);
        match attachments.and_then(|all| all.get_mut(&consumer)) {
            Some(mut attachment) => attachment.arguments = Some(Box::new(arguments)),
            None => queue.note_arguments(consumer, arguments),
        }
    }

    /// The consumers of this node by number, with their queues. None where there is no cluster.
    pub(crate) fn attached(&self) -> BTreeMap<u64, (QueueId, ConsumerInfo)> {
        let attachments = self
            .replication
            .iter()
            .flat_map(|own| own.attachments.iter());
        let seen = attachments.map(|own| (own.key().0, (own.queue.id, own.info())));
        seen.collect()
    }

    /// Answers who has the consumer; `None` when this node leads the queue.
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

    /// Whether the consumer is one of this node's, wherever its queue is led.
    pub(crate) fn has_attachment(&self, consumer: ConsumerId) -> bool {
        self.replication
            .as_ref()
            .is_some_and(|replication| replication.attachments.get(&consumer).is_some())
    }

    pub(crate) fn remove_attachment(&self, queue: &Queue, consumer: ConsumerId) {
        let Some(replication) = &self.replication else {
            return;
        };
        let attachment = replication.attachments.remove(consumer);
        let at = attachment.and_then(|attachment| attachment.at);
        if let Some(at) = at.filter(|at| *at != replication.me()) {
            self.say_cancel(at, queue, consumer);
        }
    }

    /// A consumer is about to be cancelled. What another node has sent for it has left its queue, and must arrive first.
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

    /// Silences the consumers of a connection at queues of other nodes; answers those that were not silent yet.
    pub(crate) fn silence_away(&self, connection: ConnectionId) -> Vec<(Arc<Queue>, ConsumerId)> {
        let Some(replication) = &self.replication else {
            return Vec::new();
        };
        let attachments = &replication.attachments;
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

    /// `change` is given the other node that has the attachment, and tells it under the lock: a pause and a resume
    /// must not pass each other.
    fn change_attachment(
        &self,
        consumer: ConsumerId,
        change: impl FnOnce(&mut Attachment, Option<NodeId>),
    ) {
        if let Some(replication) = &self.replication
            && let Some(mut attachment) = replication.attachments.get_mut(&consumer)
        {
            let away = attachment.at.filter(|at| *at != replication.me());
            change(&mut attachment, away);
        }
    }

    /// Notes a reason for silence of a consumer whose queue is led here.
    pub(crate) fn note_pause(&self, consumer: ConsumerId, why: Pause, paused: bool) {
        self.change_attachment(consumer, |attachment, _| match paused {
            true => attachment.paused |= why,
            false => attachment.paused = attachment.paused.without(why),
        });
    }

    /// Answers false when it is kept for later.
    pub(crate) fn settle_away(
        &self,
        queue: &Queue,
        holder: HolderId,
        entries: &[EntryId],
        how: Settlement,
    ) -> bool {
        let Some(replication) = &self.replication else {
            return false;
        };
        let settle = UnsentSettle {
            queue: queue.id,
            holder,
            entries: entries.to_vec(),
            how,
        };
        let unsent = &replication.unsent.0;
        let waits = unsent
            .lock()
            .iter()
            .any(|waiting| waiting.queue == queue.id && waiting.holder == holder);
        let is_sent = !waits && self.send_settle(queue, &settle);
        if !is_sent {
            unsent.lock().push(settle);
        }
        is_sent
    }

    /// Tells the node that leads the queue, if every consumer of the channel at the queue is there.
    fn send_settle(&self, queue: &Queue, settle: &UnsentSettle) -> bool {
        let (Some(replication), Place::At(node)) = (&self.replication, self.place(queue)) else {
            return false;
        };
        if !replication.are_at(node, queue, settle.holder) {
            return false;
        }
        self.say(
            node,
            &Wire::Settle {
                queue: queue.id.0,
                holder: settle.holder.0,
                entries: settle.entries.iter().map(|entry| entry.0).collect(),
                how: WireSettlement::of(settle.how),
            },
        )
    }

    pub(crate) fn detach_away(&self, queue: &Queue, holder: HolderId, cause: ReturnCause) {
        let leaders = match self.place(queue) {
            Place::At(node) => vec![node],
            // It may only be this node that does not know who leads.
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

    /// A channel ends. What it has settled must not go back with the rest.
    pub(crate) fn forget_channel(&self, queue: &Queue, holder: HolderId) {
        let Some(replication) = &self.replication else {
            return;
        };
        for consumer in replication.attachments.at_queue(queue.id, holder..=holder) {
            replication.attachments.remove(consumer);
        }
        if replication.unsent.of(queue.id, holder).is_empty() {
            return;
        }
        replication
            .unsent
            .forget(|settle| settle.queue == queue.id && settle.holder == holder);
        if let Lane::Group(group) = queue.lane
            && let Some(leader) = self.leader_of(group)
        {
            self.tell_settled_before(group, leader);
        }
    }

    /// A delivery for a consumer of this node.
    pub(super) fn delivered(
        &self,
        from: NodeId,
        (consumer, entry): (ConsumerId, EntryId),
        redelivered: bool,
        message: &WireMessage,
    ) {
        let Some(replication) = &self.replication else {
            return;
        };
        let Some((holder, queue, tag, no_ack)) =
            replication.attachments.get(&consumer).map(|own| {
                (
                    own.holder.clone(),
                    own.queue.clone(),
                    own.consumer.tag.clone(),
                    own.consumer.no_ack,
                )
            })
        else {
            return;
        };
        let mut deliveries = holder.deliveries.lock();
        // Looked at under the lock under which a consumer that moves is asked what it has in hand.
        let own = replication.attachments.get(&consumer);
        let is_paused = own
            .as_ref()
            .is_some_and(|own| own.paused.contains(Pause::WINDOW));
        let counts = own.is_some_and(|own| own.takes_from(from));
        if !counts || !deliveries.open {
            return;
        }
        deliveries.touch(self, queue.id);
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
            let copy = TraceCopy::delivered(self, &holder, &message.view(), name, redelivered);
            firehose::publish(self, &queue.vhost, copy);
        }
        if !no_ack {
            self.took_from_away(&queue, &holder, consumer);
        }
        if waiting > OUTBOX_MARK && !is_paused {
            self.lacks_room(&holder.session, (queue, consumer), waiting);
        }
    }

    /// A delivery from another node has left so many bytes waiting in a full outbox.
    fn lacks_room(
        &self,
        session: &SessionShared,
        (queue, consumer): (Arc<Queue>, ConsumerId),
        bytes: usize,
    ) {
        self.pause_away(&queue, consumer, Pause::WINDOW);
        session.wait_for_room(queue, consumer);
        if bytes > FLOODED_BYTES {
            for (queue, consumer) in self.silence_away(session.id) {
                session.wait_for_room(queue, consumer);
            }
        }
        // It may have drained meanwhile.
        session.resume_waiting(self);
    }

    /// The queue has ended a consumer of this node.
    pub(super) fn cancelled(&self, consumer: ConsumerId) {
        let Some(replication) = &self.replication else {
            return;
        };
        if let Some(own) = replication.attachments.remove(consumer) {
            own.holder.consumer_cancelled(&own.consumer.tag);
        }
    }

    /// The queue is deleted. Its leader says so as well, if it lives and has the consumers.
    pub(crate) fn cancel_attached(&self, queue: QueueId) {
        let Some(Replication { attachments, .. }) = &self.replication else {
            return;
        };
        for consumer in attachments.at_queue(queue, HolderId(0)..=HolderId(u64::MAX)) {
            if attachments
                .get(&consumer)
                .is_some_and(|own| own.has_arrived)
            {
                self.cancelled(consumer);
            }
        }
    }

    /// Attachments at this node are void: the link broke, or its leader changed.
    pub(crate) fn unsettle(&self, node: NodeId) {
        let Some(replication) = &self.replication else {
            return;
        };
        replication.calls.give_up(node);
        for mut own in replication.attachments.iter_mut() {
            own.unsettle(node);
        }
    }

    /// This node leads the group no more, if only for a moment: it has let go of all consumers.
    pub(crate) fn renew_group(&self, stream: StreamId) {
        let Some(replication) = &self.replication else {
            return;
        };
        for node in self.other_nodes() {
            let message = match replication.links.has(node, Skill::Joining) {
                true => Wire::RenewGroup { stream: stream.0 },
                // One of the release before knows only all of them together.
                false => Wire::Renew,
            };
            self.say(node, &message);
        }
    }

    /// Consumers that were attached to the node's queues of the group are nowhere.
    pub(crate) fn unsettle_group(&self, stream: StreamId, node: NodeId) {
        let Some(replication) = &self.replication else {
            return;
        };
        for mut own in replication.attachments.iter_mut() {
            let of_group = matches!(own.queue.lane,
                Lane::Group(group) if crate::lifecycle::flush::stream_of(group) == stream);
            if of_group {
                own.unsettle(node);
            }
        }
    }

    /// Attaches again what is not where its queue is led, and sends what could not be sent.
    pub(crate) fn tend_attachments(self: &Arc<Self>) {
        let Some(replication) = &self.replication else {
            return;
        };
        let astray: Vec<ConsumerId> = replication
            .attachments
            .iter()
            .filter(|own| !own.moving)
            .filter(|own| match self.place(&own.queue) {
                Place::Here => own.at != Some(replication.me()),
                Place::At(node) => own.at != Some(node),
                Place::Nowhere => false,
            })
            .map(|own| *own.key())
            .collect();
        for consumer in astray {
            if let Some(mut own) = replication.attachments.get_mut(&consumer) {
                own.moving = true;
            }
            let node = self.clone();
            tokio::spawn(async move { node.move_attachment(consumer).await });
        }
        self.cancel_adrift();
        self.send_unsent();
    }

    /// Ends consumers of queues that went with their only node.
    // rabbitmq: consumers of a classic queue hear basic.cancel when its node goes down
    fn cancel_adrift(&self) {
        let is_lost = |own: &Attachment| {
            let lives_elsewhere = matches!(own.queue.lane, Lane::Away(_));
            let waited = own
                .adrift_since
                .is_some_and(|since| since.elapsed() > ADRIFT_MAX);
            waited && lives_elsewhere && self.is_gone(NodeId(own.queue.home.0))
        };
        let attachments = self
            .replication
            .iter()
            .flat_map(|own| own.attachments.iter());
        let lost = attachments.filter(|own| is_lost(own)).map(|own| *own.key());
        for consumer in Vec::from_iter(lost) {
            self.cancelled(consumer);
        }
    }

    async fn move_attachment(&self, id: ConsumerId) {
        let Some(replication) = &self.replication else {
            return;
        };
        let Some((holder, queue, mut consumer)) = replication.attachments.get(&id).map(|own| {
            let mut consumer = own.consumer.clone();
            consumer.paused = own.paused;
            (own.holder.clone(), own.queue.clone(), consumer)
        }) else {
            return;
        };
        let mut held: Vec<EntryId> = {
            let deliveries = holder.deliveries.lock();
            deliveries
                .in_hand()
                .filter(|own| own.queue == queue.id && own.consumer == Some(id))
                .map(|own| own.entry)
                .collect()
        };
        held.extend(replication.unsent.of(queue.id, holder.id));
        // Silent until the answer is here, for what comes before it does not count.
        let silent = Consumer {
            paused: consumer.paused | Pause::WINDOW,
            ..consumer.clone()
        };
        let attached = self
            .attach_away(&queue, &holder, &silent, held.clone())
            .await;
        let at = match attached {
            Ok(Some(at)) => Some(at),
            Ok(None) => {
                // An exclusive consumer is alone by right already.
                consumer.exclusive = false;
                let mut after = After::default();
                let paused = consumer.paused;
                let taken = queue.take_back(self, &holder, consumer, &held, &mut after);
                self.carry_out(&queue, after);
                if taken.is_err() {
                    self.cancelled(id);
                }
                self.correct_pause_here(&queue, id, paused);
                Some(replication.me())
            }
            Err(CallError::Fault(_)) => {
                self.cancelled(id);
                None
            }
            Err(CallError::Refused(_)) => None,
        };
        let is_wanted = match replication.attachments.get_mut(&id) {
            Some(mut own) => {
                own.arrive(at);
                if let Some(at) = own.at.filter(|at| *at != replication.me()) {
                    self.correct_pause(at, &own, silent.paused);
                }
                true
            }
            None => false,
        };
        if !is_wanted {
            self.detach_late(&queue, &holder, id, at);
        }
        tracing::info!(queue = %queue.name, consumer = id.0, at = at.map(|node| node.0), held = held.len(),
            "reattached a consumer to its queue's leader");
        self.answer_roll_calls();
    }

    /// Tells the leader which reasons for a consumer's silence are others than when it was attached.
    fn correct_pause(&self, at: NodeId, own: &Attachment, told: Pause) {
        let whose = (own.queue.id, own.consumer.id);
        let (lifted, further) = (told.without(own.paused), own.paused.without(told));
        if !further.is_none() {
            self.say_pause(at, whose, further);
        }
        if !lifted.is_none() {
            self.say_resume(at, whose, lifted);
        }
    }

    /// The same where this node leads: its outbox may have drained while the consumer was in no queue.
    fn correct_pause_here(&self, queue: &Arc<Queue>, consumer: ConsumerId, told: Pause) {
        let mut paused = told;
        self.change_attachment(consumer, |own, _| paused = own.paused);
        let (lifted, further) = (told.without(paused), paused.without(told));
        // A full outbox pauses it again by itself.
        queue.pause(consumer, further.without(Pause::WINDOW));
        if !lifted.is_none() {
            queue.resume(self, consumer, lifted);
        }
    }

    /// The client has cancelled the consumer, or is gone, while it was being attached.
    fn detach_late(
        &self,
        queue: &Arc<Queue>,
        holder: &Holder,
        consumer: ConsumerId,
        at: Option<NodeId>,
    ) {
        let Some(replication) = &self.replication else {
            return;
        };
        match at {
            Some(at) if at != replication.me() => self.say_cancel(at, queue, consumer),
            Some(_) => {
                let mut after = After::default();
                queue.remove_consumer(self, consumer, &mut after);
                self.carry_out(queue, after);
            }
            None => {}
        }
        self.end_if_closed(queue, holder);
    }

    fn send_unsent(&self) {
        let Some(replication) = &self.replication else {
            return;
        };
        let unsent = std::mem::take(&mut *replication.unsent.0.lock());
        let mut left = Vec::new();
        for settle in unsent {
            let Some(queue) = self.queue(settle.queue) else {
                continue;
            };
            let sent = match self.place(&queue) {
                Place::Here => {
                    let is_here = replication.are_at(replication.me(), &queue, settle.holder);
                    if is_here {
                        let mut after = After::default();
                        queue.settle_here(
                            self,
                            settle.holder,
                            &settle.entries,
                            settle.how,
                            &mut after,
                        );
                        self.carry_out(&queue, after);
                    }
                    is_here
                }
                _ => self.send_settle(&queue, &settle),
            };
            if !sent {
                left.push(settle);
            }
        }
        if !left.is_empty() {
            let mut unsent = replication.unsent.0.lock();
            left.append(&mut unsent);
            *unsent = left;
        }
    }
}

impl Replication {
    /// Whether every consumer of the channel at the queue is attached to this node.
    fn are_at(&self, node: NodeId, queue: &Queue, holder: HolderId) -> bool {
        let consumers = self.attachments.at_queue(queue.id, holder..=holder);
        let mut own = consumers
            .iter()
            .filter_map(|consumer| self.attachments.get(consumer));
        own.all(|own| own.is_at(node))
    }

    /// Whether settles in queues like these wait to be said.
    pub(in crate::replication) fn has_unsent(&self, which: impl Fn(QueueId) -> bool) -> bool {
        let unsent = self.unsent.0.lock();
        unsent.iter().any(|settle| which(settle.queue))
    }
}
