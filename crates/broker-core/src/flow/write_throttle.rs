//! Slows publishers gradually while the flush of the journal is behind.
//!
//! At its cap the journal takes nothing, not even a vote or an ack. So the rate of all publishers together
//! falls exponentially in the second half of the journal's headroom, and settles where the flush keeps
//! up. Each connection that writes gets an equal share and pauses for its own bytes, so a light publisher
//! hardly notices. Linux throttles the writers of dirty pages in this way.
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
    /// The second in which [`WriterCount`] last counted the connection.
    counted_in: Option<u64>,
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

/// Counts the connections that have written or paused in this second or the previous one.
///
/// Those that do not pause count too. Hundreds of clients that each wait for a reply would otherwise all
/// get the whole rate.
#[derive(Debug, Default)]
pub struct WriterCount {
    second: u64,
    current: u32,
    previous: u32,
}

impl WriterCount {
    /// Counts the connection with this debt, and returns its share of the rate.
    pub fn share(&mut self, rate: f64, debt: &mut WriteDebt, now: Duration) -> f64 {
        let second = now.as_secs().max(self.second);
        if second > self.second {
            let ended = std::mem::take(&mut self.current);
            self.previous = if second == self.second + 1 { ended } else { 0 };
            self.second = second;
        }
        if debt.counted_in.replace(second) != Some(second) {
            self.current += 1;
        }
        rate / f64::from(self.current.max(self.previous))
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
    fn clients_that_wait_for_each_reply_share_the_rate() {
        const RATE: f64 = 60_000.0;
        const REQUEST_BYTES: u64 = 600;
        let (round_trip, end) = (Duration::from_millis(300), Duration::from_secs(100));
        let mut writers = WriterCount::default();
        let mut clients = Vec::from_iter((0..200).map(|_| (WriteDebt::default(), Duration::ZERO)));
        let mut written = 0;
        for now in (0..end.as_millis() as u64 / 10).map(|step| Duration::from_millis(10 * step)) {
            for (debt, replied_at) in clients.iter_mut().filter(|(_, at)| *at <= now) {
                let share = writers.share(RATE, debt, now);
                if debt.pause(Some(share), now).is_zero() {
                    debt.add(REQUEST_BYTES, now);
                    (written, *replied_at) = (written + REQUEST_BYTES, now + round_trip);
                }
            }
        }
        let ratio = written as f64 / end.as_secs_f64() / RATE;
        assert!((0.9..1.1).contains(&ratio), "{ratio}");
    }

    #[test]
    fn a_connection_that_has_stopped_writing_gives_up_its_share() {
        let (mut writers, seconds) = (WriterCount::default(), Duration::from_secs);
        let [mut busy, mut stopped] = [(); 2].map(|()| WriteDebt::default());
        writers.share(10.0, &mut stopped, seconds(5));
        let shares = [5, 5, 6, 7].map(|now| writers.share(10.0, &mut busy, seconds(now)));
        assert_eq!(shares.map(|share| share as u32), [5, 5, 5, 10]);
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
