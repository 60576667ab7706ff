//! Marks what a cut-off node has confirmed for a classic queue that the majority may have deleted.
//!
//! A message is *unleased* if it entered a classic queue after its home last held a metadata lease.
//! The queue may have been deleted by then, so its deletion must not drop the message.
//!
//! 1. Before the node serves as cut off, it sets a *mark* where the unleased messages begin
//!    (`replication::lease::mark`). It clears the mark when it holds a lease again, because it has
//!    then applied every deletion that it missed.
//! 2. While the mark is set, a deletion first saves those messages (`deleted_queue`).

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::Engine;
use crate::format::ids::first_id_after;
use crate::log::LOCAL_GROUP;
use crate::queue::{Queue, QueueDriver};

/// What a node knows about its unleased messages.
#[derive(Default)]
pub(crate) struct Unleased {
    mark: Mutex<Option<Mark>>,
}

struct Mark {
    /// The last entry of the local group's log that has no unleased message.
    local_index: u64,
    /// The first unleased message of each transient queue. A later queue has only unleased ones.
    transient: FxHashMap<QueueId, EntryId>,
}

impl Unleased {
    pub(crate) fn clear_mark(&self) {
        *self.mark.lock() = None;
    }

    pub(super) fn is_marked(&self) -> bool {
        self.mark.lock().is_some()
    }

    /// Returns the id from which a queue's messages are unleased, or `None` if it can have none.
    pub(super) fn first_id(&self, queue: &Queue) -> Option<EntryId> {
        let mark = self.mark.lock();
        let mark = mark.as_ref().filter(|_| !queue.is_delay_store())?;
        match queue.driver {
            QueueDriver::Transient => Some(*mark.transient.get(&queue.id).unwrap_or(&EntryId(0))),
            QueueDriver::Logged(LOCAL_GROUP) => Some(EntryId(first_id_after(mark.local_index))),
            QueueDriver::Logged(_) | QueueDriver::Replicated(_) | QueueDriver::Remote(_) => None,
        }
    }
}

impl Engine {
    /// Marks the messages after this entry of the local group's log as unleased, and the future
    /// ones of transient queues. An earlier mark stays. Returns the index that applies.
    pub(crate) fn mark_unleased(&self, local_index: u64) -> u64 {
        if let Some(mark) = &mut *self.unleased.mark.lock() {
            mark.local_index = mark.local_index.min(local_index);
            return mark.local_index;
        }
        let queues = &self.context.queues;
        let transient = queues
            .iter_where(|driver| driver == QueueDriver::Transient)
            .filter_map(|queue| Some((queue.id, queue.next_transient_id()?)))
            .collect();
        *self.unleased.mark.lock() = Some(Mark {
            local_index,
            transient,
        });
        local_index
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::testing;

    #[test]
    fn a_later_mark_does_not_replace_an_earlier_one() {
        let dir = tempfile::tempdir().unwrap();
        let engine = testing::engine(dir.path());
        assert_eq!(
            [7, 9, 5].map(|index| engine.mark_unleased(index)),
            [7, 7, 5]
        );
    }
}
