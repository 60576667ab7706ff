//! What a new leader keeps for the clients of nodes that have not reported to it yet.
//!
//! Their deliveries are unacked by the channel [`ABSENT`], from which a returning channel takes them.
//! If one of those clients is the single active consumer, no other becomes active.

use super::effect::Effects;
use super::entry::{ChannelId, EntryId};
use super::handle::ContentHandle;
use super::machine::QueueMachine;
use super::table::TablePosition;
use crate::settlement::Requeue;
use crate::time::Timestamp;

/// No client's channel has this id.
pub const ABSENT: ChannelId = ChannelId(u64::MAX);

impl<C: ContentHandle> QueueMachine<C> {
    /// Keeps those of these messages that are ready. Each is given with its acquired count at the
    /// delivery. Returns whether the queue now keeps anything.
    pub fn hold_for_absent(
        &mut self,
        now: Timestamp,
        deliveries: impl Iterator<Item = (EntryId, u32)>,
        has_active_consumer: bool,
    ) -> bool {
        let mut ids = Vec::new();
        for (id, acquired_count) in deliveries {
            if let Some(place) = self.table.find(id)
                && let Some(message) = self.table.get_mut(place)
                && message.state.is_ready()
            {
                // This delivery may already be counted by `mark_maybe_delivered`.
                message.acquired_count = acquired_count;
                ids.push(id);
            }
        }
        if has_active_consumer {
            self.await_active_consumer();
        }
        let held = self.restore_unacked(now, ABSENT, None, &ids);
        self.mark_reserved(ABSENT);
        held > 0 || self.awaits_active
    }

    /// Requeues what no channel has taken, and lets any consumer become active.
    pub fn release_absent(&mut self, now: Timestamp, requeue: Requeue, out: &mut Effects<C>) {
        if std::mem::take(&mut self.awaits_active) && self.rules.single_active {
            self.elect(out);
        }
        self.detach(now, ABSENT, requeue, out);
    }

    pub(super) fn is_held_for_absent(&self, place: TablePosition) -> bool {
        self.slot_of(place)
            .is_some_and(|at| self.slots.get(at).channel == ABSENT)
    }
}
