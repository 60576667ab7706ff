//! Slows publishers gradually while the flush of the journal is behind.
//!
//! At its cap the journal takes nothing, not even a vote or an ack. So the rate of all publishers together
//! falls exponentially in the second half of the journal's headroom, and settles where the flush keeps
//! up. Each connection pauses for its own bytes, so a light publisher hardly notices. Linux throttles the
//! writers of dirty pages in this way.
//!
//! A flush that writes a file for each of very many queues can be slower than the lowest of those rates.
//! So half of the space that is left is also spread over the time that a flush takes.

use std::time::Duration;

/// The bytes per second at which the throttle begins.
const RATE_MAX: f64 = (1_u64 << 30) as f64;
/// How often the rate is halved, down to 256 KiB per second.
const HALVINGS: f64 = 12.0;
/// The part of the headroom that is left where the throttle begins, and where it is tightest. The latter
/// is reserved for other records.
const BEGINS_AT: f64 = 0.5;
const RESERVE: f64 = 0.125;
/// The reserve lasts for a flush of this length.
const LONG_FLUSH: Duration = Duration::from_secs(10);
/// The nodes whose clients usually fill one journal. With more, the rate falls sooner.
const WRITING_NODES: f64 = 3.0;
/// The bytes per second that remain during the longest flush.
const RATE_MIN: f64 = 4_096.0;

/// Returns the bytes per second for all publishers together, or `None` for no limit.
pub fn throttled_rate(left_bytes: u64, headroom_bytes: u64) -> Option<f64> {
    let left = left_bytes as f64 / headroom_bytes as f64;
    let progress = (BEGINS_AT - left) / (BEGINS_AT - RESERVE);
    (progress > 0.0).then(|| RATE_MAX / (HALVINGS * progress.min(1.0)).exp2())
}

/// Like [`throttled_rate`], for a journal whose running flush is expected to take `flush_time`.
pub fn journal_rate(
    left_bytes: u64,
    headroom_bytes: u64,
    flush_time: impl FnOnce() -> Duration,
) -> Option<f64> {
    let rate = throttled_rate(left_bytes, headroom_bytes)?;
    let excess = flush_time().saturating_sub(LONG_FLUSH);
    if excess.is_zero() {
        return Some(rate);
    }
    let lasting = left_bytes as f64 / 2.0 / (WRITING_NODES * excess.as_secs_f64());
    Some(lasting.clamp(RATE_MIN, rate))
}

/// The bytes that one connection has published beyond its rate.
#[derive(Debug, Default)]
pub struct WriteDebt {
    bytes: f64,
    updated_at: Duration,
}

impl WriteDebt {
    /// Adds published bytes.
    pub fn add(&mut self, bytes: u64, now: Duration) {
        if self.bytes == 0.0 {
            self.updated_at = now;
        }
        self.bytes += bytes as f64;
    }

    /// Returns how long the connection must pause at its current rate.
    pub fn pause(&mut self, rate: Option<f64>, now: Duration) -> Duration {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.updated_at, now));
        self.bytes = rate.map_or(0.0, |rate| {
            (self.bytes - rate * elapsed.as_secs_f64()).max(0.0)
        });
        rate.map_or(Duration::ZERO, |rate| {
            Duration::from_secs_f64(self.bytes / rate)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_falls_in_the_second_half_and_is_lowest_at_the_reserve() {
        let kib = |left| throttled_rate(left, 64).map(|rate| (rate / 1024.0).round());
        assert_eq!(
            [32, 20, 8, 0].map(kib),
            [None, Some(16_384.0), Some(256.0), Some(256.0)]
        );
    }

    /// Returns the bytes that are left after a flush, if the clients of three nodes write all they may.
    fn left_after_flush(seconds: u64, rate: impl Fn(u64, Duration) -> Option<f64>) -> u64 {
        (0..seconds * 100).fold(95 << 20, |left_bytes: u64, step| {
            let rate = rate(left_bytes, Duration::from_millis(10 * step)).unwrap();
            left_bytes.saturating_sub((3.0 * rate / 100.0) as u64)
        })
    }

    #[test]
    fn the_journal_does_not_fill_during_a_flush_of_minutes() {
        const HEADROOM: u64 = 192 << 20;
        let by_space = |left, _| throttled_rate(left, HEADROOM);
        let by_time = |left, time| journal_rate(left, HEADROOM, || time);
        assert_eq!(left_after_flush(120, by_space), 0);
        assert!(left_after_flush(300, by_time) > 1 << 20);
        assert_eq!(
            left_after_flush(10, by_time),
            left_after_flush(10, by_space)
        );
    }

    #[test]
    fn a_pause_follows_the_current_rate_and_ends_with_the_throttle() {
        let (mut debt, seconds) = (WriteDebt::default(), Duration::from_secs);
        debt.add(1_000, seconds(50));
        assert_eq!(debt.pause(Some(100.0), seconds(52)), seconds(8));
        assert_eq!(debt.pause(Some(400.0), seconds(52)), seconds(2));
        assert_eq!(debt.pause(None, seconds(52)), Duration::ZERO);
        assert_eq!(debt.pause(Some(1.0), seconds(52)), Duration::ZERO);
    }
}
