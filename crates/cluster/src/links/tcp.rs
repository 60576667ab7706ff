//! Frames over TCP: one connection for each pair of nodes and direction, written by the one that
//! dialled. What waits goes out in one write. Where there is no way to a node, one through another node
//! is taken (`relay`) until there is.
//!
//! ```text
//! on the wire = (length u32 · frame)*
//! ```

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::{Mutex, RwLock};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::Notify;
use tokio::time::{self, Instant};

use super::handshake::{self, Secret, Skill, VERSIONS};
use super::identity::{IdentityError, NodeIdentity};
use super::identity_exchange::{self, Role};
use super::incoming::Streams;
use super::relay::{self, Way};
use super::security::{Clear, LinkSecurity, LinkStream};
use super::{Acquaintance, Links, Transport};
use crate::group::NodeId;

/// Bytes that wait for one node. Full when it reads nothing for a while: then frames are refused
/// that can wait.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// Nobody says the others again as long as the link holds, so beyond this it breaks.
const FLOODED_BYTES: usize = 1 << 30;
/// Longest frame: a batch at its largest, and then some.
const FRAME_BYTES_MAX: usize = 576 << 20;
/// Somebody may have stopped because so much waited.
const MUCH_BYTES: usize = 512 << 10;
const READ_BYTES: usize = 256 << 10;
pub(super) const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);
const REDIAL_AFTER_MIN: Duration = Duration::from_millis(50);
const REDIAL_AFTER_MAX: Duration = Duration::from_secs(1);
/// How often an idle link says that it lives, and how long silence may last.
const BEAT_EVERY: Duration = Duration::from_millis(500);
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// What an end that was dialled answers to beats: it listens, or what it makes of the other node.
const ECHO_HEARD: u8 = 1;
const ECHO_STRANGER: u8 = 2;
const ECHO_FORGOTTEN: u8 = 3;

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

/// Where the other nodes are and how to be one of them.
#[derive(Debug, Clone)]
pub struct TcpOptions {
    /// The other nodes, by address (`host:port`).
    pub peers: Vec<(NodeId, String)>,
    /// The cluster's secret.
    pub secret: Secret,
    /// Which cluster this node belongs to.
    pub identity: Arc<NodeIdentity>,
    /// What the links run through; in the clear without it.
    pub security: Option<Arc<dyn LinkSecurity>>,
}

/// The links of a node.
pub struct TcpTransport {
    links: Weak<Links>,
    terms: LinkTerms,
    peers: Arc<Peers>,
}

/// The other nodes.
#[derive(Default)]
pub(super) struct Peers(RwLock<HashMap<NodeId, Arc<Peer>>>);

impl Peers {
    pub(super) fn get(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.0.read().get(&node).cloned()
    }

    /// Those that can be reached without another one's help.
    pub(super) fn next_door(&self) -> Vec<Arc<Peer>> {
        let peers = self.0.read();
        let near = peers.values().filter(|peer| peer.is_next_door());
        near.cloned().collect()
    }
}

/// What both ends of every link go by.
#[derive(Clone)]
pub(super) struct LinkTerms {
    pub(super) me: NodeId,
    pub(super) secret: Secret,
    identity: Arc<NodeIdentity>,
    pub(super) security: Arc<dyn LinkSecurity>,
}

/// The way out to one node.
pub(super) struct Peer {
    pub(super) node: NodeId,
    address: String,
    waiting: Mutex<Waiting>,
    arrived: Notify,
    flooded: Notify,
    up: AtomicBool,
    /// Whether the link goes through another node.
    is_relayed: AtomicBool,
    /// Which of the addresses behind its name is the node's.
    found_at: Mutex<Option<SocketAddr>>,
    /// The version of the frames that is agreed on, while the link is up.
    version: AtomicU16,
    /// The node has left the cluster, or moved: its link ends and is not made again.
    gone: AtomicBool,
}

#[derive(Default)]
struct Waiting {
    frames: Vec<Bytes>,
    bytes: usize,
}

impl fmt::Debug for TcpTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpTransport")
            .field("peers", &self.peers.0.read().len())
            .finish()
    }
}

