//! Publishing: the hot path from a client's message to its queues.

use std::ptr;
use std::sync::Arc;

use amqp::{Content, Properties, PropertiesBuilder, SHORT_STRING_BYTES_MAX};
use broker_core::channel::{ChannelMode, Verdict};
use broker_core::metadata::QueueId;
use broker_core::router::has_carbon_copies;
use broker_core::{ExchangeName, Millis, Refusal, Timestamp, expiration};
use smallvec::SmallVec;

use super::Channel;
use super::publish_batch::RUN_BODY_BYTES_MAX;
use super::publish_cache::Precedent;
use crate::client::outbox::{MessageView, Outgoing};
use crate::engine::Node;
use crate::engine::direct_reply::REPLY_QUEUE;
use crate::engine::firehose::{self, TraceCopy};
use crate::engine::route::Route;
use crate::format::batch::{EntryMeta, NewMessage, PutPublish};
use crate::format::routing_key::RoutingKey;
use crate::log::completion::{self, CommitReceipt, Origin};
use crate::log::republish_progress::Progress;
use crate::queue::admission::{Admission, Load, tell_parked};
use crate::queue::parked::{Parked, ParkedMessage};
use crate::queue::{Queue, deliver};
use crate::session::control_exchange::Door;
use crate::stats::channel::SentCounts;

/// A message as a client publishes it.
#[derive(Clone, Copy, Debug)]
pub struct Publish<'a> {
    /// Target exchange; empty for the default one.
    pub exchange: &'a str,
    /// Routing key: any bytes, at most 255.
    pub routing_key: &'a [u8],
    /// Return it when no queue takes it.
    pub mandatory: bool,
    /// Refused: not implemented.
    pub immediate: bool,
    /// Raw property block, validated.
    pub properties: &'a [u8],
    /// The body.
    pub body: &'a [u8],
}

impl Channel {
    /// `basic.publish`. The message is on its way when this returns; a confirm tells when it is
    /// safe.
    ///
    /// # Errors
    /// The exchange is missing, internal or closed to the user, or a property is not acceptable.
    pub fn publish(&mut self, publish: Publish<'_>) -> Result<(), Refusal> {
        self.publish_row(publish, || None)
    }

    /// Checks a publish whose body of this size is still to be received.
    ///
    /// # Errors
    /// The user may not publish it.
    pub fn check_announced(
        &mut self,
        exchange: &str,
        routing_key: &[u8],
        properties: &[u8],
        body_bytes: usize,
    ) -> Result<(), Refusal> {
        let properties = Properties::trusted(properties);
        self.access
            .check_publish(&self.node, exchange, routing_key, properties)?;
        self.access.check_size(body_bytes)
    }

