//! The events that a metadata change produces.
//!
//! The broker acts on them: it starts, stops and reconfigures queues, closes connections, and
//! reports to the HTTP API whether an object was created.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::change::QueueDeleteReason;
use super::record::{Binding, ExchangeRecord, QueueRecord};
use crate::ids::NodeId;
use crate::names::{ExchangeName, UserName, VhostName};
use crate::policy::PolicyScope;

/// The result of an accepted change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MetadataOutcome {
    /// The events, in the order in which they happened. May be empty if there was nothing to do.
    pub events: Vec<MetadataEvent>,
}

impl MetadataOutcome {
    /// Returns the queue that a `DeclareQueue` created or found.
    pub fn declared_queue(&self) -> Option<&Arc<QueueRecord>> {
        self.events.iter().find_map(|event| match event {
            MetadataEvent::QueueDeclared { record, .. } => Some(record),
            _ => None,
        })
    }

    /// Returns whether the change created an object. The HTTP API then responds with 201 instead of
    /// 204.
    pub fn created(&self) -> bool {
        self.events.iter().any(|event| {
            matches!(
                event,
                MetadataEvent::VhostPut { created: true, .. }
                    | MetadataEvent::ExchangeDeclared { created: true, .. }
                    | MetadataEvent::QueueDeclared { created: true, .. }
                    | MetadataEvent::UserPut { created: true, .. }
                    | MetadataEvent::PermissionSet { created: true, .. }
                    | MetadataEvent::TopicPermissionSet { created: true, .. }
                    | MetadataEvent::PolicySet { created: true, .. }
                    | MetadataEvent::ParameterSet { created: true, .. }
                    | MetadataEvent::GlobalParameterSet { created: true, .. }
                    | MetadataEvent::Bound { created: true, .. }
            )
        })
    }

    /// Returns whether there are no events. After a `Delete…` or `Clear…` change this means that
    /// the object did not exist, and the HTTP API responds with 404.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }
}

/// One effect of a change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variant says what its fields are")]
pub enum MetadataEvent {
    /// A vhost was created, or its record or defaults were replaced.
    VhostPut { vhost: VhostName, created: bool },
    /// A vhost was deleted, and its connections must be closed. The events for its queues and
    /// exchanges precede this one.
    VhostDeleted { vhost: VhostName },
    /// The firehose of a vhost was started or stopped.
    VhostTracing { vhost: VhostName, tracing: bool },
    /// The limits of a vhost changed.
    VhostLimitsChanged { vhost: VhostName },

    /// A user was created, or a user's password or tags were replaced.
    UserPut { user: UserName, created: bool },
    /// A user was deleted, and the user's connections must be closed.
    UserDeleted { user: UserName },
    /// The limits of a user changed.
    UserLimitsChanged { user: UserName },
    /// A user's permissions in a vhost were set.
    PermissionSet {
        user: UserName,
        vhost: VhostName,
        created: bool,
    },
    /// A user's permissions in a vhost were removed.
    PermissionCleared { user: UserName, vhost: VhostName },
    /// A user's topic permissions for an exchange were set.
    TopicPermissionSet {
        user: UserName,
        vhost: VhostName,
        exchange: ExchangeName,
        created: bool,
    },
    /// A user's topic permissions for an exchange were removed.
    TopicPermissionCleared {
        user: UserName,
        vhost: VhostName,
        exchange: ExchangeName,
    },

    /// A policy was set.
    PolicySet {
        vhost: VhostName,
        scope: PolicyScope,
        policy: Arc<str>,
        created: bool,
    },
    /// A policy was deleted.
    PolicyDeleted {
        vhost: VhostName,
        scope: PolicyScope,
        policy: Arc<str>,
    },
    /// A queue's policies, settings or home node changed, so the broker must reconfigure it.
    QueueReconfigured { record: Arc<QueueRecord> },
    /// An exchange's policy changed.
    ExchangeReconfigured { record: Arc<ExchangeRecord> },

    /// A runtime parameter was set.
    ParameterSet {
        component: Box<str>,
        vhost: VhostName,
        name: Box<str>,
        created: bool,
    },
    /// A runtime parameter was deleted.
    ParameterCleared {
        component: Box<str>,
        vhost: VhostName,
        name: Box<str>,
    },
    /// A cluster-wide parameter was set.
    GlobalParameterSet { name: Box<str>, created: bool },
    /// Policy files have adopted existing objects, or changed which set an object belongs to.
    ObjectsAdopted,
    /// A cluster-wide parameter was deleted.
    GlobalParameterCleared { name: Box<str> },

    /// An exchange was created, or an equivalent one existed.
    ExchangeDeclared {
        record: Arc<ExchangeRecord>,
        created: bool,
    },
    /// An exchange was deleted. `auto` is set if it was auto-delete and lost its last binding.
    ExchangeDeleted {
        record: Arc<ExchangeRecord>,
        auto: bool,
    },
    /// A queue was created, or an equivalent one existed.
    QueueDeclared {
        record: Arc<QueueRecord>,
        created: bool,
    },
    /// A queue was paused or resumed, or its pause has another end. Its `QueueReconfigured` precedes this event.
    QueuePauseChanged { record: Arc<QueueRecord> },
    /// A queue's arguments were replaced. Its `QueueReconfigured` precedes this event.
    QueueArgumentsChanged { record: Arc<QueueRecord> },
    /// Only the earlier arguments of a queue were replaced.
    EarlierArgumentsChanged { record: Arc<QueueRecord> },
    /// The conversion of a queue has taken a step.
    ConversionChanged {
        record: Arc<QueueRecord>,
        change: super::ConversionEvent,
    },
    /// A queue was deleted.
    QueueDeleted {
        record: Arc<QueueRecord>,
        why: QueueDeleteReason,
    },
    /// A binding was created, or it existed already.
    Bound {
        vhost: VhostName,
        binding: Arc<Binding>,
        created: bool,
    },
    /// A binding was removed.
    Unbound {
        vhost: VhostName,
        binding: Arc<Binding>,
    },

    /// A node joined the cluster, or its address changed.
    NodeJoined { node: NodeId, address: Box<str> },
    /// A node was removed from the cluster.
    NodeForgotten { node: NodeId },
    /// The cluster was given its id.
    ClusterIdAssigned,

    /// The cluster's defaults changed, or the rules by which defaults apply.
    DefaultsChanged,
}
