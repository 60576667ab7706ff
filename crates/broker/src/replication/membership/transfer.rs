//! Transfers the leadership of all groups away from a node that stops or is drained.

use std::time::Duration;

use cluster::NodeId;
use tokio::time::Instant;

use crate::replication::Replication;

/// How long a stopping node waits for other nodes to take over its groups.
const TRANSFER_MS_MAX: u64 = 8_000;

const TRANSFER_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Replication {
    /// Transfers each group that this node leads to an available member, and waits until this node
    /// no longer leads them, for at most [`TRANSFER_MS_MAX`].
    pub(crate) async fn transfer_all_groups(&self) {
        let begun = self.start_transfers();
        let end = Instant::now() + Duration::from_millis(TRANSFER_MS_MAX);
        while begun > 0 && self.led_group_count() > 0 && Instant::now() < end {
            tokio::time::sleep(TRANSFER_POLL_INTERVAL).await;
        }
    }

    /// Starts a leadership transfer for each group that this node leads. Returns how many were
    /// started.
    pub(in crate::replication) fn start_transfers(&self) -> usize {
        let mut begun = 0;
        for group in self.queue_groups() {
            begun += usize::from(self.start_transfer(&**group));
        }
        if let Some(metadata) = self.metadata_group() {
            begun += usize::from(self.start_transfer(&**metadata));
        }
        begun
    }

    /// Returns whether another node is reachable and not in maintenance mode.
    pub(crate) fn can_lead(&self, node: NodeId) -> bool {
        self.links.is_up(node) && !self.drained_nodes.lock().contains(&node)
    }

    /// Returns how many groups this node leads, not counting queue groups that have no other
    /// member.
    fn led_group_count(&self) -> usize {
        let groups = self
            .queue_groups()
            .filter(|group| {
                group.is_leading() && cluster::ReplicaGroup::status(&***group).members.len() > 1
            })
            .count();
        let metadata = self
            .metadata_group()
            .is_some_and(|group| group.is_leading());
        groups + usize::from(metadata)
    }

    pub(super) fn start_transfer<C>(&self, group: &dyn cluster::ReplicaGroup<C>) -> bool {
        let status = group.status();
        if status.leader != Some(self.me()) {
            return false;
        }
        let mut others = status.members.iter().filter(|node| **node != self.me());
        let Some(to) = others.find(|node| self.can_lead(**node)) else {
            return false;
        };
        group.transfer_leader(*to).is_ok()
    }
}
