//! Responds to the resync of a new leader (`failover::resync`), with this node's uncommitted settlements
//! and unacknowledged deliveries.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::metadata::{GroupId, QueueId};
use broker_core::queue::{EntryId, ReturnCause};
use cluster::NodeId;
use parking_lot::Mutex;

use super::LeaderClient;
use crate::client::channel_state::ChannelState;
use crate::engine::Engine;
use crate::queue::context::QueueContext;
use crate::queue::{Deferred, Queue, QueueDriver};
use crate::replication::protocol::Wire;

/// The resyncs that this node still has to respond to. For each group, it holds the leader and
/// whether the first part of the response has been sent.
#[derive(Default)]
pub(in crate::replication) struct PendingResyncs(Mutex<BTreeMap<GroupId, (NodeId, bool)>>);

/// Returns the channels of this node's clients.
pub(in crate::replication) fn local_channels(context: &QueueContext) -> Vec<Arc<ChannelState>> {
    let mut channels = Vec::new();
    for connection in &context.connections {
        channels.extend(connection.channels.lock().iter().cloned());
    }
    channels
}

fn restore_local_unacked(
    engine: &Engine,
    channel: &Arc<ChannelState>,
    loose: &BTreeMap<QueueId, Vec<EntryId>>,
) {
    for (queue, entries) in loose {
        if let Some(queue) = engine.context.queue(*queue) {
            queue.reserve_entries(&engine.context, channel, entries);
            detach_if_closed(engine, &queue, channel);
        }
    }
}

/// Detaches a channel from a queue if the channel has closed. It may have closed while a
/// consumer or deliveries were being restored for it, and must not keep any messages.
pub(in crate::replication) fn detach_if_closed(
    engine: &Engine,
    queue: &Arc<Queue>,
    channel: &ChannelState,
) {
    if channel.deliveries.lock().open {
        return;
    }
    let mut deferred = Deferred::default();
    let cause = ReturnCause::ChannelClosed.into();
    engine.detach_from(queue, channel.id, cause, &mut deferred);
    engine.run_deferred(queue, deferred);
}

impl LeaderClient {
    /// Schedules a full response to this leader, which may have missed everything that was sent so
    /// far. The caller must have marked the group's settlements as unsent: the leader's next message may
    /// confirm an earlier barrier, which would discard the settlements before that barrier.
    fn schedule_resync_response(&self, group: GroupId, leader: NodeId) {
        self.pending_resyncs.0.lock().insert(group, (leader, false));
    }

    /// Schedules the response to a node that has just shown that it leads the group.
    pub(in crate::replication) fn on_active_leader(&self, group: GroupId, leader: NodeId) {
        self.settlements.set_active_leader(group, leader);
        self.schedule_resync_response(group, leader);
    }

    /// Handles a resync request from the leader of a group.
    pub(in crate::replication) fn on_resync_request(&self, leader: NodeId, group: GroupId) {
        // A response for a group that does not exist would stay pending forever.
        if (1..=self.local.engine.group_count).contains(&group.0) {
            self.on_active_leader(group, leader);
        }
        self.tick_attachments();
    }

    /// Schedules a full resync response for every group that `node` leads, at the start of a
    /// session. Messages of the previous one may have been lost, and `node` has requeued the
    /// unacknowledged deliveries of this node's clients.
    pub(super) fn resync_after_reconnect(&self, node: NodeId) {
        for group in GroupId::up_to(self.local.engine.group_count)
            .filter(|group| self.local.group_leader(*group) == Some(node))
        {
            self.settlements.reset(group);
            self.schedule_resync_response(group, node);
        }
    }

    /// Advances the pending resync responses. A response is completed once all consumers of the
    /// group's queues are attached to its leader.
    pub(in crate::replication) fn respond_to_resyncs(&self) {
        let pending = self.pending_resyncs.0.lock().clone();
        for (group, (leader, begun)) in pending {
            // The request may be from a leader that this node's Raft member does not know yet.
            if self.local.group_leader(group) != Some(leader) {
                continue;
            }
            if !begun {
                self.settlements.begin_resync_response(group);
                self.replay_settlements(group, leader);
            }
            let is_attached = self.is_group_attached(group, leader);
            // Report again at the end, for a consumer that was cancelled before it was reattached.
            if !begun || is_attached {
                self.report_unacked(group, leader);
            }
            if is_attached {
                // No consumer accepts deliveries from the previous leader any more. Replay the
                // settlements that were added in the meantime.
                self.replay_settlements(group, leader);
            }
            let mut pending = self.pending_resyncs.0.lock();
            match pending.get_mut(&group) {
                Some(response) if response.0 == leader && is_attached => {
                    pending.remove(&group);
                }
                Some(response) if response.0 == leader => {
                    response.1 = true;
                    continue;
                }
                _ => continue,
            }
            drop(pending);
            self.report_delivery_ages(group, leader);
            if leader == self.local.me() {
                if let Some(leader) = self.local_leader.upgrade() {
                    leader.finish_resync_response(group);
                }
            } else {
                self.local.send_to(leader, &Wire::ResyncDone { group });
            }
        }
    }

    /// Reports the unacknowledged deliveries that no reattached consumer covers: those from
    /// `basic.get` and those of cancelled consumers.
    fn report_unacked(&self, group: GroupId, leader: NodeId) {
        for channel in local_channels(self.local.context()) {
            let deliveries = channel.deliveries.lock();
            if !deliveries.open {
                // Its requeues are replayed from the settlement buffer (`close`).
                continue;
            }
            let mut loose: BTreeMap<QueueId, Vec<EntryId>> = BTreeMap::new();
            for delivery in deliveries.outstanding() {
                if delivery
                    .consumer
                    .is_none_or(|id| !self.attachments.contains(id))
                {
                    loose
                        .entry(delivery.queue)
                        .or_default()
                        .push(delivery.entry);
                }
            }
            loose.retain(|queue, _| {
                // The leader of a stream knows nothing of its deliveries.
                let queue = self
                    .local
                    .context()
                    .queue(*queue)
                    .filter(|queue| !queue.is_stream());
                queue.is_some_and(|queue| queue.driver == QueueDriver::Replicated(group))
            });
            if leader == self.local.me() {
                drop(deliveries);
                restore_local_unacked(&self.local.engine, &channel, &loose);
                continue;
            }
            // Send under the lock, so that if the channel closes, its detach message follows this
            // one.
            for (queue, entries) in &loose {
                let unacked = Wire::Unacked {
                    queue: *queue,
                    channel_id: channel.id,
                    channel_number: channel.number,
                    entries: entries.iter().map(|entry| entry.0).collect(),
                };
                self.local.send_to(leader, &unacked);
                self.send_channel_client(leader, &channel);
            }
        }
    }

    /// Returns whether all consumers of the group's queues are attached to this leader, and no
    /// settlements for those queues are waiting.
    fn is_group_attached(&self, group: GroupId, leader: NodeId) -> bool {
        let mut attachments = self.attachments.iter();
        attachments.all(|attachment| {
            attachment.queue.driver != QueueDriver::Replicated(group)
                || attachment.is_attached_to(leader)
        }) && !self.settlements.has_waiting(group)
    }
}
