//! Cleanup that runs some seconds after a node or a leader was lost. It retries dead letters whose
//! targets were unreachable, and deletes the exclusive queues of closed connections.
//!
//! Times are counted in calls of the tick, which runs once a second.

use std::sync::atomic::{AtomicU32, Ordering};

use broker_core::metadata::MetadataChange;

use super::Failover;
use crate::replication::Replication;

/// When dead letters are retried, in seconds after the last reconnect or lost leader. The later
/// retries allow for a node that is slow to start.
const DEAD_LETTER_RETRIES_S: [u32; 4] = [1, 3, 8, 20];

#[derive(Default)]
pub(in crate::replication) struct FailoverCleanup {
    since_change_s: AtomicU32,
}

impl FailoverCleanup {
    /// Restarts the dead-letter retry schedule. Called after a reconnect, and when a leader was
    /// lost with batches of this node.
    pub(super) fn restart_dead_letter_retries(&self) {
        self.since_change_s.store(0, Ordering::Relaxed);
    }
}

impl Failover {
    /// See [`FailoverCleanup::restart_dead_letter_retries`].
    pub(in crate::replication) fn restart_dead_letter_retries(&self) {
        self.failover_cleanup.restart_dead_letter_retries();
    }

    /// Retries dead letters, deletes leftover exclusive queues and sends queue depths. Called once a second.
    pub(crate) fn tick_failover_cleanup(&self, replication: &Replication) {
        let since_change_s = self
            .failover_cleanup
            .since_change_s
            .fetch_add(1, Ordering::Relaxed)
            + 1;
        if DEAD_LETTER_RETRIES_S.contains(&since_change_s) {
            replication.engine.retry_dead_letters_of(|_| true);
        }
        self.sample_delivery_times(replication);
        self.end_closed_connections(replication);
        replication.broadcast_depths();
    }

    /// Deletes the exclusive queues that have outlived their connections. The deletion at the close
    /// fails without a majority, and a declaration that is retried can be committed after it.
    fn end_closed_connections(&self, replication: &Replication) {
        if !replication.lease.is_up_to_date() {
            return;
        }
        let metadata = replication.engine.metadata.read();
        let mut owners = Vec::from_iter(metadata.exclusive_owners(replication.engine.node_id()));
        drop(metadata);
        owners.retain(|owner| !replication.context().connections.contains_key(owner));
        for connection in owners {
            drop(
                replication
                    .engine
                    .propose(&MetadataChange::EndConnection { connection }),
            );
        }
    }
}
