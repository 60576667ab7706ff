//! Implements the two traits through which the engine and its queues reach the cluster.
//!
//! Most methods only forward to a part of [`Replication`].

use std::sync::Arc;
use std::time::Duration;

use broker_core::metadata::{ConnectionId, MetadataChange, QueueDeleteReason, QueueId};
use broker_core::queue::{ChannelId, ConsumerId, EntryId, Pause, QueueCounts, Requeue, TimedOut};
use cluster::{NodeId, ReplicaGroup};
use storage::ReplayedRecord;

use super::Replication;
use super::protocol::Wire;
use super::remote_publish::send::RemoteGroup;
use super::rpc::Leader;
use crate::client::channel_state::ChannelState;
use crate::client::delivery_memory::MemoryWait;
use crate::engine::hooks::ClusterHooks;
use crate::engine::node_of_id;
use crate::format::stream_block::StreamBlock;
use crate::log::completion::Completion;
use crate::queue::admission::readers::Readers;
use crate::queue::admission::remote_wait_list::{CapacityGrant, ParkedReport};
use crate::queue::peer_events::PeerEvents;
use crate::queue::{Queue, QueueDriver};

impl Replication {
    fn is_peer(&self, node: NodeId) -> bool {
        node != self.local.me() && self.local.address(node).is_some()
    }

    /// Returns whether `node` is another node that has a session with this one, or that this one may
    /// be cut off from.
    fn is_live_peer(&self, node: NodeId) -> bool {
        self.is_peer(node) && (self.local.links.has_session(node) || !self.lease.is_up_to_date())
    }
}

impl ClusterHooks for Replication {
    fn fetch_block(&self, stream: QueueId, offset: u64) -> Option<Arc<StreamBlock>> {
        super::repair::fetch_block(&self.local, stream, offset)
    }

    fn record_pause(&self, consumer: ConsumerId, why: Pause, paused: bool) {
        self.leader_client.record_pause(consumer, why, paused);
    }

    fn pause_remote(&self, queue: &Queue, consumer: ConsumerId, why: Pause) {
        self.leader_client.pause_remote(queue, consumer, why);
    }

    fn resume_remote(&self, queue: &Queue, consumer: ConsumerId, why: Pause) {
        self.leader_client.resume_remote(queue, consumer, why);
    }

    fn grant_credit(&self, leader: NodeId, wait: &MemoryWait) {
        self.proxy.grant_credit(leader, wait);
    }

    fn pause_remote_consumers(&self, connection: ConnectionId) {
        self.leader_client.pause_remote_consumers(connection);
    }

    fn buffer_close(&self, queue: &Queue, channel: ChannelId, held: &[EntryId], cause: Requeue) {
        self.leader_client.buffer_close(queue, channel, held, cause);
    }

    fn forget_channel(&self, queue: &Queue, channel: ChannelId) {
        self.leader_client.forget_channel(queue, channel);
    }

    fn detach_remote(&self, queue: &Queue, channel: ChannelId, cause: Requeue) {
        self.leader_client.detach_remote(queue, channel, cause);
    }

    fn cancel_attached(&self, queue: QueueId) {
        self.leader_client.attachments().cancel_all(queue);
    }

    fn move_attached(&self, source: &Queue, converted: &Arc<Queue>) {
        self.leader_client.move_attached(source, converted);
    }

    fn awaits_answer_for(&self, queue: QueueId) -> bool {
        self.batch_sender.awaits_answer_for(queue)
    }

    fn attached_consumers(&self, channel: &ChannelState) -> Vec<(ConsumerId, QueueId)> {
        self.leader_client.attachments().queues_of(channel)
    }

    fn capacity_leader(&self, queue: &Queue) -> Option<NodeId> {
        self.queue_calls.capacity_leader(queue)
    }

    fn readers_at_leader(&self, queue: &Queue) -> Option<Readers> {
        let (counts, traffic, _) = self.stats_from_leader(queue)?;
        Some(Readers::of(&counts, &traffic))
    }

    fn counts_at_leader(&self, queue: &Queue) -> Option<QueueCounts> {
        self.stats_from_leader(queue).map(|(counts, ..)| counts)
    }

    fn send_reports(&self, queue: QueueId, leader: NodeId, reports: Vec<ParkedReport>) {
        self.queue_calls.send_reports(queue, leader, reports);
    }

