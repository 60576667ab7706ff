//! Transfers the leadership of all groups away from a node that stops or is drained.

use std::time::Duration;

use cluster::NodeId;
use tokio::time::Instant;

use crate::replication::Replication;

/// How long a stopping node waits for other nodes to take over its groups.
const HAND_OVER_MS_MAX: u64 = 8_000;

const HAND_OVER_LOOK: Duration = Duration::from_millis(50);

impl Replication {
    /// Transfers each group that this node leads to an available member, and waits until this node
    /// no longer leads them, for at most [`TRANSFER_MS_MAX`].
    pub(crate) async fn hand_over(&self) {
        let begun = self.give_up_leading();
        let end = Instant::now() + Duration::from_millis(HAND_OVER_MS_MAX);
        while begun > 0 && self.led() > 0 && Instant::now() < end {
            tokio::time::sleep(HAND_OVER_LOOK).await;
        }
    }

    /// Starts a leadership transfer for each group that this node leads. Returns how many were
    /// started.
    pub(in crate::replication) fn give_up_leading(&self) -> usize {
        let mut begun = 0;
        for group in self.groups() {
            begun += usize::from(self.give_up(&**group));
        }
        if let Some(metadata) = self.metadata() {
            begun += usize::from(self.give_up(&**metadata));
        }
        begun
    }

    /// Returns whether another node is reachable and not in maintenance mode.
    pub(super) fn serves(&self, node: NodeId) -> bool {
        self.links.is_up(node) && !self.drained.lock().contains(&node)
    }

    /// Returns how many groups this node leads, not counting queue groups that have no other
    /// member.
    fn led(&self) -> usize {
        let groups = self
            .groups()
            .filter(|group| {
                group.is_leading() && cluster::ReplicaGroup::status(&***group).members.len() > 1
            })
            .count();
        let metadata = self.metadata().is_some_and(|group| group.is_leading());
        groups + usize::from(metadata)
    }

    pub(super) fn give_up<C>(&self, group: &dyn cluster::ReplicaGroup<C>) -> bool {
        let status = group.status();
        if status.leader != Some(self.me()) {
            return false;
        }
        let mut others = status.members.iter().filter(|node| **node != self.me());
        let Some(to) = others.find(|node| self.serves(**node)) else {
            return false;
        };
        group.transfer_leader(*to).is_ok()
    }
}