impl TcpTransport {
    /// Serves the listener and keeps a link to every other node, as long as `links` lives.
    pub fn start(links: &Arc<Links>, listener: TcpListener, options: TcpOptions) -> Arc<Self> {
        let TcpOptions {
            peers,
            secret,
            identity,
            security,
        } = options;
        let security = security.unwrap_or_else(|| Arc::new(Clear));
        let transport = Arc::new(Self {
            links: Arc::downgrade(links),
            terms: LinkTerms {
                me: links.node(),
                secret,
                identity,
                security,
            },
            peers: Arc::default(),
        });
        let (terms, others) = (transport.terms.clone(), Arc::clone(&transport.peers));
        tokio::spawn(listen(Arc::downgrade(links), listener, terms, others));
        for (node, address) in peers {
            transport.reach(node, &address);
        }
        links.connect(Arc::clone(&transport) as Arc<dyn Transport>);
        transport
    }

    /// Keeps a link to the node at this address from now on, instead of one to another address.
    pub fn reach(&self, node: NodeId, address: &str) {
        let Some(links) = self.links.upgrade().filter(|links| links.node() != node) else {
            return;
        };
        let mut peers = self.peers.0.write();
        if peers.get(&node).is_some_and(|peer| peer.address == address) {
            return;
        }
        let peer = Arc::new(Peer::new(node, address.to_owned()));
        if let Some(before) = peers.insert(node, Arc::clone(&peer)) {
            before.end();
        }
        let others = Arc::clone(&self.peers);
        let keeping = keep_link(Weak::clone(&self.links), peer, self.terms.clone(), others);
        links.runtime().spawn(keeping);
    }

    /// Ends the link to a node that is none of the cluster any more.
    pub fn leave(&self, node: NodeId) {
        if let Some(peer) = self.peers.0.write().remove(&node) {
            peer.end();
        }
    }
}

impl Transport for TcpTransport {
    fn send(&self, to: NodeId, frame: Bytes) -> bool {
        self.peers.get(to).is_some_and(|peer| peer.push(frame))
    }

    fn is_up(&self, to: NodeId) -> bool {
        self.peers
            .get(to)
            .is_some_and(|peer| peer.up.load(Ordering::Acquire))
    }

    fn has(&self, to: NodeId, skill: Skill) -> bool {
        self.peers.get(to).is_some_and(|peer| peer.has(skill))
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

impl Peer {
    fn new(node: NodeId, address: String) -> Self {
        Self {
            node,
            address,
            waiting: Mutex::default(),
            arrived: Notify::new(),
            flooded: Notify::new(),
            up: AtomicBool::new(false),
            is_relayed: AtomicBool::new(false),
            found_at: Mutex::default(),
            version: AtomicU16::new(0),
            gone: AtomicBool::new(false),
        }
    }

    fn end(&self) {
        self.gone.store(true, Ordering::Release);
        self.arrived.notify_one();
    }

    fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Acquire)
    }

    fn is_next_door(&self) -> bool {
        self.up.load(Ordering::Acquire) && !self.is_relayed.load(Ordering::Acquire)
    }

    pub(super) fn has(&self, skill: Skill) -> bool {
        self.version.load(Ordering::Acquire) >= skill.since()
    }

    fn push(&self, frame: Bytes) -> bool {
        let mut waiting = self.waiting.lock();
        // Under the lock, so that nothing is left behind from before a link broke.
        if !self.up.load(Ordering::Acquire)
            || waiting.bytes > WAITING_BYTES_MAX && super::Frame::can_wait(&frame)
        {
            return false;
        }
        if waiting.bytes > FLOODED_BYTES {
            self.up.store(false, Ordering::Release);
            self.flooded.notify_one();
            return false;
        }
        waiting.bytes += frame.len();
        waiting.frames.push(frame);
        drop(waiting);
        self.arrived.notify_one();
        true
    }

    fn set_up(&self, up: bool) {
        let mut waiting = self.waiting.lock();
        *waiting = Waiting::default();
        self.up.store(up, Ordering::Release);
    }

