//! Why a link to another node cannot be established.

use std::io;

use thiserror::Error;

use super::identity::IdentityError;
use crate::group::NodeId;

/// Why a link does not come about.
#[derive(Debug, Error)]
pub enum LinkError {
    /// The network.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Something else than a node answers.
    #[error("the peer is not a SluiceMQ cluster node")]
    NotANode,
    /// The nodes' secrets differ.
    #[error("the cluster secret differs: cluster.secret must be the same on every node")]
    Secret,
    /// Two nodes share an address, or a number.
    #[error("expected node {} at this address, but node {} answered; check `cluster.nodes`", expected.0, found.0)]
    WrongNode {
        /// Who should be there.
        expected: NodeId,
        /// Who is.
        found: NodeId,
    },
    /// The nodes belong to different clusters, or a node number is in use twice.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The programs are too far apart.
    #[error(
        "incompatible cluster protocol: the other node supports versions {min} to {max}; upgrade \
         the older node"
    )]
    Version {
        /// Its oldest.
        min: u16,
        /// Its newest.
        max: u16,
    },
    /// The handshake took too long.
    #[error("the handshake with the other node timed out")]
    TimedOut,
    /// A node that was asked to relay a link cannot.
    #[error("no other node can relay the link")]
    NoRelay,
}
