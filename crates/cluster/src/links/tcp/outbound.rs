//! The outgoing link to one node: connects, writes the queued frames and heartbeats, and reconnects
//! when the link breaks.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::io::AsyncReadExt;
use tokio::time::{self, Instant};

use super::idle_timer::{IdleTimer, QUIET_AFTER};
use super::{ECHO_REMOVED, ECHO_UNKNOWN, HEARTBEAT_EVERY, REDIAL_AFTER_MIN, SILENCE_MAX};
use crate::links::checksum::with_prefix;
use crate::links::peer::{LinkConfig, Peer, Peers};
use crate::links::relay::{self, LinkPath};
use crate::links::security::LinkStream;
use crate::links::{Chunks, LinkError, Links};

/// After a round of this size the service is notified, because a sender may have paused for the
/// backlog.
const DRAINED_NOTICE_BYTES: usize = 512 << 10;
/// The size of each buffer for the small parts of writes, which would otherwise grow from nothing.
const COPY_BUFFER_BYTES: usize = 64 << 10;
const REDIAL_AFTER_MAX: Duration = Duration::from_secs(1);
/// For this long after a link was quiet, the writer lets the other runnable tasks queue their frames first.
/// Tokio would run it after each of them, which takes one write for each group's heartbeat. The replies to
/// the other node's heartbeats can closely follow a frame of this node's own tick.
const GATHER_FOR: Duration = Duration::from_millis(10);

pub(super) async fn maintain_link(
    links: Weak<Links>,
    peer: Arc<Peer>,
    config: LinkConfig,
    others: Arc<Peers>,
) {
    let mut pause = REDIAL_AFTER_MIN;
    let mut last_logged = String::new();
    let mut next = None;
    while !peer.is_closed() && links.strong_count() > 0 {
        let path = match next.take() {
            Some(stream) => Ok(LinkPath::Direct(stream)),
            None => relay::connect(&peer, &config, &others).await,
        };
        peer.record_attempt(path.as_ref().is_err_and(LinkError::is_refusal));
        match path {
            // The first frame on this stream would end the link of the `Peer` that replaced this
            // one.
            Ok(_) if peer.is_closed() => return,
            Ok(path) => {
                last_logged.clear();
                pause = REDIAL_AFTER_MIN;
                let through = path.relay_node().map(|node| node.0);
                let (node, address) = (peer.node.0, &peer.address);
                tracing::info!(node, address, through, "cluster link is up");
                next = write_link(&links, &peer, path, &config).await;
                tracing::warn!(node, address, through, "cluster link is down");
                if next.is_some() {
                    continue;
                }
            }
            Err(error) => {
                let why = error.to_string();
                if why != last_logged {
                    tracing::warn!(
                        node = peer.node.0,
                        address = peer.address,
                        why,
                        "failed to connect to cluster node"
                    );
                    last_logged = why;
                }
            }
        }
        // A node that connects to this one is back, so the rest of the pause would be wasted.
        let _ = time::timeout(pause, peer.has_connected.notified()).await;
        pause = (pause * 2).min(REDIAL_AFTER_MAX);
    }
}

/// Writes frames until the link breaks. The other end replies to heartbeats, so silence means a
/// broken link. A relayed link ends when a direct connection succeeds, and that connection is
/// returned.
async fn write_link(
    links: &Weak<Links>,
    peer: &Arc<Peer>,
    path: LinkPath,
    config: &LinkConfig,
) -> Option<Box<dyn LinkStream>> {
    let is_relayed = path.relay_node().is_some();
    peer.is_relayed.store(is_relayed, Ordering::Release);
    peer.set_up(true);
    if let Some(links) = links.upgrade() {
        links.went_up(peer.node);
    }
    let (mut read, mut write) = tokio::io::split(path.into_stream());
    let version = peer.version();
    let has_crc = !config.offer().starts_tls();
    let echo = async {
        let mut byte = [0; 1];
        let mut is_ignored = false;
        loop {
            match time::timeout(SILENCE_MAX, read.read(&mut byte)).await {
                Ok(Ok(count)) if count > 0 => *peer.echoed_at.lock() = Instant::now(),
                _ => return,
            }
            if version.is_some_and(|version| config.check_version(version).is_err()) {
                return;
            }
            let why = match byte[0] {
                ECHO_UNKNOWN => "this node has not been admitted to its cluster yet",
                ECHO_REMOVED => "this node was removed from its cluster",
                _ => {
                    // The node has just accepted this one as a member, and ignored all earlier
                    // frames.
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
        let mut out = Chunks::with_capacity(COPY_BUFFER_BYTES);
        let mut gather_until = Instant::now();
        let mut idle = IdleTimer::new(HEARTBEAT_EVERY);
        loop {
            let arrived = peer.frame_queued.notified();
            let round_bytes = peer.take(&mut out, has_crc);
            if out.is_empty() {
                let idle_since = Instant::now();
                if idle.limit(idle_since, arrived).await.is_some() && !peer.is_closed() {
                    let now = Instant::now();
                    if now >= idle_since + QUIET_AFTER {
                        gather_until = now + GATHER_FOR;
                    }
                    if now < gather_until {
                        tokio::task::yield_now().await;
                    }
                    continue;
                }
                // An empty frame is a heartbeat.
                out.copy(&with_prefix(&[]));
            }
            let written = out.write_to(&mut write).await;
            if written.is_err() || links.strong_count() == 0 || peer.is_closed() {
                return;
            }
            if let (DRAINED_NOTICE_BYTES.., Some(links)) = (round_bytes, links.upgrade()) {
                links.drained();
            }
        }
    };
    let direct = async {
        if is_relayed {
            relay::await_direct(peer, config).await
        } else {
            std::future::pending().await
        }
    };
    let ending = async {
        tokio::select! {
            () = echo => None,
            () = peer.flooded.notified() => None,
            stream = direct => Some(stream),
        }
    };
    // In this set it is polled only after its own wake-ups, and not for every frame.
    let mut ending = FuturesUnordered::from_iter([ending]);
    let next = tokio::select! {
        biased;
        next = ending.next() => next.flatten(),
        () = writing => None,
    };
    peer.set_up(false);
    if let Some(links) = links.upgrade() {
        links.went_down(peer.node);
    }
    next
}
