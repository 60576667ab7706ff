//! Creates and removes the live queues of the node.
//!
//! A queue is built from its metadata record by [`Engine::new_queue`]. It is *registered* once it
//! is in the node's queue map, where other threads can find it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::ExchangeName;
use broker_core::channel::Verdict;
use broker_core::metadata::{QueueId, QueueRecord};
use broker_core::settings::{QueueKind, QueueSettings};
use storage::{StoreId, StreamId};

use super::release::tell_parked;
use super::{Engine, delayed};
use crate::format::ids::stream_of;
use crate::log::LOCAL_LANE;
use crate::queue::{Lane, Queue};
use crate::resources::memory::QueueMemory;

impl Engine {
    /// Registers a newly declared queue. In a cluster, messages for it may have arrived already and
    /// are restored first.
    pub(crate) fn declared(&self, queue: Queue) -> Arc<Queue> {
        let queue = Arc::new(queue);
        match self.cluster() {
            Some(cluster) => cluster.publish_declared(&queue),
            None => self.publish_queue(queue.clone()),
        }
        queue
    }

    /// Creates the store of a delayed exchange, without registering it.
    pub(super) fn new_store(&self, record: &QueueRecord, exchange: ExchangeName) -> Queue {
        let mut store = self.new_queue(record);
        store.holds_for = Some(exchange);
        store
    }

    /// Creates the live queue for a record, without registering it.
    pub(crate) fn new_queue(&self, record: &QueueRecord) -> Queue {
        let memory = QueueMemory::new(&self.flow.memory, &record.vhost);
        Queue::new(record, self.lane_of(record), memory)
    }

    fn lane_of(&self, record: &QueueRecord) -> Lane {
        if let Some(away) = self.away_lane(record) {
            return away;
        }
        let group = || record.group % self.group_count + 1;
        match (record.kind, record.durable) {
            (QueueKind::Quorum, _) if self.is_clustered() => Lane::Replicated(group()),
            (QueueKind::Quorum, _) => Lane::Group(group()),
            (_, true) => Lane::Group(LOCAL_LANE),
            (_, false) => Lane::Inline,
        }
    }

    /// Returns the driver for a classic queue whose home is another node, or `None` for any other
    /// queue.
    fn away_lane(&self, record: &QueueRecord) -> Option<Lane> {
        let hooks = self.cluster()?;
        let here = record.lives_on(self.core_node());
        // Home 0 means that the queue was declared before the node became part of a cluster.
        if record.kind == QueueKind::Quorum || here || record.home.0 == 0 {
            return None;
        }
        // Node ids start at 1 and are bounded by `NODES_MAX`, so these group numbers follow the
        // real ones and are bounded too.
        let lane = self.group_count + record.home.0 as u32;
        self.groups.open_away(lane, || {
            self.staging_of(lane, hooks.away_lane(cluster::NodeId(record.home.0)))
        });
        Some(Lane::Away(lane))
    }

    /// Inserts a queue into the node's queue map.
    pub(crate) fn publish_queue(&self, queue: Arc<Queue>) {
        let id = queue.id;
        self.queues.insert(id, queue.clone());
        if let Some(peers) = self.peers() {
            peers.note_limits(&queue);
        }
        // This must come last, because a known id without a registered queue counts as deleted.
        self.heard_of_queues_below(id.0 + 1);
    }

    pub(crate) fn heard_of_queues_below(&self, number: u64) {
        self.queues_heard_of.fetch_max(number, Ordering::AcqRel);
    }

    pub(crate) fn remove_queue(&self, id: QueueId) {
        let Some((_, queue)) = self.queues.remove(&id) else {
            return;
        };
        if queue.with_state(|state| state.ends_empty()) {
            self.ended_empty.add(id);
        }
        self.dead_letters_held(id, false);
        if queue.holds_for.is_none() {
            let traffic = queue.with_state(|state| state.clients.traffic);
            self.stats.traffic.queue_deleted(queue.kind, traffic);
        }
        queue.close(self);
        if let Some(cluster) = self.cluster() {
            cluster.cancel_attached(id);
        }
        for parked in queue.gate.close(self, &queue) {
            // Confirm them, like messages that are routed to a queue that has just been deleted.
            tell_parked(self, parked, Verdict::Stored);
        }
        match queue.lane {
            Lane::Inline => self.storage.paged().drop_store(queue.store()),
            Lane::Group(_) | Lane::Replicated(_) => self.storage.drop_store(queue.store()),
            Lane::Away(_) => {}
        }
    }

    /// Drops those of `stores` whose queue or delayed exchange has been deleted without this node
    /// dropping the store.
    pub(crate) fn drop_deleted_stores(&self, stores: Vec<StoreId>) {
        for store in stores {
            // The order of the checks matters: a queue is registered before its id becomes known.
            let id = QueueId(store.0);
            if self.knows_of(id) && self.queue(id).is_none() {
                self.storage.drop_store(store);
            }
        }
    }

    /// Returns whether this node's metadata has already assigned the queue id.
    pub(crate) fn knows_of(&self, queue: QueueId) -> bool {
        queue.0 < self.queues_heard_of.load(Ordering::Acquire)
    }

    /// Returns the current settings of a queue, or the defaults if it has just been deleted.
    pub(crate) fn settings_of(&self, queue: &Queue) -> Arc<QueueSettings> {
        if let Some(exchange) = &queue.holds_for {
            return Arc::new(delayed::settings(exchange));
        }
        let metadata = self.metadata.read();
        let record = metadata.queue_by_id(queue.id);
        record
            .map(|record| record.settings.clone())
            .unwrap_or_default()
    }

    /// Returns the queues of a replica group.
    pub(crate) fn queues_of(&self, stream: StreamId) -> Vec<Arc<Queue>> {
        let mut queues = self.all_queues();
        queues.retain(|queue| queue.lane.group().map(stream_of) == Some(stream));
        queues
    }
}
