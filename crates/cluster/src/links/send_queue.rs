//! The frames that wait to be written to one node.
//!
//! *Urgent* frames, such as heartbeats and votes, overtake the others. A large frame is written in
//! *pieces*, so that urgent frames can be written in between. A small frame of a queue group overtakes too, if only
//! frames of other queue groups wait, because groups are independent. All other frames keep their order.
//! They are taken in *rounds*: a round is everything that was waiting when the previous one ended.

use std::collections::{BTreeSet, VecDeque};
use std::{mem, vec};

use bytes::Bytes;
use storage::LogStreamId;

use super::frame::Frame;

/// The size of a piece, and about the size of one write. An urgent frame waits for one write.
///
/// A larger frame is written in pieces, and its receiver collects those in a buffer of their own.
pub const PIECE_BYTES: usize = 128 << 10;
/// The limit on the unsent bytes in a link's socket, which an urgent frame cannot overtake.
pub(super) const SOCKET_UNSENT_BYTES_MAX: u32 = 256 << 10;
/// Set in the length prefix of a piece that is not the last of its frame.
pub(super) const MORE_PIECES: u32 = 1 << 31;
/// Set in the length prefix of the last piece of a frame.
pub(super) const LAST_PIECE: u32 = 1 << 30;
/// The most bytes of frames that overtake without being urgent, in one write.
const OVERTAKING_BYTES_MAX: usize = 32 << 10;
/// The most capacity that is kept from one round for a later one.
const KEPT_FRAMES_MAX: usize = 256;

/// Bytes to write, with a length prefix if they begin a frame or a piece.
pub(super) type Part = (Option<u32>, Bytes);

/// What is left to write of a frame.
pub(super) struct QueuedFrame {
    first: Bytes,
    rest: vec::IntoIter<Bytes>,
    /// The size of `first` and `rest`.
    bytes: usize,
    /// Whether a piece has been taken.
    is_split: bool,
    /// The id of the call, if the frame is an `Append`.
    append_call: Option<u64>,
    queue_group: Option<LogStreamId>,
}

impl From<Bytes> for QueuedFrame {
    fn from(frame: Bytes) -> Self {
        Self::new(frame, vec::IntoIter::default())
    }
}

impl From<Vec<Bytes>> for QueuedFrame {
    fn from(parts: Vec<Bytes>) -> Self {
        let mut parts = parts.into_iter();
        Self::new(parts.next().unwrap_or_default(), parts)
    }
}

impl QueuedFrame {
    fn new(first: Bytes, rest: vec::IntoIter<Bytes>) -> Self {
        Self {
            bytes: first.len() + rest.as_slice().iter().map(Bytes::len).sum::<usize>(),
            is_split: false,
            queue_group: Frame::queue_group(&first),
            append_call: Frame::append_call(&first),
            first,
            rest,
        }
    }

    /// Returns the first part, which has the header.
    pub(super) fn start(&self) -> &[u8] {
        &self.first
    }

    /// Moves the next `count` bytes to `parts`, behind a prefix with their length and `flag`.
    fn take(&mut self, mut count: usize, flag: u32, parts: &mut Vec<Part>) {
        let mut prefix = Some(count as u32 | flag);
        self.bytes -= count;
        loop {
            let part = self.first.split_to(count.min(self.first.len()));
            count -= part.len();
            parts.push((prefix.take(), part));
            match (count > 0).then(|| self.rest.next()).flatten() {
                Some(next) => self.first = next,
                None => return,
            }
        }
    }
}

#[derive(Default)]
pub(super) struct SendQueue {
    urgent: Vec<QueuedFrame>,
    /// The bytes of the ordinary frames that were put into `urgent` to overtake those of other groups.
    overtaking_bytes: usize,
    waiting: VecDeque<QueuedFrame>,
    /// The bytes in `urgent` and `waiting`.
    pub(super) bytes: usize,
    /// The rest of the current round.
    round: VecDeque<QueuedFrame>,
    /// The size of the whole current round.
    round_bytes: usize,
    /// The ids of the `Append` calls in `waiting` and `round`.
    appends: BTreeSet<u64>,
}

impl SendQueue {
    /// Queues a frame, unless it repeats an `Append` call that has not been written completely. A
    /// leader repeats an unanswered query, and on a slow link the copies would pile up.
    pub(super) fn push(&mut self, frame: QueuedFrame, is_urgent: bool) {
        let overtakes = !is_urgent && self.may_overtake(&frame);
        if overtakes {
            self.overtaking_bytes += frame.bytes;
        }
        let is_urgent = is_urgent || overtakes;
        if !is_urgent
            && frame
                .append_call
                .is_some_and(|call| !self.appends.insert(call))
        {
            return;
        }
        self.bytes += frame.bytes;
        if is_urgent {
            self.urgent.push(frame)
        } else {
            self.waiting.push_back(frame)
        }
    }

    fn may_overtake(&self, frame: &QueuedFrame) -> bool {
        let mut earlier = self.round.iter().chain(&self.waiting).peekable();
        let is_independent = |other: &QueuedFrame| {
            other.queue_group.is_some() && other.queue_group != frame.queue_group
        };
        earlier.peek().is_some()
            && frame.queue_group.is_some()
            && self.overtaking_bytes + frame.bytes <= OVERTAKING_BYTES_MAX
            && earlier.all(is_independent)
    }