    /// The same, and then for each content that `more` has: publishes that differ from the first in nothing else, and
    /// that have all come by now.
    ///
    /// # Errors
    /// As [`Channel::publish`]; those before the refused one count, and `more` is not asked again.
    pub fn publish_row<'a>(
        &mut self,
        first: Publish<'a>,
        mut more: impl FnMut() -> Option<Content<'a>>,
    ) -> Result<(), Refusal> {
        if first.immediate {
            return Err(Refusal::ImmediateNotSupported);
        }
        // A refusal ends the channel, which needs no precedent then.
        let mut precedent = self.precedent.take().unwrap_or_default();
        let mut publish = first;
        loop {
            self.judge(&publish, &mut precedent)?;
            let next = match self.take(&publish, &precedent.prepared)? {
                Some(put) if precedent.stands() => {
                    self.take_alike((&put, publish.properties), &precedent, &mut more)
                }
                _ => more(),
            };
            let Some(next) = next else {
                break;
            };
            (publish.properties, publish.body) = (next.properties.raw(), next.body);
        }
        self.precedent = Some(precedent);
        Ok(())
    }

    /// Takes those behind a publish with these properties that go the very same way, into the same run; answers the
    /// first that does not. What was found of metadata, alarms and gates is true of a moment at which they had come.
    #[inline(always)]
    fn take_alike<'a>(
        &mut self,
        (put, properties): (&PutPublish, &[u8]),
        precedent: &Precedent,
        more: &mut impl FnMut() -> Option<Content<'a>>,
    ) -> Option<Content<'a>> {
        let mut taken = 0;
        let other = loop {
            let Some(next) = more() else {
                break None;
            };
            let own = Some(next.properties.raw()).filter(|own| !ptr::eq(*own, properties));
            let bytes = next.body.len();
            let is_alike = self.run.takes(bytes)
                && !self.node.flow.memory.must_look(bytes as u64)
                && self.access.check_size(bytes).is_ok()
                && own.is_none_or(|own| precedent.covers_properties(own));
            if !is_alike {
                break Some(next);
            }
            self.access.charge(&self.holder.session, bytes);
            self.holder.traffic.sizes.published(bytes);
            self.run.add_alike(put, own, next.body);
            taken += 1;
        };
        self.count_routed(&precedent.prepared.route, taken, Unroutable::No);
        other
    }

    /// Makes the precedent one for this publish, if it is not.
    #[inline(always)]
    fn judge(&mut self, publish: &Publish<'_>, precedent: &mut Precedent) -> Result<(), Refusal> {
        // Both are asked before the route is: they may change in between.
        let (is_cut_off, version) = (self.node.is_cut_off(), self.node.metadata.version());
        if !is_cut_off && precedent.covers(publish, version) {
            return self.access.check_size(publish.body.len());
        }
        let prepared = self.prepare(publish, is_cut_off)?;
        let holds_for_others = !is_cut_off
            && prepared.properties.is_none()
            && self.routes.is_remembered(&prepared.route);
        precedent.set(publish, prepared, holds_for_others.then_some(version));
        Ok(())
    }

    /// Takes a publish that passed its checks. Answers where it lies in the run, if nothing else had to be done with it.
    #[inline(always)]
    fn take(
        &mut self,
        publish: &Publish<'_>,
        prepared: &Prepared,
    ) -> Result<Option<PutPublish>, Refusal> {
        self.access.charge(&self.holder.session, publish.body.len());
        let vhost = &self.holder.session.options.vhost;
        let is_traced = self.node.firehose.runs_in(vhost);
        if is_traced {
            self.tell_published(publish, prepared);
        }
        if self.mode == ChannelMode::Tx {
            return self.hold(publish, prepared.clone()).map(|()| None);
        }
        let Some(group) = prepared.group_of_run(&self.node, publish.body.len()) else {
            self.send(publish, prepared, None);
            return Ok(None);
        };
        self.count(publish, &prepared.route, false);
        let meta = prepared.meta(self.turn_time());
        let put = self.add_to_run(group, &meta, &prepared.message(publish));
        Ok((!is_traced).then_some(put))
    }

    /// Takes a publish that passed its checks, outside of runs and transactions.
    pub(super) fn take_singly(&mut self, publish: &Publish<'_>, prepared: &Prepared) {
        let session = &self.holder.session;
        self.access.charge(session, publish.body.len());
        if self.node.firehose.runs_in(&session.options.vhost) {
            self.tell_published(publish, prepared);
        }
        self.send(publish, prepared, None);
    }

    /// Tells the firehose of a publish.
    // rabbitmq: one of a transaction is told when it comes, not at the commit.
    #[cold]
    fn tell_published(&self, publish: &Publish<'_>, prepared: &Prepared) {
        let owner = bytes::Bytes::copy_from_slice(publish.body);
        let message = MessageView {
            exchange: publish.exchange,
            routing_key: RoutingKey::new(publish.routing_key),
            properties: prepared.properties.as_deref().unwrap_or(publish.properties),
            body: &owner,
            owner: &owner,
        };
        let queues = prepared.route.queue_names(&self.node);
        let copy = TraceCopy::published(&self.node, &self.holder, &message, queues);
        firehose::publish(&self.node, &self.holder.session.options.vhost, copy);
    }

    /// Checks a publish and finds its route.
    #[inline(never)]
    pub(super) fn prepare(
        &mut self,
        publish: &Publish<'_>,
        is_cut_off: bool,
    ) -> Result<Prepared, Refusal> {
        let properties = Properties::trusted(publish.properties);
        self.access.check_publish(
            &self.node,
            publish.exchange,
            publish.routing_key,
            properties,
        )?;
        self.access.check_size(publish.body.len())?;
        let scan = properties.scan();
        let door = Door::of(publish.exchange);
        let escaped_key = self.check_key(publish.routing_key)?;
        let route = match door.is_some() {
            true => Ok(Arc::default()),
            false => self.routes.route(
                &self.node,
                &self.holder.session.options.vhost,
                publish.exchange,
                publish.routing_key,
                properties,
            ),
        };
        // rabbitmq: of several faults the exchange's is told, then that of reply_to, of the
        // expiration, of the copies, and of user_id.
        let route = match route {
            Err(fault) if !matches!(fault, Refusal::InvalidCarbonCopy { .. }) => return Err(fault),
            route => route,
        };
        let wants_replies = self.check_reply_to(scan.reply_to)?;
        let expiration = scan.expiration.map(expiration::parse).transpose()?;
        let route = route?;
        if let Some(claimed) = scan.user_id {
            self.access.check_user_id(&self.node, claimed)?;
        }
        if let Some(door) = door {
            let taken = door.publish(&self.node, &self.holder, publish)?;
            return Ok(Prepared {
                is_taken: taken,
                ..Prepared::default()
            });
        }
        Ok(Prepared {
            persistent: scan.delivery_mode == Some(2),
            priority: scan.priority,
            expiration,
            is_unsure: is_cut_off && !names_its_queue(publish, &route),
            is_taken: route.has_replies(),
            route,
            escaped_key,
            histories: self.routes.take_histories(),
            properties: wants_replies.then(|| self.with_reply_name(properties)),
            has_bcc: scan.has_headers && properties.header("BCC").is_some(),
        })
    }

    /// Refuses a key that cannot be stored. Returns its escaped form, if that is what is stored.
    #[inline]
    fn check_key(&self, key: &[u8]) -> Result<Option<Box<str>>, Refusal> {
        // Only the HTTP API can send a longer one.
        if key.len() > SHORT_STRING_BYTES_MAX {
            return Err(Refusal::NameTooLong {
                what: "routing key".into(),
            });
        }
        match self.node.escaped_key(key) {
            Some(escaped) if escaped.len() > SHORT_STRING_BYTES_MAX => {
                Err(Refusal::UpgradeUnfinished {
                    what: format!("a binary routing key of {} bytes", key.len()).into(),
                })
            }
            escaped => Ok(escaped.map(String::into_boxed_str)),
        }
    }

    /// Refuses a request for direct replies from a channel that does not take them.
    fn check_reply_to(&self, reply_to: Option<&[u8]>) -> Result<bool, Refusal> {
        let wants_replies = reply_to == Some(REPLY_QUEUE.as_bytes());
        if wants_replies && self.reply_consumer.is_none() {
            return Err(Refusal::ReplyConsumerMissing);
        }
        Ok(wants_replies)
    }

    /// The property block with the name that replies are to be published to.
    fn with_reply_name(&self, properties: Properties<'_>) -> Vec<u8> {
        let builder = PropertiesBuilder::from(properties);
        match &self.reply_consumer {
            Some((_, name)) => builder.reply_to(name.as_str()).build(),
            None => builder.build(),
        }
    }

    /// Recent-history exchanges on the way keep a copy.
    fn remember(&self, message: &NewMessage<'_>, histories: &[ExchangeName]) {
        let vhost = &self.holder.session.options.vhost;
        for exchange in histories {
            self.node
                .histories
                .remember(&self.node, vhost, exchange, message);
        }
    }

    /// Sends a checked publish on its way; one of a commit tells the receipt what became of it.
    /// Its time begins here, so that one in a transaction lives from the commit on.
    pub(super) fn send(
        &mut self,
        publish: &Publish<'_>,
        prepared: &Prepared,
        receipt: Option<&Arc<CommitReceipt>>,
    ) {
        self.end_run();
        let message = prepared.message(publish);
        if prepared.is_unsure && self.mode != ChannelMode::Plain {
            return self.refuse_unsure(receipt);
        }
        self.remember(&message, &prepared.histories);
        let route = &prepared.route;
        route.send_replies(&self.node, &message);
        let taken = prepared.is_taken;
        self.count(publish, route, taken);
        let returned = route.is_empty() && publish.mandatory && !taken;
        if returned {
            self.send_due_confirms();
            self.return_unroutable(&message);
        }
        if !route.is_free(&self.node, message.body.len()) {
            if !route.is_empty() {
                return self.send_gated(publish, prepared, &message, receipt);
            }
            // rabbitmq: whoever publishes is blocked, wherever the message goes.
            self.node.flow.note_alarm(&self.holder.session);
        }
        let verdicts = route.verdicts();
        let number =
            (self.mode == ChannelMode::Confirm).then(|| self.holder.number_publish(verdicts));
        if verdicts == 0 {
            self.confirms_due |= number.is_some();
            // Clients that match returns with confirms take the ack behind a return for that message's:
            // it is not gathered with others.
            if returned {
                self.send_due_confirms();
            }
            return;
        }
        let meta = prepared.meta(self.turn_time());
        self.holder.session.departed(u64::from(verdicts));
        let holder = &self.holder;
        let origin = || Origin::publish(holder, number, receipt);
        route.send(&self.node, &meta, &message, &mut self.inline, origin);
        self.end_full_turn();
    }

    /// The message may be for a queue that this node has not heard of: its publisher must not hear that all is well.
    #[cold]
    fn refuse_unsure(&mut self, receipt: Option<&Arc<CommitReceipt>>) {
        let holder = &self.holder;
        holder.traffic.publish.add(1);
        let number = (self.mode == ChannelMode::Confirm).then(|| holder.number_publish(1));
        self.confirms_due |= number.is_some();
        self.tell_rejected(Origin::publish(holder, number, receipt));
    }

    fn tell_rejected(&self, origin: Origin) {
        origin.departs();
        completion::tell(&self.node, &[origin], |_| Verdict::Rejected);
    }

    /// Sends a publish of which a part may have to wait for its queue, or is refused.
    #[cold]
    fn send_gated(
        &mut self,
        publish: &Publish<'_>,
        prepared: &Prepared,
        message: &NewMessage<'_>,
        receipt: Option<&Arc<CommitReceipt>>,
    ) {
        let meta = prepared.meta(self.turn_time());
        let (node, holder) = (&self.node, &self.holder);
        node.flow.note_alarm(&holder.session);
        let mut open: SmallVec<[Arc<Queue>; 4]> = SmallVec::new();
        let mut closed: SmallVec<[(Arc<Queue>, u32); 4]> = SmallVec::new();
        for queue in prepared.route.queues() {
            let bytes = queue.logical_bytes(message.lengths());
            let load = Load::of(bytes, message.blob_len() as u64);
            match queue.gate.admit(node, queue, holder, load) {
                Admission::In => open.push(queue.clone()),
                Admission::Wait => closed.push((queue.clone(), bytes)),
            }
        }
        let open = Route::of(open.into_iter());
        let route = Arc::new(open.with_delays_of(&prepared.route));
        let verdicts = route.verdicts() + closed.len() as u32;
        let number = (self.mode == ChannelMode::Confirm).then(|| holder.number_publish(verdicts));
        let origin = || Origin::publish(holder, number, receipt);
        if !route.is_empty() {
            holder.session.departed(u64::from(route.verdicts()));
            route.send(node, &meta, message, &mut self.inline, origin);
        }
        if closed.is_empty() {
            return self.end_full_turn();
        }
        // What is on its way to the same queues is ahead of what waits.
        self.inline.end(node);
        let mut waiting: Option<Arc<ParkedMessage>> = None;
        let is_of_commit = receipt.is_some();
        let may_wait = |queue: &Queue| is_of_commit || !holder.is_refused_by(queue.id);
        for (queue, bytes) in closed {
            if waiting.is_none() && may_wait(&queue) {
                waiting = ParkedMessage::new(node, holder, meta, message, is_of_commit);
            }
            // One that found no room is refused by every queue that it waits for.
            let message = waiting.clone().filter(|_| may_wait(&queue));
            let Some(message) = message else {
                self.confirms_due |= self.refuse(publish, &queue, origin());
                continue;
            };
            let parked = Parked {
                message,
                bytes,
                origin: origin(),
                since: meta.published_at,
                ticket: 0,
            };
            match queue.gate.park(node, &queue, holder, parked) {
                None => queue.let_in(node),
                Some(parked) => tell_parked(node, vec![parked], Verdict::Stored),
            }
        }
    }

    /// A message cannot wait for its queue.
    fn refuse(&self, publish: &Publish<'_>, queue: &Arc<Queue>, origin: Origin) -> bool {
        let (node, holder) = (&self.node, &self.holder);
        crate::client::flow::count(&node.flow.tally.no_room, 1);
        if publish.mandatory {
            self.return_refused(publish, queue);
        }
        self.tell_rejected(origin);
        if holder.publishes_plainly() {
            holder.refused_plainly(node, queue);
        }
        self.mode == ChannelMode::Confirm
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
        let outbox = &self.holder.session.options.outbox;
        outbox.push(
            self.holder.number,
            &[Outgoing::ReturnFull { message, queue }],
        );
    }

    fn end_full_turn(&mut self) {
        if self.inline.is_full() {
            self.inline.end(&self.node);
        }
    }

    /// Counts a publish for the channel and for its exchange.
    #[inline(always)]
    fn count(&mut self, publish: &Publish<'_>, route: &Arc<Route>, taken: bool) {
        self.holder.traffic.sizes.published(publish.body.len());
        let unroutable = match (route.is_empty() && !taken, publish.mandatory) {
            (false, _) => Unroutable::No,
            (true, true) => Unroutable::Returned,
            (true, false) => Unroutable::Dropped,
        };
        self.count_routed(route, 1, unroutable);
    }

    /// The same for so many, but for their sizes.
    #[inline(always)]
    fn count_routed(&mut self, route: &Arc<Route>, publishes: u64, unroutable: Unroutable) {
        let all_if = |holds: bool| if holds { publishes } else { 0 };
        let counts = SentCounts {
            published: publishes,
            to_confirm: all_if(self.mode == ChannelMode::Confirm),
            returned: all_if(unroutable == Unroutable::Returned),
            dropped: all_if(unroutable == Unroutable::Dropped),
        };
        let traffic = &self.holder.traffic;
        traffic.publish.add(publishes);
        if unroutable != Unroutable::No {
            traffic.return_unroutable.add(counts.returned);
            traffic.drop_unroutable.add(counts.dropped);
        }
        self.sending.published(&self.holder, route, counts);
    }

    // rabbitmq: the return comes before the confirm.
    fn return_unroutable(&self, message: &NewMessage<'_>) {
        let owner = bytes::Bytes::copy_from_slice(message.body);
        // rabbitmq: a returned message has lost its blind copies.
        let edited = match message.has_bcc {
            true => deliver::without_blind_copies(Properties::trusted(message.properties)),
            false => None,
        };
        let view = MessageView {
            exchange: message.exchange,
            routing_key: message.routing_key,
            properties: edited.as_deref().unwrap_or(message.properties),
            body: &owner,
            owner: &owner,
        };
        let outbox = &self.holder.session.options.outbox;
        outbox.push(self.holder.number, &[Outgoing::Return { message: view }]);
    }
}

