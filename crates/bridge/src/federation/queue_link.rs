//! The link of a federated queue. It consumes from the upstream only while the local queue is empty
//! and has a consumer that is waiting.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use amqp::Table;
use broker::{Consume, DeclareQueue};
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::{ConsumerTag, QueueName};

use super::headers::{self, QueueOrigin};
use super::upstream::Upstream;
use super::{FederationLink, UPSTREAM_FAILED};
use crate::context::LinkContext;
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::forward::{AckMode, ForwardOptions, Forwarder};
use crate::message::{Message, Verdict};
use crate::naming::short_hash;
use crate::stop::Stop;

/// Why the link of a queue runs on no node.
pub(super) const UNAVAILABLE: &str = "the queue has no leader, or its node is down, drained or not \
                                      upgraded; the link starts when that changes";

/// Below the default of 0, so that the upstream's own consumers come first.
const CONSUMER_PRIORITY: i64 = -1;

/// What a link needs to know about its queue.
#[derive(PartialEq)]
pub(super) struct LocalQueue {
    pub(super) id: QueueId,
    pub(super) name: QueueName,
    /// Whether the node that runs the queue can run links.
    pub(super) is_available: bool,
    durable: bool,
    auto_delete: bool,
    arguments: Table,
}

impl LocalQueue {
    pub(super) fn of(record: &QueueRecord) -> Self {
        Self {
            id: record.id,
            name: record.name.clone(),
            is_available: true,
            durable: record.durable,
            auto_delete: record.auto_delete,
            arguments: (*record.arguments).clone(),
        }
    }
}

/// Returns the stop of a queue's link. It lasts until an operator restarts the link: that has no
/// parameter to pause, and pausing its upstream would stop the links of all other queues.
pub(super) fn stop_of<'a>(context: &'a LinkContext, queue: &LocalQueue) -> Stop<'a> {
    let hash = short_hash(&context.cell.status.lock().id.name);
    let name = format!("sluicemq_federation_stop.{}.{hash}", queue.id.0);
    Stop::new(context, name)
}

pub(super) async fn run(
    link: &FederationLink,
    queue: &LocalQueue,
    context: &LinkContext,
) -> Result<(), LinkError> {
    let (stop, is_restarted) = (stop_of(context, queue), &context.cell.is_restarted);
    if is_restarted.load(Ordering::Relaxed) {
        stop.clear().await?;
        is_restarted.store(false, Ordering::Relaxed);
    }
    let end = stop.guard(pin!(forward(link, queue, context))).await;
    if end.as_ref().is_err_and(LinkError::is_near_delivery_limit) {
        stop.store().await?;
    }
    end
}

async fn forward(
    link: &FederationLink,
    queue: &LocalQueue,
    context: &LinkContext,
) -> Result<(), LinkError> {
    let is_gone = || LinkError::new("the local queue is being declared or deleted");
    let upstream = link.upstream()?;
    let demand = context.broker().watch_queue_demand(queue.id);
    let mut demand = demand.ok_or_else(is_gone)?;
    let destination = link.connect_local(context).await?;
    let mut source = link.connect_upstream(context).await?;
    let remote = QueueName::new(link.remote_name());
    let prepared = prepare(&mut source, queue, &remote, upstream).await;
    prepared.map_err(|error| error.context(UPSTREAM_FAILED))?;

    let origin = QueueOrigin::new(&source.uri().to_string(), remote.as_str());
    let default_exchange = Arc::<str>::from("");
    let key = Arc::<[u8]>::from(queue.name.as_str().as_bytes());
    let rewrite = move |message: &mut Message| {
        if upstream.keeps_route {
            return headers::keep(message, upstream.trusts_user_id);
        }
        headers::rewrite(message, upstream.trusts_user_id, |headers, message| {
            origin.record(headers, message);
            Verdict::Forward
        });
        (message.exchange, message.routing_key) = (default_exchange.clone(), key.clone());
        Verdict::Forward
    };
    let options = ForwardOptions {
        ack_mode: upstream.ack_mode,
        mandatory: true,
        limit: None,
    };
    let mut forwarder = Forwarder::new(context, source, destination, options, rewrite).await?;
    forwarder.reconnect_with(Some(upstream.reconnect_delay), move || {
        link.connect_local(context)
    });
    let consume = Consume {
        queue: remote,
        consumer_tag: ConsumerTag::new(link.consumer_tag(upstream)),
        no_ack: upstream.ack_mode == AckMode::NoAck,
        exclusive: false,
        arguments: [("x-priority", CONSUMER_PRIORITY)].into_iter().collect(),
    };
    loop {
        let is_wanted = *demand.borrow_and_update();
        let source = forwarder.source();
        match (is_wanted, source.is_consuming()) {
            (true, false) => source.consume_nowait(consume.clone()).await?,
            (false, true) => source.cancel_nowait().await?,
            _ => {}
        }
        tokio::select! {
            biased;
            end = forwarder.run() => {
                end?;
                break;
            }
            changed = demand.changed() => changed.map_err(|_| is_gone())?,
        }
    }
    forwarder.finish().await
}

/// Declares the upstream queue like the local one, unless it exists.
async fn prepare(
    source: &mut Endpoint,
    queue: &LocalQueue,
    remote: &QueueName,
    upstream: &Upstream,
) -> Result<(), LinkError> {
    if !source.has_capability("consumer_priorities") {
        return Err(LinkError::new("it does not support consumer priorities"));
    }
    let declare = DeclareQueue {
        queue: remote.clone(),
        passive: false,
        durable: queue.durable,
        exclusive: false,
        auto_delete: queue.auto_delete,
        arguments: queue.arguments.clone(),
    };
    source.ensure_queue(declare).await?;
    let limit = upstream.delivery_limit_of(remote.as_str());
    source.set_delivery_limit(limit.or_declared(&queue.arguments));
    // The first message shows its size, and whether the local queue accepts messages.
    source.start_with_one();
    source.set_prefetch(upstream.prefetch_count).await
}
