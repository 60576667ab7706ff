//! Counts the estimated memory of this node's channels and consumers, by vhost and connection.

use std::sync::Arc;

use broker_core::VhostName;
use broker_core::accounting::release;
use broker_core::metadata::ConnectionId;
use broker_core::object_memory::{ObjectKind, ObjectUsage, SharedUsage};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

/// The counts. No other lock is taken under theirs.
#[derive(Clone, Default)]
pub(crate) struct ClientObjects(Arc<Mutex<Counts>>);

/// A vhost or a connection has an entry only while it has objects.
#[derive(Default)]
struct Counts {
    total_bytes: u64,
    vhosts: FxHashMap<VhostName, VhostCounts>,
}

#[derive(Default)]
struct VhostCounts {
    usage: ObjectUsage,
    connection_bytes: FxHashMap<ConnectionId, u64>,
}

/// Counts one object until it is dropped.
pub(crate) struct ObjectCharge {
    objects: ClientObjects,
    vhost: VhostName,
    connection: ConnectionId,
    kind: ObjectKind,
    bytes: u64,
}

impl ClientObjects {
    pub(crate) fn usage(&self, vhost: &VhostName) -> SharedUsage {
        let counts = self.0.lock();
        let own = counts
            .vhosts
            .get(vhost)
            .map(|own| own.usage)
            .unwrap_or_default();
        SharedUsage {
            own,
            others: (counts.total_bytes - own.total().bytes).into(),
        }
    }

    pub(crate) fn connection_bytes(&self, vhost: &VhostName, connection: ConnectionId) -> u64 {
        let counts = self.0.lock();
        let own = counts.vhosts.get(vhost);
        own.and_then(|own| own.connection_bytes.get(&connection).copied())
            .unwrap_or(0)
    }

    /// Returns the connection of a vhost whose objects take the most memory.
    pub(crate) fn largest_connection(&self, vhost: &VhostName) -> Option<ConnectionId> {
        let counts = self.0.lock();
        let connections = counts.vhosts.get(vhost)?.connection_bytes.iter();
        connections
            .max_by_key(|(_, bytes)| **bytes)
            .map(|(id, _)| *id)
    }

    pub(crate) fn charge(
        &self,
        vhost: &VhostName,
        connection: ConnectionId,
        kind: ObjectKind,
        bytes: u64,
    ) -> ObjectCharge {
        let mut counts = self.0.lock();
        counts.total_bytes += bytes;
        let own = counts.vhosts.entry(vhost.clone()).or_default();
        own.usage.add(kind, bytes);
        *own.connection_bytes.entry(connection).or_default() += bytes;
        ObjectCharge {
            objects: self.clone(),
            vhost: vhost.clone(),
            connection,
            kind,
            bytes,
        }
    }
}

impl Drop for ObjectCharge {
    fn drop(&mut self) {
        let mut counts = self.objects.0.lock();
        release(&mut counts.total_bytes, self.bytes);
        let Some(own) = counts.vhosts.get_mut(&self.vhost) else {
            return;
        };
        own.usage.remove(self.kind, self.bytes);
        let left = own.connection_bytes.entry(self.connection).or_default();
        release(left, self.bytes);
        if *left == 0 {
            own.connection_bytes.remove(&self.connection);
        }
        if own.connection_bytes.is_empty() {
            counts.vhosts.remove(&self.vhost);
        }
    }
}
