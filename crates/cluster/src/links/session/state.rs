//! One node's half of a session, without I/O.
//!
//! Each half has a random id, and its messages are numbered from that id on. The halves are *paired*
//! once each has seen its own id in the other's [`Status`]. Messages are transmitted and accepted only
//! then. A half that was paired ends when the other shows a new id, and takes a new id itself.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};

use crate::links::frame::Frame;

/// What a half tells the other about itself.
///
/// ```text
/// status = process u64 · id u64 · the receiver's id u64, or 0 · last received u64 · clock u64
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Status {
    /// Differs each time that the sender starts.
    pub(super) process: u64,
    id: u64,
    peer_id: u64,
    received: u64,
    /// The sender's monotonic clock in milliseconds.
    pub(super) clock_ms: u64,
}

impl Status {
    pub(super) fn write(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(40);
        for number in [
            self.process,
            self.id,
            self.peer_id,
            self.received,
            self.clock_ms,
        ] {
            out.put_u64_le(number);
        }
        out
    }

    pub(super) fn read(mut body: &[u8]) -> Option<Self> {
        // The upper half of the range is left for the numbers of messages.
        let mut next = || body.try_get_u64_le().ok().filter(|own| *own < 1 << 63);
        Some(Self {
            process: next()?,
            id: next().filter(|id| *id != 0)?,
            peer_id: next()?,
            received: next()?,
            clock_ms: next()?,
        })
    }
}

pub(super) fn random_id() -> u64 {
    (rand::random::<u64>() >> 2) + 1
}

/// What follows from the other half's status.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    Nothing,
    /// The other half has an outdated view of this one.
    SendStatus,
    /// Send the status, and then all unacknowledged messages.
    Paired,
    /// The other half has ended the session. Replace this one, and give the new one that status.
    Ended {
        has_restarted: bool,
    },
}

pub(super) struct Half {
    id: u64,
    /// The other half's process and id.
    peer: Option<(u64, u64)>,
    is_paired: bool,
    /// The number of the last message from the other half.
    received: u64,
    /// The bytes that have arrived since the last status was sent.
    unreported_bytes: usize,
    /// The number of the message before the first in `unacked`.
    acked: u64,
    unacked: VecDeque<Bytes>,
    unacked_bytes: usize,
}

impl Default for Half {
    fn default() -> Self {
        let id = random_id();
        Self {
            id,
            peer: None,
            is_paired: false,
            received: 0,
            unreported_bytes: 0,
            acked: id,
            unacked: VecDeque::new(),
            unacked_bytes: 0,
        }
    }
}

impl Half {
    pub(super) fn unacked_bytes(&self) -> usize {
        self.unacked_bytes
    }

    pub(super) fn unreported_bytes(&self) -> usize {
        self.unreported_bytes
    }

    /// Numbers a frame and keeps it. Returns it if it may be transmitted.
    pub(super) fn push(&mut self, mut frame: Vec<u8>) -> Option<Bytes> {
        Frame::set_number(&mut frame, self.acked + self.unacked.len() as u64 + 1);
        self.unacked_bytes += frame.len();
        self.unacked.push_back(frame.into());
        self.unacked.back().filter(|_| self.is_paired).cloned()
    }

    /// Returns the frames that the other half may lack.
    pub(super) fn to_repeat(&self) -> impl Iterator<Item = &Bytes> {
        self.unacked.iter().filter(|_| self.is_paired)
    }

    /// Returns whether this is the next message. Any other is a repetition, belongs to an earlier
    /// session, or has overtaken messages that are about to be repeated.
    pub(super) fn accept(&mut self, number: u64, bytes: usize) -> bool {
        let is_next = self.is_paired && number == self.received + 1;
        if is_next {
            self.received = number;
            self.unreported_bytes += bytes;
        }
        is_next
    }

    /// Returns the status to send.
    pub(super) fn report(&mut self, process: u64, clock_ms: u64) -> Status {
        self.unreported_bytes = 0;
        Status {
            process,
            id: self.id,
            peer_id: self.peer.map_or(0, |(_, id)| id),
            received: self.received,
            clock_ms,
        }
    }

