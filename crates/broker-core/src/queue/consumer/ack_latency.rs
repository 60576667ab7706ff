//! The recent mean time from a delivery to its ack, for one consumer.

use crate::time::{Millis, Timestamp};

/// The length of one period. The mean covers the current period and the one before it.
const PERIOD_MS: u64 = 30_000;

#[derive(Clone, Copy, Debug, Default)]
struct Period {
    acks: u64,
    total_ms: u64,
}

/// The mean latency of the acks in the 30 to 60 seconds up to the latest one. It keeps its value
/// while the consumer is idle.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::queue) struct AckLatency {
    period_start: Timestamp,
    current: Period,
    previous: Period,
}

impl AckLatency {
    /// Records the ack of a delivery that began at `since`.
    #[inline(always)]
    pub(in crate::queue) fn record(&mut self, now: Timestamp, since: Timestamp) {
        // The subtraction wraps if the clock went backwards, which also starts a new period.
        if now.0.wrapping_sub(self.period_start.0) >= PERIOD_MS {
            self.start_period(now);
        }
        let latency_ms = now.0.saturating_sub(since.0);
        self.current.acks = self.current.acks.wrapping_add(1);
        self.current.total_ms = self.current.total_ms.wrapping_add(latency_ms);
    }

    #[cold]
    fn start_period(&mut self, now: Timestamp) {
        let ended = std::mem::take(&mut self.current);
        let elapsed_ms = now.0.wrapping_sub(self.period_start.0);
        (self.previous, self.period_start) = if elapsed_ms < 2 * PERIOD_MS {
            (ended, self.period_start + Millis(PERIOD_MS))
        } else {
            (Period::default(), now)
        };
    }

    /// Returns a time at most 30 seconds before the latest ack, or `None` before the first.
    pub(in crate::queue) fn acked_since(&self) -> Option<Timestamp> {
        (self.current.acks > 0).then_some(self.period_start)
    }

    /// Returns the mean, or `None` before the first ack.
    pub(in crate::queue) fn mean(&self) -> Option<Millis> {
        let acks = self.current.acks + self.previous.acks;
        let total_ms = self.current.total_ms.saturating_add(self.previous.total_ms);
        total_ms.checked_div(acks).map(Millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mean_forgets_acks_that_are_a_minute_older_than_the_latest() {
        let mut latency = AckLatency::default();
        assert_eq!(latency.mean(), None);
        let mut ack = |at: u64, took: u64| {
            latency.record(Timestamp(at), Timestamp(at - took));
            latency.mean().map(|mean| mean.0)
        };
        assert_eq!(ack(1_000_000, 900), Some(900));
        assert_eq!(ack(1_031_000, 100), Some(500));
        assert_eq!(ack(1_061_000, 20), Some(60));
        assert_eq!(ack(2_000_000, 7), Some(7));
        // The clock went backwards.
        assert_eq!(ack(500_000, 3), Some(3));
        ack(545_000, 3);
        assert_eq!(latency.acked_since(), Some(Timestamp(530_000)));
    }
}
