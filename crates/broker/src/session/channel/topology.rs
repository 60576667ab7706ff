//! Declaring, binding, purging and deleting exchanges and queues. Each method checks the user's
//! permissions, and every metadata change goes through `Channel::apply_change`.
//!
//! A method first waits until the connection's earlier publishes are in their queues, unless it changes
//! nothing and its answer need not reflect them. A client that declares before each publish would
//! otherwise have each message synced on its own.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use amqp::Table;
use broker_core::arguments::take_name_prefix;
use broker_core::exchange::ExchangeKind;
use broker_core::metadata::{
    ConnectionId, Destination, EVENT_EXCHANGE, MetadataChange, MetadataOutcome, QueueDeclaration,
    QueueDeleteReason, QueueDeletion, QueueRecord,
};
use broker_core::permission::Operation;
use broker_core::{ExchangeName, QueueName, Refusal, VhostName};

use super::Channel;
use crate::base::consent::LossConsent;
use crate::base::{clock, generated_name};
use crate::engine::direct_reply::ReplyName;
use crate::queue::Queue;

/// The arguments of `exchange.declare`.
#[derive(Clone, Debug)]
pub struct DeclareExchange {
    /// The exchange's name.
    pub exchange: ExchangeName,
    /// The exchange type, as the client sent it.
    pub exchange_type: String,
    /// Whether to only check that the exchange exists.
    pub passive: bool,
    /// Whether the exchange survives a restart.
    pub durable: bool,
    /// Whether the exchange is deleted when its last binding is removed.
    pub auto_delete: bool,
    /// Whether clients are forbidden to publish to the exchange directly.
    pub internal: bool,
    /// Optional arguments, such as `alternate-exchange`.
    pub arguments: Table,
}

/// The arguments of `exchange.bind` and `exchange.unbind`.
#[derive(Clone, Debug)]
pub struct BindExchange {
    /// The exchange that receives the messages.
    pub destination: ExchangeName,
    /// The exchange that the messages come from.
    pub source: ExchangeName,
    /// The binding key.
    pub binding_key: String,
    /// The binding's arguments.
    pub arguments: Table,
}

/// The arguments of `queue.bind` and `queue.unbind`.
#[derive(Clone, Debug)]
pub struct BindQueue {
    /// The queue. Empty means the last one declared on the channel.
    pub queue: QueueName,
    /// The exchange that the messages come from.
    pub exchange: ExchangeName,
    /// The binding key.
    pub binding_key: String,
    /// The binding's arguments.
    pub arguments: Table,
}

/// The arguments of `queue.declare`.
#[derive(Clone, Debug)]
pub struct DeclareQueue {
    /// The queue's name. If it is empty, the broker generates one.
    pub queue: QueueName,
    /// Whether to only check that the queue exists.
    pub passive: bool,
    /// Whether the queue survives a restart.
    pub durable: bool,
    /// Whether only this connection may use the queue.
    pub exclusive: bool,
    /// Whether the queue is deleted when its last consumer is cancelled.
    pub auto_delete: bool,
    /// Optional arguments, such as `x-queue-type`.
    pub arguments: Table,
}

/// The reply to `queue.declare`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueDeclared {
    /// The queue's name.
    pub queue: QueueName,
    /// The number of ready messages.
    pub message_count: u32,
    /// The number of consumers.
    pub consumer_count: u32,
}

/// The most attempts to declare a queue that other clients keep deleting.
const DECLARE_TRIES_MAX: u32 = 100;

/// A binding that the user is permitted to add or remove.
struct CheckedBinding {
    vhost: VhostName,
    source: ExchangeName,
    destination: Destination,
    key: Box<str>,
    arguments: Table,
    connection: Option<ConnectionId>,
}

impl CheckedBinding {
    fn into_bind(self) -> MetadataChange {
        let Self {
            vhost,
            source,
            destination,
            key,
            arguments,
            connection,
        } = self;
        MetadataChange::Bind {
            vhost,
            source,
            destination,
            key,
            arguments,
            connection,
        }
    }

    fn into_unbind(self) -> MetadataChange {
        let Self {
            vhost,
            source,
            destination,
            key,
            arguments,
            connection,
        } = self;
        MetadataChange::Unbind {
            vhost,
            source,
            destination,
            key,
            arguments,
            connection,
        }
    }
}

