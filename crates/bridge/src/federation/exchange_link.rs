//! The link of a federated exchange. It consumes from its buffer on the upstream, and keeps the
//! upstream's bindings in line with the local ones.
//!
//! The buffer outlives restarts and edits. It is deleted only after it has been unbound and its
//! messages have been forwarded: when its arguments must change, and when the link is removed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use amqp::{ReplyCode, Table};
use broker::{Consume, DeclareExchange};
use broker_core::exchange::ExchangeKind;
use broker_core::exchange::hops::BrokerIdentity;
use broker_core::metadata::{Binding, ExchangeRecord};
use broker_core::{ConsumerTag, ExchangeName, Metadata, QueueName};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::bindings::BindingPath;
use super::buffer::{Buffer, find_queue, has_code, has_exchange};
use super::headers::{self, ExchangeOrigin};
use super::lock::BufferLock;
use super::plan::Plan;
use super::upstream::Upstream;
use super::{FederationLink, UPSTREAM_FAILED};
use crate::context::LinkContext;
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::forward::{AckMode, ForwardOptions, Forwarder};
use crate::link::{Link, REBIND_INTERVAL};
use crate::message::{Message, Verdict};
use crate::naming::fix_cluster_name;
use crate::supervisor::pause_after;

/// How often a link that empties a queue asks whether messages are left.
const DRAIN_INTERVAL: Duration = Duration::from_millis(20);
/// How long a removed link waits before it unbinds its buffer. A policy that is deleted and set
/// again within this time loses no message.
const CLEAN_UP_DELAY: Duration = Duration::from_secs(1);

/// What a link needs to know about its exchange.
#[derive(PartialEq)]
pub(super) struct LocalExchange {
    pub(super) name: ExchangeName,
    kind: ExchangeKind,
    durable: bool,
    auto_delete: bool,
    arguments: Table,
    state: SharedState,
}

/// State that outlasts an attempt. It is not part of the definition, so all values are equal.
#[derive(Default)]
struct SharedState {
    bindings_changed: Notify,
    /// Whether the upstream has closed a connection because it lacks the internal exchange's type.
    needs_fanout: AtomicBool,
}

impl PartialEq for SharedState {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl LocalExchange {
    pub(super) fn of(record: &ExchangeRecord) -> Self {
        Self {
            name: record.name.clone(),
            kind: record.kind,
            durable: record.durable,
            auto_delete: record.auto_delete,
            arguments: record.arguments.clone(),
            state: SharedState::default(),
        }
    }

    pub(super) fn notify_bindings_changed(&self) {
        self.state.bindings_changed.notify_one();
    }
}

pub(super) async fn run(
    link: &FederationLink,
    exchange: &LocalExchange,
    context: &LinkContext,
) -> Result<(), LinkError> {
    fix_cluster_name(context).await?;
    let (source, buffer) = connect(link, exchange, context).await?;
    let mut attempt = Attempt::new(link, exchange, context, source, buffer).await?;
    let set_up = attempt.set_up().await;
    let needs_fanout = &exchange.state.needs_fanout;
    needs_fanout.store(
        set_up.is_err() && attempt.buffer.uses_fanout,
        Ordering::Relaxed,
    );
    if context.stop_reason().is_none() {
        set_up.map_err(|error| error.context(UPSTREAM_FAILED))?;
        attempt.forward().await?;
    }
    attempt.forwarder.finish().await
}

/// Deletes the buffer of a link that is no longer defined, unless another link uses it.
pub(super) async fn clean_up(
    link: &FederationLink,
    exchange: &LocalExchange,
    context: &LinkContext,
) -> Result<(), LinkError> {
    sleep(CLEAN_UP_DELAY).await;
    let remaining = remaining_links(&context.broker().metadata(), link, exchange);
    if remaining
        .iter()
        .flatten()
        .any(|other| may_share_buffer(link, other))
    {
        return Ok(());
    }
    let (mut source, buffer) = connect(link, exchange, context).await?;
    // The lock is held until the endpoint is closed.
    BufferLock::acquire(&mut source, &buffer.queue()).await?;
    let found = find_queue(&mut source, &buffer.queue()).await?;
    if found.is_some_and(|found| found.consumer_count > 0) {
        return Ok(());
    }
    buffer.unbind(&mut source).await?;
    let queues = [buffer.queue(), buffer.interim_queue()];
    if remaining.is_none() {
        // The messages have no exchange to go to.
        for queue in queues {
            source.delete_queue(queue).await?;
        }
        return Ok(());
    }
    let mut attempt = Attempt::new(link, exchange, context, source, buffer).await?;
    for queue in queues {
        attempt.drain_and_delete(queue).await?;
    }
    Ok(())
}

/// Returns the links that the exchange has now, or `None` if it has been deleted.
fn remaining_links(
    metadata: &Metadata,
    link: &FederationLink,
    exchange: &LocalExchange,
) -> Option<Vec<FederationLink>> {
    let vhost = metadata.vhost(&link.vhost).ok()?;
    let record = vhost.exchange(exchange.name.as_str())?.record();
    Some(Plan::new(metadata, vhost).of_exchange(record))
}

/// Returns whether two links of one exchange read from the same exchange at the same address.
fn may_share_buffer(link: &FederationLink, other: &FederationLink) -> bool {
    let upstreams = link.upstream().ok().zip(other.upstream().ok());
    let is_same_broker = upstreams.is_some_and(|(own, other)| own.shares_address_with(other));
    link.id() == other.id() || (is_same_broker && link.remote_name() == other.remote_name())
}

async fn connect<'a>(
    link: &'a FederationLink,
    exchange: &LocalExchange,
    context: &LinkContext,
) -> Result<(Endpoint, Buffer<'a>), LinkError> {
    let upstream = link.upstream()?;
    let source = link.connect_upstream(context).await?;
    let remote_vhost = source.vhost().as_str();
    let path = BindingPath {
        downstream: BrokerIdentity {
            cluster_name: context.cluster_name().into(),
            vhost: link.vhost.as_str().into(),
        },
        exchange: exchange.name.to_string(),
        upstream: source.cluster_name().map(|name| BrokerIdentity {
            cluster_name: name.into(),
            vhost: remote_vhost.into(),
        }),
        max_hops: upstream.max_hops,
    };
    let mut buffer = Buffer::new(upstream, path, link.remote_name(), remote_vhost);
    buffer.uses_fanout = exchange.state.needs_fanout.load(Ordering::Relaxed);
    Ok((source, buffer))
}

