//! When the next read pays. A client that publishes one small message after the other, and waits for none of them, is
//! read in larger pieces: each read costs two system calls and a turn, whatever it brings.
//!
//! It rests until the broker has something to say to it: confirms of what the disk has taken meanwhile, or
//! deliveries. Knows counts and times; must not know frames or sockets.

use std::time::Duration;

/// Publishes between two words of the broker from which on a client is a hasty one. Fewer are read as they come, so
/// that none of them misses the next write of the journal.
const PUBLISHES_OF_HASTE: u32 = 16;
/// Small reads between two such words that are no chance.
const PIECES_OF_HASTE: u32 = 3;
/// A read that brings so much costs little a byte, and more is there.
const LARGE_BYTES: usize = 16 << 10;
/// Longest rest: the broker may have nothing to say.
pub(crate) const REST_MAX: Duration = Duration::from_millis(1);

/// How hasty a client is.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// How often the broker had spoken after the last turn.
    said: u64,
    /// Since it spoke.
    publishes: u32,
    /// Reads among them that brought few.
    pieces: u32,
    rests: bool,
}

impl Pace {
    /// A read of so many bytes brought so many publishes, when the broker had spoken so often. Answers whether a rest
    /// before the next one would pay.
    pub(crate) fn read(&mut self, bytes: usize, publishes: u32, said: u64) -> bool {
        if said != self.said {
            (self.publishes, self.pieces) = (0, 0);
        }
        self.publishes = self.publishes.saturating_add(publishes);
        self.pieces = self
            .pieces
            .saturating_add((publishes < PUBLISHES_OF_HASTE).into());
        // What had gathered while it rested was a heap by our doing.
        let in_pieces = self.rests || self.pieces >= PIECES_OF_HASTE;
        self.publishes >= PUBLISHES_OF_HASTE && in_pieces && bytes < LARGE_BYTES
    }

    /// What was read is handled, and the broker has spoken so often by now.
    pub(crate) fn turned(&mut self, rests: bool, said: u64) {
        self.rests = rests;
        self.said = said;
    }

    /// Whether the next read waits, and for the broker to speak more than how often.
    pub(crate) fn rest(&self) -> Option<u64> {
        self.rests.then_some(self.said)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A read of so many publishes of 100 bytes; whether the next one waits.
    fn read(pace: &mut Pace, publishes: u32, said: u64) -> bool {
        let rests = pace.read(publishes as usize * 100, publishes, said);
        pace.turned(rests, said);
        rests
    }

    #[test]
    fn many_small_reads_without_an_answer_are_haste_and_heaps_after_a_rest_go_on_being_it() {
        let mut pace = Pace::default();
        assert!((0..15).all(|_| !read(&mut pace, 1, 0)));
        assert!(read(&mut pace, 1, 0));
        // It rested until the broker spoke, and a heap was there.
        assert!(read(&mut pace, 40, 1));
        assert!(read(&mut pace, 40, 2));
        // Little came meanwhile.
        assert!(!read(&mut pace, 3, 3));
        assert!(!read(&mut pace, 1, 4));
    }

    #[test]
    fn who_is_answered_often_or_says_much_at_once_is_never_kept_waiting() {
        let mut pace = Pace::default();
        assert!((1..50).all(|said| !read(&mut pace, 5, said)));
        assert!((0..50).all(|_| !read(&mut pace, 100, 50)));
        assert!((0..50).all(|_| !pace.read(LARGE_BYTES, 1, 50)));
    }
}
