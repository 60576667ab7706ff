//! Why a link to another node cannot be established.

use std::io;

use thiserror::Error;

use super::identity::IdentityError;
use crate::group::NodeId;

/// Why a link could not be established.
#[derive(Debug, Error)]
pub enum LinkError {
    /// A network error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The peer does not speak the cluster protocol.
    #[error("the peer is not a SluiceMQ cluster node")]
    NotANode,
    /// The nodes' secrets differ.
    #[error("the cluster secret differs: cluster.secret must be the same on every node")]
    Secret,
    /// The other node closed the connection instead of proving the secret. It does that if the
    /// secrets differ, but also if it is stopping or the network fails.
    #[error(
        "the other node closed the connection during the handshake; if this persists, see its log \
         and check that cluster.secret is the same on every node"
    )]
    Closed,
    /// Two nodes have the same address or the same number.
    #[error("expected node {} at this address, but node {} answered; check `cluster.nodes`", expected.0, found.0)]
    WrongNode {
        /// The node that is configured at the address.
        expected: NodeId,
        /// The node that answered.
        found: NodeId,
    },
    /// The nodes belong to different clusters, or a node number is in use twice.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The dialer closed the connection instead of answering the hello. It supports none of the
    /// offered versions, was looking for another node, or is not a node.
    #[error("the peer closed the connection without answering the handshake")]
    Unanswered,
    /// The other node's newest protocol version is older than any that this node accepts.
    #[error(
        "the other node runs a release that is too old for this cluster (cluster protocol \
         {version}); upgrade it to this node's release"
    )]
    OlderRelease {
        /// The newest version that the other node supports.
        version: u16,
    },
    /// The other node's oldest protocol version is newer than any that this release supports.
    #[error(
        "the other node runs a release that is too new for this node (cluster protocol \
         {version}); upgrade this node to that release"
    )]
    NewerRelease {
        /// The oldest version that the other node accepts.
        version: u16,
    },
    /// What has arrived is not what was sent: a frame does not match its checksum, for example.
    #[error(
        "a frame was damaged in transit and was discarded; check the network between the nodes"
    )]
    Damaged,
    /// The handshake took too long.
    #[error("the handshake with the other node timed out")]
    TimedOut,
    /// The node that was asked to relay a link cannot do so.
    #[error("no other node can relay the link")]
    NoRelay,
}

impl LinkError {
    /// Returns whether no node listens at the address. A proxy accepts such a connection and closes it.
    pub(super) fn is_refusal(&self) -> bool {
        use io::ErrorKind::{ConnectionRefused, ConnectionReset, UnexpectedEof};
        matches!(self, Self::Io(error)
            if matches!(error.kind(), ConnectionRefused | ConnectionReset | UnexpectedEof))
    }
}