impl Channel {
    pub(super) fn vhost(&self) -> VhostName {
        self.state.connection.options.vhost.clone()
    }

    fn connection(&self) -> Option<ConnectionId> {
        Some(self.state.connection.id)
    }

    /// A redeclaration writes nothing, so it neither counts against the connection's throttle nor can
    /// overtake a publish.
    async fn apply_change(&mut self, change: &MetadataChange) -> Result<MetadataOutcome, Refusal> {
        if let Some(outcome) = self.node.engine.answer_redeclaration(change) {
            return Ok(outcome);
        }
        self.flush_and_wait().await;
        self.log_change(change).await
    }

    async fn log_change(&self, change: &MetadataChange) -> Result<MetadataOutcome, Refusal> {
        let (holds, context) = (&self.state.connection.write_holds, self.node.context());
        holds.admit_metadata_change(&context.write_backlog).await;
        self.node.check_in_service()?;
        let author = &self.state.connection.options.user;
        let scope = self.state.connection.audit_scope();
        scope
            .run(self.node.apply_through_log(change, Some(author)))
            .await
    }

    /// Handles `exchange.declare`.
    ///
    /// # Errors
    /// Access is refused, the type is unknown, the name is reserved, or the exchange exists with
    /// different properties.
    pub async fn declare_exchange(&mut self, declare: DeclareExchange) -> Result<(), Refusal> {
        self.end_turn();
        let vhost = self.vhost();
        if declare.exchange.as_str().is_empty() {
            return Err(Refusal::DefaultExchange);
        }
        if declare.passive {
            // A missing exchange closes the channel, whose confirms must be sent before.
            self.flush_and_wait().await;
            let exchange = declare.exchange.as_str();
            self.access
                .authorize(&self.node, &Operation::ExchangeDeclarePassive { exchange })
                .await?;
            if self.node.control_exchange(&vhost, exchange)?.is_some() {
                return Ok(());
            }
            if exchange == EVENT_EXCHANGE {
                Box::pin(self.node.ensure_event_exchange(&vhost)).await?;
            }
            let metadata = self.node.engine.metadata.read();
            return match metadata.vhost(&vhost)?.exchange(declare.exchange.as_str()) {
                Some(_) => Ok(()),
                None => Err(Refusal::ExchangeNotFound {
                    exchange: declare.exchange,
                    vhost: vhost.clone(),
                }),
            };
        }
        // rabbitmq: an unknown type is reported even to a user who may not declare the exchange
        ExchangeKind::parse(&declare.exchange_type)?;
        let create = Operation::ExchangeDeclare {
            exchange: declare.exchange.as_str(),
            arguments: &declare.arguments,
        };
        let creation_refusal = self
            .access
            .authorize_declaration(&self.node, &create)
            .await?;
        if creation_refusal.is_some() && self.node.is_cut_off() {
            let what = format!(
                "exchange '{}' in vhost '{vhost}' was not declared: this node is cut off from the \
                 majority of its cluster; try another node",
                declare.exchange
            );
            return Err(Refusal::NoMajority { what: what.into() });
        }
        let change = MetadataChange::DeclareExchange {
            vhost,
            exchange: declare.exchange,
            exchange_type: declare.exchange_type.into(),
            durable: declare.durable,
            auto_delete: declare.auto_delete,
            internal: declare.internal,
            arguments: declare.arguments,
        };
        if let Some(refusal) = creation_refusal {
            let exists = self
                .node
                .engine
                .metadata
                .read()
                .redeclares_exchange(&change)?;
            return exists.then_some(()).ok_or(refusal);
        }
        self.apply_change(&change).await?;
        Ok(())
    }

    /// Handles `exchange.delete`.
    ///
    /// # Errors
    /// Access is refused, it is a system exchange, or `if_unused` is set and the exchange is in
    /// use.
    pub async fn delete_exchange(
        &mut self,
        exchange: ExchangeName,
        if_unused: bool,
    ) -> Result<(), Refusal> {
        self.end_turn();
        if exchange.as_str().is_empty() {
            return Err(Refusal::DefaultExchange);
        }
        let operation = Operation::ExchangeDelete {
            exchange: exchange.as_str(),
        };
        self.access.authorize(&self.node, &operation).await?;
        let vhost = self.vhost();
        self.apply_change(&MetadataChange::DeleteExchange {
            vhost,
            exchange,
            if_unused,
        })
        .await?;
        Ok(())
    }

