//! Switches a cluster to the current metadata rules once all its nodes know them.

use broker_core::metadata::MetadataChange;
use cluster::{Capability, NodeId};

use crate::replication::Replication;

impl Replication {
    /// Returns a node that ran an earlier release when it was last linked to this one.
    pub(in crate::replication) fn node_of_earlier_release(&self) -> Option<NodeId> {
        self.node_without(Capability::RuleUpgrade)
    }

    /// Returns a node that lacked a capability when it was last linked.
    pub(in crate::replication) fn node_without(&self, capability: Capability) -> Option<NodeId> {
        // Every release has `Joining`, so a node without it has never been linked.
        self.other_nodes().into_iter().find(|node| {
            self.links.supports(*node, Capability::Joining)
                && !self.links.supports(*node, capability)
        })
    }

    /// Returns a node that has not been linked to this one with the current release.
    pub(in crate::replication) fn node_not_seen_upgraded(&self) -> Option<NodeId> {
        let mut others = self.other_nodes().into_iter();
        others.find(|node| !self.links.supports(*node, Capability::RuleUpgrade))
    }

    /// Lets the queues log what release 0.1.0 cannot read, if the upgrade of the rules has been
    /// applied. Call whenever that may have changed.
    pub(in crate::replication) fn allow_current_formats(&self) {
        if self.metadata.read().has_upgraded_rules() {
            self.allow_logging_unacked();
        }
    }

    /// Proposes the upgrade of the rules if it is still due and this node has linked with all
    /// others, each of which supports it. The cluster must have its id first, because the id keeps
    /// nodes of release 0.1.0 from joining afterwards.
    pub(crate) async fn upgrade_rules(&self) {
        let is_upgraded = self.metadata.read().has_upgraded_rules();
        if is_upgraded
            || self.identity().cluster_id().is_none()
            || self.node_not_seen_upgraded().is_some()
        {
            return;
        }
        if let Err(refusal) = self.apply(&MetadataChange::UpgradeRules).await {
            tracing::warn!(%refusal, "failed to switch the cluster to the rules of this release; retrying");
        }
    }
}
