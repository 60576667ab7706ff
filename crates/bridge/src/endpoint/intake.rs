//! Changes how many messages a link takes from a remote queue.
//!
//! A prefetch count applies only to later consumers, so a change replaces the consumer. Nothing here
//! waits for a reply, because the forwarder must stay cancel safe. A refusal fails the endpoint.

use broker::{Consume, DeclareQueue};
use broker_core::ConsumerTag;
use broker_core::arguments::QUORUM_CONSUMER_TIMEOUT;
use broker_core::settings::TIME_MS_MAX;

use super::overflow::Overflow;
use super::rabbitmq_release::has_free_nacks;
use super::request::Request;
use super::{End, Endpoint};
use crate::delivery_limit::{DeliveryLimit, Margin};
use crate::error::LinkError;

/// The tag of the consumer that stands in for the link's own, so that an auto-delete queue remains.
pub(super) const PLACEHOLDER: &str = "sluicemq-link-placeholder";

pub(super) struct Intake {
    /// Whether the endpoint is in another broker, and acknowledges the messages of a named queue.
    is_remote_queue: bool,
    /// The link's latest consumer, with its tag.
    pub(super) consume: Option<Consume>,
    /// Names the link's queue.
    pub(super) passive_declaration: Option<DeclareQueue>,
    delivery_limit: DeliveryLimit,
    /// The prefetch count of the link's definition.
    prefetch: u16,
    takes_one: bool,
}

impl Intake {
    pub(super) fn new(is_remote_queue: bool) -> Self {
        Self {
            is_remote_queue,
            consume: None,
            passive_declaration: None,
            delivery_limit: DeliveryLimit::Unknown,
            prefetch: 0,
            takes_one: false,
        }
    }

    /// Records the prefetch count of the definition. Returns the one to start with.
    pub(super) fn configure(&mut self, prefetch: u16) -> u16 {
        // Without a count, the link could be sent the whole queue only to discard it.
        let needs_count = self.is_remote_queue && prefetch == 0;
        self.prefetch = if needs_count { u16::MAX } else { prefetch };
        if self.takes_one { 1 } else { self.prefetch }
    }
}

impl Endpoint {
    /// Returns whether the other methods of this module apply.
    pub(crate) fn is_remote_queue(&self) -> bool {
        self.intake.is_remote_queue
    }

    /// Exempts a consumer of a remote queue from that queue's timeout, which would count against the
    /// messages that wait for the destination.
    pub(super) fn without_timeout(&self, mut consume: Consume) -> Consume {
        if self.is_remote_queue() && !consume.arguments.contains_key(QUORUM_CONSUMER_TIMEOUT) {
            let longest = TIME_MS_MAX.cast_signed();
            consume.arguments.push(QUORUM_CONSUMER_TIMEOUT, longest);
        }
        consume
    }

    /// Makes the next prefetch count 1, until [`Endpoint::take_many`]. The queue must be neither a
    /// stream nor deleted with its consumer.
    pub(crate) fn start_with_one(&mut self) {
        self.intake.takes_one = self.intake.is_remote_queue;
    }

    pub(crate) fn takes_one(&self) -> bool {
        self.intake.takes_one
    }

    pub(crate) fn configured_prefetch(&self) -> u16 {
        self.intake.prefetch
    }

    /// Sets the queue's delivery limit. Call it before the consumer starts.
    pub(crate) fn set_delivery_limit(&mut self, limit: DeliveryLimit) {
        self.intake.delivery_limit = limit;
        // A low limit may leave no return for the deliveries that the inbox would discard.
        if limit.is_low() {
            self.start_with_one();
        }
    }

    /// Returns whether the queue has a delivery limit to protect: it has been seen to count
    /// deliveries, or its limit is too low to wait for a redelivery.
    pub(crate) fn is_counting(&self) -> bool {
        let limit = self.intake.delivery_limit;
        let is_too_low = limit.margin(0) != Margin::Wide;
        limit != DeliveryLimit::Unlimited
            && self
                .inbox
                .with_overflow(|own| own.is_counting || is_too_low)
                == Some(true)
    }