/// A link that is connected to both ends.
struct Attempt<'a> {
    link: &'a FederationLink,
    exchange: &'a LocalExchange,
    upstream: &'a Upstream,
    context: &'a LinkContext,
    buffer: Buffer<'a>,
    forwarder: Forwarder<'a>,
}

impl<'a> Attempt<'a> {
    async fn new(
        link: &'a FederationLink,
        exchange: &'a LocalExchange,
        context: &'a LinkContext,
        source: Endpoint,
        buffer: Buffer<'a>,
    ) -> Result<Self, LinkError> {
        let upstream = link.upstream()?;
        let destination = link.connect_local(context).await?;
        let origin = ExchangeOrigin {
            uri: source.uri().to_string(),
            exchange: link.remote_name().to_owned(),
            cluster_name: source.cluster_name().map(str::to_owned),
            vhost: source.vhost().to_string(),
        };
        let (rule, local) = (buffer.hop_rule(), Arc::<str>::from(exchange.name.as_str()));
        let rewrite = move |message: &mut Message| {
            message.exchange = local.clone();
            headers::rewrite(message, upstream.trusts_user_id, |headers, message| {
                if !rule.allows(Some(headers)) {
                    return Verdict::Drop;
                }
                origin.record(headers, message);
                Verdict::Forward
            })
        };
        // The upstream still sends messages for a binding that has just been removed. They are
        // copies that nobody subscribes to, and keeping them would block the link.
        let options = ForwardOptions {
            ack_mode: upstream.ack_mode,
            mandatory: false,
            limit: None,
        };
        let mut forwarder = Forwarder::new(context, source, destination, options, rewrite).await?;
        forwarder.reconnect_with(Some(upstream.reconnect_delay), move || {
            link.connect_local(context)
        });
        Ok(Self {
            link,
            exchange,
            upstream,
            context,
            buffer,
            forwarder,
        })
    }

    fn local_bindings(&self) -> Vec<Arc<Binding>> {
        let metadata = self.context.broker().metadata();
        let vhost = metadata.vhost(&self.link.vhost).ok();
        vhost.map_or_else(Vec::new, |vhost| {
            vhost.bindings_from(self.exchange.name.as_str())
        })
    }

