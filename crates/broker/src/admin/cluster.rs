//! Reports the cluster's nodes and the state of its replica groups, and runs operator actions that
//! may involve other nodes: purge, retry, queue deletion and rebalancing.

use std::net::SocketAddr;
use std::time::Duration;

use broker_core::Refusal;
use broker_core::metadata::{QueueDeletion, QueueId, QueueRecord};
use broker_core::settings::QueueKind;
use cluster::{GroupStatus, NodeId, Role};
use tokio::time::{Instant, sleep};

use crate::base::limits::{REMOTE_CALL_MS_MAX, RESYNC_RETRY_DELAY};
use crate::broker::Broker;
use crate::replication::membership::voters::non_voters;
use crate::replication::rpc::Leader;

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNodeView {
    /// The node's number.
    pub node: u64,
    /// The node's name, as shown to operators.
    pub name: String,
    /// The address on which the node listens for its peers.
    pub address: String,
    /// Whether the node is this one or is reachable from it.
    pub is_up: bool,
    /// Whether the node is reachable only through another node.
    pub is_relayed: bool,
}

/// A replica group, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupView {
    /// The group's number. Group 0 holds the metadata.
    pub group: u32,
    /// The nodes that have a replica and a vote.
    pub members: Vec<u64>,
    /// The members that are reachable from this node.
    pub online: Vec<u64>,
    /// The leader, or `None` while there is no majority or an election is in progress.
    pub leader: Option<u64>,
    /// The Raft term, as far as this node knows it.
    pub term: u64,
    /// The last index of this node's log, or 0 if it has no replica.
    pub last_index: u64,
    /// The last index applied on this node.
    pub applied_index: u64,
}

impl GroupView {
    /// Returns whether a majority of the members is reachable from this node.
    pub fn has_majority(&self) -> bool {
        self.online.len() * 2 > self.members.len()
    }