    /// Takes all that waits, as one piece for the wire.
    fn take(&self, out: &mut BytesMut) {
        let mut waiting = self.waiting.lock();
        let frames = mem::take(&mut waiting.frames);
        waiting.bytes = 0;
        drop(waiting);
        for frame in frames {
            out.extend_from_slice(&(frame.len() as u32).to_le_bytes());
            out.extend_from_slice(&frame);
        }
    }
}

async fn keep_link(links: Weak<Links>, peer: Arc<Peer>, terms: LinkTerms, others: Arc<Peers>) {
    let mut pause = REDIAL_AFTER_MIN;
    let mut told = String::new();
    let mut next = None;
    while !peer.is_gone() && links.strong_count() > 0 {
        let way = match next.take() {
            Some(stream) => Ok(Way::Straight(stream)),
            None => relay::find_way(&peer, &terms, &others).await,
        };
        match way {
            // Its first word would end the link of the peer that has taken its place.
            Ok(_) if peer.is_gone() => return,
            Ok(way) => {
                told.clear();
                pause = REDIAL_AFTER_MIN;
                let through = way.through().map(|node| node.0);
                let (node, address) = (peer.node.0, &peer.address);
                tracing::info!(node, address, through, "cluster link is up");
                next = write_link(&links, &peer, way, &terms).await;
                tracing::warn!(node, address, through, "cluster link is down");
                if next.is_some() {
                    continue;
                }
            }
            Err(error) => {
                let why = error.to_string();
                if why != told {
                    tracing::warn!(
                        node = peer.node.0,
                        address = peer.address,
                        why,
                        "failed to connect to cluster node"
                    );
                    told = why;
                }
            }
        }
        time::sleep(pause).await;
        pause = (pause * 2).min(REDIAL_AFTER_MAX);
    }
}

impl Peer {
    /// Opens a stream to the node, and both prove who they are.
    pub(super) async fn dial(&self, terms: &LinkTerms) -> Result<Box<dyn LinkStream>, LinkError> {
        // A name may stand for several nodes, each at an address of its own.
        let addresses = time::timeout(HANDSHAKE_TIME_MAX, lookup_host(&self.address));
        let addresses = addresses
            .await
            .unwrap_or(Err(io::ErrorKind::TimedOut.into()))?;
        let mut refusal = None;
        for address in addresses {
            match self.dial_at(address, terms).await {
                Ok(stream) => {
                    *self.found_at.lock() = Some(address);
                    return Ok(stream);
                }
                // What the right node says is worth more than that others are not the one.
                Err(LinkError::WrongNode { .. }) if refusal.is_some() => {}
                Err(error) => refusal = Some(error),
            }
        }
        Err(refusal.unwrap_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable).into()))
    }

    async fn dial_at(
        &self,
        address: SocketAddr,
        terms: &LinkTerms,
    ) -> Result<Box<dyn LinkStream>, LinkError> {
        let dialing = async {
            let mut stream = self.connect(address, terms).await?;
            self.greet(&mut stream, terms).await?;
            Ok(stream)
        };
        let dialed = time::timeout(HANDSHAKE_TIME_MAX, dialing).await;
        dialed.unwrap_or(Err(LinkError::TimedOut))
    }

    async fn connect(
        &self,
        address: SocketAddr,
        terms: &LinkTerms,
    ) -> Result<Box<dyn LinkStream>, LinkError> {
        let host = self.address.rsplit_once(':');
        let host = host.map_or(&self.address[..], |(host, _)| host);
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(terms.security.dialled(stream, host).await?)
    }

    /// Opens a stream to where the node was found, for somebody else who will do the handshake.
    pub(super) async fn connect_for_another(
        &self,
        terms: &LinkTerms,
    ) -> Result<Box<dyn LinkStream>, LinkError> {
        let found_at = *self.found_at.lock();
        let address = found_at.filter(|_| self.is_next_door());
        let connecting = self.connect(address.ok_or(LinkError::NoRelay)?, terms);
        let connected = time::timeout(HANDSHAKE_TIME_MAX, connecting).await;
        connected.unwrap_or(Err(LinkError::TimedOut))
    }

    /// Does the handshake as the one who dialled.
    pub(super) async fn greet(
        &self,
        stream: &mut Box<dyn LinkStream>,
        terms: &LinkTerms,
    ) -> Result<(), LinkError> {
        let LinkTerms { me, secret, .. } = terms;
        let version = handshake::dial(stream, *me, self.node, secret, VERSIONS).await?;
        identity_exchange::exchange(stream, &terms.identity, version, Role::Dialer(*me)).await?;
        self.version.store(version, Ordering::Release);
        let node = self.node.0;
        tracing::debug!(node, version, "negotiated the cluster protocol version");
        Ok(())
    }
}

