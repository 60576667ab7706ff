//! Declares and deletes queues, on behalf of clients and of the broker.

use std::sync::Arc;

use amqp::Table;

use super::change::{MetadataChange, QueueDeclaration, QueueDeleteReason, QueueDeletion};
use super::event::MetadataEvent;
use super::exchange::RESERVED_PREFIX;
use super::queue_checks::{
    check_equivalence, check_exclusive_access, check_properties, delete_condition, group_of,
    with_type,
};
use super::record::QueueRecord;
use super::size_limits::QUEUES_MAX;
use super::vhost::Vhost;
use super::{Metadata, check_capacity, check_name_length, limits};
use crate::arguments::{
    check_dead_letter_exchange, check_queue_arguments, check_work_queue_arguments, initial_offset,
    queue_kind,
};
use crate::ids::{ConnectionId, NodeId, QueueId};
use crate::names::{UserName, VhostName};
use crate::refusal::{Refusal, ResourceKind, Result};
use crate::settings::QueueKind;

/// Refuses a client-chosen name with the reserved prefix. Even the owner of such a queue may
/// declare it only passively.
// rabbitmq: queue.declare
fn check_reserved(wanted: &QueueDeclaration) -> Result<()> {
    let name = wanted.queue.as_str();
    if !name.starts_with(RESERVED_PREFIX) || wanted.server_named {
        return Ok(());
    }
    Err(Refusal::ReservedPrefix {
        kind: ResourceKind::Queue,
        name: name.into(),
    })
}

/// What a valid declaration will do.
pub(super) enum DeclareQueueAction {
    Create(QueueKind),
    Exists(Arc<QueueRecord>),
}

/// The tenants whose `max-queues` a declaration must keep to. The cluster's limit always applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueLimits {
    VhostAndUser,
    Vhost,
    Neither,
}

impl QueueLimits {
    pub(super) fn of(change: &MetadataChange) -> Self {
        match change {
            MetadataChange::ImportQueue {
                may_exceed_vhost_limit: true,
                ..
            } => Self::Neither,
            MetadataChange::ImportQueue { .. } => Self::Vhost,
            _ => Self::VhostAndUser,
        }
    }
}

impl Metadata {
    /// Returns the id that the next queue will get. All lower ids have been used.
    pub fn next_queue_id(&self) -> QueueId {
        QueueId(self.next_queue_id)
    }

    /// Returns whether this declaration would create a quorum queue or a stream, if its tenants
    /// have room for one.
    pub fn creates_replicated_queue(&self, wanted: &QueueDeclaration) -> bool {
        let action = self.check_declare_queue(wanted, QueueLimits::Neither);
        matches!(action, Ok(DeclareQueueAction::Create(kind)) if kind.is_replicated())
    }

    /// Returns the queue that a declaration names, if it exists. This answers a user who may not create
    /// the queue. Proposing that user's declaration would create it if it were deleted meanwhile.
    ///
    /// # Errors
    /// The same as for applying the declaration.
    // rabbitmq: the permissions for a dead-letter exchange are checked only when the queue is created
    pub fn redeclared_queue(&self, wanted: &QueueDeclaration) -> Result<Option<Arc<QueueRecord>>> {
        let Some(current) = self.vhost(&wanted.vhost)?.queue(wanted.queue.as_str()) else {
            return Ok(None);
        };
        self.check_declare_queue(wanted, QueueLimits::VhostAndUser)?;
        Ok(Some(current.clone()))
    }

