//! Relayed links: if two nodes cannot reach each other, a third node that reaches both forwards the
//! stream.
//!
//! A relayed link has its own end-to-end handshake, so both ends treat it like any other link. It
//! is replaced as soon as a direct connection succeeds.
//!
//! ```text
//! dialer → relay   a link whose first frame is `Relay`, with the number of the target node
//! dialer ⇄ node    handshake and frames, which the relay forwards without parsing them
//! ```

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use storage::LogStreamId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::time::{sleep, timeout};

use super::checksum::with_prefix;
use super::error::LinkError;
use super::frame::{Frame, LinkFrameKind};
use super::peer::{HANDSHAKE_TIME_MAX, LinkConfig, Peer, Peers};
use super::security::LinkStream;
use crate::group::NodeId;

/// How long only the direct connection is tried. In a partition it hangs instead of failing.
const DIRECT_HEAD_START: Duration = Duration::from_millis(500);
/// How long a relay may be silent before the next one is asked as well.
const RELAY_HEAD_START: Duration = Duration::from_millis(500);
/// How often a direct connection is tried while the link is relayed.
const DIRECT_RETRY_EVERY: Duration = Duration::from_secs(2);
/// How long a new direct connection is tried before a relayed one is used.
const DIRECT_LAST_TRY: Duration = Duration::from_millis(200);
/// A relay closes a stream that is silent for this long. The two nodes time out earlier and close it
/// themselves, unless both have lost power.
const RELAY_SILENCE_MAX: Duration = HANDSHAKE_TIME_MAX.saturating_mul(2);
const RELAY_READ_BYTES: usize = 8 << 10;

/// A direct or relayed stream to another node.
pub(super) enum LinkPath {
    Direct(Box<dyn LinkStream>),
    Relayed(NodeId, Box<dyn LinkStream>),
}

impl LinkPath {
    /// Returns the node that relays the stream, if any.
    pub(super) fn relay_node(&self) -> Option<NodeId> {
        match self {
            Self::Direct(_) => None,
            Self::Relayed(node, _) => Some(*node),
        }
    }

    pub(super) fn into_stream(self) -> Box<dyn LinkStream> {
        match self {
            Self::Direct(stream) | Self::Relayed(_, stream) => stream,
        }
    }
}

/// Connects to the node, directly if possible.
pub(super) async fn connect(
    peer: &Peer,
    config: &LinkConfig,
    others: &Peers,
) -> Result<LinkPath, LinkError> {
    let path = first_connection(peer, config, others).await?;
    // The node may have started since the direct attempt. Replacing a relayed link later would
    // break it once more.
    if path.relay_node().is_some()
        && let Ok(Ok(stream)) = timeout(DIRECT_LAST_TRY, peer.dial(config)).await
    {
        return Ok(LinkPath::Direct(stream));
    }
    Ok(path)
}

/// Returns the first connection to the node that succeeds. The direct one gets a head start.
async fn first_connection(
    peer: &Peer,
    config: &LinkConfig,
    others: &Peers,
) -> Result<LinkPath, LinkError> {
    let mut direct = pin!(peer.dial(config));
    let why = match timeout(DIRECT_HEAD_START, &mut direct).await {
        Ok(Ok(stream)) => return Ok(LinkPath::Direct(stream)),
        Ok(Err(why)) => Some(why),
        Err(_elapsed) => None,
    };
    let mut relayed = pin!(connect_relayed(peer, config, others));
    let Some(why) = why else {
        return tokio::select! {
            stream = &mut direct => match stream {
                Ok(stream) => Ok(LinkPath::Direct(stream)),
                Err(why) => relayed.await.ok_or(why),
            },
            path = &mut relayed => match path {
                Some(path) => Ok(path),
                None => direct.await.map(LinkPath::Direct),
            },
        };
    };
    // A relay that has lost power stays silent for seconds.
    tokio::select! {
        path = relayed => path.ok_or(why),
        stream = retry_direct(peer, config, DIRECT_HEAD_START) => Ok(LinkPath::Direct(stream)),
    }
}