/// Writes frames until the link breaks. The other end answers each beat: silence is a broken link.
/// One that is relayed ends when there is a straight way, which is answered.
async fn write_link(
    links: &Weak<Links>,
    peer: &Arc<Peer>,
    way: Way,
    terms: &LinkTerms,
) -> Option<Box<dyn LinkStream>> {
    let is_relayed = way.through().is_some();
    peer.is_relayed.store(is_relayed, Ordering::Release);
    peer.set_up(true);
    if let Some(links) = links.upgrade() {
        links.went_up(peer.node);
    }
    let (mut read, mut write) = tokio::io::split(way.into_stream());
    let echo = async {
        let mut beat = [0; 1];
        let mut is_ignored = false;
        loop {
            match time::timeout(SILENCE_MAX, read.read(&mut beat)).await {
                Ok(Ok(count)) if count > 0 => {}
                _ => return,
            }
            let why = match beat[0] {
                ECHO_STRANGER => "this node has not been admitted to its cluster yet",
                ECHO_FORGOTTEN => "this node was removed from its cluster",
                _ => {
                    // It listens from here on, and has heard nothing of what was said before.
                    if let (true, Some(links)) = (std::mem::take(&mut is_ignored), links.upgrade())
                    {
                        links.went_down(peer.node);
                        links.went_up(peer.node);
                    }
                    continue;
                }
            };
            if !std::mem::replace(&mut is_ignored, true) {
                tracing::warn!(
                    node = peer.node.0,
                    why,
                    "the other node is ignoring this node's messages"
                );
            }
        }
    };
    let writing = async {
        let mut out = BytesMut::new();
        loop {
            let arrived = peer.arrived.notified();
            peer.take(&mut out);
            if out.is_empty() {
                if time::timeout(BEAT_EVERY, arrived).await.is_ok() {
                    continue;
                }
                // A frame of no bytes is a beat.
                out.extend_from_slice(&0u32.to_le_bytes());
            }
            let written = async {
                write.write_all(&out).await?;
                write.flush().await
            };
            if written.await.is_err() || links.strong_count() == 0 || peer.is_gone() {
                return;
            }
            if let (MUCH_BYTES.., Some(links)) = (out.len(), links.upgrade()) {
                links.drained();
            }
            out.clear();
            if out.capacity() > WAITING_BYTES_MAX {
                out = BytesMut::new();
            }
        }
    };
    let straight = async {
        match is_relayed {
            true => relay::straight_way(peer, terms).await,
            false => std::future::pending().await,
        }
    };
    let next = tokio::select! {
        () = echo => None,
        () = peer.flooded.notified() => None,
        () = writing => None,
        stream = straight => Some(stream),
    };
    peer.set_up(false);
    if let Some(links) = links.upgrade() {
        links.went_down(peer.node);
    }
    next
}

