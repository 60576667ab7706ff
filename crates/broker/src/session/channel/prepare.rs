//! Validates a publish and finds its route.

use std::sync::Arc;

use amqp::{Properties, PropertiesBuilder, SHORT_STRING_BYTES_MAX};
use broker_core::metadata::{GroupId, QueueId};
use broker_core::router::has_carbon_copies;
use broker_core::{ExchangeName, Millis, Refusal, Timestamp, expiration};

use super::Channel;
use super::publish::Publish;
use super::publish_batch::BATCHED_BODY_BYTES_MAX;
use super::publish_cache::BrokerHeaders;
use crate::engine::direct_reply::REPLY_QUEUE;
use crate::engine::route::Route;
use crate::format::batch::{EntryMeta, NewMessage};
use crate::format::routing_key::RoutingKey;
use crate::log::republish_progress::RepublishProgress;
use crate::queue::Queue;
use crate::session::node::Node;

impl Channel {
    /// Validates a publish and finds its route. A publish to a control exchange is executed here.
    #[inline(always)]
    pub(super) fn prepare(
        &mut self,
        publish: &Publish<'_>,
        is_cut_off: bool,
    ) -> Result<PreparedPublish, Refusal> {
        match self.only_queue.clone() {
            Some(queue) => self.prepare_for_queue(&queue, publish, is_cut_off),
            None => self.prepare_routed(publish, is_cut_off),
        }
    }

    /// Like [`Channel::prepare`], always with the publish's own exchange and routing key.
    #[inline(never)]
    pub(super) fn prepare_routed(
        &mut self,
        publish: &Publish<'_>,
        is_cut_off: bool,
    ) -> Result<PreparedPublish, Refusal> {
        let properties = Properties::trusted(publish.properties);
        let (exchange, key) = (publish.exchange, publish.routing_key);
        if let Err(refusal) = self
            .access
            .check_publish(&self.node, exchange, key, properties)
        {
            return Err(self.keep_if_undecided(publish, refusal));
        }
        self.access.check_size(publish.body.len())?;
        let scan = properties.scan();
        let vhost = &self.state.connection.options.vhost;
        let control_exchange = self.node.control_exchange(vhost, exchange)?;
        // Only the HTTP API can send a longer key.
        if key.len() > SHORT_STRING_BYTES_MAX {
            return Err(Refusal::NameTooLong {
                what: "routing key".into(),
            });
        }
        let route = if control_exchange.is_some() {
            Ok(Arc::default())
        } else {
            self.routes.route(
                &self.node.engine,
                vhost,
                publish.exchange,
                publish.routing_key,
                properties,
            )
        };
        // rabbitmq: if there are several errors, the order of precedence is the exchange,
        // `reply_to`, the expiration, the `CC` and `BCC` headers, and `user_id`.
        let route = match route {
            Err(error) if !matches!(error, Refusal::InvalidCarbonCopy { .. }) => return Err(error),
            route => route,
        };
        let wants_replies = self.check_reply_to(scan.reply_to)?;
        let expiration = scan.expiration.map(expiration::parse).transpose()?;
        let route = route?;
        if let Some(claimed) = scan.user_id
            && !self.trusts_user_ids
        {
            self.access.check_user_id(&self.node, claimed)?;
        }
        if let Some(control_exchange) = control_exchange {
            let taken = self
                .node
                .publish_command(control_exchange, &self.state, publish)?;
            return Ok(PreparedPublish {
                counts_as_routed: taken,
                ..PreparedPublish::default()
            });
        }
        let headers = BrokerHeaders::of(properties);
        Ok(PreparedPublish {
            persistent: scan.delivery_mode == Some(2),
            priority: scan.priority,
            expiration,
            was_cut_off: is_cut_off,
            route_may_be_stale: is_cut_off && !targets_queue_by_name(publish, &route),
            counts_as_routed: route.has_replies(),
            route,
            histories: self.routes.take_histories(),
            properties: wants_replies.then(|| self.with_reply_name(properties)),
            is_counted: false,
            has_trusted_history: false,
            is_disk_neutral: false,
            headers,
            has_delivery_time: headers.has_delivery_time,
            is_moved: false,
        })
    }

    /// Returns whether the publish requests direct replies. Refuses it if the channel has no direct
    /// reply consumer.
    fn check_reply_to(&self, reply_to: Option<&[u8]>) -> Result<bool, Refusal> {
        let wants_replies = reply_to == Some(REPLY_QUEUE.as_bytes());
        if wants_replies && self.reply_consumer.is_none() {
            return Err(Refusal::ReplyConsumerMissing);
        }
        Ok(wants_replies)
    }

    /// Returns the property block with `reply_to` set to the channel's generated reply name.
    fn with_reply_name(&self, properties: Properties<'_>) -> Vec<u8> {
        let builder = PropertiesBuilder::from(properties);
        match &self.reply_consumer {
            Some((_, name)) => builder.reply_to(name.as_str()).build(),
            None => builder.build(),
        }
    }
}

/// Returns whether a publish addresses one queue by name and has found it. No declaration or
/// binding can add a target to such a route.
fn targets_queue_by_name(publish: &Publish<'_>, route: &Route) -> bool {
    let properties = Properties::trusted(publish.properties);
    let is_found = !route.is_empty() || route.has_replies();
    publish.exchange.is_empty() && is_found && !has_carbon_copies(properties)
}

