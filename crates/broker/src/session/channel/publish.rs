//! `basic.publish`: the hot path from a client's message to its queues.
//!
//! A publish is validated and routed (`prepare`), unless it matches the previous one
//! (`publish_cache`). It then takes one of three paths:
//!
//! - In a transaction, it is buffered until the commit.
//! - If it is small and only has to be staged with one group, it joins the channel's batch
//!   (`publish_batch`).
//! - Otherwise [`Channel::send`] sends it by itself. That handles returns, direct replies,
//!   transient queues and admission control.

use std::ptr;
use std::sync::Arc;

use amqp::{Content, Properties};
use broker_core::channel::{ChannelMode, Verdict};
use broker_core::{ExchangeName, Refusal};

use super::Channel;
use super::prepare::Prepared;
use super::publish_cache::Precedent;
use super::publish_counts::Unroutable;
use crate::client::outbox::Outgoing;
use crate::client::trace::TraceCopy;
use crate::engine::{complete, firehose};
use crate::format::batch::{NewMessage, PutPublish};
use crate::format::blind_copies::without_blind_copies;
use crate::format::message_view::MessageView;
use crate::format::routing_key::RoutingKey;
use crate::log::completion::{CommitReceipt, Origin};

/// A message as a client publishes it.
#[derive(Clone, Copy, Debug)]
pub struct Publish<'a> {
    /// The target exchange. Empty means the default exchange.
    pub exchange: &'a str,
    /// The routing key: up to 255 arbitrary bytes.
    pub routing_key: &'a [u8],
    /// Whether to return the message if it is unroutable.
    pub mandatory: bool,
    /// Not implemented. A publish with this flag is refused.
    pub immediate: bool,
    /// The raw property block, which the caller has validated.
    pub properties: &'a [u8],
    /// The message body.
    pub body: &'a [u8],
}

impl Channel {
    /// Handles `basic.publish`. This does not wait for the message to be stored. A publisher
    /// confirm reports when it is safe.
    ///
    /// # Errors
    /// The exchange is missing or internal, the user may not publish to it, or a property is
    /// invalid.
    pub fn publish(&mut self, publish: Publish<'_>) -> Result<(), Refusal> {
        self.publish_row(publish, || None)
    }

    /// Checks a publish before its body of this size has been received.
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

    /// Publishes `first` like [`Channel::publish`], and then one message for each content that
    /// `more` returns. Those publishes must differ from the first only in their content, and must
    /// all have been received already.
    ///
    /// # Errors
    /// The same as for [`Channel::publish`]. The publishes before the refused one take effect, and
    /// `more` is not called again.
    pub fn publish_row<'a>(
        &mut self,
        first: Publish<'a>,
        mut more: impl FnMut() -> Option<Content<'a>>,
    ) -> Result<(), Refusal> {
        if first.immediate {
            return Err(Refusal::ImmediateNotSupported);
        }
        // The cache is not put back after a refusal, because that closes the channel.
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

    /// Adds the following publishes to the batch as long as they take exactly the same path as the
    /// one just added. Returns the first that does not.
    ///
    /// Metadata, alarms and admission control are not checked again. This is safe because all of
    /// these publishes had already been received when they were checked for the first one.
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

    /// Validates and routes a publish, unless the cache matches it. Afterwards the cache holds its
    /// result.
    #[inline(always)]
    fn judge(&mut self, publish: &Publish<'_>, precedent: &mut Precedent) -> Result<(), Refusal> {
        // Read both before routing, because they may change in the meantime.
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

    /// Accepts a validated publish. Returns its position in the channel's batch if adding it there
    /// was all that it needed.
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

    /// Accepts a validated publish, bypassing the channel's batch and any transaction.
    pub(super) fn take_singly(&mut self, publish: &Publish<'_>, prepared: &Prepared) {
        let session = &self.holder.session;
        self.access.charge(session, publish.body.len());
        if self.node.firehose.runs_in(&session.options.vhost) {
            self.tell_published(publish, prepared);
        }
        self.send(publish, prepared, None);
    }

    /// Publishes a firehose copy of a publish.
    // rabbitmq: a publish in a transaction is traced when it arrives, not at the commit.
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
        let copy = TraceCopy::published(&self.node.firehose, &self.holder, &message, queues);
        firehose::publish(&self.node, &self.holder.session.options.vhost, copy);
    }

    /// Adds the message to the recent-history exchanges that it passed through.
    fn remember(&self, message: &NewMessage<'_>, histories: &[ExchangeName]) {
        let vhost = &self.holder.session.options.vhost;
        for exchange in histories {
            self.node
                .histories
                .remember(&self.node, vhost, exchange, message);
        }
    }

    /// Sends a validated publish to its targets. A publish that is part of a commit reports its
    /// outcome to `receipt`. The message's TTL starts here, so in a transaction it starts at the
    /// commit.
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
            // rabbitmq: an alarm blocks every publisher, wherever its message goes.
            self.node.flow.note_alarm(&self.holder.session);
        }
        let verdicts = route.verdicts();
        let number =
            (self.mode == ChannelMode::Confirm).then(|| self.holder.number_publish(verdicts));
        if verdicts == 0 {
            self.confirms_due |= number.is_some();
            // Clients that match returns with confirms assume that the ack after a return belongs
            // to that message, so it must not be merged with other acks.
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

    /// Rejects a publish whose route may be stale. The message may be meant for a queue that this
    /// node does not know yet, so its publisher must not get a positive confirm.
    #[cold]
    fn refuse_unsure(&mut self, receipt: Option<&Arc<CommitReceipt>>) {
        let holder = &self.holder;
        holder.traffic.publish.add(1);
        let number = (self.mode == ChannelMode::Confirm).then(|| holder.number_publish(1));
        self.confirms_due |= number.is_some();
        self.tell_rejected(Origin::publish(holder, number, receipt));
    }

    pub(super) fn tell_rejected(&self, origin: Origin) {
        origin.departs();
        complete::tell(&self.node, &[origin], |_| Verdict::Rejected);
    }

    pub(super) fn end_full_turn(&mut self) {
        if self.inline.is_full() {
            self.inline.end(&self.node);
        }
    }

    // rabbitmq: the return comes before the confirm.
    fn return_unroutable(&self, message: &NewMessage<'_>) {
        let owner = bytes::Bytes::copy_from_slice(message.body);
        // rabbitmq: the `BCC` header is removed from a returned message.
        let edited = match message.has_bcc {
            true => without_blind_copies(Properties::trusted(message.properties)),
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
