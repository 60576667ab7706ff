//! Detects a connection that polls empty queues with `basic.get`.

use super::ClientPattern;
use crate::time::{Millis, Timestamp};

/// Polling is judged after this time, or after [`EMPTY_GETS_MAX`] empty gets if that is sooner.
const PERIOD: Millis = Millis(60_000);
const EMPTY_GETS_MAX: u64 = 1_000;
/// A longer time between two empty gets starts a new period.
const PAUSE_MAX: Millis = Millis(5_000);

/// The gets of one connection in the current period, which begins with an empty one.
#[derive(Debug, Default)]
pub struct Polling {
    first_empty_at: Timestamp,
    last_empty_at: Timestamp,
    empty: u64,
    fetched: u64,
}

impl Polling {
    /// Records a get that returned a message.
    pub fn on_fetched(&mut self) {
        self.fetched += 1;
    }

    /// Records a get that found no message. Returns the pattern at the end of a period that had
    /// more than one empty get a second, if more than nine in ten of its gets were empty.
    pub fn on_empty(&mut self, now: Timestamp) -> Option<ClientPattern> {
        if self.empty == 0 || now.since(self.last_empty_at) > PAUSE_MAX {
            *self = Self {
                first_empty_at: now,
                ..Self::default()
            };
        }
        self.last_empty_at = now;
        self.empty += 1;
        let elapsed = now.since(self.first_empty_at);
        if elapsed < PERIOD && self.empty < EMPTY_GETS_MAX {
            return None;
        }
        let Self { empty, fetched, .. } = std::mem::take(self);
        let seconds = elapsed.0.div_ceil(1_000).max(1);
        // A period has one more get than it has intervals between gets.
        let is_polling = empty - 1 > seconds && empty > 9 * fetched;
        is_polling.then_some(ClientPattern::EmptyPolling {
            empty_gets: empty,
            seconds,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first pattern of a client that makes empty gets at these times, each after this
    /// many successful ones.
    fn detect(mut times: impl Iterator<Item = u64>, fetched: u64) -> Option<ClientPattern> {
        let mut polling = Polling::default();
        times.find_map(|at| {
            (0..fetched).for_each(|_| polling.on_fetched());
            polling.on_empty(Timestamp(at))
        })
    }

    #[test]
    fn steady_polling_is_found_after_a_minute_and_a_busy_loop_sooner() {
        let found = |empty_gets, seconds| {
            Some(ClientPattern::EmptyPolling {
                empty_gets,
                seconds,
            })
        };
        assert_eq!(detect((0..=600).map(|get| get * 100), 0), found(601, 60));
        assert_eq!(detect(0..1_000, 0), found(1_000, 1));
    }

    #[test]
    fn slow_polling_short_waits_and_draining_are_not_reported() {
        assert_eq!(detect((0..5_000).map(|get| get * 1_000), 0), None);
        let short_waits = (0..5_000).map(|get| get / 100 * 20_000 + get % 100);
        assert_eq!(detect(short_waits, 0), None);
        assert_eq!(detect(0..5_000, 1), None);
    }
}
