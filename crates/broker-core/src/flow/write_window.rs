//! Bounds the publishes that are on their way to one log by the time that they need to be stored.
//!
//! This is a delay-based congestion window, as in FAST TCP. The time from staging to the outcome
//! includes the links and the disks of a majority, so nodes need not exchange measurements.
//!
//! Bytes have *positions*, in the order of staging. A publisher may continue once its last byte is
//! within the window, so waiting publishers continue in the order in which they were stopped.

use std::time::Duration;

use super::short_window::{self, ShortWindow};

/// The window holds what is stored in this time.
const DRAIN_TIME_TARGET: Duration = Duration::from_millis(500);
/// Added to every measured window, so that windows that share a disk converge to equal sizes.
const SHARE_BYTES: u64 = 64 << 10;
const INITIAL_BYTES: u64 = 256 << 10;
/// The window grows to at most this multiple of the bytes that were timed.
const GROWTH_FACTOR: u64 = 4;
/// A log is stalled, or its window out of date, after this long without a sign of the opposite.
const STALE_TIME: Duration = Duration::from_secs(2);

/// What all windows of a node have in common at a tick.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeLoad {
    /// Whether the node's own disk explains a stall.
    pub is_disk_saturated: bool,
    /// Whether the short windows apply.
    pub has_quiet_publisher: bool,
}

/// The window of one log on one node. Times are those of a monotonic clock, which is read only
/// while a backlog is timed.
#[derive(Debug)]
pub struct WriteWindow {
    staged: u64,
    drained: u64,
    window_bytes: u64,
    short: ShortWindow,
    /// The backlog that is being timed.
    sample: Option<Sample>,
    measured_at: Duration,
    last_drain_time: Duration,
    /// The value of `drained` at the last tick that found progress or no backlog, and its time.
    progress: (u64, Duration),
    is_suspended: bool,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    from: u64,
    to: u64,
    began: Duration,
}

impl Default for WriteWindow {
    fn default() -> Self {
        Self {
            staged: 0,
            drained: 0,
            window_bytes: INITIAL_BYTES,
            short: ShortWindow::default(),
            sample: None,
            measured_at: Duration::ZERO,
            last_drain_time: Duration::ZERO,
            progress: (0, Duration::ZERO),
            is_suspended: false,
        }
    }
}

impl WriteWindow {
    /// Adds staged bytes, and returns the position of their end.
    #[inline]
    pub fn stage(&mut self, bytes: u64, now: impl FnOnce() -> Duration) -> u64 {
        self.staged += bytes;
        // A sample grows until it begins to drain. Outcomes often arrive together, and the publishers then
        // refill the whole window at once. Timing only the first of those bytes would shrink it to their size.
        let timed_to = match self.sample {
            Some(sample) if sample.from < self.drained => return self.staged,
            Some(sample) => sample.to,
            None => self.drained,
        };
        // A sample ends with bytes that are staged now, or it would miss a part of their wait.
        if self.staged >= timed_to + short_window::PROBE_BYTES {
            let (from, to, began) = (self.drained, self.staged, now());
            self.sample = Some(Sample { from, to, began });
        }
        self.staged
    }

    /// Removes bytes that have an outcome.
    #[inline]
    pub fn drain(&mut self, bytes: u64, now: impl FnOnce() -> Duration) {
        self.drained += bytes;
        self.is_suspended = false;
        debug_assert!(self.drained <= self.staged, "more drained than staged");
        let Some(sample) = self.sample.take_if(|sample| sample.to <= self.drained) else {
            return;
        };
        let now = now();
        let (bytes, time) = (self.drained - sample.from, now - sample.began);
        self.short.on_sample(bytes, time, now);
        // So few bytes say nothing about what drains in the longer time.
        if bytes < SHARE_BYTES {
            return;
        }
        let fitting = (bytes as f64 * DRAIN_TIME_TARGET.div_duration_f64(time)) as u64;
        let measured = SHARE_BYTES + fitting.min(GROWTH_FACTOR * bytes);
        // A small backlog that drains in time does not show that a larger one would not.
        if time > DRAIN_TIME_TARGET || measured > self.window_bytes {
            self.window_bytes = measured;
        }
        (self.measured_at, self.last_drain_time) = (now, time);
    }

