//! Which cluster a node belongs to, and whom it may therefore link with.
//!
//! Raft assumes that all members share one history. The secret does not prove that: a volume left
//! from an earlier installation, or a node that lost its disk and founded a second cluster, knows
//! it too. So each data directory stores a *cluster id*, and two nodes with different ids never
//! exchange a frame.
//!
//! # How a node gets the id
//!
//! Each directory has a random *directory id*. Once a node without a cluster id has linked with all
//! other nodes, it proposes its directory id as the cluster id through the metadata log, and the
//! first proposal wins. The others learn it from the log or, sooner, from a handshake:
//!
//! - A *blank* node has no history, and takes the id of the first node that has one.
//! - A node with a history but no id (new, or written by release 0.1.0) takes an id only if it has
//!   linked with the directory that the id comes from. Every real member has, since the proposer
//!   waits for that. A directory from another cluster has not, and is refused.
//!
//! # Duplicate node numbers
//!
//! Each process has a random *incarnation*. While one incarnation of a node has a link to this
//! node, any other is refused, so a second process with the same number cannot displace the first.
//!
//! A power loss leaves the links of the previous incarnation open. So a new one waits until the
//! previous one sends something, which proves that it runs, or until its links time out. If both
//! have the same directory, a second of silence is enough.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::handshake::VERSIONS;
use super::starts::Starts;
use crate::group::NodeId;

/// How many directories a node without a cluster id remembers having linked with.
const LINKED_MAX: usize = 1024;
/// After this silence, two heartbeat intervals, an incarnation yields to one from the same directory.
const REPLACED_AFTER: Duration = Duration::from_secs(1);
const CLAIM_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The random id of a data directory or of a cluster; 32 hexadecimal digits as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct UniqueId(pub(super) u128);

impl UniqueId {
    /// Generates an id. It is never 0, which stands for "none" in the handshake.
    pub fn random() -> Self {
        Self(rand::random_range(1..=u128::MAX))
    }

    /// Makes an id from bytes that are as unlikely to repeat as random ones.
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes).max(1))
    }
}

impl fmt::Display for UniqueId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl From<UniqueId> for String {
    fn from(id: UniqueId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for UniqueId {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        u128::from_str_radix(&text, 16).map(Self)
    }
}

/// The part of an identity that is stored in the data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredIdentity {
    /// The id of this data directory.
    pub directory_id: UniqueId,
    /// The id of the cluster, once it is known.
    pub cluster_id: Option<UniqueId>,
    /// The directories that this one has linked with while it had no cluster id.
    pub linked: Vec<UniqueId>,
    /// The newest link protocol that all nodes are known to support, or 0. Older ones are refused.
    #[serde(default)]
    pub version_min: u16,
}

impl StoredIdentity {
    /// The identity of a directory that has none yet.
    pub fn generate() -> Self {
        Self {
            directory_id: UniqueId::random(),
            cluster_id: None,
            linked: Vec::new(),
            version_min: 0,
        }
    }

    fn with_cluster_id(&self, id: UniqueId) -> Self {
        Self {
            cluster_id: Some(id),
            linked: Vec::new(),
            ..*self
        }
    }

    /// Decides whether to link with a peer, and returns what must be stored first.
    fn after_handshake(&self, peer: Introduction, is_blank: bool) -> Result<Self, IdentityError> {
        match (self.cluster_id, peer.cluster_id) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                Err(IdentityError::OtherCluster { ours, theirs })
            }
            // A peer without an id decides for itself whether it may take ours.
            (Some(_), _) => Ok(self.clone()),
            (None, Some(theirs)) => {
                let is_known = theirs == self.directory_id || self.linked.contains(&theirs);
                if is_blank || is_known {
                    Ok(self.with_cluster_id(theirs))
                } else {
                    Err(IdentityError::UnknownCluster { theirs })
                }
            }
            (None, None) => {
                let mut next = self.clone();
                if !next.linked.contains(&peer.directory_id) {
                    // There is no excess until the list is full.
                    let excess = (next.linked.len() + 1).saturating_sub(LINKED_MAX);
                    next.linked.drain(..excess);
                    next.linked.push(peer.directory_id);
                }
                Ok(next)
            }
        }
    }
}

/// The identity that a node sends in the handshake.
#[derive(Clone, Copy, Debug)]
pub(super) struct Introduction {
    pub(super) directory_id: UniqueId,
    pub(super) cluster_id: Option<UniqueId>,
    pub(super) incarnation: u64,
}

