//! Sends the replays and barrier requests that `settlements` asks for.

use std::time::Duration;

use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::{EntryId, Requeue, Settlement};
use cluster::NodeId;
use tokio::time::Instant;

use super::LeaderClient;
use super::settlements::{LastSettlements, ReplayAction};
use crate::log::COMMIT_POLL_INTERVAL;
use crate::replication::failover::resync::{apply_replayed_requeues, apply_replayed_settlements};
use crate::replication::protocol::{Wire, WireCause, WireSettlement};

/// How long a closing channel waits for its settlements to be committed. After that, their group is
/// assumed to lack a majority or disk space.
///
/// The time counts from the close and not from the settlement, so a prompt reply to a close always
/// means that the settlements are committed.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

impl LeaderClient {
    /// Drops what the barrier covers, or responds to a leader that may have ignored it.
    pub(in crate::replication) fn on_barrier_committed(&self, group: GroupId, barrier_id: u64) {
        if let Some(leader) = self.settlements.on_barrier_committed(group, barrier_id) {
            self.on_active_leader(group, leader);
        }
    }

    /// Returns whether a channel has settlements that are not known to be committed.
    pub(crate) fn has_buffered_settlements(&self, last: &LastSettlements) -> bool {
        self.settlements.has_buffered(last)
    }

    /// Waits until all settlements of a channel are committed, for at most [`CLOSE_TIMEOUT`].
    pub(crate) async fn wait_for_settlements(&self, last: &LastSettlements) {
        let end = Instant::now() + CLOSE_TIMEOUT;
        while self.has_buffered_settlements(last) && Instant::now() < end {
            self.settlements.make_barriers_due(last);
            self.tick_settlements();
            tokio::time::sleep(COMMIT_POLL_INTERVAL).await;
        }
    }

    /// Like [`Self::wait_for_settlements`], for those of all channels. A node that stops calls this
    /// before it ends its epoch, which would count the deliveries of its clients as lost.
    pub(crate) async fn wait_for_all_settlements(&self) {
        let last = self.settlements.last_runs();
        self.wait_for_settlements(&last).await;
    }

    /// Requests barriers from the leaders, and replays the settlements that they have not received.
    /// Called on each tick.
    pub(crate) fn tick_settlements(&self) {
        let Some(_alone) = self.replay_lock.try_lock() else {
            return;
        };
        let leader_of = |group| {
            let leader = self.local.group_leader(group);
            leader.filter(|leader| !self.local.is_unreachable(*leader))
        };
        for (group, leader, due) in self.settlements.next_actions(Instant::now(), leader_of) {
            match due {
                ReplayAction::Replay => self.replay_settlements(group, leader),
                ReplayAction::RequestBarrier(barrier_id) if leader == self.local.me() => {
                    if let Some(leader) = self.local_leader.upgrade() {
                        leader.request_barrier(group, barrier_id);
                    }
                }
                ReplayAction::RequestBarrier(barrier_id) => drop(self.local.send_to(
                    leader,
                    &Wire::BarrierRequest {
                        group,
                        barrier: barrier_id,
                    },
                )),
            }
        }
    }

    /// Sends a leader the buffered settlements that have not been sent to it.
    pub(in crate::replication) fn replay_settlements(&self, group: GroupId, leader: NodeId) {
        for (queue, entries, counts, how) in self.settlements.take_unsent(group, leader) {
            if let Settlement::Requeue(cause) = how {
                self.replay_requeues(leader, queue, &entries, counts, cause);
                continue;
            }
            if leader == self.local.me() {
                apply_replayed_settlements(&self.local.engine, Some(leader), queue, &entries, how);
                continue;
            }
            let entries = entries.iter().map(|entry| entry.0).collect();
            let how = WireSettlement::of(how, || self.local.links.runs_previous_release(leader));
            let settled = Wire::ReplaySettlements {
                queue,
                entries,
                how,
            };
            self.local.send_to(leader, &settled);
        }
    }

    fn replay_requeues(
        &self,

        leader: NodeId,
        queue: QueueId,
        entries: &[EntryId],
        acquired_counts: Vec<u32>,
        cause: Requeue,
    ) {
        if leader == self.local.me() {
            apply_replayed_requeues(&self.local.engine, queue, entries, &acquired_counts, cause);
        } else {
            let requeues = Wire::ReplayRequeues {
                queue,
                entries: entries.iter().map(|entry| entry.0).collect(),
                acquired_counts,
                cause: WireCause::of(cause, || self.local.links.runs_previous_release(leader)),
            };
            self.local.send_to(leader, &requeues);
        }
    }
}