    /// Returns the bytes up to this position that have no outcome yet.
    #[inline]
    pub fn bytes_before(&self, position: u64) -> u64 {
        // The position may have been passed.
        position.saturating_sub(self.drained)
    }

    /// Returns whether the publisher of the bytes up to this position may continue.
    ///
    /// `free_bytes` is the memory that all logs have left. A log may hold twice that, so that any
    /// number of stalled logs leave some to the others.
    #[inline]
    pub fn admits(&self, position: u64, free_bytes: u64) -> bool {
        let bytes = self.bytes_before(position);
        bytes <= 2 * free_bytes && (bytes <= self.window_bytes || self.is_suspended)
    }

    /// Returns whether the bytes up to this position are also within the short window (`short_window`).
    #[inline]
    pub fn admits_beside_quiet(&self, position: u64) -> bool {
        self.bytes_before(position) <= self.short.bytes || self.is_suspended
    }

    /// Returns whether publishers are so many that their single turns far exceed the window.
    pub fn is_crowded(&self) -> bool {
        self.last_drain_time > 2 * DRAIN_TIME_TARGET
    }

    /// Call periodically. Returns the backlog if the log is stalled, and otherwise 0.
    ///
    /// Unless the disk explains a stall, the log probably lacks a leader. Its window is then
    /// suspended, because a connection that is not read cannot use other queues either.
    pub fn tick(&mut self, now: Duration, node: NodeLoad) -> u64 {
        self.short.tick(now, node.has_quiet_publisher);
        let backlog = self.bytes_before(self.staged);
        if backlog == 0 || self.drained != self.progress.0 {
            self.progress = (self.drained, now);
        }
        if self.sample.is_none() && now >= self.measured_at + STALE_TIME {
            (self.window_bytes, self.last_drain_time) = (INITIAL_BYTES, Duration::ZERO);
        }
        self.is_suspended = !node.is_disk_saturated && now >= self.progress.1 + STALE_TIME;
        if self.is_suspended { backlog } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const TURN: u64 = 128_000;
    const FREE: u64 = 64 << 20;

    /// Floods one disk for a minute. Publisher `n` uses the window `logs[n]`, and starts after `n`
    /// seconds. Returns the turns of each and the longest delay in ms, both of the second half.
    fn flood(logs: &[usize], turn_ms: u64, latency_ms: u64) -> (Vec<u64>, u64) {
        let mut windows = Vec::from_iter(logs.iter().map(|_| WriteWindow::default()));
        let (mut positions, mut turns) = (vec![0; logs.len()], vec![0; logs.len()]);
        let (mut disk, mut busy_until, mut longest) = (VecDeque::new(), 0, 0);
        for ms in 0..60_000 {
            let now = || Duration::from_millis(ms);
            for (publisher, &log) in logs.iter().enumerate().take(1 + ms as usize / 1_000) {
                while windows[log].admits(positions[publisher], FREE) {
                    positions[publisher] = windows[log].stage(TURN, now);
                    busy_until = ms.max(busy_until) + turn_ms;
                    disk.push_back((busy_until + latency_ms, ms, publisher));
                }
            }
            while let Some((_, staged, publisher)) = disk.pop_front_if(|next| next.0 <= ms) {
                windows[logs[publisher]].drain(TURN, now);
                if ms >= 30_000 {
                    turns[publisher] += 1;
                    longest = longest.max(ms - staged);
                }
            }
        }
        (turns, longest)
    }

    #[test]
    fn a_slow_disk_is_shared_fairly_and_with_a_short_delay() {
        let (turns, longest_ms) = flood(&[0, 1, 1, 1, 2], 16, 2);
        let share = 30_000 / 16 / 5;
        assert!(turns[1].abs_diff(turns[3]) <= 2, "{turns:?}");
        // Between windows, shares are only as exact as a few whole turns.
        let is_fair = |own| (share * 2 / 3..share * 5 / 3).contains(own);
        assert!(turns.iter().all(is_fair), "{turns:?}");
        assert!(longest_ms < 750, "{longest_ms}");
    }

    #[test]
    fn a_fast_disk_is_never_idle_even_if_it_is_distant() {
        assert_eq!(flood(&[0], 1, 300).0, [30_000]);
    }

    /// Floods a log for a minute, in steps of 100 µs. A quiet publisher arrives after 28 s. The disk stores a turn in
    /// `turn_steps`, and the outcome takes `latency_steps` at that step. Outcomes arrive only every `outcome_steps`.
    /// Returns the percentage of the time in which the disk was busy, and the median time for which a turn waited
    /// for it, both of the second half.
    fn flood_beside_quiet(
        turn_steps: u64,
        latency_steps: impl Fn(u64) -> u64,
        outcome_steps: u64,
    ) -> (u64, Duration) {
        let (mut window, mut position) = (WriteWindow::default(), 0);
        let (mut disk, mut busy_until, mut waits) = (VecDeque::new(), 0, Vec::new());
        let time = |steps| Duration::from_micros(100 * steps);
        for step in 0..600_000 {
            let has_quiet = step >= 280_000;
            while window.admits(position, FREE)
                && (!has_quiet || window.admits_beside_quiet(position))
            {
                position = window.stage(TURN, || time(step));
                let start = step.max(busy_until);
                waits.extend((step >= 300_000).then_some(start - step));
                busy_until = start + turn_steps;
                disk.push_back((busy_until + latency_steps(step)).next_multiple_of(outcome_steps));
            }
            while disk.pop_front_if(|due| *due <= step).is_some() {
                window.drain(TURN, || time(step));
            }
            if step % 2_000 == 0 {
                let node = NodeLoad {
                    has_quiet_publisher: has_quiet,
                    ..NodeLoad::default()
                };
                window.tick(time(step), node);
            }
        }
        waits.sort_unstable();
        (
            waits.len() as u64 * turn_steps / 3_000,
            time(waits[waits.len() / 2]),
        )
    }

    #[test]
    fn the_short_window_keeps_the_disk_busy_and_its_queue_short() {
        // A near disk, a cloud volume, a slow disk and a distant leader.
        for (turn_steps, latency_steps, wait_ms_max) in
            [(3, 5, 3), (10, 20, 6), (160, 30, 30), (5, 300, 40)]
        {
            let (busy_percent, wait) = flood_beside_quiet(turn_steps, |_| latency_steps, 1);
            assert!(
                busy_percent >= 95,
                "{turn_steps}, {latency_steps}: {busy_percent} %"
            );
            assert!(
                wait.as_millis() < wait_ms_max,
                "{turn_steps}, {latency_steps}: {wait:?}"
            );
        }
    }

    #[test]
    fn the_short_window_keeps_a_distant_disk_busy_if_outcomes_arrive_together() {
        for (turn_steps, outcome_steps) in [(5, 50), (10, 100), (20, 100)] {
            let (busy_percent, wait) = flood_beside_quiet(turn_steps, |_| 300, outcome_steps);
            assert!(busy_percent >= 90, "{turn_steps}: {busy_percent} %");
            assert!(wait.as_millis() < 50, "{turn_steps}: {wait:?}");
        }
    }

    #[test]
    fn the_short_window_follows_a_leader_that_moves_away() {
        let latency_steps = |step| if step < 370_000 { 5 } else { 300 };
        let (busy_percent, _) = flood_beside_quiet(5, latency_steps, 1);
        assert!(busy_percent >= 90, "{busy_percent} %");
    }

    #[test]
    fn a_small_backlog_that_is_late_leaves_the_window_as_it_is() {
        let mut window = WriteWindow::default();
        window.stage(SHARE_BYTES / 2, || Duration::ZERO);
        window.drain(SHARE_BYTES / 2, || STALE_TIME);
        let end = window.stage(INITIAL_BYTES, || STALE_TIME);
        assert!(window.admits(end, FREE) && !window.is_crowded());
    }

    #[test]
    fn a_log_that_stalls_beside_an_idle_disk_is_bounded_only_by_memory() {
        let mut window = WriteWindow::default();
        let end = window.stage(10 * TURN, || Duration::ZERO);
        let saturated = NodeLoad {
            is_disk_saturated: true,
            ..NodeLoad::default()
        };
        assert_eq!(window.tick(STALE_TIME, saturated), 0);
        assert!(!window.admits(end, FREE));
        assert_eq!(window.tick(STALE_TIME, NodeLoad::default()), end);
        assert!(window.admits(end, 5 * TURN) && !window.admits(end, 4 * TURN));
        window.drain(TURN, || STALE_TIME);
        assert!(!window.admits(end, FREE));
    }
}