async fn listen(links: Weak<Links>, listener: TcpListener, terms: LinkTerms, peers: Arc<Peers>) {
    let streams = Arc::new(Streams::default());
    loop {
        if links.strong_count() == 0 {
            return;
        }
        match time::timeout(Duration::from_secs(1), listener.accept()).await {
            Ok(Ok((stream, address))) => {
                let (links, terms) = (links.clone(), terms.clone());
                let (peers, streams) = (Arc::clone(&peers), Arc::clone(&streams));
                tokio::spawn(async move {
                    match serve(links, stream, &terms, &peers, &streams).await {
                        // It looked who is here, and hung up.
                        Err(LinkError::Io(error))
                            if error.kind() == io::ErrorKind::UnexpectedEof =>
                        {
                            tracing::debug!(%address, "incoming cluster link closed");
                        }
                        Err(LinkError::NoRelay) => {
                            tracing::debug!(%address, "failed to relay a cluster link");
                        }
                        Err(error) => {
                            tracing::warn!(%address, %error, "incoming cluster link closed");
                        }
                        Ok(()) => {}
                    }
                });
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to accept a cluster link");
                time::sleep(REDIAL_AFTER_MIN).await;
            }
            Err(_) => {}
        }
    }
}

/// Reads the frames of one node until it hangs up or has taken another way, or carries them on to another one.
async fn serve(
    links: Weak<Links>,
    stream: TcpStream,
    terms: &LinkTerms,
    peers: &Peers,
    streams: &Streams,
) -> Result<(), LinkError> {
    let number = streams.next_number();
    stream.set_nodelay(true)?;
    let accepting = async {
        let mut stream = terms.security.accepted(stream).await?;
        let (from, version) =
            handshake::accept(&mut stream, terms.me, &terms.secret, VERSIONS).await?;
        let role = Role::Acceptor(from);
        let claim =
            identity_exchange::exchange(&mut stream, &terms.identity, version, role).await?;
        Ok((stream, from, claim))
    };
    let (mut stream, from, _claim) = time::timeout(HANDSHAKE_TIME_MAX, accepting)
        .await
        .unwrap_or(Err(LinkError::TimedOut))?;
    let mut buffer = BytesMut::with_capacity(READ_BYTES);
    let mut incoming = None;
    let mut echoed = Instant::now();
    loop {
        buffer.reserve(READ_BYTES);
        let read = time::timeout(SILENCE_MAX, stream.read_buf(&mut buffer))
            .await
            .map_err(|_| LinkError::TimedOut)??;
        if read == 0 {
            return Ok(());
        }
        let Some(links) = links.upgrade() else {
            return Ok(());
        };
        let known = links.knows(from);
        while let Some(frame) = next_frame(&mut buffer)? {
            if incoming.is_none()
                && let Some(to) = relay::wanted(&frame)
            {
                drop(links);
                let peer = peers.get(to).filter(|_| known == Acquaintance::Member);
                let peer = peer.ok_or(LinkError::NoRelay)?;
                return relay::carry(stream, &buffer, from, &peer, terms).await;
            }
            let incoming = incoming.get_or_insert_with(|| streams.begin(&links, from, number));
            let is_heard = incoming.if_newest(|| match known {
                _ if frame.is_empty() => {}
                Acquaintance::Member => links.receive(from, frame),
                Acquaintance::Stranger | Acquaintance::Forgotten => {
                    links.receive_from_stranger(from, frame);
                }
            });
            if !is_heard {
                return Ok(());
            }
        }
        // Whatever arrives shows life; a busy link sends no beats.
        if echoed.elapsed() >= BEAT_EVERY / 2 {
            let echo = match known {
                Acquaintance::Member => ECHO_HEARD,
                Acquaintance::Stranger => ECHO_STRANGER,
                Acquaintance::Forgotten => ECHO_FORGOTTEN,
            };
            stream.write_all(&[echo]).await?;
            stream.flush().await?;
            echoed = Instant::now();
        }
    }
}

