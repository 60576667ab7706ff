//! Tests of links between nodes over loopback sockets.

use std::io;
use std::sync::atomic::AtomicU32;

use storage::LogStreamId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time;

use super::*;
use crate::links::peer::HANDSHAKE_TIME_MAX;
use crate::links::{
    Frame, GroupHandler, LinkError, LinkFrameKind, LinkStream, Service, TcpNetwork,
};

/// A group that counts its `down` notifications.
#[derive(Default)]
struct DownCounter(AtomicU32);

impl GroupHandler for DownCounter {
    fn receive(&self, _: NodeId, _: Frame) {}

    fn down(&self, _: NodeId) {
        self.0.fetch_add(1, Ordering::AcqRel);
    }
}

impl DownCounter {
    async fn wait_for(&self, times: u32) {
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
    node_with_secret(number, Secret::new("s")).await
}

async fn node_with_secret(number: u64, secret: Secret) -> io::Result<Node> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    let links = Links::new(NodeId(number));
    let options = TcpOptions {
        peers: Vec::new(),
        secret,
        identity: crate::links::identity::tests::identity(),
        network: Arc::new(TcpNetwork::new(listener.into_std()?, None)),
    };
    let transport = TcpTransport::start(&links, options);
    Ok(Node {
        links,
        transport,
        address,
    })
}

#[tokio::test]
async fn unresponsive_node_without_a_relay_is_dialled_again() -> io::Result<()> {
    let (local, silent) = (node(1).await?, TcpListener::bind("127.0.0.1:0").await?);
    local
        .transport
        .set_peer(NodeId(2), &silent.local_addr()?.to_string());
    let _first = silent.accept().await?;
    time::timeout(4 * HANDSHAKE_TIME_MAX, silent.accept()).await??;
    Ok(())
}

#[tokio::test]
async fn unresponsive_relay_does_not_block_the_next_relay() -> Result<(), LinkError> {
    let (local, remote) = (node(1).await?, node(2).await?);
    let (config, relays) = (&local.transport.config, Peers::default());
    let mut silent = Vec::new();
    for number in [2, 3] {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut relay = Peer::new(NodeId(2), remote.address.clone());
        relay.dial(config).await?;
        relay.set_up(true);
        relay.address = listener.local_addr()?.to_string();
        relays.0.write().insert(NodeId(number), Arc::new(relay));
        silent.push(listener);
    }
    // Another node answers at its address, so the direct connection fails at once.
    let target = Peer::new(NodeId(4), remote.address.clone());
    let mut connecting = std::pin::pin!(crate::links::relay::connect(&target, config, &relays));
    let both = async { tokio::try_join!(silent[0].accept(), silent[1].accept()) };
    let ((one, _), (other, _)) = tokio::select! {
        both = both => both?,
        _ = &mut connecting => panic!("no relay has answered"),
    };
    for stream in [one, other] {
        let read = stream.into_std()?.peek(&mut [0]);
        assert!(read.is_err(), "both requests are still open: {read:?}");
    }
    Ok(())
}

/// A service that forwards everything it receives to a channel.
struct RecordingService(mpsc::UnboundedSender<Bytes>);

impl Service for RecordingService {
    fn message(&self, _: NodeId, message: Bytes) {
        let _ = self.0.send(message);
    }

    fn up(&self, _: NodeId) {}

    fn down(&self, node: NodeId) {
        self.message(node, "down".into());
    }
}

async fn send_message(stream: &mut Box<dyn LinkStream>, text: &str) -> io::Result<()> {
    let frame = Frame::write(LinkFrameKind::Message, LogStreamId(0), 0, text.as_bytes());
    let length = crate::links::checksum::frame_prefix(frame.len() as u32, [&frame[..]]);
    stream.write_all(&[&length, &frame[..]].concat()).await
}

