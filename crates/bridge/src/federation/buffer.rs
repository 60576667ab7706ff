//! What an exchange's link declares on its upstream. The names are those that RabbitMQ uses.
//!
//! ```text
//! upstream exchange ─ bindings → internal exchange "NAME A" or "NAME B" → buffer queue "NAME"
//! ```
//!
//! A link cannot list the bindings that it made earlier. So each start binds the internal exchange
//! that is not in use, and then deletes the other with all its bindings. A matching message reaches
//! the buffer at every moment.

use std::sync::Arc;

use amqp::{ReplyCode, SHORT_STRING_BYTES_MAX, Table};
use broker::{BindExchange, BindQueue, DeclareExchange, DeclareQueue, QueueDeclared};
use broker_core::exchange::ExchangeKind;
use broker_core::exchange::hops::HopRule;
use broker_core::federation::{FEDERATION_PURPOSE, INTERNAL_PURPOSE};
use broker_core::metadata::Binding;
use broker_core::{ExchangeName, QueueName};

use super::bindings::{BindingPath, BindingSet};
use super::short_hash;
use super::upstream::Upstream;
use crate::endpoint::{BindingChange, Endpoint};
use crate::error::LinkError;

const SUFFIXES: [&str; 2] = ["A", "B"];
/// The suffix of the queue that collects messages while the buffer is replaced.
const INTERIM_SUFFIX: &str = "T";
/// The delivery limit of a quorum buffer, which no link reaches.
// rabbitmq: a negative limit means none only from 4.0 on
const DELIVERY_LIMIT: i64 = i32::MAX as i64;

/// The buffer of one link, with its internal exchanges.
pub(super) struct Buffer<'a> {
    upstream: &'a Upstream,
    path: BindingPath,
    /// The exchange on the upstream.
    remote: ExchangeName,
    queue: QueueName,
    /// Whether the internal exchanges are fanouts, because the upstream lacks their type.
    pub(super) uses_fanout: bool,
    /// The suffix of the internal exchange in use, and the bindings to it.
    suffix: &'static str,
    bound: BindingSet,
}

impl<'a> Buffer<'a> {
    pub(super) fn new(
        upstream: &'a Upstream,
        path: BindingPath,
        remote: &str,
        remote_vhost: &str,
    ) -> Self {
        Self {
            upstream,
            queue: buffer_name(&path, remote, remote_vhost),
            path,
            remote: ExchangeName::new(remote),
            uses_fanout: false,
            suffix: SUFFIXES[0],
            bound: BindingSet::new(),
        }
    }

    pub(super) fn queue(&self) -> QueueName {
        self.queue.clone()
    }

    pub(super) fn interim_queue(&self) -> QueueName {
        QueueName::new(format!("{} {INTERIM_SUFFIX}", self.queue))
    }

    fn exchange(&self, suffix: &str) -> ExchangeName {
        ExchangeName::new(format!("{} {suffix}", self.queue))
    }

    pub(super) fn hop_rule(&self) -> HopRule {
        HopRule {
            max_hops: self.path.max_hops.into(),
            downstream: Some(self.path.downstream.clone()),
        }
    }

    /// Returns the declaration of the buffer or of the interim queue.
    pub(super) fn declaration(&self, queue: QueueName) -> DeclareQueue {
        let mut arguments = Table::new();
        let (expires, ttl) = (self.upstream.expires_ms, self.upstream.message_ttl_ms);
        arguments.extend(expires.map(|ms| ("x-expires", ms)));
        arguments.extend(ttl.map(|ms| ("x-message-ttl", ms)));
        arguments.push(INTERNAL_PURPOSE, FEDERATION_PURPOSE);
        arguments.push("x-queue-type", self.upstream.queue_type);
        if self.upstream.queue_type == "quorum" {
            arguments.push("x-delivery-limit", DELIVERY_LIMIT);
        }
        DeclareQueue {
            arguments,
            passive: false,
            ..passive_queue(queue)
        }
    }