    /// Handles `exchange.bind`.
    ///
    /// # Errors
    /// Access is refused, or the source or destination is missing.
    pub async fn bind_exchange(&mut self, bind: BindExchange) -> Result<(), Refusal> {
        let binding = self.exchange_binding(bind).await?;
        self.apply_change(&binding.into_bind()).await?;
        Ok(())
    }

    /// Handles `exchange.unbind`.
    ///
    /// # Errors
    /// Access is refused.
    pub async fn unbind_exchange(&mut self, bind: BindExchange) -> Result<(), Refusal> {
        let binding = self.exchange_binding(bind).await?;
        self.apply_change(&binding.into_unbind()).await?;
        Ok(())
    }

    async fn exchange_binding(&mut self, bind: BindExchange) -> Result<CheckedBinding, Refusal> {
        self.end_turn();
        self.check_exchange_binding(&bind).await?;
        Ok(CheckedBinding {
            vhost: self.vhost(),
            source: bind.source,
            destination: Destination::Exchange(bind.destination),
            key: bind.binding_key.into(),
            arguments: bind.arguments,
            connection: self.connection(),
        })
    }

    async fn check_exchange_binding(&self, bind: &BindExchange) -> Result<(), Refusal> {
        if bind.source.as_str().is_empty() || bind.destination.as_str().is_empty() {
            return Err(Refusal::DefaultExchange);
        }
        let destination = Destination::Exchange(bind.destination.clone());
        self.check_binding(bind.source.as_str(), &destination, &bind.binding_key)
            .await
    }

    async fn check_binding(
        &self,
        source: &str,
        destination: &Destination,
        key: &str,
    ) -> Result<(), Refusal> {
        self.access
            .authorize(
                &self.node,
                &Operation::Bind {
                    source,
                    destination,
                },
            )
            .await?;
        self.access
            .authorize_binding_key(&self.node, source, key)
            .await
    }

    /// Handles `queue.declare`.
    ///
    /// # Errors
    /// Access is refused, the queue is locked, the name is reserved, the declaration is invalid, a
    /// limit is reached, or the queue exists with different properties.
    pub async fn declare_queue(&mut self, declare: DeclareQueue) -> Result<QueueDeclared, Refusal> {
        // rabbitmq: the count of a classic queue includes the channel's earlier publishes, and that of
        // a quorum queue or a stream only those that are committed. A passive declaration asks for the
        // count, so here it includes them for every type. So it does for a queue that a client may still
        // declare as the classic queue that it was.
        let counts_committed = |record: Arc<QueueRecord>| {
            record.kind.is_replicated() && record.earlier_arguments.is_empty()
        };
        if !declare.passive
            && self
                .accessible_queue(&declare.queue)
                .is_ok_and(counts_committed)
        {
            self.end_turn();
        } else {
            self.flush_and_wait().await;
        }
        if let Some(declared) = self.declare_reply_queue(&declare.queue).await {
            return declared;
        }
        if declare.passive {
            // rabbitmq: here an empty name does not mean the last queue declared.
            let queue = declare.queue;
            let operation = Operation::QueueDeclarePassive {
                queue: queue.as_str(),
            };
            self.access.authorize(&self.node, &operation).await?;
            let record = self.accessible_queue(&queue)?;
            return self.declare_ok(&record).await;
        }
        let server_named = declare.queue.as_str().is_empty();
        let mut arguments = declare.arguments;
        // rabbitmq: a named queue loses the argument too, whatever its value
        let prefix = take_name_prefix(&mut arguments, &self.vhost());
        let queue = if server_named {
            generated_name::queue(&prefix?)
        } else {
            declare.queue
        };
        let create = Operation::QueueDeclare {
            queue: queue.as_str(),
            arguments: &arguments,
        };
        let creation_refusal = self
            .access
            .authorize_declaration(&self.node, &create)
            .await?;
        let declaration = QueueDeclaration {
            vhost: self.vhost(),
            queue,
            server_named,
            durable: declare.durable,
            exclusive: declare.exclusive,
            auto_delete: declare.auto_delete,
            arguments,
            connection: self.connection(),
            user: Some(self.state.connection.options.user.clone()),
            node: Default::default(),
            groups: 1,
            group: None,
        };
        if declaration.exclusive {
            self.state.connection.depend_on_cluster();
            self.state
                .connection
                .owns_exclusive
                .store(true, Ordering::Release);
        }
        let change = MetadataChange::DeclareQueue(declaration);
        let mut tries = 0;
        loop {
            let found = match (&creation_refusal, &change) {
                (Some(refusal), MetadataChange::DeclareQueue(wanted)) => {
                    self.existing_queue_or(wanted, refusal).map(Some)
                }
                _ => {
                    let outcome = if tries == 0 {
                        self.apply_change(&change).await
                    } else {
                        // The log puts this attempt after the deletion that made the last one fail.
                        self.log_change(&change).await
                    };
                    outcome.map(|outcome| outcome.declared_queue().cloned())
                }
            };
            let record = match found {
                Err(Refusal::ResourceLocked { queue, .. })
                    if tries < DECLARE_TRIES_MAX && self.delete_if_orphaned(&queue).await =>
                {
                    tries += 1;
                    continue;
                }
                Err(refusal @ Refusal::InequivalentArgument { .. }) => {
                    self.note_differing_declaration(&change, true);
                    return Err(refusal);
                }
                found => found?,
            };
            let record = record.ok_or_else(|| Refusal::Broken {
                what: "queue.declare returned no queue; this is a bug, please report it".into(),
            })?;
            if !record.earlier_arguments.is_empty() {
                self.note_differing_declaration(&change, false);
            }
            tries += 1;
            match self.declare_ok(&record).await {
                // The queue existed but was deleted concurrently. Declare it again.
                Err(Refusal::QueueNotFound { .. }) if tries < DECLARE_TRIES_MAX => {}
                // A transient queue does not survive the restart of its node, so it can be
                // replaced.
                Err(Refusal::QueueDown { queue, .. })
                    if !record.durable
                        && tries < DECLARE_TRIES_MAX
                        && self.delete_if_orphaned(&queue).await => {}
                declared => return declared,
            }
        }
    }

