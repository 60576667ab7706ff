//! Keeps the order of returned messages when a consumer ends while they are being sent to it.
//!
//! RabbitMQ assigns a consumer all the messages that its prefetch allows in one step. Here they go out
//! in batches, each after its record is logged. A consumer that ends in between would requeue its
//! deliveries behind the rest, so the rest follows its newest delivery instead.

use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::table::TablePosition;

impl<C: ContentHandle> QueueMachine<C> {
    /// Remembers the returned messages for which a consumer that is ending has credit.
    pub(super) fn note_unsent(&mut self, at: u32) {
        let slot = self.slots.get_mut(at);
        let held = u64::from(slot.unacked.len());
        if held > 0 && slot.paused == slot.paused.external() {
            let credit = usize::try_from(slot.credit.saturating_sub(held)).unwrap_or(usize::MAX);
            slot.unsent = self.ready.returned_positions().take(credit).collect();
        }
    }

    /// Returns the messages that must follow a delivery if it is requeued.
    pub(in crate::queue) fn take_unsent(&mut self, place: TablePosition) -> Vec<TablePosition> {
        let Some(at) = self.slot_of(place) else {
            return Vec::new();
        };
        let slot = self.slots.get_mut(at);
        let newest = self.unacked_slab.newest_first(&slot.unacked).next();
        if newest.is_some_and(|newest| newest.position == place) {
            std::mem::take(&mut slot.unsent)
        } else {
            Vec::new()
        }
    }
}