/// Whether a publish has found no queue, and what became of it then.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unroutable {
    No,
    Returned,
    Dropped,
}

/// Whether a publish is for one queue by name, and has found it: no declaration or binding can add another.
fn names_its_queue(publish: &Publish<'_>, route: &Route) -> bool {
    let properties = Properties::trusted(publish.properties);
    let is_found = !route.is_empty() || route.has_replies();
    publish.exchange.is_empty() && is_found && !has_carbon_copies(properties)
}

/// A publish that passed its checks.
#[derive(Clone, Default)]
pub(super) struct Prepared {
    persistent: bool,
    priority: Option<u8>,
    expiration: Option<Millis>,
    route: Arc<Route>,
    /// Recent-history exchanges on its way.
    histories: Vec<ExchangeName>,
    /// The property block where the broker had to put in the name for direct replies.
    properties: Option<Vec<u8>>,
    /// Whether there are blind copies, which no consumer may see.
    has_bcc: bool,
    /// Whether changes that the node has missed might route it otherwise.
    is_unsure: bool,
    /// Whether it counts as routed without a queue: a direct reply, or a message that a control
    /// exchange accepted.
    is_taken: bool,
    /// The form in which the routing key is stored, if that is not the key itself.
    escaped_key: Option<Box<str>>,
}

