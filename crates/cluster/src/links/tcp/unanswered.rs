//! Warns about peers that keep closing their connection instead of answering the handshake.
//!
//! A node of a release before 0.4.0 does that, at least once a second, and sends nothing that
//! identifies it. So does a port check, or a node that tries each address of a shared name, but
//! usually less often.

use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::links::error::UPGRADE_PATH;

/// This many unanswered handshakes within `WINDOW` cause a warning.
const WARN_AT_COUNT: u32 = 5;
const WINDOW: Duration = Duration::from_secs(10);
/// The least time between two warnings.
const WARN_EVERY: Duration = Duration::from_secs(300);

/// The recent unanswered handshakes of all peers together.
#[derive(Default)]
pub(super) struct UnansweredHandshakes(Mutex<Recent>);

#[derive(Default)]
struct Recent {
    window_start: Option<Instant>,
    count: u32,
    warned_at: Option<Instant>,
}

impl Recent {
    /// Counts an unanswered handshake, and returns whether a warning is due.
    fn record(&mut self, now: Instant) -> bool {
        if self.window_start.is_none_or(|start| now >= start + WINDOW) {
            self.window_start = Some(now);
            self.count = 0;
        }
        self.count = self.count.saturating_add(1);
        let is_due =
            self.count >= WARN_AT_COUNT && self.warned_at.is_none_or(|at| now >= at + WARN_EVERY);
        if is_due {
            self.warned_at = Some(now);
        }
        is_due
    }
}

impl UnansweredHandshakes {
    /// Logs that the peer at `address` has not answered the handshake.
    pub(super) fn report(&self, address: SocketAddr) {
        let is_due = self.0.lock().record(Instant::now());
        if is_due {
            tracing::warn!(
                %address,
                "a peer keeps closing its connection without answering the cluster handshake. If it \
                 is a node of release 0.3.0 or earlier, which cannot link with this release, \
                 {UPGRADE_PATH}"
            );
        } else {
            tracing::debug!(%address, "a peer did not answer the cluster handshake");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings_in_an_hour(seconds_apart: usize) -> usize {
        let (mut recent, start) = (Recent::default(), Instant::now());
        let seconds = (0..3_600).step_by(seconds_apart);
        seconds
            .filter(|second| recent.record(start + Duration::from_secs(*second)))
            .count()
    }

    #[test]
    fn a_node_that_redials_is_reported_at_intervals_and_a_port_check_is_not() {
        assert_eq!(warnings_in_an_hour(1), 12);
        assert_eq!(warnings_in_an_hour(5), 0);
    }
}