    /// Answers the declaration of a user who may not create the queue, for the reason `refusal`.
    fn existing_queue_or(
        &self,
        wanted: &QueueDeclaration,
        refusal: &Refusal,
    ) -> Result<Arc<QueueRecord>, Refusal> {
        let existing = self.node.engine.metadata.read().redeclared_queue(wanted)?;
        existing.ok_or_else(|| refusal.clone())
    }

    /// Remembers this client for the operator, if it declares a queue with other arguments than that has.
    fn note_differing_declaration(&self, change: &MetadataChange, was_refused: bool) {
        let metadata = self.node.engine.metadata.read();
        if let MetadataChange::DeclareQueue(wanted) = change
            && metadata.check_current_arguments(wanted).is_err()
            && let Ok(queue) =
                metadata.usable_queue(&wanted.vhost, wanted.queue.as_str(), wanted.connection)
        {
            let (stats, client) = (
                &self.node.context().stats,
                (
                    self.state.connection.user_backend,
                    self.state.connection.program_name(),
                ),
            );
            stats
                .declarations
                .record(clock::now(), queue.id, client, wanted, was_refused);
        }
    }

    /// Deletes a queue whose home node has been given up, and returns whether it did. Call it only for
    /// a queue that cannot outlive its node: an exclusive one, whose connection has ended with the
    /// node, or a transient one.
    // rabbitmq: transient queues of a node that goes down are deleted
    async fn delete_if_orphaned(&self, queue: &QueueName) -> bool {
        let vhost = self.vhost();
        let record = {
            let metadata = self.node.engine.metadata.read();
            let found = metadata.vhost(&vhost).ok();
            found.and_then(|found| found.queue(queue.as_str()).cloned())
        };
        let Some(record) = record.filter(|record| self.node.has_given_up_on(record.home)) else {
            return false;
        };
        let (queue, why) = (record.id, QueueDeleteReason::Replaced);
        let removal = MetadataChange::RemoveQueue { queue, why };
        self.log_change(&removal).await.is_ok()
    }