impl Prepared {
    /// Forgets queues that were deleted since its route was found.
    pub(super) fn forget_deleted(&mut self, node: &Node) {
        let is_live = |queue: &&Arc<Queue>| node.queue(queue.id).is_some();
        if self.route.queues().all(|queue| is_live(&queue)) {
            return;
        }
        let live = Route::of(self.route.queues().filter(is_live).cloned());
        let live = live
            .with_delays_of(&self.route)
            .with_replies_of(&self.route);
        self.route = Arc::new(match self.route.exchange() {
            Some(exchange) => live.through_exchange(exchange.clone()),
            None => live,
        });
    }

    /// One publish for each part of its route that does not have the message yet. One without a route stays whole, so
    /// that it is returned.
    pub(super) fn split(mut self, node: &Node, progress: &mut Progress) -> Vec<Self> {
        let mut histories = std::mem::take(&mut self.histories);
        if progress.in_histories {
            histories.clear();
        }
        progress.in_histories |= !histories.is_empty() && !self.is_unsure;
        let mut routes = self.route.parts(node, progress);
        if self.route.is_empty() {
            routes.push(self.route.clone());
        } else if self.route.has_replies() && !progress.replied {
            routes.push(Arc::new(Route::default().with_replies_of(&self.route)));
            progress.replied = !self.is_unsure;
        }
        let parts = routes.into_iter().map(|route| Self {
            route,
            histories: std::mem::take(&mut histories),
            ..self.clone()
        });
        parts.collect()
    }