    /// Makes the upstream route what matches the local bindings to `queue`, and nothing to the
    /// queue that was bound before.
    pub(super) async fn rebind(
        &mut self,
        source: &mut Endpoint,
        queue: &QueueName,
        local: &[Arc<Binding>],
    ) -> Result<(), LinkError> {
        let [a, b] = SUFFIXES;
        if !has_exchange(source, self.exchange(a)).await? {
            return self.switch(source, [b, a], queue, local).await;
        }
        if has_exchange(source, self.exchange(b)).await? {
            // A start was interrupted, and either exchange may be the incomplete one.
            self.bind(source, a, queue, local).await?;
            source.delete_exchange(self.exchange(b)).await?;
        }
        self.switch(source, [a, b], queue, local).await
    }

    async fn switch(
        &mut self,
        source: &mut Endpoint,
        [old, new]: [&'static str; 2],
        queue: &QueueName,
        local: &[Arc<Binding>],
    ) -> Result<(), LinkError> {
        self.declare_exchange(source, new).await?;
        self.bind(source, new, queue, local).await?;
        source.delete_exchange(self.exchange(old)).await
    }

    async fn declare_exchange(
        &mut self,
        source: &mut Endpoint,
        suffix: &str,
    ) -> Result<(), LinkError> {
        if !self.uses_fanout {
            let (kind, rule) = (ExchangeKind::FederationUpstream, self.hop_rule());
            let declare = self.internal_exchange(suffix, kind, rule.to_arguments());
            let Err(error) = source.declare_exchange(declare).await else {
                return Ok(());
            };
            // rabbitmq: without the plugin, 4.x closes the channel and 3.x the connection
            let is_closed = has_code(&error, ReplyCode::CommandInvalid);
            self.uses_fanout = is_closed || has_code(&error, ReplyCode::PreconditionFailed);
            if is_closed || !self.uses_fanout {
                return Err(error);
            }
        }
        let declare = self.internal_exchange(suffix, ExchangeKind::Fanout, Table::new());
        source.declare_exchange(declare).await
    }

    fn internal_exchange(
        &self,
        suffix: &str,
        kind: ExchangeKind,
        mut arguments: Table,
    ) -> DeclareExchange {
        arguments.push(INTERNAL_PURPOSE, FEDERATION_PURPOSE);
        DeclareExchange {
            exchange: self.exchange(suffix),
            exchange_type: kind.name().to_owned(),
            passive: false,
            durable: true,
            auto_delete: true,
            internal: true,
            arguments,
        }
    }

    /// Binds `queue` and everything in `local` to an internal exchange, and starts using that.
    async fn bind(
        &mut self,
        source: &mut Endpoint,
        suffix: &'static str,
        queue: &QueueName,
        local: &[Arc<Binding>],
    ) -> Result<(), LinkError> {
        let bind = BindQueue {
            queue: queue.clone(),
            exchange: self.exchange(suffix),
            binding_key: String::new(),
            arguments: Table::new(),
        };
        source.bind_queue(bind).await?;
        self.suffix = suffix;
        self.bound.clear();
        let wanted = self.wanted_bindings(local);
        self.update_bindings(source, wanted).await
    }

    /// Returns the upstream bindings that correspond to the local ones.
    pub(super) fn wanted_bindings(&self, local: &[Arc<Binding>]) -> BindingSet {
        self.path.upstream_bindings(local, self.suffix)
    }

    /// Adds the bindings that are new, and then removes those that are no longer wanted.
    pub(super) async fn update_bindings(
        &mut self,
        source: &mut Endpoint,
        wanted: BindingSet,
    ) -> Result<(), LinkError> {
        let mut changes = self.missing(&wanted, &self.bound, false);
        changes.extend(self.missing(&self.bound, &wanted, true));
        Self::send_changes(source, changes).await?;
        self.bound = wanted;
        Ok(())
    }

    async fn send_changes(
        source: &mut Endpoint,
        mut changes: Vec<BindingChange>,
    ) -> Result<(), LinkError> {
        // The reply to the last one shows that all have been applied.
        if let Some(last) = changes.last_mut() {
            last.nowait = false;
        }
        for change in changes {
            source.change_binding(change).await?;
        }
        Ok(())
    }

    /// Returns a change for each binding of `all` that `others` lacks.
    fn missing(
        &self,
        all: &BindingSet,
        others: &BindingSet,
        is_removal: bool,
    ) -> Vec<BindingChange> {
        let destination = self.exchange(self.suffix);
        all.iter()
            .filter(|(identity, _)| !others.contains_key(*identity))
            .map(|((key, _), arguments)| BindingChange {
                binding: BindExchange {
                    destination: destination.clone(),
                    source: self.remote.clone(),
                    binding_key: key.to_string(),
                    arguments: arguments.clone(),
                },
                is_removal,
                nowait: self.upstream.binds_nowait,
                uses_message_channel: self.upstream.uses_single_channel,
            })
            .collect()
    }

    /// Checks that nobody has deleted the exchanges through which messages reach the buffer, and
    /// makes the bindings between them again.
    pub(super) async fn check(&self, source: &mut Endpoint) -> Result<(), LinkError> {
        source
            .declare_exchange(passive_exchange(self.exchange(self.suffix)))
            .await?;
        let all = self.missing(&self.bound, &BindingSet::new(), false);
        Self::send_changes(source, all).await
    }

    /// Deletes the internal exchanges, after which no message reaches the buffer.
    pub(super) async fn unbind(&self, source: &mut Endpoint) -> Result<(), LinkError> {
        for suffix in SUFFIXES {
            source.delete_exchange(self.exchange(suffix)).await?;
        }
        Ok(())
    }
}

fn buffer_name(path: &BindingPath, remote: &str, remote_vhost: &str) -> QueueName {
    let (cluster, vhost) = (&path.downstream.cluster_name, &*path.downstream.vhost);
    let mut name = format!("federation: {remote} -> {cluster}");
    if vhost != remote_vhost {
        name = format!("{name}:{vhost}:{}", path.exchange);
    } else if path.exchange != remote {
        name = format!("{name}:{}", path.exchange);
    }
    // The name must still fit with a space and a suffix.
    let bytes_max = SHORT_STRING_BYTES_MAX - 2;
    if name.len() > bytes_max {
        let hash = short_hash(&name);
        name.truncate(name.floor_char_boundary(bytes_max - hash.len()));
        name.push_str(&hash);
    }
    QueueName::new(name)
}

pub(super) fn has_code(error: &LinkError, code: ReplyCode) -> bool {
    error.code() == Some(code.number())
}

fn passive_queue(queue: QueueName) -> DeclareQueue {
    DeclareQueue {
        queue,
        passive: true,
        durable: true,
        exclusive: false,
        auto_delete: false,
        arguments: Table::new(),
    }
}

fn passive_exchange(exchange: ExchangeName) -> DeclareExchange {
    DeclareExchange {
        exchange,
        exchange_type: ExchangeKind::Fanout.name().to_owned(),
        passive: true,
        durable: true,
        auto_delete: false,
        internal: false,
        arguments: Table::new(),
    }
}

/// Returns the counts of a queue on the upstream, or `None` if it does not exist.
pub(super) async fn find_queue(
    source: &mut Endpoint,
    queue: &QueueName,
) -> Result<Option<QueueDeclared>, LinkError> {
    match source.declare_queue(passive_queue(queue.clone())).await {
        Err(error) if error.is_not_found() => Ok(None),
        declared => declared.map(Some),
    }
}

pub(super) async fn has_exchange(
    source: &mut Endpoint,
    exchange: ExchangeName,
) -> Result<bool, LinkError> {
    match source.declare_exchange(passive_exchange(exchange)).await {
        Err(error) if error.is_not_found() => Ok(false),
        declared => declared.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use broker_core::exchange::hops::BrokerIdentity;

    use super::*;

    #[test]
    fn the_name_leaves_out_what_both_ends_share_and_always_fits() {
        let name = |exchange: &str, remote_vhost: &str| {
            let path = BindingPath {
                downstream: BrokerIdentity {
                    cluster_name: "c".into(),
                    vhost: "v".into(),
                },
                exchange: exchange.to_owned(),
                upstream: None,
                max_hops: 1,
            };
            buffer_name(&path, "x", remote_vhost).to_string()
        };
        assert_eq!(name("x", "v"), "federation: x -> c");
        assert_eq!(name("y", "v"), "federation: x -> c:y");
        assert_eq!(name("x", "w"), "federation: x -> c:v:x");
        let [one, other] = [254, 255].map(|length| name(&"y".repeat(length), "v"));
        assert_eq!(one.len(), 253);
        assert_ne!(one, other);
    }
}
