//! Another node as the TCP transport sees it: its address, the state of the outgoing link, the
//! frames queued for it, and how to connect to it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rustc_hash::FxHashMap;
use tokio::sync::Notify;
use tokio::time::{self, Instant};

use super::checksum::{frame_prefix, prefix_without_crc};
use super::chunks::Chunks;
use super::error::LinkError;
use super::handshake::{self, Agreement, Offer, Secret, VERSIONS, Versions};
use super::identity::NodeIdentity;
use super::identity_exchange::{self, HandshakeRole};
use super::network::Network;
use super::security::LinkStream;
use super::send_queue::{QueuedFrame, SendQueue};
use crate::group::NodeId;

/// The limit of the send queue for one node, which fills when that node stops reading. Above it,
/// frames that their sender will retry are refused.
pub(super) const WAITING_BYTES_MAX: usize = 64 << 20;
/// The other frames are not resent while the link is up, so they cannot be dropped. Above this
/// limit, which has room for several messages of the largest size, the link is broken instead.
const FLOODED_BYTES: usize = 3 << 30;

pub(super) const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);

/// The other nodes.
#[derive(Default)]
pub(super) struct Peers(pub(super) RwLock<FxHashMap<NodeId, Arc<Peer>>>);

impl Peers {
    pub(super) fn get(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.0.read().get(&node).cloned()
    }

    /// Returns the peers whose link is up and not relayed.
    pub(super) fn directly_connected(&self) -> Vec<Arc<Peer>> {
        let peers = self.0.read();
        let direct = peers.values().filter(|peer| peer.is_directly_connected());
        direct.cloned().collect()
    }
}

/// The settings for the handshake of every link, incoming or outgoing.
#[derive(Clone)]
pub(super) struct LinkConfig {
    pub(super) me: NodeId,
    pub(super) secret: Secret,
    pub(super) identity: Arc<NodeIdentity>,
    pub(super) network: Arc<dyn Network>,
}

impl LinkConfig {
    /// Returns what this node brings to a handshake now.
    pub(super) fn offer(&self) -> Offer<'_> {
        Offer {
            me: self.me,
            secret: &self.secret,
            versions: Versions {
                min: self.version_min(),
                ..VERSIONS
            },
            is_encrypted: self.network.is_encrypted(),
        }
    }

    fn version_min(&self) -> u16 {
        VERSIONS.min.max(self.identity.version_min())
    }

    /// Fails if a link of this version, which was accepted when it came up, is no longer.
    pub(super) fn check_version(&self, version: u16) -> Result<(), LinkError> {
        if version < self.version_min() {
            return Err(LinkError::OlderRelease { version });
        }
        Ok(())
    }
}

/// The outgoing link to one node.
pub(super) struct Peer {
    pub(super) node: NodeId,
    pub(super) address: String,
    pub(super) waiting: Mutex<SendQueue>,
    pub(super) frame_queued: Notify,
    pub(super) flooded: Notify,
    pub(super) up: AtomicBool,
    /// When the link came up or the node last replied on it.
    pub(super) echoed_at: Mutex<Instant>,
    /// The first and the last of the attempts to connect that have been refused in a row.
    pub(super) refusals: Mutex<Option<(Instant, Instant)>>,
    /// When the link last came up or went down.
    pub(super) changed_at: Mutex<Instant>,
    /// Notified when the node connects to this one while the link to it is down.
    pub(super) has_connected: Notify,
    /// Whether the link goes through another node.
    pub(super) is_relayed: AtomicBool,
    /// The address at which the node was found, among those that its name resolves to.
    resolved_address: Mutex<Option<SocketAddr>>,
    /// The protocol version of the last complete handshake.
    version: Mutex<Option<u16>>,
    /// Whether the next handshake uses the previous secret, if there is one.
    uses_previous_secret: AtomicBool,
    /// Whether the node has left the cluster or moved. The link is then closed and not reconnected.
    closed: AtomicBool,
}

impl Peer {
    pub(super) fn new(node: NodeId, address: String) -> Self {
        Self {
            node,
            address,
            waiting: Mutex::default(),
            frame_queued: Notify::new(),
            flooded: Notify::new(),
            up: AtomicBool::new(false),
            echoed_at: Mutex::new(Instant::now()),
            refusals: Mutex::default(),
            changed_at: Mutex::new(Instant::now()),
            has_connected: Notify::new(),
            is_relayed: AtomicBool::new(false),
            resolved_address: Mutex::default(),
            version: Mutex::default(),
            uses_previous_secret: AtomicBool::new(false),
            closed: AtomicBool::new(false),
        }
    }

    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.frame_queued.notify_one();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    fn is_directly_connected(&self) -> bool {
        self.up.load(Ordering::Acquire) && !self.is_relayed.load(Ordering::Acquire)
    }

    /// Returns the protocol version of the last complete handshake, if there was one.
    pub(super) fn version(&self) -> Option<u16> {
        *self.version.lock()
    }

    pub(super) fn push(&self, frame: QueuedFrame, is_urgent: bool) -> bool {
        let may_refuse = !is_urgent && super::Frame::is_retried(frame.start());
        let mut waiting = self.waiting.lock();
        // Checked under the lock, so that no frame from before a break stays in the queue.
        if !self.up.load(Ordering::Acquire) || waiting.bytes > WAITING_BYTES_MAX && may_refuse {
            return false;
        }
        if waiting.bytes > FLOODED_BYTES {
            self.up.store(false, Ordering::Release);
            self.flooded.notify_one();
            return false;
        }
        // The writer waits only after it has found the queue empty.
        let is_first = waiting.bytes == 0;
        waiting.push(frame, is_urgent);
        drop(waiting);
        if is_first {
            self.frame_queued.notify_one();
        }
        true
    }

