//! The records that describe each object in the metadata. They are plain values: `Metadata`
//! validates changes to them, and the `exchange` module implements routing.

use std::collections::BTreeMap;
use std::sync::Arc;

use amqp::{Table, Value};
use serde::{Deserialize, Serialize};

use crate::arguments::DEAD_LETTER_ROUTING_KEY;
use crate::exchange::ExchangeKind;
use crate::ids::{ConnectionId, NodeId, QueueId};
use crate::names::{ExchangeName, QueueName, UserName, VhostName};
use crate::pattern::Pattern;
use crate::policy::AdditiveNames;
use crate::policy_value::PolicyValue;
use crate::refusal::ResourceKind;
use crate::settings::{QueueKind, QueueSettings};

/// A declared queue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueueRecord {
    /// The queue's id, which is never reused.
    pub id: QueueId,
    /// The vhost.
    pub vhost: VhostName,
    /// The queue name.
    pub name: QueueName,
    /// The queue type.
    pub kind: QueueKind,
    /// Whether the queue survives a restart. Always false for an exclusive queue.
    pub durable: bool,
    /// The connection that owns the queue, if it is exclusive.
    #[serde(default)]
    pub exclusive_owner: Option<ConnectionId>,
    /// The user who declared the queue, or `None` for an operator.
    #[serde(default)]
    pub declared_by: Option<UserName>,
    /// Whether the queue is deleted when its last consumer is gone.
    pub auto_delete: bool,
    /// The declared arguments, with `x-queue-type` set to the actual type.
    pub arguments: Arc<Table>,
    /// The zero-based index of the replica group of a quorum queue or a stream, or 0 for a classic
    /// queue. See [`GroupId::from_index`](super::GroupId::from_index).
    #[serde(default)]
    pub group: u32,
    /// The home node, which hosts the queue if it is a classic queue.
    #[serde(default)]
    pub home: NodeId,
    /// The name of the policy that applies.
    #[serde(default)]
    pub policy: Option<Arc<str>>,
    /// The name of the operator policy that applies.
    #[serde(default)]
    pub operator_policy: Option<Arc<str>>,
    /// The additive policies that apply. They are selected again when a snapshot is restored.
    #[serde(skip)]
    pub additive_policies: AdditiveNames,
    /// The arguments that the queue had before they were changed, oldest first. A declaration with
    /// one of these sets is accepted, and changes nothing.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub earlier_arguments: Box<[Arc<Table>]>,
    /// Whether an operator has paused the queue's deliveries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// The wall time at which the pause ends by itself, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_until_ms: Option<u64>,
    /// Whether this is a default dead-letter queue. No policy applies to it, and it counts against
    /// no limit of a tenant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_default_dead_letter_queue: bool,
    /// The offset of a stream's first message. It is not read from `arguments`, because a stream that
    /// release 0.5.0 has declared starts at 0 whatever they say.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub initial_offset: u64,
    /// The effective settings, merged from arguments, policies and defaults. They are not stored,
    /// but recomputed when a snapshot is restored.
    #[serde(skip)]
    pub settings: Arc<QueueSettings>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl QueueRecord {
    /// Returns the routing key for the queue's dead letters, if one is set: the argument, which may
    /// be any bytes, or else the policy's value.
    pub fn dead_letter_routing_key(&self) -> Option<&[u8]> {
        let setting = self.settings.dead_letter_routing_key.as_deref()?;
        let argument = self.arguments.get(DEAD_LETTER_ROUTING_KEY);
        argument
            .and_then(Value::as_bytes)
            .or(Some(setting.as_bytes()))
    }

    /// Returns whether any policy or operator policy applies.
    pub fn has_policy(&self) -> bool {
        self.policy.is_some()
            || self.operator_policy.is_some()
            || !self.additive_policies.is_empty()
    }

    /// Returns whether this connection may use the queue. `None` stands for an operator.
    pub fn is_accessible_from(&self, connection: Option<ConnectionId>) -> bool {
        self.exclusive_owner.is_none() || self.exclusive_owner == connection
    }

    /// Returns whether the queue exists only on this node. That is never true of a quorum queue or
    /// a stream, which exists on all members of its replica group.
    pub fn is_hosted_on(&self, node: NodeId) -> bool {
        !self.kind.is_replicated() && self.home == node
    }
}

/// A declared exchange.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExchangeRecord {
    /// The vhost.
    pub vhost: VhostName,
    /// The exchange name, which is empty for the default exchange.
    pub name: ExchangeName,
    /// The exchange type.
    pub kind: ExchangeKind,
    /// The durable flag of the declaration. An exchange survives a restart even without it.
    pub durable: bool,
    /// Whether the exchange is deleted when its last outgoing binding is removed.
    pub auto_delete: bool,
    /// Whether the exchange accepts messages only from other exchanges.
    pub internal: bool,
    /// The declared arguments.
    pub arguments: Table,
    /// The name of the policy that applies.
    #[serde(default)]
    pub policy: Option<Arc<str>>,
    /// The additive policies that apply. They are selected again when a snapshot is restored.
    #[serde(skip)]
    pub additive_policies: AdditiveNames,
    /// The id of the store in which the messages of a delayed exchange wait. It is allocated from
    /// the same sequence as queue ids.
    #[serde(default)]
    pub delay_store: Option<QueueId>,
    /// The user who declared it; `None` if the broker did, or if that was not recorded. For display
    /// only: nodes of release 0.1.0 drop it, so no rule may depend on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared_by: Option<UserName>,
    /// The alternate exchange for unroutable messages, from the argument or else the policy.
    #[serde(skip)]
    pub alternate: Option<ExchangeName>,
}

