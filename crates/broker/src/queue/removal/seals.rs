//! This node's copy of the sealed queues (`Metadata::sealed_queues`), which is cheap to ask for each batch.
//! The source of a conversion refuses messages in the same way once it is *cut*.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use broker_core::metadata::{Metadata, QueueId};
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Seals {
    has_any: AtomicBool,
    queues: Mutex<SealedQueues>,
}

#[derive(Default)]
struct SealedQueues {
    for_deletion: BTreeSet<QueueId>,
    cut: BTreeSet<QueueId>,
}

impl Seals {
    /// Call after each change of the metadata, before that counts as applied.
    pub(crate) fn update(&self, metadata: &Metadata) {
        let sealed = metadata.sealed_queues();
        if self.has_any() || !sealed.is_empty() {
            self.change(|queues| queues.for_deletion.clone_from(sealed));
        }
    }

    pub(crate) fn cut(&self, queue: QueueId) {
        self.change(|queues| queues.cut.extend([queue]));
    }

    pub(crate) fn end_cut(&self, queue: QueueId) {
        self.change(|queues| queues.cut.retain(|cut| *cut != queue));
    }

    fn change(&self, change: impl FnOnce(&mut SealedQueues)) {
        let mut queues = self.queues.lock();
        change(&mut queues);
        let has_any = !queues.for_deletion.is_empty() || !queues.cut.is_empty();
        self.has_any.store(has_any, Ordering::SeqCst);
    }

    pub(crate) fn is_cut(&self, queue: QueueId) -> bool {
        self.has_any() && self.queues.lock().cut.contains(&queue)
    }

    #[inline]
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::SeqCst)
    }

    /// Ask this only once a message is in its queue, or under the queue's lock. The count that follows a seal
    /// then has every message for which this has returned false.
    #[inline]
    pub(crate) fn contains(&self, queue: QueueId) -> bool {
        self.has_any() && {
            let queues = self.queues.lock();
            queues.for_deletion.contains(&queue) || queues.cut.contains(&queue)
        }
    }
}
