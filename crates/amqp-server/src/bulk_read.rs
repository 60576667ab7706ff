//! Bulk reads: reads very fast publishers in large batches instead of as their bytes arrive.
//!
//! This applies to a client that only publishes, does so in small writes, and runs far ahead of its
//! confirms. Its *window* is the highest number of unconfirmed publishes seen so far. A *read
//! batch* is a fraction of the window, so the client never has to stop and wait, while hundreds of
//! messages share one read, one sync and the wake-ups of three threads.
//!
//! [`BulkReader`] only decides, from counts and times, whether a connection is in *bulk mode* and
//! how large a batch is. `connection` applies the result as the socket's low-water mark. A client
//! enters bulk mode when it sends a batch within [`BATCH_TIME_MAX`].
//!
//! If a client stops in the middle of a batch, its last publishes are delayed by up to
//! [`BATCH_TIMEOUT`] for no gain. To keep that rare, bulk mode ends after a few wasted waits, and a
//! client that leaves it often is kept out of it for a while.

use std::time::Duration;

use tokio::time::Instant;

/// The smallest window, in unconfirmed publishes, that qualifies for bulk mode.
const WINDOW_MIN: u64 = 512;
/// The size of a batch as a percentage of the window. One batch can accumulate while another is
/// being stored, and the window is still not exhausted.
const BATCH_WINDOW_PERCENT: u64 = 40;
const BATCH_PUBLISHES_MAX: u64 = 512;
/// The size limit of a batch. It is below the limit of one read.
const BATCH_BYTES_MAX: usize = 96 << 10;
/// Clients that take longer than this to fill a batch are read normally.
const BATCH_TIME_MAX: Duration = Duration::from_millis(5);
/// After this time an incomplete batch is read anyway, because the sender's TCP stack may be
/// waiting for a read.
pub(crate) const BATCH_TIMEOUT: Duration = Duration::from_millis(2);
/// A read of less than a batch divided by this was not worth waiting for.
const SMALL_READ_DIVISOR: usize = 8;
/// Bulk mode ends after this many wasted waits.
const WASTED_WAITS_MAX: u32 = 4;
/// On average, a client may leave bulk mode at most once per this interval.
const EXIT_INTERVAL: Duration = Duration::from_millis(250);
/// How many exits from bulk mode may exceed that average rate in a burst.
const EXIT_BURST: u32 = 4;

/// Describes a read that contained publishes and nothing that the client is waiting on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PublishRead {
    pub(crate) bytes: usize,
    pub(crate) publishes: u32,
    /// The number of unconfirmed publishes, including those of this read.
    pub(crate) unconfirmed: u64,
    /// Whether the client sends its publishes in small writes, as detected by `read_delay`. A
    /// client that uses large writes gains nothing from bulk mode.
    pub(crate) is_streaming: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum ReadMode {
    #[default]
    Normal,
    /// The client's rate is being measured: `bytes` have arrived since `since`.
    Measuring { since: Instant, bytes: usize },
    Bulk {
        batch_bytes: usize,
        wasted_waits: u32,
    },
}

/// Decides whether one connection is read in batches.
#[derive(Debug, Default)]
pub(crate) struct BulkReader {
    mode: ReadMode,
    /// The highest number of unconfirmed publishes seen so far.
    window: u64,
    /// When past exits from bulk mode stop counting. Each exit adds [`EXIT_INTERVAL`].
    exits_expire_at: Option<Instant>,
}

