//! [`TickGrid`], which lets the periodic tasks of a node share their wake-ups.
//!
//! A timer with a phase of its own usually wakes a thread twice: Tokio first moves it to the finest
//! level of its timer wheel. Timers with the same deadline cost no more than one.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The instants that are whole periods after a common origin.
#[derive(Debug, Clone, Copy)]
pub struct TickGrid(Instant);

impl TickGrid {
    /// The period of the tasks that have nothing to do. It is that of the heartbeats, for which a
    /// node wakes anyway.
    pub const IDLE_PERIOD: Duration = Duration::from_millis(200);

    /// Creates the grid that has a tick of every period at `origin`.
    pub fn new(origin: Instant) -> Self {
        Self(origin)
    }

    /// Returns the next tick, which is at most one period away.
    pub fn next(self, period: Duration) -> Instant {
        self.first_after(Instant::now(), period)
    }

    /// Returns the next tick that is over half a period away, for work that must not be repeated
    /// at once when it has run late.
    pub fn next_spaced(self, period: Duration) -> Instant {
        self.first_after(Instant::now() + period / 2, period)
    }

    /// Keeps a timer set for the next idle tick at all times, until `is_needed` returns false.
    ///
    /// Tokio wakes its driver for each new timer that is earlier than all that it knew when it last ran.
    /// After a tick it would know none for the next one, so every periodic task would wake it again.
    pub async fn anchor(self, is_needed: impl Fn() -> bool) {
        let is_needed = &is_needed;
        let every_other_tick = |grid: Self| async move {
            while is_needed() {
                sleep_until(grid.next(2 * Self::IDLE_PERIOD)).await;
            }
        };
        let shifted = Self(self.0 + Self::IDLE_PERIOD);
        tokio::join!(every_other_tick(self), every_other_tick(shifted));
    }

    fn first_after(self, at: Instant, period: Duration) -> Instant {
        let past_ns = (at - self.0).as_nanos() % period.as_nanos().max(1);
        at + (period - Duration::from_nanos(past_ns as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_anchor_wakes_on_each_idle_tick_and_on_no_other() {
        let origin = Instant::now();
        tokio::time::advance(Duration::from_millis(250)).await;
        let woken_ms = std::cell::RefCell::new(Vec::new());
        let is_needed = || {
            let now_ms = origin.elapsed().as_millis();
            woken_ms.borrow_mut().push(now_ms);
            now_ms < 800
        };
        TickGrid::new(origin).anchor(is_needed).await;
        assert_eq!(woken_ms.into_inner(), [250, 250, 400, 600, 800, 1_000]);
    }

    #[tokio::test(start_paused = true)]
    async fn late_task_returns_to_the_grid() {
        let (origin, ms) = (Instant::now(), Duration::from_millis);
        let grid = TickGrid::new(origin);
        assert_eq!(grid.next(ms(200)), origin + ms(200));
        assert_eq!(grid.next_spaced(ms(200)), origin + ms(200));
        tokio::time::advance(ms(390)).await;
        assert_eq!(grid.next(ms(50)), origin + ms(400));
        assert_eq!(grid.next(ms(200)), origin + ms(400));
        assert_eq!(grid.next_spaced(ms(200)), origin + ms(600));
    }
}