    /// Appends the parts for the next write to `parts`. If this ends a round, returns its size, and
    /// otherwise 0.
    pub(super) fn take(&mut self, parts: &mut Vec<Part>) -> usize {
        self.overtaking_bytes = 0;
        for mut frame in self.urgent.drain(..) {
            self.bytes -= frame.bytes;
            frame.take(frame.bytes, 0, parts);
        }
        if self.round.is_empty() {
            self.round.shrink_to(KEPT_FRAMES_MAX);
            mem::swap(&mut self.round, &mut self.waiting);
            self.round_bytes = mem::take(&mut self.bytes);
        }
        let mut taken = 0;
        while taken < PIECE_BYTES
            && let Some(bytes) = self.take_piece(parts)
        {
            taken += bytes;
        }
        if self.round.is_empty() {
            mem::take(&mut self.round_bytes)
        } else {
            0
        }
    }

    /// Takes the next frame or piece of the round, and returns its size.
    fn take_piece(&mut self, parts: &mut Vec<Part>) -> Option<usize> {
        let frame = self.round.front_mut()?;
        if frame.bytes > PIECE_BYTES {
            frame.is_split = true;
            frame.take(PIECE_BYTES, MORE_PIECES, parts);
            return Some(PIECE_BYTES);
        }
        let (bytes, flag) = (frame.bytes, if frame.is_split { LAST_PIECE } else { 0 });
        frame.take(bytes, flag, parts);
        if let Some(call) = self.round.pop_front()?.append_call {
            self.appends.remove(&call);
        }
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::links::LinkFrameKind;

    const PIECE: u32 = PIECE_BYTES as u32;

    fn zeros(bytes: usize) -> QueuedFrame {
        Bytes::from(vec![0; bytes]).into()
    }

    /// Returns the length prefixes of the next write, and the size of the round that it ends.
    fn write(queue: &mut SendQueue) -> (Vec<u32>, usize) {
        let mut parts = Vec::new();
        let ended = queue.take(&mut parts);
        (parts.iter().filter_map(|part| part.0).collect(), ended)
    }

    #[test]
    fn only_an_urgent_frame_is_written_between_the_pieces_of_another() {
        let mut queue = SendQueue::default();
        queue.push(zeros(PIECE_BYTES + 5), false);
        assert_eq!(write(&mut queue), (vec![PIECE | MORE_PIECES], 0));
        queue.push(zeros(20), false);
        queue.push(zeros(30), true);
        assert_eq!(
            write(&mut queue),
            (vec![30, 5 | LAST_PIECE], PIECE_BYTES + 5)
        );
        assert_eq!(queue.bytes, 20);
        assert_eq!(write(&mut queue), (vec![20], 20));
        assert_eq!(write(&mut queue), (vec![], 0));
    }

    #[test]
    fn a_small_frame_overtakes_only_other_queue_groups_and_within_a_limit() {
        let sizes_written = |frames: &[(u32, usize)]| {
            let mut queue = SendQueue::default();
            for &(group, bytes) in frames {
                let frame = Frame::write(
                    LinkFrameKind::Request,
                    LogStreamId(group),
                    0,
                    &vec![0; bytes - 13],
                );
                queue.push(frame.into(), false);
            }
            write(&mut queue).0
        };
        assert_eq!(
            sizes_written(&[(2, 50_000), (3, 20), (2, 21), (3, 22)]),
            [20, 22, 50_000, 21]
        );
        assert_eq!(
            sizes_written(&[(2, 50_000), (0, 20), (3, 21)]),
            [50_000, 20, 21]
        );
        assert_eq!(
            sizes_written(&[(2, 50_000), (3, 20_000), (3, 20_001), (3, 20)]),
            [20_000, 50_000, 20_001, 20]
        );
    }

    #[test]
    fn the_pieces_of_a_frame_are_independent_of_its_parts() {
        let sizes = [20, PIECE_BYTES - 20, 1, PIECE_BYTES + 4];
        let frame = Vec::from_iter(
            (0..)
                .zip(sizes)
                .map(|(fill, size)| Bytes::from(vec![fill; size])),
        );
        let (mut queue, mut parts) = (SendQueue::default(), Vec::new());
        queue.push(frame.clone().into(), false);
        while queue.take(&mut parts) == 0 {}
        let (prefixes, bytes): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
        let prefixes = Vec::from_iter(prefixes.into_iter().flatten());
        let more = PIECE | MORE_PIECES;
        assert_eq!(prefixes, [more, more, 5 | LAST_PIECE]);
        assert_eq!(bytes.concat(), frame.concat());
    }

    #[test]
    fn a_call_is_repeated_only_after_it_has_been_written() {
        let mut queue = SendQueue::default();
        let append = |call| Frame::write(LinkFrameKind::Append, LogStreamId(1), call, &[0; 7]);
        for call in [1, 2, 1] {
            queue.push(append(call).into(), false);
        }
        assert_eq!(write(&mut queue), (vec![20, 20], 40));
        queue.push(append(1).into(), false);
        assert_eq!(write(&mut queue), (vec![20], 20));
    }
}
