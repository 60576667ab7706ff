//! Batches that arrive before the declaration of their queue. Declarations come through the metadata
//! group and messages through the queue's own group, so either may be applied first.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_core::metadata::QueueId;
use storage::{ReplayedRecord, StoreId, StreamId};

use super::Replication;
use crate::engine::restore::{restore_batch, restore_queue};
use crate::format::checkpoint::Checkpoint;
use crate::queue::Queue;

/// Batches for queues that this node has not heard of. In the course of things they come faster than
/// the news of the queue by milliseconds; after a start whole logs of queues may be applied again
/// before the log of the metadata is. So the bound is beyond what a journal within its cap holds:
/// whatever is left out is missing on this member.
const EARLY_BATCHES_MAX: usize = 16_000_000;

#[derive(Default)]
pub(super) struct Early {
    batches: BTreeMap<QueueId, Vec<ReplayedRecord>>,
    count: usize,
}

impl Replication {
    /// Keeps the checkpoints of queues that are not known yet.
    pub(crate) fn keep_unclaimed(&self, checkpoints: impl Iterator<Item = (StoreId, Checkpoint)>) {
        self.unclaimed.lock().extend(checkpoints);
    }

    fn claim(&self, store: StoreId) -> Option<Checkpoint> {
        self.unclaimed.lock().remove(&store)
    }

    /// A batch for a queue that could not be found. Answers the queue if it was declared in the
    /// meantime; keeps the batch if the news of the queue is still to come.
    pub(crate) fn early(&self, queue: QueueId, record: &ReplayedRecord) -> Option<Arc<Queue>> {
        let mut early = self.early.lock();
        // Looked for again under the lock under which it is published.
        let found = self.queue(queue);
        if found.is_some() || self.knows_of(queue) {
            return found;
        }
        let batches = early.batches.get(&queue);
        if batches
            .and_then(|own| own.last())
            .is_some_and(|last| last.index == record.index)
        {
            // Another command of the same batch asked before.
            return None;
        }
        if early.count >= EARLY_BATCHES_MAX {
            tracing::error!(
                queue = queue.0,
                "dropped a batch for an unknown queue: too many batches are waiting for queue declarations"
            );
            return None;
        }
        early.count += 1;
        early.batches.entry(queue).or_default().push(record.clone());
        None
    }

    /// Whether batches of the group wait for the news of their queue.
    pub(super) fn has_early(&self, stream: StreamId) -> bool {
        let early = self.early.lock();
        let mut batches = early.batches.values().flatten();
        batches.any(|batch| batch.stream == stream)
    }

    /// The state of the group up to this index comes from another member.
    pub(super) fn forget_early(&self, stream: StreamId, up_to_index: u64) {
        let mut early = self.early.lock();
        for batches in early.batches.values_mut() {
            batches.retain(|batch| batch.stream != stream || batch.index > up_to_index);
        }
        early.batches.retain(|_, batches| !batches.is_empty());
        early.count = early.batches.values().map(Vec::len).sum();
    }

    /// Queues below this number that were not declared here never will be: they came and went while this node was away.
    pub(super) fn forget_early_below(&self, queue: QueueId) {
        let mut early = self.early.lock();
        early.batches.retain(|own, _| *own >= queue);
        early.count = early.batches.values().map(Vec::len).sum();
    }

    /// Hands over the batches that came before the news of their queue, and makes the queue known:
    /// no batch comes in between.
    fn take_early(&self, queue: QueueId, publish: impl FnOnce(Vec<ReplayedRecord>)) {
        let mut early = self.early.lock();
        let batches = early.batches.remove(&queue).unwrap_or_default();
        early.count -= batches.len();
        publish(batches);
    }

    /// Restores a newly declared queue from its checkpoint and its early batches, and publishes it.
    pub(super) fn publish_declared(&self, queue: &Arc<Queue>) {
        let checkpoint = self.claim(queue.store()).unwrap_or_default();
        restore_queue(self, queue, checkpoint);
        self.take_early(queue.id, |batches| {
            for early in batches {
                let kept = restore_batch(self, &early, &mut |target| {
                    (target == queue.id.0).then(|| queue.clone())
                });
                if let Err(error) = kept {
                    tracing::error!(
                        queue = %queue.name,
                        %error,
                        "failed to read a batch that arrived before its queue was declared"
                    );
                }
            }
            self.publish_queue(queue.clone());
        });
    }
}
