//! A wake-up flag for the background thread. A notification is remembered until the next wait, and
//! several notifications count as one.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

#[derive(Debug, Default)]
pub(crate) struct Notifier {
    notified: Mutex<bool>,
    wake: Condvar,
}

impl Notifier {
    pub(crate) fn notify(&self) {
        *self.notified.lock() = true;
        self.wake.notify_one();
    }

    /// Blocks until the next notification, for no longer than `time`. Returns at once if there was one
    /// since the last wait.
    pub(crate) fn wait_timeout(&self, time: Duration) {
        let mut notified = self.notified.lock();
        if !*notified {
            self.wake.wait_for(&mut notified, time);
        }
        *notified = false;
    }
}
