//! Switches a cluster on the data of an earlier release to the current metadata rules and features.
//!
//! Every node that can link with this one knows them. But one that has not linked may run an older
//! release, and still receive the log from a node of the previous release. It would skip the changes
//! that it cannot read, and so give later queues other ids.

use broker_core::Refusal;
use broker_core::metadata::{Feature, MetadataChange};
use cluster::NodeId;

use super::Membership;

/// Why a starting node has not enabled epochs yet.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum UpgradeObstacle {
    #[error(
        "the cluster has not finished its upgrade to 0.4.0, because node {} has not linked and may \
         run an older release. Start it on 0.4.0 or later, or forget it, or upgrade node {} to this \
         release too",
        unlinked.0,
        previous.0
    )]
    ThreeReleases { unlinked: NodeId, previous: NodeId },
    #[error("failed to enable the features of this release: {0}")]
    Refused(#[from] Refusal),
}

impl Membership {
    /// Enables the feature that brings epochs and request ids, and that precedes the other upgrades. A
    /// node does not serve without it, so a majority is enough unless a node of the previous release
    /// could pass it on.
    pub(crate) async fn enable_epochs(&self) -> Result<(), UpgradeObstacle> {
        let feature = Feature::CompatibleDeclarations;
        if self.has_feature(feature) {
            return Ok(());
        }
        let (links, others) = (&self.local.links, self.local.other_nodes());
        if let Some(&unlinked) = others.iter().find(|node| !links.has_linked(**node))
            && let Some(&previous) = others
                .iter()
                .find(|node| links.accepts_older_releases(**node))
        {
            // A node that is starting cannot serve the other nodes' clients as their leader.
            self.start_transfers();
            return Err(UpgradeObstacle::ThreeReleases { unlinked, previous });
        }
        self.lease
            .commit(&MetadataChange::EnableFeature { feature })
            .await?;
        Ok(())
    }

    /// Proposes the upgrade of the rules if it is still due and this node has linked with all
    /// others, so that none of them still runs release 0.1.0. The cluster must have its id first,
    /// because the id keeps such a node from linking with one of release 0.2.0.
    pub(crate) async fn upgrade_rules(&self) {
        let is_upgraded = self.local.engine.metadata.read().has_upgraded_rules();
        if is_upgraded
            || self.identity().cluster_id().is_none()
            || !self.local.has_linked_with_all()
        {
            return;
        }
        if let Err(refusal) = self.lease.commit(&MetadataChange::UpgradeRules).await {
            tracing::warn!(%refusal, "failed to switch the cluster to the rules of this release; retrying");
        }
    }

    /// Proposes the remaining features if they are still due and this node has linked with all others.
    /// Nodes that differ in `quorum.groups` do not finish their upgrade.
    pub(crate) async fn enable_features(&self) {
        let has_previous_release = || {
            let mut others = self.local.other_nodes().into_iter();
            others.any(|node| self.local.links.accepts_older_releases(node))
        };
        for feature in [
            Feature::MessageAccounting,
            Feature::DeliveryControls,
            Feature::SafeDefaults,
        ] {
            if !self.has_feature( feature)
                && self.local.has_linked_with_all()
                // Release 0.5.0 does not know this one.
                && (feature != Feature::SafeDefaults || !has_previous_release())
                && self.group_conflicts().is_empty()
                && let Err(refusal) = self.lease.commit(&MetadataChange::EnableFeature { feature })
                    .await
            {
                tracing::warn!(%refusal, "failed to enable the features of this release; retrying");
                return;
            }
        }
    }

    fn has_feature(&self, feature: Feature) -> bool {
        self.local.engine.metadata.read().has_feature(feature)
    }
}
