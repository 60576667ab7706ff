//! Switches a cluster to the current metadata rules once all its nodes know them.

use broker_core::metadata::MetadataChange;

use crate::replication::Replication;

impl Replication {
    /// Proposes the upgrade of the rules if it is still due and this node has linked with all
    /// others, so that none of them still runs release 0.1.0. The cluster must have its id first,
    /// because the id keeps such a node from linking with one of release 0.2.0.
    pub(crate) async fn upgrade_rules(&self) {
        let is_upgraded = self.metadata.read().has_upgraded_rules();
        if is_upgraded || self.identity().cluster_id().is_none() || !self.has_linked_with_all() {
            return;
        }
        if let Err(refusal) = self.apply(&MetadataChange::UpgradeRules).await {
            tracing::warn!(%refusal, "failed to switch the cluster to the rules of this release; retrying");
        }
    }
}
