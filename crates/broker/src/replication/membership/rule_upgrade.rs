//! Switches a cluster to the current metadata rules and features once all its nodes know them.
//!
//! Every node that can link with this one knows those of 0.3.0. One that has not linked may run an
//! older release, and still receive the log from a node of a release in between.

use std::sync::atomic::Ordering;

use broker_core::metadata::{Feature, MetadataChange};
use cluster::Capability;

use super::Membership;
use crate::replication::Replication;

impl Membership {
    /// Proposes the upgrade of the rules if it is still due and this node has linked with all
    /// others, so that none of them still runs release 0.1.0. The cluster must have its id first,
    /// because the id keeps such a node from linking with one of release 0.2.0.
    pub(crate) async fn upgrade_rules(&self, replication: &Replication) {
        let is_upgraded = replication.engine.metadata.read().has_upgraded_rules();
        if is_upgraded
            || self.identity().cluster_id().is_none()
            || !replication.has_linked_with_all()
        {
            return;
        }
        if self.enable_compatible_declarations(replication).await
            && let Err(refusal) = replication.apply(&MetadataChange::UpgradeRules).await
        {
            tracing::warn!(%refusal, "failed to switch the cluster to the rules of this release; retrying");
        }
    }

    /// Proposes the features that are not enabled yet, once this node has linked with all others.
    /// Nodes that differ in `quorum.groups` do not finish their upgrade.
    pub(crate) async fn enable_features(&self, replication: &Replication) {
        if replication.has_linked_with_all()
            && self.enable_compatible_declarations(replication).await
            && !self.has_feature(replication, Feature::MessageAccounting)
            && self.group_conflicts(replication).is_empty()
        {
            self.enable(replication, Feature::MessageAccounting).await;
        }
    }

    /// Proposes the feature that precedes the other upgrades, unless a node runs release 0.3.0.
    /// Returns false if the proposal has failed.
    async fn enable_compatible_declarations(&self, replication: &Replication) -> bool {
        let supports = |node| {
            replication
                .links
                .supports(node, Capability::CompatibleDeclarations)
        };
        self.has_feature(replication, Feature::CompatibleDeclarations)
            || !replication.other_nodes().into_iter().all(supports)
            || self
                .enable(replication, Feature::CompatibleDeclarations)
                .await
    }

    fn has_feature(&self, replication: &Replication, feature: Feature) -> bool {
        replication.engine.metadata.read().has_feature(feature)
    }

    async fn enable(&self, replication: &Replication, feature: Feature) -> bool {
        let applied = replication
            .apply(&MetadataChange::EnableFeature { feature })
            .await;
        if let Err(refusal) = &applied {
            tracing::warn!(%refusal, "failed to enable the features of this release; retrying");
        }
        applied.is_ok()
    }

    /// Refuses new links with nodes that lack an enabled feature. They would skip the changes that
    /// they cannot read, and so give later queues other ids.
    pub(in crate::replication) fn require_enabled_features(&self, replication: &Replication) {
        if self.has_feature(replication, Feature::CompatibleDeclarations) {
            self.identity().require(Capability::CompatibleDeclarations);
            replication.has_epochs.store(true, Ordering::Release);
        }
    }
}
