//! The timing of work that passes over all queues at a fixed interval.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior};

/// A pass that takes seconds is followed by a pause of this many times its length.
const PAUSE_FACTOR: u32 = 3;

/// Ticks at a fixed interval, unless the passes would then take more than a quarter of a core.
pub(crate) struct PassTimer {
    ticks: Interval,
    began: Instant,
}

impl PassTimer {
    pub(crate) fn new(interval: Duration) -> Self {
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            ticks,
            began: Instant::now(),
        }
    }

    /// Waits until the next pass begins.
    pub(crate) async fn begin_pass(&mut self) {
        self.ticks.tick().await;
        self.began = Instant::now();
    }

    pub(crate) fn end_pass(&mut self) {
        let length = self.began.elapsed();
        if length * (PAUSE_FACTOR + 1) > self.ticks.period() {
            self.ticks.reset_after(length * PAUSE_FACTOR);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_long_pass_delays_the_next() {
        let (mut timer, start) = (PassTimer::new(Duration::from_secs(5)), Instant::now());
        let mut began_s = Vec::new();
        for length_s in [1, 2, 0, 0] {
            timer.begin_pass().await;
            began_s.push(start.elapsed().as_secs());
            tokio::time::advance(Duration::from_secs(length_s)).await;
            timer.end_pass();
        }
        assert_eq!(began_s, [0, 5, 13, 18]);
    }
}
