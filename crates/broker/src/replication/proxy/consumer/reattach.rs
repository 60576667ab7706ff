//! Attaches consumers again after the leader of their queue has changed or its link has broken.

use std::sync::Arc;
use std::time::Duration;

use broker_core::queue::{Consumer, ConsumerId, EntryId, Pause};
use cluster::{NodeId, Skill};
use storage::StreamId;

use super::Attachment;
use crate::client::channel_state::Holder;
use crate::format::ids::stream_of;
use crate::queue::{After, Lane, Queue};
use crate::replication::Replication;
use crate::replication::protocol::Wire;
use crate::replication::rpc::{CallError, Place};

/// How long a consumer waits for the one node that has its queue, before it is cancelled. A cut link is gone round
/// within this time.
const ADRIFT_MAX: Duration = Duration::from_secs(8);

impl Replication {
    /// Consumers that were attached to the node's queues of the group are nowhere.
    pub(crate) fn unsettle_group(&self, stream: StreamId, node: NodeId) {
        for mut own in self.attachments.iter_mut() {
            let of_group = own.queue.lane.group().map(stream_of) == Some(stream);
            if of_group {
                own.unsettle(node);
            }
        }
    }

    /// This node leads the group no more, if only for a moment: it has let go of all consumers.
    pub(crate) fn renew_group(&self, stream: StreamId) {
        for node in self.other_nodes() {
            let message = match self.links.has(node, Skill::Joining) {
                true => Wire::RenewGroup { stream: stream.0 },
                // One of the release before knows only all of them together.
                false => Wire::Renew,
            };
            self.say(node, &message);
        }
    }

    /// Attaches again what is not where its queue is led, and sends what could not be sent.
    pub(crate) fn tend_attachments(self: &Arc<Self>) {
        let astray: Vec<ConsumerId> = self
            .attachments
            .iter()
            .filter(|own| !own.moving)
            .filter(|own| match self.place(&own.queue) {
                Place::Here => own.at != Some(self.me()),
                Place::At(node) => own.at != Some(node),
                Place::Nowhere => false,
            })
            .map(|own| *own.key())
            .collect();
        for consumer in astray {
            if let Some(mut own) = self.attachments.get_mut(&consumer) {
                own.moving = true;
            }
            let this = self.clone();
            tokio::spawn(async move { this.move_attachment(consumer).await });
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
        let attachments = self.attachments.iter();
        let lost = attachments.filter(|own| is_lost(own)).map(|own| *own.key());
        for consumer in Vec::from_iter(lost) {
            self.cancelled(consumer);
        }
    }

    async fn move_attachment(&self, id: ConsumerId) {
        let Some((holder, queue, mut consumer)) = self.attachments.get(&id).map(|own| {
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
        held.extend(self.unsent.of(queue.id, holder.id));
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
                Some(self.me())
            }
            Err(CallError::Fault(_)) => {
                self.cancelled(id);
                None
            }
            Err(CallError::Refused(_)) => None,
        };
        let is_wanted = match self.attachments.get_mut(&id) {
            Some(mut own) => {
                own.arrive(at);
                if let Some(at) = own.at.filter(|at| *at != self.me()) {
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
            self.resume(queue, consumer, lifted);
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
        match at {
            Some(at) if at != self.me() => self.say_cancel(at, queue, consumer),
            Some(_) => {
                let mut after = After::default();
                self.remove_consumer(queue, consumer, &mut after);
                self.carry_out(queue, after);
            }
            None => {}
        }
        self.end_if_closed(queue, holder);
    }

    /// Attachments at this node are void: the link broke, or its leader changed.
    pub(crate) fn unsettle(&self, node: NodeId) {
        self.calls.give_up(node);
        for mut own in self.attachments.iter_mut() {
            own.unsettle(node);
        }
    }
}
