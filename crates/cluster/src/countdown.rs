//! A count that one thread sets and waits for, while others reduce it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

#[derive(Default)]
pub(crate) struct Countdown {
    /// Saves the lock while no thread waits.
    is_running: AtomicBool,
    left: Mutex<usize>,
    finished: Condvar,
}

impl Countdown {
    pub(crate) fn start(&self, count: usize) {
        *self.left.lock() = count;
        self.is_running.store(true, Ordering::Release);
    }

    #[inline]
    pub(crate) fn subtract(&self, count: usize) {
        if self.is_running.load(Ordering::Acquire) {
            let mut left = self.left.lock();
            *left = left.saturating_sub(count);
            if *left == 0 {
                self.finished.notify_one();
            }
        }
    }

    /// Returns whether the count reached zero in time.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        let mut left = self.left.lock();
        self.finished
            .wait_while_for(&mut left, |left| *left > 0, timeout);
        self.is_running.store(false, Ordering::Release);
        *left == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn countdown_counts_only_what_follows_its_start() {
        let countdown = Countdown::default();
        for (count, finishes) in [(2, false), (3, true), (4, true)] {
            countdown.subtract(5);
            countdown.start(3);
            countdown.subtract(count);
            assert_eq!(countdown.wait(Duration::ZERO), finishes);
        }
    }
}
