//! A torrent: a client that does nothing but publish, very fast, and runs far ahead of its confirms. It is read in
//! portions of a part of its window, so that it never has to stop and hundreds of messages share a read, a sync and the
//! wake-ups of three threads.
//!
//! Whoever stops in the middle of a portion is kept waiting for nothing, which is allowed to happen seldom. Knows
//! counts and times; must not know frames or sockets.

use std::time::Duration;

use tokio::time::Instant;

/// Unconfirmed publishes that a client must have been seen to bear.
const WINDOW_MIN: u64 = 512;
/// One portion gathers while another is stored, and the client has room to spare.
const PORTION_PERCENT: u64 = 40;
const PORTION_PUBLISHES_MAX: u64 = 512;
/// Less than one read takes.
const PORTION_BYTES_MAX: usize = 96 << 10;
/// Who needs longer for a portion does not become a torrent.
const PORTION_TIME_MAX: Duration = Duration::from_millis(5);
/// After so long, what there is of a portion is read: the sender's system may be waiting for that.
pub(crate) const PORTION_WAIT: Duration = Duration::from_millis(2);
/// Less than this part of a portion was not worth the wait.
const TRICKLE_PART: usize = 8;
/// Waits in vain, one after the other, that end a torrent.
const IN_VAIN_MAX: u32 = 4;
/// Torrents of one client end once in so long on average,
const ENDS_EVERY: Duration = Duration::from_millis(250);
/// and so often in a row.
const ENDS_IN_A_ROW: u32 = 4;

/// A read that brought publishes and nothing that is waited for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Poured {
    pub(crate) bytes: usize,
    pub(crate) publishes: u32,
    /// With these, so many wait for a confirm.
    pub(crate) unconfirmed: u64,
    /// Whether the client writes them in small pieces (`read_delay`). Who writes large ones gains nothing.
    pub(crate) is_hasty: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Flow {
    #[default]
    Unknown,
    /// So much has come since then.
    Measured {
        since: Instant,
        bytes: usize,
    },
    Torrent {
        portion_bytes: usize,
        in_vain: u32,
    },
}

/// Whether a client is one.
#[derive(Debug, Default)]
pub(crate) struct Torrent {
    flow: Flow,
    /// The most unconfirmed publishes so far.
    window: u64,
    /// When the ends so far will be made up for.
    forgiven_at: Option<Instant>,
}

impl Torrent {
    /// A read was handled. `goes_on` says whether more has come since.
    pub(crate) fn poured(&mut self, now: Instant, read: Poured, goes_on: impl FnOnce() -> bool) {
        self.window = self.window.max(read.unconfirmed);
        if self.window < WINDOW_MIN || self.is_wary(now) {
            return;
        }
        let wanted = self.portion_of(read);
        self.flow = match self.flow {
            Flow::Torrent {
                portion_bytes,
                in_vain,
            } => {
                let in_vain = match read.bytes {
                    bytes if bytes >= portion_bytes => in_vain,
                    bytes if bytes >= portion_bytes / TRICKLE_PART && goes_on() => 0,
                    _ => in_vain + 1,
                };
                if in_vain >= IN_VAIN_MAX {
                    return self.ebbed(now);
                }
                // Not for every small change: each costs system calls.
                let is_near = portion_bytes.abs_diff(wanted) < portion_bytes / TRICKLE_PART;
                let portion_bytes = if is_near { portion_bytes } else { wanted };
                Flow::Torrent {
                    portion_bytes,
                    in_vain,
                }
            }
            Flow::Measured { since, bytes } if now - since <= PORTION_TIME_MAX => {
                match bytes + read.bytes {
                    bytes if bytes < wanted => Flow::Measured { since, bytes },
                    _ => Flow::Torrent {
                        portion_bytes: wanted,
                        in_vain: 0,
                    },
                }
            }
            _ if read.is_hasty => Flow::Measured {
                since: now,
                bytes: 0,
            },
            _ => Flow::Unknown,
        };
    }

    fn is_wary(&self, now: Instant) -> bool {
        self.forgiven_at
            .is_some_and(|at| at > now + ENDS_EVERY * (ENDS_IN_A_ROW - 1))
    }

    /// Bytes of a portion of such publishes.
    fn portion_of(&self, read: Poured) -> usize {
        let publishes = (self.window * PORTION_PERCENT / 100).min(PORTION_PUBLISHES_MAX) as usize;
        (publishes * read.bytes / read.publishes.max(1) as usize).min(PORTION_BYTES_MAX)
    }

    /// The client has stopped, or waits for something, or is held.
    pub(crate) fn ebbed(&mut self, now: Instant) {
        if let Flow::Torrent { .. } = std::mem::take(&mut self.flow) {
            self.forgiven_at = Some(self.forgiven_at.map_or(now, |at| at.max(now)) + ENDS_EVERY);
        }
    }

    /// How much the next read waits for.
    pub(crate) fn portion_bytes(&self) -> Option<usize> {
        match self.flow {
            Flow::Torrent { portion_bytes, .. } => Some(portion_bytes),
            Flow::Unknown | Flow::Measured { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Publishes 100 bytes at a time, so far apart.
    struct Client {
        torrent: Torrent,
        now: Instant,
        apart: Duration,
        window: u64,
    }

    impl Client {
        fn new(apart_us: u64, window: u64) -> Self {
            Self {
                torrent: Torrent::default(),
                now: Instant::now(),
                apart: Duration::from_micros(apart_us),
                window,
            }
        }

        /// A thousand publishes; answers whether the last ones were kept waiting.
        fn pour(&mut self, goes_on: bool) -> bool {
            let (mut left, mut waited) = (1_000, false);
            while left > 0 {
                let wanted = self
                    .torrent
                    .portion_bytes()
                    .map_or(1, |bytes| bytes as u32 / 100);
                let publishes = wanted.min(left);
                (left, waited) = (left - publishes, publishes < wanted);
                self.now += self.apart * publishes;
                let read = Poured {
                    bytes: 100 * publishes as usize,
                    publishes,
                    unconfirmed: self.window,
                    is_hasty: true,
                };
                self.torrent.poured(self.now, read, || goes_on);
            }
            waited
        }
    }

    #[test]
    fn only_who_is_fast_and_far_ahead_is_read_in_parts_of_its_window() {
        for (apart_us, window, portion_bytes) in
            [(5, 900, Some(36_000)), (5, 100, None), (20, 900, None)]
        {
            let mut client = Client::new(apart_us, window);
            for _ in 0..100 {
                client.pour(true);
                assert_eq!(client.torrent.portion_bytes(), portion_bytes);
            }
        }
    }

    #[test]
    fn who_waits_for_all_its_confirms_again_and_again_is_seldom_kept_waiting() {
        let mut client = Client::new(5, 1_000);
        let waits = (0..1_000).filter(|_| client.pour(false)).count();
        assert!((1..100).contains(&waits), "{waits}");
    }
}