/// Why two nodes that know the secret do not link.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The cluster ids differ.
    #[error(
        "the other node belongs to cluster {theirs} and this node to cluster {ours}; nothing was exchanged. \
         Start the node that has the wrong data directory with its own, or with an empty one"
    )]
    OtherCluster {
        /// This node's cluster.
        ours: UniqueId,
        /// The other node's cluster.
        theirs: UniqueId,
    },
    /// This node has a history that does not belong to the other node's cluster.
    #[error(
        "this node's data directory was never part of cluster {theirs}, to which the other node belongs; \
         nothing was exchanged. Start this node with its own data directory, or with an empty one"
    )]
    UnknownCluster {
        /// The other node's cluster.
        theirs: UniqueId,
    },
    /// The other node refused the link because of a data directory.
    #[error(
        "the other node refuses the link because of its data directory; its log has the reason"
    )]
    Refused,
    /// Two processes have the same number.
    #[error(
        "two running processes claim to be node {}; stop one of them, or give it another `cluster.node`",
        .0.0
    )]
    Duplicate(NodeId),
    /// The identity cannot be written.
    #[error("failed to store the node's identity in its data directory: {0}")]
    Store(io::Error),
}

/// Makes an identity durable before it returns.
pub type StoreIdentity = Box<dyn Fn(&StoredIdentity) -> io::Result<()> + Send + Sync>;

/// The identity of the running node.
pub struct NodeIdentity {
    /// Locked while it is written, so that the file and the memory change in the same order.
    stored: Mutex<StoredIdentity>,
    store: StoreIdentity,
    is_blank: AtomicBool,
    incarnation: u64,
    starts: Starts,
    /// The incarnation of each node that has open links to this one.
    incoming: Mutex<HashMap<NodeId, Weak<Claim>>>,
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stored.fmt(f)
    }
}

impl NodeIdentity {
    /// Continues a stored identity. The node counts as having a history until [`Self::set_blank`].
    pub fn new(stored: StoredIdentity, store: StoreIdentity) -> Arc<Self> {
        let incarnation = rand::random();
        Arc::new(Self {
            stored: Mutex::new(stored),
            store,
            is_blank: AtomicBool::new(false),
            incarnation,
            starts: Starts::new(incarnation),
            incoming: Mutex::default(),
        })
    }

    /// Returns the starts of this node and of the others.
    pub fn starts(&self) -> &Starts {
        &self.starts
    }

    /// Sets whether the node started without a log and has not served clients since.
    pub fn set_blank(&self, is_blank: bool) {
        self.is_blank.store(is_blank, Ordering::Release);
    }

    /// Returns the id that this node proposes for a cluster without one.
    pub fn directory_id(&self) -> UniqueId {
        self.stored.lock().directory_id
    }

    /// Returns the id of the cluster, once it is known.
    pub fn cluster_id(&self) -> Option<UniqueId> {
        self.stored.lock().cluster_id
    }

    /// Takes the id that the cluster agreed on, unless the node has one.
    ///
    /// # Errors
    /// It cannot be stored.
    pub fn adopt(&self, id: UniqueId) -> Result<(), IdentityError> {
        self.update(|stored| Ok(stored.with_cluster_id(stored.cluster_id.unwrap_or(id))))
    }

    /// Gives the node a new cluster id, so that no former member links with it again.
    ///
    /// # Errors
    /// It cannot be stored.
    pub fn start_new_cluster(&self) -> Result<(), IdentityError> {
        self.update(|stored| Ok(stored.with_cluster_id(UniqueId::random())))
    }

    /// Refuses nodes of the previous release, from now on and after every restart.
    ///
    /// # Errors
    /// It cannot be stored.
    pub fn refuse_previous_release(&self) -> Result<(), IdentityError> {
        self.update(|stored| {
            Ok(StoredIdentity {
                version_min: VERSIONS.max,
                ..stored.clone()
            })
        })
    }

    pub(super) fn version_min(&self) -> u16 {
        self.stored.lock().version_min
    }

    pub(super) fn introduction(&self) -> Introduction {
        let stored = self.stored.lock();
        Introduction {
            directory_id: stored.directory_id,
            cluster_id: stored.cluster_id,
            incarnation: self.incarnation,
        }
    }

    /// Decides whether to link with a peer. May write to the disk.
    pub(super) fn admit_peer(&self, peer: Introduction) -> Result<(), IdentityError> {
        self.update(|stored| stored.after_handshake(peer, self.is_blank.load(Ordering::Acquire)))
    }

    /// Reserves a node's number for one incarnation, for as long as the claim lives. If another one
    /// has it, waits until that is known to be running or to have ended.
    pub(super) async fn claim(
        &self,
        node: NodeId,
        peer: Introduction,
    ) -> Result<Arc<Claim>, IdentityError> {
        let requested_at = Instant::now();
        loop {
            if let Some(claim) = self.try_claim(node, peer, requested_at)? {
                return Ok(claim);
            }
            sleep(CLAIM_POLL_INTERVAL).await;
        }
    }

    fn try_claim(
        &self,
        node: NodeId,
        peer: Introduction,
        requested_at: Instant,
    ) -> Result<Option<Arc<Claim>>, IdentityError> {
        let mut incoming = self.incoming.lock();
        if let Some(held) = incoming.get(&node).and_then(Weak::upgrade) {
            if held.holder.incarnation == peer.incarnation {
                return Ok(Some(held));
            }
            let last_received_at = *held.last_received_at.lock();
            if last_received_at > requested_at {
                return Err(IdentityError::Duplicate(node));
            }
            if held.holder.directory_id != peer.directory_id
                || last_received_at.elapsed() < REPLACED_AFTER
            {
                return Ok(None);
            }
        }
        let claim = Arc::new(Claim {
            holder: peer,
            last_received_at: Mutex::new(Instant::now()),
        });
        incoming.retain(|_, held| held.strong_count() > 0);
        incoming.insert(node, Arc::downgrade(&claim));
        Ok(Some(claim))
    }