    /// Validates a declaration in RabbitMQ's order. The channel has already checked the
    /// permissions.
    // rabbitmq: queue.declare
    pub(super) fn check_declare_queue(
        &self,
        wanted: &QueueDeclaration,
        tenants: QueueLimits,
    ) -> Result<DeclareQueueAction> {
        let vhost = self.vhost(&wanted.vhost)?;
        let default = self.default_kind(vhost, wanted);
        check_reserved(wanted)?;
        if let Some(current) = vhost.queue(wanted.queue.as_str()) {
            check_exclusive_access(current, wanted)?;
            let compare =
                |arguments: &Table| self.compare_declaration(current, arguments, wanted, default);
            compare(&current.arguments).or_else(|refusal| {
                let mut earlier = current.earlier_arguments.iter();
                earlier.any(|own| compare(own).is_ok()).ok_or(refusal)
            })?;
            return Ok(DeclareQueueAction::Exists(current.clone()));
        }
        self.check_new_queue(vhost, wanted, default, tenants)
            .map(DeclareQueueAction::Create)
    }

    fn compare_declaration(
        &self,
        current: &QueueRecord,
        arguments: &Table,
        wanted: &QueueDeclaration,
        default: QueueKind,
    ) -> Result<()> {
        let is_relaxed = self.defaults.relaxed_redeclaration;
        check_equivalence(current, arguments, wanted, default, is_relaxed)?;
        self.compare_earlier_work_arguments(current, wanted, default)
    }

    /// Compares a declaration with the current arguments of its queue, if that exists. Unlike that of a
    /// client, it must not have earlier arguments or other work queue arguments.
    ///
    /// # Errors
    /// `InequivalentArgument`, and `VhostNotFound`.
    pub fn check_current_arguments(&self, wanted: &QueueDeclaration) -> Result<()> {
        let vhost = self.vhost(&wanted.vhost)?;
        let Some(current) = vhost.queue(wanted.queue.as_str()) else {
            return Ok(());
        };
        let default = self.default_kind(vhost, wanted);
        self.compare_declaration(current, &current.arguments, wanted, default)?;
        current.compare_work_arguments(&wanted.arguments)
    }

    fn check_new_queue(
        &self,
        vhost: &Vhost,
        wanted: &QueueDeclaration,
        default: QueueKind,
        tenants: QueueLimits,
    ) -> Result<QueueKind> {
        let (queue, name) = (&wanted.queue, wanted.queue.as_str());
        check_name_length("queue", name)?;
        self.check_queue_limits(vhost, wanted, tenants)?;
        check_dead_letter_exchange(&wanted.arguments, queue, &wanted.vhost)?;
        let kind = queue_kind(&wanted.arguments, default, queue, &wanted.vhost)?;
        if kind.is_replicated() && wanted.server_named {
            return Err(Refusal::ServerNamedQueue { kind });
        }
        check_queue_arguments(kind, &wanted.arguments, queue, &wanted.vhost)?;
        self.earlier_work_verdict(kind, wanted).unwrap_or_else(|| {
            check_work_queue_arguments(&wanted.arguments, queue, &wanted.vhost)
        })?;
        check_properties(kind, wanted)?;
        Ok(kind)
    }

    /// Returns whether a vhost has as many queues as its `max-queues` allows.
    pub(crate) fn is_at_queue_limit(vhost: &Vhost) -> bool {
        let limit = limits::limit_value(&vhost.limits, limits::MAX_QUEUES);
        limit.is_some_and(|limit| Self::limited_queues_of(vhost) >= limit)
    }

    fn check_queue_limits(
        &self,
        vhost: &Vhost,
        wanted: &QueueDeclaration,
        tenants: QueueLimits,
    ) -> Result<()> {
        if tenants != QueueLimits::Neither
            && let Some(limit) = limits::limit_value(&vhost.limits, limits::MAX_QUEUES)
            && Self::limited_queues_of(vhost) >= limit
        {
            return Err(Refusal::VhostQueueLimit {
                queue: wanted.queue.clone(),
                vhost: wanted.vhost.clone(),
                limit,
            });
        }
        if tenants == QueueLimits::VhostAndUser
            && let Some(user) = &wanted.user
            && let Some(limit) = self.user_limit(user, limits::MAX_QUEUES)
            && self.queues_declared_by(user) >= limit
        {
            return Err(Refusal::UserQueueLimit {
                queue: wanted.queue.clone(),
                user: user.clone(),
                limit,
            });
        }
        match self.defaults.queue_limit {
            Some(limit) if self.limited_queues() >= limit => Err(Refusal::ClusterQueueLimit {
                queue: wanted.queue.clone(),
                limit,
            }),
            _ => check_capacity("queue", self.queues.len(), QUEUES_MAX),
        }
    }

