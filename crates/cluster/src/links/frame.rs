//! One frame between two nodes.
//!
//! ```text
//! frame = kind u8 · group u32 · number u64 · body
//! ```

use bytes::{Buf, Bytes};
use storage::StreamId;

const HEADER_BYTES: usize = 13;

/// What a frame is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The answer to the call with this number.
    Reply = 1,
    /// Entries and heartbeats of a leader.
    Append = 2,
    /// A candidate asks for a vote.
    Vote = 3,
    /// A piece of a snapshot.
    Snapshot = 4,
    /// A batch that the leader is asked to propose.
    Propose = 5,
    /// What became of such a batch.
    Outcome = 6,
    /// The leader asks this member to lead.
    Elect = 7,
    /// Between the services of two nodes.
    Message = 8,
    /// A change of the members, for the leader.
    Members = 9,
    /// A member asks whether it would get a vote.
    Ask = 10,
    /// A leader shows itself to a node that is no member.
    Leading = 11,
    /// A member that remembers nothing asks whether this one does.
    Recall = 12,
    /// The leader is asked to let another member lead.
    HandOver = 13,
    /// A node asks to be let into the cluster; the body is its address.
    Join = 14,
    /// Whatever follows on the link is for the node with this number.
    Relay = 15,
    /// The leader hands over, and will answer for every batch that it has.
    Parting = 16,
    /// As `Propose`, behind the only term in which it may be taken (u64).
    ProposeInTerm = 17,
}

impl Kind {
    fn of(octet: u8) -> Option<Self> {
        Some(match octet {
            1 => Self::Reply,
            2 => Self::Append,
            3 => Self::Vote,
            4 => Self::Snapshot,
            5 => Self::Propose,
            6 => Self::Outcome,
            7 => Self::Elect,
            8 => Self::Message,
            9 => Self::Members,
            10 => Self::Ask,
            11 => Self::Leading,
            12 => Self::Recall,
            13 => Self::HandOver,
            14 => Self::Join,
            15 => Self::Relay,
            16 => Self::Parting,
            17 => Self::ProposeInTerm,
            _ => return None,
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: Kind,
    pub(crate) group: StreamId,
    /// Of the call, or of the proposal.
    pub(crate) number: u64,
    pub(crate) body: Bytes,
}

impl Frame {
    pub(crate) fn write(kind: Kind, group: StreamId, number: u64, body: &[u8]) -> Bytes {
        Self::write_parts(kind, group, number, [body, &[]])
    }

    pub(crate) fn write_parts(
        kind: Kind,
        group: StreamId,
        number: u64,
        [head, body]: [&[u8]; 2],
    ) -> Bytes {
        let mut frame = Vec::with_capacity(HEADER_BYTES + head.len() + body.len());
        frame.push(kind as u8);
        frame.extend_from_slice(&group.0.to_le_bytes());
        frame.extend_from_slice(&number.to_le_bytes());
        frame.extend_from_slice(head);
        frame.extend_from_slice(body);
        frame.into()
    }

    /// Whether the sender of this written frame keeps what it says, and tries again when a link has no room.
    pub(crate) fn can_wait(frame: &[u8]) -> bool {
        matches!(
            frame.first().copied().and_then(Kind::of),
            Some(Kind::Append | Kind::Snapshot | Kind::Propose | Kind::ProposeInTerm)
        )
    }

    pub(crate) fn parse(mut bytes: Bytes) -> Option<Self> {
        if bytes.len() < HEADER_BYTES {
            return None;
        }
        Some(Self {
            kind: Kind::of(bytes.get_u8())?,
            group: StreamId(bytes.get_u32_le()),
            number: bytes.get_u64_le(),
            body: bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_comes_back_as_it_went() {
        for octet in 1..=17 {
            let kind = Kind::of(octet).unwrap();
            let written = Frame::write(kind, StreamId(7), u64::MAX, b"body");
            let read = Frame::parse(written).unwrap();
            let expected = Frame {
                kind,
                group: StreamId(7),
                number: u64::MAX,
                body: Bytes::from_static(b"body"),
            };
            assert_eq!(read, expected);
        }
    }

    #[test]
    fn a_cut_or_unknown_frame_is_none() {
        let written = Frame::write(Kind::Append, StreamId(7), 1, b"");
        for len in 0..written.len() {
            assert_eq!(Frame::parse(written.slice(..len)), None);
        }
        assert_eq!(Frame::parse(Bytes::from_static(&[99; 20])), None);
    }
}
