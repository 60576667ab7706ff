//! What a search for a message needs beyond the listing of a queue.

use broker_core::metadata::QueueId;
use broker_core::queue::EntryId;

use crate::broker::Broker;

impl Broker {
    /// Returns whether a message belongs to a group that is at its limit and has ready messages.
    pub fn is_in_blocked_group(&self, queue: QueueId, entry: u64) -> bool {
        let queue = self.node().context().queue(queue);
        let is_blocked = queue.and_then(|queue| {
            queue.with_state(|state| state.machine.is_in_blocked_group(EntryId(entry)))
        });
        is_blocked == Some(true)
    }
}
