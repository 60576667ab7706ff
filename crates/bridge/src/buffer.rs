//! The *buffer* of a link from an exchange: a durable queue on the source, which collects while the
//! link does not run. The names of its parts are those that RabbitMQ's federation uses.
//!
//! ```text
//! source exchange ─ bindings → internal exchange "NAME A" or "NAME B" → buffer queue "NAME"
//! ```
//!
//! A link cannot list the bindings that it made earlier. So each start binds the internal exchange
//! that is not in use, and then deletes the other with all its bindings. A matching message reaches
//! the buffer at every moment.

mod lock;
mod reader;

use std::collections::BTreeMap;
use std::sync::Arc;

use amqp::{ReplyCode, Table, Value};
use broker::{BindExchange, BindQueue, DeclareExchange, DeclareQueue, QueueDeclared};
use broker_core::exchange::ExchangeKind;
use broker_core::exchange::hops::HopRule;
use broker_core::federation::INTERNAL_PURPOSE;
use broker_core::{ExchangeName, QueueName};

use self::lock::BufferLock;
pub(crate) use self::reader::Reader;
use crate::endpoint::{BindingChange, Endpoint};
use crate::error::LinkError;
use crate::forward::Forwarder;

pub(crate) const QUEUE_TYPE: &str = "x-queue-type";
const DELIVERY_LIMIT_ARGUMENT: &str = "x-delivery-limit";
const SUFFIXES: [&str; 2] = ["A", "B"];
/// The suffix of the queue that collects messages while the buffer is replaced.
const INTERIM_SUFFIX: &str = "T";
/// The delivery limit of a quorum buffer, which no link reaches.
// rabbitmq: a negative limit means none only from 4.0 on
const DELIVERY_LIMIT: i64 = i32::MAX as i64;

/// Distinct bindings: the arguments of each, by its key and its encoded arguments.
pub(crate) type BindingSet = BTreeMap<(Arc<str>, Vec<u8>), Table>;

/// Returns the bindings that the internal exchange with this suffix should have now.
type WantedBindings<'a> = Box<dyn Fn(&str) -> BindingSet + Send + Sync + 'a>;

/// What differs between the buffers of links.
pub(crate) struct BufferOptions<'a> {
    pub(crate) queue: QueueName,
    /// The exchange on the source.
    pub(crate) remote: ExchangeName,
    /// The value of `x-internal-purpose`.
    pub(crate) purpose: &'static str,
    pub(crate) arguments: Table,
    /// The rule that the internal exchanges apply. Without one they are fanouts.
    pub(crate) hop_rule: Option<HopRule>,
    pub(crate) binds_nowait: bool,
    pub(crate) uses_single_channel: bool,
    pub(crate) bindings: WantedBindings<'a>,
}

/// The buffer of one link, with its internal exchanges.
pub(crate) struct Buffer<'a> {
    options: BufferOptions<'a>,
    /// Whether the internal exchanges are fanouts, because the source lacks their type.
    pub(crate) uses_fanout: bool,
    /// The suffix of the internal exchange in use, and the bindings to it.
    suffix: &'static str,
    bound: BindingSet,
}

impl<'a> Buffer<'a> {
    pub(crate) fn new(options: BufferOptions<'a>) -> Self {
        Self {
            options,
            uses_fanout: false,
            suffix: SUFFIXES[0],
            bound: BindingSet::new(),
        }
    }

    pub(crate) fn queue(&self) -> QueueName {
        self.options.queue.clone()
    }

    pub(crate) fn interim_queue(&self) -> QueueName {
        QueueName::new(format!("{} {INTERIM_SUFFIX}", self.options.queue))
    }

    fn exchange(&self, suffix: &str) -> ExchangeName {
        ExchangeName::new(format!("{} {suffix}", self.options.queue))
    }

