//! Creates and removes the live queues of the node.
//!
//! A queue is built from its metadata record by [`Engine::new_queue`]. It is *registered* once it
//! is in the node's queue map, where other threads can find it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_core::ExchangeName;
use broker_core::metadata::{GroupId, QueueId, QueueRecord};
use broker_core::queue::ArrivalRules;
use broker_core::settings::{QueueKind, QueueSettings};
use cluster::NodeId;
use storage::{LogStreamId, StoreId};

use super::hooks::ClusterHooks;
use super::{Engine, delayed};
use crate::base::error::too_few_groups;
use crate::format::batch::publish_targets;
use crate::format::ids::stream_of;
use crate::log::{LOCAL_GROUP, remote_group_id};
use crate::queue::observer::QueueEvent;
use crate::queue::{Queue, QueueDriver, QueueRole};
use crate::stats::history::Subject;

impl Engine {
    /// Registers a newly declared queue. In a cluster, messages for it may have arrived already and
    /// are restored first.
    pub(crate) fn add_declared_queue(&self, queue: Queue) -> Arc<Queue> {
        let queue = Arc::new(queue);
        match self.cluster() {
            Some(cluster) => cluster.register_declared(&queue),
            None => self.register_queue(queue.clone()),
        }
        queue
    }

    /// Creates the store of a delayed exchange, without registering it.
    pub(crate) fn new_delay_store(&self, record: &QueueRecord, exchange: ExchangeName) -> Queue {
        let role = QueueRole::delay_store(record, &self.context.flow.memory, exchange);
        Queue::new(record, role, self.driver_of(record))
    }

    /// Creates the live queue for a record, without registering it.
    pub(crate) fn new_queue(&self, record: &QueueRecord) -> Queue {
        let role = QueueRole::of(record, &self.context.flow.memory);
        let queue = Queue::new(record, role, self.driver_of(record));
        let rules = ArrivalRules::of(&record.settings);
        self.context.set_arrival_rules(&queue, rules);
        if record.settings.work.is_some() {
            queue.limit_first_deliveries(&self.context);
        }
        queue
    }

    fn driver_of(&self, record: &QueueRecord) -> QueueDriver {
        if let Some(remote) = self.remote_driver(record) {
            return remote;
        }
        // A queue has the same group on every node, even on one that does not run that group.
        let group = GroupId::from_index(record.group);
        match (record.kind, record.durable) {
            (QueueKind::Quorum | QueueKind::Stream, _) if self.context.is_clustered() => {
                self.require_groups(group.0);
                QueueDriver::Replicated(group)
            }
            (QueueKind::Quorum | QueueKind::Stream, _) => QueueDriver::Logged(group),
            (_, true) => QueueDriver::Logged(LOCAL_GROUP),
            (_, false) => QueueDriver::Transient,
        }
    }

    /// Stops this node if it runs fewer groups than its cluster needs.
    pub(crate) fn require_groups(&self, needed: u32) {
        if needed > self.group_count {
            self.context
                .fail_with(too_few_groups(self.group_count, needed));
        }
    }

    /// Returns the driver for a classic queue whose home is another node, or `None` for any other
    /// queue.
    fn remote_driver(&self, record: &QueueRecord) -> Option<QueueDriver> {
        let hooks = self.cluster()?;
        let here = record.is_hosted_on(self.node_id());
        // Home 0 means that the queue was declared before the node became part of a cluster.
        if record.kind.is_replicated() || here || record.home.0 == 0 {
            return None;
        }
        Some(QueueDriver::Remote(
            self.open_remote_group(&*hooks, record.home),
        ))
    }

    /// Returns the group that forwards to another node.
    pub(super) fn open_remote_group(&self, hooks: &dyn ClusterHooks, node: NodeId) -> GroupId {
        let group = remote_group_id(node);
        self.context
            .groups
            .open_remote(group, || self.new_staging(group, hooks.remote_group(node)));
        group
    }

    /// Inserts a queue into the node's queue map.
    pub(crate) fn register_queue(&self, queue: Arc<Queue>) {
        let id = queue.id;
        let (vhost, name) = (queue.vhost.as_str(), queue.name.as_str());
        self.context
            .observe(id, || QueueEvent::Created { vhost, name });
        self.context.queues.insert(queue.clone());
        self.context.changes.record([id]);
        if let Some(stream) = queue.as_stream() {
            self.register_stream(stream);
        }
        self.add_to_disk_pools(&queue);
        if let Some(peers) = self.context.peers() {
            peers.limits_changed(&queue);
        }
        // This must come last, because a known id without a registered queue counts as deleted.
        self.mark_queues_known_below(id.0 + 1);
    }

