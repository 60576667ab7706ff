//! *Early batches*: batches that are applied before the declaration of their queue.
//!
//! Declarations come through the metadata group and messages through the queue's own group, so
//! either may be applied first. An early batch is kept in memory until its queue is declared.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use broker_core::metadata::QueueId;
use parking_lot::Mutex;
use storage::{LogStreamId, ReplayedRecord, StoreId};

use crate::engine::Engine;
use crate::engine::restore::{restore_batch, restore_queue};
use crate::format::checkpoint::QueueCheckpoint;
use crate::queue::Queue;

/// The maximum number of early batches.
///
/// In normal operation a batch precedes its declaration by milliseconds. After a start, however,
/// whole queue logs may be replayed before the metadata log. One more fails the node, so the limit
/// is higher than the number of batches that a journal within its cap can hold.
const EARLY_BATCHES_MAX: usize = 16_000_000;

#[derive(Default)]
pub(crate) struct EarlyBatches {
    waiting: Mutex<WaitingBatches>,
    /// Checkpoints of queues whose declarations have not been replayed yet.
    unclaimed_checkpoints: Mutex<HashMap<StoreId, QueueCheckpoint>>,
}

#[derive(Default)]
struct WaitingBatches {
    batches: BTreeMap<QueueId, Vec<ReplayedRecord>>,
    count: usize,
}

impl EarlyBatches {
    /// Keeps the checkpoints of queues that have not been declared yet.
    pub(crate) fn keep_unclaimed_checkpoints(
        &self,
        checkpoints: impl Iterator<Item = (StoreId, QueueCheckpoint)>,
    ) {
        self.unclaimed_checkpoints.lock().extend(checkpoints);
    }

    fn claim_checkpoint(&self, store: StoreId) -> Option<QueueCheckpoint> {
        self.unclaimed_checkpoints.lock().remove(&store)
    }

    /// Handles a batch whose queue was not found. Returns the queue if it has been declared in the
    /// meantime. Otherwise keeps the batch, if the declaration is still to come.
    pub(crate) fn keep(
        &self,
        engine: &Engine,
        queue: QueueId,
        record: &ReplayedRecord,
    ) -> Option<Arc<Queue>> {
        let mut early = self.waiting.lock();
        // Look the queue up again, under the lock that is held while a new queue is registered.
        let found = engine.context.queue(queue);
        if found.is_some() || engine.is_known_queue(queue) {
            return found;
        }
        let batches = early.batches.get(&queue);
        if batches
            .and_then(|own| own.last())
            .is_some_and(|last| last.index == record.index)
        {
            // The batch was already kept for an earlier one of its commands.
            return None;
        }
        if early.count >= EARLY_BATCHES_MAX {
            let why = "too many batches are waiting for the declarations of their queues";
            engine.fail_to_apply(record.index, &why);
            return None;
        }
        early.count += 1;
        early.batches.entry(queue).or_default().push(record.clone());
        None
    }

    /// Returns whether any batches of this group wait for the declaration of their queue.
    pub(super) fn has_any(&self, stream: LogStreamId) -> bool {
        let early = self.waiting.lock();
        let mut batches = early.batches.values().flatten();
        batches.any(|batch| batch.stream == stream)
    }

    /// Discards a group's early batches up to this index, because a snapshot covers them.
    pub(super) fn discard(&self, stream: LogStreamId, up_to_index: u64) {
        let mut early = self.waiting.lock();
        for batches in early.batches.values_mut() {
            batches.retain(|batch| batch.stream != stream || batch.index > up_to_index);
        }
        early.batches.retain(|_, batches| !batches.is_empty());
        early.count = early.batches.values().map(Vec::len).sum();
    }

    /// Discards the early batches of queues with lower ids. Any such queue that is still undeclared
    /// here was declared and deleted in changes that this node missed.
    pub(super) fn discard_below(&self, queue: QueueId) {
        let mut early = self.waiting.lock();
        early.batches.retain(|own, _| *own >= queue);
        early.count = early.batches.values().map(Vec::len).sum();
    }

    /// Passes a queue's early batches to `publish`, which must register the queue. The lock is held
    /// throughout, so no further batch can be kept in between.
    fn take(&self, queue: QueueId, publish: impl FnOnce(Vec<ReplayedRecord>)) {
        let mut early = self.waiting.lock();
        let batches = early.batches.remove(&queue).unwrap_or_default();
        early.count -= batches.len();
        publish(batches);
    }

    /// Restores a newly declared queue from its checkpoint and its early batches, and registers it.
    pub(super) fn register_declared(&self, engine: &Engine, queue: &Arc<Queue>) {
        let checkpoint = self.claim_checkpoint(queue.store()).unwrap_or_default();
        restore_queue(engine, queue, checkpoint);
        self.take(queue.id, |batches| {
            for early in batches {
                let kept = restore_batch(engine, &early, &mut |target| {
                    (target == queue.id.0).then(|| queue.clone())
                });
                if let Err(error) = kept {
                    engine.fail_to_apply(early.index, &error);
                }
            }
            engine.register_queue(queue.clone());
        });
    }
}
