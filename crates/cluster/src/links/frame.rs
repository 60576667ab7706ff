//! The format of a frame between two nodes.
//!
//! ```text
//! frame = kind u8 · group u32 · number u64 · body
//! ```

use bytes::{Buf, BufMut, Bytes};
use storage::LogStreamId;

use super::chunks::Chunks;
use super::send_queue::PIECE_BYTES;

const HEADER_BYTES: usize = 13;
/// Enough for a frame without its batches, in most cases.
const SMALL_FRAME_BYTES: usize = 256;

/// The body of an `Outcome` frame for a batch that was not appended and may be sent again.
pub(crate) const OUTCOME_NOT_LEADER: u8 = 2;

/// The type of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkFrameKind {
    /// The reply to the call with this number.
    Reply = 1,
    /// Raft's `AppendEntries`: entries or a heartbeat from the leader.
    Append = 2,
    /// Raft's `RequestVote`.
    Vote = 3,
    /// A piece of a snapshot.
    Snapshot = 4,
    // 5 is retired.
    /// The result of a forwarded batch.
    Outcome = 6,
    /// The leader asks this member to start an election at once.
    TimeoutNow = 7,
    /// A message between the services of two nodes.
    Message = 8,
    /// A membership change, sent to the leader.
    Members = 9,
    /// A member asks whether it would get a vote.
    PreVote = 10,
    /// A leader announces itself to a node that is not a member.
    LeaderAnnouncement = 11,
    /// A member that has or had an empty log asks for this one's last entry and vote.
    Probe = 12,
    /// Asks the leader to transfer leadership to a member.
    TransferRequest = 13,
    /// A node asks to join the cluster. The body is its address.
    Join = 14,
    /// Asks the receiver to relay the rest of the stream to the node with this number.
    Relay = 15,
    /// The leader is transferring leadership, and will still report the outcome of every batch that
    /// it has received.
    TransferNotice = 16,
    /// A forwarded batch, prefixed with the only term in which it may be accepted (u64).
    ProposeInTerm = 17,
    /// A forwarded batch with an id (`raft::requests`).
    Request = 18,
    /// The state of the sender's half of a session, which acknowledges its messages (`session`).
    SessionStatus = 19,
    /// A message in a session, with its sequence number.
    SessionMessage = 20,
}

impl LinkFrameKind {
    /// Returns whether frames of this kind may overtake others. Leadership depends on their prompt
    /// arrival, and nothing on their order.
    pub(super) fn is_urgent(self) -> bool {
        matches!(
            self,
            Self::Reply
                | Self::Vote
                | Self::PreVote
                | Self::LeaderAnnouncement
                | Self::TimeoutNow
                | Self::TransferNotice
        )
    }

    pub(crate) fn of(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Reply,
            2 => Self::Append,
            3 => Self::Vote,
            4 => Self::Snapshot,
            6 => Self::Outcome,
            7 => Self::TimeoutNow,
            8 => Self::Message,
            9 => Self::Members,
            10 => Self::PreVote,
            11 => Self::LeaderAnnouncement,
            12 => Self::Probe,
            13 => Self::TransferRequest,
            14 => Self::Join,
            15 => Self::Relay,
            16 => Self::TransferNotice,
            17 => Self::ProposeInTerm,
            18 => Self::Request,
            19 => Self::SessionStatus,
            20 => Self::SessionMessage,
            _ => return None,
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: LinkFrameKind,
    pub(crate) group: LogStreamId,
    /// The id of the call or of the proposal.
    pub(crate) number: u64,
    pub(crate) body: Bytes,
}

impl Frame {
    pub(crate) fn write(
        kind: LinkFrameKind,
        group: LogStreamId,
        number: u64,
        body: &[u8],
    ) -> Bytes {
        let mut frame = Self::begin(kind, group, number, body.len());
        frame.extend_from_slice(body);
        frame.into()
    }

    /// Returns the header of a frame whose body may have large parts.
    pub(crate) fn begin_chunks(kind: LinkFrameKind, group: LogStreamId, number: u64) -> Chunks {
        let mut frame = Chunks::with_capacity(SMALL_FRAME_BYTES);
        frame.copy(&Self::header(kind, group, number));
        frame
    }