fn next_frame(buffer: &mut BytesMut) -> Result<Option<Bytes>, LinkError> {
    let Some(len) = buffer.first_chunk::<4>() else {
        return Ok(None);
    };
    let len = u32::from_le_bytes(*len) as usize;
    if len > FRAME_BYTES_MAX {
        return Err(LinkError::NotANode);
    }
    if buffer.len() < 4 + len {
        return Ok(None);
    }
    buffer.advance(4);
    Ok(Some(buffer.split_to(len).freeze()))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;

    use storage::StreamId;
    use tokio::sync::mpsc;

    use super::super::{Frame, Inbound, Kind, Service};
    use super::*;

    /// A group that counts how often it was told to expect no answers.
    #[derive(Default)]
    struct Asking(AtomicU32);

    impl Inbound for Asking {
        fn receive(&self, _: NodeId, _: Frame) {}

        fn down(&self, _: NodeId) {
            self.0.fetch_add(1, Ordering::AcqRel);
        }
    }

    impl Asking {
        async fn was_told(&self, times: u32) {
            while self.0.load(Ordering::Acquire) < times {
                time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    struct Node {
        links: Arc<Links>,
        transport: Arc<TcpTransport>,
        address: String,
    }

    async fn node(number: u64) -> io::Result<Node> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let links = Links::new(NodeId(number));
        let options = TcpOptions {
            peers: Vec::new(),
            secret: Secret::new("s"),
            identity: super::super::identity::tests::identity(),
            security: None,
        };
        let transport = TcpTransport::start(&links, listener, options);
        Ok(Node {
            links,
            transport,
            address,
        })
    }

    #[tokio::test]
    async fn a_node_that_keeps_silent_and_has_no_relay_is_dialled_again() -> io::Result<()> {
        let (here, silent) = (node(1).await?, TcpListener::bind("127.0.0.1:0").await?);
        here.transport
            .reach(NodeId(2), &silent.local_addr()?.to_string());
        let _first = silent.accept().await?;
        time::timeout(4 * HANDSHAKE_TIME_MAX, silent.accept()).await??;
        Ok(())
    }

    /// A broker that passes on all it hears.
    struct Hearing(mpsc::UnboundedSender<Bytes>);

    impl Service for Hearing {
        fn message(&self, _: NodeId, message: Bytes) {
            let _ = self.0.send(message);
        }

        fn up(&self, _: NodeId) {}

        fn down(&self, node: NodeId) {
            self.message(node, "down".into());
        }
    }

    async fn say(stream: &mut Box<dyn LinkStream>, word: &str) -> io::Result<()> {
        let frame = Frame::write(Kind::Message, StreamId(0), 0, word.as_bytes());
        let length = (frame.len() as u32).to_le_bytes();
        stream.write_all(&[&length, &frame[..]].concat()).await
    }

    #[tokio::test]
    async fn what_comes_late_on_a_way_that_was_left_does_not_pass_the_new_one()
    -> Result<(), LinkError> {
        let (here, there) = (node(1).await?, node(2).await?);
        let (hearing, mut heard) = mpsc::unbounded_channel();
        let service: Arc<dyn Service> = Arc::new(Hearing(hearing));
        here.links.serve(Arc::downgrade(&service));
        let (peer, terms) = (Peer::new(NodeId(1), here.address), &there.transport.terms);
        let mut used = peer.dial(terms).await?;
        let unused = peer.dial(terms).await?;
        let mut new = peer.dial(terms).await?;
        let mut words = Vec::new();

        say(&mut used, "first").await?;
        words.extend(heard.recv().await);
        say(&mut new, "second").await?;
        words.extend(heard.recv().await);
        for mut old in [used, unused] {
            say(&mut old, "late").await?;
            old.shutdown().await?;
            old.read_to_end(&mut Vec::new()).await?;
        }
        say(&mut new, "third").await?;
        while words.last().is_some_and(|word| word != "third") {
            words.extend(heard.recv().await);
        }
        assert_eq!(words, ["first", "down", "second", "third"]);
        Ok(())
    }

    #[tokio::test]
    async fn what_was_asked_while_the_other_node_had_no_way_back_is_given_up() -> io::Result<()> {
        let (here, there) = (node(1).await?, node(2).await?);
        let group = Arc::new(Asking::default());
        let inbound: Weak<dyn Inbound> = Arc::downgrade(&(Arc::clone(&group) as Arc<dyn Inbound>));
        here.links.register(StreamId(1), inbound);
        there.transport.reach(NodeId(1), &here.address);
        group.was_told(1).await;
        // The way back ends, and comes again: each time what was asked has no answer.
        there.transport.leave(NodeId(1));
        group.was_told(2).await;
        there.transport.reach(NodeId(1), &here.address);
        group.was_told(3).await;
        Ok(())
    }
}