/// Asks one node after another to relay the link, and returns the first link that comes up.
async fn connect_relayed(peer: &Peer, config: &LinkConfig, others: &Peers) -> Option<LinkPath> {
    let mut relays = others.directly_connected();
    relays.retain(|relay| relay.node != peer.node);
    let mut requests = FuturesUnordered::new();
    for relay in &relays {
        requests.push(connect_through(relay, peer, config));
        if let Ok(Some(Some(path))) = timeout(RELAY_HEAD_START, requests.next()).await {
            return Some(path);
        }
    }
    while let Some(path) = requests.next().await {
        if path.is_some() {
            return path;
        }
    }
    None
}

async fn connect_through(relay: &Peer, peer: &Peer, config: &LinkConfig) -> Option<LinkPath> {
    let requested = timeout(HANDSHAKE_TIME_MAX, request_relay(relay, peer, config)).await;
    Some(LinkPath::Relayed(relay.node, requested.ok()?.ok()?))
}

async fn request_relay(
    relay: &Peer,
    peer: &Peer,
    config: &LinkConfig,
) -> Result<Box<dyn LinkStream>, LinkError> {
    let mut stream = relay.dial(config).await?;
    let frame = Frame::write(LinkFrameKind::Relay, LogStreamId(0), peer.node.0, &[]);
    stream.write_all(&with_prefix(&frame)).await?;
    stream.flush().await?;
    peer.handshake(stream, config).await
}

/// Retries until a direct connection to the node succeeds.
pub(super) async fn await_direct(peer: &Peer, config: &LinkConfig) -> Box<dyn LinkStream> {
    retry_direct(peer, config, DIRECT_RETRY_EVERY).await
}

async fn retry_direct(peer: &Peer, config: &LinkConfig, every: Duration) -> Box<dyn LinkStream> {
    loop {
        sleep(every).await;
        if let Ok(stream) = peer.dial(config).await {
            return stream;
        }
    }
}

/// Returns the target node if the first frame of a link is a relay request.
pub(super) fn relay_target(frame: &Bytes) -> Option<NodeId> {
    let frame = Frame::parse(frame.clone()).filter(|frame| frame.kind == LinkFrameKind::Relay)?;
    Some(NodeId(frame.number))
}

/// Forwards bytes between two nodes until one of them disconnects or is silent. `begun` holds the
/// bytes that were already read.
pub(super) async fn forward(
    stream: Box<dyn LinkStream>,
    begun: &[u8],
    from: NodeId,
    to: &Peer,
    config: &LinkConfig,
) -> Result<(), LinkError> {
    let mut onward = to.connect_for_relay(config).await?;
    onward.write_all(begun).await?;
    let (from, to) = (from.0, to.node.0);
    tracing::info!(
        from,
        to,
        "started relaying a cluster link between two other nodes"
    );
    let ended = copy_both_ways(stream, onward).await;
    tracing::info!(
        from,
        to,
        "stopped relaying a cluster link between two other nodes"
    );
    // An error only means that one end is gone, which is not a failure of the relay.
    let _ = ended;
    Ok(())
}

async fn copy_both_ways(near: Box<dyn LinkStream>, far: Box<dyn LinkStream>) -> io::Result<()> {
    let ((near_read, near_write), (far_read, far_write)) = (split(near), split(far));
    tokio::select! {
        ended = copy_until_silent(near_read, far_write) => ended,
        ended = copy_until_silent(far_read, near_write) => ended,
    }
}

async fn copy_until_silent(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(RELAY_READ_BYTES);
    while timeout(RELAY_SILENCE_MAX, from.read_buf(&mut buffer)).await?? > 0 {
        to.write_all(&buffer).await?;
        to.flush().await?;
        buffer.clear();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_relay_ends_when_both_ends_fall_silent_without_closing() {
        let ((mut dialer, near), (far, mut target)) = (duplex(16), duplex(16));
        let relay = tokio::spawn(copy_both_ways(Box::new(near), Box::new(far)));
        for byte in 0..5 {
            sleep(HANDSHAKE_TIME_MAX).await;
            dialer.write_u8(byte).await.unwrap();
            assert_eq!(target.read_u8().await.unwrap(), byte);
            target.write_u8(byte).await.unwrap();
            assert_eq!(dialer.read_u8().await.unwrap(), byte);
        }
        let silent_since = Instant::now();
        let ended = timeout(2 * RELAY_SILENCE_MAX, relay)
            .await
            .unwrap()
            .unwrap();
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(silent_since.elapsed(), RELAY_SILENCE_MAX);
    }
}
