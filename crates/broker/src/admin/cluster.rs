//! The cluster as operators look at it: which nodes there are, and where replica groups stand.

use broker_core::metadata::{QueueDeletion, QueueId, QueueRecord};
use broker_core::settings::QueueKind;
use cluster::{GroupStatus, NodeId, Role};

use crate::broker::Broker;
use crate::replication::rpc::Place;

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNodeView {
    /// Its number.
    pub node: u64,
    /// What operators call it.
    pub name: String,
    /// Where it listens for the others.
    pub address: String,
    /// Whether it is this node, or one that can be reached from here.
    pub is_up: bool,
}

/// A replica group, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// Its number; 0 is the group of the metadata.
    pub group: u32,
    /// The nodes that have a copy.
    pub members: Vec<u64>,
    /// Those of them that can be reached from here.
    pub online: Vec<u64>,
    /// Who leads; nobody while a majority is missing or an election is under way.
    pub leader: Option<u64>,
    /// Entries in this node's log; 0 on a node without a copy.
    pub last_index: u64,
    /// The last of them that is applied here.
    pub applied_index: u64,
}

impl GroupView {
    /// Whether a majority of the members can be reached from here.
    pub fn has_majority(&self) -> bool {
        self.online.len() * 2 > self.members.len()
    }

    /// Why nothing is confirmed at the moment; `None` while somebody leads.
    pub fn why(&self) -> Option<String> {
        if self.leader.is_some() && self.has_majority() {
            return None;
        }
        let missing = self
            .members
            .iter()
            .filter(|node| !self.online.contains(node));
        let missing: Vec<String> = missing.map(|node| format!("node {node}")).collect();
        Some(match self.has_majority() {
            true => "its members are electing a leader".to_owned(),
            false => format!(
                "{} of {} members can be reached, which is not a majority (unreachable: {}); \
                 publishes wait and are not confirmed until a majority is back",
                self.online.len(),
                self.members.len(),
                missing.join(", ")
            ),
        })
    }
}

impl Broker {
    /// This node's number in its cluster; `None` when it stands alone.
    pub fn cluster_node(&self) -> Option<u64> {
        Some(self.node().replication.as_ref()?.me().0)
    }

    /// Returns when the node knows every change that was answered anywhere by now, or is cut off: at once as a rule,
    /// else within seconds. For edges, before they judge a login.
    pub async fn caught_up(&self) {
        self.node().caught_up().await;
    }

    /// Whether the node may have missed changes of its cluster, and has given up waiting for them.
    pub fn is_cut_off(&self) -> bool {
        self.node().is_cut_off()
    }

    /// The nodes of the cluster in the order of their numbers; none when the node stands alone.
    pub fn cluster_nodes(&self) -> Vec<ClusterNodeView> {
        let Some(replication) = &self.node().replication else {
            return Vec::new();
        };
        let members = replication.cluster_members().into_iter();
        members
            .map(|member| ClusterNodeView {
                node: member.node,
                name: member.name(),
                is_up: self.is_up(NodeId(member.node)),
                address: member.address,
            })
            .collect()
    }

    /// The group that keeps users, policies and topology.
    pub fn metadata_group(&self) -> Option<GroupView> {
        let group = self.node().replication.as_ref()?.metadata()?;
        Some(self.group_view(0, cluster::ReplicaGroup::status(&**group)))
    }

    /// The replica groups of quorum queues.
    pub fn queue_groups(&self) -> Vec<GroupView> {
        let groups = self.node().replication.iter().flat_map(|own| own.groups());
        (1..)
            .zip(groups)
            .map(|(number, group)| self.group_view(number, cluster::ReplicaGroup::status(&**group)))
            .collect()
    }

    /// The replica group of a queue; `None` for one that is not replicated.
    pub fn group_of(&self, queue: QueueId) -> Option<GroupView> {
        let number = self.node().queue(queue)?.lane.group()?;
        let group = self.node().replication.as_ref()?.group(number)?;
        Some(self.group_view(number, cluster::ReplicaGroup::status(&**group)))
    }

    /// Removes the ready messages of a queue, wherever it is led; `None` when it is gone.
    pub async fn purge(&self, queue: QueueId) -> Option<Result<u64, broker_core::Refusal>> {
        let queue = self.node().queue(queue)?;
        Some(self.node().purge(&queue).await)
    }

    /// Deletes a queue. Its counts are asked of whoever decides in it, whatever the deletion says of them.
    ///
    /// # Errors
    /// A condition does not hold, or a majority is missing.
    pub async fn delete_queue(
        &self,
        queue: QueueId,
        deletion: QueueDeletion,
    ) -> Result<(), broker_core::Refusal> {
        if let Some(queue) = self.node().queue(queue) {
            self.node().delete_queue(&queue, deletion).await?;
        }
        Ok(())
    }

    /// Asks every node to hand over what it leads too much. Returns at once.
    pub fn rebalance(&self) {
        let Some(replication) = &self.node().replication else {
            return;
        };
        for node in replication.other_nodes() {
            replication.ask_to_rebalance(node);
        }
        replication.balance_now();
    }

    /// Whether a queue lives on one other node only, which cannot be reached.
    pub fn is_down(&self, record: &QueueRecord) -> bool {
        record.kind == QueueKind::Classic && self.node().is_gone(NodeId(record.home.0))
    }

    /// Whether this node decides in the queue, so that sums over all nodes have it once.
    pub fn decides_in(&self, queue: QueueId) -> bool {
        let queue = self.node().queue(queue);
        queue.is_some_and(|queue| !self.node().is_away(&queue))
    }

    /// The other node that decides in the queue, if one does.
    pub fn decided_at(&self, queue: QueueId) -> Option<u64> {
        let queue = self.node().queue(queue)?;
        match self.node().replication.as_ref()?.place(&queue) {
            Place::At(node) => Some(node.0),
            Place::Here | Place::Nowhere => None,
        }
    }

    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        let replication = self.node().replication.as_ref();
        replication.is_some_and(|own| own.me() == node || own.links.is_up(node))
    }

    fn group_view(&self, group: u32, status: GroupStatus) -> GroupView {
        let leader = match status.role {
            Role::Leaderless => None,
            _ => status.leader,
        };
        let online = status.members.iter().filter(|node| self.is_up(**node));
        GroupView {
            group,
            online: online.map(|node| node.0).collect(),
            members: status.members.iter().map(|node| node.0).collect(),
            leader: leader.map(|node| node.0),
            last_index: status.last_index,
            applied_index: status.applied_index,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(online: &[u64], leader: Option<u64>) -> GroupView {
        GroupView {
            group: 3,
            members: vec![1, 2, 3],
            online: online.to_vec(),
            leader,
            last_index: 9,
            applied_index: 9,
        }
    }

    #[test]
    fn a_group_with_a_leader_and_a_majority_has_nothing_to_explain() {
        assert_eq!(group(&[1, 3], Some(3)).why(), None);
    }

    #[test]
    fn a_group_without_a_majority_names_who_is_missing() {
        // The leader has not noticed yet.
        let why = group(&[2], Some(2)).why().expect("nothing is confirmed");
        assert!(why.starts_with("1 of 3 members"), "{why}");
        assert!(why.contains("unreachable: node 1, node 3)"), "{why}");
    }

    #[test]
    fn a_group_that_elects_says_so() {
        let why = group(&[1, 2, 3], None).why();
        assert_eq!(why.as_deref(), Some("its members are electing a leader"));
    }
}
