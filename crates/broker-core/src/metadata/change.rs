//! The commands of the metadata state machine, as they are logged and passed to `Metadata::apply`.
//!
//! A change carries every input that is not deterministic: generated names, owners, password hashes
//! and current counts. Logged changes must stay readable by all later releases, so add fields with
//! `#[serde(default)]` and never rename one. `needed_feature` keeps an addition from the previous release.

use amqp::Table;
use serde::{Deserialize, Serialize};

use super::record::{Destination, ParameterAuthor, PauseCause, VhostRecord};
use super::resize::ResizeStep;
use super::zones::NodeLocation;
use super::{ClusterDefaults, EpochChange, Feature, FileChanges, GroupChange, RecoveryStep};
use crate::ids::{ConnectionId, GroupId, NodeId, QueueId};
use crate::names::{ExchangeName, QueueName, UserName, VhostName};
use crate::policy::{PolicyForm, PolicyScope};
use crate::policy_value::PolicyValue;

/// One change to the metadata.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum MetadataChange {
    /// Creates a vhost with its standard exchanges, or replaces the record of an existing one.
    PutVhost {
        vhost: VhostName,
        record: VhostRecord,
    },
    /// Deletes a vhost and everything in it. Does nothing if the vhost does not exist.
    DeleteVhost { vhost: VhostName },
    /// Enables or disables the deletion protection of a vhost.
    ProtectVhost { vhost: VhostName, protected: bool },
    /// Starts or stops the firehose tracer of a vhost.
    TraceVhost { vhost: VhostName, tracing: bool },
    /// Replaces the vhost defaults: the queue settings that apply unless a policy or an argument
    /// overrides them.
    SetVhostDefaults {
        vhost: VhostName,
        definition: PolicyValue,
    },
    /// Replaces all limits of a vhost.
    SetVhostLimits {
        vhost: VhostName,
        limits: PolicyValue,
    },
    /// Sets one limit of a vhost.
    SetVhostLimit {
        vhost: VhostName,
        name: Box<str>,
        value: PolicyValue,
    },
    /// Removes one limit of a vhost.
    ClearVhostLimit { vhost: VhostName, name: Box<str> },

    /// Creates a user, or replaces the password and tags of an existing one.
    PutUser {
        user: UserName,
        password_hash: Box<str>,
        hashing_algorithm: Box<str>,
        tags: Vec<Box<str>>,
    },
    /// Deletes a user and the user's permissions. Does nothing if the user does not exist.
    DeleteUser { user: UserName },
    /// Replaces a user's password.
    SetPassword {
        user: UserName,
        password_hash: Box<str>,
        hashing_algorithm: Box<str>,
    },
    /// Replaces a user's tags.
    SetUserTags { user: UserName, tags: Vec<Box<str>> },
    /// Replaces all limits of a user.
    SetUserLimits { user: UserName, limits: PolicyValue },
    /// Sets one limit of a user.
    SetUserLimit {
        user: UserName,
        name: Box<str>,
        value: PolicyValue,
    },
    /// Removes one limit of a user.
    ClearUserLimit { user: UserName, name: Box<str> },

    /// Sets the permissions of a user in a vhost.
    SetPermission {
        user: UserName,
        vhost: VhostName,
        configure: Box<str>,
        write: Box<str>,
        read: Box<str>,
    },
    /// Removes the permissions of a user in a vhost, and with them the access to it.
    ClearPermission { user: UserName, vhost: VhostName },
    /// Sets the topic permissions of a user for an exchange.
    SetTopicPermission {
        user: UserName,
        vhost: VhostName,
        exchange: ExchangeName,
        write: Box<str>,
        read: Box<str>,
    },
    /// Removes the topic permissions of a user for one exchange, or for all if `exchange` is
    /// `None`.
    ClearTopicPermission {
        user: UserName,
        vhost: VhostName,
        exchange: Option<ExchangeName>,
    },

    /// Sets a policy or an operator policy.
    SetPolicy {
        vhost: VhostName,
        scope: PolicyScope,
        policy: PolicyForm,
    },
    /// Deletes a policy or an operator policy.
    DeletePolicy {
        vhost: VhostName,
        scope: PolicyScope,
        name: Box<str>,
    },
    /// Deletes a policy, unless its end time is no longer this one.
    EndPolicy {
        vhost: VhostName,
        name: Box<str>,
        until_ms: u64,
    },
    /// Atomically replaces all policies and vhost defaults that came from policy files.
    ReplaceFilePolicies {
        policies: Vec<FilePolicy>,
        #[serde(default)]
        defaults: Vec<FileDefaults>,
    },
    /// Applies several changes, or none of them.
    ApplyFiles(FileChanges),
    /// Applies the changes of an import, or none of them.
    Import {
        changes: Vec<MetadataChange>,
        /// The user that new exchanges record.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        author: Option<UserName>,
    },

    /// Sets a runtime parameter. A paused one stays paused.
    SetParameter {
        component: Box<str>,
        vhost: VhostName,
        name: Box<str>,
        value: PolicyValue,
        #[serde(
            default,
            rename = "set_by",
            skip_serializing_if = "ParameterAuthor::is_unknown"
        )]
        author: ParameterAuthor,
        /// See `Parameter::hides_passwords`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        hides_passwords: bool,
        /// Whether the link is paused in the same step, so that it never starts.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pauses: bool,
    },
    /// Pauses or resumes the link of a runtime parameter. Does nothing if there is none.
    SetParameterPaused {
        component: Box<str>,
        vhost: VhostName,
        name: Box<str>,
        paused: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<PauseCause>,
    },
    /// Deletes a runtime parameter.
    ClearParameter {
        component: Box<str>,
        vhost: VhostName,
        name: Box<str>,
    },
    /// Sets a cluster-wide parameter.
    SetGlobalParameter { name: Box<str>, value: PolicyValue },
    /// Deletes a cluster-wide parameter.
    ClearGlobalParameter { name: Box<str> },

    /// Creates an exchange, or confirms that an equivalent one exists.
    DeclareExchange {
        vhost: VhostName,
        exchange: ExchangeName,
        exchange_type: Box<str>,
        durable: bool,
        auto_delete: bool,
        internal: bool,
        arguments: Table,
    },
    /// Creates `amq.rabbitmq.event`, unless it exists. Must not be proposed while any node runs a
    /// release without it.
    CreateEventExchange { vhost: VhostName },
    /// Deletes an exchange. Does nothing if it does not exist.
    DeleteExchange {
        vhost: VhostName,
        exchange: ExchangeName,
        if_unused: bool,
    },

    /// Creates a queue, or confirms that an equivalent one exists.
    DeclareQueue(QueueDeclaration),
    /// Like `DeclareQueue`, but also beyond the `max-queues` of its user. Only an administrator's import
    /// may propose it.
    ImportQueue {
        declaration: QueueDeclaration,
        /// Whether the `max-queues` of the vhost may be exceeded too.
        may_exceed_vhost_limit: bool,
    },
    /// Creates the default dead-letter queue, unless a queue has its name.
    CreateDefaultDeadLetterQueue(QueueDeclaration),
    /// Deletes a queue by name, on behalf of a client. Does nothing if it does not exist.
    DeleteQueue(QueueDeletion),
    /// Deletes a queue by id, on behalf of the broker. Does nothing if it does not exist.
    RemoveQueue {
        queue: QueueId,
        why: QueueDeleteReason,
    },
    /// Like `RemoveQueue`, for a queue that was found to be unused in this round. Does nothing in a
    /// later one; see [`Metadata::deletion_round`](super::Metadata::deletion_round).
    RemoveUnusedQueue {
        queue: QueueId,
        why: QueueDeleteReason,
        round: u64,
    },
    /// Pauses or resumes the deliveries of a queue. Does nothing if it does not exist.
    SetQueuePaused {
        queue: QueueId,
        paused: bool,
        /// The end time of the pause, in place of any earlier one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until_ms: Option<u64>,
    },
    /// Like `SetQueuePaused`, for a queue whose id is not known yet.
    SetNamedQueuePaused {
        vhost: VhostName,
        queue: QueueName,
        paused: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until_ms: Option<u64>,
    },
    /// Resumes a queue, unless the end time of its pause is no longer this one.
    EndPause { queue: QueueId, until_ms: u64 },
    /// Replaces the arguments of a queue, and adds those that it had to its earlier ones.
    SetQueueArguments {
        vhost: VhostName,
        queue: QueueName,
        arguments: Table,
    },
    /// Replaces the earlier sets of arguments with which a queue may be declared.
    SetEarlierArguments {
        vhost: VhostName,
        queue: QueueName,
        sets: Vec<Table>,
    },
    /// Takes a step in the conversion of classic queues to quorum queues.
    ConvertQueues { step: super::ConversionStep },
    /// Deletes the exclusive queues of a closed connection.
    EndConnection { connection: ConnectionId },
    /// Deletes the queues that do not survive a restart, on one node or, with `None`, on all. That
    /// one node begins a new epoch.
    DropTransient { node: Option<NodeId> },
    /// Ends or begins the epoch of a node, or does what follows from that.
    ChangeEpochs { step: EpochChange },
    /// Makes these queues confirm no message for the rest of this round; see
    /// [`Metadata::deletion_round`](super::Metadata::deletion_round). Does nothing in a later one.
    SealQueues { queues: Vec<QueueId>, round: u64 },

    /// Creates a binding. Does nothing if it exists already.
    Bind {
        vhost: VhostName,
        source: ExchangeName,
        destination: Destination,
        key: Box<str>,
        arguments: Table,
        /// The requesting connection, which must own an exclusive destination queue. `None` for an
        /// operator.
        #[serde(default)]
        connection: Option<ConnectionId>,
    },
    /// Removes a binding. Does nothing if the binding, its source or its destination does not
    /// exist.
    Unbind {
        vhost: VhostName,
        source: ExchangeName,
        destination: Destination,
        key: Box<str>,
        arguments: Table,
        #[serde(default)]
        connection: Option<ConnectionId>,
    },

    /// Adds a node to the cluster, or updates its address (`host:port`).
    JoinNode {
        node: NodeId,
        address: Box<str>,
        /// Whether an operator requested the join. Only then may a forgotten node rejoin.
        #[serde(default)]
        recall: bool,
    },
    /// Removes a node from the cluster, and deletes the queues that existed only on that node.
    ForgetNode { node: NodeId },
    /// Gives the cluster an id, unless it has one.
    AssignClusterId { id: Box<str> },
    /// Gives the cluster a name. Only a configured name replaces an earlier one.
    NameCluster { name: Box<str>, is_configured: bool },
    /// Makes a node the home node of all queues. Logged only when a standalone node becomes a
    /// cluster.
    AssignHome { node: NodeId },
    /// Records where a node runs.
    LocateNode {
        node: NodeId,
        location: NodeLocation,
    },
    /// Records that an operator added a node to a replica group or removed it, so that automatic
    /// membership changes do not undo that.
    SetMember {
        group: GroupId,
        node: NodeId,
        is_wanted: bool,
    },
    /// Records the members that a replica group has before it grows for a queue or, with `None`, that
    /// it has shrunk again.
    RecordEnlargement {
        group: GroupId,
        original: Option<Vec<NodeId>>,
    },
    /// Records or raises the number of replica groups.
    ChangeGroups { step: GroupChange },
    /// Takes a step in the recovery of replica groups that have lost their majority.
    RecoverGroups { step: RecoveryStep },
    /// Takes a step of a resize, unless another was taken since this revision.
    Resize { revision: u64, step: ResizeStep },

    /// Replaces the cluster-wide defaults and limits.
    SetDefaults { defaults: ClusterDefaults },
    /// Replaces the rules of release 0.1.0 with the current ones, unless that has been done.
    UpgradeRules,
    /// Enables a feature, unless that has been done. Must not be proposed while any node runs a
    /// release without it.
    EnableFeature { feature: Feature },
}