#[tokio::test]
async fn late_frame_on_a_replaced_stream_is_dropped() -> Result<(), LinkError> {
    let (local, remote) = (node(1).await?, node(2).await?);
    let (sender, mut received) = mpsc::unbounded_channel();
    let service: Arc<dyn Service> = Arc::new(RecordingService(sender));
    local.links.serve(Arc::downgrade(&service));
    let (peer, config) = (
        Peer::new(NodeId(1), local.address),
        &remote.transport.config,
    );
    let mut used = peer.dial(config).await?;
    let unused = peer.dial(config).await?;
    let mut new = peer.dial(config).await?;
    let mut texts = Vec::new();

    send_message(&mut used, "first").await?;
    texts.extend(received.recv().await);
    send_message(&mut new, "second").await?;
    texts.extend(received.recv().await);
    for mut old in [used, unused] {
        send_message(&mut old, "late").await?;
        old.shutdown().await?;
        // A node closes a link without TLS's `close_notify`.
        let end = old.read_to_end(&mut Vec::new()).await.unwrap_err();
        assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
    }
    send_message(&mut new, "third").await?;
    while texts.last().is_some_and(|text| text != "third") {
        texts.extend(received.recv().await);
    }
    assert_eq!(texts, ["first", "down", "second", "third"]);
    Ok(())
}

#[tokio::test]
async fn calls_fail_if_the_peer_had_no_link_to_reply_on() -> io::Result<()> {
    let (local, remote) = (node(1).await?, node(2).await?);
    let group = Arc::new(DownCounter::default());
    let inbound: Weak<dyn GroupHandler> =
        Arc::downgrade(&(Arc::clone(&group) as Arc<dyn GroupHandler>));
    local.links.register(LogStreamId(1), inbound);
    remote.transport.set_peer(NodeId(1), &local.address);
    group.wait_for(1).await;
    // The incoming stream ends and begins again. Both events fail the pending calls.
    remote.transport.remove_peer(NodeId(1));
    group.wait_for(2).await;
    remote.transport.set_peer(NodeId(1), &local.address);
    group.wait_for(3).await;
    Ok(())
}

/// A group that forwards the frames that it receives to a channel.
struct RecordingGroup(mpsc::UnboundedSender<Frame>);

impl GroupHandler for RecordingGroup {
    fn receive(&self, _: NodeId, frame: Frame) {
        let _ = self.0.send(frame);
    }

    fn down(&self, _: NodeId) {}
}

#[tokio::test]
async fn a_vote_overtakes_a_large_frame_which_arrives_once_and_in_order() -> io::Result<()> {
    let (local, remote) = (node(1).await?, node(2).await?);
    let (sender, mut received) = mpsc::unbounded_channel();
    let group: Arc<dyn GroupHandler> = Arc::new(RecordingGroup(sender));
    remote
        .links
        .register(LogStreamId(1), Arc::downgrade(&group));
    local.transport.set_peer(NodeId(2), &remote.address);
    while !local.links.is_up(NodeId(2)) {
        time::sleep(Duration::from_millis(1)).await;
    }
    let large = Vec::from_iter((0..1_000_000_u32).map(|at| (at % 251) as u8));
    for (kind, number, body) in [
        (LinkFrameKind::Append, 1, &large[..]),
        (LinkFrameKind::Append, 1, &large[..]),
        (LinkFrameKind::ProposeInTerm, 2, &large[..9]),
        (LinkFrameKind::Vote, 3, &large[..9]),
    ] {
        assert!(
            local
                .links
                .send(NodeId(2), kind, LogStreamId(1), number, body)
        );
    }
    let mut frames = Vec::new();
    while frames.len() < 3 {
        frames.extend(received.recv().await);
    }
    let numbers = Vec::from_iter(frames.iter().map(|frame| frame.number));
    assert_eq!(numbers, [3, 1, 2]);
    assert!(frames[1].body == large, "the large frame has changed");
    Ok(())
}

#[tokio::test]
async fn nodes_link_only_if_they_have_a_secret_in_common() -> io::Result<()> {
    let cases = [
        ("old", "old", true),
        ("old", "new", true),
        ("old", "other", false),
        ("", "old", false),
        ("", "", false),
    ];
    for (previous, other, is_linked) in cases {
        let one = node_with_secret(1, Secret::new("new").with_previous(previous)).await?;
        let two = node_with_secret(2, Secret::new(other)).await?;
        for (from, to) in [(&one, &two), (&two, &one)] {
            let peer = Peer::new(to.transport.config.me, to.address.clone());
            let dialed = peer.dial(&from.transport.config).await;
            assert_eq!(dialed.is_ok(), is_linked, "{previous:?}, {other:?}");
        }
    }
    Ok(())
}