    fn distribute_grants(&self, queue: &Queue, grants: Vec<(u64, CapacityGrant)>) {
        self.queue_calls.distribute_grants(queue, grants);
    }

    fn has_live_leader(&self, queue: &Queue) -> bool {
        let leader = self.local.queue_leader(queue);
        matches!(leader, Leader::Remote(node) if self.is_live_peer(node))
    }

    fn may_have_clients(&self, node: NodeId) -> bool {
        // A node that has just started may have no session yet with a peer that has never been away.
        self.is_live_peer(node) || self.is_peer(node) && !self.local.epoch_of(node).has_ended
    }

    fn unused_queue_removal(
        &self,
        queue: &Queue,
        why: QueueDeleteReason,
    ) -> Option<MetadataChange> {
        self.deletions.unused_queue_removal(queue, why)
    }

    fn responsive_peers(&self) -> Vec<NodeId> {
        self.local.responsive_peers()
    }

    fn can_lead(&self, node: NodeId) -> bool {
        self.membership.can_lead(node)
    }

    fn remote_group(&self, to: NodeId) -> Arc<dyn ReplicaGroup<Completion>> {
        Arc::new(Arc::new(RemoteGroup::new(
            Arc::downgrade(&self.batch_sender),
            to,
        )))
    }

    fn register_declared(&self, queue: &Arc<Queue>) {
        self.early_batches
            .register_declared(&self.local.engine, queue);
    }

    fn keep_early_batch(&self, queue: QueueId, record: &ReplayedRecord) -> Option<Arc<Queue>> {
        self.early_batches.keep(&self.local.engine, queue, record)
    }

    fn refresh_nodes(&self) {
        self.membership.refresh_nodes();
    }

    fn mark_blocked_remote(&self, queue: &Queue, channel: ChannelId) {
        if let Leader::Remote(node) = self.local.queue_leader(queue) {
            let (queue, channel_id) = (queue.id, channel);
            self.local
                .send_unreliably(node, &Wire::ChannelBlocked { queue, channel_id });
        }
    }

    fn is_up_to_date(&self) -> bool {
        self.lease.is_up_to_date()
    }
}

impl PeerEvents for Replication {
    fn stats_changed(&self, queue: QueueId) {
        self.gossip.stats.mark_changed(queue);
    }

    fn limits_changed(&self, queue: &Queue) {
        self.gossip.depths.track_limits(queue);
        if self.local.context().is_starting() {
            queue.admission.mark_size_outdated();
        }
    }

    fn must_ask_for_capacity(&self, queue: &Queue) -> bool {
        match queue.driver {
            QueueDriver::Replicated(group) => !self.local.context().groups.has_caught_up(group),
            // Publishes for a home that is down must be refused, not held.
            QueueDriver::Remote(_) => self.local.links.is_up(queue.home),
            QueueDriver::Logged(_) | QueueDriver::Transient => false,
        }
    }

    fn absence_of_home(&self, queue: &Queue) -> Option<Duration> {
        let home = queue.home;
        let is_back = self.local.links.is_connected(home) && !self.local.epoch_of(home).has_ended;
        (!is_back).then(|| self.epochs.silent_for(home))
    }

    fn node_timeout(&self) -> Duration {
        self.local.options.node_timeout
    }

    fn consumer_removed(&self, consumer: ConsumerId) {
        self.leader_client.remove_attachment(consumer);
    }

    fn consumer_activated(&self, queue: QueueId, consumer: Option<ConsumerId>) {
        self.leader_client
            .broadcast_active_consumer(queue, consumer);
    }

    fn absent_clients(&self, queue: &Queue) -> Option<bool> {
        self.failover.absent_clients(queue)
    }

    fn holds_for_absent(&self, queue: QueueId) {
        self.failover.record_hold(queue);
    }

    fn take_credit(&self, channel: ChannelId, wait: &MemoryWait) -> bool {
        self.proxy
            .take_credit_of(node_of_id(channel.0), channel, wait)
    }

    fn deliveries_timed_out(&self, queue: QueueId, late: &TimedOut) {
        self.proxy.notify_timed_out(queue, late);
    }

    fn delivered_no_ack(&self, queue: &Queue, entries: &[EntryId]) {
        self.leader_client
            .record_no_ack_deliveries(queue, entries, Some(self.local.me()));
    }
}
