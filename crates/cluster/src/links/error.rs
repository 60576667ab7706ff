//! Why a link to another node cannot be established.

use std::io;

use thiserror::Error;

use super::identity::IdentityError;
use crate::group::NodeId;

/// How to continue with a node whose release is too old to link with this one.
pub(super) const UPGRADE_PATH: &str =
    "upgrade it to 0.4.0 first, one release at a time, or stop all nodes and upgrade them together";

/// Returns the release whose newest protocol version is this unsupported one.
fn old_release(version: u16) -> &'static str {
    match version {
        ..=9 => "0.1.0",
        10..=14 => "0.2.0",
        _ => "0.3.0",
    }
}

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
    /// The other node's newest protocol version is older than any that this release supports.
    #[error(
        "the other node runs release {release} (cluster protocol {version}), which cannot link \
         with this release; {path}",
        release = old_release(*.version),
        path = UPGRADE_PATH
    )]
    OldRelease {
        /// The newest version that the other node supports.
        version: u16,
    },
    /// The nodes have no protocol version in common for another reason.
    #[error(
        "incompatible cluster protocol: the other node supports versions {min} to {max}; upgrade \
         the older node"
    )]
    Version {
        /// The oldest version that the other node supports.
        min: u16,
        /// The newest version that the other node supports.
        max: u16,
    },
    /// A frame does not match its checksum.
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
