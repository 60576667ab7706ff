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
use broker_core::channel::{ChannelMode, PublishOutcome};
use broker_core::{ExchangeName, Refusal};

use super::Channel;
use super::prepare::PreparedPublish;
use super::publish_cache::PublishCache;
use super::publish_counts::Unroutable;
use super::publish_owned::Unstaged;
use crate::client::channel_state::plain_publishes::routed_while_cut_off;
use crate::client::trace::TraceCopy;
use crate::engine::route::stage_replies;
use crate::engine::{complete, firehose};
use crate::format::batch::{EncodedPublish, NewMessage};
use crate::format::message_view::MessageView;
use crate::format::routing_key::RoutingKey;
use crate::log::completion::{CommitReceipt, Completion};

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
        self.publish_run(publish, || None)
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
        let checked = self
            .access
            .check_publish(&self.node, exchange, routing_key, properties);
        match checked {
            Err(refusal) if !self.access.is_undecided(&refusal) => Err(refusal),
            // An undecided publish is checked again when it is complete.
            _ => self.access.check_size(body_bytes),
        }
    }

    /// Publishes `first` like [`Channel::publish`], and then one message for each content that
    /// `more` returns. Those publishes must differ from the first only in their content, and must
    /// all have been received already. The run ends early when nothing more can be parked.
    ///
    /// # Errors
    /// The same as for [`Channel::publish`]. The publishes before the refused one take effect, and
    /// `more` is not called again.
    pub fn publish_run<'a>(
        &mut self,
        first: Publish<'a>,
        mut more: impl FnMut() -> Option<Content<'a>>,
    ) -> Result<(), Refusal> {
        if first.immediate {
            return Err(Refusal::ImmediateNotSupported);
        }
        // The cache is not put back after a refusal, because that closes the channel.
        let mut cache = self.publish_cache.take().unwrap_or_default();
        let mut publish = first;
        loop {
            self.validate(&publish, &mut cache)?;
            let next = match self.accept(&publish, &cache.prepared)? {
                Some(put) if cache.is_reusable() => {
                    self.accept_matching((&put, publish.properties), &cache, &mut more)
                }
                _ if self.state.connection.flow.has_excess() => None,
                _ => more(),
            };
            let Some(next) = next else {
                break;
            };
            (publish.properties, publish.body) = (next.properties.raw(), next.body);
        }
        self.publish_cache = Some(cache);
        Ok(())
    }

    /// Adds the following publishes to the batch as long as they take exactly the same path as the
    /// one just added. Returns the first that does not.
    ///
    /// Metadata, alarms and admission control are not checked again. This is safe because all of
    /// these publishes had already been received when they were checked for the first one.
    #[inline(always)]
    fn accept_matching<'a>(
        &mut self,
        (put, properties): (&EncodedPublish, &[u8]),
        cache: &PublishCache,
        more: &mut impl FnMut() -> Option<Content<'a>>,
    ) -> Option<Content<'a>> {
        let mut taken = 0;
        let other = loop {
            let Some(next) = more() else {
                break None;
            };
            let own = Some(next.properties.raw()).filter(|own| !ptr::eq(*own, properties));
            let bytes = next.body.len();
            let is_alike = self.batch.has_capacity_for(bytes)
                && !self.node.context().flow.memory.needs_check(bytes as u64)
                && self.access.check_size(bytes).is_ok()
                && own.is_none_or(|own| cache.matches_properties(own));
            if !is_alike {
                break Some(next);
            }
            self.access.charge(&self.state.connection, bytes);
            self.state.traffic.sizes.record(bytes);
            self.batch.add_matching(put, own, next.body);
            taken += 1;
        };
        self.count_routed(&cache.prepared.route, taken, Unroutable::No);
        other
    }

    /// Validates and routes a publish, unless the cache matches it. Afterwards the cache holds its
    /// result.
    #[inline(always)]
    pub(super) fn validate(
        &mut self,
        publish: &Publish<'_>,
        cache: &mut PublishCache,
    ) -> Result<(), Refusal> {
        // Read both before routing, because they may change in the meantime.
        let (is_cut_off, version) = (self.node.is_cut_off(), self.node.engine.metadata.version());
        if !is_cut_off && cache.matches(publish, version) {
            return self.access.check_size(publish.body.len());
        }
        let prepared = self.prepare(publish, is_cut_off)?;
        // A publish to a control exchange is not routed, and must be executed every time.
        let is_routed = prepared.route.exchange().is_some();
        let holds_for_others = !is_cut_off
            && prepared.properties.is_none()
            && is_routed
            && self.routes.is_last_reusable();
        cache.set(publish, prepared, holds_for_others.then_some(version));
        Ok(())
    }

    /// Accepts a validated publish. Returns its position in the channel's batch if adding it there
    /// was all that it needed.
    #[inline(always)]
    pub(super) fn accept(
        &mut self,
        publish: &Publish<'_>,
        prepared: &PreparedPublish,
    ) -> Result<Option<EncodedPublish>, Refusal> {
        self.access
            .charge(&self.state.connection, publish.body.len());
        let vhost = &self.state.connection.options.vhost;
        let is_traced = self.node.context().firehose.is_tracing(vhost);
        if is_traced {
            self.trace_publish(publish, prepared);
        }
        if self.mode == ChannelMode::Tx {
            return self
                .buffer_publish(publish, prepared.clone())
                .map(|()| None);
        }
        let Some(group) = prepared.batch_group(&self.node, publish.body.len()) else {
            self.send(publish, prepared, None);
            return Ok(None);
        };
        self.count_publish(publish, &prepared.route, false);
        let meta = prepared.meta(self.turn_time());
        let put = self.add_to_batch(group, &meta, &prepared.message(publish));
        Ok((!is_traced).then_some(put))
    }

    /// Accepts a validated publish, bypassing the channel's batch and any transaction.
    pub(super) fn accept_unbatched(&mut self, publish: &Publish<'_>, prepared: &PreparedPublish) {
        self.charge_and_trace(publish, prepared);
        self.send(publish, prepared, None);
    }

    /// Charges a publish to the rate limits, and copies it to the firehose.
    pub(super) fn charge_and_trace(&mut self, publish: &Publish<'_>, prepared: &PreparedPublish) {
        let session = &self.state.connection;
        self.access.charge(session, publish.body.len());
        if self
            .node
            .context()
            .firehose
            .is_tracing(&session.options.vhost)
        {
            self.trace_publish(publish, prepared);
        }
    }

    /// Publishes a firehose copy of a publish.
    // rabbitmq: a publish in a transaction is traced when it arrives, not at the commit.
    #[cold]
    fn trace_publish(&self, publish: &Publish<'_>, prepared: &PreparedPublish) {
        let owner = bytes::Bytes::copy_from_slice(publish.body);
        let message = MessageView {
            exchange: publish.exchange,
            routing_key: RoutingKey::new(publish.routing_key),
            properties: prepared.properties.as_deref().unwrap_or(publish.properties),
            body: &owner,
            owner: &owner,
        };
        let queues = prepared.route.queue_names(&self.node.engine);
        let copy =
            TraceCopy::published(&self.node.context().firehose, &self.state, &message, queues);
        firehose::publish(
            &self.node.engine,
            &self.state.connection.options.vhost,
            copy,
        );
    }

    /// Adds the message to the recent-history exchanges that it passed through.
    fn record_in_histories(&self, message: &NewMessage<'_>, histories: &[ExchangeName]) {
        let vhost = &self.state.connection.options.vhost;
        for exchange in histories {
            self.node
                .engine
                .recent_histories
                .record(&self.node.engine, vhost, exchange, message);
        }
    }

    /// Sends a validated publish to its targets. A publish that is part of a commit reports its
    /// outcome to `receipt`. The message's TTL starts here, so in a transaction it starts at the
    /// commit.
    pub(super) fn send(
        &mut self,
        publish: &Publish<'_>,
        prepared: &PreparedPublish,
        receipt: Option<&Arc<CommitReceipt>>,
    ) {
        self.send_or_hand_back(publish, prepared, receipt, false);
    }

    /// Like [`Channel::send`]. With `hands_back`, a message that only has to be staged with one group
    /// is left to the caller.
    #[inline(always)]
    pub(super) fn send_or_hand_back(
        &mut self,
        publish: &Publish<'_>,
        prepared: &PreparedPublish,
        receipt: Option<&Arc<CommitReceipt>>,
        hands_back: bool,
    ) -> Option<Unstaged> {
        self.flush_batch();
        let message = prepared.message(publish);
        if prepared.route_may_be_stale {
            if self.mode != ChannelMode::Plain {
                self.reject_stale_route(receipt);
                return None;
            }
            // The queues that this node knows still get it, but `close-ok` would confirm it.
            let (publishes, number) = (&self.state.plain_publishes, self.state.number);
            publishes.record_loss(|| routed_while_cut_off(number));
        }
        self.record_in_histories(&message, &prepared.histories);
        let route = &prepared.route;
        let replies;
        let forwarded: &[_] = if route.has_replies() {
            replies = route.forward_replies(&self.node.engine, &message);
            &replies
        } else {
            &[]
        };
        let taken = prepared.counts_as_routed;
        if !prepared.is_counted {
            self.count_publish(publish, route, taken);
        }
        let returned = route.is_empty() && publish.mandatory && !taken;
        if returned {
            self.send_due_confirms();
            self.state.return_unroutable(&message);
        }
        if !route.skips_admission(&self.node.engine, message.body.len()) {
            if !route.is_empty() {
                return self.send_with_admission(
                    publish, prepared, &message, forwarded, receipt, hands_back,
                );
            }
            // rabbitmq: an alarm blocks every publisher, wherever its message goes.
            self.node
                .context()
                .flow
                .block_if_alarmed(&self.state.connection);
        }
        let outcome_count = route.outcome_count() + forwarded.len() as u32;
        let number =
            (self.mode == ChannelMode::Confirm).then(|| self.state.register_publish(outcome_count));
        if outcome_count == 0 {
            self.confirms_due |= number.is_some();
            // Clients that match returns with confirms assume that the ack after a return belongs
            // to that message, so it must not be merged with other acks.
            if returned {
                self.send_due_confirms();
            }
            return None;
        }
        let meta = prepared.meta(self.turn_time());
        self.state.connection.submit(u64::from(outcome_count));
        let channel = &self.state;
        let completion = || Completion::publish(channel, number, receipt);
        stage_replies(&self.node.engine, forwarded, &meta, completion);
        if hands_back && let Some(unstaged) = Unstaged::of(route, meta, completion) {
            return Some(unstaged);
        }
        route.send(
            &self.node.engine,
            &meta,
            &message,
            &mut self.transient,
            completion,
        );
        self.flush_transient_if_full();
        None
    }

    /// Rejects a publish whose route may be stale. The message may be meant for a queue that this
    /// node does not know yet, so its publisher must not get a positive confirm.
    #[cold]
    fn reject_stale_route(&mut self, receipt: Option<&Arc<CommitReceipt>>) {
        let channel = &self.state;
        channel.traffic.publish.add(1);
        let number = (self.mode == ChannelMode::Confirm).then(|| channel.register_publish(1));
        self.confirms_due |= number.is_some();
        self.complete_as_rejected(Completion::publish(channel, number, receipt));
    }

    pub(super) fn complete_as_rejected(&self, completion: Completion) {
        completion.mark_submitted();
        complete::report_outcomes(&self.node.engine, &[completion], |_| {
            PublishOutcome::Rejected
        });
    }

    pub(super) fn flush_transient_if_full(&mut self) {
        if self.transient.is_full() {
            self.transient.flush(&self.node.engine);
        }
    }
}
