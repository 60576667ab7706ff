//! The metadata of a cluster as one pure value: vhosts, exchanges, queues, bindings, users,
//! permissions, policies, parameters, limits and nodes.
//!
//! [`Metadata`] is a replicated state machine. Every modification is a [`MetadataChange`], which
//! the broker writes to a log and passes to [`Metadata::apply`]. A change carries everything that
//! is not deterministic, such as generated names and current message counts, and `apply` uses no
//! clock, I/O or queue contents. The same changes in the same order therefore produce the same
//! value on every node and in every replay.
//!
//! A change is validated before it modifies anything, so a refused change leaves the value as it
//! was. [`Metadata::check`] runs only the validation. An accepted change returns a list of
//! [`MetadataEvent`]s, on which the broker acts, for example by starting a queue or closing the
//! connections of a deleted user.
//!
//! [`Metadata::snapshot`] and [`Metadata::restore`] convert to and from the stored form. `migrate` has
//! the rules of earlier releases, which only a replay needs.

mod apply;
mod binding;
mod change;
mod change_size;
mod control_exchange;
mod conversion;
mod default_dead_letters;
mod epochs;
mod event;
mod event_exchange;
mod exchange;
mod exchange_bindings;
mod features;
mod file_objects;
mod file_policies;
mod file_sets;
mod group_demand;
mod group_recovery;
mod groups;
mod incoming_bindings;
mod initial;
mod limits;
mod migrate;
mod needed_feature;
mod nodes;
mod object_usage;
mod parameter;
mod pattern_cost;
mod pause;
mod permission;
mod policy;
mod queue;
mod queue_arguments;
mod queue_checks;
mod queues_by_name;
mod reconfigure;
mod record;
mod redeclaration;
mod resize;
mod set_entries;
mod size_limits;
mod snapshot;
mod user;
mod vhost;
mod vhost_lifecycle;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

pub use change::{
    FileDefaults, FilePolicy, MetadataChange, QueueDeclaration, QueueDeleteReason, QueueDeletion,
};
pub use control_exchange::ControlExchange;
pub use conversion::{
    CONVERSIONS_MAX, Conversion, ConversionEvent, ConversionPhase, ConversionStep, QueueCopy,
};
pub use epochs::{Epoch, EpochChange};
pub use event::{MetadataEvent, MetadataOutcome};
pub use event_exchange::EVENT_EXCHANGE;
pub use exchange_bindings::Exchange;
pub use features::Feature;
pub use file_objects::{BindingId, FILE_REVISIONS_PREFIX, FileChanges, FileObject, FileOwner};
pub(crate) use file_objects::{keep_last_reconfigurations, thin_reconfigurations};
pub use file_policies::{ObjectPlan, PolicyDifference, PolicyPlan, ValuePlan};
pub use file_sets::{EntryState, SetChanges, SetEntry, SetFiles, SetId, SetName};
pub use group_demand::GroupDemand;
pub use group_recovery::{GroupRecovery, RecoveryStep};
pub use groups::{GROUPS_MAX, GroupChange, ReplicaGroups};
pub use initial::initial_changes;
pub(crate) use limits::MAX_QUEUES;
pub use limits::{BYTE_LIMITS, TenantCounts, USER_LIMITS, VHOST_LIMITS};
pub(crate) use migrate::has_changed_default;
pub use nodes::ClusterMembership;
pub use pattern_cost::{NewPatterns, SLOW_NAMES_MAX};
pub use queue_arguments::EARLIER_ARGUMENTS_MAX;
pub use record::{
    Binding, Destination, ExchangeRecord, Limits, Parameter, ParameterAuthor, PauseCause,
    PermissionRecord, QueueRecord, TopicPermissionRecord, UserRecord, VhostRecord,
};
pub use resize::{Resize, ResizePhase, ResizeStep};
pub use size_limits::{
    BINDINGS_MAX, EXCHANGES_MAX, PARAMETERS_MAX, QUEUES_MAX, USERS_MAX, VHOSTS_MAX,
};
pub use snapshot::{MetadataSnapshot, UnsortedSnapshot};
pub use vhost::Vhost;
pub(crate) use vhost_lifecycle::is_standard_exchange;
pub use zones::NodeLocation;

