//! Decides when a pool closes idle members: only after sustained low use, in small steps, and not
//! far below its recent peak.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use tokio::time::Instant;

use crate::config::ShrinkOptions;
use crate::timing::jittered;

const INTERVAL_JITTER: f64 = 0.2;
/// The shortest time between two closes.
pub(super) const CLOSE_SPACING: Duration = Duration::from_millis(50);
/// A wait this soon after a close shows that the close was a mistake: a regret.
const REGRET_WITHIN: Duration = Duration::from_secs(60);
/// More than this many regrets in `REGRET_WINDOW` double the delay before shrinking.
const REGRETS_TOLERATED: usize = 3;
const REGRET_WINDOW: Duration = Duration::from_secs(600);
const DELAY_MAX: Duration = Duration::from_secs(3600);
/// An average below this counts as zero, which exponential decay would never reach.
const NEGLIGIBLE_USE: f64 = 0.01;

pub(super) struct Shrinker {
    /// `after` grows with regrets.
    options: ShrinkOptions,
    last_step: Instant,
    next_step: Instant,
    /// Use multiplied by time since the last step, and the highest use in that time.
    use_seconds: f64,
    peak: usize,
    /// The exponentially weighted moving average of the use.
    average: f64,
    /// The peaks of earlier steps that no later one has reached, so the first is the highest.
    peaks: VecDeque<(Instant, usize)>,
    low_since: Option<Instant>,
    /// The last step had a surplus. Shrinking then continues even if the use exceeds half the size.
    is_shrinking: bool,
    closes_left: usize,
    close_spacing: Duration,
    next_close: Instant,
    /// The last close, until it has been regretted.
    last_close: Option<Instant>,
    regrets: VecDeque<Instant>,
}

impl Shrinker {
    pub(super) fn new(options: ShrinkOptions, now: Instant) -> Self {
        Self {
            last_step: now,
            next_step: now + jittered(options.interval, INTERVAL_JITTER),
            options,
            use_seconds: 0.0,
            peak: 0,
            average: 0.0,
            peaks: VecDeque::new(),
            low_since: None,
            is_shrinking: false,
            closes_left: 0,
            close_spacing: CLOSE_SPACING,
            next_close: now,
            last_close: None,
            regrets: VecDeque::new(),
        }
    }

    /// Records that `in_use` members were in use for `elapsed`.
    pub(super) fn observe(&mut self, in_use: usize, elapsed: Duration) {
        self.use_seconds += in_use as f64 * elapsed.as_secs_f64();
        self.peak = self.peak.max(in_use);
    }

    /// Stops shrinking because a caller found no member. Returns whether that is a regret.
    pub(super) fn caller_waits(&mut self, now: Instant, pool: &str) -> bool {
        self.low_since = None;
        self.is_shrinking = false;
        self.closes_left = 0;
        if self
            .last_close
            .take()
            .is_none_or(|closed| now - closed > REGRET_WITHIN)
        {
            return false;
        }
        self.regrets.retain(|regret| now - *regret <= REGRET_WINDOW);
        self.regrets.push_back(now);
        if self.regrets.len() > REGRETS_TOLERATED {
            self.regrets.clear();
            self.double_delay(pool);
        }
        true
    }

    fn double_delay(&mut self, pool: &str) {
        let after = (self.options.after * 2)
            .max(self.options.interval)
            .min(DELAY_MAX);
        if after > self.options.after {
            self.options.after = after;
            tracing::info!(
                pool,
                ?after,
                "the pool shrank too early several times; raised shrink.after"
            );
        }
    }

    pub(super) fn is_step_due(&self, now: Instant) -> bool {
        now >= self.next_step
    }

    /// Decides how many members to close until the next step.
    pub(super) fn plan_step(&mut self, now: Instant, size: usize, min: usize) {
        let (usage, peak) = self.update_statistics(now);
        let interval = jittered(self.options.interval, INTERVAL_JITTER);
        self.next_step = now + interval;
        self.closes_left = 0;

        let by_usage = (1.25 * usage).ceil() as usize;
        let target = min.max(by_usage).max((peak * 4).div_ceil(5));
        let surplus = size.saturating_sub(target);
        self.is_shrinking &= surplus > 0;
        if usage >= size as f64 / 2.0 && !self.is_shrinking {
            self.low_since = None;
            return;
        }
        let low_since = *self.low_since.get_or_insert(now);
        if now - low_since >= self.options.after && surplus > 0 {
            self.is_shrinking = true;
            self.closes_left = (surplus * self.options.step_percent / 100).max(1);
            self.close_spacing = interval.div_f64(self.closes_left as f64).max(CLOSE_SPACING);
        }
    }

    /// Adds the time since the last step to the average. Returns the use and the recent peak.
    fn update_statistics(&mut self, now: Instant) -> (f64, usize) {
        let seconds = (now - mem::replace(&mut self.last_step, now)).as_secs_f64();
        let mean = mem::take(&mut self.use_seconds) / seconds;
        let weight = 1.0 - (-seconds / self.options.average_window.as_secs_f64()).exp();
        self.average += weight * (mean - self.average);
        if self.average < NEGLIGIBLE_USE {
            self.average = 0.0;
        }
        let (peak, window) = (mem::take(&mut self.peak), self.options.peak_window);
        self.peaks
            .retain(|&(at, earlier)| earlier > peak && now - at < window);
        self.peaks.push_back((now, peak));
        let highest = self.peaks.front().map_or(peak, |&(_, highest)| highest);
        // The average lags behind a rise, during which a busy pool would otherwise count as idle.
        (self.average.max(mean), highest)
    }

    /// Returns whether one member may be closed now.
    pub(super) fn take_due_close(&mut self, now: Instant) -> bool {
        let is_due = self.closes_left > 0 && now >= self.next_close;
        if is_due {
            self.closes_left -= 1;
            self.next_close = now + self.close_spacing;
        }
        is_due
    }

    pub(super) fn closed(&mut self, now: Instant) {
        self.last_close = Some(now);
    }

    /// Returns the time of the next step or close.
    pub(super) fn next_action(&self) -> Instant {
        match self.closes_left {
            0 => self.next_step,
            _ => self.next_step.min(self.next_close),
        }
    }
}