    /// Answers `queue.declare` for a direct reply name, without declaring anything. A generated
    /// name exists while its requester does. Returns `None` for ordinary names.
    // rabbitmq docs: direct reply-to, declaring
    async fn declare_reply_queue(
        &self,
        queue: &QueueName,
    ) -> Option<Result<QueueDeclared, Refusal>> {
        let exists = match ReplyName::of(queue.as_str())? {
            ReplyName::Queue => true,
            ReplyName::Requester => Box::pin(self.node.has_requester(queue.as_str())).await,
        };
        Some(if exists {
            Ok(QueueDeclared {
                queue: queue.clone(),
                message_count: 0,
                consumer_count: 1,
            })
        } else {
            Err(Refusal::QueueNotFound {
                queue: queue.clone(),
                vhost: self.vhost(),
            })
        })
    }

    /// Returns whether this is the generated reply name of an existing requester.
    pub(super) fn is_active_reply_name(&self, queue: &QueueName) -> bool {
        ReplyName::of(queue.as_str()) == Some(ReplyName::Requester)
            && self
                .node
                .engine
                .direct_replies
                .has_requester(&self.node.engine, queue.as_str())
    }

    async fn declare_ok(&mut self, record: &Arc<QueueRecord>) -> Result<QueueDeclared, Refusal> {
        self.last_queue = Some(record.name.clone());
        let queue = self.live_queue(record)?;
        let (ready, consumers) = self.node.touch_declared(&queue).await?;
        Ok(QueueDeclared {
            queue: record.name.clone(),
            message_count: u32::try_from(ready).unwrap_or(u32::MAX),
            consumer_count: u32::try_from(consumers).unwrap_or(u32::MAX),
        })
    }

    /// Resolves an empty queue name to the last queue declared on this channel.
    // amqp 1.7.2.3: queue name.
    pub(super) fn resolve_queue_name(&self, queue: QueueName) -> Result<QueueName, Refusal> {
        if queue.as_str().is_empty() {
            self.last_queue.clone().ok_or(Refusal::NoPreviousQueue)
        } else {
            Ok(queue)
        }
    }

    /// Returns the record of a queue, if it exists and is not exclusive to another connection.
    pub(super) fn accessible_queue(&self, queue: &QueueName) -> Result<Arc<QueueRecord>, Refusal> {
        let vhost = self.vhost();
        let metadata = self.node.engine.metadata.read();
        let Some(record) = metadata.vhost(&vhost)?.queue(queue.as_str()) else {
            return Err(Refusal::QueueNotFound {
                queue: queue.clone(),
                vhost: vhost.clone(),
            });
        };
        if !record.is_accessible_from(self.connection()) {
            return Err(Refusal::ResourceLocked {
                queue: queue.clone(),
                vhost,
            });
        }
        Ok(record.clone())
    }

    pub(super) fn live_queue(&self, record: &QueueRecord) -> Result<Arc<Queue>, Refusal> {
        self.node
            .engine
            .queue_or_replacement(record.id)
            .ok_or_else(|| Refusal::QueueNotFound {
                queue: record.name.clone(),
                vhost: record.vhost.clone(),
            })
    }

    /// Handles `queue.bind`.
    ///
    /// # Errors
    /// Access is refused, the exchange or queue is missing, or the queue is locked.
    pub async fn bind_queue(&mut self, bind: BindQueue) -> Result<(), Refusal> {
        let binding = self.queue_binding(bind).await?;
        self.apply_change(&binding.into_bind()).await?;
        Ok(())
    }

    /// Handles `queue.unbind`.
    ///
    /// # Errors
    /// Access is refused, or the queue is locked.
    pub async fn unbind_queue(&mut self, bind: BindQueue) -> Result<(), Refusal> {
        let binding = self.queue_binding(bind).await?;
        self.apply_change(&binding.into_unbind()).await?;
        Ok(())
    }

    async fn queue_binding(&mut self, bind: BindQueue) -> Result<CheckedBinding, Refusal> {
        self.end_turn();
        let bind = self.checked_binding(bind).await?;
        Ok(CheckedBinding {
            vhost: self.vhost(),
            source: bind.exchange,
            destination: Destination::Queue(bind.queue),
            key: bind.binding_key.into(),
            arguments: bind.arguments,
            connection: self.connection(),
        })
    }