    fn update(
        &self,
        change: impl FnOnce(&StoredIdentity) -> Result<StoredIdentity, IdentityError>,
    ) -> Result<(), IdentityError> {
        let mut stored = self.stored.lock();
        let next = change(&stored)?;
        if next != *stored {
            (self.store)(&next).map_err(IdentityError::Store)?;
            if let Some(cluster_id) = next.cluster_id.filter(|id| stored.cluster_id != Some(*id)) {
                tracing::info!(%cluster_id, "stored the cluster id");
            }
            *stored = next;
        }
        Ok(())
    }
}

/// Reserves a node's number for one incarnation. All open links from that incarnation share it.
pub(super) struct Claim {
    holder: Introduction,
    last_received_at: Mutex<Instant>,
}

impl Claim {
    /// Records that the holder has sent something, and so is still running.
    pub(super) fn renew(&self) {
        *self.last_received_at.lock() = Instant::now();
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A node with a history and no cluster id.
    pub(in crate::links) fn identity() -> Arc<NodeIdentity> {
        NodeIdentity::new(StoredIdentity::generate(), Box::new(|_| Ok(())))
    }

    fn initial_member() -> Arc<NodeIdentity> {
        let initial_member = identity();
        initial_member.adopt(initial_member.directory_id()).unwrap();
        initial_member
    }

    fn meet(node: &NodeIdentity, peer: &NodeIdentity) -> Result<(), IdentityError> {
        node.admit_peer(peer.introduction())
    }

    #[test]
    fn blank_node_adopts_the_first_cluster_id_and_refuses_others() {
        let (node, first, second) = (identity(), initial_member(), initial_member());
        node.set_blank(true);
        meet(&node, &first).unwrap();
        assert_eq!(node.cluster_id(), first.cluster_id());
        let refused = meet(&node, &second);
        assert!(matches!(refused, Err(IdentityError::OtherCluster { .. })));
        node.adopt(second.directory_id()).unwrap();
        assert_eq!(node.cluster_id(), first.cluster_id());
    }

    #[test]
    fn node_with_data_adopts_only_a_cluster_id_chosen_while_it_was_a_member() {
        let (proposer, member, foreign) = (identity(), identity(), identity());
        meet(&member, &proposer).unwrap();
        proposer.adopt(proposer.directory_id()).unwrap();
        meet(&member, &proposer).unwrap();
        assert_eq!(member.cluster_id(), proposer.cluster_id());
        let refused = meet(&foreign, &member);
        assert!(matches!(refused, Err(IdentityError::UnknownCluster { .. })));
        assert_eq!(foreign.cluster_id(), None);
    }

    #[test]
    fn cluster_id_is_not_adopted_if_it_cannot_be_stored() {
        let full_disk = Box::new(|_: &StoredIdentity| Err(io::ErrorKind::StorageFull.into()));
        let node = NodeIdentity::new(StoredIdentity::generate(), full_disk);
        node.set_blank(true);
        assert!(matches!(
            meet(&node, &initial_member()),
            Err(IdentityError::Store(_))
        ));
        assert_eq!(node.cluster_id(), None);
    }

    const PEER: NodeId = NodeId(3);

    /// Returns two incarnations of one directory.
    fn incarnations() -> [Introduction; 2] {
        let own = identity().introduction();
        [7, 8].map(|incarnation| Introduction { incarnation, ..own })
    }

    #[tokio::test(start_paused = true)]
    async fn node_id_is_released_when_the_last_link_of_its_claim_ends() {
        let (node, holder) = (identity(), identity().introduction());
        let first = node.claim(PEER, holder).await.unwrap();
        let second = node.claim(PEER, holder).await.unwrap();
        drop(first);
        let other = identity().introduction();
        let waited = tokio::time::timeout(REPLACED_AFTER * 2, node.claim(PEER, other)).await;
        assert!(waited.is_err());
        drop(second);
        assert!(node.claim(PEER, other).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_restarted_node_replaces_its_silent_incarnation() {
        let (node, [old, new]) = (identity(), incarnations());
        let _open_link = node.claim(PEER, old).await.unwrap();
        assert!(node.claim(PEER, new).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_of_a_running_node_is_a_duplicate() {
        let (node, [original, copy]) = (identity(), incarnations());
        let link = node.claim(PEER, original).await.unwrap();
        let heartbeat = async {
            sleep(REPLACED_AFTER / 2).await;
            link.renew();
        };
        let (refused, ()) = tokio::join!(node.claim(PEER, copy), heartbeat);
        assert!(matches!(refused, Err(IdentityError::Duplicate(_))));
    }
}