    /// Explains why the group cannot confirm publishes now. Returns `None` if it has a leader and a
    /// majority.
    pub fn unavailable_reason(&self) -> Option<String> {
        if self.leader.is_some() && self.has_majority() {
            return None;
        }
        let missing = self
            .members
            .iter()
            .filter(|node| !self.online.contains(node));
        let missing: Vec<String> = missing.map(|node| format!("node {node}")).collect();
        Some(match self.has_majority() {
            true if missing.is_empty() => "its members are electing a leader".to_owned(),
            true => format!(
                "its members are electing a leader (unreachable: {}); if this lasts, bring those \
                 nodes back, because a member that lost its data cannot vote yet",
                missing.join(", ")
            ),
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
    /// Returns this node's number in its cluster, or `None` for a standalone node.
    pub fn cluster_node(&self) -> Option<u64> {
        Some(self.node().replication.as_ref()?.local.me().0)
    }

    /// Waits until this node has applied every metadata change that any node has acknowledged so
    /// far, or is cut off. This usually returns at once, and otherwise within seconds. The protocol
    /// servers call it before they check a login.
    pub async fn caught_up(&self) {
        self.node().caught_up().await;
    }

    /// Returns whether this node may have missed metadata changes and has stopped waiting for them.
    pub fn is_cut_off(&self) -> bool {
        self.node().is_cut_off()
    }

    /// Returns whether this node has applied every metadata change that any node has acknowledged.
    pub fn is_up_to_date(&self) -> bool {
        !self.node().is_catching_up() && !self.is_cut_off()
    }

    /// Returns the cluster's nodes, ordered by number. Empty for a standalone node.
    pub fn cluster_nodes(&self) -> Vec<ClusterNodeView> {
        let Some(replication) = &self.node().replication else {
            return Vec::new();
        };
        let members = replication.local.cluster_members().into_iter();
        members
            .map(|member| ClusterNodeView {
                node: member.node,
                name: member.name(),
                is_up: self.is_up(NodeId(member.node)),
                is_relayed: replication.local.links.is_relayed(NodeId(member.node)),
                address: member.address,
            })
            .collect()
    }

    /// Returns the address on which this node listens for its peers, or `None` for a standalone
    /// node.
    pub fn cluster_listener(&self) -> Option<SocketAddr> {
        let replication = self.node().replication.as_ref()?;
        replication.local.options.network.local_address()
    }

    /// Returns the replica group that holds users, policies and topology.
    pub fn metadata_group(&self) -> Option<GroupView> {
        let group = self.node().replication.as_ref()?.local.metadata_group()?;
        Some(self.group_view(0, cluster::ReplicaGroup::status(&**group)))
    }

    /// Returns the nodes that have a copy of the metadata, whether they vote or not.
    pub fn metadata_members(&self) -> Vec<u64> {
        let (Some(replication), Some(group)) = (&self.node().replication, self.metadata_group())
        else {
            return Vec::new();
        };
        let voters = Vec::from_iter(group.members.into_iter().map(NodeId));
        let others = non_voters(&replication.local, &voters);
        voters.iter().chain(&others).map(|node| node.0).collect()
    }

    /// Returns the replica groups of the quorum queues.
    pub fn queue_groups(&self) -> Vec<GroupView> {
        let groups = self
            .node()
            .replication
            .iter()
            .flat_map(|replication| replication.membership.used_groups());
        (1..)
            .zip(groups)
            .map(|(number, group)| self.group_view(number, cluster::ReplicaGroup::status(&**group)))
            .collect()
    }

    /// Returns the number of replicas that this cluster should give a queue that asks for this
    /// many, or for the default with `None`.
    pub fn wanted_replicas(&self, requested: Option<u32>) -> usize {
        let replication = self.node().replication.as_ref();
        replication.map_or(1, |replication| {
            replication.membership.effective_group_size(requested)
        })
    }

    /// Returns a queue's replica group, or `None` if the queue is not replicated.
    pub fn group_of(&self, queue: QueueId) -> Option<GroupView> {
        let number = self.node().context().queue(queue)?.driver.group()?;
        let group = self.node().replication.as_ref()?.local.group(number)?;
        Some(self.group_view(number.0, cluster::ReplicaGroup::status(&**group)))
    }

    /// Removes a queue's ready messages, whichever node leads it. Returns `None` if the queue no
    /// longer exists.
    pub async fn purge(&self, queue: QueueId) -> Option<Result<u64, broker_core::Refusal>> {
        let queue = self.node().context().queue(queue)?;
        Some(self.node().purge(&queue).await)
    }

    /// Makes the messages of a queue deliverable that wait for a retry, whichever node leads it.
    /// Returns how many, or `None` if the queue no longer exists.
    pub async fn retry_now(&self, queue: QueueId) -> Option<Result<u64, Refusal>> {
        let queue = self.node().context().queue(queue)?;
        Some(self.node().retry_now(&queue).await)
    }

    /// Deletes a queue. The conditions are checked against the current counts of the queue's
    /// leader. The counts in `deletion` are ignored.
    ///
    /// # Errors
    /// The queue is gone, a condition does not hold, there is no majority, or the queue has no leader that
    /// could publish its dead letters and there is no consent.
    pub async fn delete_queue(
        &self,
        queue: QueueId,
        deletion: QueueDeletion,
        consent: super::LossConsent,
    ) -> Result<(), broker_core::Refusal> {
        let Some(queue) = self.node().context().queue(queue) else {
            let QueueDeletion { queue, vhost, .. } = deletion;
            return Err(Refusal::QueueNotFound { queue, vhost });
        };
        self.node().delete_queue(&queue, deletion, consent).await?;
        Ok(())
    }

    /// Asks every node to transfer the leadership of the groups that it leads beyond its share.
    /// Does not wait for the transfers.
    pub fn rebalance(&self) {
        let Some(replication) = &self.node().replication else {
            return;
        };
        for node in replication.local.other_nodes() {
            replication.membership.request_rebalance(node);
        }
        replication.membership.rebalance_now();
    }

    /// Returns whether the queue is a classic queue whose home node is unreachable.
    pub fn is_queue_down(&self, record: &QueueRecord) -> bool {
        record.kind == QueueKind::Classic && self.node().is_unreachable(record.home)
    }

    /// Refuses a queue that [is down](Self::is_queue_down), for a caller that does not wait for its node.
    ///
    /// # Errors
    /// The queue is down.
    pub fn require_queue_up(&self, record: &QueueRecord) -> Result<(), Refusal> {
        match &self.node().replication {
            Some(replication) if self.is_queue_down(record) => Err(Refusal::QueueDown {
                node: replication.local.node_name(record.home).into(),
                queue: record.name.clone(),
                vhost: record.vhost.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Returns whether this node runs the queue, as opposed to forwarding to another node. Sums
    /// over all nodes use this to count each queue once.
    pub fn leads_queue(&self, queue: QueueId) -> bool {
        let queue = self.node().context().queue(queue);
        queue.is_some_and(|queue| !self.node().context().is_remote(&queue))
    }

    /// Waits while this node is a new leader of the queue that has yet to learn which messages the
    /// clients hold. Returns whether it leads the queue then.
    pub async fn leads_queue_after_resync(&self, queue: QueueId) -> bool {
        let context = self.node().context();
        let deadline = Instant::now() + Duration::from_millis(REMOTE_CALL_MS_MAX);
        while let Some(queue) = context.queue(queue)
            && !context.is_remote(&queue)
            && Instant::now() < deadline
        {
            if !context.is_resyncing(queue.driver) {
                return true;
            }
            sleep(RESYNC_RETRY_DELAY).await;
        }
        false
    }

    /// Returns the queue's leader if that is another node.
    pub fn remote_leader_of(&self, queue: QueueId) -> Option<u64> {
        let queue = self.node().context().queue(queue)?;
        match self.node().replication.as_ref()?.local.queue_leader(&queue) {
            Leader::Remote(node) => Some(node.0),
            Leader::Local | Leader::Unknown => None,
        }
    }

    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        let replication = self.node().replication.as_ref();
        replication.is_some_and(|replication| {
            replication.local.me() == node || replication.local.links.is_up(node)
        })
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
            term: status.term,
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
            term: 1,
            last_index: 9,
            applied_index: 9,
        }
    }

    #[test]
    fn a_group_with_a_leader_and_a_majority_has_nothing_to_explain() {
        assert_eq!(group(&[1, 3], Some(3)).unavailable_reason(), None);
    }

    #[test]
    fn a_group_without_a_majority_names_who_is_missing() {
        // The leader has not noticed the lost majority yet.
        let why = group(&[2], Some(2))
            .unavailable_reason()
            .expect("nothing is confirmed");
        assert!(why.starts_with("1 of 3 members"), "{why}");
        assert!(why.contains("unreachable: node 1, node 3)"), "{why}");
    }

    #[test]
    fn an_election_in_progress_is_reported() {
        let why = group(&[1, 2, 3], None).unavailable_reason();
        assert_eq!(why.as_deref(), Some("its members are electing a leader"));
    }

    #[test]
    fn a_group_that_elects_without_a_member_names_it() {
        let why = group(&[1, 3], None).unavailable_reason().unwrap();
        assert!(why.contains("(unreachable: node 2)"), "{why}");
    }
}
