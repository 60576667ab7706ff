//! Deadlines, jitter and exponential backoff.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use tokio::time::Instant;

/// The longest duration that a setting or an argument can have: one year.
pub(crate) const LONGEST: Duration = Duration::from_secs(365 * 24 * 3600);

/// Returns the time after `duration`, which is limited so that the sum cannot overflow.
pub(crate) fn from_now(duration: Duration) -> Instant {
    Instant::now() + duration.min(LONGEST)
}

/// Returns a random number from 0 to 1.
fn random() -> f64 {
    // Every `RandomState` has different keys.
    RandomState::new().hash_one(0_u8) as f64 / u64::MAX as f64
}

/// Returns `duration`, changed at random by up to `share` of it in either direction.
pub(crate) fn jittered(duration: Duration, share: f64) -> Duration {
    duration.mul_f64(1.0 + share * (2.0 * random() - 1.0))
}

/// Exponential backoff with full jitter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    min: Duration,
    max: Duration,
    ceiling: Duration,
}

impl Backoff {
    pub(crate) fn new(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max,
            ceiling: min,
        }
    }

    /// Returns a random delay up to the current ceiling, and doubles the ceiling.
    pub(crate) fn next_delay(&mut self) -> Duration {
        let delay = self.ceiling.mul_f64(random());
        self.ceiling = (self.ceiling * 2).min(self.max);
        delay
    }

    pub(crate) fn reset(&mut self) {
        self.ceiling = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_random_below_a_ceiling_that_doubles_up_to_the_maximum() {
        let millis = Duration::from_millis;
        let mut backoff = Backoff::new(millis(200), millis(1000));
        for ceiling in [200, 400, 800, 1000, 1000] {
            assert_eq!(backoff.ceiling, millis(ceiling));
            assert!(backoff.next_delay() <= millis(ceiling));
        }
        let first = backoff.next_delay();
        assert!((0..10).any(|_| backoff.next_delay() != first));
        backoff.reset();
        assert!(backoff.next_delay() <= millis(200));
    }
}