    /// Returns the type for a queue that is declared without one. A default of quorum or stream
    /// does not apply to transient, exclusive or auto-delete queues.
    // rabbitmq docs: vhosts, default queue type
    fn default_kind(&self, vhost: &Vhost, wanted: &QueueDeclaration) -> QueueKind {
        let default = vhost
            .record
            .default_queue_type
            .unwrap_or(self.defaults.queue_kind);
        let can_be_replicated = wanted.durable && !wanted.exclusive && !wanted.auto_delete;
        if can_be_replicated {
            default
        } else {
            QueueKind::Classic
        }
    }

    pub(super) fn declare_queue(
        &mut self,
        wanted: &QueueDeclaration,
        tenants: QueueLimits,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        let kind = match self.check_declare_queue(wanted, tenants)? {
            DeclareQueueAction::Exists(record) => {
                events.push(MetadataEvent::QueueDeclared {
                    record,
                    created: false,
                });
                return Ok(());
            }
            DeclareQueueAction::Create(kind) => kind,
        };
        self.add_queue(self.new_queue_record(wanted, kind), events);
        Ok(())
    }

    /// Returns the record of the next queue, without its policies and settings.
    pub(super) fn new_queue_record(
        &self,
        wanted: &QueueDeclaration,
        kind: QueueKind,
    ) -> QueueRecord {
        let id = QueueId(self.next_queue_id);
        QueueRecord {
            id,
            vhost: wanted.vhost.clone(),
            name: wanted.queue.clone(),
            kind,
            durable: wanted.durable && !wanted.exclusive,
            exclusive_owner: wanted.connection.filter(|_| wanted.exclusive),
            declared_by: wanted.user.clone(),
            auto_delete: wanted.auto_delete,
            arguments: with_type(&wanted.arguments, kind).into(),
            group: wanted
                .group
                .unwrap_or_else(|| group_of(id, kind, wanted.groups)),
            home: wanted.node,
            policy: None,
            operator_policy: None,
            additive_policies: Box::default(),
            earlier_arguments: Box::default(),
            paused: false,
            paused_until_ms: None,
            is_default_dead_letter_queue: false,
            initial_offset: self.initial_offset_of(wanted, kind),
            settings: Arc::default(),
        }
    }

    fn initial_offset_of(&self, wanted: &QueueDeclaration, kind: QueueKind) -> u64 {
        if kind != QueueKind::Stream || self.predates_initial_offsets() {
            return 0;
        }
        initial_offset(&wanted.arguments, &wanted.queue, &wanted.vhost).unwrap_or(0)
    }

    /// Adds a record from [`Metadata::new_queue_record`].
    pub(super) fn add_queue(&mut self, record: QueueRecord, events: &mut Vec<MetadataEvent>) {
        let record = Arc::new(self.with_queue_settings(record));
        self.next_queue_id += 1;
        self.put_queue(record.clone());
        events.push(MetadataEvent::QueueDeclared {
            record,
            created: true,
        });
    }

    /// Adds a queue to every index.
    pub(super) fn put_queue(&mut self, record: Arc<QueueRecord>) {
        if let Some(owner) = record.exclusive_owner {
            self.exclusive_queues
                .entry(owner)
                .or_default()
                .insert(record.id);
        }
        if let Some(user) = &record.declared_by {
            *self.queue_counts_by_user.entry(user.clone()).or_default() += 1;
        }
        if record.is_default_dead_letter_queue {
            self.default_dead_letter_queues.insert(record.id);
        }
        self.index_pause_end(&record);
        let earlier = self.queues.insert(record.id, record.clone());
        self.queues_by_group.put(&record, earlier.as_deref());
        if let Some(vhost) = self.vhosts.get_mut(&record.vhost) {
            vhost.put_queue(record.clone());
        }
        self.update_topology_bytes(&record.vhost);
    }