pub use crate::ids::{ConnectionId, GroupId, NodeId, QueueId};

use self::group_demand::QueuesByGroup;
use self::migrate::UpgradedRules;
use crate::dead_letter::DefaultQueueLimits;
use crate::names::{ExchangeName, NAME_BYTES_MAX, UserName, VhostName};
use crate::object_memory::Size;
use crate::policy_value::PolicyValue;
use crate::refusal::{Refusal, Result};
use crate::settings::{DeliveryLimitCycles, QueueKind, QueueSettings, QuorumDefaults};

/// Cluster-wide defaults and limits, which apply unless a more specific setting overrides them. The
/// server reads them from its configuration and proposes them as a change, so that all nodes use
/// the same values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterDefaults {
    /// The default settings of quorum queues.
    pub quorum: QuorumDefaults,
    /// The type of queues that are declared without one.
    pub queue_kind: QueueKind,
    /// The maximum number of queues in the cluster.
    pub queue_limit: Option<u64>,
    /// The maximum number of exchanges in the cluster.
    pub exchange_limit: Option<u64>,
    /// The maximum number of vhosts.
    pub vhost_limit: Option<u64>,
    /// Whether an existing quorum queue may be redeclared as a classic one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub relaxed_redeclaration: bool,
    /// What happens to a dead letter that returns to a queue after exceeding its delivery limit.
    pub delivery_limit_cycles: DeliveryLimitCycles,
    /// How much the default dead-letter queues keep.
    pub default_dead_letter_queues: DefaultQueueLimits,
}

/// The complete metadata of a cluster or a standalone node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(try_from = "MetadataSnapshot")]
pub struct Metadata {
    defaults: ClusterDefaults,
    vhosts: BTreeMap<VhostName, Vhost>,
    users: BTreeMap<UserName, UserEntry>,
    /// Whether a deletion has ever left no user.
    last_user_deleted: bool,
    /// Indexed by user, then by vhost.
    permissions: BTreeMap<UserName, BTreeMap<VhostName, UserPermissions>>,
    global_parameters: BTreeMap<Box<str>, PolicyValue>,
    membership: ClusterMembership,
    replica_groups: ReplicaGroups,
    /// The queues of all vhosts, by id. A hash table would stop all readers while it doubles.
    queues: BTreeMap<QueueId, Arc<QueueRecord>>,
    queues_by_group: QueuesByGroup,
    /// The exclusive queues of each connection.
    exclusive_queues: FxHashMap<ConnectionId, BTreeSet<QueueId>>,
    /// The number of existing queues that each user has declared. Users with none have no entry.
    queue_counts_by_user: FxHashMap<UserName, u64>,
    /// The number of exchanges in all vhosts.
    exchange_count: usize,
    /// The number of bindings in all vhosts.
    binding_count: usize,
    /// The estimated memory of the queues, exchanges and bindings in all vhosts.
    topology_size: Size,
    /// The id of the next queue or delay store.
    next_queue_id: u64,
    /// The sequence number of the next binding.
    next_binding_sequence: u64,
    version: u64,
    /// The settings of queues without arguments and policies, by queue type.
    default_settings: DefaultQueueSettings,
    /// `None` while the rules of release 0.1.0 apply.
    upgraded_rules: Option<UpgradedRules>,
    features: BTreeSet<Feature>,
    epochs: epochs::Epochs,
    files: file_objects::FileRecords,
    conversions: conversion::Conversions,
    default_dead_letter_queues: BTreeSet<QueueId>,
    /// The end times of pauses, so that finding the due ones takes no pass over all queues.
    pause_ends: BTreeMap<QueueId, u64>,
}