    pub(super) fn set_up(&self, up: bool) {
        let mut waiting = self.waiting.lock();
        *waiting = SendQueue::default();
        *self.changed_at.lock() = Instant::now();
        *self.echoed_at.lock() = Instant::now();
        self.up.store(up, Ordering::Release);
    }

    /// Records the result of an attempt to connect, directly and through all relays.
    pub(super) fn record_attempt(&self, was_refused: bool) {
        let (mut refusals, now) = (self.refusals.lock(), Instant::now());
        *refusals = was_refused.then(|| (refusals.map_or(now, |(first, _)| first), now));
    }

    /// Moves the next write into `out`. The result is that of [`SendQueue::take`].
    pub(super) fn take(&self, out: &mut Chunks, has_crc: bool) -> usize {
        let mut parts = Vec::new();
        let round_bytes = self.waiting.lock().take(&mut parts);
        for piece in parts.chunk_by(|_, (length, _)| length.is_none()) {
            let length = piece[0].0.unwrap_or(0);
            out.copy(&if has_crc {
                frame_prefix(length, piece.iter().map(|(_, bytes)| &bytes[..]))
            } else {
                prefix_without_crc(length)
            });
            piece.iter().for_each(|(_, bytes)| out.share(bytes));
        }
        round_bytes
    }

    /// Connects to the node and runs the handshake.
    pub(super) async fn dial(&self, config: &LinkConfig) -> Result<Box<dyn LinkStream>, LinkError> {
        // A name may resolve to several nodes, each with its own address.
        let addresses = time::timeout(HANDSHAKE_TIME_MAX, config.network.resolve(&self.address));
        let addresses = addresses
            .await
            .unwrap_or(Err(io::ErrorKind::TimedOut.into()))?;
        let mut refusal = None;
        for address in addresses {
            match self.dial_at(address, config).await {
                Ok(stream) => {
                    *self.resolved_address.lock() = Some(address);
                    return Ok(stream);
                }
                // Keep an earlier error: the right node's refusal is more useful than `WrongNode`.
                Err(LinkError::WrongNode { .. }) if refusal.is_some() => {}
                // Nor may a failure at another address hide that the node needs an upgrade.
                Err(_) if matches!(refusal, Some(LinkError::OlderRelease { .. })) => {}
                Err(error) => refusal = Some(error),
            }
        }
        Err(refusal.unwrap_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable).into()))
    }

    async fn dial_at(
        &self,
        address: SocketAddr,
        config: &LinkConfig,
    ) -> Result<Box<dyn LinkStream>, LinkError> {
        let dialing = async {
            let stream = self.connect(address, config).await?;
            match self.handshake(stream, config).await {
                Err(LinkError::Closed) if config.secret.previous().is_some() => {
                    let stream = self.connect(address, config).await?;
                    self.handshake(stream, config).await
                }
                other => other,
            }
        };
        let dialed = time::timeout(HANDSHAKE_TIME_MAX, dialing).await;
        dialed.unwrap_or(Err(LinkError::TimedOut))
    }

    async fn connect(
        &self,
        address: SocketAddr,
        config: &LinkConfig,
    ) -> Result<Box<dyn LinkStream>, LinkError> {
        let host = self.address.rsplit_once(':');
        let host = host.map_or(&self.address[..], |(host, _)| host);
        Ok(config.network.connect(address, host).await?)
    }

    /// Connects to the address at which the node was found, without a handshake. The node whose
    /// link is relayed does the handshake itself.
    pub(super) async fn connect_for_relay(
        &self,
        config: &LinkConfig,
    ) -> Result<Box<dyn LinkStream>, LinkError> {
        let found_at = *self.resolved_address.lock();
        let address = found_at.filter(|_| self.is_directly_connected());
        let connecting = self.connect(address.ok_or(LinkError::NoRelay)?, config);
        let connected = time::timeout(HANDSHAKE_TIME_MAX, connecting).await;
        connected.unwrap_or(Err(LinkError::TimedOut))
    }

    /// Runs the handshake as the dialer. If it is refused, the next one uses the other secret.
    pub(super) async fn handshake(
        &self,
        stream: Box<dyn LinkStream>,
        config: &LinkConfig,
    ) -> Result<Box<dyn LinkStream>, LinkError> {
        let uses_previous = self.uses_previous_secret.load(Ordering::Relaxed);
        let mut offer = config.offer();
        if let Some(previous) = offer.secret.previous().filter(|_| uses_previous) {
            offer.secret = previous;
        }
        let dialed = handshake::dial(stream, offer, self.node).await;
        if matches!(dialed, Err(LinkError::Closed)) {
            self.uses_previous_secret
                .store(!uses_previous, Ordering::Relaxed);
        }
        let Agreement {
            mut stream,
            node,
            version,
        } = dialed?;
        let role = HandshakeRole::Dialer(config.me);
        identity_exchange::exchange(&mut stream, &config.identity, role, node).await?;
        *self.version.lock() = Some(version);
        let node = node.0;
        tracing::debug!(node, version, "negotiated the cluster protocol version");
        Ok(stream)
    }
}