    /// Returns the highest delivery count among the unacknowledged messages.
    pub(crate) fn highest_count(&self) -> u64 {
        let highest = self.inbox.with_overflow(|own| own.held_counts.highest());
        highest.unwrap_or(0)
    }

    /// Returns the margin of the unacknowledged message that is closest to the delivery limit.
    pub(crate) fn margin(&self) -> Margin {
        self.intake.delivery_limit.margin(self.highest_count())
    }

    /// Returns whether the messages that the link requeues itself keep their delivery count.
    pub(crate) fn has_free_nacks(&self) -> bool {
        has_free_nacks(&self.server_properties)
    }

    pub(crate) fn has_discarded(&self) -> bool {
        self.inbox.with_overflow(|own| own.has_discarded()) == Some(true)
    }

    pub(crate) fn set_memory_scarce(&self, is_scarce: bool) {
        self.inbox
            .with_overflow(|own| own.is_memory_scarce = is_scarce);
    }

    /// Returns whether the broker has answered all requests.
    pub(crate) fn is_answered(&self) -> bool {
        match &self.end {
            End::Local(_) => true,
            End::Remote(end) => end.is_answered(),
        }
    }

    /// Goes on with as many messages at a time as the definition allows and the inbox can hold.
    pub(crate) fn take_many(&mut self) -> Result<(), LinkError> {
        let fitting = self.inbox.with_overflow(|own| own.fitting_prefetch());
        let prefetch = fitting.unwrap_or(1).min(self.intake.prefetch);
        self.intake.takes_one = false;
        self.post(Request::Qos(prefetch))?;
        if let Some(consume) = self.wanted_consumer() {
            self.post_cancel(&consume.consumer_tag)?;
            self.post_consume(consume)?;
        }
        Ok(())
    }

    /// Replaces the consumer by one that takes a single message.
    pub(crate) fn start_placeholder(&mut self) -> Result<(), LinkError> {
        let Some(mut consume) = self.wanted_consumer() else {
            return Ok(());
        };
        let own = std::mem::replace(&mut consume.consumer_tag, ConsumerTag::new(PLACEHOLDER));
        self.post(Request::Qos(1))?;
        self.post_consume(consume)?;
        self.post_cancel(&own)
    }

    pub(crate) fn cancel_placeholder(&mut self) -> Result<(), LinkError> {
        self.post_cancel(&ConsumerTag::new(PLACEHOLDER))
    }

    /// Requeues the discarded deliveries. All earlier ones must have been acknowledged.
    pub(crate) fn requeue_discarded(&mut self) {
        let tag = self.inbox.with_overflow(Overflow::take_discarded).flatten();
        if let (Some(tag), End::Remote(end)) = (tag, &mut self.end) {
            end.requeue_through(tag);
        }
    }

    /// Cancels the consumers and requeues all that is not acknowledged.
    // rabbitmq: 4.3 counts a closed channel towards the delivery limit, but not a nack
    pub(crate) fn requeue_all(&mut self) {
        if let End::Remote(end) = &mut self.end {
            for tag in self.consumers.drain(..) {
                // A tag that has been sent before can be encoded.
                let _ = end.post(Request::Cancel(tag), true);
            }
            // amqp: with `multiple`, 0 means all
            end.requeue_through(0);
        }
    }

    fn wanted_consumer(&self) -> Option<Consume> {
        self.intake.consume.clone().filter(|_| self.is_consuming())
    }

    pub(super) fn post_consume(&mut self, consume: Consume) -> Result<(), LinkError> {
        self.consumers.push(consume.consumer_tag.clone());
        self.post(Request::Consume(consume))
    }

    fn post_cancel(&mut self, tag: &ConsumerTag) -> Result<(), LinkError> {
        let Some(at) = self.consumers.iter().position(|own| own == tag) else {
            return Ok(());
        };
        let tag = self.consumers.remove(at);
        self.post(Request::Cancel(tag))
    }

    pub(super) fn post(&mut self, request: Request) -> Result<(), LinkError> {
        match &mut self.end {
            End::Local(_) => Ok(()),
            End::Remote(end) => end.post(request, false),
        }
    }
}
