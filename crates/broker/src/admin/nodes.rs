//! Adds nodes to the cluster and removes them.

use broker_core::Refusal;
use broker_core::metadata::{MetadataChange, NodeId as CoreNodeId};
use cluster::NodeId;

use crate::broker::Broker;
use crate::replication::NODES_MAX;

/// Why a node was not added to the cluster or removed from it.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum NodeMembershipError {
    /// This is a standalone node.
    #[error(
        "this is a standalone node: to form a cluster, set cluster.nodes, cluster.node and cluster.secret first"
    )]
    NoCluster,
    /// The cluster has no such node.
    #[error("the cluster has no node {0}")]
    Unknown(u64),
    /// The node is running. It must be stopped before it is removed.
    #[error("node {0} is running: stop it before removing it from the cluster")]
    Running(u64),
    /// The node number or the address is invalid.
    #[error("invalid node: expected NUMBER@HOST:PORT, with a number from 1 to {max}", max = NODES_MAX)]
    Malformed,
    /// The metadata change was refused or could not be committed.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl Broker {
    /// Adds a node to the cluster, or readmits one that was forgotten. The node may be started
    /// afterwards.
    ///
    /// # Errors
    /// This node is standalone, the number or address is invalid, or there is no majority.
    pub async fn join_node(&self, node: u64, address: &str) -> Result<(), NodeMembershipError> {
        if self.node().replication.is_none() {
            return Err(NodeMembershipError::NoCluster);
        }
        let host_and_port = address.rsplit_once(':');
        let sound = host_and_port
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        if !sound || !(1..=NODES_MAX).contains(&node) {
            return Err(NodeMembershipError::Malformed);
        }
        let change = MetadataChange::JoinNode {
            node: CoreNodeId(node),
            address: address.into(),
            recall: true,
        };
        self.apply(&change).await?;
        Ok(())
    }

    /// Removes a node that is permanently gone. It leaves all replica groups, and the classic
    /// queues that it hosted are deleted.
    ///
    /// # Errors
    /// This node is standalone, the node is unknown or running, or there is no majority.
    // rabbitmq: forget_cluster_node
    pub async fn forget_node(&self, node: u64) -> Result<(), NodeMembershipError> {
        let Some(replication) = &self.node().replication else {
            return Err(NodeMembershipError::NoCluster);
        };
        if replication.nodes.address(NodeId(node)).is_none() {
            return Err(NodeMembershipError::Unknown(node));
        }
        if self.is_up(NodeId(node)) {
            return Err(NodeMembershipError::Running(node));
        }
        let node = CoreNodeId(node);
        self.apply(&MetadataChange::ForgetNode { node }).await?;
        Ok(())
    }
}
