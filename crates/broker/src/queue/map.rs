//! [`QueueMap`]: the live queues of the node.

use std::collections::BTreeMap;
use std::collections::btree_map::Range;
use std::iter::Take;
use std::ops::Bound;
use std::sync::Arc;

use broker_core::metadata::QueueId;
use dashmap::DashMap;
use parking_lot::RwLock;
use rustc_hash::{FxBuildHasher, FxHashSet};

use super::{Queue, QueueDriver};

/// The queues that a pass takes at a time. They are still in the CPU's cache when it uses them, and
/// a declaration waits for no more than these.
const QUEUES_PER_STEP: usize = 256;
/// Periodic passes over all queues wait one interval for each this many.
const QUEUES_PER_PASS_INTERVAL: usize = 100_000;

type Step<'a> = Take<Range<'a, QueueId, (QueueDriver, Arc<Queue>)>>;

/// Finds a queue by its id, and passes over all of them.
#[derive(Default)]
pub(crate) struct QueueMap {
    by_hash: DashMap<QueueId, Arc<Queue>, FxBuildHasher>,
    /// Queues are allocated roughly in the order of their ids, so a pass in that order is faster.
    /// The driver is repeated here, so that a pass over one group does not touch the other queues.
    in_order: RwLock<BTreeMap<QueueId, (QueueDriver, Arc<Queue>)>>,
}

impl QueueMap {
    pub(crate) fn insert(&self, queue: Arc<Queue>) {
        // A pass that starts after a lookup has found the queue must find it too.
        let entry = (queue.driver, queue.clone());
        self.in_order.write().insert(queue.id, entry);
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

    /// Returns the factor by which a periodic pass over all queues stretches its interval, so that its
    /// share of the CPU does not grow with their number.
    pub(crate) fn pass_interval_factor(&self) -> u32 {
        (self.len() / QUEUES_PER_PASS_INTERVAL).max(1) as u32
    }

    /// Returns the queues in the order of their ids, and holds no lock in between. Those that are
    /// declared or deleted meanwhile may or may not be among them.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Arc<Queue>> {
        self.iter_where(|_| true)
    }

    /// Like `iter`, for the queues with a wanted driver.
    pub(crate) fn iter_where(
        &self,
        is_wanted: impl FnMut(QueueDriver) -> bool,
    ) -> impl Iterator<Item = Arc<Queue>> {
        self.iter_from(QueueId(0), is_wanted)
    }

    /// Like `iter_where`, from this id on.
    pub(crate) fn iter_from(
        &self,
        first: QueueId,
        mut is_wanted: impl FnMut(QueueDriver) -> bool,
    ) -> impl Iterator<Item = Arc<Queue>> {
        self.steps(first, move |step| {
            let wanted = Vec::from_iter(step.filter(|(_, (driver, _))| is_wanted(*driver)));
            // The cache misses of plain reads overlap, and those of the atomic increments do not.
            let counts = wanted
                .iter()
                .map(|(_, (_, queue))| Arc::strong_count(queue));
            std::hint::black_box(counts.sum::<usize>());
            Vec::from_iter(wanted.iter().map(|(_, (_, queue))| queue.clone()))
        })
    }

    /// Like `iter`, for only the ids and the drivers. It does not touch the queues.
    pub(crate) fn drivers(&self) -> impl Iterator<Item = (QueueId, QueueDriver)> {
        self.steps(QueueId(0), |step| {
            step.map(|(id, (driver, _))| (*id, *driver)).collect()
        })
    }

    /// Calls `take` under the lock for one step after the other, and returns what it takes.
    fn steps<T>(
        &self,
        first: QueueId,
        mut take: impl FnMut(Step<'_>) -> Vec<T>,
    ) -> impl Iterator<Item = T> {
        let mut start = Bound::Included(first);
        let steps = std::iter::from_fn(move || {
            let queues = self.in_order.read();
            let step = queues
                .range((start, Bound::Unbounded))
                .take(QUEUES_PER_STEP);
            start = Bound::Excluded(*step.clone().last()?.0);
            Some(take(step))
        });
        steps.flatten()
    }

    pub(crate) fn one_of_each_driver(&self) -> impl Iterator<Item = Arc<Queue>> {
        let mut seen = FxHashSet::default();
        self.iter_where(move |driver| seen.insert(driver))
    }
}