    async fn set_up(&mut self) -> Result<(), LinkError> {
        let lock = BufferLock::acquire(self.forwarder.source(), &self.buffer.queue()).await?;
        self.ensure_remote_exchange().await?;
        let (queue, interim) = (self.buffer.queue(), self.buffer.interim_queue());
        let declare = self.buffer.declaration(queue.clone());
        match self.forwarder.source().declare_queue(declare.clone()).await {
            Ok(_) => {}
            // The buffer has other arguments, which only a new queue can change.
            Err(error) if has_code(&error, ReplyCode::PreconditionFailed) => {
                let declare_interim = self.buffer.declaration(interim.clone());
                self.forwarder
                    .source()
                    .ensure_queue(declare_interim)
                    .await?;
                self.rebind(&interim).await?;
                self.drain_and_delete(queue.clone()).await?;
                self.forwarder.source().declare_queue(declare).await?;
            }
            Err(error) => return Err(error),
        }
        self.rebind(&queue).await?;
        self.drain_and_delete(interim).await?;
        // From here on, the consumer keeps a removed link from deleting the buffer.
        self.consume(queue).await?;
        lock.release(self.forwarder.source()).await
    }

    /// Declares the upstream exchange like the local one, unless it exists.
    async fn ensure_remote_exchange(&mut self) -> Result<(), LinkError> {
        let (local, remote) = (self.exchange, ExchangeName::new(self.link.remote_name()));
        let source = self.forwarder.source();
        if has_exchange(source, remote.clone()).await? {
            return Ok(());
        }
        let declare = DeclareExchange {
            exchange: remote,
            exchange_type: local.kind.name().to_owned(),
            passive: false,
            durable: local.durable,
            auto_delete: local.auto_delete,
            internal: false,
            arguments: local.arguments.clone(),
        };
        source.declare_exchange(declare).await
    }

    async fn rebind(&mut self, queue: &QueueName) -> Result<(), LinkError> {
        let local = self.local_bindings();
        self.buffer
            .rebind(self.forwarder.source(), queue, &local)
            .await
    }

    async fn consume(&mut self, queue: QueueName) -> Result<(), LinkError> {
        let consume = Consume {
            queue,
            consumer_tag: ConsumerTag::new(self.link.consumer_tag(self.upstream)),
            no_ack: self.upstream.ack_mode == AckMode::NoAck,
            exclusive: false,
            arguments: Table::new(),
        };
        let prefetch = self.upstream.prefetch_count;
        self.forwarder
            .source()
            .consume(consume, prefetch)
            .await
            .map(drop)
    }

    /// Forwards all messages of a queue that is no longer bound, and deletes it. It need not exist.
    async fn drain_and_delete(&mut self, queue: QueueName) -> Result<(), LinkError> {
        loop {
            if self.forwarder.is_idle() {
                let source = self.forwarder.source();
                let Some(found) = find_queue(source, &queue).await? else {
                    return Ok(());
                };
                // A delivery may have arrived after the cancellation, together with that reply.
                let is_idle = self.forwarder.is_idle();
                let source = self.forwarder.source();
                match (
                    source.is_consuming(),
                    found.message_count,
                    found.consumer_count,
                ) {
                    _ if !is_idle => {}
                    (true, 0, _) => source.cancel().await?,
                    (true, _, _) => {}
                    (false, 0, 0) => return source.delete_queue(queue).await,
                    (false, _, 0) => self.consume(queue.clone()).await?,
                    // Its unacknowledged messages would be deleted too.
                    (false, _, _) => {
                        let why =
                            format!("queue '{queue}' must be replaced but has another consumer");
                        return Err(LinkError::new(why));
                    }
                }
            }
            if let Ok(end) = timeout(DRAIN_INTERVAL, self.forwarder.run()).await {
                end?;
                return Err(LinkError::new("the link was stopped"));
            }
        }
    }

    /// Forwards and follows the local bindings, until the link is asked to stop.
    async fn forward(&mut self) -> Result<(), LinkError> {
        let exchange = self.exchange;
        let (mut may_update_at, mut check_at) = (Instant::now(), Instant::now() + REBIND_INTERVAL);
        loop {
            let bindings_changed = async move {
                sleep_until(may_update_at).await;
                exchange.state.bindings_changed.notified().await;
            };
            let updated = tokio::select! {
                end = self.forwarder.run() => return end.map(drop),
                () = bindings_changed => {
                    let began = Instant::now();
                    let wanted = self.buffer.wanted_bindings(&self.local_bindings());
                    may_update_at = Instant::now() + pause_after(began.elapsed());
                    self.buffer.update_bindings(self.forwarder.source(), wanted).await
                }
                () = sleep_until(check_at) => {
                    check_at = Instant::now() + REBIND_INTERVAL;
                    // The reply could wait behind the deliveries of a backlog.
                    if self.forwarder.is_idle() { self.buffer.check(self.forwarder.source()).await } else { Ok(()) }
                }
            };
            updated
                .map_err(|error| error.context("failed to keep the bindings on the upstream"))?;
        }
    }
}
