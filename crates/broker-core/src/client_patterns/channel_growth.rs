//! Detects a connection that leaks channels.
//!
//! Only channels without a consumer count, because an application may have any number of consumers
//! and give each its own channel.

use super::ClientPattern;
use crate::time::{Millis, Timestamp};

/// Fewer channels are never a leak.
const CHANNELS_MIN: u64 = 100;
/// This many are a leak however quickly they were opened. It is about half of the default
/// `channel_max`, so that the report comes before the connection fails.
const CHANNELS_MAX: u64 = 1_000;
/// In between, a leak is this many new peaks that are at least [`RISE_INTERVAL`] apart.
const RISES: u32 = 10;
const RISE_INTERVAL: Millis = Millis(60_000);
/// The count starts again after this time without a new peak.
const PLATEAU: Millis = Millis(3_600_000);

/// How the number of one connection's channels has developed.
#[derive(Debug, Default)]
pub struct ChannelGrowth {
    peak: u64,
    rises: u32,
    rose_at: Timestamp,
}

impl ChannelGrowth {
    /// Records that a channel was opened, which makes `channels` without a consumer. Returns the
    /// pattern for each new peak of a leak.
    pub fn on_open(&mut self, now: Timestamp, channels: u64) -> Option<ClientPattern> {
        if channels < CHANNELS_MIN.max(self.peak / 2) {
            *self = Self::default();
            return None;
        }
        if channels <= self.peak {
            return None;
        }
        self.peak = channels;
        let elapsed = now.since(self.rose_at);
        if self.rises == 0 || elapsed > PLATEAU {
            (self.rises, self.rose_at) = (1, now);
        } else if elapsed >= RISE_INTERVAL {
            (self.rises, self.rose_at) = (self.rises + 1, now);
        }
        let is_leak = self.rises >= RISES || channels >= CHANNELS_MAX;
        is_leak.then_some(ClientPattern::ChannelLeak { channels })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens channels `step_ms` apart, which make these counts. Returns the count at the first
    /// report.
    fn detect(counts: impl Iterator<Item = u64>, step_ms: u64) -> Option<u64> {
        let mut growth = ChannelGrowth::default();
        let mut opens = counts.zip(0_u64..);
        opens.find_map(|(channels, step)| {
            let found = growth.on_open(Timestamp(step * step_ms), channels);
            found.map(|_| channels)
        })
    }

    #[test]
    fn a_slow_leak_is_found_by_its_rise_and_a_fast_one_by_its_size() {
        assert_eq!(detect(1..2_000, 30_000), Some(118));
        assert_eq!(detect(1..2_000, 1), Some(1_000));
    }

    #[test]
    fn a_large_pool_is_no_leak() {
        assert_eq!(detect(1..900, 10), None, "filled at the start");
        let steady = (0..5_000).map(|open| 300 + open % 5);
        assert_eq!(detect(steady, 60_000), None, "of a steady size");
        let fluctuating = (0..900).map(|open| if open % 5 == 0 { 20 } else { 100 + open });
        assert_eq!(detect(fluctuating, 60_000), None, "that also shrinks");
        assert_eq!(detect(100..200, 7_200_000), None, "that seldom grows");
    }
}