    /// Takes the lock under which the buffer's parts may be replaced or deleted.
    pub(crate) async fn lock(&self, source: &mut Endpoint) -> Result<BufferLock, LinkError> {
        BufferLock::acquire(source, &self.options.queue, self.options.purpose).await
    }

    /// Returns the declaration of the buffer or of the interim queue.
    fn declaration(&self, queue: QueueName) -> DeclareQueue {
        let mut arguments = self.options.arguments.clone();
        arguments.insert(INTERNAL_PURPOSE, self.options.purpose);
        let is_quorum = arguments.get(QUEUE_TYPE).and_then(Value::as_str) == Some("quorum");
        if is_quorum && !arguments.contains_key(DELIVERY_LIMIT_ARGUMENT) {
            arguments.push(DELIVERY_LIMIT_ARGUMENT, DELIVERY_LIMIT);
        }
        DeclareQueue {
            arguments,
            passive: false,
            ..passive_queue(queue)
        }
    }

    /// Declares the buffer unless it exists, and binds it. That needs no destination. If it
    /// `was_bound` as wanted, its exchange is not replaced.
    pub(crate) async fn collect(
        &mut self,
        source: &mut Endpoint,
        was_bound: bool,
    ) -> Result<QueueDeclared, LinkError> {
        let queue = self.queue();
        if was_bound && find_queue(source, &self.interim_queue()).await?.is_none() {
            for suffix in SUFFIXES {
                if has_exchange(source, self.exchange(suffix)).await? {
                    let declared = source.ensure_queue(self.declaration(queue.clone())).await?;
                    self.bind(source, suffix, &queue).await?;
                    return Ok(declared);
                }
            }
        }
        let lock = self.lock(source).await?;
        let bound = async {
            let declared = source.ensure_queue(self.declaration(queue.clone())).await?;
            self.rebind(source, &queue).await?;
            Ok::<_, LinkError>(declared)
        };
        let declared = bound.await;
        let released = lock.release(source).await;
        declared.and_then(|declared| released.map(|()| declared))
    }

    /// Returns whether the buffer has its arguments, and no replacement is unfinished.
    pub(crate) async fn is_current(&self, source: &mut Endpoint) -> Result<bool, LinkError> {
        Ok(self.declare(source).await?
            && find_queue(source, &self.interim_queue()).await?.is_none())
    }

    /// Declares and binds the buffer. One with other arguments is replaced after its messages have
    /// been forwarded. The caller must have the lock.
    pub(crate) async fn set_up(
        &mut self,
        forwarder: &mut Forwarder<'_>,
        reader: &Reader,
    ) -> Result<(), LinkError> {
        let (queue, interim) = (self.queue(), self.interim_queue());
        if !self.declare(forwarder.source()).await? {
            let declare_interim = self.declaration(interim.clone());
            forwarder.source().ensure_queue(declare_interim).await?;
            self.rebind(forwarder.source(), &interim).await?;
            reader.drain_and_delete(forwarder, queue.clone()).await?;
            let declare = self.declaration(queue.clone());
            forwarder.source().declare_queue(declare).await?;
        }
        self.rebind(forwarder.source(), &queue).await?;
        reader.drain_and_delete(forwarder, interim).await
    }

    /// Returns false if the buffer has other arguments, which only a new queue can change.
    async fn declare(&self, source: &mut Endpoint) -> Result<bool, LinkError> {
        match source.declare_queue(self.declaration(self.queue())).await {
            Err(error) if has_code(&error, ReplyCode::PreconditionFailed) => Ok(false),
            declared => declared.map(|_| true),
        }
    }

    /// Makes the source route what matches the wanted bindings to `queue`, and nothing to the
    /// queue that was bound before.
    async fn rebind(&mut self, source: &mut Endpoint, queue: &QueueName) -> Result<(), LinkError> {
        let [a, b] = SUFFIXES;
        if !has_exchange(source, self.exchange(a)).await? {
            return self.switch(source, [b, a], queue).await;
        }
        if has_exchange(source, self.exchange(b)).await? {
            // A start was interrupted, and either exchange may be the incomplete one.
            self.bind(source, a, queue).await?;
            source.delete_exchange(self.exchange(b)).await?;
        }
        self.switch(source, [a, b], queue).await
    }

