//! Decides when to delay the next read so that it returns more data.
//!
//! Each read costs two system calls and a turn, however little it returns. A client that *streams*,
//! which means that it publishes small messages one by one without waiting for any of them, is
//! therefore cheaper to read in larger pieces.
//!
//! The delay lasts until the broker next appends to the client's outbox, either confirms for
//! messages stored in the meantime or deliveries, and at most [`READ_DELAY_MAX`]. [`ReadDelay`]
//! only decides, from counts. `connection` does the waiting.

use std::time::Duration;

/// A client is streaming if it sends this many publishes between two appends to its outbox. Fewer
/// are read as they arrive, so that none of them misses the next journal write.
const STREAMING_PUBLISHES_MIN: u32 = 16;
/// This many small reads between two appends show that the client really uses small writes.
const STREAMING_SMALL_READS_MIN: u32 = 3;
/// A read of this size is already cheap per byte, and more data is likely to be waiting.
const LARGE_READ_BYTES: usize = 16 << 10;
/// The longest delay. It is needed because the broker may have nothing to send.
pub(crate) const READ_DELAY_MAX: Duration = Duration::from_millis(1);

/// Tracks whether a client is streaming.
#[derive(Debug, Default)]
pub(crate) struct ReadDelay {
    /// The outbox's append count after the last turn.
    append_count: u64,
    /// The publishes since the outbox was last appended to.
    publishes: u32,
    /// The reads with few publishes since the outbox was last appended to.
    small_reads: u32,
    is_delaying: bool,
}

impl ReadDelay {
    /// Records a read of `bytes` bytes that contained `publishes` publishes. `append_count` is the outbox's
    /// append count before the turn. Returns whether delaying the next read would pay off.
    pub(crate) fn record_read(&mut self, bytes: usize, publishes: u32, append_count: u64) -> bool {
        if append_count != self.append_count {
            (self.publishes, self.small_reads) = (0, 0);
        }
        self.publishes = self.publishes.saturating_add(publishes);
        self.small_reads = self
            .small_reads
            .saturating_add((publishes < STREAMING_PUBLISHES_MIN).into());
        // After a delay, a read is large only because of the delay, so it counts as small writes.
        let has_small_reads = self.is_delaying || self.small_reads >= STREAMING_SMALL_READS_MIN;
        self.publishes >= STREAMING_PUBLISHES_MIN && has_small_reads && bytes < LARGE_READ_BYTES
    }

    /// Records whether to delay the next read, and the outbox's append count at the end of the
    /// turn.
    pub(crate) fn end_turn(&mut self, is_delaying: bool, append_count: u64) {
        self.is_delaying = is_delaying;
        self.append_count = append_count;
    }

    /// If the next read is to be delayed, returns the append count that the outbox must exceed to
    /// end the delay.
    pub(crate) fn delay_until(&self) -> Option<u64> {
        self.is_delaying.then_some(self.append_count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a read of 100-byte publishes. Returns whether the next read is delayed.
    fn read(read_delay: &mut ReadDelay, publishes: u32, append_count: u64) -> bool {
        let is_delaying = read_delay.record_read(publishes as usize * 100, publishes, append_count);
        read_delay.end_turn(is_delaying, append_count);
        is_delaying
    }

    #[test]
    fn many_small_reads_without_a_reply_start_the_read_delay_and_batches_keep_it() {
        let mut read_delay = ReadDelay::default();
        assert!((0..15).all(|_| !read(&mut read_delay, 1, 0)));
        assert!(read(&mut read_delay, 1, 0));
        // The read was delayed until the broker sent something, and many publishes had accumulated.
        assert!(read(&mut read_delay, 40, 1));
        assert!(read(&mut read_delay, 40, 2));
        // Few publishes arrived during the delay.
        assert!(!read(&mut read_delay, 3, 3));
        assert!(!read(&mut read_delay, 1, 4));
    }

    #[test]
    fn frequent_replies_or_large_reads_cause_no_read_delay() {
        let mut read_delay = ReadDelay::default();
        assert!((1..50).all(|append_count| !read(&mut read_delay, 5, append_count)));
        assert!((0..50).all(|_| !read(&mut read_delay, 100, 50)));
        assert!((0..50).all(|_| !read_delay.record_read(LARGE_READ_BYTES, 1, 50)));
    }
}
