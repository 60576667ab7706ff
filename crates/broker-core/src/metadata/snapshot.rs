//! The stored form of the metadata: plain lists, without anything that can be recomputed.
//!
//! Snapshots must stay readable by all later releases, so add fields with defaults and never rename
//! one.

use std::sync::Arc;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize, Serializer};

use super::Feature;
use super::conversion::Conversions;
use super::epochs::Epochs;
use super::file_objects::FileRecords;
use super::migrate::UpgradedRules;
use super::record::{
    Binding, ExchangeRecord, Limits, Parameter, QueueRecord, UserRecord, VhostRecord,
};
use super::vhost::Vhost;
use super::{
    ClusterDefaults, ClusterMembership, DefaultQueueSettings, Metadata, ReplicaGroups, UserEntry,
};
use crate::names::{ExchangeName, UserName, VhostName};
use crate::policy::{Definition, Policy, PolicyForm, PolicyOrigin, PolicyScope};
use crate::policy_value::PolicyValue;
use crate::refusal::{Refusal, Result};

/// A serializable copy of the persistent state of `Metadata`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MetadataSnapshot {
    defaults: ClusterDefaults,
    users: Vec<StoredUser>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    last_user_deleted: bool,
    vhosts: Vec<StoredVhost>,
    permissions: Vec<StoredPermission>,
    topic_permissions: Vec<StoredTopicPermission>,
    global_parameters: Vec<(Box<str>, PolicyValue)>,
    roster: ClusterMembership,
    #[serde(skip_serializing_if = "ReplicaGroups::is_unrecorded")]
    replica_groups: ReplicaGroups,
    next_queue: u64,
    next_binding: u64,
    version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    upgraded_rules: Option<UpgradedRules>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    features: BTreeSet<Feature>,
    #[serde(skip_serializing_if = "Epochs::is_unused")]
    epochs: Epochs,
    #[serde(skip_serializing_if = "FileRecords::is_unused")]
    files: FileRecords,
    #[serde(skip_serializing_if = "Conversions::is_unused")]
    conversions: Conversions,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct StoredUser {
    name: UserName,
    record: UserRecord,
    #[serde(default)]
    limits: Limits,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct StoredVhost {
    name: VhostName,
    record: VhostRecord,
    #[serde(default)]
    limits: Limits,
    #[serde(default)]
    defaults: Definition,
    #[serde(default)]
    defaults_origin: PolicyOrigin,
    #[serde(default)]
    policies: Vec<StoredPolicy>,
    #[serde(default)]
    parameters: Vec<Parameter>,
    exchanges: Vec<Arc<ExchangeRecord>>,
    /// Ordered by id.
    queues: Vec<Arc<QueueRecord>>,
    /// In creation order, each with its sequence number.
    bindings: Vec<(u64, Arc<Binding>)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct StoredPolicy {
    scope: PolicyScope,
    #[serde(default)]
    origin: PolicyOrigin,
    form: PolicyForm,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct StoredPermission {
    user: UserName,
    vhost: VhostName,
    configure: Box<str>,
    write: Box<str>,
    read: Box<str>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct StoredTopicPermission {
    user: UserName,
    vhost: VhostName,
    exchange: ExchangeName,
    write: Box<str>,
    read: Box<str>,
}

/// A snapshot whose lists are not in order yet. Taking it only copies pointers, and sorting them
/// takes far longer, so a caller with a lock on the metadata can release that in between.
#[derive(Debug)]
pub struct UnsortedSnapshot(MetadataSnapshot);

impl UnsortedSnapshot {
    /// Completes the snapshot.
    pub fn sort(mut self) -> MetadataSnapshot {
        for vhost in &mut self.0.vhosts {
            vhost.queues.sort_by_cached_key(|record| record.id);
            vhost
                .exchanges
                .sort_unstable_by(|one, other| one.name.cmp(&other.name));
            vhost
                .bindings
                .sort_unstable_by_key(|(sequence, _)| *sequence);
        }
        self.0
    }
}

impl Metadata {
    /// Returns a snapshot of the metadata.
    pub fn snapshot(&self) -> MetadataSnapshot {
        self.unsorted_snapshot().sort()
    }

    /// Returns the first step of [`Metadata::snapshot`].
    pub fn unsorted_snapshot(&self) -> UnsortedSnapshot {
        UnsortedSnapshot(MetadataSnapshot {
            defaults: self.defaults,
            users: self
                .users
                .iter()
                .map(|(name, user)| StoredUser {
                    name: name.clone(),
                    record: user.record.clone(),
                    limits: user.limits.clone(),
                })
                .collect(),
            vhosts: self.vhosts.values().map(store_vhost).collect(),
            permissions: self
                .permissions()
                .map(|(user, vhost, record)| StoredPermission {
                    user: user.clone(),
                    vhost: vhost.clone(),
                    configure: record.configure.as_str().into(),
                    write: record.write.as_str().into(),
                    read: record.read.as_str().into(),
                })
                .collect(),
            topic_permissions: self
                .topic_permissions()
                .map(|(user, vhost, exchange, record)| StoredTopicPermission {
                    user: user.clone(),
                    vhost: vhost.clone(),
                    exchange: exchange.clone(),
                    write: record.write.as_str().into(),
                    read: record.read.as_str().into(),
                })
                .collect(),
            global_parameters: self
                .global_parameters
                .iter()
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
            roster: self.membership.clone(),
            replica_groups: self.replica_groups.clone(),
            next_queue: self.next_queue_id,
            next_binding: self.next_binding_sequence,
            version: self.version,
            last_user_deleted: self.last_user_deleted,
            upgraded_rules: self.upgraded_rules.clone(),
            features: self.features.clone(),
            epochs: self.epochs.clone(),
            files: self.files.clone(),
            conversions: self.conversions.clone(),
        })
    }

    /// Rebuilds the metadata from a snapshot.
    ///
    /// # Errors
    /// The refusal for the first stored object that is invalid.
    pub fn restore(snapshot: MetadataSnapshot) -> Result<Self> {
        let mut restored = Self {
            defaults: snapshot.defaults,
            default_settings: DefaultQueueSettings::of(&snapshot.defaults, &snapshot.features),
            features: snapshot.features,
            epochs: snapshot.epochs,
            files: snapshot.files,
            conversions: snapshot.conversions,
            membership: snapshot.roster,
            replica_groups: snapshot.replica_groups,
            next_queue_id: snapshot.next_queue,
            next_binding_sequence: snapshot.next_binding,
            version: snapshot.version,
            last_user_deleted: snapshot.last_user_deleted,
            upgraded_rules: snapshot.upgraded_rules,
            global_parameters: snapshot.global_parameters.into_iter().collect(),
            ..Self::default()
        };
        for StoredUser {
            name,
            record,
            limits,
        } in snapshot.users
        {
            restored.users.insert(name, UserEntry { record, limits });
        }
        for vhost in snapshot.vhosts {
            restored.restore_vhost(vhost)?;
        }
        for stored in snapshot.permissions {
            let StoredPermission {
                user,
                vhost,
                configure,
                write,
                read,
            } = &stored;
            let record = restored.parse_permission(user, vhost, configure, write, read)?;
            restored.set_permission(user, vhost, record, &mut Vec::new());
        }
        for stored in snapshot.topic_permissions {
            let StoredTopicPermission {
                user,
                vhost,
                exchange,
                write,
                read,
            } = &stored;
            let record = restored.parse_topic_permission(user, vhost, write, read)?;
            restored.set_topic_permission(user, vhost, exchange, record, &mut Vec::new());
        }
        Ok(restored)
    }

    fn restore_vhost(&mut self, stored: StoredVhost) -> Result<()> {
        let mut vhost = Vhost::new(stored.name.clone(), stored.record);
        vhost.limits = stored.limits;
        vhost.defaults = stored.defaults;
        vhost.defaults_origin = stored.defaults_origin;
        vhost.parameters = stored
            .parameters
            .into_iter()
            .map(|parameter| {
                (
                    (parameter.component.clone(), parameter.name.clone()),
                    parameter,
                )
            })
            .collect();
        for StoredPolicy {
            scope,
            origin,
            form,
        } in stored.policies
        {
            let policy = Policy::parse(&form, scope, origin, &stored.name)?;
            vhost.policies_mut(scope).set(policy);
        }
        self.exchange_count += stored.exchanges.len();
        for record in stored.exchanges {
            let record = super::exchange::with_policy((*record).clone(), &vhost);
            vhost.put_exchange(Arc::new(record));
        }
        self.vhosts.insert(stored.name.clone(), vhost);
        self.add_standard_exchanges(&stored.name);
        for record in stored.queues {
            let record = Arc::new(self.with_queue_settings((*record).clone()));
            self.put_queue(record);
        }
        for (sequence, binding) in stored.bindings {
            self.restore_binding(&stored.name, sequence, binding)?;
        }
        self.update_topology_bytes(&stored.name);
        Ok(())
    }

    fn restore_binding(
        &mut self,
        vhost: &VhostName,
        sequence: u64,
        binding: Arc<Binding>,
    ) -> Result<()> {
        let into = self.vhost_mut(vhost)?;
        let source = into.exchange_slot(binding.source.as_str());
        let target = into.target(&binding.destination);
        let (Some(source), Some(target)) = (source, target) else {
            return Err(Refusal::Broken {
                what: format!("the source or destination of a stored binding in vhost '{vhost}' does not exist: {binding:?}")
                    .into(),
            });
        };
        into.put_binding(source, target, binding, sequence);
        self.binding_count += 1;
        Ok(())
    }
}

fn store_vhost(vhost: &Vhost) -> StoredVhost {
    let queues = vhost.queues().cloned().collect();
    let exchanges = vhost
        .exchanges()
        .map(|exchange| exchange.record().clone())
        .collect();
    let bindings = vhost
        .exchanges()
        .flat_map(|exchange| exchange.outgoing())
        .map(|(sequence, binding)| (sequence, binding.clone()))
        .collect();
    let stored_policies = |scope| {
        vhost
            .policies(scope)
            .iter()
            .map(move |policy| StoredPolicy {
                scope,
                origin: policy.origin,
                form: policy.form(),
            })
    };
    StoredVhost {
        name: vhost.name().clone(),
        record: vhost.record.clone(),
        limits: vhost.limits.clone(),
        defaults: vhost.defaults.clone(),
        defaults_origin: vhost.defaults_origin,
        policies: stored_policies(PolicyScope::User)
            .chain(stored_policies(PolicyScope::Operator))
            .collect(),
        parameters: vhost.parameters.values().cloned().collect(),
        exchanges,
        queues,
        bindings,
    }
}

impl Serialize for Metadata {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.snapshot().serialize(serializer)
    }
}

impl TryFrom<MetadataSnapshot> for Metadata {
    type Error = Refusal;

    fn try_from(snapshot: MetadataSnapshot) -> Result<Self> {
        Self::restore(snapshot)
    }
}
