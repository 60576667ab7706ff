//! Transfers the leadership of all groups away from a node that stops or is drained.

use std::time::Duration;

use cluster::NodeId;
use tokio::time::Instant;

use crate::replication::Replication;

/// How long a node that stops waits for others to lead what it led.
const HAND_OVER_MS_MAX: u64 = 8_000;

const HAND_OVER_LOOK: Duration = Duration::from_millis(50);

impl Replication {
    /// Hands the groups that this node leads to other members, as far as they are there, and waits
    /// until they lead. Bounded by [`HAND_OVER_MS_MAX`].
    pub(crate) async fn hand_over(&self) {
        let begun = self.give_up_leading();
        let end = Instant::now() + Duration::from_millis(HAND_OVER_MS_MAX);
        while begun > 0 && self.led() > 0 && Instant::now() < end {
            tokio::time::sleep(HAND_OVER_LOOK).await;
        }
    }

    /// Begins to hand over what this node leads; answers how many groups that is.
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

    /// Whether another node can be reached and may lead.
    pub(super) fn serves(&self, node: NodeId) -> bool {
        self.links.is_up(node) && !self.drained.lock().contains(&node)
    }

    /// How many groups this node leads that have other members.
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
