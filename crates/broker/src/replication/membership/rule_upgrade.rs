//! Switches a cluster to the current metadata rules once all its nodes know them.

use broker_core::metadata::MetadataChange;
use cluster::Capability;

use crate::replication::Replication;

impl Replication {
    /// Proposes the upgrade of the rules if it is still due and this node has linked with all
    /// others, each of which supports it. The cluster must have its id first, because the id keeps
    /// nodes of release 0.1.0 from joining afterwards.
    pub(crate) async fn upgrade_rules(&self) {
        let is_upgraded = self.metadata.read().has_upgraded_rules();
        if is_upgraded || self.identity().cluster_id().is_none() {
            return;
        }
        let mut others = self.other_nodes().into_iter();
        if !others.all(|other| self.links.supports(other, Capability::RuleUpgrade)) {
            return;
        }
        if let Err(refusal) = self.apply(&MetadataChange::UpgradeRules).await {
            tracing::warn!(%refusal, "failed to switch the cluster to the rules of this release; retrying");
        }
    }
}