    async fn switch(
        &mut self,
        source: &mut Endpoint,
        [old, new]: [&'static str; 2],
        queue: &QueueName,
    ) -> Result<(), LinkError> {
        self.declare_exchange(source, new).await?;
        self.bind(source, new, queue).await?;
        source.delete_exchange(self.exchange(old)).await
    }

    async fn declare_exchange(
        &mut self,
        source: &mut Endpoint,
        suffix: &str,
    ) -> Result<(), LinkError> {
        let rule = self.options.hop_rule.as_ref().filter(|_| !self.uses_fanout);
        if let Some(arguments) = rule.map(HopRule::to_arguments) {
            let kind = ExchangeKind::FederationUpstream;
            let declare = self.internal_exchange(suffix, kind, arguments);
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
        arguments.push(INTERNAL_PURPOSE, self.options.purpose);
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

    /// Binds `queue` and the wanted bindings to an internal exchange, and starts using that.
    async fn bind(
        &mut self,
        source: &mut Endpoint,
        suffix: &'static str,
        queue: &QueueName,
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
        let wanted = self.wanted_bindings();
        self.update_bindings(source, wanted).await
    }

    /// Returns the bindings that the internal exchange in use should have now.
    pub(crate) fn wanted_bindings(&self) -> BindingSet {
        (self.options.bindings)(self.suffix)
    }

    /// Adds the bindings that are new, and then removes those that are no longer wanted.
    pub(crate) async fn update_bindings(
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
                    source: self.options.remote.clone(),
                    binding_key: key.to_string(),
                    arguments: arguments.clone(),
                },
                is_removal,
                nowait: self.options.binds_nowait,
                uses_message_channel: self.options.uses_single_channel,
            })
            .collect()
    }

    /// Checks that nobody has deleted the exchanges through which messages reach the buffer, and
    /// makes the bindings between them again.
    pub(crate) async fn check(&self, source: &mut Endpoint) -> Result<(), LinkError> {
        source
            .declare_exchange(passive_exchange(self.exchange(self.suffix)))
            .await?;
        let all = self.missing(&self.bound, &BindingSet::new(), false);
        Self::send_changes(source, all).await
    }

    /// Deletes the internal exchanges, after which no message reaches the buffer.
    pub(crate) async fn unbind(&self, source: &mut Endpoint) -> Result<(), LinkError> {
        for suffix in SUFFIXES {
            source.delete_exchange(self.exchange(suffix)).await?;
        }
        Ok(())
    }
}

/// Returns the name of the buffer to which a buffer or an interim queue belongs.
pub(crate) fn buffer_of(queue: &str) -> &str {
    let rest = queue.strip_suffix(INTERIM_SUFFIX);
    rest.and_then(|rest| rest.strip_suffix(' '))
        .unwrap_or(queue)
}

pub(crate) fn has_code(error: &LinkError, code: ReplyCode) -> bool {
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

/// Returns the counts of a queue on the source, or `None` if it does not exist.
pub(crate) async fn find_queue(
    source: &mut Endpoint,
    queue: &QueueName,
) -> Result<Option<QueueDeclared>, LinkError> {
    match source.declare_queue(passive_queue(queue.clone())).await {
        Err(error) if error.is_not_found() => Ok(None),
        declared => declared.map(Some),
    }
}

pub(crate) async fn has_exchange(
    source: &mut Endpoint,
    exchange: ExchangeName,
) -> Result<bool, LinkError> {
    match source.declare_exchange(passive_exchange(exchange)).await {
        Err(error) if error.is_not_found() => Ok(false),
        declared => declared.map(|()| true),
    }
}
