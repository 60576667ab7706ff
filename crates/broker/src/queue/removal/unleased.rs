//! The queue's part of keeping its unleased messages when it is deleted. See `engine::deleted_queue`.

use broker_core::Timestamp;
use broker_core::queue::{EntryId, RemovalReason};

use crate::queue::Queue;
use crate::queue::context::QueueContext;

impl Queue {
    /// Returns the id that the next message of a transient queue gets.
    pub(crate) fn next_transient_id(&self) -> Option<EntryId> {
        let state = self.lock_unloaded()?;
        Some(EntryId(state.next_transient_id))
    }

    /// Makes the queue refuse publishes until it is removed. Returns the id of its last message and
    /// the number of its messages from `first` on, or `None` if there are none.
    pub(crate) fn refuse_publishes(&self, first: EntryId) -> Option<(EntryId, u64)> {
        let mut state = self.lock()?;
        state.deleting_until = Timestamp(u64::MAX);
        state.is_deleting_if_empty = true;
        let ids = state.machine.live_from(first).map(|entry| entry.id);
        ids.zip(1..).last()
    }

    /// Returns the id of the first message from this id on.
    pub(crate) fn first_id_from(&self, first: EntryId) -> Option<EntryId> {
        self.with_state(|state| Some(state.machine.live_from(first).next()?.id))?
    }

    /// Counts messages that leave with the queue, but for another reason than its deletion.
    pub(crate) fn count_before_deletion(
        &self,
        context: &QueueContext,
        reason: RemovalReason,
        messages: u64,
    ) {
        self.with_state(|state| {
            let removals = state.removals.get_or_insert_default();
            removals.counted_before_deletion += messages;
        });
        self.count_outside_balance(context, reason, messages);
    }
}
