//! Reserves scheduled messages for a channel that moves them to another queue.
//!
//! Unlike a ready one, such a message does not become unacked, because a requeue, a restart or a
//! failover would then make it ready before its time. It stays scheduled, and does not become due until
//! its channel acks it or is detached. Nothing about the reservation is stored.

use crate::queue::effect::Effects;
use crate::queue::entry::{ChannelId, EntryId};
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::removal::RemovalReason;

impl<C: ContentHandle> QueueMachine<C> {
    /// Reserves a message. Returns false if it is not scheduled, or is reserved already.
    pub fn reserve_scheduled(&mut self, channel: ChannelId, id: EntryId) -> bool {
        match (self.table.find(id), &mut self.work) {
            (Some(place), Some(work)) => work.scheduled.reserve(place, channel),
            _ => false,
        }
    }

    /// Returns the channel that has reserved a scheduled message.
    pub fn scheduled_reserved_by(&self, id: EntryId) -> Option<ChannelId> {
        let work = self.work.as_ref()?;
        work.scheduled.reserved_by(self.table.look_up(id)?)
    }

    /// Removes a scheduled message if this channel has reserved it. Returns whether it had.
    pub(in crate::queue) fn ack_scheduled(
        &mut self,
        channel: ChannelId,
        id: EntryId,
        out: &mut Effects<C>,
    ) -> bool {
        let is_own = self.scheduled_reserved_by(id) == Some(channel);
        if is_own && let Some(place) = self.table.find(id) {
            // Nobody has processed it.
            self.forget_key(place);
            self.remove_at(place, RemovalReason::Acked, out);
        }
        is_own
    }

    /// Lets the scheduled messages that this channel has reserved become due again.
    pub(in crate::queue) fn end_scheduled_reservations(&mut self, channel: ChannelId) {
        if let Some(work) = &mut self.work {
            work.scheduled.end_reservations(channel);
        }
    }
}