    /// Removes a queue from every index except those of its vhost.
    pub(super) fn unindex_queue(&mut self, record: &QueueRecord) {
        self.default_dead_letter_queues.remove(&record.id);
        self.pause_ends.remove(&record.id);
        if let Some(removed) = self.queues.remove(&record.id) {
            self.queues_by_group.remove(&removed);
            if let Some(user) = &record.declared_by {
                self.decrement_queue_count(user);
            }
        }
        let Some(owner) = record.exclusive_owner else {
            return;
        };
        if let Some(owned) = self.exclusive_queues.get_mut(&owner) {
            owned.remove(&record.id);
            if owned.is_empty() {
                self.exclusive_queues.remove(&owner);
            }
        }
    }

    fn decrement_queue_count(&mut self, user: &UserName) {
        let Some(declared) = self.queue_counts_by_user.get_mut(user) else {
            return;
        };
        *declared -= 1;
        if *declared == 0 {
            self.queue_counts_by_user.remove(user);
        }
    }

    /// Returns the number of existing queues that a user has declared, in all vhosts.
    pub fn queues_declared_by(&self, user: &UserName) -> u64 {
        self.queue_counts_by_user
            .get(user)
            .copied()
            .unwrap_or_default()
    }

    /// Returns whether the number of queues that a user may declare is limited.
    pub fn has_queue_limit(&self, user: &UserName) -> bool {
        self.user_limit(user, limits::MAX_QUEUES).is_some()
    }

    /// Validates a deletion. Returns the queue if it exists.
    pub(super) fn check_delete_queue(
        &self,
        wanted: &QueueDeletion,
    ) -> Result<Option<Arc<QueueRecord>>> {
        let vhost = self.vhost(&wanted.vhost)?;
        let Some(record) = vhost
            .queue(wanted.queue.as_str())
            .filter(|own| wanted.id.is_none_or(|id| id == own.id))
            .filter(|_| {
                wanted
                    .round
                    .is_none_or(|round| round == self.deletion_round())
            })
        else {
            return Ok(None);
        };
        let (queue, vhost) = (&record.name, &record.vhost);
        if !record.is_accessible_from(wanted.connection) {
            return Err(Refusal::ResourceLocked {
                queue: queue.clone(),
                vhost: vhost.clone(),
            });
        }
        // The conditions of a stream are checked before its deletion is proposed.
        if record.kind == QueueKind::Stream {
            return Ok(Some(record.clone()));
        }
        if record.kind == QueueKind::Quorum
            && let Some(condition) = delete_condition(wanted)
        {
            return Err(Refusal::DeleteConditionNotSupported {
                queue: queue.clone(),
                vhost: vhost.clone(),
                condition,
            });
        }
        if wanted.if_unused && wanted.consumers > 0 {
            return Err(Refusal::QueueInUse {
                queue: queue.clone(),
                vhost: vhost.clone(),
            });
        }
        if wanted.if_empty && wanted.ready > 0 {
            return Err(Refusal::QueueNotEmpty {
                queue: queue.clone(),
                vhost: vhost.clone(),
            });
        }
        Ok(Some(record.clone()))
    }

    pub(super) fn delete_queue(
        &mut self,
        wanted: &QueueDeletion,
        events: &mut Vec<MetadataEvent>,
    ) -> Result<()> {
        if let Some(record) = self.check_delete_queue(wanted)? {
            self.remove_queue_record(&record, QueueDeleteReason::Deleted, events);
        }
        Ok(())
    }

    pub(super) fn remove_queue(
        &mut self,
        queue: QueueId,
        why: QueueDeleteReason,
        events: &mut Vec<MetadataEvent>,
    ) {
        if let Some(record) = self.queues.get(&queue).cloned() {
            self.remove_queue_record(&record, why, events);
        }
    }

