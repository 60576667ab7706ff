//! Cleanup that runs some seconds after a node or a leader was lost. It retries dead letters whose
//! targets were unreachable, and deletes queues that cannot come back.
//!
//! Times are counted in calls of the tick, which runs once a second.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use broker_core::metadata::{MetadataChange, QueueDeleteReason};
use cluster::NodeId;
use parking_lot::Mutex;

use super::Failover;
use crate::replication::Replication;

/// When dead letters are retried, in seconds after the last reconnect or lost leader. The later
/// retries allow for a node that is slow to start.
const DEAD_LETTER_RETRIES_S: [u32; 4] = [1, 3, 8, 20];
/// How long a node must be unreachable before its transient queues are deleted. A broken link is
/// relayed through another node within this time.
const ORPHANED_AFTER_S: u32 = 8;

#[derive(Default)]
pub(in crate::replication) struct FailoverCleanup {
    since_change_s: AtomicU32,
    unreachable_s: Mutex<BTreeMap<NodeId, u32>>,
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

    /// Retries dead letters, deletes orphaned queues and sends queue depths. Called once a second.
    pub(crate) fn tick_failover_cleanup(&self, replication: &Replication) {
        let since_change_s = self
            .failover_cleanup
            .since_change_s
            .fetch_add(1, Ordering::Relaxed)
            + 1;
        if DEAD_LETTER_RETRIES_S.contains(&since_change_s) {
            replication.engine.retry_dead_letters_of(|_| true);
        }
        if !replication.has_epochs() {
            self.delete_orphaned_queues(replication);
        }
        self.sample_delivery_times(replication);
        self.end_closed_connections(replication);
        replication.broadcast_depths();
    }

    /// Deletes the transient queues of nodes that have been unreachable for too long. Only the
    /// metadata leader does this, and only while a node runs release 0.3.0.
    ///
    /// While such a queue is still bound, every publish that is routed to it is nacked, even if
    /// other queues accept it.
    // rabbitmq: transient and exclusive queues of a node that goes down are deleted
    fn delete_orphaned_queues(&self, replication: &Replication) {
        let decides = replication
            .metadata_group()
            .is_some_and(|group| group.has_quorum_lease());
        let gone = replication
            .other_nodes()
            .into_iter()
            .filter(|node| decides && replication.is_unreachable(*node));
        let mut missed_s = self.failover_cleanup.unreachable_s.lock();
        *missed_s = gone
            .map(|node| (node, missed_s.get(&node).map_or(0, |before| before + 1)))
            .collect();
        // Repeated at the same interval, in case a proposal was refused.
        for (node, _) in missed_s
            .iter()
            .filter(|(_, for_s)| **for_s > 0 && for_s.is_multiple_of(ORPHANED_AFTER_S))
        {
            let metadata = replication.engine.metadata.read();
            let orphans = metadata
                .queues()
                .filter(|record| !record.durable && record.home.0 == node.0);
            let orphans = Vec::from_iter(orphans.map(|record| record.id));
            drop(metadata);
            for queue in orphans {
                drop(replication.engine.propose(&MetadataChange::RemoveQueue {
                    queue,
                    why: QueueDeleteReason::OwnerGone,
                }));
            }
        }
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
