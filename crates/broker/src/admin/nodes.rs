//! Adds nodes to the cluster and removes them.

use broker_core::Refusal;
use broker_core::metadata::{MetadataChange, NodeId as CoreNodeId};
use cluster::NodeId;

use crate::broker::Broker;
use crate::replication::NODES_MAX;

/// Why the nodes of the cluster stay as they are.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum RosterFault {
    /// The node stands alone.
    #[error(
        "this is a standalone node: to form a cluster, set cluster.nodes, cluster.node and cluster.secret first"
    )]
    NoCluster,
    /// The cluster has no such node.
    #[error("the cluster has no node {0}")]
    Unknown(u64),
    /// It must be stopped before it is forgotten.
    #[error("node {0} is running: stop it before removing it from the cluster")]
    Running(u64),
    /// A number or an address that no node can have.
    #[error("invalid node: expected NUMBER@HOST:PORT, with a number from 1 to {max}", max = NODES_MAX)]
    Malformed,
    /// Some node runs a program of before.
    #[error("a node has not been reached yet or runs an older version: start or upgrade it first")]
    OlderProgram,
    /// The metadata refuse, or cannot be changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl Broker {
    /// Lets a node into the cluster; it may be started afterwards. Brings back one that was forgotten.
    ///
    /// # Errors
    /// No cluster, a number or an address that cannot be, or no majority.
    pub async fn join_node(&self, node: u64, address: &str) -> Result<(), RosterFault> {
        let Some(replication) = &self.node().replication else {
            return Err(RosterFault::NoCluster);
        };
        let host_and_port = address.rsplit_once(':');
        let sound = host_and_port
            .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        if !sound || !(1..=NODES_MAX).contains(&node) {
            return Err(RosterFault::Malformed);
        }
        if !replication.all_know_joining(NodeId(node)) {
            return Err(RosterFault::OlderProgram);
        }
        let change = MetadataChange::JoinNode {
            node: CoreNodeId(node),
            address: address.into(),
            recall: true,
        };
        self.apply(&change).await?;
        Ok(())
    }

    /// Forgets a node that is gone for good: it is a member of nothing any more, and classic queues that
    /// lived on it are deleted.
    ///
    /// # Errors
    /// No cluster, no such node, a node that runs, or no majority.
    // rabbitmq: forget_cluster_node
    pub async fn forget_node(&self, node: u64) -> Result<(), RosterFault> {
        let Some(replication) = &self.node().replication else {
            return Err(RosterFault::NoCluster);
        };
        if replication.nodes.address(NodeId(node)).is_none() {
            return Err(RosterFault::Unknown(node));
        }
        if self.is_up(NodeId(node)) {
            return Err(RosterFault::Running(node));
        }
        if !replication.all_know_joining(NodeId(node)) {
            return Err(RosterFault::OlderProgram);
        }
        let node = CoreNodeId(node);
        self.apply(&MetadataChange::ForgetNode { node }).await?;
        Ok(())
    }
}
