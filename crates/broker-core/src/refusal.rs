//! The typed reasons for refusing a request, and their texts.
//!
//! [`Refusal`] is the error type of the rules. Its variants are grouped by who caused the error.
//! `Display` gives RabbitMQ's explanation text, which clients match on, without the name of the
//! reply code in front. The AMQP server adds the code's name and number, and the HTTP API adds a
//! status.

mod code;
mod details;
mod stream;

use serde::{Deserialize, Serialize};

pub use code::{CloseScope, RefusalCode};
pub use details::{
    ArgumentError, BindingError, DeclareDifference, DeleteCondition, ExchangeArgumentError,
    ExpirationError, LimitError, Permission, PolicyError, Resource, ResourceKind, TOPIC_HASHES_MAX,
    Tenant, TenantLimitKind,
};
pub use stream::StreamError;

use crate::ids::NodeId;
use crate::names::{ExchangeName, QueueName, UserName, VhostName};
use crate::object_kind::ObjectKind;
use crate::settings::QueueKind;

/// The result of an operation that may be refused.
pub type Result<T, E = Refusal> = std::result::Result<T, E>;

/// The reason why a request was refused. A refused request has changed nothing.
#[derive(Clone, Debug, PartialEq, thiserror::Error, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum Refusal {
    // --- Protocol violations by the client. ---
    /// The channel already has a consumer with this tag.
    #[error("attempt to reuse consumer tag '{tag}'")]
    ConsumerTagInUse { tag: Box<str> },
    /// `confirm.select` on a transactional channel.
    #[error("cannot switch from tx to confirm mode")]
    ConfirmAfterTx,
    /// The `CC` or `BCC` header is not an array.
    #[error("invalid message: {{unacceptable_type_in_header,\"{header}\",{type_name}}}")]
    InvalidCarbonCopy {
        header: Box<str>,
        type_name: Box<str>,
    },
    /// The `expiration` property is not a whole number of milliseconds in the valid range.
    #[error("invalid expiration '{text}': {why}")]
    InvalidExpiration {
        text: Box<str>,
        why: ExpirationError,
    },
    /// `tx.commit` or `tx.rollback` without `tx.select`.
    #[error("channel is not transactional")]
    NotTransactional,
    /// A consumer on the direct reply-to pseudo-queue did not set `no_ack`.
    #[error("reply consumer cannot acknowledge")]
    ReplyConsumerAcknowledges,
    /// The channel already has a consumer on the direct reply-to pseudo-queue.
    #[error("reply consumer already set")]
    ReplyConsumerExists,
    /// A publish asks for a direct reply, but the channel has no consumer for replies.
    #[error("fast reply consumer does not exist")]
    ReplyConsumerMissing,
    /// A message to a control exchange is malformed.
    #[error("invalid message for exchange '{exchange}': {why}")]
    InvalidControlMessage { exchange: Box<str>, why: Box<str> },
    /// `tx.select` on a channel in confirm mode.
    #[error("cannot switch from confirm to tx mode")]
    TxAfterConfirm,
    /// The delivery tag was never issued, or is already settled.
    #[error("unknown delivery tag {tag}")]
    UnknownDeliveryTag { tag: u64 },
    /// The `user_id` property names a different user.
    #[error("user_id property set to '{claimed}' but authenticated user was '{user}'")]
    UserIdMismatch { claimed: Box<str>, user: UserName },

    // --- Operations that are forbidden to the client. ---
    /// The user lacks a permission on a queue or an exchange.
    #[error("{permission} access to {resource} refused for user '{user}'")]
    AccessRefused {
        permission: Permission,
        resource: Resource,
        user: UserName,
    },
    /// A client tried to declare a control exchange.
    #[error("exchange '{exchange}' is built in and cannot be declared")]
    BuiltInExchange { exchange: ExchangeName },
    /// The default exchange cannot be declared, deleted, bound or unbound.
    #[error("operation not permitted on the default exchange")]
    DefaultExchange,
    /// Exchanges whose names start with `amq.` cannot be deleted.
    #[error("deletion of system exchange '{exchange}' in vhost '{vhost}' not allowed")]
    DeletionOfSystemExchange {
        exchange: ExchangeName,
        vhost: VhostName,
    },
    /// The queue has an exclusive consumer, or an exclusive consumer was requested on a queue that
    /// has consumers.
    #[error("queue '{queue}' in vhost '{vhost}' in exclusive use")]
    ExclusiveUse { queue: QueueName, vhost: VhostName },
    /// The queue has as many consumers as its `max-consumers` allows.
    #[error(
        "max-consumers limit ({limit}) of queue '{queue}' in vhost '{vhost}' is reached; cancel a \
         consumer or raise the limit"
    )]
    QueueConsumerLimit {
        queue: QueueName,
        vhost: VhostName,
        limit: u32,
    },
    /// A client published to an internal exchange, which accepts messages only from other
    /// exchanges.
    #[error("cannot publish to internal exchange '{exchange}' in vhost '{vhost}'")]
    InternalExchange {
        exchange: ExchangeName,
        vhost: VhostName,
    },
    /// The login failed. The client gets this text whatever the reason was.
    #[error(
        "Login was refused using authentication mechanism {mechanism}. For details see the broker logfile."
    )]
    LoginRefused { mechanism: Box<str> },
    /// A node that was removed from the cluster tried to rejoin.
    #[error(
        "node {node} was removed from this cluster: allow it to rejoin with 'sluicectl cluster \
         join', or give it an empty data directory and a node number that was never used"
    )]
    NodeForgotten { node: NodeId },
    /// A removed node tried to rejoin after replica groups were recovered without it.
    #[error(
        "node {node} can never rejoin, because replica groups were recovered without it: give it \
         an empty data directory and a node number that was never used"
    )]
    NodeBarred { node: NodeId },
    /// The policy comes from a policy file and can be changed only there.
    #[error("policy '{policy}' in vhost '{vhost}' comes from a policy file and is read-only here")]
    PolicyReadOnly { policy: Box<str>, vhost: VhostName },
    /// The name of a new object starts with `amq.`.
    #[error("{kind} name '{name}' contains reserved prefix 'amq.*'")]
    ReservedPrefix { kind: ResourceKind, name: Box<str> },
    /// The queue is locked by another connection, or its exclusive flag differs.
    #[error(
        "cannot obtain exclusive access to locked queue '{queue}' in vhost '{vhost}'. It could be originally declared on another connection or the exclusive property value does not match that of the original declaration."
    )]
    ResourceLocked { queue: QueueName, vhost: VhostName },
    /// `basic.get` on a quorum queue with a single active consumer.
    #[error(
        "cannot obtain access to locked queue '{queue}' in vhost '{vhost}'. basic.get operations are not supported by <<\"quorum\">> queues with single active consumer"
    )]
    SingleActiveConsumerGet { queue: QueueName, vhost: VhostName },
    /// The user lacks a topic permission for this key.
    #[error(
        "{permission} access to topic '{key}' in exchange '{exchange}' in vhost '{vhost}' refused for user '{user}'"
    )]
    TopicAccessRefused {
        permission: Permission,
        key: Box<str>,
        exchange: ExchangeName,
        vhost: VhostName,
        user: UserName,
    },
    /// The user has no permissions in the vhost.
    #[error("access to vhost '{vhost}' refused for user '{user}'")]
    VhostAccessRefused { vhost: VhostName, user: UserName },
    /// The vhost is protected from deletion.
    #[error("Refusing to delete virtual host '{vhost}' because it is protected from deletion")]
    VhostProtected { vhost: VhostName },
    /// Only the channel that created a direct reply-to queue may consume from it.
    #[error("only creator channel may consume from queue '{queue}' in vhost '{vhost}'")]
    VolatileQueueConsume { queue: QueueName, vhost: VhostName },
    /// `basic.get` on a direct reply-to queue.
    #[error("basic.get not supported by volatile queue '{queue}' in vhost '{vhost}'")]
    VolatileQueueGet { queue: QueueName, vhost: VhostName },
    /// A direct reply-to queue cannot be bound or unbound.
    #[error("cannot bind or unbind to a volatile (direct reply-to) queue")]
    VolatileQueueBinding,

    // --- Requests that cannot be fulfilled. ---
    /// An operator closed the connection and supplied the text.
    #[error("{reason}")]
    ClosedByOperator { reason: Box<str> },
    /// The token that the client logged in with has expired.
    #[error("credential expired")]
    CredentialExpired,
    /// An element of the imported definitions has no name.
    #[error("{what} in the definitions has no name")]
    DefinitionsNameless { what: &'static str },
    /// The imported definitions refer to a vhost that does not exist.
    #[error("Please create virtual host \"{vhost}\" prior to importing definitions.")]
    DefinitionsVhostMissing { vhost: VhostName },
    /// A delivery stayed unacknowledged for too long.
    #[error(
        "delivery acknowledgement on channel {channel} timed out. Timeout value used: {timeout_ms} ms. This timeout value can be configured, see consumers doc guide to learn more"
    )]
    DeliveryTimedOut { channel: u16, timeout_ms: u64 },
    /// The request uses a deprecated feature that RabbitMQ refuses by default.
    #[error(
        "Feature `{feature}` is deprecated.\nBy default, this feature is not permitted anymore."
    )]
    DeprecatedFeature { feature: Box<str> },
    /// An exchange argument is invalid.
    #[error("{why}")]
    ExchangeArgument {
        exchange: ExchangeName,
        vhost: VhostName,
        why: ExchangeArgumentError,
    },
    /// `exchange.delete` with if-unused, on an exchange that is the source of bindings.
    #[error("exchange '{exchange}' in vhost '{vhost}' in use")]
    ExchangeInUse {
        exchange: ExchangeName,
        vhost: VhostName,
    },
    /// The exchange does not exist.
    #[error("no exchange '{exchange}' in vhost '{vhost}'")]
    ExchangeNotFound {
        exchange: ExchangeName,
        vhost: VhostName,
    },
    /// The type of the source exchange does not accept the binding.
    #[error("{why}")]
    InvalidBinding {
        source_exchange: ExchangeName,
        vhost: VhostName,
        why: BindingError,
    },
    /// An argument of `queue.declare` or `basic.consume` has an invalid value.
    #[error("invalid arg '{key}' for queue '{queue}' in vhost '{vhost}': {why}")]
    InvalidArgument {
        key: Box<str>,
        queue: QueueName,
        vhost: VhostName,
        why: ArgumentError,
    },
    /// An argument that must be a string has another type.
    #[error("invalid type '{type_name}' for arg '{key}' in {resource}")]
    InvalidArgumentType {
        key: Box<str>,
        type_name: Box<str>,
        resource: Resource,
    },
    /// The exchange type is one of the names that RabbitMQ reports as invalid rather than unknown.
    #[error("invalid exchange type '{exchange_type}'")]
    InvalidExchangeType { exchange_type: Box<str> },
    /// A vhost or user limit has an unknown name or an invalid value.
    #[error("Validation failed\n\n{why}\n")]
    InvalidLimit { why: LimitError },
    /// The policy is invalid.
    #[error("{why}")]
    InvalidPolicy {
        policy: Box<str>,
        vhost: VhostName,
        why: PolicyError,
    },
    /// A permission pattern is not a valid regular expression.
    #[error("invalid regular expression '{pattern}': {problem}")]
    InvalidPattern {
        pattern: Box<str>,
        problem: Box<str>,
    },
    /// The queue type does not support the property: `non-durable`, `exclusive-owner` or
    /// `auto-delete`.
    #[error("invalid property '{property}' for queue '{queue}' in vhost '{vhost}'")]
    InvalidProperty {
        property: Box<str>,
        queue: QueueName,
        vhost: VhostName,
    },
    /// The default queue type of a vhost is unknown.
    #[error("{queue_type} is not a valid queue type")]
    InvalidQueueType { queue_type: Box<str> },
    /// A redeclaration differs from the existing object.
    #[error("inequivalent arg '{key}' for {resource}: {difference}")]
    InequivalentArgument {
        key: Box<str>,
        resource: Resource,
        difference: DeclareDifference,
    },
    /// The arguments of an existing queue cannot be changed in this way.
    #[error("cannot change the arguments of queue '{queue}' in vhost '{vhost}': {why}")]
    ArgumentChange {
        queue: QueueName,
        vhost: VhostName,
        why: Box<str>,
    },
    /// `queue.delete` with a condition that the queue type does not support.
    #[error(
        "cannot delete queue '{queue}' in vhost '{vhost}'. queue.delete operations with {condition} flag set are not supported by quorum queues"
    )]
    DeleteConditionNotSupported {
        queue: QueueName,
        vhost: VhostName,
        condition: DeleteCondition,
    },
    /// `basic.publish` with the immediate flag.
    #[error("immediate=true")]
    ImmediateNotSupported,
    /// `basic.qos` with a prefetch size.
    #[error("prefetch_size!=0 ({prefetch_size})")]
    PrefetchSizeNotSupported { prefetch_size: u32 },
    /// `basic.recover` without requeue.
    #[error("requeue=false")]
    RecoverWithoutRequeue,
    /// A change needs a feature that the cluster has not enabled, or an earlier release logged and refused it.
    #[error(
        "{what} is not accepted until all nodes of the cluster are upgraded; finish the upgrade"
    )]
    UpgradeUnfinished { what: Box<str> },
    /// A name or key is too long for an AMQP short string.
    #[error("{what} name is longer than {} bytes", crate::names::NAME_BYTES_MAX)]
    NameTooLong { what: Box<str> },
    /// A value has more levels than the nesting limit allows.
    #[error(
        "{what} is nested deeper than the limit of {} levels; use a flatter structure",
        amqp::TABLE_DEPTH_MAX
    )]
    NestedTooDeep { what: Box<str> },
    /// A value contains NaN or an infinity, which cannot be stored.
    #[error("{what} contains NaN or an infinite number; use a finite number or a string")]
    NumberNotFinite { what: Box<str> },
    /// The queue name is empty, and the channel has not declared a queue yet.
    #[error("no previously declared queue")]
    NoPreviousQueue,
    /// The component of a runtime parameter is unknown.
    #[error("Validation failed\n\ncomponent {component} not found\n")]
    ParameterComponentNotFound { component: Box<str> },
    /// A parameter, global parameter, policy or permission record does not exist.
    #[error("{what} '{name}' not found")]
    RecordNotFound { what: Box<str>, name: Box<str> },
    /// A queue accepted only part of a transaction.
    #[error("partial tx completion")]
    PartialTransaction,
    /// The queue's home node is unreachable.
    #[error(
        "home node '{node}' of durable queue '{queue}' in vhost '{vhost}' is down or inaccessible"
    )]
    QueueDown {
        node: Box<str>,
        queue: QueueName,
        vhost: VhostName,
    },
    /// `queue.delete` with if-unused, on a queue that has consumers.
    #[error("queue '{queue}' in vhost '{vhost}' in use")]
    QueueInUse { queue: QueueName, vhost: VhostName },
    /// `queue.delete` with if-empty, on a queue that has ready messages.
    #[error("queue '{queue}' in vhost '{vhost}' not empty")]
    QueueNotEmpty { queue: QueueName, vhost: VhostName },
    /// The queue does not exist.
    #[error("no queue '{queue}' in vhost '{vhost}'")]
    QueueNotFound { queue: QueueName, vhost: VhostName },
    /// The queue has failed and is unavailable.
    #[error("queue '{queue}' in vhost '{vhost}' process is stopped by supervisor")]
    QueueStopped { queue: QueueName, vhost: VhostName },
    /// Queues of this type cannot be server-named.
    #[error("Cannot declare a server-named queue for type {}", kind.module_name())]
    ServerNamedQueue { kind: QueueKind },
    /// The node is shutting down.
    #[error("broker forced connection closure with reason 'shutdown'")]
    Shutdown,
    /// No exchange type has this name.
    #[error("unknown exchange type '{exchange_type}'{}", crate::foreign_settings::advice([&**exchange_type]))]
    UnknownExchangeType { exchange_type: Box<str> },
    /// The argument is known, but this queue type does not support it.
    #[error("invalid arg '{key}' for queue '{queue}' in vhost '{vhost}' of queue type {}", kind.module_name())]
    UnsupportedArgument {
        key: Box<str>,
        queue: QueueName,
        vhost: VhostName,
        kind: QueueKind,
    },
    /// The connection's user was deleted.
    #[error("user '{user}' is deleted")]
    UserDeleted { user: UserName },
    /// The user does not exist.
    #[error("user '{user}' not found")]
    UserNotFound { user: UserName },
    /// The cluster has given up on the connection's node, or that node has lacked a majority as long.
    #[error("this node was cut off from its cluster for too long; connect to another node")]
    NodeOutOfService,
    /// The connection's vhost was deleted.
    #[error("vhost '{vhost}' is deleted")]
    VhostDeleted { vhost: VhostName },
    /// The vhost does not exist.
    #[error("vhost {vhost} not found")]
    VhostNotFound { vhost: VhostName },
    /// A permission refers to a vhost or a user that does not exist.
    #[error("vhost_or_user_not_found")]
    VhostOrUserNotFound { vhost: VhostName, user: UserName },

    // --- Limits and exhausted resources. ---
    /// The connection has reached its negotiated `channel_max`.
    #[error("number of channels opened ({max}) has reached the negotiated channel_max ({max})")]
    ChannelMaxReached { max: u16 },
    /// The cluster's exchange limit is reached.
    #[error(
        "cannot declare exchange '{exchange}' in vhost '{vhost}': exchange limit of {limit} is reached"
    )]
    ClusterExchangeLimit {
        exchange: ExchangeName,
        vhost: VhostName,
        limit: u64,
    },
    /// The cluster's queue limit is reached.
    #[error("cannot declare queue '{queue}': queue limit in cluster ({limit}) is reached")]
    ClusterQueueLimit { queue: QueueName, limit: u64 },
    /// The cluster's vhost limit is reached.
    #[error("cannot create vhost '{vhost}': vhost limit of {limit} is reached")]
    ClusterVhostLimit { vhost: VhostName, limit: u64 },
    /// The limit of consumers per channel is reached.
    #[error("reached maximum ({max}) of consumers per channel")]
    ConsumersPerChannel { max: u64 },
    /// The body exceeds the maximum message size. `configured` is false if that maximum is the
    /// protocol's ceiling rather than a setting.
    #[error("message size {size} is larger than {}max size {max}", if *.configured { "configured " } else { "" })]
    MessageTooLarge {
        size: u64,
        max: u64,
        configured: bool,
    },
    /// Messages for an overfull queue were parked for too long, or too many were parked.
    #[error("flow control of queue '{queue}' in vhost '{vhost}' ignored or timed out")]
    HeldTooLong { queue: QueueName, vhost: VhostName },
    /// A commit waited for a queue until the hold timeout. `limit` names what the queue had
    /// reached.
    #[error(
        "transaction rolled back: timed out waiting for queue '{queue}' in vhost '{vhost}', which \
         is blocked by {limit}; nothing was published or acknowledged, retry later"
    )]
    CommitTimedOut {
        queue: QueueName,
        vhost: VhostName,
        limit: Box<str>,
    },
    /// A transaction was routed while the node may have missed changes of bindings.
    #[error(
        "transaction rolled back: this node was cut off from the cluster majority; nothing was \
         published or acknowledged, retry through another node"
    )]
    CommitCutOff,
    /// The node's channel limit is reached.
    #[error(
        "number of channels opened on node '{node}' has reached the maximum allowed limit of {limit}"
    )]
    NodeChannelLimit { node: Box<str>, limit: u64 },
    /// The node's connection limit is reached.
    #[error("connection refused: node connection limit ({limit}) is reached")]
    NodeConnectionLimit { limit: u64 },
    /// The memory for messages is exhausted, including the consumers' share, so nothing could be
    /// delivered to another consumer.
    #[error("connection refused: memory for messages is full ({limit_bytes} bytes)")]
    MemoryExhausted { limit_bytes: u64 },
    /// The node has many connections, and is short of memory.
    #[error(
        "connection refused: this node's memory holds no more than its {count} connections; close some, or raise its memory limit"
    )]
    ConnectionMemoryLimit { count: u64 },
    /// A change of the metadata does not fit in one log entry.
    #[error(
        "the change takes {bytes} bytes, and one change may take at most {limit}; add its objects in several steps"
    )]
    ChangeTooLarge { bytes: u64, limit: u64 },
    /// A hard limit that protects the broker's memory is reached.
    #[error("{what} limit of {limit} is reached")]
    TableFull { what: Box<str>, limit: u64 },
    /// A limit of a user or a vhost is reached.
    #[error("{what} limit of {holder} ({limit}) is reached")]
    TenantLimit {
        what: TenantLimitKind,
        holder: Tenant,
        limit: u64,
    },
    /// The user's channel limit is reached.
    #[error(
        "number of channels opened for user '{user}' has reached the maximum allowed user limit of {limit}"
    )]
    UserChannelLimit { user: UserName, limit: u64 },
    /// The user's connection limit is reached.
    #[error("connection refused for user '{user}': user connection limit ({limit}) is reached")]
    UserConnectionLimit { user: UserName, limit: u64 },
    /// The user's limit on declared queues is reached.
    #[error("cannot declare queue '{queue}': queue limit of user '{user}' ({limit}) is reached")]
    UserQueueLimit {
        queue: QueueName,
        user: UserName,
        limit: u64,
    },
    /// The vhost's connection limit is reached.
    #[error(
        "access to vhost '{vhost}' refused for user '{user}': connection limit ({limit}) is reached"
    )]
    VhostConnectionLimit {
        vhost: VhostName,
        user: UserName,
        limit: u64,
    },
    /// The vhost's queue limit is reached.
    #[error("cannot declare queue '{queue}': queue limit in vhost '{vhost}' ({limit}) is reached")]
    VhostQueueLimit {
        queue: QueueName,
        vhost: VhostName,
        limit: u64,
    },

    /// Too few members of the cluster are reachable to form a majority.
    #[error("{what}")]
    NoMajority { what: Box<str> },

    // --- Internal errors. ---
    /// The vhost exists but is unavailable.
    #[error("access to vhost '{vhost}' refused for user '{user}': vhost '{vhost}' is down")]
    VhostDown { vhost: VhostName, user: UserName },
    /// An internal error, such as a violated invariant.
    #[error("{what}")]
    Broken { what: Box<str> },

    // --- Streams. ---
    /// A stream does not support the request.
    #[error("{}", why.text(queue, vhost))]
    Stream {
        queue: QueueName,
        vhost: VhostName,
        why: StreamError,
    },

    // --- The event exchange. ---
    /// The user has the permission for the event exchange, but not the tag.
    #[error(
        "access to exchange 'amq.rabbitmq.event' needs the tag 'monitoring' or 'administrator', or the setting audit.event_exchange_for_all_users; refused for user '{user}'"
    )]
    EventExchangeRestricted { user: UserName },

    // --- The memory of objects. ---
    /// The vhost's objects have used up their part of this node's memory. The `count` objects of
    /// the kind `largest` take the most.
    #[error(
        "cannot add another {}: object memory limit ({limit_bytes} bytes) of vhost '{vhost}' is reached, mainly by {count} {}s; remove unused ones or raise memory.high_watermark",
        kind.name(),
        largest.name()
    )]
    ObjectMemoryLimit {
        kind: ObjectKind,
        vhost: VhostName,
        limit_bytes: u64,
        largest: ObjectKind,
        count: u64,
    },

    // --- The passwords of links. ---
    /// A link has the placeholder of a hidden password, and no stored password may take its place.
    #[error(
        "{what} has a placeholder for a hidden password, which keeps a stored one only for the same host, port, user, virtual host and TLS options, and for a user who cannot read it only for the same queues, exchanges, keys and arguments; type the password"
    )]
    PasswordPlaceholder { what: Box<str> },

    // --- Conversions. ---
    /// A queue cannot become a quorum queue, or has no conversion to cancel.
    #[error("cannot change the type of queue '{queue}' in vhost '{vhost}': {why}")]
    Conversion {
        queue: QueueName,
        vhost: VhostName,
        why: Box<str>,
    },

    // --- Access that ends, or that would be lent. ---
    /// The connection uses a permission that its user no longer has. `what` is the refusal of that use.
    #[error("permissions have changed: {what}")]
    PermissionWithdrawn { what: Box<str> },
    /// The user may read the default dead-letter queue by its name, but not all queues that fill it.
    #[error(
        "read access to queue 'sluicemq.dead-letters' in vhost '{vhost}' refused for user '{user}': it holds messages of all queues, so ask for permission to read them all ('.*') or for the tag 'administrator'"
    )]
    DeadLettersRestricted { vhost: VhostName, user: UserName },
}

#[cfg(test)]
mod tests;
