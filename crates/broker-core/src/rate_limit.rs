//! A rate limiter. Each event reserves the next free time slot and learns how long it has to wait
//! for it. The caller passes in the time.

use std::num::NonZeroU64;

const SECOND_US: u64 = 1_000_000;

/// Limits events to a rate per second, and allows a burst of one second's worth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimiter {
    /// The start of the next free slot, in microseconds.
    next_us: u64,
}

impl RateLimiter {
    /// Reserves the next slot and returns the wait until it starts, in microseconds. Returns
    /// `None`, and reserves nothing, if the wait would exceed `wait_us_max`.
    pub fn reserve(
        &mut self,
        now_us: u64,
        per_second: NonZeroU64,
        wait_us_max: u64,
    ) -> Option<u64> {
        // Idle time accumulates at most one second's worth of burst.
        let begin_us = self.next_us.max(now_us.saturating_sub(SECOND_US));
        let wait_us = begin_us.saturating_sub(now_us);
        if wait_us > wait_us_max {
            return None;
        }
        self.next_us = begin_us + SECOND_US / per_second;
        Some(wait_us)
    }

    /// Reserves `amount` slots unconditionally, and returns the wait until the slot after them, in
    /// microseconds. Debt beyond `wait_us_max` is dropped.
    pub fn charge(
        &mut self,
        now_us: u64,
        per_second: NonZeroU64,
        amount: u64,
        wait_us_max: u64,
    ) -> u64 {
        let begin_us = self.next_us.max(now_us.saturating_sub(SECOND_US));
        let span_us = u128::from(amount) * u128::from(SECOND_US) / u128::from(per_second.get());
        let span_us = u64::try_from(span_us).unwrap_or(u64::MAX);
        let wait_us = begin_us.saturating_add(span_us).saturating_sub(now_us);
        if wait_us == 0 {
            self.next_us = begin_us + span_us;
            return 0;
        }
        self.next_us = now_us + wait_us.min(wait_us_max);
        wait_us.min(wait_us_max)
    }

    /// Returns whether nothing is waiting and a full burst is available. An idle limiter is
    /// equivalent to a new one and can be dropped.
    pub fn is_idle(&self, now_us: u64) -> bool {
        self.next_us.saturating_add(SECOND_US) <= now_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIVE: NonZeroU64 = NonZeroU64::new(5).expect("not zero");
    const NOW_US: u64 = 100 * SECOND_US;

    #[test]
    fn a_seconds_worth_enters_at_once_and_the_rest_is_spread() {
        let mut limiter = RateLimiter::default();
        let waits: Vec<_> = (0..9)
            .map(|_| limiter.reserve(NOW_US, FIVE, SECOND_US))
            .collect();
        let spread = [0, 0, 0, 0, 0, 0, 200_000, 400_000, 600_000];
        assert_eq!(waits, spread.map(Some));
    }

    #[test]
    fn a_request_that_would_wait_too_long_reserves_nothing() {
        let mut limiter = RateLimiter::default();
        let entered = (0..100).filter_map(|_| limiter.reserve(NOW_US, FIVE, SECOND_US));
        assert_eq!(
            entered.count(),
            11,
            "a second's worth, and another that waits, and one now"
        );
        assert_eq!(limiter.reserve(NOW_US, FIVE, SECOND_US), None);
        assert!(
            limiter
                .reserve(NOW_US + SECOND_US, FIVE, SECOND_US)
                .is_some()
        );
    }

    #[test]
    fn a_seconds_worth_is_free_and_what_goes_beyond_is_paid_with_time() {
        let mut limiter = RateLimiter::default();
        assert_eq!(limiter.charge(NOW_US, FIVE, 5, 60 * SECOND_US), 0);
        assert_eq!(limiter.charge(NOW_US, FIVE, 1, 60 * SECOND_US), 200_000);
        assert_eq!(limiter.charge(NOW_US, FIVE, 10, 60 * SECOND_US), 2_200_000);
        let later = NOW_US + 2_200_000;
        assert_eq!(limiter.charge(later, FIVE, 1, 60 * SECOND_US), 200_000);
        assert_eq!(limiter.charge(later, FIVE, u64::MAX, SECOND_US), SECOND_US);
        assert_eq!(
            limiter.charge(later + SECOND_US, FIVE, 1, SECOND_US),
            200_000
        );
    }

    #[test]
    fn a_rate_limiter_becomes_idle() {
        let mut limiter = RateLimiter::default();
        assert!(limiter.is_idle(NOW_US));
        limiter.reserve(NOW_US, FIVE, SECOND_US);
        assert!(!limiter.is_idle(NOW_US));
        assert!(limiter.is_idle(NOW_US + SECOND_US));
    }
}