    pub(crate) fn mark_queues_known_below(&self, number: u64) {
        self.known_queues_below.fetch_max(number, Ordering::AcqRel);
    }

    /// Returns the positions of a batch's messages for queues that are sealed, or were deleted as empty.
    #[cold]
    pub(crate) fn sealed_positions(&self, batch: &[u8]) -> impl Iterator<Item = u32> {
        let is_sealed =
            |queue| self.context.seals.contains(queue) || self.tombstones.contains(queue);
        let positions = (0..).zip(publish_targets(batch));
        positions.filter_map(move |(at, targets)| {
            targets.iter().map(QueueId).any(is_sealed).then_some(at)
        })
    }

    fn add_tombstones(&self, queue: &Queue) {
        if self.context.seals.contains(queue.id)
            || queue.with_state_unloaded(|state| state.is_deleting_if_empty()) == Some(true)
        {
            self.tombstones.add(queue.id);
            // A message that was routed earlier may still reach the queue when the seal has ended.
            queue.with_state_unloaded(|state| state.mark_deleting_if_empty());
        }
        let is_remote = matches!(queue.driver, QueueDriver::Remote(_));
        if is_remote && queue.is_durable && !queue.ends_with_its_clients() {
            self.remote_tombstones.add(queue.id);
        }
    }

    pub(crate) fn remove_queue(&self, id: QueueId) {
        if self.may_have_unsaved_messages(id) {
            return;
        }
        // This comes first, because a message that finds neither queue nor tombstone is confirmed.
        if let Some(queue) = self.context.queue(id) {
            self.add_tombstones(&queue);
        }
        let Some(queue) = self.context.queues.remove(id) else {
            return;
        };
        self.context.observe(id, || QueueEvent::Deleted);
        self.context.changes.invalidate();
        self.context
            .set_arrival_rules(&queue, ArrivalRules::default());
        self.rejecting_limit_changed_at.remove(&id);
        if !queue.is_delay_store() {
            let (_, traffic) = queue.local_stats();
            self.context
                .stats
                .traffic
                .queue_deleted(queue.kind, traffic);
        }
        queue.close(&self.context);
        let stats = &self.context.stats;
        let waits = queue.with_state(|state| state.waits());
        *stats.deleted_waits.lock() += waits.unwrap_or_default();
        stats.histories.remove(&Subject::Queue(id));
        if let Some(cluster) = self.cluster() {
            cluster.cancel_attached(id);
            self.context.redeliveries.forget_queue(id);
        }
        for parked in queue.admission.close(&self.context, &queue) {
            self.complete_for_deleted_queue(&queue, parked);
        }
        match queue.driver {
            QueueDriver::Transient => self.context.storage.paged().drop_store(queue.store()),
            QueueDriver::Logged(_) | QueueDriver::Replicated(_) => {
                self.context.storage.drop_store(queue.store())
            }
            QueueDriver::Remote(_) => {}
        }
    }

    /// Drops those of `stores` whose queue or delayed exchange has been deleted without this node
    /// dropping the store.
    pub(crate) fn drop_deleted_stores(&self, stores: Vec<StoreId>) {
        for store in stores {
            // The order of the checks matters: a queue is registered before its id becomes known.
            let id = QueueId(store.0);
            if self.is_known_queue(id) && self.context.queue(id).is_none() {
                self.context.storage.drop_store(store);
            }
        }
    }

    /// Returns whether this node's metadata has already assigned the queue id.
    pub(crate) fn is_known_queue(&self, queue: QueueId) -> bool {
        queue.0 < self.known_queues_below.load(Ordering::Acquire)
            && !self.metadata.upcoming.include(queue)
    }

    /// Returns the current settings of a queue, or the defaults if it has just been deleted.
    pub(crate) fn settings_of(&self, queue: &Queue) -> Arc<QueueSettings> {
        if let QueueRole::DelayStore(_, exchange) = &queue.role {
            return Arc::new(delayed::settings(exchange));
        }
        let metadata = self.metadata.read();
        let record = metadata.queue_or_copy(queue.id);
        record
            .map(|record| record.settings.clone())
            .or_else(|| self.metadata.upcoming.settings_of(queue.id))
            .unwrap_or_default()
    }

    /// Returns the queues of a replica group.
    pub(crate) fn queues_of(&self, stream: LogStreamId) -> Vec<Arc<Queue>> {
        let is_in_group = |driver: QueueDriver| driver.group().map(stream_of) == Some(stream);
        self.context.queues.iter_where(is_in_group).collect()
    }
}
