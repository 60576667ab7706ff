//! [`Activity`], which tells the node's tick task whether it may sleep for longer.
//!
//! The task never stops, so work that records no activity is only done later.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

/// Whether something has happened since the last tick that may have left periodic work.
#[derive(Default)]
pub(crate) struct Activity {
    is_recorded: AtomicBool,
    recorded: Notify,
}

impl Activity {
    /// Costs one load, except for the first call after a tick.
    #[inline]
    pub(crate) fn record(&self) {
        if !self.is_recorded.load(Ordering::Relaxed) {
            self.is_recorded.store(true, Ordering::Relaxed);
            self.recorded.notify_one();
        }
    }

    /// Returns whether there was activity since the last call.
    pub(crate) fn take(&self) -> bool {
        self.is_recorded.swap(false, Ordering::Relaxed)
    }

    /// Waits until [`Activity::take`] would return true. Only one task may wait.
    pub(crate) async fn wait(&self) {
        while !self.is_recorded.load(Ordering::Relaxed) {
            self.recorded.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn only_activity_since_the_last_tick_ends_the_wait() {
        let activity = Activity::default();
        let mut context = Context::from_waker(Waker::noop());
        activity.record();
        assert!(activity.take());
        assert!(!activity.take());
        let mut wait = pin!(activity.wait());
        assert!(wait.as_mut().poll(&mut context).is_pending());
        activity.record();
        assert!(wait.as_mut().poll(&mut context).is_ready());
    }
}
