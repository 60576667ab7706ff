//! Switches a cluster to the current metadata rules and features once all its nodes know them.
//!
//! Every node that can link with this one knows them. One that has not linked may run an older
//! release, and still receive the log from a node of a release in between.

use broker_core::metadata::{Feature, MetadataChange};

use crate::replication::Replication;

impl Replication {
    /// Proposes the upgrade of the rules if it is still due and this node has linked with all
    /// others, so that none of them still runs release 0.1.0. The cluster must have its id first,
    /// because the id keeps such a node from linking with one of release 0.2.0.
    pub(crate) async fn upgrade_rules(&self) {
        let is_upgraded = self.engine.metadata.read().has_upgraded_rules();
        if is_upgraded || self.identity().cluster_id().is_none() || !self.has_linked_with_all() {
            return;
        }
        if let Err(refusal) = self.apply(&MetadataChange::UpgradeRules).await {
            tracing::warn!(%refusal, "failed to switch the cluster to the rules of this release; retrying");
        }
    }

    /// Proposes the features that are not enabled yet, once this node has linked with all others.
    /// Nodes that differ in `quorum.groups` do not finish their upgrade.
    pub(crate) async fn enable_features(&self) {
        let feature = Feature::MessageAccounting;
        if self.engine.metadata.read().has_feature(feature)
            || !self.has_linked_with_all()
            || !self.group_counts.conflicts(&self.engine).is_empty()
        {
            return;
        }
        if let Err(refusal) = self.apply(&MetadataChange::EnableFeature { feature }).await {
            tracing::warn!(%refusal, "failed to enable the features of this release; retrying");
        }
    }
}
