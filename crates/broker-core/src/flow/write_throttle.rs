//! Slows publishers gradually while the flush of the journal is behind.
//!
//! At its cap the journal takes nothing, not even a vote or an ack. So the rate of all publishers together
//! falls exponentially in the second half of the journal's headroom, and settles where the flush keeps
//! up. Each connection pauses for its own bytes, so a light publisher hardly notices. Linux throttles the
//! writers of dirty pages in this way.

use std::time::Duration;

/// The bytes per second at which the throttle begins.
const RATE_MAX: f64 = (1_u64 << 30) as f64;
/// How often the rate is halved, down to 256 KiB per second.
const HALVINGS: f64 = 12.0;
/// The part of the headroom that is left where the throttle begins, and where it is tightest. The latter
/// is reserved for other records.
const BEGINS_AT: f64 = 0.5;
const RESERVE: f64 = 0.125;

/// Returns the bytes per second for all publishers together, or `None` for no limit.
pub fn throttled_rate(left_bytes: u64, headroom_bytes: u64) -> Option<f64> {
    let left = left_bytes as f64 / headroom_bytes as f64;
    let progress = (BEGINS_AT - left) / (BEGINS_AT - RESERVE);
    (progress > 0.0).then(|| RATE_MAX / (HALVINGS * progress.min(1.0)).exp2())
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
