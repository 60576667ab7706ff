//! Decides whether a commit, or a message that is moved between queues, is *disk-neutral*: whether
//! it removes as much as it adds, on every node whose disk limit holds one of its targets.
//!
//! Such work must pass the limit, because it is often the only way in which a full queue drains.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use broker_core::flow::{DiskLimit, DiskWeight, message_weight};
use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use cluster::NodeId;

use super::Engine;
use crate::queue::{Queue, QueueDriver};

/// The weight of some messages, by queue.
#[derive(Default)]
pub(crate) struct QueueWeights(BTreeMap<QueueId, (Arc<Queue>, DiskWeight)>);

impl QueueWeights {
    /// Counts a message of this weight in a queue.
    pub(crate) fn count(
        &mut self,
        engine: &Engine,
        queue: &Arc<Queue>,
        weight: u64,
        is_persistent: bool,
    ) {
        let is_stored = queue.kind.is_replicated() || (is_persistent && engine.is_durable(queue));
        let entry = self.0.entry(queue.id);
        let (_, sum) = entry.or_insert_with(|| (queue.clone(), DiskWeight::default()));
        sum.include(DiskWeight::of(weight, is_stored));
    }
}

/// A disk limit that holds a target.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct TargetHold {
    /// The node whose limit it is. `None` stands for the cluster as a whole.
    node: Option<u64>,
    is_store_limit: bool,
}

impl Engine {
    /// Returns whether the `removed` messages make up for the `added` ones.
    pub(crate) fn is_disk_neutral(&self, added: &QueueWeights, removed: &QueueWeights) -> bool {
        let mut holds = self.holds_of(added);
        if holds.is_empty() {
            // A hold may begin before the messages are admitted.
            holds.insert(TargetHold::default());
        }
        holds.into_iter().all(|hold| {
            let (mut growth, mut freed) = (DiskWeight::default(), DiskWeight::default());
            for (target, weight) in added.0.values() {
                // As a dead letter, a transient message can reach a queue that stores it.
                if hold.is_store_limit && self.has_dead_letter_exchange(target) {
                    growth.include(weight.all_stored());
                } else {
                    growth.include(*weight);
                }
            }
            for (source, weight) in removed.0.values() {
                let is_on_node = hold.node.is_none_or(|node| self.is_stored_on(source, node));
                if is_on_node && self.frees_space_for(source, added) {
                    freed.include(*weight);
                }
            }
            freed.covers(growth)
        })
    }

    /// Returns the weight of a delivered message, and whether it is persistent.
    ///
    /// For a message that this node does not have, that is the average of the leader's last report,
    /// or `assumed` if the report shows no message yet.
    pub(crate) fn weight_of_delivery(
        &self,
        queue: &Queue,
        entry: EntryId,
        assumed: u64,
    ) -> Option<(u64, bool)> {
        if self.is_stored_on(queue, self.node_id().0) {
            let persistent =
                queue.with_state(|state| Some(state.machine.entry(entry)?.persistent))?;
            let found = persistent.and_then(|persistent| {
                let loaded = queue.load_entry(&self.context, entry)??;
                let blob = loaded.blob()?;
                let weight = message_weight(blob.properties.len() as u64, blob.body.len() as u64);
                Some((weight, persistent))
            });
            // A follower may not have applied the message yet.
            if found.is_some() || !self.context.is_remote(queue) {
                return found;
            }
        }
        let counts = self.cluster()?.counts_at_leader(queue);
        let Some(counts) = counts.filter(|counts| counts.messages() > 0) else {
            return Some((assumed, true));
        };
        let average = counts.bytes().div_ceil(counts.messages());
        Some((message_weight(0, average), counts.persistent > 0))
    }

    fn holds_of(&self, targets: &QueueWeights) -> BTreeSet<TargetHold> {
        let (me, status) = (self.node_id().0, self.context.flow.disk.status());
        let mut holds = BTreeSet::new();
        let mut add = |node: u64, limit: DiskLimit| {
            holds.insert(TargetHold {
                node: Some(node),
                is_store_limit: limit == DiskLimit::Store,
            });
        };
        for (id, (target, _)) in &targets.0 {
            if let Some(limit) = status.holds.queues.get(id) {
                add(me, *limit);
            }
            for pool in status.pools_of(&target.vhost) {
                if pool.is_exhausted() && self.is_stored_on(target, me) {
                    add(me, pool.limit);
                }
            }
            for (node, remote) in self.context.flow.disk.remote.lock().iter() {
                if let Some(limit) = remote.queues.get(id) {
                    add(*node, *limit);
                }
            }
        }
        holds
    }

    /// Returns whether a removal from `source` counts for every limit that the targets are under.
    fn frees_space_for(&self, source: &Queue, targets: &QueueWeights) -> bool {
        // A stream keeps what is acknowledged, and no limit counts a default dead-letter queue.
        if source.is_stream() || source.is_default_dead_letter_queue {
            return false;
        }
        targets.0.values().all(|(target, _)| {
            target.vhost == source.vhost || {
                let metadata = self.metadata.read();
                let mut limits = metadata.disk_limits();
                limits.all(|(vhost, _)| *vhost != target.vhost)
            }
        })
    }

    fn is_stored_on(&self, queue: &Queue, node: u64) -> bool {
        match queue.driver {
            QueueDriver::Transient | QueueDriver::Logged(_) => node == self.node_id().0,
            QueueDriver::Replicated(group) => {
                let status = self.context.groups.status(group);
                status.is_some_and(|status| status.members.contains(&NodeId(node)))
            }
            QueueDriver::Remote(_) => node == queue.home.0,
        }
    }

    fn is_durable(&self, queue: &Queue) -> bool {
        match queue.driver {
            QueueDriver::Transient => false,
            QueueDriver::Logged(_) | QueueDriver::Replicated(_) => true,
            QueueDriver::Remote(_) => {
                let metadata = self.metadata.read();
                let record = metadata.queue_by_id(queue.id);
                record.is_some_and(|record| record.durable)
            }
        }
    }
}
