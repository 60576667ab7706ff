//! A timeout that starts again with each read or write of a link.
//!
//! A new Tokio timer takes the driver's lock twice. Postponing one takes no lock, but the driver still
//! wakes at the old deadline. So a busy link postpones its timer, and a quiet one replaces it.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep, sleep_until};

/// A link is quiet if its timer has run for this long.
pub(super) const QUIET_AFTER: Duration = Duration::from_millis(10);

pub(super) struct IdleTimer {
    time_max: Duration,
    sleep: Pin<Box<Sleep>>,
}

impl IdleTimer {
    pub(super) fn new(time_max: Duration) -> Self {
        Self {
            time_max,
            sleep: Box::pin(sleep(time_max)),
        }
    }

    /// Waits for `work`. Returns `None` if it is not ready within the time limit from `now`.
    pub(super) async fn limit<T>(
        &mut self,
        now: Instant,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let deadline = now + self.time_max;
        if deadline < self.sleep.deadline() + QUIET_AFTER {
            self.sleep.as_mut().reset(deadline);
        } else {
            self.sleep.set(sleep_until(deadline));
        }
        tokio::select! {
            biased;
            output = work => Some(output),
            () = &mut self.sleep => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const TIME_MAX: Duration = Duration::from_millis(500);

    #[tokio::test(start_paused = true)]
    async fn each_wait_of_a_busy_or_quiet_link_gets_the_whole_time() {
        let mut timer = IdleTimer::new(TIME_MAX);
        for gap in [QUIET_AFTER / 2, TIME_MAX - QUIET_AFTER] {
            for _ in 0..200 {
                assert_eq!(timer.limit(Instant::now(), sleep(gap)).await, Some(()));
            }
            let start = Instant::now();
            assert_eq!(timer.limit(start, pending::<()>()).await, None);
            assert_eq!(start.elapsed(), TIME_MAX);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn data_that_arrived_during_a_pause_precedes_the_timeout() {
        let (mut timer, start) = (IdleTimer::new(TIME_MAX), Instant::now());
        sleep(2 * TIME_MAX).await;
        assert_eq!(timer.limit(start, ready(7)).await, Some(7));
    }
}
