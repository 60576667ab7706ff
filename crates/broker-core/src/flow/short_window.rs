//! Keeps bulk publishers from filling the links and the journal while a quiet publisher waits behind them.
//!
//! All queues of a node share those, in the order of arrival. A message therefore waits for the bytes that
//! others have in flight, wherever the bottleneck is. The *short window* of a log bounds that delay by a few
//! milliseconds. Like TCP Vegas, it compares each drain time with the shortest one, so a distant leader or a slow
//! disk still gets enough work. Smaller batches cost throughput, so it applies only beside a quiet publisher.

use std::time::Duration;

/// The short window holds what is stored in twice the log's shortest drain time, plus this.
const DELAY_TARGET: Duration = Duration::from_micros(750);
/// The most bytes of one read from a publisher that keeps within the short windows.
///
/// The shortest drain time includes the work for one such turn, and the last turn exceeds the window. So
/// a quiet publisher waits for about three turns, however short the delay target is.
pub const SHORT_TURN_BYTES: u64 = 64 << 10;
/// The window's size while the shortest drain time is measured. It admits one turn at a time.
pub(super) const PROBE_BYTES: u64 = SHORT_TURN_BYTES / 2;
/// Afterwards it never has less, because on a busy node most of the delay is not that of its own bytes.
const BYTES_MIN: u64 = 96 << 10;
/// A sample counts as at most this multiple of its bytes, because a very short time is inexact.
const GROWTH_FACTOR: f64 = 4.0;
/// The shortest drain time is measured anew after this long, because the leader may have moved.
const BASE_TIME_LIFETIME: Duration = Duration::from_secs(10);
/// The window keeps the size for that measurement for this long. The first samples
/// still compete with the deliveries of the backlog before them.
const PROBE_TIME: Duration = Duration::from_millis(50);
/// A publisher is a bulk publisher from this many bytes in a period on, and otherwise quiet.
const BULK_BYTES_PER_PERIOD: u64 = 400 << 10;
/// A quiet publisher counts for this many periods.
const QUIET_PERIODS: u64 = 10;

#[derive(Debug)]
pub(super) struct ShortWindow {
    pub(super) bytes: u64,
    /// The shortest drain time, and when its measurement began.
    base_time: Option<(Duration, Duration)>,
    /// Whether every sample since that measurement has enlarged the window.
    is_opening: bool,
    /// Whether the window applied at the last tick.
    has_applied: bool,
}

impl Default for ShortWindow {
    fn default() -> Self {
        Self {
            bytes: PROBE_BYTES,
            base_time: None,
            is_opening: true,
            has_applied: false,
        }
    }
}

impl ShortWindow {
    /// Adapts the window to a backlog of `bytes` that has drained in `time`.
    pub(super) fn on_sample(&mut self, bytes: u64, time: Duration, now: Duration) {
        let Some((base, since)) = &mut self.base_time else {
            // This backlog may be from before the window, so the next one is timed at the smallest size.
            self.base_time = Some((time, now));
            return;
        };
        *base = time.min(*base);
        if now < *since + PROBE_TIME {
            return;
        }
        let factor = (2 * *base + DELAY_TARGET).div_duration_f64(time);
        let fitting = (bytes as f64 * factor.min(GROWTH_FACTOR)) as u64;
        // Smoothing would double the round trips in which a distant leader gets too little.
        self.is_opening &= fitting > self.bytes;
        let bytes = if self.is_opening {
            fitting
        } else {
            self.bytes.midpoint(fitting)
        };
        self.bytes = bytes.max(BYTES_MIN);
    }

    /// Begins anew if the shortest drain time is out of date, or is that of a backlog without this bound.
    pub(super) fn tick(&mut self, now: Duration, applies: bool) {
        let is_old = |(_, since)| now >= since + BASE_TIME_LIFETIME;
        if !self.has_applied || self.base_time.is_some_and(is_old) {
            *self = Self::default();
        }
        self.has_applied = applies;
    }
}

/// What a connection publishes in each period, which is the time between two ticks of the windows.
#[derive(Debug, Default)]
pub struct PublishVolume {
    period: u64,
    bytes: u64,
    was_bulk: bool,
}

impl PublishVolume {
    /// Counts published bytes. If they are the first of a period and the publisher has been quiet, returns
    /// the period in which the short windows may end.
    ///
    /// A publisher is judged by its previous period, so a new one does not count as quiet yet.
    #[inline]
    pub fn add(&mut self, bytes: u64, period: u64) -> Option<u64> {
        if period == self.period {
            self.bytes += bytes;
            return None;
        }
        let is_quiet = (1..BULK_BYTES_PER_PERIOD).contains(&self.bytes);
        *self = Self {
            period,
            bytes,
            was_bulk: self.bytes >= BULK_BYTES_PER_PERIOD,
        };
        is_quiet.then_some(period + QUIET_PERIODS)
    }

    /// Returns whether the connection must keep within the short windows while those apply.
    pub fn is_bulk(&self) -> bool {
        self.was_bulk || self.bytes >= BULK_BYTES_PER_PERIOD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_doubles_in_each_round_trip_until_writes_queue() {
        let (mut window, time) = (ShortWindow::default(), Duration::from_millis(60));
        for round in 0..=6 {
            window.on_sample(window.bytes, time, round * time);
        }
        assert!(window.bytes >= PROBE_BYTES << 6, "{window:?}");
        window.on_sample(window.bytes, 3 * time, 9 * time);
        let before = window.bytes;
        window.on_sample(before, time, 10 * time);
        assert!((before + 1..2 * before).contains(&window.bytes));
    }

    #[test]
    fn one_slow_sample_does_not_become_the_shortest_drain_time() {
        let (mut window, mut now) = (ShortWindow::default(), Duration::ZERO);
        let mut sample = |bytes, time_ms| {
            let time = Duration::from_millis(time_ms);
            now += time;
            window.on_sample(bytes, time, now);
            window.bytes
        };
        for time_ms in [60, 20, 2, 20] {
            assert_eq!(sample(SHORT_TURN_BYTES, time_ms), PROBE_BYTES);
        }
        assert_eq!(sample(4 * BYTES_MIN, 20), BYTES_MIN, "it has queued");
        assert!(sample(BYTES_MIN, 2) > BYTES_MIN);
    }

    #[test]
    fn only_a_publisher_that_stays_below_the_bulk_volume_is_quiet() {
        let mut volume = PublishVolume::default();
        assert_eq!(volume.add(1_000, 5), None, "it is new");
        assert_eq!(volume.add(1_000, 40), Some(40 + QUIET_PERIODS));
        assert!(!volume.is_bulk());
        assert_eq!(volume.add(BULK_BYTES_PER_PERIOD, 40), None);
        assert_eq!(volume.add(1_000, 41), None);
        assert!(volume.is_bulk());
        assert!(volume.add(1_000, 42).is_some() && !volume.is_bulk());
    }
}