    /// Returns the header of a frame, in a buffer that has capacity for a body of `body_bytes`.
    pub(crate) fn begin(
        kind: LinkFrameKind,
        group: LogStreamId,
        number: u64,
        body_bytes: usize,
    ) -> Vec<u8> {
        let mut frame = Vec::with_capacity(HEADER_BYTES + body_bytes);
        frame.extend_from_slice(&Self::header(kind, group, number));
        frame
    }

    fn header(kind: LinkFrameKind, group: LogStreamId, number: u64) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        let mut rest = &mut header[..];
        rest.put_u8(kind as u8);
        rest.put_u32_le(group.0);
        rest.put_u64_le(number);
        header
    }

    /// Replaces the number of an encoded frame.
    pub(super) fn set_number(frame: &mut [u8], number: u64) {
        frame[HEADER_BYTES - 8..HEADER_BYTES].copy_from_slice(&number.to_le_bytes());
    }

    /// Returns whether the sender of this encoded frame keeps its content and retries if the link
    /// is full.
    pub(crate) fn is_retried(frame: &[u8]) -> bool {
        matches!(
            frame.first().copied().and_then(LinkFrameKind::of),
            Some(
                LinkFrameKind::Append
                    | LinkFrameKind::Snapshot
                    | LinkFrameKind::ProposeInTerm
                    | LinkFrameKind::Request
            )
        )
    }

    /// Returns the id of the call if this encoded frame is an `Append`.
    pub(super) fn append_call(frame: &[u8]) -> Option<u64> {
        let header = frame.first_chunk::<HEADER_BYTES>()?;
        let number = u64::from_le_bytes(*header.last_chunk()?);
        (header[0] == LinkFrameKind::Append as u8).then_some(number)
    }

    /// Returns the group of this encoded frame, unless it is about the metadata or about no group.
    pub(super) fn queue_group(frame: &[u8]) -> Option<LogStreamId> {
        let group = u32::from_le_bytes(*frame.get(1..)?.first_chunk()?);
        (group != 0).then_some(LogStreamId(group))
    }

    /// Returns a part of the body that can be kept for long, without keeping much else in memory.
    ///
    /// A small frame lies in the link's read buffer. One that has arrived in pieces has a buffer of
    /// its own, which is shared if the part fills nearly all of it.
    pub(crate) fn keep(&self, part: &[u8]) -> Bytes {
        if part.len() > PIECE_BYTES && self.body.len() - part.len() <= part.len() / 8 {
            self.body.slice_ref(part)
        } else {
            Bytes::copy_from_slice(part)
        }
    }

    pub(crate) fn parse(mut bytes: Bytes) -> Option<Self> {
        if bytes.len() < HEADER_BYTES {
            return None;
        }
        Some(Self {
            kind: LinkFrameKind::of(bytes.get_u8())?,
            group: LogStreamId(bytes.get_u32_le()),
            number: bytes.get_u64_le(),
            body: bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_round_trips() {
        for byte in (1..=4).chain(6..=20) {
            let kind = LinkFrameKind::of(byte).unwrap();
            let written = Frame::write(kind, LogStreamId(7), u64::MAX, b"body");
            let read = Frame::parse(written).unwrap();
            let expected = Frame {
                kind,
                group: LogStreamId(7),
                number: u64::MAX,
                body: Bytes::from_static(b"body"),
            };
            assert_eq!(read, expected);
        }
    }

    #[test]
    fn only_a_part_that_fills_a_large_frame_is_shared() {
        let is_shared = |body_bytes, part_bytes| {
            let body = vec![7; body_bytes];
            let frame = Frame::write(LinkFrameKind::Append, LogStreamId(1), 1, &body);
            let frame = Frame::parse(frame).unwrap();
            let kept = frame.keep(&frame.body[..part_bytes]);
            assert_eq!(kept, body[..part_bytes]);
            kept.as_ptr() == frame.body.as_ptr()
        };
        assert!(is_shared(2 * PIECE_BYTES + 100, 2 * PIECE_BYTES));
        assert!(!is_shared(3 * PIECE_BYTES, 2 * PIECE_BYTES));
        assert!(!is_shared(PIECE_BYTES, PIECE_BYTES));
    }

    #[test]
    fn truncated_or_unknown_frame_is_not_decoded() {
        let written = Frame::write(LinkFrameKind::Append, LogStreamId(7), 1, b"");
        for len in 0..written.len() {
            assert_eq!(Frame::parse(written.slice(..len)), None);
        }
        assert_eq!(Frame::parse(Bytes::from_static(&[99; 20])), None);
    }
}
