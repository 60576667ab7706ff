//! The frames that wait to be written to one node.
//!
//! *Urgent* frames, such as heartbeats and votes, overtake the others. A large frame is written in
//! *pieces*, so that urgent frames can be written in between. All other frames keep their order.
//! They are taken in *rounds*: a round is everything that was waiting when the previous one ended.

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use bytes::Bytes;

use super::frame::Frame;

/// The size of a piece, and about the size of one write. An urgent frame waits for one write.
const PIECE_BYTES: usize = 128 << 10;
/// The limit on the unsent bytes in a link's socket, which an urgent frame cannot overtake.
pub(super) const SOCKET_UNSENT_BYTES_MAX: u32 = 256 << 10;
/// Set in the length prefix of a piece that is not the last of its frame.
pub(super) const MORE_PIECES: u32 = 1 << 31;
/// Set in the length prefix of the last piece of a frame.
pub(super) const LAST_PIECE: u32 = 1 << 30;

/// A frame or a piece of one, with its length prefix.
pub(super) type Part = (u32, Bytes);

#[derive(Default)]
pub(super) struct SendQueue {
    urgent: Vec<Bytes>,
    waiting: VecDeque<Bytes>,
    /// The bytes in `urgent` and `waiting`.
    pub(super) bytes: usize,
    /// The rest of the current round.
    round: VecDeque<Bytes>,
    /// The size of the whole current round.
    round_bytes: usize,
    /// How much of the first frame in `round` has been taken.
    offset: usize,
    /// The ids of the `Append` calls in `waiting` and `round`.
    appends: BTreeSet<u64>,
}

impl SendQueue {
    /// Queues a frame, unless it repeats an `Append` call that has not been written completely. A
    /// leader repeats a call that takes long, and on a slow link the copies would pile up.
    pub(super) fn push(&mut self, frame: Bytes, is_urgent: bool) {
        if !is_urgent && Frame::append_call(&frame).is_some_and(|call| !self.appends.insert(call)) {
            return;
        }
        self.bytes += frame.len();
        match is_urgent {
            true => self.urgent.push(frame),
            false => self.waiting.push_back(frame),
        }
    }

    /// Appends the parts for the next write to `parts`. Frames are split only if `can_split`. If
    /// this ends a round, returns its size, and otherwise 0.
    pub(super) fn take(&mut self, can_split: bool, parts: &mut Vec<Part>) -> usize {
        for frame in self.urgent.drain(..) {
            self.bytes -= frame.len();
            parts.push((frame.len() as u32, frame));
        }
        if self.round.is_empty() {
            self.round = mem::take(&mut self.waiting);
            self.round_bytes = mem::take(&mut self.bytes);
        }
        let mut taken = 0;
        while taken < PIECE_BYTES
            && let Some(part) = self.next_part(can_split)
        {
            taken += part.1.len();
            parts.push(part);
        }
        match self.round.is_empty() {
            true => mem::take(&mut self.round_bytes),
            false => 0,
        }
    }

    fn next_part(&mut self, can_split: bool) -> Option<Part> {
        let frame = self.round.pop_front()?;
        if !can_split || frame.len() <= PIECE_BYTES {
            self.on_taken(&frame);
            return Some((frame.len() as u32, frame));
        }
        let start = mem::take(&mut self.offset);
        let end = frame.len().min(start + PIECE_BYTES);
        let (len, piece) = ((end - start) as u32, frame.slice(start..end));
        if end == frame.len() {
            self.on_taken(&frame);
            return Some((len | LAST_PIECE, piece));
        }
        self.offset = end;
        self.round.push_front(frame);
        Some((len | MORE_PIECES, piece))
    }

    fn on_taken(&mut self, frame: &[u8]) {
        if let Some(call) = Frame::append_call(frame) {
            self.appends.remove(&call);
        }
    }
}

#[cfg(test)]
mod tests {
    use storage::StreamId;

    use super::*;
    use crate::links::LinkFrameKind;

    const PIECE: u32 = PIECE_BYTES as u32;

    /// Returns the length prefixes of the next write, and the size of the round that it ends.
    fn write(queue: &mut SendQueue, can_split: bool) -> (Vec<u32>, usize) {
        let mut parts = Vec::new();
        let ended = queue.take(can_split, &mut parts);
        (parts.iter().map(|part| part.0).collect(), ended)
    }

    #[test]
    fn only_an_urgent_frame_is_written_between_the_pieces_of_another() {
        let mut queue = SendQueue::default();
        queue.push(vec![0; PIECE_BYTES + 5].into(), false);
        assert_eq!(write(&mut queue, true), (vec![PIECE | MORE_PIECES], 0));
        queue.push(vec![0; 20].into(), false);
        queue.push(vec![0; 30].into(), true);
        assert_eq!(
            write(&mut queue, true),
            (vec![30, 5 | LAST_PIECE], PIECE_BYTES + 5)
        );
        assert_eq!(queue.bytes, 20);
        assert_eq!(write(&mut queue, true), (vec![20], 20));
        assert_eq!(write(&mut queue, true), (vec![], 0));
    }

    #[test]
    fn a_call_is_repeated_only_after_it_has_been_written() {
        let mut queue = SendQueue::default();
        let append = |call| Frame::write(LinkFrameKind::Append, StreamId(1), call, &[0; 7]);
        for call in [1, 2, 1] {
            queue.push(append(call), false);
        }
        assert_eq!(write(&mut queue, true), (vec![20, 20], 40));
        queue.push(append(1), false);
        assert_eq!(write(&mut queue, true), (vec![20], 20));
    }

    #[test]
    fn a_node_of_an_older_release_gets_whole_frames() {
        let mut queue = SendQueue::default();
        queue.push(vec![0; PIECE_BYTES + 5].into(), false);
        assert_eq!(write(&mut queue, false), (vec![PIECE + 5], PIECE_BYTES + 5));
    }
}