impl MetadataChange {
    /// Returns the changes that this one consists of: those of a compound one, or else itself.
    pub fn parts(&self) -> &[MetadataChange] {
        match self {
            Self::ApplyFiles(files) => &files.changes,
            Self::Import { changes, .. } => changes,
            other => std::slice::from_ref(other),
        }
    }

    /// Like [`MetadataChange::parts`], to modify them.
    pub fn parts_mut(&mut self) -> &mut [MetadataChange] {
        match self {
            Self::ApplyFiles(files) => &mut files.changes,
            Self::Import { changes, .. } => changes,
            other => std::slice::from_mut(other),
        }
    }

    /// Returns whether it consists of other changes, of which all or none are applied.
    pub fn is_compound(&self) -> bool {
        matches!(self, Self::ApplyFiles(_) | Self::Import { .. })
    }

    /// Returns the declaration of `DeclareQueue` or `ImportQueue`.
    pub fn queue_declaration(&self) -> Option<&QueueDeclaration> {
        match self {
            Self::DeclareQueue(declaration) | Self::ImportQueue { declaration, .. } => {
                Some(declaration)
            }
            _ => None,
        }
    }
}

/// The fields of `queue.declare`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueueDeclaration {
    /// The vhost.
    pub vhost: VhostName,
    /// The queue name. For a server-named queue, this is the generated name.
    pub queue: QueueName,
    /// Whether the broker generated the name.
    #[serde(default)]
    pub server_named: bool,
    /// Whether the queue survives a restart.
    pub durable: bool,
    /// Whether only `connection` may use the queue.
    pub exclusive: bool,
    /// Whether the queue is deleted when its last consumer is gone.
    pub auto_delete: bool,
    /// The optional arguments (`x-…`).
    pub arguments: Table,
    /// The requesting connection, or `None` for an operator.
    #[serde(default)]
    pub connection: Option<ConnectionId>,
    /// The requesting user, whose queue limit applies, or `None` for an operator.
    #[serde(default)]
    pub user: Option<UserName>,
    /// The requesting node, which becomes the home node of a classic queue.
    #[serde(default)]
    pub node: NodeId,
    /// The number of replica groups that quorum queues are spread over, at least 1. The requesting
    /// node takes it from its metadata.
    #[serde(default = "one_group")]
    pub groups: u32,
    /// The replica group to use, counted from 0, if the requesting node has chosen one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
}