    pub(super) fn on_status(&mut self, status: &Status) -> Reaction {
        let knows_this = status.peer_id == self.id;
        let is_new = self.peer != Some((status.process, status.id));
        if is_new && self.is_paired {
            let has_restarted = self.peer.is_some_and(|(own, _)| own != status.process);
            return Reaction::Ended { has_restarted };
        }
        if is_new {
            (self.peer, self.received) = (Some((status.process, status.id)), status.id);
        }
        if !knows_this {
            return Reaction::SendStatus;
        }
        while self.acked < status.received
            && let Some(frame) = self.unacked.pop_front()
        {
            self.acked += 1;
            self.unacked_bytes -= frame.len();
        }
        if std::mem::replace(&mut self.is_paired, true) {
            Reaction::Nothing
        } else {
            Reaction::Paired
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use storage::LogStreamId;

    use super::*;
    use crate::links::LinkFrameKind;

    enum Packet {
        Status(Status),
        Message(Bytes),
    }

    /// A node whose messages carry its half's id and their position in that half.
    #[derive(Default)]
    struct Node {
        half: Half,
        sent: u64,
        /// The other half's id, and the number of its messages that have arrived.
        got: (u64, u64),
        sessions_ended: u32,
        wire: VecDeque<Packet>,
    }

    impl Node {
        fn send(&mut self) {
            let mut frame = Frame::begin(LinkFrameKind::SessionMessage, LogStreamId(0), 0, 16);
            frame.put_u64(self.half.id);
            frame.put_u64(self.sent);
            self.sent += 1;
            self.wire.extend(self.half.push(frame).map(Packet::Message));
        }

        fn send_status(&mut self) {
            self.wire.push_back(Packet::Status(self.half.report(1, 0)));
        }

        fn repeat(&mut self) {
            self.send_status();
            let frames = self.half.to_repeat().cloned();
            self.wire.extend(frames.map(Packet::Message));
        }

        fn end(&mut self) {
            (self.half, self.sent, self.got) = (Half::default(), 0, (0, 0));
            self.sessions_ended += 1;
            self.send_status();
        }

        fn receive(&mut self, packet: Packet) {
            match packet {
                Packet::Status(status) => match self.half.on_status(&status) {
                    Reaction::Nothing => {}
                    Reaction::SendStatus => self.send_status(),
                    Reaction::Paired => self.repeat(),
                    Reaction::Ended { .. } => {
                        self.end();
                        self.receive(packet);
                    }
                },
                Packet::Message(bytes) => {
                    let mut frame = Frame::parse(bytes).unwrap();
                    if self.half.accept(frame.number, 16) {
                        let (id, position) = (frame.body.get_u64(), frame.body.get_u64());
                        assert!(self.got.1 == 0 || self.got.0 == id, "sessions are mixed");
                        assert_eq!(position, self.got.1, "a message is lost or repeated");
                        self.got = (id, position + 1);
                    }
                }
            }
        }
    }

    /// Runs random sends, deliveries and broken connections, and then a quiet network.
    fn run(seed: u64, ends_sessions: bool) -> [Node; 2] {
        let (mut nodes, mut random) = (<[Node; 2]>::default(), StdRng::seed_from_u64(seed));
        nodes.iter_mut().for_each(Node::repeat);
        for _ in 0..300 {
            let own = random.random_range(0..2);
            match random.random_range(0..20) {
                0 => {
                    nodes[own].wire.clear();
                    nodes[own].repeat();
                }
                1 if ends_sessions => nodes[own].end(),
                2 => nodes[own].send_status(),
                3..8 => nodes[own].send(),
                _ => {
                    if let Some(packet) = nodes[own].wire.pop_front() {
                        nodes[1 - own].receive(packet);
                    }
                }
            }
        }
        for own in (0..2).cycle().take(40) {
            for packet in std::mem::take(&mut nodes[own].wire) {
                nodes[1 - own].receive(packet);
            }
        }
        for own in 0..2 {
            assert!(nodes[own].wire.is_empty(), "seed {seed} does not settle");
            assert!(nodes[own].half.is_paired, "seed {seed}");
            assert_eq!(nodes[own].sent, nodes[1 - own].got.1, "seed {seed}");
        }
        nodes
    }

    #[test]
    fn broken_connections_neither_lose_a_message_nor_end_the_session() {
        for seed in 0..500 {
            let [mut one, mut other] = run(seed, false);
            assert_eq!((one.sessions_ended, other.sessions_ended), (0, 0));
            one.receive(Packet::Status(other.half.report(1, 0)));
            assert_eq!(one.half.unacked_bytes(), 0);
        }
    }

    #[test]
    fn halves_pair_again_whenever_either_has_ended_the_session() {
        let ended = (0..2_000).map(|seed| run(seed, true)[0].sessions_ended);
        assert!(ended.sum::<u32>() > 2_000);
    }

    #[test]
    fn status_round_trips_and_a_truncated_one_is_refused() {
        let status = Half::default().report(7, 9);
        let bytes = status.write();
        assert_eq!(Status::read(&bytes), Some(status));
        assert_eq!(Status::read(&bytes[..bytes.len() - 1]), None);
    }
}
