//! The link of a federated exchange. It consumes from its buffer on the upstream, and keeps the
//! upstream's bindings in line with the local ones.
//!
//! The buffer outlives restarts and edits. It is deleted only after it has been unbound and its
//! messages have been forwarded: when its arguments must change, and when the link is removed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use amqp::Table;
use broker::{Consume, DeclareExchange};
use broker_core::exchange::ExchangeKind;
use broker_core::exchange::hops::{BrokerIdentity, HopRule};
use broker_core::metadata::ExchangeRecord;
use broker_core::{ConsumerTag, ExchangeName, Metadata};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::bindings::BindingPath;
use super::headers::{self, ExchangeOrigin};
use super::plan::Plan;
use super::{FederationLink, UPSTREAM_FAILED};
use crate::buffer::{Buffer, Reader, find_queue, has_exchange};
use crate::context::LinkContext;
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::forward::{AckMode, ForwardOptions, Forwarder};
use crate::link::{Link, REBIND_INTERVAL};
use crate::message::{Message, Verdict};
use crate::naming::fix_cluster_name;
use crate::supervisor::pause_after;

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
    buffer.lock(&mut source).await?;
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
        attempt
            .reader
            .drain_and_delete(&mut attempt.forwarder, queue)
            .await?;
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

fn identity(link: &FederationLink, context: &LinkContext) -> BrokerIdentity {
    BrokerIdentity {
        cluster_name: context.cluster_name().into(),
        vhost: link.vhost.as_str().into(),
    }
}

async fn connect<'a>(
    link: &FederationLink,
    exchange: &LocalExchange,
    context: &'a LinkContext,
) -> Result<(Endpoint, Buffer<'a>), LinkError> {
    let upstream = link.upstream()?;
    let source = link.connect_upstream(context).await?;
    let remote_vhost = source.vhost().as_str();
    let path = BindingPath {
        downstream: identity(link, context),
        exchange: exchange.name.to_string(),
        upstream: source.cluster_name().map(|name| BrokerIdentity {
            cluster_name: name.into(),
            vhost: remote_vhost.into(),
        }),
        max_hops: upstream.max_hops,
    };
    let mut buffer = super::buffer::of(context, upstream, path, link.remote_name(), remote_vhost);
    buffer.uses_fanout = exchange.state.needs_fanout.load(Ordering::Relaxed);
    Ok((source, buffer))
}

/// A link that is connected to both ends.
struct Attempt<'a> {
    link: &'a FederationLink,
    exchange: &'a LocalExchange,
    reader: Reader,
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
        let rule = HopRule {
            max_hops: upstream.max_hops.into(),
            downstream: Some(identity(link, context)),
        };
        let local = Arc::<str>::from(exchange.name.as_str());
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
        let reader = Reader {
            consume: Consume {
                queue: buffer.queue(),
                consumer_tag: ConsumerTag::new(link.consumer_tag(upstream)),
                no_ack: upstream.ack_mode == AckMode::NoAck,
                exclusive: false,
                arguments: Table::new(),
            },
            prefetch: upstream.prefetch_count,
        };
        Ok(Self {
            link,
            exchange,
            reader,
            buffer,
            forwarder,
        })
    }

    async fn set_up(&mut self) -> Result<(), LinkError> {
        let lock = self.buffer.lock(self.forwarder.source()).await?;
        self.ensure_remote_exchange().await?;
        self.buffer
            .set_up(&mut self.forwarder, &self.reader)
            .await?;
        // From here on, the consumer keeps a removed link from deleting the buffer.
        self.reader
            .start(self.forwarder.source(), self.buffer.queue())
            .await?;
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
                    let wanted = self.buffer.wanted_bindings();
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
