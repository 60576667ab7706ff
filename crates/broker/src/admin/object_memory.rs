//! Applies the object memory limit to the requests of operators, and finds the vhosts that are close to it.

use std::collections::{BTreeMap, BTreeSet};

use broker_core::metadata::Vhost;
use broker_core::object_memory::{ObjectKind, check_parameters};
use broker_core::{ExchangeName, Metadata, MetadataChange, Refusal, UserName, VhostName};

use crate::broker::Broker;

/// The most queues or exchanges of a vhost that are examined under the metadata's lock.
const EXAMINED_MAX: usize = 10_000;

/// The objects of one vhost on this node.
#[derive(Clone, Debug)]
pub struct ObjectMemoryView {
    /// The vhost.
    pub vhost: VhostName,
    /// The estimated size of its objects.
    pub used_bytes: u64,
    /// The size from which new ones are refused.
    pub limit_bytes: u64,
    /// The kind that takes the most memory.
    pub kind: ObjectKind,
    /// The number of objects of that kind.
    pub count: u64,
    /// Who has the most of them, if that is known.
    pub owner: Option<ObjectOwner>,
}

impl ObjectMemoryView {
    /// Returns whether less than a hundredth of the limit is left.
    pub fn is_reached(&self) -> bool {
        self.used_bytes >= self.limit_bytes / 100 * 99
    }
}

/// The owner of objects.
#[derive(Clone, Debug)]
pub enum ObjectOwner {
    /// The user who declared queues or exchanges.
    User(UserName),
    /// The source of bindings, which record no user.
    Exchange(ExchangeName),
    /// The name and the user of a connection with channels or consumers.
    Connection(String, UserName),
}

impl Broker {
    /// Admits the sum of what a planned change adds to these vhosts, as that of single requests would be.
    ///
    /// # Errors
    /// `ObjectMemoryLimit`, and `TableFull` for parameters.
    pub fn check_planned_objects(
        &self,
        before: &Metadata,
        after: &Metadata,
        vhosts: &BTreeSet<VhostName>,
    ) -> Result<(), Refusal> {
        let added_to_node = after.topology_size().saturating_sub(before.topology_size());
        for vhost in vhosts {
            let Some(mut budget) = self.node().object_budget(after, vhost) else {
                return Ok(());
            };
            budget.spare_bytes = budget.spare_bytes.saturating_sub(added_to_node.bytes);
            let (old, new) = (before.topology_usage(vhost).own, budget.topology.own);
            let kinds = [ObjectKind::Exchange, ObjectKind::Binding, ObjectKind::Queue].into_iter();
            let kind = kinds.max_by_key(|kind| new.bytes(*kind).saturating_sub(old.bytes(*kind)));
            let added = new.total().saturating_sub(old.total());
            budget.check_planned(vhost, kind.unwrap_or(ObjectKind::Queue), added)?;
        }
        let parameter_bytes = after.large_parameter_bytes();
        if parameter_bytes > before.large_parameter_bytes() {
            self.check_parameter_bytes(parameter_bytes)?;
        }
        Ok(())
    }

    /// Refuses a request for a large parameter if the others have used up their memory. The broker's own
    /// parameters are exempt, so applying a change does not check this.
    ///
    /// # Errors
    /// `TableFull`.
    pub fn check_new_parameter(&self, change: &MetadataChange) -> Result<(), Refusal> {
        let metadata = self.node().engine.metadata.read();
        match metadata.new_parameter_bytes(change) {
            0 => Ok(()),
            added => self.check_parameter_bytes(metadata.large_parameter_bytes() + added),
        }
    }

    fn check_parameter_bytes(&self, large_bytes: u64) -> Result<(), Refusal> {
        let watermark = self.node().context().flow.alarms.admission_limit();
        watermark.map_or(Ok(()), |bytes| check_parameters(bytes, large_bytes))
    }

    /// Returns the vhosts that use at least `percent` of their object memory limit.
    pub fn vhosts_near_object_limit(&self, percent: u64) -> Vec<ObjectMemoryView> {
        let metadata = self.node().engine.metadata.read();
        let mut views = Vec::from_iter(metadata.vhosts().filter_map(|vhost| {
            let budget = self.node().object_budget(&metadata, vhost.name())?;
            let (used_bytes, limit_bytes) = budget.nearest_limit();
            let (kind, count) = budget.largest();
            (used_bytes >= limit_bytes / 100 * percent).then(|| ObjectMemoryView {
                vhost: vhost.name().clone(),
                used_bytes,
                limit_bytes,
                kind,
                count,
                owner: topology_owner(vhost, kind),
            })
        }));
        drop(metadata);
        for view in views.iter_mut().filter(|view| !view.kind.is_topology()) {
            view.owner = self.client_object_owner(&view.vhost);
        }
        views
    }

    fn client_object_owner(&self, vhost: &VhostName) -> Option<ObjectOwner> {
        let context = self.node().context();
        let id = context.flow.client_objects.largest_connection(vhost)?;
        let connection = context.connections.get(&id)?;
        let user = connection.options.user.clone();
        Some(ObjectOwner::Connection(connection.client_name(), user))
    }
}

fn topology_owner(vhost: &Vhost, kind: ObjectKind) -> Option<ObjectOwner> {
    let exchanges = vhost.exchanges().take(EXAMINED_MAX);
    match kind {
        ObjectKind::Queue => {
            let queues = vhost.queues().take(EXAMINED_MAX);
            most_frequent(queues.map(|queue| queue.declared_by.as_ref()))
        }
        ObjectKind::Exchange => {
            most_frequent(exchanges.map(|exchange| exchange.record().declared_by.as_ref()))
        }
        ObjectKind::Binding => exchanges
            .max_by_key(|exchange| exchange.outgoing_count())
            .map(|exchange| ObjectOwner::Exchange(exchange.record().name.clone())),
        ObjectKind::Channel | ObjectKind::Consumer => None,
    }
}

fn most_frequent<'a>(users: impl Iterator<Item = Option<&'a UserName>>) -> Option<ObjectOwner> {
    let mut counts: BTreeMap<Option<&UserName>, u64> = BTreeMap::new();
    for user in users {
        *counts.entry(user).or_default() += 1;
    }
    let (user, _) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    user.cloned().map(ObjectOwner::User)
}
