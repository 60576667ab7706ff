//! What a stopping node does for the publishes without confirms of its former clients.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::node::Node;
use crate::log::COMMIT_POLL_INTERVAL;

/// How long they may take to be stored. After that, their queues are assumed to lack a majority or
/// disk space.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

impl Node {
    /// Gives up the parked messages, and waits until they and the messages in flight are in queues.
    /// What is left stays in files until the next start. Call it after all connections have ended.
    pub(crate) async fn store_plain_publishes(&self) {
        // A seal is usually short, and the messages that wait for it then reach their queue.
        let switched = async {
            while self.engine.redirects.awaits_switch() && !self.is_cut_off() {
                sleep(COMMIT_POLL_INTERVAL).await;
            }
        };
        let _ = timeout(STORE_TIMEOUT, switched).await;
        self.engine.give_up_all_parked().await;
        if self.is_cut_off() || self.context().failure.has_failed() {
            return;
        }
        let stored = async {
            self.engine.dead_letter_files.wait_until_published().await;
            // A standalone node stores all that is staged when its storage stops.
            while self.replication.is_some() && self.context().write_backlog.staged_bytes() > 0 {
                sleep(COMMIT_POLL_INTERVAL).await;
            }
        };
        let _ = timeout(STORE_TIMEOUT, stored).await;
    }
}
