//! The slow path of publishing, for queues whose admission control may park or refuse the message.

use std::sync::Arc;

use broker_core::channel::ChannelMode;
use broker_core::flow::ParkRule;
use broker_core::queue::RemovalReason;
use smallvec::SmallVec;

use super::Channel;
use super::prepare::PreparedPublish;
use super::publish::Publish;
use super::publish_owned::Unstaged;
use crate::client::ack_barrier::AckBarrier;
use crate::client::channel_block::held_too_long;
use crate::client::outbox::Outgoing;
use crate::engine::direct_reply::ForwardedReply;
use crate::engine::route::{Route, stage_replies};
use crate::format::batch::NewMessage;
use crate::format::message_view::MessageView;
use crate::format::routing_key::RoutingKey;
use crate::log::completion::{CommitReceipt, Completion};
use crate::queue::Queue;
use crate::queue::admission::parked::{ParkedContent, ParkedMessage, ParkedPublish};
use crate::queue::admission::{Admission, IncomingPublish, Load};
use crate::stats::flow::count;

impl Channel {
    /// Sends a publish through the admission control of each target queue and delay store. The
    /// message is enqueued, parked or refused separately for each of them. See
    /// [`Channel::send_or_hand_back`] for `hands_back` and the result.
    #[cold]
    pub(super) fn send_with_admission(
        &mut self,
        publish: &Publish<'_>,
        prepared: &PreparedPublish,
        message: &NewMessage<'_>,
        forwarded: &[ForwardedReply<'_>],
        receipt: Option<&Arc<CommitReceipt>>,
        hands_back: bool,
    ) -> Option<Unstaged> {
        let meta = prepared.meta(self.turn_time());
        let (node, channel) = (&self.node, &self.state);
        node.context().flow.block_if_alarmed(&channel.connection);
        let is_of_commit = receipt.is_some();
        let is_plain = !is_of_commit && self.mode != ChannelMode::Confirm;
        let mut open: SmallVec<Arc<Queue>, 4> = SmallVec::new();
        let mut closed: SmallVec<_, 4> = SmallVec::new();
        for (queue, delay_ms) in prepared.route.queues_and_stores() {
            let bytes = queue.logical_bytes(message.lengths());
            let incoming = IncomingPublish {
                load: Load::of(bytes, message.blob_len() as u64),
                is_persistent: meta.persistent,
                is_of_commit,
                is_plain,
                disk_pass: self.disk_pass(prepared, queue, || queue.admission.is_held_for_disk()),
            };
            let admit = |it: &Arc<Queue>| it.admission.admit(node.context(), it, channel, incoming);
            let admission = admit(queue);
            let converted = node.engine.admitting_for(queue);
            let queue = converted.as_ref().unwrap_or(queue);
            match converted.as_ref().map_or(admission, admit) {
                Admission::Admit if delay_ms.is_some() => {}
                Admission::Admit => open.push(queue.clone()),
                wait => closed.push((queue.clone(), bytes, delay_ms, wait)),
            }
        }
        let open = Route::of(open.into_iter())
            .with_delays_of(&prepared.route)
            .without_delay_stores(|store| closed.iter().any(|(queue, ..)| queue.id == store));
        let route = Arc::new(open);
        let outcome_count = route.outcome_count() + (closed.len() + forwarded.len()) as u32;
        let number =
            (self.mode == ChannelMode::Confirm).then(|| channel.register_publish(outcome_count));
        let completion = || Completion::publish(channel, number, receipt);
        if !forwarded.is_empty() {
            channel.connection.submit(forwarded.len() as u64);
            stage_replies(&node.engine, forwarded, &meta, completion);
        }
        if !route.is_empty() {
            channel.connection.submit(u64::from(route.outcome_count()));
            if hands_back
                && closed.is_empty()
                && let Some(unstaged) = Unstaged::of(&route, meta, completion)
            {
                return Some(unstaged);
            }
            route.send(
                &node.engine,
                &meta,
                message,
                &mut self.transient,
                completion,
            );
        }
        if closed.is_empty() {
            self.flush_transient_if_full();
            return None;
        }
        // Flush first, so that earlier messages for the same queues stay ahead of the parked one.
        self.transient.flush(&node.engine);
        let mut waiting: Option<Arc<ParkedMessage>> = None;
        let may_wait = |queue: &Queue| is_of_commit || is_plain || !channel.is_refused_by(queue.id);
        let rule = if is_of_commit {
            ParkRule::OfCommit
        } else if closed
            .iter()
            .all(|(.., wait)| *wait == Admission::AwaitHome)
        {
            ParkRule::AwaitsNode
        } else if !is_plain && closed.iter().all(|(queue, ..)| self.may_refuse(queue)) {
            ParkRule::MayRefuse
        } else {
            ParkRule::Keep
        };
        let queues = closed.len();
        for (queue, bytes, delay_ms, wait) in closed {
            if waiting.is_none() && may_wait(&queue) {
                let is_returnable = publish.mandatory && outcome_count == 1;
                waiting = ParkedMessage::new(
                    node.context(),
                    channel,
                    meta,
                    message,
                    rule,
                    is_returnable,
                    queues,
                );
            }
            // If there is no space to park the message, every queue that it would wait for refuses
            // it.
            let message = waiting.clone().filter(|_| may_wait(&queue));
            let Some(message) = message else {
                self.refuse(publish, &queue, completion());
                continue;
            };
            // The absence of a node must not stop workers, unless their messages could be dropped.
            let is_kept = is_plain && node.engine.keeps_given_up(&queue);
            let defers_acks = is_plain && (wait == Admission::Park || !is_kept);
            let parked = ParkedPublish {
                content: ParkedContent::Message {
                    message,
                    completion: completion(),
                    delay_ms,
                    barrier: defers_acks.then(|| AckBarrier::raise(&channel.connection, is_kept)),
                },
                bytes,
                since: meta.published_at,
                ticket: 0,
                // A hold may begin while the message is parked.
                disk_pass: self.disk_pass(prepared, &queue, || node.context().flow.disk.may_hold()),
            };
            let (context, mut queue) = (node.context(), queue);
            let mut left = (queue.admission).park(context, &queue, channel, (parked, wait));
            if let Some(converted) = node.engine.admitting_for(&queue)
                && let Some(parked) = left.take()
            {
                queue = converted;
                left = (queue.admission).park(context, &queue, channel, (parked, wait));
            }
            match left {
                None => node.engine.release_parked(&queue),
                // The broker closes only channels without confirms for a hold, and their messages stay.
                Some(parked) => node.engine.complete_for_deleted_queue(&queue, vec![parked]),
            }
        }
        None
    }

    /// Returns whether a message with a confirm may be refused for lack of space. That is only so if
    /// the queue has reached a limit of its own, because an alarm must only delay.
    fn may_refuse(&self, queue: &Queue) -> bool {
        !self.node.context().flow.alarms.any()
            && (queue.admission).with_state(|state| state.cause(&queue.name).is_some())
    }

    /// Refuses a message that cannot be parked for its queue.
    fn refuse(&self, publish: &Publish<'_>, queue: &Arc<Queue>, completion: Completion) {
        let (context, channel) = (self.node.context(), &self.state);
        count(&context.flow.counters.not_parked, 1);
        channel.count_refused(queue.id);
        channel.connection.back_pressure.record_refusal();
        if publish.mandatory && !self.is_stopped {
            self.return_refused(publish, queue);
        }
        if completion.plain_publisher().is_some() {
            queue.count_never_enqueued(context, RemovalReason::DroppedWhileBlocked, 1);
            AckBarrier::raise(&channel.connection, false).fail();
            (channel.plain_publishes).record_loss(|| held_too_long(&queue.vhost, &queue.name));
            channel.close_for_refusal(&context.flow, &queue.vhost, &queue.name);
        } else {
            queue.count_never_enqueued(context, RemovalReason::HoldTimeout, 1);
        }
        match completion {
            Completion::Channel {
                first_seq: Some(number),
                ..
            } => channel.nack_later(number),
            _ => self.complete_as_rejected(completion),
        }
    }

    fn return_refused(&self, publish: &Publish<'_>, queue: &Queue) {
        let owner = bytes::Bytes::copy_from_slice(publish.body);
        let message = MessageView {
            exchange: publish.exchange,
            routing_key: RoutingKey::new(publish.routing_key),
            properties: publish.properties,
            body: &owner,
            owner: &owner,
        };
        let queue = queue.name.as_str();
        let outbox = &self.state.connection.options.outbox;
        outbox.push(
            self.state.number,
            &[Outgoing::ReturnFull { message, queue }],
        );
    }
}
