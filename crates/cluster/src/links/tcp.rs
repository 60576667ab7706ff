//! The TCP transport. Each pair of nodes has one connection per direction, on which the dialer
//! writes frames, in the order that `send_queue` decides. While a node cannot be reached directly,
//! another node relays the link (`relay`).
//!
//! ```text
//! on the wire = (length u32 · frame | flagged length u32 · piece of a frame)*
//! ```

mod idle_timer;
mod inbound;
mod outbound;

use std::fmt;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use self::inbound::listen;
use self::outbound::maintain_link;
use super::handshake::{Secret, VERSIONS};
use super::identity::NodeIdentity;
use super::network::Network;
use super::peer::{LinkConfig, Peer, Peers};
use super::{Links, Transport};
use crate::group::NodeId;

const REDIAL_AFTER_MIN: Duration = Duration::from_millis(50);
/// How often an idle link sends a heartbeat. After `SILENCE_MAX` without data it counts as broken.
const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// A node that has not replied for this long is unresponsive. It replies at least once per heartbeat
/// interval, and a leader that reads nothing for this long has lost its lease anyway.
const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(900);
/// The acceptor's one-byte replies to heartbeats. They say whether it treats the dialer as a
/// member.
const ECHO_MEMBER: u8 = 1;
const ECHO_UNKNOWN: u8 = 2;
const ECHO_REMOVED: u8 = 3;

/// The addresses of the other nodes, and the credentials for linking with them.
#[derive(Debug, Clone)]
pub struct TcpOptions {
    /// The other nodes with their addresses (`host:port`).
    pub peers: Vec<(NodeId, String)>,
    /// The cluster's secret.
    pub secret: Secret,
    /// Which cluster this node belongs to.
    pub identity: Arc<NodeIdentity>,
    /// Opens and accepts the connections.
    pub network: Arc<dyn Network>,
}

/// A [`Transport`] over TCP.
pub struct TcpTransport {
    links: Weak<Links>,
    config: LinkConfig,
    peers: Arc<Peers>,
}

impl fmt::Debug for TcpTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpTransport")
            .field("peers", &self.peers.0.read().len())
            .finish()
    }
}

impl TcpTransport {
    /// Accepts connections and maintains a link to every other node, until `links` is dropped.
    pub fn start(links: &Arc<Links>, options: TcpOptions) -> Arc<Self> {
        let TcpOptions {
            peers,
            secret,
            identity,
            network,
        } = options;
        let transport = Arc::new(Self {
            links: Arc::downgrade(links),
            config: LinkConfig {
                me: links.node(),
                secret,
                identity,
                network,
            },
            peers: Arc::default(),
        });
        // First, because the service sends a message as soon as a link is up.
        links.connect(Arc::clone(&transport) as Arc<dyn Transport>);
        let (config, others) = (transport.config.clone(), Arc::clone(&transport.peers));
        tokio::spawn(listen(Arc::downgrade(links), config, others));
        for (node, address) in peers {
            transport.set_peer(node, &address);
        }
        transport
    }

    /// Maintains a link to the node at this address from now on, replacing any link to another
    /// address.
    pub fn set_peer(&self, node: NodeId, address: &str) {
        let Some(links) = self.links.upgrade().filter(|links| links.node() != node) else {
            return;
        };
        let mut peers = self.peers.0.write();
        if peers.get(&node).is_some_and(|peer| peer.address == address) {
            return;
        }
        let peer = Arc::new(Peer::new(node, address.to_owned()));
        if let Some(before) = peers.insert(node, Arc::clone(&peer)) {
            before.close();
        }
        let others = Arc::clone(&self.peers);
        let task = maintain_link(Weak::clone(&self.links), peer, self.config.clone(), others);
        links.runtime().spawn(task);
    }

    /// Closes the link to a node that has left the cluster.
    pub fn remove_peer(&self, node: NodeId) {
        if let Some(peer) = self.peers.0.write().remove(&node) {
            peer.close();
        }
    }
}

impl Transport for TcpTransport {
    fn send(&self, to: NodeId, frame: Bytes) -> bool {
        self.peers
            .get(to)
            .is_some_and(|peer| peer.push(frame.into(), false))
    }

    fn send_parts(&self, to: NodeId, parts: Vec<Bytes>) -> bool {
        self.peers
            .get(to)
            .is_some_and(|peer| peer.push(parts.into(), false))
    }

    fn send_urgent(&self, to: NodeId, frame: Bytes) -> bool {
        self.peers
            .get(to)
            .is_some_and(|peer| peer.push(frame.into(), true))
    }

    fn is_up(&self, to: NodeId) -> bool {
        self.peers
            .get(to)
            .is_some_and(|peer| peer.up.load(Ordering::Acquire))
    }

    fn is_responsive(&self, to: NodeId) -> bool {
        self.peers.get(to).is_some_and(|peer| {
            peer.up.load(Ordering::Acquire) && peer.echoed_at.lock().elapsed() < UNRESPONSIVE_AFTER
        })
    }

    fn is_relayed(&self, to: NodeId) -> bool {
        self.peers.get(to).is_some_and(|peer| {
            peer.up.load(Ordering::Acquire) && peer.is_relayed.load(Ordering::Acquire)
        })
    }

    fn refusals(&self, to: NodeId) -> Option<Range<Instant>> {
        let (first, last) = (*self.peers.get(to)?.refusals.lock())?;
        Some(first..last)
    }

    fn answers(&self, to: NodeId) -> Option<Range<Instant>> {
        let peer = self.peers.get(to).filter(|_| self.is_responsive(to))?;
        let changed_at = *peer.changed_at.lock();
        Some(changed_at..*peer.echoed_at.lock())
    }

    fn dial_now(&self, to: NodeId) {
        if let Some(peer) = self.peers.get(to).filter(|_| !self.is_up(to)) {
            peer.has_connected.notify_one();
        }
    }

    fn has_linked(&self, to: NodeId) -> bool {
        self.peers
            .get(to)
            .is_some_and(|peer| peer.version().is_some())
    }

    fn is_stale(&self) -> bool {
        self.config.identity.starts().is_stale()
    }

    fn runs_previous_release(&self, to: NodeId) -> bool {
        let version = self.peers.get(to).and_then(|peer| peer.version());
        version.is_some_and(|version| version < VERSIONS.max)
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.peers.0.read().keys().copied().collect()
    }

    fn waiting_bytes(&self, to: NodeId) -> usize {
        self.peers
            .get(to)
            .map_or(0, |peer| peer.waiting.lock().bytes)
    }
}

#[cfg(test)]
mod tests;
