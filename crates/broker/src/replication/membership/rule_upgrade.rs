//! Switches a cluster to the current metadata rules: to the *floor*, the rules of release 0.6.0, before
//! a node serves, and to the feature of this release in the background.
//!
//! Every node that can link with this one knows the floor. But one that has not linked may run an older
//! release, and still receive the log from a node of 0.6.0. It would skip the changes that it cannot
//! read, and so give later queues other ids. A majority is therefore enough only if no such pair of
//! nodes can exist.

use broker_core::Refusal;
use broker_core::metadata::Feature;
use cluster::{NodeId, ReplicaGroup};

use super::Membership;

/// Why a starting node has not brought its cluster to the floor yet.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum UpgradeObstacle {
    #[error(
        "the cluster has not finished its upgrade to 0.6.0, because node {} has not linked and may \
         run an older release. Start it on 0.6.0 or later, or forget it, or upgrade node {} to this \
         release too",
        unlinked.0,
        previous.0
    )]
    ThreeReleases { unlinked: NodeId, previous: NodeId },
    #[error(
        "the cluster has not finished its upgrade to 0.6.0, because nodes {} and {} have not linked \
         and may run two earlier releases. Start one of them on this release, with an empty data \
         directory if its own is lost",
        first.0,
        second.0
    )]
    TwoUnlinked { first: NodeId, second: NodeId },
    #[error("failed to switch the cluster to the rules of this release: {0}")]
    Refused(#[from] Refusal),
}

/// Checks that no node of 0.6.0 can pass the log to an older one. `previous` is a linked node of 0.6.0.
/// Without `has_shared_data`, the unlinked nodes have nothing of this cluster to misplace.
fn check_releases(
    unlinked: &[NodeId],
    previous: Option<NodeId>,
    has_shared_data: bool,
) -> Result<(), UpgradeObstacle> {
    match (unlinked, previous) {
        (&[unlinked, ..], Some(previous)) => {
            Err(UpgradeObstacle::ThreeReleases { unlinked, previous })
        }
        (&[first, second, ..], None) if has_shared_data => {
            Err(UpgradeObstacle::TwoUnlinked { first, second })
        }
        _ => Ok(()),
    }
}

impl Membership {
    /// Logs the changes that the cluster lacks to reach the floor. The metadata must be up to date.
    ///
    /// Neither the cluster id nor the number of groups is awaited, because both need every node.
    pub(crate) async fn reach_floor(&self) -> Result<(), UpgradeObstacle> {
        let (due, has_vhosts) = {
            let metadata = self.local.engine.metadata.read();
            let has_vhosts = metadata.vhosts().next().is_some();
            (metadata.due_migrations(), has_vhosts)
        };
        if due.is_empty() {
            return Ok(());
        }
        let mut unlinked = self.local.other_nodes();
        unlinked.retain(|node| !self.local.links.has_linked(*node));
        // So it is after a conversion from a standalone node, and after `--forget-others`.
        let is_only_member = self
            .local
            .metadata_group()
            .is_some_and(|group| group.status().members.len() == 1);
        let previous = self.node_of_previous_release();
        if let Err(obstacle) = check_releases(&unlinked, previous, has_vhosts && !is_only_member) {
            if previous.is_some() {
                // A node that is starting cannot serve the other nodes' clients as their leader.
                self.start_transfers();
            }
            return Err(obstacle);
        }
        for change in &due {
            self.lease.commit(change).await?;
        }
        Ok(())
    }

    /// Proposes the feature of this release if it is still due, this node has linked with all others,
    /// and none of them runs release 0.6.0. The cluster must have reached the floor.
    pub(crate) async fn enable_features(&self) {
        let due = {
            let metadata = self.local.engine.metadata.read();
            metadata.change_to_enable(Feature::ExactRules)
        };
        if let Some(change) = due
            && self.local.has_linked_with_all()
            && self.node_of_previous_release().is_none()
            && let Err(refusal) = self.lease.commit(&change).await
        {
            tracing::warn!(%refusal, "failed to enable the features of this release; retrying");
        }
    }

    /// Returns a node that ran release 0.6.0 when it last linked with this one.
    fn node_of_previous_release(&self) -> Option<NodeId> {
        let mut others = self.local.other_nodes().into_iter();
        others.find(|node| self.local.links.runs_previous_release(*node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_enough_unless_a_node_of_0_6_0_could_reach_an_older_one() {
        let (two, four, five) = (NodeId(2), NodeId(4), NodeId(5));
        for has_shared_data in [false, true] {
            assert_eq!(check_releases(&[], None, has_shared_data), Ok(()));
            assert_eq!(check_releases(&[], Some(two), has_shared_data), Ok(()));
            assert_eq!(check_releases(&[four], None, has_shared_data), Ok(()));
            assert_eq!(
                check_releases(&[four], Some(two), has_shared_data),
                Err(UpgradeObstacle::ThreeReleases {
                    unlinked: four,
                    previous: two
                })
            );
        }
        assert_eq!(check_releases(&[four, five], None, false), Ok(()));
        assert_eq!(
            check_releases(&[four, five], None, true),
            Err(UpgradeObstacle::TwoUnlinked {
                first: four,
                second: five
            })
        );
    }
}
