//! Enforces the object memory limit of vhosts, whose rules are in [`broker_core::object_memory`].

use broker_core::object_memory::{
    CONNECTION_ALLOWANCE_BYTES, ObjectBudget, ObjectKind, check_connections,
};
use broker_core::{Metadata, MetadataChange, Refusal, VhostName};

use super::node::Node;
use crate::client::connection_state::ConnectionState;
use crate::resources::client_objects::ObjectCharge;

impl Node {
    /// Returns a vhost's budget, or `None` if this node has no watermark.
    pub(crate) fn object_budget(
        &self,
        metadata: &Metadata,
        vhost: &VhostName,
    ) -> Option<ObjectBudget> {
        let flow = &self.context().flow;
        let watermark_bytes = flow.alarms.admission_limit()?;
        Some(ObjectBudget {
            watermark_bytes,
            spare_bytes: flow.spare_bytes(watermark_bytes),
            topology: metadata.topology_usage(vhost),
            clients: flow.client_objects.usage(vhost),
        })
    }

    /// Refuses a connection for which the node has no memory.
    pub(crate) fn check_connection_memory(&self) -> Result<(), Refusal> {
        let (flow, count) = (&self.context().flow, self.context().connections.len());
        let Some(watermark_bytes) = flow.alarms.admission_limit() else {
            return Ok(());
        };
        check_connections(watermark_bytes, count as u64, || {
            // Thousands can arrive between two periodic checks.
            flow.alarms.check_memory();
            flow.spare_bytes(watermark_bytes)
        })
    }

    /// Refuses a change that would create a queue, an exchange or a binding beyond the limit.
    pub(super) fn check_object_limit(&self, change: &MetadataChange) -> Result<(), Refusal> {
        let metadata = self.engine.metadata.read();
        if let Some((vhost, kind, size)) = metadata.new_object(change)
            && let Some(budget) = self.object_budget(&metadata, vhost)
        {
            budget.check(vhost, kind, size)?;
        }
        Ok(())
    }

    /// Charges a new channel or consumer to its vhost, unless that exceeds the limit.
    pub(super) fn charge_object(
        &self,
        connection: &ConnectionState,
        kind: ObjectKind,
        bytes: u64,
    ) -> Result<ObjectCharge, Refusal> {
        let objects = &self.context().flow.client_objects;
        let vhost = &connection.options.vhost;
        if objects.connection_bytes(vhost, connection.id) + bytes > CONNECTION_ALLOWANCE_BYTES
            && let Some(budget) = self.object_budget(&self.engine.metadata.read(), vhost)
        {
            budget.check(vhost, kind, bytes.into())?;
        }
        Ok(objects.charge(vhost, connection.id, kind, bytes))
    }
}
