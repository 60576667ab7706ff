//! [`QueueMap`]: the live queues of the node.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use broker_core::metadata::QueueId;
use dashmap::DashMap;
use parking_lot::RwLock;
use rustc_hash::FxBuildHasher;

use super::Queue;

/// The queues that a pass takes at a time. They are still in the CPU's cache when it uses them, and
/// a declaration waits for no more than these.
const QUEUES_PER_STEP: usize = 256;

/// Finds a queue by its id, and passes over all of them.
#[derive(Default)]
pub(crate) struct QueueMap {
    by_hash: DashMap<QueueId, Arc<Queue>, FxBuildHasher>,
    /// Queues are allocated roughly in the order of their ids, so a pass in that order is faster.
    in_order: RwLock<BTreeMap<QueueId, Arc<Queue>>>,
}

impl QueueMap {
    pub(crate) fn insert(&self, queue: Arc<Queue>) {
        // A pass that starts after a lookup has found the queue must find it too.
        self.in_order.write().insert(queue.id, queue.clone());
        self.by_hash.insert(queue.id, queue);
    }

    pub(crate) fn remove(&self, id: QueueId) -> Option<Arc<Queue>> {
        let (_, queue) = self.by_hash.remove(&id)?;
        self.in_order.write().remove(&id);
        Some(queue)
    }

    pub(crate) fn contains(&self, id: QueueId) -> bool {
        self.by_hash.contains_key(&id)
    }

    pub(crate) fn get(&self, id: QueueId) -> Option<Arc<Queue>> {
        self.by_hash.get(&id).map(|queue| queue.value().clone())
    }

    pub(crate) fn len(&self) -> usize {
        self.in_order.read().len()
    }

    /// Returns the queues in the order of their ids, and holds no lock in between. Those that are
    /// declared or deleted meanwhile may or may not be among them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Arc<Queue>> {
        let mut start = Bound::Unbounded;
        let steps = std::iter::from_fn(move || {
            let queues = self.in_order.read();
            let step = queues.range((start, Bound::Unbounded));
            let step = Vec::from_iter(step.take(QUEUES_PER_STEP).map(|(_, own)| own.clone()));
            start = Bound::Excluded(step.last()?.id);
            Some(step)
        });
        steps.flatten()
    }
}
