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

/// How long a consumer of a classic queue waits for the queue's unreachable home node before it is
/// cancelled. A broken link is relayed through another node within this time.
const ADRIFT_MAX: Duration = Duration::from_secs(8);

impl Replication {
    /// Invalidates the attachments to `node` of all consumers on this group's queues.
    pub(crate) fn unsettle_group(&self, stream: StreamId, node: NodeId) {
        for mut own in self.attachments.iter_mut() {
            let of_group = own.queue.lane.group().map(stream_of) == Some(stream);
            if of_group {
                own.unsettle(node);
            }
        }
    }

    /// Asks the other nodes to attach their consumers on this group's queues again. This node has
    /// stepped down, if only briefly, and has dropped all of them.
    pub(crate) fn renew_group(&self, stream: StreamId) {
        for node in self.other_nodes() {
            let message = match self.links.has(node, Skill::Joining) {
                true => Wire::RenewGroup { stream: stream.0 },
                // An older release can only reattach all of its consumers at once.
                false => Wire::Renew,
            };
            self.say(node, &message);
        }
    }

    /// Reattaches the consumers that are not attached to their queue's leader, and sends unsent
    /// settlements.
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

    /// Cancels the consumers of classic queues whose home node has been unreachable for too long.
    // rabbitmq: consumers of a classic queue receive basic.cancel when its node goes down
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
        // Attach the consumer paused, because deliveries that arrive before the response would be
        // ignored.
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
                // The consumer's exclusivity was already checked when it was first attached.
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

    /// Sends the leader the pause reasons that differ from `told`, with which the consumer was
    /// attached.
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

    /// Like `sync_remote_pause`, for a queue that this node leads. The outbox may have drained
    /// while the consumer was not attached.
    fn correct_pause_here(&self, queue: &Arc<Queue>, consumer: ConsumerId, told: Pause) {
        let mut paused = told;
        self.change_attachment(consumer, |own, _| paused = own.paused);
        let (lifted, further) = (told.without(paused), paused.without(told));
        // A full outbox pauses the consumer again by itself.
        queue.pause(consumer, further.without(Pause::WINDOW));
        if !lifted.is_none() {
            self.resume(queue, consumer, lifted);
        }
    }

    /// Undoes an attach during which the client cancelled the consumer or closed its channel.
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

    /// Invalidates all attachments to `node` and fails the pending calls to it. Called when its
    /// link breaks or is re-established, and when it asks for a reattach.
    pub(crate) fn unsettle(&self, node: NodeId) {
        self.calls.give_up(node);
        for mut own in self.attachments.iter_mut() {
            own.unsettle(node);
        }
    }
}