    async fn checked_binding(&self, mut bind: BindQueue) -> Result<BindQueue, Refusal> {
        // amqp: queue.bind; if the queue name and the key are both empty, the key is the name of
        // the last queue declared.
        if bind.queue.as_str().is_empty() && bind.binding_key.is_empty() {
            bind.binding_key = self.resolve_queue_name(bind.queue.clone())?.to_string();
        }
        bind.queue = self.resolve_queue_name(bind.queue)?;
        if ReplyName::of(bind.queue.as_str()) == Some(ReplyName::Requester) {
            return Err(Refusal::VolatileQueueBinding);
        }
        if bind.exchange.as_str().is_empty() {
            return Err(Refusal::DefaultExchange);
        }
        let destination = Destination::Queue(bind.queue.clone());
        self.check_binding(bind.exchange.as_str(), &destination, &bind.binding_key)
            .await?;
        Ok(bind)
    }

    /// Handles `queue.purge`. Returns the number of messages removed.
    ///
    /// # Errors
    /// Access is refused, or the queue is missing or locked.
    pub async fn purge_queue(&mut self, queue: QueueName) -> Result<u32, Refusal> {
        self.flush_and_wait().await;
        let queue = self.resolve_queue_name(queue)?;
        self.access
            .authorize(
                &self.node,
                &Operation::QueueRead {
                    queue: queue.as_str(),
                },
            )
            .await?;
        if self.is_active_reply_name(&queue) {
            // Direct replies are never queued.
            return Ok(0);
        }
        let was_cut_off = self.node.is_cut_off();
        let purged = self.purge_existing(&queue).await;
        if matches!(purged, Err(Refusal::QueueNotFound { .. })) {
            let vhost = self.vhost();
            self.node
                .confirm_absence(&vhost, &queue, was_cut_off)
                .await?;
        }
        purged
    }

    async fn purge_existing(&mut self, queue: &QueueName) -> Result<u32, Refusal> {
        let queue = self.live_queue(&*self.accessible_queue(queue)?)?;
        self.wait_for_gated(&queue).await;
        let scope = self.state.connection.audit_scope();
        let purged = scope.run(self.node.purge(&queue)).await?;
        if let Some(group) = queue
            .driver
            .group()
            .filter(|_| queue.driver.is_replicated())
        {
            self.node.context().groups.channel_barrier(
                group,
                &self.node.context().write_backlog,
                &self.state,
            );
            self.flush_and_wait().await;
        }
        Ok(u32::try_from(purged).unwrap_or(u32::MAX))
    }

    /// Handles `queue.delete`. Returns the number of messages that were ready.
    ///
    /// # Errors
    /// Access is refused, the queue is locked, or `if_unused` or `if_empty` does not hold.
    pub async fn delete_queue(
        &mut self,
        queue: QueueName,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<u32, Refusal> {
        self.flush_and_wait().await;
        let queue = self.resolve_queue_name(queue)?;
        self.access
            .authorize(
                &self.node,
                &Operation::QueueDelete {
                    queue: queue.as_str(),
                },
            )
            .await?;
        self.node.caught_up().await;
        let was_cut_off = self.node.is_cut_off();
        let deleted = self
            .delete_existing(queue.clone(), if_unused, if_empty)
            .await;
        if matches!(deleted, Err(Refusal::QueueNotFound { .. })) {
            let vhost = self.vhost();
            self.node
                .confirm_absence(&vhost, &queue, was_cut_off)
                .await?;
            // rabbitmq: deleting a queue that does not exist is not an error.
            return Ok(0);
        }
        deleted
    }

    async fn delete_existing(
        &mut self,
        queue: QueueName,
        if_unused: bool,
        if_empty: bool,
    ) -> Result<u32, Refusal> {
        // A concurrent declaration that is not live yet counts as coming after this deletion.
        let live = self.live_queue(&*self.accessible_queue(&queue)?)?;
        self.node.check_in_service()?;
        let deletion = QueueDeletion {
            id: None,
            round: None,
            vhost: self.vhost(),
            queue,
            connection: self.connection(),
            if_unused,
            if_empty,
            consumers: 0,
            ready: 0,
        };
        // rabbitmq: the channel's own consumers are cancelled after `delete-ok`. Some clients treat
        // a `basic.cancel` that arrives in its place as a failure.
        self.state.defer_cancels();
        self.cancels_held = true;
        let scope = self.state.connection.audit_scope();
        let ready = scope
            .run(
                self.node
                    .delete_queue(&live, deletion, LossConsent::Withheld),
            )
            .await?;
        Ok(u32::try_from(ready).unwrap_or(u32::MAX))
    }
}
