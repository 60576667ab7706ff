//! Delivering in a queue with work queue settings: its groups choose the next message, and its rate
//! and `max-unacked` decide whether that may be delivered now.

use crate::dead_letter::DeathReason;
use crate::queue::Pause;
use crate::queue::dispatch::{DispatchStep, NO_END, ONE, Offer};
use crate::queue::effect::Effects;
use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::table::TablePosition;
use crate::time::Timestamp;

impl<C: ContentHandle> QueueMachine<C> {
    /// Returns the position of the next message to deliver.
    #[inline]
    pub(in crate::queue) fn next_position(&self) -> Option<TablePosition> {
        let next = match self.groups() {
            None => self.ready.head()?.position,
            Some(groups) => groups.next()?,
        };
        if self.are_suspects_isolated() {
            return self.next_beside_suspects(next);
        }
        Some(next)
    }

    /// Returns how many deliveries the rate and `max-unacked` allow now.
    #[inline]
    pub(in crate::queue) fn allowed_deliveries(&self) -> u64 {
        let Some(work) = &self.work else {
            return u64::MAX;
        };
        let tokens = work
            .bucket
            .as_ref()
            .map_or(u64::MAX, |bucket| bucket.tokens());
        tokens.min(self.unacked_room())
    }

    /// Returns how many deliveries `max-unacked` allows now.
    #[inline]
    pub(in crate::queue) fn unacked_room(&self) -> u64 {
        let room = self.work.as_ref().and_then(|work| {
            let limit = work.settings.as_ref()?.max_unacked?;
            Some(limit.saturating_sub(self.amounts.unacked.messages + work.superseded.len()))
        });
        room.unwrap_or(u64::MAX)
    }

    /// Returns whether messages are ready, but groups, the rate or `max-unacked` hold all of them back.
    #[inline]
    pub fn is_held_by_work_rules(&self) -> bool {
        self.work.is_some()
            && self.amounts.ready.messages > 0
            && (self.allowed_deliveries() == 0 || self.next_position().is_none())
    }

    /// Delivers or expires the next message.
    #[inline(never)]
    pub(in crate::queue) fn dispatch_work(
        &mut self,
        now: Timestamp,
        out: &mut Effects<C>,
        may_take: &mut impl FnMut(Offer) -> Pause,
    ) -> DispatchStep {
        let next = self.next_position().filter(|_| !self.has_undecided());
        let next = next.and_then(|place| Some((place, self.table.get(place)?)));
        let Some((place, message)) = next else {
            self.set_throttled(now, false);
            let is_held = self.has_groups() && self.amounts.ready.messages > 0;
            return if is_held {
                DispatchStep::NoCredit
            } else {
                DispatchStep::Empty
            };
        };
        let (state, level, bytes) = (message.state, message.level, message.bytes);
        if message.expired(self.expiry_time(now)) {
            self.dead_letter_or_drop(place, DeathReason::Expired, out);
            return DispatchStep::Expired;
        }
        let is_allowed = self.allowed_deliveries() > 0;
        let is_throttled = !is_allowed && self.has_waiting_consumer();
        self.set_throttled(now, is_throttled);
        if !is_allowed {
            return DispatchStep::NoCredit;
        }
        let origin = self.durable_id(place);
        let step = self.deliver_from(place, now, (NO_END, ONE), out, may_take);
        if !matches!(step, DispatchStep::Delivered(_)) {
            return step;
        }
        self.amounts.ready.sub(bytes);
        self.unlink_ready_position(state, level, place);
        self.on_served(place);
        self.on_unlinked(place, state, bytes);
        match self.table.get(place).map(|message| message.state) {
            Some(unacked) => self.on_linked(place, unacked),
            None => {
                if let Some(id) = origin {
                    self.keep_records(id, place);
                }
                self.on_removed(place, origin);
            }
        }
        step
    }

    /// Takes a token for a delivery, and ends the turn of the message's group.
    pub(in crate::queue) fn on_served(&mut self, place: TablePosition) {
        let Some(work) = &mut self.work else { return };
        if let Some(bucket) = &mut work.bucket {
            bucket.take();
        }
        if let Some(groups) = &mut work.groups {
            groups.on_served(place);
        }
    }

    fn set_throttled(&mut self, now: Timestamp, is_throttled: bool) {
        let Some(work) = &mut self.work else { return };
        work.throttled.set_running(now, is_throttled);
        if let Some(bucket) = &mut work.bucket {
            bucket.set_awaited(is_throttled);
        }
    }
}
