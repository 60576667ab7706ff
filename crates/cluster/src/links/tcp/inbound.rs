//! Incoming links: accepts connections from other nodes, reads their frames and answers their
//! heartbeats.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{self, Instant};

use super::idle_timer::IdleTimer;
use super::{
    ECHO_MEMBER, ECHO_REMOVED, ECHO_UNKNOWN, HEARTBEAT_EVERY, REDIAL_AFTER_MIN, SILENCE_MAX,
};
use crate::links::checksum::{self, PREFIX_BYTES};
use crate::links::error::LinkError;
use crate::links::handshake::{self, Agreement};
use crate::links::identity_exchange::{self, HandshakeRole};
use crate::links::incoming::IncomingStreams;
use crate::links::peer::{HANDSHAKE_TIME_MAX, LinkConfig, Peers};
use crate::links::relay;
use crate::links::security::Securing;
use crate::links::send_queue::{LAST_PIECE, MORE_PIECES, PIECE_BYTES};
use crate::links::{Links, PeerStatus};

/// The largest frame: the largest batch plus a margin.
const FRAME_BYTES_MAX: usize = 576 << 20;
const READ_BYTES: usize = 256 << 10;
/// The most that is reserved for a frame before it has arrived.
const EXPECTED_BYTES_MAX: usize = 16 << 20;
/// A frame keeps spare capacity of at most its size divided by this.
const SPARE_DIVISOR: usize = 16;
/// How often the listener checks whether the links have been dropped.
const STOP_CHECK_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn listen(links: Weak<Links>, config: LinkConfig, peers: Arc<Peers>) {
    let streams = Arc::new(IncomingStreams::default());
    while let Some(check_at) = links.upgrade().map(|own| own.next_tick(STOP_CHECK_EVERY)) {
        match time::timeout_at(check_at, config.network.accept()).await {
            Ok(Ok((stream, address))) => {
                let (links, config) = (links.clone(), config.clone());
                let (peers, streams) = (Arc::clone(&peers), Arc::clone(&streams));
                tokio::spawn(async move {
                    match serve(links, stream, &config, &peers, &streams).await {
                        Err(LinkError::Unanswered) => {
                            tracing::debug!(%address, "a peer did not answer the cluster handshake");
                        }
                        // The dialer gave up, or only checked that the port is open.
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

/// Reads the frames of one node until it disconnects or opens a newer stream. If the first frame is
/// a relay request, forwards the stream instead.
async fn serve(
    links: Weak<Links>,
    stream: Securing<'static>,
    config: &LinkConfig,
    peers: &Peers,
    streams: &IncomingStreams,
) -> Result<(), LinkError> {
    let number = streams.next_number();
    let accepting = async {
        let Agreement {
            mut stream,
            node: from,
            version,
        } = handshake::accept(stream.await?, config.offer()).await?;
        let role = HandshakeRole::Acceptor(from);
        let claim = identity_exchange::exchange(&mut stream, &config.identity, role, from).await?;
        Ok((stream, from, version, claim))
    };
    let (mut stream, from, version, claim) = time::timeout(HANDSHAKE_TIME_MAX, accepting)
        .await
        .unwrap_or(Err(LinkError::TimedOut))?;
    let mut buffer = BytesMut::with_capacity(READ_BYTES);
    let mut pieces = Pieces::default();
    let has_crc = !config.offer().starts_tls();
    let mut frames = Vec::new();
    let mut incoming = None;
    let mut echoed = Instant::now();
    let mut silence = IdleTimer::new(SILENCE_MAX);
    loop {
        prepare_read(&mut buffer);
        let read = silence.limit(Instant::now(), stream.read_buf(&mut buffer));
        let read = read.await.ok_or(LinkError::TimedOut)??;
        if read == 0 {
            return Ok(());
        }
        let Some(links) = links.upgrade() else {
            return Ok(());
        };
        config.check_version(version)?;
        if let Some(claim) = &claim {
            claim.renew();
        }
        let known = links.peer_status(from);
        while let Some(frame) = next_frame(&mut buffer, &mut pieces, has_crc)? {
            if incoming.is_none()
                && frames.is_empty()
                && let Some(to) = relay::relay_target(&frame)
            {
                drop(links);
                let peer = peers.get(to).filter(|_| known == PeerStatus::Member);
                let peer = peer.ok_or(LinkError::NoRelay)?;
                return relay::forward(stream, &buffer, from, &peer, config).await;
            }
            frames.push(frame);
        }
        let mut is_newest = true;
        links.run_turn(&mut || {
            is_newest = frames.drain(..).all(|frame| {
                let incoming = incoming.get_or_insert_with(|| streams.begin(&links, from, number));
                incoming.if_newest(|| match known {
                    _ if frame.is_empty() => {}
                    PeerStatus::Member => links.receive(from, frame),
                    PeerStatus::Unknown | PeerStatus::Removed => {
                        links.receive_from_non_member(from, frame);
                    }
                })
            });
        });
        if !is_newest {
            return Ok(());
        }
        // Reply to any data, not only to heartbeats, because a busy link sends none.
        if echoed.elapsed() >= HEARTBEAT_EVERY / 2 {
            let echo = match known {
                PeerStatus::Member => ECHO_MEMBER,
                PeerStatus::Unknown => ECHO_UNKNOWN,
                PeerStatus::Removed => ECHO_REMOVED,
            };
            stream.write_all(&[echo]).await?;
            stream.flush().await?;
            echoed = Instant::now();
        }
    }
}

/// Makes space for a read. While a frame in the buffer is in use, as a reply often is, that takes a new
/// buffer, so the free part of the current one is used first.
fn prepare_read(buffer: &mut BytesMut) {
    let is_reclaimed = buffer.is_empty() && buffer.try_reclaim(READ_BYTES);
    if !is_reclaimed && buffer.capacity() - buffer.len() < READ_BYTES / 2 {
        buffer.reserve(READ_BYTES);
    }
}

/// Collects a frame that arrives in pieces.
#[derive(Default)]
struct Pieces {
    bytes: Vec<u8>,
    /// The size of the previous such frame. No piece tells the total, and growing a buffer copies it.
    expected_bytes: usize,
}

impl Pieces {
    fn push(&mut self, piece: &[u8]) {
        if self.bytes.is_empty() {
            let margin = (self.expected_bytes / 8).min(PIECE_BYTES);
            self.bytes.reserve(self.expected_bytes + margin);
        }
        self.bytes.extend_from_slice(piece);
    }

    /// Returns the frame, in a buffer of nearly its size.
    ///
    /// glibc maps fresh pages for a block that is larger than any that it has seen freed. If every
    /// buffer were shrunk, that would apply to every large frame, and none would reuse memory.
    fn take(&mut self) -> Bytes {
        self.expected_bytes = self.bytes.len().min(EXPECTED_BYTES_MAX);
        let mut frame = std::mem::take(&mut self.bytes);
        if frame.capacity() - frame.len() > frame.len() / SPARE_DIVISOR {
            frame.shrink_to_fit();
        }
        frame.into()
    }
}

/// Takes the next complete frame from `buffer`.
fn next_frame(
    buffer: &mut BytesMut,
    pieces: &mut Pieces,
    has_crc: bool,
) -> Result<Option<Bytes>, LinkError> {
    while let Some(prefix) = buffer.first_chunk() {
        let (prefix, crc) = checksum::read_prefix(prefix)?;
        let flags = prefix & (MORE_PIECES | LAST_PIECE);
        let len = (prefix ^ flags) as usize;
        let earlier_bytes = if flags == 0 { 0 } else { pieces.bytes.len() };
        if earlier_bytes + len > FRAME_BYTES_MAX {
            return Err(LinkError::NotANode);
        }
        if buffer.len() < PREFIX_BYTES + len {
            break;
        }
        if has_crc {
            checksum::verify(crc, &buffer[PREFIX_BYTES..][..len])?;
        }
        buffer.advance(PREFIX_BYTES);
        if flags == 0 {
            return Ok(Some(buffer.split_to(len).freeze()));
        }
        pieces.push(&buffer[..len]);
        buffer.advance(len);
        if flags & LAST_PIECE != 0 {
            return Ok(Some(pieces.take()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use bytes::BufMut;

    use super::*;

    #[test]
    fn a_frame_in_use_causes_a_new_read_buffer_only_when_space_is_short() {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        let start = buffer.as_ptr();
        buffer.put_slice(b"reply");
        let reply = buffer.split().freeze();
        prepare_read(&mut buffer);
        assert_eq!(buffer.as_ptr(), start.wrapping_add(reply.len()));
        drop(reply);
        prepare_read(&mut buffer);
        assert_eq!(buffer.as_ptr(), start);

        buffer.put_bytes(7, READ_BYTES);
        let _in_use = buffer.split_to(READ_BYTES - 1);
        prepare_read(&mut buffer);
        assert_eq!(buffer[..], [7]);
        assert!(buffer.capacity() > READ_BYTES);
    }

    #[test]
    fn a_frame_keeps_its_buffer_unless_much_of_it_is_spare() {
        let (mut pieces, piece) = (Pieces::default(), vec![7; PIECE_BYTES]);
        for (count, kept_count) in [(20, 20), (20, 21), (21, 21), (2, 2)] {
            (0..count).for_each(|_| pieces.push(&piece));
            let frame = Vec::from(pieces.take());
            assert_eq!(frame.len(), count * PIECE_BYTES);
            assert_eq!(frame.capacity(), kept_count * PIECE_BYTES);
        }
    }

    #[test]
    fn any_flipped_bit_is_an_error_without_waiting_for_more_bytes() {
        let prefix = checksum::frame_prefix(10, [&b"amount"[..], b"=100"]);
        let sent = BytesMut::from_iter(prefix.iter().chain(b"amount=100"));
        let read = |mut bytes| next_frame(&mut bytes, &mut Pieces::default(), true);
        assert_eq!(read(sent.clone()).unwrap().unwrap(), "amount=100");
        for bit in 0..8 * sent.len() {
            let mut received = sent.clone();
            received[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(read(received), Err(LinkError::Damaged)), "{bit}");
        }
    }

    #[test]
    fn frame_is_reassembled_around_urgent_frames_and_has_a_size_limit() {
        let (mut buffer, mut pieces) = (BytesMut::new(), Pieces::default());
        for (flags, text) in [
            (MORE_PIECES, "la"),
            (0, "urgent"),
            (LAST_PIECE, "rge"),
            (MORE_PIECES, "x"),
        ] {
            let length = flags | text.len() as u32;
            buffer.put_slice(&checksum::frame_prefix(length, [text.as_bytes()]));
            buffer.put_slice(text.as_bytes());
        }
        let frames = std::iter::from_fn(|| next_frame(&mut buffer, &mut pieces, true).unwrap());
        assert_eq!(Vec::from_iter(frames), ["urgent", "large"]);
        let length = MORE_PIECES | FRAME_BYTES_MAX as u32;
        buffer.put_slice(&checksum::frame_prefix(length, []));
        let read = next_frame(&mut buffer, &mut pieces, true);
        assert_matches!(read, Err(LinkError::NotANode));
    }
}