/// A publish that has been validated and routed.
#[derive(Clone, Default)]
pub(super) struct PreparedPublish {
    pub(super) persistent: bool,
    priority: Option<u8>,
    expiration: Option<Millis>,
    pub(super) route: Arc<Route>,
    /// The recent-history exchanges that it passed through.
    pub(super) histories: Vec<ExchangeName>,
    /// The rewritten property block, if the broker had to insert the direct reply name.
    pub(super) properties: Option<Vec<u8>>,
    pub(super) headers: BrokerHeaders,
    /// Whether it has a delivery time, and the cluster obeys that.
    has_delivery_time: bool,
    /// Whether it takes the place of a message that is removed afterwards, and so is no duplicate.
    pub(super) is_moved: bool,
    /// Whether it was routed while the node was cut off.
    was_cut_off: bool,
    /// Whether metadata changes that the node has missed might route it differently.
    pub(super) route_may_be_stale: bool,
    /// Whether it counts as routed without a queue: a direct reply, or a message that a control
    /// exchange accepted.
    pub(super) counts_as_routed: bool,
    /// Whether it is a part of a publish that has been counted as a whole.
    pub(super) is_counted: bool,
    /// Whether its `x-death` headers count as this broker's own, and are continued.
    pub(super) has_trusted_history: bool,
    /// Whether it replaces a message that takes as much disk space, and so passes the disk limits.
    pub(super) is_disk_neutral: bool,
}

impl PreparedPublish {
    /// Removes the queues that have been deleted since it was routed. If the node was cut off then,
    /// the deletion may have come first, and the name may belong to a new queue.
    pub(super) fn remove_deleted_queues(&mut self, node: &Node) {
        let routed_count = self.route.queue_count();
        self.retain_queues(|queue| node.engine.queue_or_replacement(queue.id).is_some());
        self.route_may_be_stale |= self.was_cut_off && self.route.queue_count() < routed_count;
    }

    /// Removes the queues from its route that `is_kept` does not select.
    pub(super) fn retain_queues(&mut self, is_kept: impl Fn(&Queue) -> bool) {
        if self.route.queues().all(|queue| is_kept(queue)) {
            return;
        }
        let kept = Route::of(self.route.queues().filter(|queue| is_kept(queue)).cloned());
        let kept = kept
            .with_delays_of(&self.route)
            .with_replies_of(&self.route);
        self.route = Arc::new(match self.route.exchange() {
            Some(exchange) => kept.with_exchange(exchange.clone()),
            None => kept,
        });
    }

    /// Splits it into one publish for each part of its route that does not have the message yet. An
    /// unroutable publish is kept whole, so that it is returned.
    pub(super) fn split(mut self, node: &Node, progress: &mut RepublishProgress) -> Vec<Self> {
        let mut histories = std::mem::take(&mut self.histories);
        if progress.in_histories {
            histories.clear();
        }
        progress.in_histories |= !histories.is_empty() && !self.route_may_be_stale;
        let mut routes = self.route.parts(&node.engine, progress);
        if self.route.is_empty() {
            routes.push(self.route.clone());
        } else if self.route.has_replies() && !progress.replied {
            routes.push(Arc::new(Route::default().with_replies_of(&self.route)));
            progress.replied = !self.route_may_be_stale;
        }
        let parts = routes.into_iter().map(|route| Self {
            route,
            histories: std::mem::take(&mut histories),
            ..self.clone()
        });
        parts.collect()
    }

    /// Returns whether a message of this size can skip the admission control of all its queues.
    pub(super) fn skips_admission(&self, node: &Node, body_bytes: usize) -> bool {
        self.route.skips_admission(&node.engine, body_bytes)
    }

    /// Returns the heap memory that it keeps alive. Its route is not counted if the `previous`
    /// publish shares it.
    pub(super) fn heap_bytes(&self, previous: Option<&Self>) -> usize {
        let is_shared = previous.is_some_and(|previous| Arc::ptr_eq(&previous.route, &self.route));
        let route_bytes = if is_shared {
            0
        } else {
            size_of::<Route>()
                + self.route.queues().count() * 2 * size_of::<u64>()
                + self.route.reply_bytes()
        };
        route_bytes
            + size_of_val(&self.histories[..])
            + self.properties.as_ref().map_or(0, Vec::len)
    }

    /// Returns the ids of its target queues and delay stores.
    pub(super) fn targets(&self) -> Vec<QueueId> {
        self.route.targets()
    }

    /// Returns the message in the form in which it is stored.
    pub(super) fn message<'a>(&'a self, publish: &Publish<'a>) -> NewMessage<'a> {
        NewMessage {
            exchange: publish.exchange,
            routing_key: RoutingKey::new(publish.routing_key),
            properties: self.properties.as_deref().unwrap_or(publish.properties),
            body: publish.body,
            dead_lettered: self.has_trusted_history,
            has_bcc: self.headers.has_bcc,
            keys_replaced: false,
        }
    }

    /// Returns the group and its queue ids if the message only needs to be staged there, and can
    /// therefore join the channel's publish batch.
    pub(super) fn batch_group(&self, node: &Node, body_bytes: usize) -> Option<(GroupId, &[u64])> {
        let group = self.route.sole_group()?;
        let is_plain = body_bytes <= BATCHED_BODY_BYTES_MAX
            && !self.route_may_be_stale
            && self.histories.is_empty();
        (is_plain && self.route.skips_admission(&node.engine, body_bytes)).then_some(group)
    }

    /// Returns the attributes that queues need for the message when it is sent at `now`.
    pub(super) fn meta(&self, now: Timestamp) -> EntryMeta {
        EntryMeta {
            persistent: self.persistent,
            priority: self.priority,
            published_at: now,
            expires_at: self.expiration.map(|span| now + span),
            has_delivery_time: self.has_delivery_time,
            is_moved: self.is_moved,
            ..EntryMeta::default()
        }
    }
}
