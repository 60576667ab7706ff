//! The configuration of a cluster member.

use std::sync::Arc;

use cluster::Secret;

/// Another node, or this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    /// Its number, from 1 to [`NODES_MAX`].
    pub node: u64,
    /// Where it listens for the others.
    pub address: String,
}

impl ClusterMember {
    /// Its name, of its number and the host that it is reached at: the form that tools made for
    /// RabbitMQ expect.
    pub fn name(&self) -> String {
        let host = self.address.rsplit_once(':');
        let host = host.map_or(&self.address[..], |(host, _)| host);
        format!("rabbit-{}@{host}", self.node)
    }
}

/// Largest number of a node: numbers of connections and consumers carry it in their upper bits.
pub const NODES_MAX: u64 = 1 << 15;

/// What makes a node a part of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// This node's number.
    pub node: u64,
    /// All nodes, this one too; the same on every node.
    pub members: Vec<ClusterMember>,
    /// The secret that all nodes know.
    pub secret: Secret,
    /// What the links run through; in the clear without it.
    pub security: Option<Arc<dyn cluster::LinkSecurity>>,
    /// The bound socket for the other nodes.
    pub listener: Arc<std::net::TcpListener>,
    /// Whether this node goes on without all others, which are gone for good: what only they had is lost.
    pub alone: bool,
    /// Members of a replica group; 3 unless there are fewer nodes.
    pub group_size: usize,
}
