//! Implements the two traits through which the engine and its queues reach the cluster.
//!
//! Most methods only forward to an inherent method of [`Replication`].

use std::sync::Arc;

use broker_core::metadata::{ConnectionId, QueueId};
use broker_core::queue::{ConsumerId, EntryId, HolderId, Pause, ReturnCause, Settlement, TimedOut};
use cluster::{NodeId, ReplicaGroup};
use smallvec::SmallVec;
use storage::ReplayedRecord;

use super::Replication;
use super::proxy::publish::AwayLane;
use crate::client::channel_state::Holder;
use crate::engine::hooks::ClusterHooks;
use crate::format::batch::NewMessage;
use crate::log::completion::Origin;
use crate::queue::Queue;
use crate::queue::peer_events::PeerEvents;
use crate::queue::remote_wait_list::{Grant, Report};

impl ClusterHooks for Replication {
    fn settle_away(
        &self,
        queue: &Queue,
        holder: HolderId,
        entries: &[EntryId],
        how: Settlement,
    ) -> bool {
        Self::settle_away(self, queue, holder, entries, how)
    }

    fn note_pause(&self, consumer: ConsumerId, why: Pause, paused: bool) {
        Self::note_pause(self, consumer, why, paused);
    }

    fn pause_away(&self, queue: &Queue, consumer: ConsumerId, why: Pause) {
        Self::pause_away(self, queue, consumer, why);
    }

    fn resume_away(&self, queue: &Queue, consumer: ConsumerId, why: Pause) {
        Self::resume_away(self, queue, consumer, why);
    }

    fn silence_away(&self, connection: ConnectionId) {
        Self::silence_away(self, connection);
    }

    fn forget_channel(&self, queue: &Queue, holder: HolderId) {
        Self::forget_channel(self, queue, holder);
    }

    fn detach_away(&self, queue: &Queue, holder: HolderId, cause: ReturnCause) {
        Self::detach_away(self, queue, holder, cause);
    }

    fn cancel_attached(&self, queue: QueueId) {
        Self::cancel_attached(self, queue);
    }

    fn attached_consumers(&self, holder: &Holder) -> SmallVec<[ConsumerId; 4]> {
        self.attachments.of_channel(holder)
    }

    fn capacity_leader(&self, queue: &Queue) -> Option<NodeId> {
        Self::capacity_leader(self, queue)
    }

    fn send_reports(&self, queue: QueueId, leader: NodeId, reports: Vec<Report>) {
        Self::send_reports(self, queue, leader, reports);
    }

    fn spread_grants(&self, queue: &Queue, grants: Vec<(u64, Grant)>) {
        Self::spread_grants(self, queue, grants);
    }

    fn is_linked_peer(&self, node: NodeId) -> bool {
        node != self.me() && self.links.is_up(node)
    }

    fn forward_reply(&self, to: NodeId, name: &str, reply: &NewMessage<'_>) {
        Self::forward_reply(self, to, name, reply);
    }

    fn away_lane(&self, to: NodeId) -> Arc<dyn ReplicaGroup<Origin>> {
        Arc::new(Arc::new(AwayLane::new(self.weak_self.clone(), to)))
    }

    fn publish_declared(&self, queue: &Arc<Queue>) {
        Self::publish_declared(self, queue);
    }

    fn early(&self, queue: QueueId, record: &ReplayedRecord) -> Option<Arc<Queue>> {
        Self::early(self, queue, record)
    }

    fn refresh_nodes(&self) {
        Self::refresh_nodes(self);
    }

    fn is_upgraded(&self) -> bool {
        Self::is_upgraded(self)
    }

    fn is_up_to_date(&self) -> bool {
        Self::is_up_to_date(self)
    }
}

impl PeerEvents for Replication {
    fn note_news(&self, queue: QueueId) {
        Self::note_news(self, queue);
    }

    fn note_limits(&self, queue: &Queue) {
        Self::note_limits(self, queue);
    }

    fn remove_attachment(&self, queue: &Queue, consumer: ConsumerId) {
        Self::remove_attachment(self, queue, consumer);
    }

    fn tell_late(&self, queue: QueueId, late: &TimedOut) {
        Self::tell_late(self, queue, late);
    }

    fn taken_for_good(&self, queue: &Queue, entries: &[EntryId]) {
        Self::taken_for_good(self, queue, entries, Some(self.me()));
    }
}