impl BulkReader {
    /// Updates the state after a read was handled. `has_more_input` returns whether more bytes have
    /// arrived since that read.
    pub(crate) fn record_read(
        &mut self,
        now: Instant,
        read: PublishRead,
        has_more_input: impl FnOnce() -> bool,
    ) {
        self.window = self.window.max(read.unconfirmed);
        if self.window < WINDOW_MIN || self.is_backing_off(now) {
            return;
        }
        let wanted = self.batch_bytes_for(read);
        self.mode = match self.mode {
            ReadMode::Bulk {
                batch_bytes,
                wasted_waits,
            } => {
                let wasted_waits = match read.bytes {
                    bytes if bytes >= batch_bytes => wasted_waits,
                    bytes if bytes >= batch_bytes / SMALL_READ_DIVISOR && has_more_input() => 0,
                    _ => wasted_waits + 1,
                };
                if wasted_waits >= WASTED_WAITS_MAX {
                    return self.leave_bulk_mode(now);
                }
                // Ignore small changes of the batch size, because each change costs system calls.
                let is_near = batch_bytes.abs_diff(wanted) < batch_bytes / SMALL_READ_DIVISOR;
                let batch_bytes = if is_near { batch_bytes } else { wanted };
                ReadMode::Bulk {
                    batch_bytes,
                    wasted_waits,
                }
            }
            ReadMode::Measuring { since, bytes } if now - since <= BATCH_TIME_MAX => {
                match bytes + read.bytes {
                    bytes if bytes < wanted => ReadMode::Measuring { since, bytes },
                    _ => ReadMode::Bulk {
                        batch_bytes: wanted,
                        wasted_waits: 0,
                    },
                }
            }
            _ if read.is_streaming => ReadMode::Measuring {
                since: now,
                bytes: 0,
            },
            _ => ReadMode::Normal,
        };
    }

    fn is_backing_off(&self, now: Instant) -> bool {
        self.exits_expire_at
            .is_some_and(|at| at > now + EXIT_INTERVAL * (EXIT_BURST - 1))
    }

    /// Returns the batch size in bytes for publishes of the average size in this read.
    fn batch_bytes_for(&self, read: PublishRead) -> usize {
        let publishes =
            (self.window * BATCH_WINDOW_PERCENT / 100).min(BATCH_PUBLISHES_MAX) as usize;
        (publishes * read.bytes / read.publishes.max(1) as usize).min(BATCH_BYTES_MAX)
    }

    /// Leaves bulk mode because the client has stopped, is waiting for something, or is not being
    /// read.
    pub(crate) fn leave_bulk_mode(&mut self, now: Instant) {
        if let ReadMode::Bulk { .. } = std::mem::take(&mut self.mode) {
            self.exits_expire_at =
                Some(self.exits_expire_at.map_or(now, |at| at.max(now)) + EXIT_INTERVAL);
        }
    }

    /// Returns how many bytes the next read should wait for, or `None` outside bulk mode.
    pub(crate) fn batch_bytes(&self) -> Option<usize> {
        match self.mode {
            ReadMode::Bulk { batch_bytes, .. } => Some(batch_bytes),
            ReadMode::Normal | ReadMode::Measuring { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a client that sends 100-byte publishes at a fixed interval.
    struct Client {
        bulk_reader: BulkReader,
        now: Instant,
        interval: Duration,
        window: u64,
    }

    impl Client {
        fn new(interval_us: u64, window: u64) -> Self {
            Self {
                bulk_reader: BulkReader::default(),
                now: Instant::now(),
                interval: Duration::from_micros(interval_us),
                window,
            }
        }

        /// Sends a thousand publishes. Returns whether the last ones waited in an incomplete batch.
        fn publish_burst(&mut self, has_more_input: bool) -> bool {
            let (mut left, mut waited) = (1_000, false);
            while left > 0 {
                let wanted = self
                    .bulk_reader
                    .batch_bytes()
                    .map_or(1, |bytes| bytes as u32 / 100);
                let publishes = wanted.min(left);
                (left, waited) = (left - publishes, publishes < wanted);
                self.now += self.interval * publishes;
                let read = PublishRead {
                    bytes: 100 * publishes as usize,
                    publishes,
                    unconfirmed: self.window,
                    is_streaming: true,
                };
                self.bulk_reader
                    .record_read(self.now, read, || has_more_input);
            }
            waited
        }
    }

    #[test]
    fn only_fast_publishers_with_a_large_confirm_window_are_read_in_bulk() {
        for (interval_us, window, batch_bytes) in
            [(5, 900, Some(36_000)), (5, 100, None), (20, 900, None)]
        {
            let mut client = Client::new(interval_us, window);
            for _ in 0..100 {
                client.publish_burst(true);
                assert_eq!(client.bulk_reader.batch_bytes(), batch_bytes);
            }
        }
    }

    #[test]
    fn publisher_that_waits_for_all_confirms_is_seldom_delayed() {
        let mut client = Client::new(5, 1_000);
        let waits = (0..1_000).filter(|_| client.publish_burst(false)).count();
        assert!((1..100).contains(&waits), "{waits}");
    }
}