/// The destination of a binding.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(
    tag = "destination_type",
    content = "destination",
    rename_all = "lowercase"
)]
pub enum Destination {
    /// A queue.
    Queue(QueueName),
    /// An exchange.
    Exchange(ExchangeName),
}

impl Destination {
    /// Returns whether the destination is an exchange or a queue.
    pub fn kind(&self) -> ResourceKind {
        match self {
            Destination::Queue(_) => ResourceKind::Queue,
            Destination::Exchange(_) => ResourceKind::Exchange,
        }
    }

    /// Returns the name of the queue or exchange.
    pub fn name(&self) -> &str {
        match self {
            Destination::Queue(queue) => queue.as_str(),
            Destination::Exchange(exchange) => exchange.as_str(),
        }
    }
}

/// A binding. The four fields together are its identity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Binding {
    /// The source exchange.
    pub source: ExchangeName,
    /// The destination queue or exchange.
    #[serde(flatten)]
    pub destination: Destination,
    /// The binding key.
    pub key: Arc<str>,
    /// The arguments, sorted by key so that their order does not affect the identity.
    pub arguments: Table,
}

/// The properties of a vhost that an operator sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VhostRecord {
    /// A free-form description.
    pub description: Box<str>,
    /// Free-form tags.
    pub tags: Vec<Box<str>>,
    /// The type of queues that are declared without one. `None` uses the broker's default.
    pub default_queue_type: Option<QueueKind>,
    /// Whether deleting the vhost is refused.
    pub protected_from_deletion: bool,
    /// Whether the firehose tracer is enabled.
    pub tracing: bool,
}

/// A user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserRecord {
    /// The hash that the authentication backend produced, or empty if the user has no password.
    pub password_hash: Box<str>,
    /// RabbitMQ's name for the hashing algorithm, such as `rabbit_password_hashing_sha256`.
    pub hashing_algorithm: Box<str>,
    /// The tags, which determine the user's access to the HTTP API.
    pub tags: Vec<Box<str>>,
}

/// The permissions of a user in a vhost, each as a pattern of names.
#[derive(Clone, Debug, PartialEq)]
pub struct PermissionRecord {
    /// The names that the user may declare and delete.
    pub configure: Pattern,
    /// The names that the user may write to.
    pub write: Pattern,
    /// The names that the user may read from.
    pub read: Pattern,
}

/// The permissions of a user for the routing keys of a topic exchange.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicPermissionRecord {
    /// The keys that the user may publish with.
    pub write: Pattern,
    /// The keys that the user may bind with.
    pub read: Pattern,
}

/// The limits of a vhost or a user, by name. A negative value means unlimited.
pub type Limits = BTreeMap<Box<str>, i64>;

/// A runtime parameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Parameter {
    /// The component that the parameter belongs to, such as `federation-upstream` or `shovel`.
    pub component: Box<str>,
    /// The vhost.
    pub vhost: VhostName,
    /// The parameter name.
    pub name: Box<str>,
    /// The value.
    pub value: PolicyValue,
    /// Who set it.
    #[serde(default, skip_serializing_if = "ParameterAuthor::is_unknown")]
    pub author: ParameterAuthor,
    /// Whether its passwords are hidden from its author too, because somebody else has typed them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hides_passwords: bool,
    /// Whether the link that it defines is paused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,
    /// Why the broker has paused it; `None` if it runs, or an operator has paused it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_cause: Option<PauseCause>,
    /// Whether it is a shovel that keeps the defaults of release 0.2.0 until it is deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_of_release_0_2_0: bool,
}

/// Why the broker has paused a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PauseCause {
    /// The broker was restored from a backup, and the original may still run the link.
    Restore,
    /// Further attempts could use up the delivery limit of its source.
    DeliveryCount,
}

/// Who set a runtime parameter. This decides what the link that it defines may do in this broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ParameterAuthor {
    /// It was stored by release 0.1.0, which recorded no author.
    #[default]
    Unknown,
    /// A user, whose permissions apply.
    User(UserName),
    /// A user whose permissions another service holds, and only for as long as a login lasts.
    External(UserName),
    /// The holder of the operator key, or an import that names no author. No permissions apply.
    Operator,
    /// The configuration of this node. No permissions apply.
    File(NodeId),
    /// The cluster's policy files. No permissions apply.
    PolicyFiles,
}

impl ParameterAuthor {
    /// Returns whether no author was recorded.
    pub fn is_unknown(&self) -> bool {
        *self == Self::Unknown
    }

    /// Returns whether the parameter comes from the files of a node.
    pub fn is_file(&self) -> bool {
        matches!(self, Self::File(_) | Self::PolicyFiles)
    }
}