fn one_group() -> u32 {
    1
}

/// The fields of `queue.delete`, with the queue's counts at the time of the request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QueueDeletion {
    /// The vhost.
    pub vhost: VhostName,
    /// The queue name.
    pub queue: QueueName,
    /// The requesting connection, or `None` for an operator.
    #[serde(default)]
    pub connection: Option<ConnectionId>,
    /// Whether to refuse if the queue has consumers.
    #[serde(default)]
    pub if_unused: bool,
    /// Whether to refuse if the queue has ready messages.
    #[serde(default)]
    pub if_empty: bool,
    /// The number of consumers at the time of the request.
    #[serde(default)]
    pub consumers: u64,
    /// The number of ready messages at the time of the request.
    #[serde(default)]
    pub ready: u64,
    /// The queue that had the name at the time of the request. A later one is not deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<QueueId>,
    /// The round in which the conditions were checked. In a later one, nothing is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round: Option<u64>,
}

/// The reason why a queue was deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueueDeleteReason {
    /// It was an auto-delete queue and lost its last consumer.
    AutoDeleted,
    /// A client or an operator deleted it.
    Deleted,
    /// It was unused for longer than its expiry time.
    Expired,
    /// It was exclusive, and its connection closed.
    OwnerGone,
    /// Its home node was removed from the cluster.
    NodeForgotten,
    /// It was transient, and its node restarted.
    Restarted,
    /// Its vhost was deleted.
    VhostDeleted,
    /// Its node is gone, and a client declares its name again. That client has just declared its
    /// auto-delete exchanges, so they stay.
    Replaced,
    /// It was transient, and the majority has ended the epoch of its node.
    EpochEnded,
}

/// A policy from a policy file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FilePolicy {
    /// The vhost, which must exist.
    pub vhost: VhostName,
    /// Whether it is a policy or an operator policy.
    pub scope: PolicyScope,
    /// The unparsed policy.
    pub policy: PolicyForm,
}

/// The vhost defaults from a policy file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FileDefaults {
    /// The vhost, which must exist.
    pub vhost: VhostName,
    /// The queue settings that apply unless a policy or an argument overrides them.
    pub definition: PolicyValue,
}