    /// Returns the connections of a node that own exclusive queues.
    pub fn exclusive_owners(&self, node: NodeId) -> impl Iterator<Item = ConnectionId> {
        let owners = self.exclusive_queues.iter();
        owners.filter_map(move |(owner, queues)| {
            (self.queue_by_id(*queues.first()?)?.home == node).then_some(*owner)
        })
    }

    /// Returns the exclusive queues of a connection.
    pub fn exclusive_queues_of(&self, owner: ConnectionId) -> Vec<QueueId> {
        let owned = self.exclusive_queues.get(&owner);
        owned.into_iter().flatten().copied().collect()
    }

    pub(super) fn end_connection(
        &mut self,
        connection: ConnectionId,
        events: &mut Vec<MetadataEvent>,
    ) {
        for queue in self
            .exclusive_queues
            .get(&connection)
            .cloned()
            .unwrap_or_default()
        {
            self.remove_queue(queue, QueueDeleteReason::OwnerGone, events);
        }
    }

    fn remove_queue_record(
        &mut self,
        record: &Arc<QueueRecord>,
        why: QueueDeleteReason,
        events: &mut Vec<MetadataEvent>,
    ) {
        self.unindex_queue(record);
        let Some(vhost) = self.vhosts.get_mut(&record.vhost) else {
            return;
        };
        let gone = vhost.remove_queue(record.name.as_str());
        if matches!(
            why,
            QueueDeleteReason::Replaced | QueueDeleteReason::EpochEnded
        ) {
            let unbound = super::exchange::emptied_sources(vhost, &gone);
            self.epochs.add_unbound(&record.vhost, unbound);
            self.record_unbinding(&record.vhost, gone, events);
        } else {
            self.after_unbinding(&record.vhost, gone, events);
        }
        events.push(MetadataEvent::QueueDeleted {
            record: record.clone(),
            why,
        });
    }

    /// Makes a node the home node of all queues.
    pub(super) fn assign_home(&mut self, home: NodeId, events: &mut Vec<MetadataEvent>) {
        let ids: Vec<QueueId> = self.queues.keys().copied().collect();
        for id in ids {
            let Some(record) = self.queues.get_mut(&id) else {
                continue;
            };
            Arc::make_mut(record).home = home;
            let record = record.clone();
            if let Some(vhost) = self.vhosts.get_mut(&record.vhost) {
                vhost.update_queue(record.clone());
            }
            events.push(MetadataEvent::QueueReconfigured { record });
        }
    }

    /// Deletes the transient and exclusive queues of one node, or of all nodes. They do not survive
    /// a restart.
    // rabbitmq: non-durable exchanges survive, as do their bindings to surviving destinations
    pub(super) fn drop_transient(
        &mut self,
        node: Option<NodeId>,
        why: QueueDeleteReason,
        events: &mut Vec<MetadataEvent>,
    ) {
        let mut queues: Vec<QueueId> = self
            .queues
            .values()
            .filter(|record| !record.durable && node.is_none_or(|node| node == record.home))
            .map(|record| record.id)
            .collect();
        queues.sort_unstable();
        for queue in queues {
            self.remove_queue(queue, why, events);
        }
    }
}

/// The checks for a passive `queue.declare` and for every other use of an existing queue.
impl Metadata {
    /// Returns a queue if it exists and the connection may use it.
    ///
    /// # Errors
    /// `QueueNotFound`, or `ResourceLocked` if the queue is exclusive to another connection.
    pub fn usable_queue(
        &self,
        vhost: &VhostName,
        queue: &str,
        connection: Option<ConnectionId>,
    ) -> Result<&Arc<QueueRecord>> {
        let found = self
            .vhost(vhost)?
            .queue(queue)
            .ok_or_else(|| Refusal::QueueNotFound {
                queue: queue.into(),
                vhost: vhost.clone(),
            })?;
        if !found.is_accessible_from(connection) {
            return Err(Refusal::ResourceLocked {
                queue: queue.into(),
                vhost: vhost.clone(),
            });
        }
        Ok(found)
    }
}
