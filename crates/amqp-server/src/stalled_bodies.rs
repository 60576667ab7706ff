//! The timer for detecting messages whose publisher has stopped sending in the middle of the body.

use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Sleep, sleep};

/// How often the partial messages of a connection are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A message counts as stalled after it has made no progress for this many checks.
pub(crate) const IDLE_CHECKS_MAX: u8 = 3;
/// The shortest time without progress after which a message counts as stalled.
pub(crate) const STALL_TIME: Duration = CHECK_INTERVAL.saturating_mul(IDLE_CHECKS_MAX as u32);

/// A timer that runs only while a connection has a partial message.
#[derive(Default)]
pub(crate) struct StallTimer {
    next_check: Option<Pin<Box<Sleep>>>,
    /// Whether a read has ended within a frame since the last check. On a slow link one frame can
    /// take longer than a check.
    is_within_frame: bool,
}

impl StallTimer {
    /// Records the state of the connection after a read.
    pub(crate) fn record_read(&mut self, has_partial_message: bool, has_partial_frame: bool) {
        self.is_within_frame |= has_partial_frame;
        self.start_if_needed(has_partial_message);
    }

    /// Starts the timer if there is a partial message and it is not already running.
    pub(crate) fn start_if_needed(&mut self, has_partial_message: bool) {
        if has_partial_message && self.next_check.is_none() {
            self.next_check = Some(Box::pin(sleep(CHECK_INTERVAL)));
        }
    }

    /// Waits for the next check. Returns whether a frame was still arriving in the meantime.
    pub(crate) async fn due(&mut self) -> bool {
        match &mut self.next_check {
            Some(next_check) => next_check.await,
            None => pending().await,
        }
        self.next_check = None;
        std::mem::take(&mut self.is_within_frame)
    }
}