/// A user's record and limits.
#[derive(Clone, Debug, Default)]
struct UserEntry {
    record: UserRecord,
    limits: Limits,
}

/// The permissions of one user in one vhost.
#[derive(Clone, Debug, Default)]
struct UserPermissions {
    /// `None` means that the user has no access to the vhost.
    record: Option<PermissionRecord>,
    topics: BTreeMap<ExchangeName, TopicPermissionRecord>,
}

/// The settings that all queues without arguments, policies and vhost defaults share.
#[derive(Clone, Debug)]
struct DefaultQueueSettings {
    classic: Arc<QueueSettings>,
    quorum: Arc<QueueSettings>,
    /// The configured defaults, without those that need a feature that is not enabled.
    defaults: QuorumDefaults,
}

impl Default for DefaultQueueSettings {
    fn default() -> Self {
        Self::of(&ClusterDefaults::default(), &BTreeSet::new())
    }
}

impl DefaultQueueSettings {
    fn of(configured: &ClusterDefaults, features: &BTreeSet<Feature>) -> Self {
        let defaults = migrate::defaults_in_effect(configured.quorum, features);
        let of_kind = |kind| Arc::new(QueueSettings::of_kind(kind, &defaults));
        Self {
            classic: of_kind(QueueKind::Classic),
            quorum: of_kind(QueueKind::Quorum),
            defaults,
        }
    }
}

impl Metadata {
    /// Creates metadata without vhosts and users. Every log is replayed onto this value, so it has
    /// the rules of release 0.1.0. [`Metadata::upgraded`] gives it the current ones.
    pub fn new(defaults: ClusterDefaults) -> Self {
        Self {
            defaults,
            default_settings: DefaultQueueSettings::of(&defaults, &BTreeSet::new()),
            ..Self::default()
        }
    }

    /// Returns a counter that increases with every change that produces an event.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the cluster-wide defaults and limits.
    pub fn defaults(&self) -> &ClusterDefaults {
        &self.defaults
    }

    /// Returns the vhosts, ordered by name.
    pub fn vhosts(&self) -> impl Iterator<Item = &Vhost> {
        self.vhosts.values()
    }

    /// Returns the vhost with this name.
    ///
    /// # Errors
    /// `VhostNotFound`.
    pub fn vhost(&self, vhost: &VhostName) -> Result<&Vhost> {
        self.vhosts
            .get(vhost)
            .ok_or_else(|| Refusal::VhostNotFound {
                vhost: vhost.clone(),
            })
    }

    fn vhost_mut(&mut self, vhost: &VhostName) -> Result<&mut Vhost> {
        self.vhosts
            .get_mut(vhost)
            .ok_or_else(|| Refusal::VhostNotFound {
                vhost: vhost.clone(),
            })
    }

    /// Returns the queue with this id.
    pub fn queue_by_id(&self, queue: QueueId) -> Option<&Arc<QueueRecord>> {
        self.queues.get(&queue)
    }

    /// Returns all queues, in no particular order.
    pub fn queues(&self) -> impl Iterator<Item = &Arc<QueueRecord>> {
        self.queues.values()
    }

    /// Returns the number of queues.
    pub fn queue_count(&self) -> usize {
        self.queues.len()
    }

    /// Returns the number of exchanges, including the standard ones.
    pub fn exchange_count(&self) -> usize {
        self.exchange_count
    }

    /// Returns the number of bindings, excluding the implicit ones of the default exchange.
    pub fn binding_count(&self) -> usize {
        self.binding_count
    }
}

fn check_name_length(what: &str, name: &str) -> Result<()> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Refusal::NameTooLong { what: what.into() });
    }
    Ok(())
}

/// Refuses to add an object of which there are already `max`.
fn check_capacity(what: &str, count: usize, max: usize) -> Result<()> {
    if count >= max {
        return Err(Refusal::TableFull {
            what: what.into(),
            limit: max as u64,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