    /// Whether a message of this size passes all its queues' gates without a check.
    pub(super) fn is_free(&self, node: &Node, body_bytes: usize) -> bool {
        self.route.is_free(node, body_bytes)
    }

    /// The memory that it keeps alive. A route counts unless it is that of the `previous` publish.
    pub(super) fn heap_bytes(&self, previous: Option<&Self>) -> usize {
        let is_shared = previous.is_some_and(|previous| Arc::ptr_eq(&previous.route, &self.route));
        let route_bytes = match is_shared {
            true => 0,
            false => {
                size_of::<Route>()
                    + self.route.queues().count() * 2 * size_of::<u64>()
                    + self.route.reply_bytes()
            }
        };
        route_bytes
            + size_of_val(&self.histories[..])
            + self.escaped_key.as_deref().map_or(0, str::len)
            + self.properties.as_ref().map_or(0, Vec::len)
    }

    /// The ids of the queues and stores that it goes to.
    pub(super) fn targets(&self) -> Vec<QueueId> {
        self.route.targets()
    }

    /// The message as it is stored.
    fn message<'a>(&'a self, publish: &Publish<'a>) -> NewMessage<'a> {
        NewMessage {
            exchange: publish.exchange,
            routing_key: RoutingKey::with_escaped(publish.routing_key, self.escaped_key.as_deref()),
            properties: self.properties.as_deref().unwrap_or(publish.properties),
            body: publish.body,
            dead_lettered: false,
            has_bcc: self.has_bcc,
            keys_replaced: false,
        }
    }

    /// The group and its queues, if all that has to be done with the message is to stage it there.
    fn group_of_run(&self, node: &Node, body_bytes: usize) -> Option<(u32, &[u64])> {
        let group = self.route.sole_group()?;
        let is_plain =
            body_bytes <= RUN_BODY_BYTES_MAX && !self.is_unsure && self.histories.is_empty();
        (is_plain && self.route.is_free(node, body_bytes)).then_some(group)
    }

    /// What queues must know of the message when it is sent at `now`.
    fn meta(&self, now: Timestamp) -> EntryMeta {
        EntryMeta {
            persistent: self.persistent,
            priority: self.priority,
            published_at: now,
            expires_at: self.expiration.map(|span| now + span),
            delivery_count: 0,
            acquired_count: 0,
        }
    }
}
