//! Slows an endless loop in place.
//!
//! A waiting message is ready, in the place that it would have without its wait. The queue only puts
//! off its delivery, and only while it could deliver nothing but waiting messages. So the order of
//! deliveries does not change, and each waiting message keeps one unit of credit from the backlog.
//! All waits end together, which keeps a batch together.

use rustc_hash::FxHashSet;

use crate::queue::handle::ContentHandle;
use crate::queue::machine::QueueMachine;
use crate::queue::table::TablePosition;
use crate::time::Timestamp;

#[derive(Debug, Default)]
pub(in crate::queue) struct Waits {
    messages: FxHashSet<TablePosition>,
    /// The slots of their message groups.
    groups: FxHashSet<u32>,
    until: Option<Timestamp>,
}

impl Waits {
    /// Returns when the first wait ends, and with it all others.
    #[inline]
    pub(super) fn until(&self) -> Option<Timestamp> {
        self.until
    }

    pub(super) fn contains(&self, place: TablePosition) -> bool {
        self.messages.contains(&place)
    }

    /// Forgets a message that is no longer ready.
    pub(in crate::queue) fn remove(&mut self, place: TablePosition) {
        self.messages.remove(&place);
    }

    pub(in crate::queue) fn end(&mut self) {
        *self = Self::default();
    }
}

impl<C: ContentHandle> QueueMachine<C> {
    /// Makes the delivery of a ready message wait.
    pub(in crate::queue) fn slow_down(&mut self, place: TablePosition, until: Timestamp) {
        let group = self.groups().and_then(|groups| groups.slot_of(place));
        let waits = &mut self.failures.get_or_insert_default().waits;
        waits.messages.insert(place);
        waits.groups.extend(group);
        waits.until = Some(waits.until.map_or(until, |first| first.min(until)));
    }

    /// Returns how many ready messages wait.
    pub(in crate::queue) fn waiting_count(&self) -> u64 {
        let state = self.failures.as_ref();
        state.map_or(0, |state| state.waits.messages.len() as u64)
    }

    /// Ends all waits, and returns how many there were.
    pub(in crate::queue) fn end_waits(&mut self) -> u64 {
        let ended = self.waiting_count();
        if let Some(state) = &mut self.failures {
            state.waits.end();
        }
        ended
    }

    /// Returns whether the next message has to wait. If its wait is over, all waits end.
    pub(super) fn must_wait(&mut self, now: Timestamp, next: TablePosition) -> bool {
        let waits = self.failures.as_ref().map(|state| &state.waits);
        let Some(waits) = waits.filter(|waits| waits.contains(next)) else {
            return false;
        };
        let goes_on = Some(now) < waits.until && !self.would_deliver_later(waits);
        if !goes_on {
            self.end_waits();
        }
        goes_on
    }

    /// Returns whether another message would follow the waiting ones: because it is in turn with
    /// them, or because there is credit beyond theirs. Costs a pass over the consumers.
    fn would_deliver_later(&self, waits: &Waits) -> bool {
        let waiting = waits.messages.len() as u64;
        let (is_any_in_turn, deliverable) = match self.groups() {
            None => (self.ready.returned() > waiting, self.amounts.ready.messages),
            Some(groups) => (
                groups.offering() > waits.groups.len() as u64,
                (waits.groups.iter().map(|at| groups.deliverable_in(*at))).sum(),
            ),
        };
        is_any_in_turn
            || deliverable.min(self.unacked_room()) > waiting && self.consumer_credit() > waiting
    }
}
