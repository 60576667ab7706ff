//! Enforces the object memory limit of vhosts, whose rules are in [`broker_core::object_memory`].

use broker_core::object_memory::{CONNECTION_ALLOWANCE_BYTES, ObjectBudget, ObjectKind};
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
        // Operators lower the watermark, often to 0, to block publishers. Consumers must then still
        // be able to declare their queues.
        let watermark = flow
            .alarms
            .memory_limit()
            .max(flow.options.memory_limit_bytes);
        Some(ObjectBudget {
            watermark_bytes: watermark.filter(|bytes| *bytes > 0)?,
            topology: metadata.topology_usage(vhost),
            clients: flow.client_objects.usage(vhost),
        })
    }

    /// Refuses a change that would create a queue, an exchange or a binding beyond the limit.
    pub(super) fn check_object_limit(&self, change: &MetadataChange) -> Result<(), Refusal> {
        let metadata = self.engine.metadata.read();
        if let Some((vhost, kind, bytes)) = metadata.new_object(change)
            && let Some(budget) = self.object_budget(&metadata, vhost)
        {
            budget.check(vhost, kind, bytes)?;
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
            budget.check(vhost, kind, bytes)?;
        }
        Ok(objects.charge(vhost, connection.id, kind, bytes))
    }
}
