//! The configuration of a cluster member.

use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::NodeLocation;
use cluster::{Network, Secret};

/// A node of the cluster, which may be this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    /// The node's id, from 1 to [`NODES_MAX`].
    pub node: u64,
    /// The address on which it listens for other nodes.
    pub address: String,
}

impl ClusterMember {
    /// Returns the node's name, `rabbit-<id>@<host>`. Tools made for RabbitMQ expect this form.
    pub fn name(&self) -> String {
        let host = self.address.rsplit_once(':');
        let host = host.map_or(&self.address[..], |(host, _)| host);
        format!("rabbit-{}@{host}", self.node)
    }
}

/// The largest node id. Connection and consumer ids carry the node id in their upper bits.
pub const NODES_MAX: u64 = 1 << 15;

/// The settings that make a node a member of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// This node's id.
    pub node: u64,
    /// All nodes, including this one. The list is the same on every node.
    pub members: Vec<ClusterMember>,
    /// The secret that all nodes share.
    pub secret: Secret,
    /// Opens and accepts the connections to the other nodes.
    pub network: Arc<dyn Network>,
    /// Whether to force this node to continue alone, because all other nodes are permanently lost.
    /// Data that only they had is lost.
    pub force_new_cluster: bool,
    /// The default number of members of a replica group: 3, unless there are fewer nodes.
    pub group_size: usize,
    /// Where this node runs.
    pub location: NodeLocation,
    /// How long a node may be silent before the others give up on its clients.
    pub node_timeout: Duration,
}
